//! Reconciles an existing role or binding with the bootstrap policy. Missing parts are added and nothing is removed.

use std::sync::Arc;

use kuorum_schema::{Map, Value, json};

use super::AUTOUPDATE;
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
    let protected = existing["metadata"]["annotations"][AUTOUPDATE].as_str();
    if protected.is_some_and(|text| matches!(text, "false" | "False" | "FALSE" | "f" | "F" | "0")) {
        return Action::Nothing;
    }
    if desired["roleRef"].is_object() && existing["roleRef"] != desired["roleRef"] {
        return Action::Recreate;
    }
    let mut updated = existing.clone();
    for key in ["labels", "annotations"] {
        // Mutable indexing inserts the key, so do it only when there is something to add.
        if desired["metadata"][key].is_object() {
            add_entries(&mut updated["metadata"][key], &desired["metadata"][key]);
        }
    }
    if desired["roleRef"].is_object() {
        add_items(&mut updated, "subjects", &desired["subjects"]);
    } else if desired["aggregationRule"].is_object() {
        // The rules of an aggregated role belong to the aggregation controller.
        let selectors = &desired["aggregationRule"]["clusterRoleSelectors"];
        if !updated["aggregationRule"].is_object() {
            updated["aggregationRule"] = json!({});
        }
        add_items(&mut updated["aggregationRule"], "clusterRoleSelectors", selectors);
    } else {
        let rules = |role: &Value| PolicyRule::from_role(role).into_iter().map(Arc::new).collect::<Vec<_>>();
        let missing = uncovered(&rules(existing), &rules(desired));
        add_items(&mut updated, "rules", &missing.iter().map(PolicyRule::to_json).collect());
    }
    if updated == *existing { Action::Nothing } else { Action::Update(updated) }
}

/// Adds the missing entries to a map, leaving existing ones unchanged.
fn add_entries(map: &mut Value, desired: &Value) {
    let Some(desired) = desired.as_object() else { return };
    if !map.is_object() {
        *map = Value::Object(Map::new());
    }
    if let Value::Object(map) = map {
        for (key, value) in desired {
            map.entry(key.clone()).or_insert_with(|| value.clone());
        }
    }
}

/// Appends the items that the list in field `key` does not contain yet.
fn add_items(object: &mut Value, key: &str, desired: &Value) {
    let missing: Vec<Value> = match desired.as_array() {
        Some(items) => {
            let has = object[key].as_array();
            items.iter().filter(|item| !has.is_some_and(|list| list.contains(item))).cloned().collect()
        }
        None => Vec::new(),
    };
    if missing.is_empty() {
        return;
    }
    match &mut object[key] {
        Value::Array(list) => list.extend(missing),
        other => *other = Value::from(missing),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
        let Action::Update(updated) = reconcile(Some(&customized), &desired) else { panic!("expected an update") };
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
