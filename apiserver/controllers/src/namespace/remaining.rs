//! Tracks the content remaining in a terminating namespace and reports it in the namespace's conditions.

use std::collections::BTreeMap;

use kuorum_apiserver_state::objects::conditions::set_condition;
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::api::core_v1::{Namespace, NamespaceCondition};
use kuorum_schema::{Value, object};

use crate::ControllerError;
use crate::runtime::{Action, Outcome};

/// Each attempt reads all remaining objects, so beyond this many the controller relies on its watch for the last one.
const POLLED_OBJECTS_MAX: usize = 1000;

#[derive(Default)]
pub struct RemainingContent {
    /// The number of objects of each `<plural>.<group>`.
    resources: BTreeMap<String, usize>,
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

    /// Records an object that remains after its deletion was requested.
    pub fn add(&mut self, plural: &str, group: &str, object: &Value) {
        *self.resources.entry(format!("{plural}.{group}")).or_default() += 1;
        for finalizer in object_meta(object).finalizers().iter() {
            *self.finalizers.entry(finalizer.to_owned()).or_default() += 1;
        }
    }

    /// Describes the remaining content in the namespace's conditions, and returns whether they have changed.
    pub fn set_conditions(&self, namespace: &mut Value) -> bool {
        let status = Namespace::of_mut(namespace).status_mut().or_insert();
        let before = status.conditions().raw().clone();
        for condition in self.conditions() {
            set_condition(status, condition);
        }
        *status.conditions().raw() != before
    }

    pub fn outcome(&self) -> Outcome {
        if self.is_empty() {
            return Ok(Action::Done);
        }

        let conditions = self.conditions();
        let problems = conditions
            .iter()
            .map(NamespaceCondition::of)
            .filter(|condition| condition.status() == "True");
        let cause = problems.map(NamespaceCondition::message).collect::<Vec<_>>().join("; ");

        if !self.failures.is_empty() {
            Err(ControllerError::Incomplete(cause))
        } else if self.resources.values().sum::<usize>() > POLLED_OBJECTS_MAX {
            Ok(Action::Wait(cause))
        } else {
            Ok(Action::Poll(cause))
        }
    }

    fn conditions(&self) -> Vec<Value> {
        let RemainingContent { resources, finalizers, failures, discovery_errors } = self;
        let resources: Vec<String> = resources
            .iter()
            .map(|(name, count)| format!("{name} has {count} resource instances"))
            .collect();

        let finalizers: Vec<String> = finalizers
            .iter()
            .map(|(name, count)| format!("{name} in {count} resource instances"))
            .collect();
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
                problem("SomeResourcesRemain", "Some resources are remaining", &resources),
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
    let mut cases = cases.to_vec();
    cases.sort_unstable();
    (!cases.is_empty()).then(|| (reason, format!("{summary}: {}", cases.join(", "))))
}

fn condition(kind: &str, (reason, message): (&str, &str), problem: Option<(&str, String)>) -> Value {
    match problem {
        Some((reason, message)) => {
            object!(NamespaceCondition { TYPE: kind, STATUS: "True", REASON: reason, MESSAGE: message })
        }
        None => object!(NamespaceCondition {
            TYPE: kind,
            STATUS: "False",
            REASON: reason,
            MESSAGE: message
        }),
    }
}
