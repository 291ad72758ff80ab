//! Validation of pod spec updates. An update may change images, shorten the deadline, add tolerations and remove
//! scheduling gates. A gated pod may also narrow its node constraints.

use std::collections::{HashMap, HashSet};

use kuorum_schema::api::core_v1::{
    Affinity, Container, NodeAffinity, NodeSelector, NodeSelectorTerm, Pod, PodSchedulingGate, PodSpec,
    ResourceRequirements, Toleration,
};
use kuorum_schema::value::{Name, ToValue};
use kuorum_schema::{Map, Value};

use super::{Options, format_diff, template};
use crate::equality::{equal, equal_field};
use crate::field::{Errors, FieldError};
use crate::internal;
use crate::path::Path;
use crate::pod_template::validate::validate_tolerations;
use crate::pod_template::{container_list, container_list_mut};

const DETAIL: &str = "pod updates may not change fields other than `spec.containers[*].image`,`spec.initContainers[*].image`,`spec.activeDeadlineSeconds`,`spec.tolerations` (only additions to existing tolerations),`spec.terminationGracePeriodSeconds` (allow it to be set to 1 if it was previously negative),`spec.schedulingGates` (only deletions of existing scheduling gates),`spec.nodeSelector` (only additions, and only while the pod has scheduling gates),`spec.affinity.nodeAffinity` (only while the pod has scheduling gates)";

const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";

/// Upstream: `ValidatePodUpdate`.
pub fn validate_pod_update(new: &Pod, old: &Pod, options: &Options, errors: &mut Errors) {
    template::validate_pod(new, options, errors);
    template::annotations::validate_update(new, options, errors);
    let path = Path::SPEC;
    let after = new.spec();
    let before = old.spec();
    for list in [PodSpec::CONTAINERS, PodSpec::INIT_CONTAINERS] {
        if !validate_container_updates(after, before, list, &path, errors) {
            return;
        }
    }

    if !validate_deadline_update(after, before, errors) {
        return;
    }

    validate_only_added_tolerations(after, before, options, &path, errors);
    validate_only_deleted_gates(after, before, &path, errors);
    if equal(after, before) {
        return;
    }

    let mut rest = after.to_value();
    let rest = PodSpec::of_mut(&mut rest);
    reset_mutable_fields(rest, before);
    if !before.scheduling_gates().is_empty() {
        validate_gated_update(rest, before, &path, errors);
    }
    if !equal(rest, before) {
        let detail = format!("{DETAIL}\n{}", format_diff("PodSpec", before, rest, options));
        errors.push(FieldError::forbidden(Path::root(Pod::SPEC), &detail));
    }
}

/// Requires the same number of containers, each with an image. Returns whether validation should continue. Upstream:
/// `ValidateContainerUpdates`.
fn validate_container_updates(after: &PodSpec, before: &PodSpec, list: Name, path: &Path, errors: &mut Errors) -> bool {
    let path = path.child(list);
    if container_list(after, list).len() != container_list(before, list).len() {
        errors.push(FieldError::forbidden(path, "pod updates may not add or remove containers"));
        return false;
    }

    for (i, container) in container_list(after, list).iter().enumerate() {
        let image = container.image();
        if image.is_empty() {
            errors.push(FieldError::required(path.index(i).child(Container::IMAGE), ""));
        }
        if image.trim() != image {
            let detail = "must not have leading or trailing whitespace";
            errors.push(FieldError::invalid(path.index(i).child(Container::IMAGE), &image.into(), detail));
        }
    }
    true
}

/// The deadline may be set or shortened. Returns whether validation should continue.
fn validate_deadline_update(after: &PodSpec, before: &PodSpec, errors: &mut Errors) -> bool {
    let field = "spec.activeDeadlineSeconds";
    match (after.active_deadline_seconds(), before.active_deadline_seconds()) {
        (Some(seconds), _) if !(0..=i64::from(i32::MAX)).contains(&seconds) => {
            let detail = format!("must be between 0 and {}, inclusive", i32::MAX);
            errors.push(FieldError::invalid(field, &seconds.into(), &detail));
            false
        }
        (Some(after), Some(before)) if after > before => {
            let detail = "must be less than or equal to previous value";
            errors.push(FieldError::invalid(field, &after.into(), detail));
            false
        }
        (None, Some(_)) => {
            let detail = "must not update from a positive integer to nil value";
            errors.push(FieldError::invalid(field, &Value::Null, detail));
            true
        }
        _ => true,
    }
}

/// Upstream: `validateOnlyAddedTolerations`.
fn validate_only_added_tolerations<'a>(
    after: &'a PodSpec,
    before: &'a PodSpec,
    options: &Options,
    path: &Path,
    errors: &mut Errors,
) {
    let path = path.child(PodSpec::TOLERATIONS);
    let without_seconds = |t: &'a Toleration| [t.key(), t.operator(), t.value(), t.effect()];
    let list = after.tolerations();
    let kept: HashSet<[&str; 4]> = list.iter().map(without_seconds).collect();

    if !before
        .tolerations()
        .iter()
        .all(|toleration| kept.contains(&without_seconds(toleration)))
    {
        let detail = "existing toleration can not be modified except its tolerationSeconds";
        errors.push(FieldError::forbidden(path, detail));
        return;
    }
    validate_tolerations(list, options.comparisons(), &path, errors);
}

