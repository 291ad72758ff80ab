//! Devices under their extended resource names. A pod can request a device as `example.com/gpu` or as
//! `deviceclass.resource.kubernetes.io/<class>`, so a quota on one of these names also counts ResourceClaims of that
//! class.

use std::sync::Arc;

use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::app::App;
use kuorum_apiserver_state::app::classes::extended_resource_name;
use kuorum_apiserver_state::index::Index;
use kuorum_apiserver_state::objects::store_error;
use kuorum_cache::{Namespaces, Snapshot};
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::Value;
use kuorum_schema::api::core_v1::Pod;
use kuorum_schema::api::meta_v1::OwnerReference;
use kuorum_schema::features::Gate;

use crate::resource_list::ResourceList;

/// The suffix of the quota resource that counts the devices of a class.
pub const DEVICE_CLASS_SUFFIX: &str = ".deviceclass.resource.k8s.io/devices";
/// The prefix of the extended resource name that every DeviceClass has implicitly.
pub const IMPLICIT_PREFIX: &str = "deviceclass.resource.kubernetes.io/";
/// Marks the claim that the scheduler creates for the extended resources of a pod.
const FOR_POD_ANNOTATION: &str = "resource.kubernetes.io/extended-resource-claim";

/// The objects on which a ResourceClaim's usage depends. The default value has none.
#[derive(Default)]
pub struct Devices {
    /// Whether the gate is off, so that devices have no extended resource names, not even implicit ones.
    disabled: bool,
    /// The DeviceClasses, and their index by `extendedResourceName`.
    classes: Option<(Snapshot, Arc<Index>)>,
    pods_and_claims: Option<(Snapshot, Arc<Index>)>,
}

impl Devices {
    pub fn from_cache(app: &App) -> Result<Self, ApiError> {
        if !app.features().enabled(Gate::DRAExtendedResource) {
            return Ok(Devices { disabled: true, ..Devices::default() });
        }

        let resource = |group, plural| app.resource_named(group, "v1", plural).map(|(_, resource)| resource);
        let classes = resource("resource.k8s.io", "deviceclasses")?;
        classes.check_all_readable(Namespaces::All).map_err(store_error)?;

        let classes = Some((classes.view()?.snapshot(), app.classes.devices.clone()));
        let pods = resource("", "pods")?.view()?.snapshot();
        let pods_and_claims = Some((pods, app.resource_claims.clone()));
        Ok(Devices { disabled: false, classes, pods_and_claims })
    }

    /// Changes whenever a DeviceClass does.
    pub fn classes_revision(&self) -> u64 {
        self.classes.as_ref().map_or(0, |(classes, _)| classes.last_change())
    }

    /// Whether a quota resource is `requests.` and an extended resource name of an existing DeviceClass.
    pub fn is_extended_request(&self, resource: &str) -> bool {
        let Some((classes, by_extended_name)) = &self.classes else {
            return false;
        };
        resource
            .strip_prefix("requests.")
            .is_some_and(|name| match name.strip_prefix(IMPLICIT_PREFIX) {
                Some(class) => classes.get(class).is_some(),
                // In doubt, the quota applies.
                None => !by_extended_name.get("", name).is_ok_and(|found| found.is_empty()),
            })
    }

    fn explicit_name(&self, class: &str) -> Option<String> {
        let (classes, _) = self.classes.as_ref()?;
        classes.get(class).and_then(|class| extended_resource_name(class))
    }

    /// Returns the devices in `usage` under their extended resource names.
    pub fn as_extended_requests(&self, usage: &ResourceList) -> ResourceList {
        let mut requests = ResourceList::new();
        if self.disabled {
            return requests;
        }

        for (class, count) in usage
            .iter()
            .filter_map(|(name, count)| Some((name.strip_suffix(DEVICE_CLASS_SUFFIX)?, *count)))
        {
            for name in [format!("{IMPLICIT_PREFIX}{class}")]
                .into_iter()
                .chain(self.explicit_name(class))
            {
                requests
                    .entry(format!("requests.{name}"))
                    .and_modify(|sum| *sum = *sum + count)
                    .or_insert(count);
            }
        }
        requests
    }

    /// Returns the pod whose own requests already account for this claim. A pod accounts for one claim only: the one
    /// named in its status or, until that is set, its oldest. Upstream: `getVerifiedPodUsage`.
    pub fn accounting_pod(&self, claim: &Value) -> Option<Value> {
        let (pods, claims) = self.pods_and_claims.as_ref()?;
        let owner = owning_pod(claim)?;
        let namespace = object_meta(claim).namespace();
        let uid = owner.uid();
        let pod = pods.get(&format!("{namespace}/{}", owner.name()))?.value();
        let is_pods_claim = match Pod::of(&pod).status().extended_resource_claim_status().resource_claim_name() {
            "" => !has_older_sibling(claims, claim, uid),
            name => name == object_meta(claim).name(),
        };
        (is_pods_claim && object_meta(&pod).uid() == uid).then_some(pod)
    }
}

/// Returns the owner reference of a claim that was created for a pod's extended resources.
pub fn owning_pod(claim: &Value) -> Option<&OwnerReference> {
    let controller = object_meta(claim)
        .owner_references()
        .iter()
        .find(|owner| owner.controller() == Some(true))?;
    let is_for_pod = object_meta(claim).annotations().get(FOR_POD_ANNOTATION) == Some("true");
    (is_for_pod && controller.api_version() == "v1" && controller.kind() == "Pod").then_some(controller)
}

/// Whether the pod with this UID has a claim older than `claim`. Upstream orders claims by creation time and then by
/// name, which also exempts a claim created in the same second with a lower name. This uses the create revision
/// instead.
fn has_older_sibling(claims: &Index, claim: &Value, pod_uid: &str) -> bool {
    let meta = object_meta(claim);
    // In doubt, the claim is charged.
    let Ok(siblings) = claims.get(meta.namespace(), pod_uid) else {
        return true;
    };

    let stored = siblings.iter().find(|sibling| sibling.name() == meta.name());
    let created = stored.map_or(u64::MAX, |stored| stored.create_revision());
    siblings
        .iter()
        .any(|other| other.create_revision() < created && owning_pod(&other.value()).is_some())
}
