//! Validation of affinity, tolerations, topology spread constraints and scheduling gates.

use std::collections::{HashMap, HashSet};

use kuorum_schema::api::Items;
use kuorum_schema::api::core_v1::{
    Affinity, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, PodAffinity, PodAffinityTerm, PodSpec,
    PreferredSchedulingTerm, Toleration, TopologySpreadConstraint, WeightedPodAffinityTerm,
};
use kuorum_schema::features::Gate;
use kuorum_schema::names;

use super::options::Comparisons;
use super::{Options, PodSpecContext};
use crate::field::{Errors, FieldError};
use crate::label_selector::AllowedValues;
use crate::path::Path;
use crate::validators::{invalid_each, one_of, optional_one_of, parse_int};
use crate::{label_selector, metadata};

const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";
const EFFECTS: [&str; 3] = ["NoSchedule", "PreferNoSchedule", "NoExecute"];

/// Upstream: `validateAffinity`.
pub fn validate_affinity(affinity: &Affinity, old: &Affinity, path: &Path, errors: &mut Errors) {
    let node = affinity.node_affinity();
    if node.is_object() {
        let path = path.child(Affinity::NODE_AFFINITY);
        if let Some(selector) = node.required_during_scheduling_ignored_during_execution().present() {
            let old = old.node_affinity().required_during_scheduling_ignored_during_execution();
            validate_node_selector_update(selector, old, &path.child(REQUIRED), errors);
        }

        for (i, term) in node.preferred_during_scheduling_ignored_during_execution().iter().enumerate() {
            let path = path.child(PREFERRED);
            let path = path.index(i);
            validate_weight(term.weight(), &path, errors);

            // An invalid label value is harmless in a preferred term.
            validate_node_selector_term(
                term.preference(),
                AllowedValues::Any,
                &path.child(PreferredSchedulingTerm::PREFERENCE),
                errors,
            );
        }
    }

    let allowed_values = values_allowed_after(old);
    for kind in [Affinity::POD_AFFINITY, Affinity::POD_ANTI_AFFINITY] {
        let rules = PodAffinity::of(&affinity[kind]);
        let path = path.child(kind);
        let required = path.child(REQUIRED);
        for (i, term) in rules.required_during_scheduling_ignored_during_execution().iter().enumerate() {
            validate_pod_affinity_term(term, allowed_values, &required.index(i), errors);
        }

        let preferred = path.child(PREFERRED);
        for (i, weighted) in rules.preferred_during_scheduling_ignored_during_execution().iter().enumerate() {
            let path = preferred.index(i);
            validate_weight(weighted.weight(), &path, errors);
            validate_pod_affinity_term(
                weighted.pod_affinity_term(),
                allowed_values,
                &path.child(WeightedPodAffinityTerm::POD_AFFINITY_TERM),
                errors,
            );
        }
    }
}

/// Upstream: `hasInvalidLabelValueInAffinitySelector`.
fn values_allowed_after(affinity: &Affinity) -> AllowedValues {
    let terms = [affinity.pod_affinity(), PodAffinity::of(affinity.pod_anti_affinity())]
        .into_iter()
        .flat_map(|rules| {
            let preferred = rules.preferred_during_scheduling_ignored_during_execution().iter();
            preferred
                .map(WeightedPodAffinityTerm::pod_affinity_term)
                .chain(rules.required_during_scheduling_ignored_during_execution())
        });
    AllowedValues::replacing(terms.flat_map(|term| [term.label_selector(), term.namespace_selector()]))
}

fn validate_weight(weight: i64, path: &Path, errors: &mut Errors) {
    if !(1..=100).contains(&weight) {
        errors.push(FieldError::invalid(path.child("weight"), &weight.into(), "must be in the range 1-100"));
    }
}

