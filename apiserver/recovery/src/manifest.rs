//! Turns a stored object into what is sent to the API.

use std::collections::HashMap;

use kuorum_kinds::metadata::{object_meta, object_meta_mut};
use kuorum_schema::api::batch_v1::Job;
use kuorum_schema::api::core_v1::{Pod, Secret, Service};
use kuorum_schema::api::meta_v1::{ManagedFieldsEntry, ObjectMeta, Status};
use kuorum_schema::value::{Name, ToValue, name};
use kuorum_schema::{Value, json};

use crate::api::FIELD_MANAGER;
use crate::metadata::{is_terminating, owner_uids, uid};
use crate::object_id::ObjectId;
use crate::rules::{jobs, volumes};

/// The UID that each recovered or existing object has now, by the UID that it had.
pub(crate) type Uids = HashMap<String, String>;

const SET_BY_THE_SERVER: [Name; 7] = [
    ObjectMeta::UID,
    ObjectMeta::RESOURCE_VERSION,
    ObjectMeta::GENERATION,
    ObjectMeta::CREATION_TIMESTAMP,
    ObjectMeta::DELETION_TIMESTAMP,
    ObjectMeta::DELETION_GRACE_PERIOD_SECONDS,
    ObjectMeta::MANAGED_FIELDS,
];

/// Returns the object without what the server sets. The server ignores `status` where that is a subresource.
pub(crate) fn for_update(stored: &Value) -> Value {
    let mut object = stored.clone();
    let meta = object_meta_mut(&mut object);
    if is_terminating(stored) {
        let kept = object_meta(stored)
            .finalizers()
            .iter()
            .filter(|name| !matches!(*name, "foregroundDeletion" | "orphan"));
        meta.finalizers_mut().set(kept.collect::<Value>());
    }

    SET_BY_THE_SERVER
        .into_iter()
        .for_each(|field| meta.set_member(field, Value::Null));
    object
}

/// Like [`for_update`], and also without what ties the object to its former UID, or its account's.
pub(crate) fn for_create(id: &ObjectId, stored: &Value) -> Value {
    let mut object = for_update(stored);
    match id.resource.as_str() {
        "pods" => {
            let spec = Pod::of_mut(&mut object).spec_mut().or_insert();
            if !jobs::is_pinned(Pod::of(stored)) {
                spec.node_name_mut().remove();
            }
            spec.priority_mut().remove();
            spec.ephemeral_containers_mut().remove();
        }
        "jobs.batch" if Job::of(stored).spec().manual_selector() != Some(true) => {
            let job = Job::of_mut(&mut object);
            job.spec_mut().or_insert().selector_mut().remove();
            // A Job without labels gets those of its template, and so its new UID among them.
            if object_meta(stored).labels().raw() == object_meta(Job::of(stored).spec().template()).labels().raw() {
                job.metadata_mut().or_insert().labels_mut().remove();
            }

            for label in ["controller-uid", "batch.kubernetes.io/controller-uid"] {
                job.metadata_mut().or_insert().labels_mut().remove_key(label);
                object_meta_mut(job.spec_mut().or_insert().template_mut().or_insert())
                    .labels_mut()
                    .remove_key(label);
            }
        }
        "secrets" if Secret::of(stored).r#type() == "kubernetes.io/service-account-token" => {
            object_meta_mut(&mut object)
                .annotations_mut()
                .remove_key("kubernetes.io/service-account.uid");
            Secret::of_mut(&mut object).data_mut().remove_key("token");
        }
        _ => volumes::unbind(id, &mut object),
    }
    object
}

/// Returns an object without its owners and what the server sets, and without its status unless `with_status`.
pub(crate) fn comparable(id: &ObjectId, object: &Value, with_status: bool) -> Value {
    let mut object = for_create(id, object);
    if !with_status {
        object.set_member(name::STATUS, Value::Null);
    }
    object_meta_mut(&mut object).owner_references_mut().remove();
    object
}

/// Describes the owners that `live` has, and `former` had not. They are compared by name, since a recovery renews UIDs.
pub(crate) fn later_owners(former: &Value, live: &Value) -> Vec<String> {
    let [former, live] = [former, live].map(|object| {
        let owners = object_meta(object).owner_references().iter();
        Vec::from_iter(owners.map(|owner| format!("{}/{}", owner.kind(), owner.name())))
    });
    live.iter()
        .filter(|owner| !former.contains(owner))
        .map(|owner| format!("it has got the owner {owner} since"))
        .collect()
}

