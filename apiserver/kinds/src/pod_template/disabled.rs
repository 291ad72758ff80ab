//! Drops pod fields whose feature gates are off in this version, unless the old object already has them.

use kuorum_schema::Value;

use super::defaults::CONTAINER_LISTS;
use crate::value::{existing, get, get_mut, items, items_mut, remove};

/// Drops disabled fields from the pod template at `path`, if any. Upstream: `DropDisabledTemplateFields`.
pub fn drop_from_template(object: &mut Value, path: Option<&str>, old: Option<&Value>) {
    let Some(path) = path else { return };
    if let Some(spec) = get_mut(object, path).and_then(|template| existing(template, "spec")) {
        drop_from_spec(spec, old.map(|old| get(get(old, path), "spec")));
    }
}

/// Upstream: `dropDisabledPodStatusFields`.
pub fn drop_from_status(status: &mut Value, old: &Value) {
    const STATUSES: [&str; 3] = ["containerStatuses", "initContainerStatuses", "ephemeralContainerStatuses"];
    // DRANodeAllocatableResources
    if items(old, "nodeAllocatableResourceClaimStatuses").is_empty() {
        remove(status, "nodeAllocatableResourceClaimStatuses");
    }
    // ImageVolumeWithDigest
    let has_digest =
        |container: &Value| items(container, "volumeMounts").iter().any(|m| !get(m, "volumeStatus").is_null());
    if !STATUSES.iter().flat_map(|list| items(old, list)).any(has_digest) {
        for list in STATUSES {
            for mount in items_mut(status, list).iter_mut().flat_map(|container| items_mut(container, "volumeMounts")) {
                remove(mount, "volumeStatus");
            }
        }
    }
}

/// Drops disabled fields from a pod spec. `old` is the spec before an update. Upstream: `DropDisabledPodFields`.
pub fn drop_from_spec(spec: &mut Value, old: Option<&Value>) {
    let had = |probe: &dyn Fn(&Value) -> bool| old.is_some_and(probe);
    let any_container = |old: &Value, test: &dyn Fn(&Value) -> bool| {
        CONTAINER_LISTS.iter().any(|list| items(old, list).iter().any(test))
    };
    // ContainerStopSignals
    let stop_signal = |c: &Value| !get(c, "lifecycle.stopSignal").is_null();
    if !had(&|old| any_container(old, &stop_signal)) {
        for list in CONTAINER_LISTS {
            for container in items_mut(spec, list) {
                if let Some(lifecycle) = existing(container, "lifecycle")
                    && remove(lifecycle, "stopSignal").is_some()
                    && lifecycle.as_object().is_some_and(|l| l.is_empty())
                {
                    remove(container, "lifecycle");
                }
            }
        }
    }
    // ClusterTrustBundleProjection, PodCertificateRequest
    for projection in ["clusterTrustBundle", "podCertificate"] {
        let projected =
            |volume: &Value| items(volume, "projected.sources").iter().any(|source| !get(source, projection).is_null());
        if !had(&|old| items(old, "volumes").iter().any(projected)) {
            for volume in items_mut(spec, "volumes") {
                if let Some(projected) = existing(volume, "projected") {
                    for source in items_mut(projected, "sources") {
                        remove(source, projection);
                    }
                }
            }
        }
    }
    // GenericWorkload
    if !had(&|old| !get(old, "schedulingGroup").is_null()) {
        remove(spec, "schedulingGroup");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kuorum_schema::json;

    #[test]
    fn emptied_lifecycle_is_dropped_with_its_stop_signal() {
        for (given, expected) in [
            (json!({"stopSignal": "SIGTERM"}), json!({"name": "c"})),
            (json!({"stopSignal": "SIGTERM", "preStop": {}}), json!({"name": "c", "lifecycle": {"preStop": {}}})),
            (json!({}), json!({"name": "c", "lifecycle": {}})),
        ] {
            let mut spec = json!({"containers": [{"name": "c", "lifecycle": given}]});
            drop_from_spec(&mut spec, None);
            assert_eq!(spec["containers"][0], expected, "{given}");
        }
    }
}
