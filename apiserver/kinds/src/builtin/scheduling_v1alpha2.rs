//! Resource descriptors for scheduling.k8s.io/v1alpha2, which only 1.36 has, and its conversion to and from v1beta1.
//! Upstream has no such conversion, so its operators must delete these objects before an upgrade.

use kuorum_schema::features::Release;
use kuorum_schema::value::Name;
use kuorum_schema::value::name::{
    self, ALL, DISRUPTION_MODE, POD_GROUP_TEMPLATE_NAME, POD_GROUP_TEMPLATE_REF, POD_GROUP_TEMPLATES, SINGLE, SPEC,
    TEMPLATE_NAME, WORKLOAD_REF,
};
use kuorum_schema::{Value, json};

use super::scheduling_v1beta1::{POD_GROUP, WORKLOAD};
use crate::descriptor::ResourceDescriptor;
use crate::hooks::Hooks;
use crate::stash::{items, put, rename, take};

/// Each disruption mode, and its member of v1beta1's union.
const MODES: [(&str, Name); 2] = [("Pod", SINGLE), ("PodGroup", ALL)];

pub const KINDS: &[ResourceDescriptor] = &[
    alpha(
        POD_GROUP,
        Hooks {
            from_storage: Some(group_from_beta),
            to_storage: Some(group_to_beta),
            ..POD_GROUP.hooks
        },
    ),
    alpha(
        WORKLOAD,
        Hooks {
            from_storage: Some(|workload| items(workload, &[SPEC, POD_GROUP_TEMPLATES]).for_each(mode_from_beta)),
            to_storage: Some(|workload| items(workload, &[SPEC, POD_GROUP_TEMPLATES]).for_each(mode_to_beta)),
            validate_create: None,
            validate_update: None,
            ..WORKLOAD.hooks
        },
    ),
];

const fn alpha(beta: ResourceDescriptor, hooks: Hooks) -> ResourceDescriptor {
    let since = Release::new(36);
    let hash_version = Some("v1alpha2");
    ResourceDescriptor {
        since,
        until: Some(since),
        hash_version,
        unconditional_update: true,
        hooks,
        ..beta.in_version("v1alpha2")
    }
}

fn group_to_beta(group: &mut Value) {
    let spec = &mut group[SPEC];
    mode_to_beta(spec);
    rename(spec, &[POD_GROUP_TEMPLATE_REF, name::WORKLOAD], &[WORKLOAD_REF]);
    rename(spec, &[WORKLOAD_REF, POD_GROUP_TEMPLATE_NAME], &[WORKLOAD_REF, TEMPLATE_NAME]);
    take(spec, &[POD_GROUP_TEMPLATE_REF]);
}

fn group_from_beta(group: &mut Value) {
    let spec = &mut group[SPEC];
    mode_from_beta(spec);
    rename(spec, &[WORKLOAD_REF, TEMPLATE_NAME], &[WORKLOAD_REF, POD_GROUP_TEMPLATE_NAME]);
    rename(spec, &[WORKLOAD_REF], &[POD_GROUP_TEMPLATE_REF, name::WORKLOAD]);
}

fn mode_to_beta(parent: &mut Value) {
    let mode = take(parent, &[DISRUPTION_MODE]).unwrap_or_default();
    if let Some((_, member)) = MODES.iter().find(|(text, _)| mode == *text) {
        put(parent, &[DISRUPTION_MODE, *member], json!({}));
    }
}

fn mode_from_beta(parent: &mut Value) {
    let union = take(parent, &[DISRUPTION_MODE]).unwrap_or_default();
    if let Some((text, _)) = MODES.iter().find(|(_, member)| !union[*member].is_null()) {
        put(parent, &[DISRUPTION_MODE], (*text).into());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_group_converts_in_both_directions() {
        let reference = json!({"workload": {"workloadName": "w", "podGroupTemplateName": "t"}});
        let alpha = json!({"spec": {"podGroupTemplateRef": reference, "disruptionMode": "PodGroup"}});
        let mut group = alpha.clone();
        group_to_beta(&mut group);
        let beta = json!({"workloadRef": {"workloadName": "w", "templateName": "t"}, "disruptionMode": {"all": {}}});
        assert_eq!(group["spec"], beta);

        group_from_beta(&mut group);
        assert_eq!(group, alpha);
    }
}