/// Gives the owner references their owners' new UIDs. Removes and describes those whose owner is gone, for which the
/// garbage collector would delete the object again.
pub(crate) fn rewrite_owners(object: &mut Value, uids: &Uids) -> Vec<String> {
    let lost = object_meta(object)
        .owner_references()
        .iter()
        .filter(|owner| !uids.contains_key(owner.uid()));
    let warnings = lost
        .map(|owner| format!("it returns without its owner {}/{}", owner.kind(), owner.name()))
        .collect();

    object_meta_mut(object)
        .owner_references_mut()
        .retain(|owner| uids.contains_key(owner.uid()));
    for owner in object_meta_mut(object).owner_references_mut().items() {
        let new = uids[owner.uid()].as_str();
        owner.uid_mut().set(new);
    }
    warnings
}

/// Removes the cluster IPs or the node port that the API has rejected a Service for, and describes them. Returns `None`
/// if the rejection has another reason.
pub(crate) fn release_address(service: &mut Service, status: &Status) -> Option<String> {
    let spec = service.spec_mut().existing()?;
    // The API reports a failed allocation only in these messages, which are kube-apiserver's.
    if status.message().contains("failed to allocate requested HealthCheck NodePort") {
        return Some(format!("health check node port {}", spec.health_check_node_port_mut().remove()?));
    }

    let cause = status.details().causes().first()?;
    if cause.field() == "spec.clusterIPs" && cause.message().contains("failed to allocate IP") {
        spec.cluster_ips_mut().remove();
        return Some(format!("cluster IP {}", spec.cluster_ip_mut().remove()?.as_str()?));
    }

    let index = cause
        .field()
        .strip_prefix("spec.ports[")?
        .strip_suffix("].nodePort")?
        .parse()
        .ok()?;
    Some(format!("node port {}", spec.ports_mut().items().nth(index)?.node_port_mut().remove()?))
}

pub(crate) fn address_warning(address: &str) -> String {
    format!("its {address} is not available any more, so it gets a new one")
}

/// Gives a Service the cluster IPs of the `live` one, since they cannot change. Returns a warning if they differed.
pub(crate) fn keep_cluster_ips(service: &mut Service, live: &Service) -> Option<String> {
    let old = service.spec().cluster_ip();
    let new = live.spec().cluster_ip();
    if old.is_empty() || new.is_empty() || old == new {
        return None;
    }

    let warning = format!("it keeps the cluster IP {new} instead of {old}, since that cannot change");
    let spec = service.spec_mut().or_insert();
    spec.cluster_ip_mut().copy_from(live.spec());
    spec.cluster_ips_mut().copy_from(live.spec());
    Some(warning)
}

/// Returns a merge patch that gives the fields back to their former managers, if the recovery still manages them.
/// Otherwise their next server-side apply would conflict with it.
pub(crate) fn former_managers(stored: &Value, live: &Value, uids: &Uids) -> Option<Value> {
    let is_ours = |entry: &ManagedFieldsEntry| entry.manager() == FIELD_MANAGER;
    let [former, current] = [stored, live].map(|object| object_meta(object).managed_fields().iter());
    let former = Vec::from_iter(former.filter(|entry| !is_ours(entry) && entry.subresource() != "status"));
    if former.is_empty() || !current.clone().any(is_ours) {
        return None;
    }

    let is_former = |entry: &ManagedFieldsEntry| former.iter().any(|other| identity(other) == identity(entry));
    let others = current
        .filter(|entry| !is_ours(entry) && !is_former(entry))
        .map(ToValue::to_value);
    let managers: Value = former
        .iter()
        .map(|entry| with_new_owners(entry, stored, live, uids))
        .chain(others)
        .collect();
    Some(json!({"metadata": {"uid": uid(live), "managedFields": managers}}))
}

pub(crate) fn identity(entry: &ManagedFieldsEntry) -> [&str; 3] {
    [entry.manager(), entry.operation(), entry.subresource()]
}

/// Managed fields identify an owner reference by its UID.
fn with_new_owners(entry: &ManagedFieldsEntry, stored: &Value, live: &Value, uids: &Uids) -> Value {
    let mut entry = entry.to_value();
    if let Some(owners) = entry
        .pointer_mut("/fieldsV1/f:metadata/f:ownerReferences")
        .and_then(Value::as_object_mut)
    {
        let key = |uid: &str| format!("k:{}", json!({"uid": uid}));
        for old in owner_uids(stored) {
            let new = uids.get(old).map_or(old, String::as_str);
            let Some(fields) = owners.remove(key(old).as_str()) else { continue };
            if owner_uids(live).any(|kept| kept == new) {
                owners.insert(key(new), fields);
            }
        }
    }
    entry
}
