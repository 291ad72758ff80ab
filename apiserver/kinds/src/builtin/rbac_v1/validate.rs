//! Validation of roles and bindings. The authorization layer checks for privilege escalation. Upstream:
//! `pkg/apis/rbac/validation`.

use kuorum_schema::Value;

use crate::field::{Errors, FieldError};
use crate::label_selector;
use crate::path::Path;
use crate::validators::{invalid_each, one_of};
use crate::value::{equal, get, is_set, items, text};

const GROUP: &str = "rbac.authorization.k8s.io";

/// Upstream: `ValidatePolicyRule`.
pub fn validate_rules(role: &Value, namespaced: bool, errors: &mut Errors) {
    let list = Path::new("rules");
    for (i, rule) in items(role, "rules").iter().enumerate() {
        let path = list.index(i);
        if !is_set(rule, "verbs") {
            errors.push(FieldError::required(path.child("verbs"), "verbs must contain at least one value"));
        }
        if is_set(rule, "nonResourceURLs") {
            let field_path = path.child("nonResourceURLs");
            let urls = get(rule, "nonResourceURLs");
            if namespaced {
                errors.push(FieldError::invalid(
                    field_path,
                    urls,
                    "namespaced rules cannot apply to non-resource URLs",
                ));
            }
            if is_set(rule, "apiGroups") || is_set(rule, "resources") || is_set(rule, "resourceNames") {
                let detail = "rules cannot apply to both regular resources and non-resource URLs";
                errors.push(FieldError::invalid(field_path, urls, detail));
            }
            continue;
        }
        if !is_set(rule, "apiGroups") {
            let detail = "resource rules must supply at least one api group";
            errors.push(FieldError::required(path.child("apiGroups"), detail));
        }
        if !is_set(rule, "resources") {
            let detail = "resource rules must supply at least one resource";
            errors.push(FieldError::required(path.child("resources"), detail));
        }
    }
}

/// Validates a ClusterRole's `aggregationRule`.
pub fn validate_aggregation_rule(role: &Value, errors: &mut Errors) {
    let rule = get(role, "aggregationRule");
    if !rule.is_object() {
        return;
    }
    let path = Path::new("aggregationRule.clusterRoleSelectors");
    let selectors = items(rule, "clusterRoleSelectors");
    if selectors.is_empty() {
        let detail = "at least one clusterRoleSelector required if aggregationRule is non-nil";
        errors.push(FieldError::required(path, detail));
    }
    for (i, selector) in selectors.iter().enumerate() {
        let field_path = path.index(i);
        label_selector::validate(selector, &field_path, errors);
        if !label_selector::is_valid(selector) {
            errors.push(FieldError::invalid(field_path, &Value::Null, "invalid label selector."));
        }
    }
}

/// Validates a binding's `roleRef` and subjects. Upstream: `ValidateRoleBinding`, `ValidateClusterRoleBinding`.
pub fn validate_binding(binding: &Value, kinds: &[&str], errors: &mut Errors) {
    let reference = get(binding, "roleRef");
    let path = Path::new("roleRef");
    one_of(reference, "apiGroup", &[GROUP], &path, errors);
    one_of(reference, "kind", kinds, &path, errors);
    let name = text(reference, "name");
    if name.is_empty() {
        errors.push(FieldError::required(path.child("name"), ""));
    } else {
        invalid_each(path.child("name"), name, kuorum_schema::names::validate_path_segment_name(name), errors);
    }
    let list = Path::new("subjects");
    for (i, subject) in items(binding, "subjects").iter().enumerate() {
        self::validate_subject(subject, kinds.len() == 2, &list.index(i), errors);
    }
}

/// Upstream: `ValidateRoleBindingSubject`.
fn validate_subject(subject: &Value, namespaced: bool, path: &Path, errors: &mut Errors) {
    let name = text(subject, "name");
    if name.is_empty() {
        errors.push(FieldError::required(path.child("name"), ""));
    }
    match text(subject, "kind") {
        "ServiceAccount" => {
            if !name.is_empty() {
                invalid_each(path.child("name"), name, kuorum_schema::names::validate_dns1123_subdomain(name), errors);
            }
            if is_set(subject, "apiGroup") {
                let rendered = get(subject, "apiGroup");
                errors.push(FieldError::not_supported(path.child("apiGroup"), rendered, &[""]));
            }
            if !namespaced && !is_set(subject, "namespace") {
                errors.push(FieldError::required(path.child("namespace"), ""));
            }
        }
        "User" | "Group" => one_of(subject, "apiGroup", &[GROUP], path, errors),
        other => {
            let supported = ["ServiceAccount", "User", "Group"];
            errors.push(FieldError::not_supported(path.child("kind"), &other.into(), &supported));
        }
    }
}

/// `roleRef` is immutable, so a binding must be recreated to change it.
pub fn validate_role_ref_unchanged(new: &Value, old: &Value, errors: &mut Errors) {
    let (after, before) = (get(new, "roleRef"), get(old, "roleRef"));
    if !equal(after, before) {
        let rendered = format!(
            "{{\"APIGroup\":{},\"Kind\":{},\"Name\":{}}}",
            get(after, "apiGroup"),
            get(after, "kind"),
            get(after, "name")
        );
        errors.push(FieldError::invalid_rendered("roleRef", &rendered, "cannot change roleRef"));
    }
}
