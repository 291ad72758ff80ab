//! What is still in a namespace that is to go, and the conditions that say so.

use std::collections::BTreeMap;

use kuorum_kinds::value as json;
use serde_json::{Value, json};

use crate::clock::now;

#[derive(Default)]
pub struct Left {
    /// Counts by kind, as texts.
    resources: Vec<String>,
    /// How many objects wait for each finalizer.
    finalizers: BTreeMap<String, usize>,
    pub failures: Vec<String>,
    /// Why it is not known what an extension server holds.
    pub undiscovered: Vec<String>,
}

impl Left {
    pub fn is_empty(&self) -> bool {
        self.resources.is_empty() && self.failures.is_empty() && self.undiscovered.is_empty()
    }

    /// Notes the objects of one resource that have outlived their deletion.
    pub fn add(&mut self, plural: &str, group: &str, objects: impl IntoIterator<Item = Value>) {
        let mut count = 0;
        for object in objects {
            count += 1;
            for finalizer in json::items(&object, "metadata.finalizers").iter().filter_map(Value::as_str) {
                *self.finalizers.entry(finalizer.to_owned()).or_default() += 1;
            }
        }
        if count > 0 {
            self.resources.push(format!("{plural}.{group} has {count} resource instances"));
        }
    }

    /// Says in the namespace's conditions what it still waits for.
    pub fn describe(&self, namespace: &mut Value) {
        let before = json::items(namespace, "status.conditions");
        let mut conditions = self.conditions();
        for condition in &mut conditions {
            let same = before.iter().find(|old| ["type", "status"].iter().all(|key| old[key] == condition[key]));
            let since = same.map_or_else(now, |old| json::text(old, "lastTransitionTime").to_owned());
            json::set(condition, "lastTransitionTime", since);
        }
        if let Some(status) = json::child(namespace, "status") {
            json::set(status, "conditions", conditions);
        }
    }

    fn conditions(&self) -> Vec<Value> {
        let Left { resources, finalizers, failures, undiscovered } = self;
        let finalizers: Vec<String> =
            finalizers.iter().map(|(name, count)| format!("{name} in {count} resource instances")).collect();
        let not_discovered = format!(
            "Discovery failed for some groups, {} failing: unable to retrieve the complete list of server APIs",
            undiscovered.len()
        );
        let not_deleted = format!("Failed to delete all resource types, {} remaining", failures.len());
        vec![
            condition(
                "NamespaceDeletionDiscoveryFailure",
                ("ResourcesDiscovered", "All resources successfully discovered"),
                trouble("DiscoveryFailed", &not_discovered, undiscovered),
            ),
            condition(
                "NamespaceDeletionGroupVersionParsingFailure",
                ("ParsedGroupVersions", "All legacy kube types successfully parsed"),
                None,
            ),
            condition(
                "NamespaceDeletionContentFailure",
                ("ContentDeleted", "All content successfully deleted, may be waiting on finalization"),
                trouble("ContentDeletionFailed", &not_deleted, failures),
            ),
            condition(
                "NamespaceContentRemaining",
                ("ContentRemoved", "All content successfully removed"),
                trouble("SomeResourcesRemain", "Some resources are remaining", resources),
            ),
            condition(
                "NamespaceFinalizersRemaining",
                ("ContentHasNoFinalizers", "All content-preserving finalizers finished"),
                trouble("SomeFinalizersRemain", "Some content in the namespace has finalizers remaining", &finalizers),
            ),
        ]
    }
}

/// A reason and a message, if there are any `cases`.
fn trouble<'a>(reason: &'a str, summary: &str, cases: &[String]) -> Option<(&'a str, String)> {
    (!cases.is_empty()).then(|| (reason, format!("{summary}: {}", cases.join(", "))))
}

fn condition(kind: &str, (reason, message): (&str, &str), trouble: Option<(&str, String)>) -> Value {
    match trouble {
        Some((reason, message)) => json!({"type": kind, "status": "True", "reason": reason, "message": message}),
        None => json!({"type": kind, "status": "False", "reason": reason, "message": message}),
    }
}
