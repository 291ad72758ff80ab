//! Reconciles an existing role or binding with the bootstrap policy. Missing parts are added and nothing is removed.

use std::sync::Arc;

use kuorum_schema::Value;
use kuorum_schema::api::Items;
use kuorum_schema::api::meta_v1::ObjectMeta;
use kuorum_schema::api::rbac_v1::{AggregationRule, ClusterRole, RoleBinding};
use kuorum_schema::value::Name;

use super::{AUTOUPDATE, PolicyObject};
use crate::authz::rbac::Kind;
use crate::authz::rbac::escalation::uncovered;
use crate::authz::rbac::rule::PolicyRule;

/// The action that brings an object in line with the policy.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// The object is complete, or has opted out of reconciliation.
    Nothing,
    Create,
    /// Update the object to this value, which includes the missing parts.
    Update(Value),
    /// The `roleRef` differs and is immutable, so delete the object and create it again.
    Recreate,
}

/// Compares the existing object, if any, with the desired one.
pub fn reconcile(existing: Option<&Value>, desired: &Value) -> Action {
    let Some(existing) = existing else { return Action::Create };
    let protected = ClusterRole::of(existing).metadata().annotations().get(AUTOUPDATE);
    if protected.is_some_and(|text| matches!(text, "false" | "False" | "FALSE" | "f" | "F" | "0")) {
        return Action::Nothing;
    }

    let binding = RoleBinding::of(desired);
    let role = ClusterRole::of(desired);
    if binding.role_ref().is_object() && RoleBinding::of(existing).role_ref() != binding.role_ref() {
        return Action::Recreate;
    }

    let mut updated = existing.clone();
    for field in [ObjectMeta::LABELS, ObjectMeta::ANNOTATIONS] {
        add_entries(&mut updated[ClusterRole::METADATA], field, &role.metadata()[field]);
    }

    if binding.role_ref().is_object() {
        add_items(&mut updated, RoleBinding::SUBJECTS, binding.subjects().as_slice());
    } else if let Some(rule) = role.aggregation_rule().present() {
        // The rules of an aggregated role belong to the aggregation controller.
        let updated = ClusterRole::of_mut(&mut updated).aggregation_rule_mut().or_insert();
        add_items(updated, AggregationRule::CLUSTER_ROLE_SELECTORS, rule.cluster_role_selectors().as_slice());
    } else {
        let rules = |role: &Value| PolicyRule::from_role(role).into_iter().map(Arc::new).collect::<Vec<_>>();
        let missing = uncovered(&rules(existing), &rules(desired));
        add_items(&mut updated, ClusterRole::RULES, &missing.iter().map(PolicyRule::to_json).collect::<Vec<_>>());
    }

    if updated == *existing {
        Action::Nothing
    } else {
        Action::Update(updated)
    }
}

/// Returns the name of the older object of the same kind from which a default object was split off.
pub fn predecessor(object: &PolicyObject) -> Option<&str> {
    match object.kind {
        Kind::ClusterRole => object.name().strip_prefix("system:aggregate-to-"),
        Kind::ClusterRoleBinding if object.name() == "system:public-info-viewer" => Some("system:discovery"),
        _ => None,
    }
}

/// Returns what to create for a missing object whose [`predecessor`] exists, so that the changes that an administrator
/// made there hold for both. Upstream: `primeAggregatedClusterRoles` and `primeSplitClusterRoleBindings`.
pub fn inherit(predecessor: &Value, desired: &Value) -> Value {
    if ClusterRole::of(predecessor).aggregation_rule().present().is_some() {
        return desired.clone();
    }

    let mut object = desired.clone();
    let grants = if RoleBinding::of(desired).role_ref().is_object() {
        RoleBinding::SUBJECTS
    } else {
        ClusterRole::RULES
    };
    object[grants] = predecessor[grants].clone();
    for field in [ObjectMeta::LABELS, ObjectMeta::ANNOTATIONS] {
        object[ClusterRole::METADATA][field] = predecessor[ClusterRole::METADATA][field].clone();
    }

    match reconcile(Some(&object), desired) {
        Action::Update(completed) => completed,
        _ => object,
    }
}

