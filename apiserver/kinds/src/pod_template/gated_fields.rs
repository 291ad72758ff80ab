//! Drops the gated parts of a pod spec that the catalog cannot express: sidecars keep their restart policy, an
//! image volume takes its mounts with it, and only the default `podNetwork` is dropped.

use std::collections::HashSet;

use kuorum_schema::Value;
use kuorum_schema::api::core_v1::{Container, PodSpec, Volume};
use kuorum_schema::features::{Features, Gate};
use kuorum_schema::value::Name;

use super::{CONTAINER_LISTS, all_containers, container_list_mut};

/// Drops the disabled parts of the pod template at `path`, if there is one, unless `old` uses them.
pub fn drop_from_template(object: &mut Value, path: Option<&[Name]>, old: Option<&Value>, features: Features) {
    if let Some(path) = path
        && let Some(spec) = super::changed_spec(object, path)
    {
        let old = old.map(|old| super::at(old, path).spec());
        drop_restart_rules(spec, old, features);
        drop_image_volumes(spec, old, features);
        drop_default_network(spec, old);
    }
}

/// Validation refuses any other network, and an older client must not remove that of an imported object. Upstream:
/// `dropDisabledFields`, `SyncPodNetworkOnUpdate`.
fn drop_default_network(spec: &mut PodSpec, old: Option<&PodSpec>) {
    match (spec.pod_network(), old.and_then(PodSpec::pod_network)) {
        (Some("Default"), None) => drop(spec.pod_network_mut().remove()),
        (None, Some(network)) => spec.pod_network_mut().set(network),
        _ => {}
    }
}

/// Upstream: `dropImageVolumes`.
fn drop_image_volumes(spec: &mut PodSpec, old: Option<&PodSpec>, features: Features) {
    let is_image = |volume: &Volume| volume.image().is_object();
    let has_images = |spec: &PodSpec| spec.volumes().iter().any(is_image);
    if features.enabled(Gate::ImageVolume) || !has_images(spec) || old.is_some_and(has_images) {
        return;
    }

    let images = spec.volumes().iter().filter(|volume| is_image(volume));
    let names: HashSet<String> = images.map(|volume| volume.name().to_owned()).collect();
    spec.volumes_mut().retain(|volume| !is_image(volume));
    if spec.volumes().is_empty() {
        spec.volumes_mut().remove();
    }

    for list in CONTAINER_LISTS {
        for container in container_list_mut(spec, list) {
            container.volume_mounts_mut().retain(|mount| !names.contains(mount.name()));
        }
    }
}

/// Upstream: `dropContainerRestartRules`.
fn drop_restart_rules(spec: &mut PodSpec, old: Option<&PodSpec>, features: Features) {
    if features.enabled(Gate::ContainerRestartRules) || !has_restart_rules(spec) || old.is_some_and(has_restart_rules) {
        return;
    }

    for list in CONTAINER_LISTS {
        for container in container_list_mut(spec, list) {
            container.restart_policy_rules_mut().remove();
            if has_gated_policy(list, container) {
                container.restart_policy_mut().remove();
            }
        }
    }
}

pub(super) fn has_restart_rules(spec: &PodSpec) -> bool {
    all_containers(spec)
        .any(|(list, _, container)| has_gated_policy(list, container) || !container.restart_policy_rules().is_empty())
}

fn has_gated_policy(list: Name, container: &Container) -> bool {
    container
        .restart_policy()
        .is_some_and(|policy| list != PodSpec::INIT_CONTAINERS || policy != "Always")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pod_template::IN_SPEC;
    use kuorum_schema::json;

    #[test]
    fn sidecars_and_existing_rules_survive_the_gate() {
        let workload = |spec: Value| json!({"spec": {"template": {"spec": spec}}});
        let with_rules = workload(json!({
            "containers": [{"restartPolicy": "Always", "restartPolicyRules": [{"action": "Restart"}]}],
            "initContainers": [{"restartPolicy": "Never"}, {"restartPolicy": "Always"}],
        }));

        let without = workload(json!({"containers": [{}], "initContainers": [{}, {"restartPolicy": "Always"}]}));
        for (enabled, old, expected) in [
            (true, None, &with_rules),
            (false, None, &without),
            (false, Some(&without), &without),
            (false, Some(&with_rules), &with_rules),
        ] {
            let mut new = with_rules.clone();
            let features = Features::default().with(Gate::ContainerRestartRules, enabled);
            drop_from_template(&mut new, Some(IN_SPEC), old, features);
            assert_eq!(&new, expected, "{features:?} {old:?}");
        }
    }
}
