//! Volumes, claims and CSI snapshots. A volume names its claim by UID, and the volume controller takes any other UID
//! for a deleted claim: it releases the volume, and under the reclaim policy `Delete` it deletes the disk. The snapshot
//! controller treats a VolumeSnapshotContent in the same way.

use http::{Method, StatusCode};
use kuorum_kinds::metadata::{object_meta, object_meta_mut};
use kuorum_platform::shell;
use kuorum_schema::api::core_v1::{PersistentVolume, PersistentVolumeClaim};
use kuorum_schema::{Value, json};

use super::Creation;
use crate::advice::Advice;
use crate::api::{Api, Location};
use crate::error::Result;
use crate::metadata::{is_terminating, uid};
use crate::object_id::ObjectId;
use crate::selection::Item;

pub(crate) const VOLUMES: &str = "persistentvolumes";
pub(crate) const CLAIMS: &str = "persistentvolumeclaims";
const SNAPSHOTS: &str = "volumesnapshots.snapshot.storage.k8s.io";
const CONTENTS: &str = "volumesnapshotcontents.snapshot.storage.k8s.io";
const BIND_COMPLETED: &str = "pv.kubernetes.io/bind-completed";

/// A resource whose objects stand for stored data, and are bound to the object that has requested it.
pub(crate) struct Storage {
    pub resource: &'static str,
    /// The field of the spec that names the requesting object.
    pub reference: &'static str,
    /// The field of the spec that is `Retain` if the data outlives the requesting object.
    pub policy: &'static str,
    /// The resource of the requesting objects.
    pub request: &'static str,
    /// Where a requesting object names what it is bound to, as a JSON pointer.
    binding: &'static str,
}

pub(crate) static STORAGE: [Storage; 3] = [
    Storage {
        resource: VOLUMES,
        reference: "claimRef",
        policy: "persistentVolumeReclaimPolicy",
        request: CLAIMS,
        binding: "/spec/volumeName",
    },
    Storage {
        resource: CONTENTS,
        reference: "volumeSnapshotRef",
        policy: "deletionPolicy",
        request: SNAPSHOTS,
        binding: "/status/boundVolumeSnapshotContentName",
    },
    Storage {
        resource: "volumegroupsnapshotcontents.groupsnapshot.storage.k8s.io",
        reference: "volumeGroupSnapshotRef",
        policy: "deletionPolicy",
        request: "volumegroupsnapshots.groupsnapshot.storage.k8s.io",
        binding: "/status/boundVolumeGroupSnapshotContentName",
    },
];

impl Storage {
    /// Returns the name of the object that a `request` is bound to. It is empty if there is none.
    pub fn bound_to<'a>(&self, request: &'a Value) -> &'a str {
        request.pointer(self.binding).and_then(Value::as_str).unwrap_or_default()
    }
}

/// Controllers record the state of a binding in these annotations. The last two tell a driver to delete the data.
const BINDING_ANNOTATIONS: [&str; 5] = [
    BIND_COMPLETED,
    "pv.kubernetes.io/bound-by-controller",
    "snapshot.storage.kubernetes.io/volumesnapshot-being-created",
    "snapshot.storage.kubernetes.io/volumesnapshot-being-deleted",
    "groupsnapshot.storage.kubernetes.io/volumegroupsnapshot-being-deleted",
];

pub(crate) fn storage(id: &ObjectId) -> Option<&'static Storage> {
    STORAGE.iter().find(|storage| storage.resource == id.resource)
}

/// Returns the storage that an object requests, if it is a claim or a snapshot.
pub(crate) fn requested_by(id: &ObjectId) -> Option<&'static Storage> {
    STORAGE.iter().find(|storage| storage.request == id.resource)
}

/// Turns a binding into a reservation by name, which the controllers complete again.
pub(crate) fn unbind(id: &ObjectId, object: &mut Value) {
    let storage = storage(id);
    if storage.is_some() || id.resource == CLAIMS {
        for annotation in BINDING_ANNOTATIONS {
            object_meta_mut(object).annotations_mut().remove_key(annotation);
        }
    }

    let reference = storage.and_then(|storage| object.get_mut("spec")?.get_mut(storage.reference)?.as_object_mut());
    if let Some(reference) = reference {
        reference.retain(|field, _| !matches!(field.as_str(), "uid" | "resourceVersion"));
    }

    // With its former source, a snapshot would be taken again, of the data as it is now.
    let (status_field, source_field) = match id.resource.as_str() {
        SNAPSHOTS => ("boundVolumeSnapshotContentName", "volumeSnapshotContentName"),
        CONTENTS => ("snapshotHandle", "snapshotHandle"),
        _ => return,
    };
    if let Some(taken) = object["status"].get(status_field).cloned() {
        object["spec"]["source"] = json!({});
        object["spec"]["source"][source_field] = taken;
    }
}

