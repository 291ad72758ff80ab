//! Privilege escalation prevention: users can grant only the permissions that they hold.

use std::collections::BTreeSet;
use std::sync::Arc;

use kuorum_go_syntax::{quote, quote_list};
use kuorum_schema::request::user::User;

use super::aggregate;
use super::rule::{Budget, PolicyRule};

/// Limits on the number and total size of the parts into which one role's rules are split. Beyond them, a rule must be
/// covered by a single rule.
const PARTS_MAX: usize = 100_000;
const PARTS_BYTES_MAX: usize = 16 << 20;

/// Maximum number of comparisons in one check. Rules left unchecked count as not held.
const COMPARISONS_MAX: usize = 50_000_000;

/// Returns the parts of `requested` that no rule in `held` covers. Upstream: `Covers`.
pub fn uncovered(held: &[Arc<PolicyRule>], requested: &[Arc<PolicyRule>]) -> Vec<PolicyRule> {
    uncovered_within(held, requested, &Budget::new(COMPARISONS_MAX))
}

fn uncovered_within(held: &[Arc<PolicyRule>], requested: &[Arc<PolicyRule>], budget: &Budget) -> Vec<PolicyRule> {
    let covered = |part: &PolicyRule| {
        held.iter()
            .take_while(|_| !budget.is_spent())
            .any(|rule| rule.covers(part, budget))
    };

    let mut missing = Vec::new();
    let mut parts_left = PARTS_MAX;
    let mut bytes_left = PARTS_BYTES_MAX;

    // Fast path: a rule that is covered as a whole need not be split. This handles most roles.
    for rule in requested.iter().filter(|rule| rule.parts_count() > 0 && !covered(rule)) {
        let parts = rule.parts_count();
        let bytes = rule.parts_count().saturating_mul(rule.part_bytes_max());
        if parts > parts_left || bytes > bytes_left {
            missing.push(PolicyRule::clone(rule));
            continue;
        }

        parts_left -= parts;
        bytes_left -= bytes;
        missing.extend(rule.parts().filter(|part| !covered(part)));
    }
    missing
}

/// Returns rules that allow everything. A user must hold them to set an aggregation rule.
pub fn full_authority() -> Vec<Arc<PolicyRule>> {
    let any = || vec!["*".to_owned()];
    vec![
        Arc::new(PolicyRule {
            verbs: any(),
            groups: any(),
            resources: any(),
            ..PolicyRule::default()
        }),
        Arc::new(PolicyRule { verbs: any(), urls: any(), ..PolicyRule::default() }),
    ]
}

/// Fails if `requested` exceeds the user's `held` rules, listing the missing permissions. `errors` are the failures to
/// resolve the user's rules. Upstream: `ConfirmNoEscalation`.
pub fn confirm_no_escalation(
    user: &User,
    held: &[Arc<PolicyRule>],
    errors: &[String],
    requested: &[Arc<PolicyRule>],
) -> Result<(), String> {
    let budget = Budget::new(COMPARISONS_MAX);
    let missing = uncovered_within(held, requested, &budget);
    if missing.is_empty() {
        return Ok(());
    }
    if budget.is_spent() {
        let name = quote(&user.name);
        return Err(format!(
            "checking that user {name} holds these permissions exceeds the limit of {COMPARISONS_MAX} comparisons"
        ));
    }

    let formatted: BTreeSet<String> = compact(missing).iter().map(PolicyRule::compact_string).collect();
    let formatted: Vec<String> = formatted.into_iter().collect();
    let mut text = format!(
        "user {} (groups={}) is attempting to grant RBAC permissions not currently held:\n{}",
        quote(&user.name),
        quote_list(&user.groups),
        formatted.join("\n")
    );
    if !errors.is_empty() {
        text.push_str(&format!("; resolution errors: [{}]", aggregate(errors)));
    }
    Err(text)
}

/// Merges the verbs of rules for the same resource and name. Upstream: `CompactRules`.
fn compact(parts: Vec<PolicyRule>) -> Vec<PolicyRule> {
    let mut rules: Vec<PolicyRule> = Vec::new();
    let mut indexes = std::collections::HashMap::new();
    for part in parts {
        if !part.urls.is_empty() {
            rules.push(part);
            continue;
        }

        let key = (part.groups.clone(), part.resources.clone(), part.names.clone());
        let index = *indexes.entry(key).or_insert(rules.len());
        match rules.get_mut(index) {
            Some(rule) => rule.verbs.extend(part.verbs),
            None => rules.push(part),
        }
    }
    rules
}

