//! Validation of affinity, tolerations, topology spread constraints and scheduling gates.

use std::collections::{HashMap, HashSet};

use kuorum_schema::Value;
use kuorum_schema::names;

use crate::field::{Errors, FieldError};
use crate::path::Path;
use crate::validators::{invalid_each, one_of, optional_one_of};
use crate::value::{entries, get, int, is_set, items, text};
use crate::{label_selector, metadata};

const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";
const EFFECTS: [&str; 3] = ["NoSchedule", "PreferNoSchedule", "NoExecute"];

/// Upstream: `validateAffinity`.
pub fn validate_affinity(affinity: &Value, path: &Path, errors: &mut Errors) {
    let node = get(affinity, "nodeAffinity");
    if node.is_object() {
        let path = path.child("nodeAffinity");
        if get(node, REQUIRED).is_object() {
            validate_node_selector(get(node, REQUIRED), &path.child(REQUIRED), errors);
        }
        for (i, term) in items(node, PREFERRED).iter().enumerate() {
            let path = path.child(PREFERRED);
            let path = path.index(i);
            validate_weight(term, &path, errors);
            // An invalid label value is harmless in a preferred term.
            validate_node_selector_term(get(term, "preference"), true, &path.child("preference"), errors);
        }
    }
    for kind in ["podAffinity", "podAntiAffinity"] {
        let rules = get(affinity, kind);
        let path = path.child(kind);
        let required = path.child(REQUIRED);
        for (i, term) in items(rules, REQUIRED).iter().enumerate() {
            validate_pod_affinity_term(term, &required.index(i), errors);
        }
        let preferred = path.child(PREFERRED);
        for (i, weighted) in items(rules, PREFERRED).iter().enumerate() {
            let path = preferred.index(i);
            validate_weight(weighted, &path, errors);
            validate_pod_affinity_term(get(weighted, "podAffinityTerm"), &path.child("podAffinityTerm"), errors);
        }
    }
}

fn validate_weight(term: &Value, path: &Path, errors: &mut Errors) {
    let weight = int(term, "weight").unwrap_or(0);
    if !(1..=100).contains(&weight) {
        errors.push(FieldError::invalid(path.child("weight"), &weight.into(), "must be in the range 1-100"));
    }
}

/// Requires at least one term. Upstream: `ValidateNodeSelector`.
pub fn validate_node_selector(selector: &Value, path: &Path, errors: &mut Errors) {
    let terms = items(selector, "nodeSelectorTerms");
    let path = path.child("nodeSelectorTerms");
    if terms.is_empty() {
        errors.push(FieldError::required(path, "must have at least one node selector term"));
    }
    for (i, term) in terms.iter().enumerate() {
        validate_node_selector_term(term, false, &path.index(i), errors);
    }
}

/// Upstream: `ValidateNodeSelectorTerm`.
fn validate_node_selector_term(term: &Value, any_value: bool, path: &Path, errors: &mut Errors) {
    for (i, requirement) in items(term, "matchExpressions").iter().enumerate() {
        let list = path.child("matchExpressions");
        validate_node_requirement(requirement, any_value, &list.index(i), errors);
    }
    for (i, requirement) in items(term, "matchFields").iter().enumerate() {
        let list = path.child("matchFields");
        validate_node_field_requirement(requirement, &list.index(i), errors);
    }
}

/// Upstream: `ValidateNodeSelectorRequirement`.
fn validate_node_requirement(requirement: &Value, any_value: bool, path: &Path, errors: &mut Errors) {
    let values = items(requirement, "values");
    let field_path = path.child("values");
    match text(requirement, "operator") {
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
        other => {
            errors.push(FieldError::invalid(path.child("operator"), &other.into(), "not a valid selector operator"))
        }
    }
    metadata::validate_label_name(text(requirement, "key"), &path.child("key"), errors);
    if any_value {
        return;
    }
    for (i, value) in values.iter().enumerate() {
        let value = value.as_str().unwrap_or("");
        invalid_each(field_path.index(i), value, names::validate_label_value(value), errors);
    }
}

