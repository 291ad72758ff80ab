//! Drops container restart policies and rules while `ContainerRestartRules` is off. The catalog cannot express this,
//! because sidecars use the same field and keep it.

use kuorum_schema::Value;
use kuorum_schema::api::core_v1::{Container, PodSpec, PodTemplateSpec};
use kuorum_schema::features::{Features, Gate};
use kuorum_schema::value::Name;

use super::{CONTAINER_LISTS, all_containers, container_list_mut};

/// Applies [`drop_from_spec`] to the pod template at `path`, if there is one.
pub fn drop_from_template(object: &mut Value, path: Option<&[Name]>, old: Option<&Value>, features: Features) {
    let Some(path) = path.filter(|_| !features.enabled(Gate::ContainerRestartRules)) else { return };
    let template = path.iter().try_fold(object, |value, name| value.get_mut(name));
    if let Some(spec) = template.and_then(|template| PodTemplateSpec::of_mut(template).spec_mut().existing()) {
        drop_from_spec(spec, old.map(|old| super::at(old, path).spec()), features);
    }
}

/// Drops the fields unless the gate is on or `old` uses them. Upstream: `dropContainerRestartRules`.
pub fn drop_from_spec(spec: &mut PodSpec, old: Option<&PodSpec>, features: Features) {
    if features.enabled(Gate::ContainerRestartRules) || !are_used(spec) || old.is_some_and(are_used) {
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

fn are_used(spec: &PodSpec) -> bool {
    all_containers(spec)
        .any(|(list, _, container)| has_gated_policy(list, container) || !container.restart_policy_rules().is_empty())
}

fn has_gated_policy(list: Name, container: &Container) -> bool {
    container.restart_policy().is_some_and(|policy| list != PodSpec::INIT_CONTAINERS || policy != "Always")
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
