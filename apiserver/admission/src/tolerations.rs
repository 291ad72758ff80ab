//! Compares and merges tolerations. Upstream: `pkg/util/tolerations`.

use std::collections::HashSet;

use kuorum_kinds::equality;
use kuorum_schema::Value;
use kuorum_schema::api::core_v1::Toleration;

/// The longest list that is compared pairwise. A longer list is only deduplicated, which tolerates the same taints.
const COMPARED_MAX: usize = 256;

/// Merges two lists, dropping each toleration that another one implies. Of two equal tolerations the first is kept.
/// Upstream: `MergeTolerations`.
pub fn merge(existing: &[Value], added: &[Value]) -> Vec<Value> {
    let mut seen = HashSet::new();
    let all: Vec<&Value> = existing
        .iter()
        .chain(added)
        .filter(|toleration| seen.insert(*toleration))
        .collect();
    if all.len() > COMPARED_MAX {
        return all.into_iter().cloned().collect();
    }

    let mut merged: Vec<Value> = Vec::with_capacity(all.len());
    for (index, toleration) in all.iter().enumerate() {
        let implied_before = merged.iter().any(|other| implies(other, toleration));
        let implied_later = all[index + 1..].iter().any(|other| {
            !equality::equal(Toleration::of(other), Toleration::of(toleration)) && implies(other, toleration)
        });
        if !implied_before && !implied_later {
            merged.push((*toleration).clone());
        }
    }
    merged
}

/// Whether `wide` tolerates every taint that `narrow` does, for at least as long. Upstream: `isSuperset`.
pub fn implies(wide: &Value, narrow: &Value) -> bool {
    let wide = Toleration::of(wide);
    let narrow = Toleration::of(narrow);
    if equality::equal(wide, narrow) {
        return true;
    }

    let wide_key = wide.key();
    let operator = wide.operator();
    if narrow.key() != wide_key && !(wide_key.is_empty() && operator == "Exists") {
        return false;
    }

    let wide_effect = wide.effect();
    if !wide_effect.is_empty() && narrow.effect() != wide_effect {
        return false;
    }
    if wide_effect == "NoExecute"
        && let Some(seconds) = wide.toleration_seconds()
        && narrow.toleration_seconds().is_none_or(|s| s > seconds)
    {
        return false;
    }

    match operator {
        "Exists" => true,
        "" | "Equal" => narrow.operator() == "Equal" && narrow.value() == wide.value(),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;

    #[test]
    fn merged_tolerations_are_not_redundant() {
        let all = json!({"operator": "Exists"});
        let a = json!({"key": "a", "operator": "Equal", "value": "1", "effect": "NoSchedule"});
        let any_a = json!({"key": "a", "operator": "Exists"});
        let brief = json!({"key": "a", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 5});
        let long = json!({"key": "a", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 9});
        let cases = [
            (vec![&a], vec![&a], vec![&a]),
            (vec![&a], vec![&any_a], vec![&any_a]),
            (vec![&any_a], vec![&a], vec![&any_a]),
            (vec![&a, &brief], vec![&all], vec![&all]),
            (vec![&brief], vec![&long], vec![&long]),
            (vec![&long], vec![&brief], vec![&long]),
            (vec![&a], vec![&brief], vec![&a, &brief]),
        ];

        for (existing, added, expected) in cases {
            let owned = |list: Vec<&Value>| list.into_iter().cloned().collect::<Vec<_>>();
            assert_eq!(merge(&owned(existing), &owned(added)), owned(expected));
        }
    }
}
