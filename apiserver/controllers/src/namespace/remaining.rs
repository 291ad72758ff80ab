//! Tracks the content remaining in a terminating namespace and reports it in the namespace's conditions.

use std::collections::BTreeMap;

use kuorum_apiserver_core::clock::now;
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::api::core_v1::{Namespace, NamespaceCondition};
use kuorum_schema::{Value, object};

#[derive(Default)]
pub struct RemainingContent {
    /// One message per resource, with its object count.
    resources: Vec<String>,
    /// The number of objects that have each finalizer.
    finalizers: BTreeMap<String, usize>,
    pub failures: Vec<String>,
    /// Discovery errors of extension API servers, whose content is therefore unknown.
    pub discovery_errors: Vec<String>,
}

impl RemainingContent {
    pub fn is_empty(&self) -> bool {
        self.resources.is_empty() && self.failures.is_empty() && self.discovery_errors.is_empty()
    }

    /// Records the finalizers of an object that remains after its deletion was requested.
    pub fn add_finalizers(&mut self, object: &Value) {
        for finalizer in object_meta(object).finalizers().iter() {
            *self.finalizers.entry(finalizer.to_owned()).or_default() += 1;
        }
    }

    /// Records how many objects of one resource remain.
    pub fn add_count(&mut self, plural: &str, group: &str, count: usize) {
        if count > 0 {
            self.resources.push(format!("{plural}.{group} has {count} resource instances"));
        }
    }

    /// Sets the namespace's conditions to describe the remaining content.
    pub fn set_conditions(&self, namespace: &mut Value) {
        let before = Namespace::of(namespace).status().conditions();
        let mut conditions = self.conditions();
        for condition in conditions.iter_mut().map(NamespaceCondition::of_mut) {
            let same =
                before.iter().find(|old| old.r#type() == condition.r#type() && old.status() == condition.status());
            let since = same.map_or_else(now, |old| old.last_transition_time().to_owned());
            condition.last_transition_time_mut().set(since);
        }
        Namespace::of_mut(namespace).status_mut().or_insert().conditions_mut().set(conditions);
    }

    fn conditions(&self) -> Vec<Value> {
        let RemainingContent { resources, finalizers, failures, discovery_errors } = self;
        let finalizers: Vec<String> =
            finalizers.iter().map(|(name, count)| format!("{name} in {count} resource instances")).collect();
        let not_discovered = format!(
            "Discovery failed for some groups, {} failing: unable to retrieve the complete list of server APIs",
            discovery_errors.len()
        );
        let not_deleted = format!("Failed to delete all resource types, {} remaining", failures.len());
        vec![
            condition(
                "NamespaceDeletionDiscoveryFailure",
                ("ResourcesDiscovered", "All resources successfully discovered"),
                problem("DiscoveryFailed", &not_discovered, discovery_errors),
            ),
            condition(
                "NamespaceDeletionGroupVersionParsingFailure",
                ("ParsedGroupVersions", "All legacy kube types successfully parsed"),
                None,
            ),
            condition(
                "NamespaceDeletionContentFailure",
                ("ContentDeleted", "All content successfully deleted, may be waiting on finalization"),
                problem("ContentDeletionFailed", &not_deleted, failures),
            ),
            condition(
                "NamespaceContentRemaining",
                ("ContentRemoved", "All content successfully removed"),
                problem("SomeResourcesRemain", "Some resources are remaining", resources),
            ),
            condition(
                "NamespaceFinalizersRemaining",
                ("ContentHasNoFinalizers", "All content-preserving finalizers finished"),
                problem("SomeFinalizersRemain", "Some content in the namespace has finalizers remaining", &finalizers),
            ),
        ]
    }
}

/// Returns a reason and a message, or `None` if there are no `cases`.
fn problem<'a>(reason: &'a str, summary: &str, cases: &[String]) -> Option<(&'a str, String)> {
    (!cases.is_empty()).then(|| (reason, format!("{summary}: {}", cases.join(", "))))
}

fn condition(kind: &str, (reason, message): (&str, &str), problem: Option<(&str, String)>) -> Value {
    match problem {
        Some((reason, message)) => {
            object!(NamespaceCondition { TYPE: kind, STATUS: "True", REASON: reason, MESSAGE: message })
        }
        None => object!(NamespaceCondition { TYPE: kind, STATUS: "False", REASON: reason, MESSAGE: message }),
    }
}
