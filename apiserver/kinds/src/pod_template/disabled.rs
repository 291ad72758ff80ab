//! Drops pod fields whose feature gates are off in this version, unless the old object already has them.

use kuorum_schema::Value;
use kuorum_schema::api::core_v1::{ContainerStatus, PodSpec, PodStatus, PodTemplateSpec, VolumeProjection};
use kuorum_schema::value::Name;

use crate::pod_template::{CONTAINER_LISTS, all_containers, container_list_mut};

/// The fields of a feature whose gate is off.
struct Feature {
    is_used: fn(&PodSpec) -> bool,
    drop: fn(&mut PodSpec),
}

const FEATURES: [Feature; 4] = [
    // ContainerStopSignals
    Feature {
        is_used: |spec| all_containers(spec).any(|(.., container)| container.lifecycle().stop_signal().is_some()),
        drop: drop_stop_signals,
    },
    // ClusterTrustBundleProjection
    Feature {
        is_used: |spec| has_projection(spec, VolumeProjection::CLUSTER_TRUST_BUNDLE),
        drop: |spec| drop_projections(spec, VolumeProjection::CLUSTER_TRUST_BUNDLE),
    },
    // PodCertificateRequest
    Feature {
        is_used: |spec| has_projection(spec, VolumeProjection::POD_CERTIFICATE),
        drop: |spec| drop_projections(spec, VolumeProjection::POD_CERTIFICATE),
    },
    // GenericWorkload
    Feature {
        is_used: |spec| !spec.scheduling_group().is_null(),
        drop: |spec| spec.scheduling_group_mut().set(Value::Null),
    },
];

/// Drops disabled fields from the pod template at `path`, if any. Upstream: `DropDisabledTemplateFields`.
pub fn drop_from_template(object: &mut Value, path: Option<&[Name]>, old: Option<&Value>) {
    let Some(path) = path else { return };
    let old = old.map(|old| super::at(old, path));
    if old.is_some_and(|old| old.is_shared_with(super::at(object, path))) {
        return;
    }
    let template = path.iter().try_fold(object, |value, name| value.get_mut(name));
    if let Some(spec) = template.and_then(|template| PodTemplateSpec::of_mut(template).spec_mut().existing()) {
        drop_from_spec(spec, old.map(PodTemplateSpec::spec));
    }
}

/// Drops disabled fields from a pod spec. `old` is the spec before an update. Upstream: `DropDisabledPodFields`.
pub fn drop_from_spec(spec: &mut PodSpec, old: Option<&PodSpec>) {
    if old.is_some_and(|old| old.is_shared_with(spec)) {
        return;
    }
    for feature in FEATURES {
        if (feature.is_used)(spec) && !old.is_some_and(feature.is_used) {
            (feature.drop)(spec);
        }
    }
}

fn drop_stop_signals(spec: &mut PodSpec) {
    for list in CONTAINER_LISTS {
        for container in container_list_mut(spec, list) {
            if let Some(lifecycle) = container.lifecycle_mut().existing()
                && lifecycle.stop_signal_mut().remove().is_some()
                && !lifecycle.is_set()
            {
                container.lifecycle_mut().remove();
            }
        }
    }
}

fn has_projection(spec: &PodSpec, kind: Name) -> bool {
    spec.volumes().iter().flat_map(|volume| volume.projected().sources()).any(|source| !source[kind].is_null())
}

fn drop_projections(spec: &mut PodSpec, kind: Name) {
    for projected in spec.volumes_mut().items().filter_map(|volume| volume.projected_mut().existing()) {
        projected.sources_mut().items().for_each(|source| source.set_member(kind, Value::Null));
    }
}

/// Upstream: `dropDisabledPodStatusFields`.
pub fn drop_from_status(status: &mut PodStatus, old: &PodStatus) {
    // DRANodeAllocatableResources
    if old.node_allocatable_resource_claim_statuses().is_empty() {
        status.node_allocatable_resource_claim_statuses_mut().remove();
    }
    // ImageVolumeWithDigest
    if has_volume_status(status) && !has_volume_status(old) {
        for list in [
            PodStatus::container_statuses_mut,
            PodStatus::init_container_statuses_mut,
            PodStatus::ephemeral_container_statuses_mut,
        ] {
            for mount in list(status).items().flat_map(|container| container.volume_mounts_mut().items()) {
                mount.volume_status_mut().remove();
            }
        }
    }
}

fn has_volume_status(status: &PodStatus) -> bool {
    let lists = [status.container_statuses(), status.init_container_statuses(), status.ephemeral_container_statuses()];
    lists.into_iter().flatten().flat_map(ContainerStatus::volume_mounts).any(|mount| !mount.volume_status().is_null())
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
            drop_from_spec(PodSpec::of_mut(&mut spec), None);
            assert_eq!(spec["containers"][0], expected, "{given}");
        }
    }
}