/// Upstream: `validateOnlyDeletedSchedulingGates`.
fn validate_only_deleted_gates(after: &PodSpec, before: &PodSpec, path: &Path, errors: &mut Errors) {
    let path = path.child(PodSpec::SCHEDULING_GATES);
    let old_gates: HashSet<&str> = before.scheduling_gates().iter().map(PodSchedulingGate::name).collect();
    let gates = after.scheduling_gates().iter().map(PodSchedulingGate::name).zip(0..);
    let last: HashMap<&str, usize> = gates.clone().collect();
    for (name, i) in gates {
        if !old_gates.contains(name) && last.get(name) == Some(&i) {
            let detail = format!("only deletion is allowed, but found new scheduling gate '{name}'");
            errors.push(FieldError::forbidden(path.index(i).child(PodSchedulingGate::NAME), &detail));
        }
    }
}

/// Resets the mutable fields to their old values so that the remainder can be compared.
fn reset_mutable_fields(spec: &mut PodSpec, before: &PodSpec) {
    // Unlike a removal, an explicit null hides from the diff that the request sent an empty list.
    if spec.init_containers().is_empty() {
        spec[PodSpec::INIT_CONTAINERS] = Value::Null;
    }
    for key in [PodSpec::ACTIVE_DEADLINE_SECONDS, PodSpec::SCHEDULING_GATES, PodSpec::TOLERATIONS] {
        spec[key] = before[key].clone();
    }

    for list in [PodSpec::CONTAINERS, PodSpec::INIT_CONTAINERS] {
        for (container, old) in container_list_mut(spec, list).zip(container_list(before, list)) {
            container.image_mut().copy_from(old);
            // Upstream's defaulting allocates the requests even if the limits are empty, which the diff shows.
            let mut resources = container.as_sent(Container::RESOURCES).clone();
            if resources.as_sent(ResourceRequirements::LIMITS).is_object() {
                ResourceRequirements::of_mut(&mut resources)
                    .requests_mut()
                    .set_default(Map::new());
                container.resources_mut().set(resources);
            }
        }
    }

    if before.termination_grace_period_seconds().is_some_and(|seconds| seconds < 0)
        && spec.termination_grace_period_seconds() == Some(1)
    {
        spec.termination_grace_period_seconds_mut().copy_from(before);
    }
}

/// Lets a gated pod add node constraints, then resets them in `spec`. Upstream: `validateNodeSelectorMutation`,
/// `validateNodeAffinityMutation`.
fn validate_gated_update(spec: &mut PodSpec, before: &PodSpec, path: &Path, errors: &mut Errors) {
    let kept = before
        .node_selector()
        .iter()
        .all(|(key, value)| spec.node_selector().get(key) == Some(value));
    if !kept {
        let detail = "only additions to spec.nodeSelector are allowed (no mutations or deletions)";
        errors.push(FieldError::invalid(
            path.child(PodSpec::NODE_SELECTOR),
            spec.as_sent(PodSpec::NODE_SELECTOR),
            detail,
        ));
    }

    if !equal_field(spec, before, PodSpec::NODE_SELECTOR) {
        spec.node_selector_mut().copy_from(before);
    }
    if equal_field(spec.affinity(), before.affinity(), Affinity::NODE_AFFINITY) {
        return;
    }

    let after = spec.affinity().node_affinity();
    let old = before.affinity().node_affinity();
    validate_node_affinity_update(after, old, &path.child("affinity.nodeAffinity"), errors);

    let alone = spec.affinity().pod_affinity().is_null() && spec.affinity().pod_anti_affinity().is_null();
    if before.affinity().is_null() && alone {
        spec.affinity_mut().remove();
    } else {
        spec.affinity_mut().or_insert().node_affinity_mut().copy_from(before.affinity());
    }
}

/// Required node selector terms may only gain requirements. Upstream: `validateNodeAffinityMutation`.
fn validate_node_affinity_update(after: &NodeAffinity, before: &NodeAffinity, path: &Path, errors: &mut Errors) {
    let [new, old] = [after, before].map(|affinity| {
        affinity
            .required_during_scheduling_ignored_during_execution()
            .node_selector_terms()
    });

    let required = path.child(REQUIRED);
    let path = required.child(NodeSelector::NODE_SELECTOR_TERMS);
    if !old.is_empty() && old.len() != new.len() {
        let detail = "no additions/deletions to non-empty NodeSelectorTerms list are allowed";
        let terms = after
            .required_during_scheduling_ignored_during_execution()
            .as_sent(NodeSelector::NODE_SELECTOR_TERMS);
        let rendered = internal::render_list("NodeSelectorTerm", terms);
        errors.push(FieldError::invalid_rendered(path, &rendered, detail));
        return;
    }

    for (i, (term, before)) in new.iter().zip(old).enumerate() {
        if !only_additions(term, before) {
            let detail = "only additions are allowed (no mutations or deletions)";
            let rendered = internal::render("NodeSelectorTerm", term);
            errors.push(FieldError::invalid_rendered(path.index(i), &rendered, detail));
        }
    }
}

fn only_additions(after: &NodeSelectorTerm, before: &NodeSelectorTerm) -> bool {
    let is_empty = |term: &NodeSelectorTerm| term.match_expressions().is_empty() && term.match_fields().is_empty();
    // An empty term matches nothing; with requirements it would match something.
    (!is_empty(before) || is_empty(after))
        && [NodeSelectorTerm::match_expressions, NodeSelectorTerm::match_fields]
            .iter()
            .all(|list| {
                list(after).len() >= list(before).len()
                    && list(after).iter().zip(list(before)).all(|(new, old)| equal(new, old))
            })
}