/// Requires at least one term, and valid label values unless `old` has an invalid one. Upstream:
/// `ValidateNodeSelector`.
pub fn validate_node_selector_update(selector: &NodeSelector, old: &NodeSelector, path: &Path, errors: &mut Errors) {
    let old_requirements = old.node_selector_terms().iter().flat_map(NodeSelectorTerm::match_expressions);
    let had_invalid_value = old_requirements
        .flat_map(NodeSelectorRequirement::values)
        .any(|value| !names::validate_label_value(value).is_empty());
    let allowed_values = if had_invalid_value {
        AllowedValues::Any
    } else {
        AllowedValues::Labels
    };

    let terms = selector.node_selector_terms();
    let path = path.child(NodeSelector::NODE_SELECTOR_TERMS);
    if terms.is_empty() {
        errors.push(FieldError::required(path, "must have at least one node selector term"));
    }
    for (i, term) in terms.iter().enumerate() {
        validate_node_selector_term(term, allowed_values, &path.index(i), errors);
    }
}

/// Upstream: `ValidateNodeSelectorTerm`.
fn validate_node_selector_term(
    term: &NodeSelectorTerm,
    allowed_values: AllowedValues,
    path: &Path,
    errors: &mut Errors,
) {
    for (i, requirement) in term.match_expressions().iter().enumerate() {
        let list = path.child(NodeSelectorTerm::MATCH_EXPRESSIONS);
        validate_node_requirement(requirement, allowed_values, &list.index(i), errors);
    }
    for (i, requirement) in term.match_fields().iter().enumerate() {
        let list = path.child(NodeSelectorTerm::MATCH_FIELDS);
        validate_node_field_requirement(requirement, &list.index(i), errors);
    }
}

/// Upstream: `ValidateNodeSelectorRequirement`.
fn validate_node_requirement(
    requirement: &NodeSelectorRequirement,
    allowed_values: AllowedValues,
    path: &Path,
    errors: &mut Errors,
) {
    let values = requirement.values();
    let field_path = path.child(NodeSelectorRequirement::VALUES);
    match requirement.operator() {
        "In" | "NotIn" if values.is_empty() => {
            errors.push(FieldError::required(field_path, "must be specified when `operator` is 'In' or 'NotIn'"));
        }
        "Exists" | "DoesNotExist" if !values.is_empty() => {
            errors.push(FieldError::forbidden(
                field_path,
                "may not be specified when `operator` is 'Exists' or 'DoesNotExist'",
            ));
        }
        "Gt" | "Lt" if values.len() != 1 => {
            errors.push(FieldError::required(
                field_path,
                "must be specified single value when `operator` is 'Lt' or 'Gt'",
            ));
        }
        "In" | "NotIn" | "Exists" | "DoesNotExist" | "Gt" | "Lt" => {}
        other => errors.push(FieldError::invalid_named(
            path.child(NodeSelectorRequirement::OPERATOR),
            &other.into(),
            "not a valid selector operator",
        )),
    }

    metadata::validate_label_name(requirement.key(), &path.child(NodeSelectorRequirement::KEY), errors);
    if allowed_values == AllowedValues::Any {
        return;
    }
    for (i, value) in values.iter().enumerate() {
        invalid_each(field_path.index(i), value, names::validate_label_value(value), errors);
    }
}

/// Only `metadata.name` is selectable. Upstream: `ValidateNodeFieldSelectorRequirement`.
fn validate_node_field_requirement(requirement: &NodeSelectorRequirement, path: &Path, errors: &mut Errors) {
    let values = requirement.values();
    match requirement.operator() {
        "In" | "NotIn" => {
            if values.len() != 1 {
                let detail = "must be only one value when `operator` is 'In' or 'NotIn' for node field selector";
                errors.push(FieldError::required(path.child(NodeSelectorRequirement::VALUES), detail));
            }
        }
        other => errors.push(FieldError::invalid_named(
            path.child(NodeSelectorRequirement::OPERATOR),
            &other.into(),
            "not a valid selector operator",
        )),
    }

    match requirement.key() {
        "metadata.name" => {
            for (i, name) in values.iter().enumerate() {
                invalid_each(
                    path.child(NodeSelectorRequirement::VALUES).index(i),
                    name,
                    names::validate_dns1123_subdomain(name),
                    errors,
                );
            }
        }
        other => errors.push(FieldError::invalid(
            path.child(NodeSelectorRequirement::KEY),
            &other.into(),
            "not a valid field selector key",
        )),
    }
}