/// Adds the missing entries to the map in `field`, leaving existing ones unchanged.
fn add_entries(object: &mut Value, field: Name, desired: &Value) {
    for (key, value) in desired.as_object().into_iter().flatten() {
        if object[field].get(key).is_none() {
            object[field][key] = value.clone();
        }
    }
}

/// Appends the items that the list in `field` does not contain yet.
fn add_items(object: &mut Value, field: Name, desired: &[Value]) {
    let existing = Items::<&Value>::of(&object[field]).as_slice();
    let missing: Vec<&Value> = desired.iter().filter(|item| !existing.contains(item)).collect();
    if !missing.is_empty() {
        object[field] = existing.iter().chain(missing).cloned().collect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kuorum_schema::json;

    fn role(rules: Value) -> Value {
        json!({"metadata": {"name": "r", "labels": {"a": "b"}, "annotations": {AUTOUPDATE: "true"}}, "rules": rules})
    }

    #[test]
    fn only_missing_parts_are_added() {
        let desired = role(json!([{"verbs": ["get", "list"], "apiGroups": [""], "resources": ["pods"]}]));
        assert_eq!(reconcile(None, &desired), Action::Create);
        assert_eq!(reconcile(Some(&desired), &desired), Action::Nothing);
        // A broader rule is sufficient.
        let wider = role(json!([{"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"]}]));
        assert_eq!(reconcile(Some(&wider), &desired), Action::Nothing);

        // Custom labels and rules are kept, and changed labels are not reverted.
        let mut customized = role(json!([{"verbs": ["get"], "apiGroups": [""], "resources": ["pods", "secrets"]}]));
        customized["metadata"]["labels"] = json!({"a": "changed", "own": "x"});
        customized["metadata"]["annotations"] = json!({});

        let Action::Update(updated) = reconcile(Some(&customized), &desired) else {
            panic!("expected an update")
        };
        assert_eq!(updated["metadata"]["labels"], json!({"a": "changed", "own": "x"}));
        assert_eq!(updated["metadata"]["annotations"], json!({AUTOUPDATE: "true"}));
        assert_eq!(
            updated["rules"],
            json!([
                {"verbs": ["get"], "apiGroups": [""], "resources": ["pods", "secrets"]},
                {"verbs": ["list"], "apiGroups": [""], "resources": ["pods"]},
            ])
        );
        assert_eq!(reconcile(Some(&updated), &desired), Action::Nothing);

        customized["metadata"]["annotations"] = json!({AUTOUPDATE: "false"});
        assert_eq!(reconcile(Some(&customized), &desired), Action::Nothing);
    }

    #[test]
    fn binding_subjects_and_role_ref_are_restored() {
        let subject = |name: &str| json!({"kind": "User", "name": name});
        let binding = |role: &str, subjects: Value| json!({"metadata": {"name": "b"}, "roleRef": {"kind": "ClusterRole", "name": role}, "subjects": subjects});
        let desired = binding("r", json!([subject("a"), subject("b")]));
        let existing = binding("r", json!([subject("x"), subject("b")]));
        let Action::Update(updated) = reconcile(Some(&existing), &desired) else {
            panic!("expected an update that adds a subject")
        };
        assert_eq!(updated["subjects"], json!([subject("x"), subject("b"), subject("a")]));
        assert_eq!(reconcile(Some(&binding("other", json!([]))), &desired), Action::Recreate);

        let mut none = desired.clone();
        none.as_object_mut().unwrap().remove("subjects");
        assert_eq!(reconcile(Some(&desired), &none), Action::Nothing);
    }

    #[test]
    fn aggregated_rules_are_left_to_their_controller() {
        let selector = json!({"matchLabels": {"x": "true"}});
        let mut desired = role(Value::Null);
        desired["aggregationRule"] = json!({"clusterRoleSelectors": [selector]});
        let mut existing = role(json!([{"verbs": ["get"], "apiGroups": [""], "resources": ["pods"]}]));
        let Action::Update(updated) = reconcile(Some(&existing), &desired) else {
            panic!("expected an update that adds the aggregation rule")
        };
        assert_eq!(updated["aggregationRule"]["clusterRoleSelectors"], json!([selector]));

        existing["aggregationRule"] = json!({"clusterRoleSelectors": [{"matchLabels": {"own": "1"}}, selector]});
        assert_eq!(reconcile(Some(&existing), &desired), Action::Nothing);
    }
}
