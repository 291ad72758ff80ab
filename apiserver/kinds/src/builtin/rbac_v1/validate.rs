//! Validation of roles and bindings. The authorization layer checks for privilege escalation. Upstream:
//! `pkg/apis/rbac/validation`.

use kuorum_schema::Value;
use kuorum_schema::api::rbac_v1::{ClusterRole, PolicyRule, RoleBinding, RoleRef, Subject};
use kuorum_schema::changes::Change;
use kuorum_schema::features::Features;

use crate::descriptor::Scope;
use crate::equality::equal;
use crate::field::{Errors, FieldError};
use crate::label_selector;
use crate::path::Path;
use crate::validators::{invalid_each, plain_one_of};

const GROUP: &str = "rbac.authorization.k8s.io";

/// Upstream: `ValidatePolicyRule`.
pub fn validate_rules(role: &ClusterRole, scope: Scope, errors: &mut Errors) {
    let list = Path::root(ClusterRole::RULES);
    for (i, rule) in role.rules().iter().enumerate() {
        let path = list.index(i);
        if rule.verbs().is_empty() {
            errors.push(FieldError::required(path.child(PolicyRule::VERBS), "verbs must contain at least one value"));
        }

        if !rule.non_resource_urls().is_empty() {
            let field_path = path.child(PolicyRule::NON_RESOURCE_URLS);
            let urls = rule.non_resource_urls().raw();
            if scope == Scope::Namespaced {
                errors.push(FieldError::invalid(
                    field_path,
                    urls,
                    "namespaced rules cannot apply to non-resource URLs",
                ));
            }

            if !rule.api_groups().is_empty() || !rule.resources().is_empty() || !rule.resource_names().is_empty() {
                let detail = "rules cannot apply to both regular resources and non-resource URLs";
                errors.push(FieldError::invalid(field_path, urls, detail));
            }
            continue;
        }

        if rule.api_groups().is_empty() {
            let detail = "resource rules must supply at least one api group";
            errors.push(FieldError::required(path.child(PolicyRule::API_GROUPS), detail));
        }
        if rule.resources().is_empty() {
            let detail = "resource rules must supply at least one resource";
            errors.push(FieldError::required(path.child(PolicyRule::RESOURCES), detail));
        }
    }
}

/// Validates a ClusterRole's `aggregationRule`.
pub fn validate_aggregation_rule(role: &ClusterRole, errors: &mut Errors) {
    let rule = role.aggregation_rule();
    if !rule.is_object() {
        return;
    }

    let path = Path::new("aggregationRule.clusterRoleSelectors");
    let selectors = rule.cluster_role_selectors();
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
pub fn validate_binding(binding: &RoleBinding, kinds: &[&str], errors: &mut Errors) {
    let reference = binding.role_ref();
    let path = Path::root(RoleBinding::ROLE_REF);
    plain_one_of(reference, RoleRef::API_GROUP, &[GROUP], &path, errors);
    plain_one_of(reference, RoleRef::KIND, kinds, &path, errors);

    let name = reference.name();
    if name.is_empty() {
        errors.push(FieldError::required(path.child(RoleRef::NAME), ""));
    } else {
        invalid_each(path.child(RoleRef::NAME), name, kuorum_schema::names::validate_path_segment_name(name), errors);
    }

    let list = Path::root(RoleBinding::SUBJECTS);
    for (i, subject) in binding.subjects().iter().enumerate() {
        self::validate_subject(subject, kinds.len() == 2, &list.index(i), errors);
    }
}

/// Upstream: `ValidateRoleBindingSubject`.
fn validate_subject(subject: &Subject, namespaced: bool, path: &Path, errors: &mut Errors) {
    let name = subject.name();
    if name.is_empty() {
        errors.push(FieldError::required(path.child(Subject::NAME), ""));
    }

    match subject.kind() {
        "ServiceAccount" => {
            if !name.is_empty() {
                invalid_each(
                    path.child(Subject::NAME),
                    name,
                    kuorum_schema::names::validate_dns1123_subdomain(name),
                    errors,
                );
            }

            plain_one_of(subject, Subject::API_GROUP, &[""], path, errors);
            if !namespaced && subject.namespace().is_empty() {
                errors.push(FieldError::required(path.child(Subject::NAMESPACE), ""));
            }
        }
        "User" | "Group" => plain_one_of(subject, Subject::API_GROUP, &[GROUP], path, errors),
        _ => plain_one_of(subject, Subject::KIND, &["ServiceAccount", "User", "Group"], path, errors),
    }
}

/// `roleRef` is immutable, so a binding must be recreated to change it.
pub fn validate_role_ref_unchanged(new: &RoleBinding, old: &RoleBinding, features: Features, errors: &mut Errors) {
    let after = new.role_ref();
    let before = old.role_ref();
    if !equal(after, before) {
        let rendered = crate::internal::render("RoleRef", after);
        let detail = if features.has(Change::ERRORS_WORDED_AS_TAGS) {
            "field is immutable"
        } else {
            "cannot change roleRef"
        };
        errors.push(FieldError::invalid_rendered(Path::root(RoleBinding::ROLE_REF), &rendered, detail));
    }
}