/// Keeps an overwrite from changing whom the `live` object is bound to.
pub(super) fn keep_binding(id: &ObjectId, object: &mut Value, live: &Value) {
    let Some(Storage { reference, .. }) = storage(id) else { return };
    match live["spec"].get(*reference) {
        Some(bound) => object["spec"][*reference] = bound.clone(),
        None => drop(object["spec"].as_object_mut().and_then(|spec| spec.remove(*reference))),
    }

    for annotation in BINDING_ANNOTATIONS {
        let annotations = object_meta_mut(object).annotations_mut();
        match object_meta(live).annotations().get(annotation) {
            Some(value) => annotations.insert(annotation, value),
            None => drop(annotations.remove_key(annotation)),
        }
    }
}

/// Gives a volume the UID of a claim that has outlived it. Such a claim is `Lost`, and accepts no reservation by name.
pub(crate) fn bind_to_lost_claim(volume: &mut PersistentVolume, api: &dyn Api) -> Result<()> {
    let reference = volume.spec().claim_ref();
    if reference.name().is_empty() {
        return Ok(());
    }

    let response = Location::new(&ObjectId::new(CLAIMS, reference.namespace(), reference.name()), "v1").get(api)?;
    let claim = PersistentVolumeClaim::of(&response.body);
    if response.code.is_success()
        && !is_terminating(claim)
        && claim.spec().volume_name() == volume.metadata().name()
        && claim.metadata().annotations().contains_key(BIND_COMPLETED)
    {
        volume
            .spec_mut()
            .or_insert()
            .claim_ref_mut()
            .or_insert()
            .uid_mut()
            .set(uid(claim));
    }
    Ok(())
}

/// Carries over the volume that a claim has got in a `later` version.
pub(super) fn keep_volume(id: &ObjectId, object: &mut Value, later: &Value) -> Option<String> {
    let [former, bound] =
        [&*object, later].map(|claim| PersistentVolumeClaim::of(claim).spec().volume_name().to_owned());
    (id.resource == CLAIMS && former.is_empty() && !bound.is_empty()).then(|| {
        PersistentVolumeClaim::of_mut(object)
            .spec_mut()
            .or_insert()
            .volume_name_mut()
            .set(bound.as_str());
        format!("it keeps the volume {}, which it has got since", shell::quote(&bound))
    })
}

/// Describes a `live` claim that has taken the name of a `former` one, and does not have its volume.
pub(crate) fn other_volume(id: &ObjectId, former: &Value, live: &Value) -> Option<String> {
    let [volume, other] = [former, live].map(|claim| PersistentVolumeClaim::of(claim).spec().volume_name());
    (id.resource == CLAIMS && !volume.is_empty() && volume != other).then(|| {
        let retain = if other.is_empty() {
            String::new()
        } else {
            format!("set Retain on its volume {}, ", shell::quote(other))
        };
        let volume = shell::quote(volume);
        format!(
            "a later claim has its name, but not its volume {volume}. To return to that, {retain}delete the later \
             claim, and run this again with this plan's --revision"
        )
    })
}

pub(super) fn prepare(id: &ObjectId, item: &Item, creation: &mut Creation) {
    let last = item.later.last.as_ref().unwrap_or(&item.object);
    let is_deleting = storage(id).is_some_and(|storage| last["spec"][storage.policy] == "Delete");
    let is_released = matches!(PersistentVolume::of(last).status().phase(), "Released" | "Failed");

    match id.resource.as_str() {
        VOLUMES if is_released && is_deleting => {
            creation.note("it was released with the reclaim policy Delete, so its disk has probably been deleted");
        }
        VOLUMES if is_released => {
            creation.note("it was Released, and becomes available to a claim with the former name")
        }
        CONTENTS if is_deleting => {
            creation.note("its deletion policy is Delete, so its snapshot has probably been deleted")
        }
        SNAPSHOTS => {
            if let Some(content) = item.object["status"]["boundVolumeSnapshotContentName"].as_str() {
                let content = shell::quote(content);
                creation.note(format!(
                    "it is not ready until the VolumeSnapshotContent {content} is recovered. If that still exists, set \
                     its deletionPolicy to Retain and delete it first"
                ));
            }
        }
        _ => {}
    }
}