/// Upstream: `validatePodAffinityTerm`.
fn validate_pod_affinity_term(term: &PodAffinityTerm, allowed_values: AllowedValues, path: &Path, errors: &mut Errors) {
    for (key, selector) in [("labelSelector", term.label_selector()), ("namespaceSelector", term.namespace_selector())]
    {
        if selector.is_object() {
            label_selector::validate_with(selector, allowed_values, &path.child(key), errors);
        }
    }

    for name in term.namespaces() {
        invalid_each(path.child("namespace"), name, names::validate_dns1123_label(name), errors);
    }

    validate_match_label_keys(term, path, errors);
    let key = term.topology_key();
    if key.is_empty() {
        errors.push(FieldError::required(path.child(PodAffinityTerm::TOPOLOGY_KEY), "can not be empty"));
    }
    metadata::validate_label_name(key, &path.child(PodAffinityTerm::TOPOLOGY_KEY), errors);
}

/// Validates the pod label keys in an affinity term or spread constraint. Upstream:
/// `ValidateMatchLabelKeysAndMismatchLabelKeys`.
fn validate_match_label_keys(term: &PodAffinityTerm, path: &Path, errors: &mut Errors) {
    for (list, keys) in [("matchLabelKeys", term.match_label_keys()), ("mismatchLabelKeys", term.mismatch_label_keys())]
    {
        if keys.is_empty() {
            continue;
        }

        let field_path = path.child(list);
        if !term.label_selector().is_object() {
            errors.push(FieldError::forbidden(field_path, "must not be specified when labelSelector is not set"));
            continue;
        }

        for (i, key) in keys.iter().enumerate() {
            metadata::validate_label_name(key, &field_path.index(i), errors);
        }
    }

    for i in repeated_keys(term) {
        let key = &term.match_label_keys().raw()[i];
        errors.push(FieldError::invalid(path.index(i), key, "exists in both matchLabelKeys and labelSelector"));
    }

    let others: HashSet<&str> = term.mismatch_label_keys().iter().collect();
    for (i, key) in term
        .match_label_keys()
        .iter()
        .enumerate()
        .filter(|(_, key)| others.contains(key))
    {
        let detail = "exists in both matchLabelKeys and mismatchLabelKeys";
        errors.push(FieldError::invalid(path.child(PodAffinityTerm::MATCH_LABEL_KEYS).index(i), &key.into(), detail));
    }
}

/// Returns the indexes of the `matchLabelKeys` that the selector also uses. Each key already appears once, as a merged
/// requirement.
fn repeated_keys(term: &PodAffinityTerm) -> Vec<usize> {
    let selector = term.label_selector();
    let positions: HashMap<&str, usize> = term.match_label_keys().iter().zip(0..).collect();
    let mut seen: HashSet<&str> = selector.match_labels().keys().collect();
    let mut repeated: Vec<usize> = Vec::new();
    for expression in selector.match_expressions() {
        let key = expression.key();
        if !seen.insert(key) {
            repeated.extend(positions.get(key));
        }
    }
    repeated
}

