//! The Pod strategy: server-set fields, and the fields that each subresource may change. Upstream:
//! `pkg/registry/core/pod/strategy.go`.

use std::collections::HashMap;

use kuorum_schema::api::Entries;
use kuorum_schema::api::core_v1::{
    Affinity, Container, Pod, PodAffinity, PodAffinityTerm, PodCondition, PodSpec, PodStatus,
};
use kuorum_schema::api::meta_v1::LabelSelectorRequirement;
use kuorum_schema::changes::Change;
use kuorum_schema::features::{Features, Gate};
use kuorum_schema::value::{Name, ToValue};
use kuorum_schema::{json, object};

use super::app_armor;
use crate::hooks::Context;
use crate::metadata;
use crate::pod_template::{container_list, container_list_mut, resources};

/// Upstream: `PrepareForCreate`.
pub fn create(pod: &mut Pod, context: &Context) {
    let features = context.features;
    if features.enabled(Gate::PodLevelResourcesFixDefaulting) {
        resources::complete_pod_level(pod.spec_mut().or_insert());
    }

    // Quota scopes and kubelets trust the class, so the request's own is ignored. Upstream kept it before 1.37.
    let mut status = object!(PodStatus {
        PHASE: "Pending",
        QOS_CLASS: resources::qos_class(pod, features)
    });

    if !pod.spec().scheduling_gates().is_empty() {
        status[PodStatus::CONDITIONS] = json!([object!(PodCondition {
            TYPE: "PodScheduled",
            STATUS: "False",
            REASON: "SchedulingGated",
            MESSAGE: "Scheduling is blocked due to non-empty scheduling gates",
            LAST_PROBE_TIME: null,
            LAST_TRANSITION_TIME: context.now,
        })]);
    }

    pod.status_mut().set(status);
    merge_match_label_keys(pod, features);
    app_armor::copy_annotations_to_fields(pod);
}

/// Upstream: `PrepareForUpdate` of the pod strategy and of its subresource strategies.
pub fn update(new: &mut Pod, old: &Pod, context: &Context) {
    let features = context.features;
    match context.subresource {
        "" if features.enabled(Gate::PodLevelResourcesFixDefaulting) => keep_pod_level_resources(new, old),
        "status" => {
            let meta = new.metadata_mut().or_insert();
            meta.owner_references_mut().copy_from(old.metadata());
            meta.deletion_timestamp_mut().copy_from(old.metadata());
            let status = new.status_mut().or_insert();
            if status.qos_class().is_empty() {
                status.qos_class_mut().copy_from(old.status());
            }
            if features.has(Change::KEPT_CLAIM_STATUSES) {
                keep_claim_statuses(status, old.status());
            }
            keep_observed_generations(status, old.status());
        }
        "ephemeralcontainers" => {
            let requested = new.spec().to_value();
            restore_from_old(new, old);
            new.spec_mut().or_insert().ephemeral_containers_mut().copy_from(&requested);
        }
        "resize" => {
            drop_non_resize_updates(new, old, features);
            if features.enabled(Gate::PodLevelResourcesFixDefaulting) {
                keep_pod_level_resources(new, old);
                if features.enabled(Gate::PodLevelResources) {
                    resources::complete_pod_level(new.spec_mut().or_insert());
                }
            }
        }
        _ => {}
    }
}

/// A client that does not know pod-level resources omits them.
fn keep_pod_level_resources(new: &mut Pod, old: &Pod) {
    if new.spec().resources().is_null() && !old.spec().resources().is_null() {
        new.spec_mut().or_insert().resources_mut().copy_from(old.spec());
    }
}

/// An older client omits these, and the Pod's node would lose access to the claims. An empty list still clears one.
fn keep_claim_statuses(status: &mut PodStatus, old: &PodStatus) {
    for field in [
        PodStatus::RESOURCE_CLAIM_STATUSES,
        PodStatus::EXTENDED_RESOURCE_CLAIM_STATUS,
        PodStatus::NODE_ALLOCATABLE_RESOURCE_CLAIM_STATUSES,
        PodStatus::EXTRA_NODE_ALLOCATABLE_RESOURCES,
    ] {
        if status.as_sent(field).is_null() && !old[field].is_null() {
            status.set_member(field, old[field].clone());
        }
    }
}

