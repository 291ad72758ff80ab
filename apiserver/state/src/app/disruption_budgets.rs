//! Finds the PodDisruptionBudgets that cover a pod, without reading the others of its namespace.

use std::collections::BTreeSet;

use kuorum_cache::{Labels, NotLoaded, Object, Resource};
use kuorum_schema::api::policy_v1::PodDisruptionBudget;
use kuorum_schema::selector::Selector;

use crate::index::Index;

/// The term of a budget whose selector requires no particular label.
const ANY_LABELS: &str = "";
/// Only the first requirements of a selector are considered, because each is looked up among all.
const REQUIREMENTS_MAX: usize = 16;

/// The budgets, each under one label that its selector requires.
pub struct DisruptionBudgets(Index);

impl DisruptionBudgets {
    pub fn new(budgets: Resource) -> Self {
        DisruptionBudgets(Index::new(budgets, required_label))
    }

    /// Returns the names of the budgets that cover a pod with these labels.
    pub fn covering(&self, namespace: &str, labels: Labels<'_>) -> Result<BTreeSet<String>, NotLoaded> {
        let mut names = BTreeSet::new();
        for term in labels.iter().map(label_term).chain([ANY_LABELS.to_owned()]) {
            for budget in self.0.get(namespace, &term)? {
                if covers(PodDisruptionBudget::of(&budget.value()), labels) {
                    names.insert(budget.name().to_owned());
                }
            }
        }
        Ok(names)
    }
}

pub fn covers(budget: &PodDisruptionBudget, labels: Labels<'_>) -> bool {
    selector_of(budget).is_some_and(|selector| selector.matches(&labels))
}

/// A budget with an invalid selector covers no pod, as upstream.
fn selector_of(budget: &PodDisruptionBudget) -> Option<Selector> {
    Selector::from_label_selector(budget.spec().selector()).ok()
}

fn label_term((key, value): (&str, &str)) -> String {
    format!("{key}={value}")
}

fn required_label(budget: &Object) -> Option<String> {
    let selector = selector_of(PodDisruptionBudget::of(&budget.value()))?;
    let required = selector.requirements().iter().take(REQUIREMENTS_MAX).filter_map(|requirement| {
        let key = requirement.key();
        Some((key, selector.requires_exact_match(key)?))
    });

    // A long value, such as the name of an instance, tends to be shared by the fewest budgets.
    let rarest = required.max_by_key(|(_, value)| value.len());
    Some(rarest.map_or(ANY_LABELS.to_owned(), label_term))
}

#[cfg(test)]
mod tests {
    use kuorum_cache_testing::LoneResource;
    use kuorum_schema::json;

    use super::*;

    #[tokio::test]
    async fn the_index_finds_the_budgets_that_a_walk_finds() {
        let budgets = LoneResource::namespaced();
        let index = DisruptionBudgets::new(budgets.resource());

        let expression =
            |operator, values| json!({"matchExpressions": [{"key": "a", "operator": operator, "values": values}]});
        let cases = [
            (json!(null), json!({})),
            (json!({}), json!({"a": "1"})),
            (json!({"matchLabels": {"a": "1"}}), json!({"a": "2"})),
            (json!({"matchLabels": {"a": "1", "b": "long"}}), json!({"b": "long"})),
            (json!({"matchLabels": {"b": ""}}), json!({"a": "1", "b": "long"})),
            (expression("In", json!(["2"])), json!({"a": "2", "b": ""})),
            (expression("In", json!(["1", "2"])), json!({"c": "1"})),
            (expression("NotIn", json!(["1"])), json!({"a": "3"})),
            (expression("Unknown", json!(["1"])), json!({"a": "1"})),
        ];
        // Each budget's own labels stand for those of a pod.
        for (number, (selector, labels)) in cases.iter().enumerate() {
            let budget = format!(r#"{{"metadata":{{"labels":{labels}}},"spec":{{"selector":{selector}}}}}"#);
            budgets.put_json("n", &number.to_string(), &budget).await;
        }

        let all = budgets.view().unwrap().snapshot();
        for pod in all.iter() {
            let walked = all
                .iter()
                .filter(|budget| covers(PodDisruptionBudget::of(&budget.value()), pod.labels()));
            let walked = BTreeSet::from_iter(walked.map(|budget| budget.name().to_owned()));
            assert!(walked.contains("1") && !walked.contains("0"), "an empty selector covers all, and none nothing");
            assert!(!walked.contains("8"), "an invalid selector covers nothing");
            assert_eq!(index.covering("n", pod.labels()).unwrap(), walked, "{:?}", pod.labels());
        }
    }
}