/// Upstream: `ValidateTolerations`.
pub fn validate_tolerations(list: Items<&Toleration>, comparisons: Comparisons, path: &Path, errors: &mut Errors) {
    for (i, toleration) in list.iter().enumerate() {
        let path = path.index(i);
        let key = toleration.key();
        let value = toleration.value();
        let operator = toleration.operator();
        let field_path = path.child(Toleration::OPERATOR);
        if !key.is_empty() {
            metadata::validate_label_name(key, &path.child(Toleration::KEY), errors);
        }

        if key.is_empty() && operator != "Exists" {
            let detail = "operator must be Exists when `key` is empty, which means \"match all values and all keys\"";
            errors.push(FieldError::invalid_named(field_path, &operator.into(), detail));
        }
        if !toleration[Toleration::TOLERATION_SECONDS].is_null() && toleration.effect() != "NoExecute" {
            let detail = "effect must be 'NoExecute' when `tolerationSeconds` is set";
            errors.push(FieldError::invalid_named(path.child(Toleration::EFFECT), &toleration.effect().into(), detail));
        }

        match operator {
            "Equal" | "" => {
                let messages = names::validate_label_value(value);
                if !messages.is_empty() {
                    errors.push(FieldError::invalid(field_path, &value.into(), &messages.join(";")));
                }
            }
            "Exists" if !value.is_empty() => {
                let detail = "value must be empty when `operator` is 'Exists'";
                errors.push(FieldError::invalid(field_path, &value.into(), detail));
            }
            "Exists" => {}
            "Lt" | "Gt" if comparisons == Comparisons::Allowed => {
                validate_compared_value(value, path.child(Toleration::VALUE), errors)
            }
            // Upstream lists the operators that it rejects here as supported.
            "Lt" | "Gt" => {
                let supported = ["Equal", "Exists", "Lt", "Gt"];
                errors.push(FieldError::not_supported(field_path, &operator.into(), &supported));
            }
            other => errors.push(FieldError::not_supported(field_path, &other.into(), &["Equal", "Exists"])),
        }

        if !toleration.effect().is_empty() {
            one_of(toleration, Toleration::EFFECT, &EFFECTS, &path, errors);
        }
    }
}

/// Requires a 64-bit integer without a plus sign or leading zeros.
fn validate_compared_value(value: &str, path: Path, errors: &mut Errors) {
    let digits = value.trim_prefix('-');
    let is_canonical =
        value == "0" || (matches!(digits.as_bytes(), [b'1'..=b'9', ..]) && digits.bytes().all(|b| b.is_ascii_digit()));
    if !is_canonical {
        let detail = if value.is_empty() {
            "must be non-empty"
        } else {
            "must be a valid decimal integer in canonical form"
        };
        errors.push(FieldError::invalid(path, &value.into(), detail));
    }

    if let Err(detail) = parse_int(value) {
        errors.push(FieldError::invalid(path, &value.into(), &detail));
    }
}

/// Upstream: `validateSchedulingGates`.
pub fn validate_gates(spec: &PodSpec, path: &Path, errors: &mut Errors) {
    let path = path.child(PodSpec::SCHEDULING_GATES);
    let mut seen: HashSet<&str> = HashSet::new();
    for (i, gate) in spec.scheduling_gates().iter().enumerate() {
        let path = path.index(i);
        let name = gate.name();
        invalid_each(path, name, names::validate_qualified_name(name), errors);
        if !seen.insert(name) {
            errors.push(FieldError::duplicate(path, &name.into()));
        }
    }
}