/// Older clients omit `observedGeneration` from status updates. Upstream: `preserveOldObservedGeneration`.
fn keep_observed_generations(status: &mut PodStatus, old: &PodStatus) {
    if old.observed_generation() != 0 {
        status.observed_generation_mut().set_default(old.observed_generation());
    }

    if status.conditions().iter().all(|condition| condition.observed_generation() != 0)
        || old.conditions().iter().all(|condition| condition.observed_generation() == 0)
    {
        return;
    }

    // Conditions of the same type are paired in their order.
    let mut previous: HashMap<&str, Vec<i64>> = HashMap::new();
    for condition in old.conditions().iter().rev() {
        previous
            .entry(condition.r#type())
            .or_default()
            .push(condition.observed_generation());
    }

    for condition in status.conditions_mut().items() {
        if let Some(generation) = previous.get_mut(condition.r#type()).and_then(Vec::pop)
            && generation != 0
        {
            condition.observed_generation_mut().set_default(generation);
        }
    }
}

/// Restores everything from the old object except the resource version and managed fields.
fn restore_from_old(new: &mut Pod, old: &Pod) {
    new.spec_mut().copy_from(old);
    new.status_mut().copy_from(old);
    metadata::reset_for_status(new, old);
}

/// Keeps only changes to resources, resize policies and volumes. Upstream: `dropNonResizeUpdates`.
///
/// Added, removed or reordered containers are left for validation to reject.
fn drop_non_resize_updates(new: &mut Pod, old: &Pod, features: Features) {
    const LISTS: [Name; 2] = [PodSpec::CONTAINERS, PodSpec::INIT_CONTAINERS];
    if LISTS
        .iter()
        .any(|list| container_list(new.spec(), *list).len() != container_list(old.spec(), *list).len())
    {
        return;
    }

    let requested = new.spec().to_value();
    restore_from_old(new, old);
    let Some(spec) = new.spec_mut().existing() else { return };

    for list in LISTS {
        let names = |spec| container_list(spec, list).iter().map(Container::name);
        if !names(PodSpec::of(&requested)).eq(names(old.spec())) {
            spec.set_member(list, requested[list].clone());
        }

        for (container, requested) in container_list_mut(spec, list).zip(container_list(PodSpec::of(&requested), list))
        {
            container.resources_mut().copy_from(requested);
            container.resize_policy_mut().copy_from(requested);
        }
    }

    if features.enabled(Gate::InPlacePodLevelResourcesVerticalScaling) {
        spec.resources_mut().copy_from(&requested);
    }
    if features.enabled(Gate::InPlacePodVerticalScalingMemoryBackedVolumes) {
        spec.volumes_mut().copy_from(&requested);
    }
}

/// Expands `matchLabelKeys` into selector requirements using the pod's labels. Upstream: `mutatePodAffinity`,
/// `mutateTopologySpreadConstraints`.
fn merge_match_label_keys(pod: &mut Pod, features: Features) {
    let labels = pod.metadata().labels().to_value();
    let labels = Entries::of(&labels);
    let Some(spec) = pod.spec_mut().existing() else { return };
    if features.enabled(Gate::MatchLabelKeysInPodTopologySpread)
        && features.enabled(Gate::MatchLabelKeysInPodTopologySpreadSelectorMerge)
    {
        for constraint in spec.topology_spread_constraints_mut().items() {
            add_requirements(PodAffinityTerm::of_mut(constraint), labels);
        }
    }

    let Some(affinity) = spec.affinity_mut().existing() else { return };
    for kind in [Affinity::POD_AFFINITY, Affinity::POD_ANTI_AFFINITY] {
        let Some(rules) = affinity.get_mut(kind).map(PodAffinity::of_mut) else {
            continue;
        };
        for term in rules.required_during_scheduling_ignored_during_execution_mut().items() {
            add_requirements(term, labels);
        }

        for weighted in rules.preferred_during_scheduling_ignored_during_execution_mut().items() {
            if let Some(term) = weighted.pod_affinity_term_mut().existing() {
                add_requirements(term, labels);
            }
        }
    }
}

fn add_requirements(term: &mut PodAffinityTerm, labels: Entries<&str>) {
    let mut added = Vec::new();
    for (keys, operator) in [(term.match_label_keys(), "In"), (term.mismatch_label_keys(), "NotIn")] {
        added.extend(keys.iter().filter_map(|key| {
            // The label is not validated yet, so it may be arbitrarily long, and many keys may reference it.
            let value = kuorum_schema::messages::abbreviate(labels.get(key)?);
            Some(object!(LabelSelectorRequirement { KEY: key, OPERATOR: operator, VALUES: [value] }))
        }));
    }

    // A nil selector matches nothing, with or without these keys.
    if let Some(selector) = term.label_selector_mut().existing() {
        added
            .into_iter()
            .for_each(|requirement| selector.match_expressions_mut().push(requirement));
    }
}