#[cfg(test)]
mod tests {
    use kuorum_schema::{Value, json};

    use super::*;

    fn rules(values: &[Value]) -> Vec<Arc<PolicyRule>> {
        values.iter().map(|v| Arc::new(PolicyRule::from_json(v))).collect()
    }

    fn numbered(count: usize) -> Vec<String> {
        (0..count).map(|n| n.to_string()).collect()
    }

    #[test]
    fn the_parts_of_a_role_are_bounded() {
        let wide = json!({"verbs": numbered(40), "apiGroups": numbered(40), "resources": numbered(40)});
        assert_eq!(uncovered(&[], &rules(&vec![wide; 1000])).len(), 40 * 40 * 40 + 999);
        let long = json!({"verbs": numbered(200), "apiGroups": ["g".repeat(1 << 20)], "resources": numbered(200)});
        assert_eq!(uncovered(&[], &rules(&[long])).len(), 1);
        let without_verbs = json!({"apiGroups": numbered(200_000), "resources": numbered(200_000)});
        assert_eq!(uncovered(&[], &rules(&[without_verbs])), []);
    }

    #[test]
    fn rules_beyond_the_budget_count_as_not_held() {
        let role = rules(&[json!({"verbs": ["get"], "apiGroups": [""], "resources": numbered(100)})]);
        assert_eq!(uncovered_within(&role, &role, &Budget::new(10_000)), []);
        assert_eq!(uncovered_within(&role, &role, &Budget::new(1000)).len(), 100);
    }

    #[test]
    fn missing_permissions_are_listed_in_order() {
        let user = User {
            name: "alice".into(),
            groups: vec!["dev".into(), "x".into()],
            ..User::default()
        };

        let held = rules(&[json!({"verbs": ["get", "list"], "apiGroups": [""], "resources": ["pods"]})]);
        let requested = rules(&[
            json!({"verbs": ["get", "patch"], "apiGroups": [""], "resources": ["secrets"], "resourceNames": ["y"]}),
            json!({"verbs": ["get", "delete"], "apiGroups": [""], "resources": ["pods", "secrets"]}),
            json!({"verbs": ["get"], "nonResourceURLs": ["/metrics"]}),
        ]);

        let text = confirm_no_escalation(&user, &held, &[], &requested).unwrap_err();
        assert_eq!(
            text,
            "user \"alice\" (groups=[\"dev\" \"x\"]) is attempting to grant RBAC permissions not currently held:\n\
             {APIGroups:[\"\"], Resources:[\"pods\"], Verbs:[\"delete\"]}\n\
             {APIGroups:[\"\"], Resources:[\"secrets\"], ResourceNames:[\"y\"], Verbs:[\"get\" \"patch\"]}\n\
             {APIGroups:[\"\"], Resources:[\"secrets\"], Verbs:[\"get\" \"delete\"]}\n\
             {NonResourceURLs:[\"/metrics\"], Verbs:[\"get\"]}"
        );

        let errors = ["a".to_owned(), "b".to_owned(), "a".to_owned()];
        assert!(
            confirm_no_escalation(&user, &held, &errors, &requested)
                .unwrap_err()
                .ends_with("; resolution errors: [[a, b]]")
        );
        assert_eq!(confirm_no_escalation(&user, &held, &[], &rules(&[])), Ok(()));

        let large = json!({"verbs": numbered(1000), "apiGroups": numbered(1000), "resources": numbered(1000)});
        assert_eq!(uncovered(&held, &rules(std::slice::from_ref(&large))).len(), 1);
        assert_eq!(uncovered(&full_authority(), &rules(&[large])).len(), 0);

        // A rule without resources has no parts and grants nothing.
        assert_eq!(
            confirm_no_escalation(&user, &held, &[], &rules(&[json!({"verbs": ["get"], "apiGroups": ["x"]})])),
            Ok(())
        );

        let all = full_authority();
        assert_eq!(confirm_no_escalation(&user, &all, &[], &requested), Ok(()));
        assert_eq!(confirm_no_escalation(&user, &all, &[], &full_authority()), Ok(()));
    }
}