/// Only `metadata.name` is selectable. Upstream: `ValidateNodeFieldSelectorRequirement`.
fn validate_node_field_requirement(requirement: &Value, path: &Path, errors: &mut Errors) {
    let values = items(requirement, "values");
    match text(requirement, "operator") {
        "In" | "NotIn" => {
            if values.len() != 1 {
                let detail = "must be only one value when `operator` is 'In' or 'NotIn' for node field selector";
                errors.push(FieldError::required(path.child("values"), detail));
            }
        }
        other => {
            errors.push(FieldError::invalid(path.child("operator"), &other.into(), "not a valid selector operator"))
        }
    }
    match text(requirement, "key") {
        "metadata.name" => {
            for (i, value) in values.iter().enumerate() {
                let name = value.as_str().unwrap_or("");
                invalid_each(path.child("values").index(i), name, names::validate_dns1123_subdomain(name), errors);
            }
        }
        other => errors.push(FieldError::invalid(path.child("key"), &other.into(), "not a valid field selector key")),
    }
}

/// Upstream: `validatePodAffinityTerm`.
fn validate_pod_affinity_term(term: &Value, path: &Path, errors: &mut Errors) {
    for key in ["labelSelector", "namespaceSelector"] {
        if get(term, key).is_object() {
            label_selector::validate(get(term, key), &path.child(key), errors);
        }
    }
    for namespace in items(term, "namespaces") {
        let name = namespace.as_str().unwrap_or("");
        invalid_each(path.child("namespace"), name, names::validate_dns1123_label(name), errors);
    }
    validate_match_label_keys(term, path, errors);
    let key = text(term, "topologyKey");
    if key.is_empty() {
        errors.push(FieldError::required(path.child("topologyKey"), "can not be empty"));
    }
    metadata::validate_label_name(key, &path.child("topologyKey"), errors);
}

/// Validates the pod label keys in an affinity term or spread constraint. Upstream:
/// `ValidateMatchLabelKeysAndMismatchLabelKeys`.
fn validate_match_label_keys(term: &Value, path: &Path, errors: &mut Errors) {
    let lists = ["matchLabelKeys", "mismatchLabelKeys"];
    for list in lists {
        let keys = items(term, list);
        if keys.is_empty() {
            continue;
        }
        let field_path = path.child(list);
        if !get(term, "labelSelector").is_object() {
            errors.push(FieldError::forbidden(field_path, "must not be specified when labelSelector is not set"));
            continue;
        }
        for (i, key) in keys.iter().enumerate() {
            metadata::validate_label_name(key.as_str().unwrap_or(""), &field_path.index(i), errors);
        }
    }
    for i in repeated_keys(term) {
        let key = &items(term, lists[0])[i];
        errors.push(FieldError::invalid(path.index(i), key, "exists in both matchLabelKeys and labelSelector"));
    }
    let others: HashSet<&Value> = items(term, lists[1]).iter().collect();
    for (i, key) in items(term, lists[0]).iter().enumerate().filter(|(_, key)| others.contains(key)) {
        let detail = "exists in both matchLabelKeys and mismatchLabelKeys";
        errors.push(FieldError::invalid(path.child(lists[0]).index(i), key, detail));
    }
}

/// Returns the indexes of the `matchLabelKeys` that the selector also uses. Each key already appears once, as a merged
/// requirement.
fn repeated_keys(term: &Value) -> Vec<usize> {
    let selector = get(term, "labelSelector");
    let keys = items(term, "matchLabelKeys").iter().enumerate();
    let positions: HashMap<&str, usize> = keys.filter_map(|(i, key)| Some((key.as_str()?, i))).collect();
    let mut seen: HashSet<&str> = entries(selector, "matchLabels").map(|(key, _)| key).collect();
    let mut repeated: Vec<usize> = Vec::new();
    for expression in items(selector, "matchExpressions") {
        let key = text(expression, "key");
        if !seen.insert(key) {
            repeated.extend(positions.get(key));
        }
    }
    repeated
}

