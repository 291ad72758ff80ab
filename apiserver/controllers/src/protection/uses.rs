//! Which protected objects a pod, a PVC or a PV uses.

use kuorum_apiserver_admission::resource_quota::evaluators::attribute_classes;
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::Value;
use kuorum_schema::api::core_v1::{ContainerStatus, PersistentVolume, PersistentVolumeClaim, Pod, Volume};

use crate::runtime::Change;

/// A reference to a protected object.
#[derive(PartialEq, Eq)]
pub struct Use {
    /// The object's `<namespace>/<name>` or `<name>`.
    pub key: String,
    /// The UID that the object's controller must have. An ephemeral volume uses only the PVC that was made for its pod.
    pub owner: Option<String>,
}

impl Use {
    fn of(key: impl Into<String>) -> Self {
        Use { key: key.into(), owner: None }
    }
}

pub type UsesFn = fn(&Value) -> Vec<Use>;

/// Returns the keys of the objects that a user uses or has used, if these have changed.
pub fn changed_keys(change: Change<'_>, uses: UsesFn) -> Vec<String> {
    let before = change.before.map(|user| uses(&user.value())).unwrap_or_default();
    let after = change.after.map(|user| uses(&user.value())).unwrap_or_default();
    if before == after {
        return Vec::new();
    }
    before.into_iter().chain(after).map(|used| used.key).collect()
}

/// An unscheduled pod holds no PVC, because no kubelet starts a pod with a terminating one. Upstream:
/// `podUsesPVCForDeletion`.
pub fn mounted_claims(pod: &Value) -> Vec<Use> {
    let pod = Pod::of(pod);
    if pod.spec().node_name().is_empty() {
        return Vec::new();
    }

    // A stopped pod does not hold its ephemeral PVCs, because its own deletion may be waiting for them.
    let has_stopped = pod.metadata().deletion_grace_period_seconds() == Some(0);
    claims(pod).filter(|claim| claim.owner.is_none() || !has_stopped).collect()
}

/// Returns the PVCs of a pod that runs or may still run. Upstream: `podUsesPVCForUnusedSince`.
pub fn needed_claims(pod: &Value) -> Vec<Use> {
    let pod = Pod::of(pod);
    let status = pod.status();
    let containers =
        [status.init_container_statuses(), status.container_statuses(), status.ephemeral_container_statuses()];
    let is_stopped = |container: &ContainerStatus| {
        container.state().terminated().is_object() || container.state().waiting().is_object()
    };

    let has_stopped = pod.metadata().deletion_timestamp().is_some() && containers.into_iter().flatten().all(is_stopped);
    if has_stopped || is_finished(pod) {
        Vec::new()
    } else {
        claims(pod).collect()
    }
}

fn claims(pod: &Pod) -> impl Iterator<Item = Use> {
    let meta = pod.metadata();
    pod.spec().volumes().iter().filter_map(move |volume: &Volume| {
        if volume.ephemeral().is_object() {
            let key = format!("{}/{}-{}", meta.namespace(), meta.name(), volume.name());
            return Some(Use { key, owner: Some(meta.uid().to_owned()) });
        }
        let name = volume.persistent_volume_claim().claim_name();
        (!name.is_empty()).then(|| Use::of(format!("{}/{name}", meta.namespace())))
    })
}

pub fn group_of_pod(pod: &Value) -> Vec<Use> {
    let pod = Pod::of(pod);
    match pod.spec().scheduling_group().pod_group_name() {
        Some(name) if !is_finished(pod) => vec![Use::of(format!("{}/{name}", pod.metadata().namespace()))],
        _ => Vec::new(),
    }
}

fn is_finished(pod: &Pod) -> bool {
    matches!(pod.status().phase(), "Succeeded" | "Failed")
}

pub fn itself_if_bound(volume: &Value) -> Vec<Use> {
    let is_bound = PersistentVolume::of(volume).status().phase() == "Bound";
    Vec::from_iter(is_bound.then(|| Use::of(object_meta(volume).name())))
}

/// Returns the current and desired VolumeAttributesClasses of a PVC or PV.
pub fn referenced_classes(object: &Value) -> Vec<Use> {
    // A volume names its class in the same field of the spec as a claim.
    attribute_classes(PersistentVolumeClaim::of(object))
        .into_iter()
        .map(Use::of)
        .collect()
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;

    #[test]
    fn a_pod_needs_its_claims_until_it_ends_and_holds_them_while_it_is_on_a_node() {
        let keys = |uses: Vec<Use>| uses.into_iter().map(|used| used.key).collect::<Vec<_>>();
        let mut pod = json!({
            "metadata": {"namespace": "n", "name": "p"},
            "spec": {"volumes": [
                {"name": "a", "persistentVolumeClaim": {"claimName": "data"}},
                {"name": "b", "ephemeral": {"volumeClaimTemplate": {}}},
                {"name": "c", "emptyDir": {}},
            ]},
        });
        assert!(mounted_claims(&pod).is_empty());
        assert_eq!(keys(needed_claims(&pod)), ["n/data", "n/p-b"]);

        pod["spec"]["nodeName"] = json!("n");
        pod["status"] = json!({"phase": "Failed"});
        assert_eq!(keys(mounted_claims(&pod)), ["n/data", "n/p-b"]);
        assert!(needed_claims(&pod).is_empty());

        pod["metadata"]["deletionGracePeriodSeconds"] = json!(0);
        assert_eq!(keys(mounted_claims(&pod)), ["n/data"]);
    }
}