/// The state of the volume that a recovered claim names.
pub(crate) enum Binding {
    /// There is nothing to do or to say.
    Fine,
    /// The volume names the claim's former UID at this resource version.
    Released { note: String, resource_version: String },
    /// The volume is gone or going, as this says, so the claim stays unbound until that is recovered too.
    Lost(String),
    /// The volume names a later claim of the same name, which is gone. Only the operator may decide to bind it.
    Superseded(String),
    /// The claim will not be bound, for this reason.
    Broken(String),
}

/// Looks at the volume of a `former` claim. `new_uid` is that of the recovered claim, if it exists.
pub(crate) fn binding(
    id: &ObjectId,
    former: &PersistentVolumeClaim,
    new_uid: Option<&str>,
    api: &dyn Api,
) -> Result<Binding> {
    let volume_name = former.spec().volume_name();
    if volume_name.is_empty() {
        return Ok(Binding::Fine);
    }

    let response = Location::new(&ObjectId::new(VOLUMES, "", volume_name), "v1").get(api)?;
    let volume = PersistentVolume::of(&response.body);
    let holder = volume.spec().claim_ref();

    // Kubernetes does not validate the name, so it is a tenant's free text.
    let name = shell::quote(volume_name);
    Ok(if response.code == StatusCode::NOT_FOUND {
        Binding::Lost(format!("its volume {name} has been deleted, so it stays Pending"))
    } else if !response.code.is_success() {
        Binding::Broken(format!("its volume {name} was not checked: {}", response.message()))
    } else if !holder.name().is_empty()
        && (holder.namespace(), holder.name()) != (id.namespace.as_str(), id.name.as_str())
    {
        Binding::Broken(format!("its volume {name} belongs to another claim now, so it stays Pending"))
    } else if Some(holder.uid()) == new_uid {
        Binding::Fine
    } else if is_terminating(volume) {
        Binding::Lost(format!("its volume {name} is being deleted, so it stays Pending"))
    } else if holder.uid().is_empty() {
        Binding::Fine
    } else if holder.uid() == uid(former) {
        let is_reclaimed = volume.spec().persistent_volume_reclaim_policy() != "Retain";
        let risk = if is_reclaimed {
            ", but its data may already be in the course of deletion"
        } else {
            ""
        };

        let resource_version = volume.metadata().resource_version().to_owned();
        Binding::Released {
            note: format!("its released volume {name} is bound to it again{risk}"),
            resource_version,
        }
    } else {
        Binding::Superseded(format!("a later claim of its name has released its volume {name}"))
    })
}

pub(crate) fn manual_binding(volume: &ObjectId, advice: &Advice) -> String {
    let patch = r#"{"spec":{"claimRef":{"uid":null}}}"#;
    format!("bind it with `{}`", advice.kubectl("patch", volume, &["-p", patch]))
}

/// Binds a volume that names `former_uid` to the recovered `claim`. Returns why the claim will not be bound.
pub(crate) fn rebind(
    id: &ObjectId,
    former_uid: &str,
    claim: &PersistentVolumeClaim,
    advice: &Advice,
    api: &dyn Api,
) -> Result<Option<String>> {
    const ATTEMPTS: usize = 5;
    let volume = ObjectId::new(VOLUMES, "", claim.spec().volume_name());
    let mut former = Value::clone(claim);
    object_meta_mut(&mut former).uid_mut().set(former_uid);

    let mut failure = None;
    for _ in 0..ATTEMPTS {
        let resource_version = match binding(id, PersistentVolumeClaim::of(&former), Some(uid(claim)), api)? {
            Binding::Fine => return Ok(None),
            Binding::Lost(reason) | Binding::Superseded(reason) | Binding::Broken(reason) => return Ok(Some(reason)),
            Binding::Released { resource_version, .. } => resource_version,
        };

        let reference = json!({"uid": uid(claim), "resourceVersion": null});
        let patch = json!({"metadata": {"resourceVersion": resource_version}, "spec": {"claimRef": reference}});
        let response = Location::new(&volume, "v1").write(api, Method::PATCH, &patch)?;
        failure = response
            .failure()
            .map(|_| format!("its volume is released: {}; {}", response.message(), manual_binding(&volume, advice)));
        if response.code != StatusCode::CONFLICT {
            break;
        }
    }
    Ok(failure)
}