/// Upstream: `ValidateTolerations`.
pub fn validate_tolerations(list: &[Value], path: &Path, errors: &mut Errors) {
    for (i, toleration) in list.iter().enumerate() {
        let path = path.index(i);
        let (key, value, operator) = (text(toleration, "key"), text(toleration, "value"), text(toleration, "operator"));
        let field_path = path.child("operator");
        if !key.is_empty() {
            metadata::validate_label_name(key, &path.child("key"), errors);
        }
        if key.is_empty() && operator != "Exists" {
            let detail = "operator must be Exists when `key` is empty, which means \"match all values and all keys\"";
            errors.push(FieldError::invalid(field_path, &operator.into(), detail));
        }
        if !get(toleration, "tolerationSeconds").is_null() && text(toleration, "effect") != "NoExecute" {
            let detail = "effect must be 'NoExecute' when `tolerationSeconds` is set";
            errors.push(FieldError::invalid(path.child("effect"), &text(toleration, "effect").into(), detail));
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
            // Known, but behind a feature gate that is off.
            "Lt" | "Gt" => {
                let supported = ["Equal", "Exists", "Lt", "Gt"];
                errors.push(FieldError::not_supported(field_path, &operator.into(), &supported));
            }
            other => errors.push(FieldError::not_supported(field_path, &other.into(), &["Equal", "Exists"])),
        }
        if is_set(toleration, "effect") {
            one_of(toleration, "effect", &EFFECTS, &path, errors);
        }
    }
}

/// Upstream: `validateSchedulingGates`.
pub fn validate_gates(spec: &Value, path: &Path, errors: &mut Errors) {
    let path = path.child("schedulingGates");
    let mut seen: HashSet<&str> = HashSet::new();
    for (i, gate) in items(spec, "schedulingGates").iter().enumerate() {
        let path = path.index(i);
        let name = text(gate, "name");
        invalid_each(path, name, names::validate_qualified_name(name), errors);
        if !seen.insert(name) {
            errors.push(FieldError::duplicate(path, &name.into()));
        }
    }
}

/// Upstream: `validateTopologySpreadConstraints`.
pub fn validate_spread_constraints(spec: &Value, path: &Path, errors: &mut Errors) {
    let path = path.child("topologySpreadConstraints");
    let constraints = items(spec, "topologySpreadConstraints");
    let pairs = constraints.iter().map(|c| (text(c, "topologyKey"), text(c, "whenUnsatisfiable")));
    let last: HashMap<(&str, &str), usize> = pairs.clone().zip(0..).collect();
    for (i, (constraint, pair)) in constraints.iter().zip(pairs).enumerate() {
        let path = path.index(i);
        let skew = int(constraint, "maxSkew").unwrap_or(0);
        if skew <= 0 {
            errors.push(FieldError::invalid(path.child("maxSkew"), &skew.into(), "must be greater than zero"));
        }
        if !is_set(constraint, "topologyKey") {
            errors.push(FieldError::required(path.child("topologyKey"), "can not be empty"));
        }
        one_of(constraint, "whenUnsatisfiable", &["DoNotSchedule", "ScheduleAnyway"], &path, errors);
        if last.get(&pair).is_some_and(|last| *last > i) {
            let (key, action) = pair;
            let rendered = format!("{{{key}, {action}}}");
            errors.push(FieldError::duplicate(path.child("{topologyKey, whenUnsatisfiable}"), &rendered.into()));
        }
        if let Some(domains) = int(constraint, "minDomains") {
            let field_path = path.child("minDomains");
            let action = text(constraint, "whenUnsatisfiable");
            if domains <= 0 {
                errors.push(FieldError::invalid(field_path, &domains.into(), "must be greater than zero"));
            }
            if action != "DoNotSchedule" {
                let detail = format!("can only use minDomains if whenUnsatisfiable=DoNotSchedule, not {action}");
                errors.push(FieldError::invalid(field_path, &domains.into(), &detail));
            }
        }
        for key in ["nodeAffinityPolicy", "nodeTaintsPolicy"] {
            optional_one_of(constraint, key, &["Honor", "Ignore"], &path, errors);
        }
        validate_match_label_keys(constraint, &path, errors);
        if get(constraint, "labelSelector").is_object() {
            label_selector::validate(get(constraint, "labelSelector"), &path.child("labelSelector"), errors);
        }
    }
}