/// Upstream: `validateTopologySpreadConstraints`.
pub fn validate_spread_constraints(pod: &PodSpecContext, path: &Path, errors: &mut Errors) {
    let path = path.child(PodSpec::TOPOLOGY_SPREAD_CONSTRAINTS);
    let constraints = pod.spec.topology_spread_constraints();
    if constraints.is_empty() {
        return;
    }

    let validate_keys = spread_keys_rule(pod.options);
    let old = pod.options.old.spec().topology_spread_constraints();
    let had_valid_selectors = old
        .iter()
        .map(TopologySpreadConstraint::label_selector)
        .all(label_selector::is_valid);

    let pairs = constraints.iter().map(|c| (c.topology_key(), c.when_unsatisfiable()));
    let last: HashMap<(&str, &str), usize> = pairs.clone().zip(0..).collect();
    for (i, (constraint, pair)) in constraints.iter().zip(pairs).enumerate() {
        let path = path.index(i);
        let skew = constraint.max_skew();
        if skew <= 0 {
            errors.push(FieldError::invalid(
                path.child(TopologySpreadConstraint::MAX_SKEW),
                &skew.into(),
                "must be greater than zero",
            ));
        }

        if constraint.topology_key().is_empty() {
            errors.push(FieldError::required(path.child(TopologySpreadConstraint::TOPOLOGY_KEY), "can not be empty"));
        }

        one_of(
            constraint,
            TopologySpreadConstraint::WHEN_UNSATISFIABLE,
            &["DoNotSchedule", "ScheduleAnyway"],
            &path,
            errors,
        );

        if last.get(&pair).is_some_and(|last| *last > i) {
            let (key, action) = pair;
            let rendered = format!("{{{key}, {action}}}");
            errors.push(FieldError::duplicate(path.child("{topologyKey, whenUnsatisfiable}"), &rendered.into()));
        }

        if let Some(domains) = constraint.min_domains() {
            let field_path = path.child(TopologySpreadConstraint::MIN_DOMAINS);
            let action = constraint.when_unsatisfiable();
            if domains <= 0 {
                errors.push(FieldError::invalid(field_path, &domains.into(), "must be greater than zero"));
            }
            if action != "DoNotSchedule" {
                let detail = format!("can only use minDomains if whenUnsatisfiable=DoNotSchedule, not {action}");
                errors.push(FieldError::invalid(field_path, &domains.into(), &detail));
            }
        }

        for key in [TopologySpreadConstraint::NODE_AFFINITY_POLICY, TopologySpreadConstraint::NODE_TAINTS_POLICY] {
            optional_one_of(constraint, key, &["Honor", "Ignore"], &path, errors);
        }

        validate_keys(PodAffinityTerm::of(constraint), &path, errors);
        if had_valid_selectors {
            label_selector::validate(
                constraint.label_selector(),
                &path.child(TopologySpreadConstraint::LABEL_SELECTOR),
                errors,
            );
        }
    }
}

/// Validates the `matchLabelKeys` of a spread constraint, which is cast to an affinity term.
type KeysRule = fn(&PodAffinityTerm, &Path, &mut Errors);

/// Chooses the rule by whether keys are merged into the selector. An object that was written while the gate had its
/// other position keeps the other rule, because a pod's constraints are immutable.
fn spread_keys_rule(options: &Options) -> KeysRule {
    let merged: KeysRule = validate_match_label_keys;
    let unmerged: KeysRule = validate_unmerged_keys;
    if !options.features.enabled(Gate::MatchLabelKeysInPodTopologySpread) {
        return unmerged;
    }

    let merges = options.features.enabled(Gate::MatchLabelKeysInPodTopologySpreadSelectorMerge);
    let (current, other) = if merges { (merged, unmerged) } else { (unmerged, merged) };
    let mut old_errors = Errors::new();
    for constraint in options.old.spec().topology_spread_constraints() {
        current(PodAffinityTerm::of(constraint), &Path::new("old"), &mut old_errors);
    }
    if old_errors.is_empty() { current } else { other }
}

/// The selector may not use any of the keys. Upstream: `ValidateMatchLabelKeysInTopologySpread`.
fn validate_unmerged_keys(term: &PodAffinityTerm, path: &Path, errors: &mut Errors) {
    let keys = term.match_label_keys();
    let selector = term.label_selector();
    let path = path.child(PodAffinityTerm::MATCH_LABEL_KEYS);
    if !keys.is_empty() && !selector.is_object() {
        errors.push(FieldError::forbidden(path, "must not be specified when labelSelector is not set"));
    }

    let expressions = selector.match_expressions().iter().map(|expression| expression.key());
    let selected: HashSet<&str> = selector.match_labels().keys().chain(expressions).collect();
    for (i, key) in keys.iter().enumerate() {
        metadata::validate_label_name(key, &path.index(i), errors);
        if selected.contains(key) {
            errors.push(FieldError::invalid(
                path.index(i),
                &key.into(),
                "exists in both matchLabelKeys and labelSelector",
            ));
        }
    }
}
