//! The ClusterRole aggregation controller fills each aggregated ClusterRole with the rules of the roles that it
//! selects.
//!
//! Without it, the `admin`, `edit` and `view` roles are empty.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use kuorum_apiserver_http::request::query::escape_segment;
use kuorum_apiserver_state::loopback::Client;
use kuorum_apiserver_state::objects::omit_empty;
use kuorum_auth::authz::rbac::GROUP;
use kuorum_cache::{Object, Resource};
use kuorum_kinds::equality;
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::api::meta_v1::ObjectMeta;
use kuorum_schema::api::rbac_v1::{ClusterRole, PolicyRule};
use kuorum_schema::selector::Selector;
use kuorum_schema::{Value, object};
use parking_lot::Mutex;

use crate::ControllerError;
use crate::context::{Built, Context};
use crate::runtime::{Action, Change, Controller, Outcome, Queue, Runner};

/// The service account and the field manager that kube-controller-manager uses.
const NAME: &str = "clusterrole-aggregation-controller";

/// The selectors of each aggregated role, as of its last reconciliation.
type Selectors = Mutex<BTreeMap<String, Arc<[Selector]>>>;

struct Aggregator {
    client: Client,
    roles: Resource,
    selectors: Arc<Selectors>,
}

pub fn build(context: &Context) -> Built {
    let roles = context.resource(GROUP, "clusterroles")?;
    let selectors = Arc::<Selectors>::default();

    let queue = Queue::new("ClusterRoleAggregator");
    let known = selectors.clone();
    queue.watch(&roles, move |change| affected_roles(&known, change));

    Ok(vec![Runner::new(queue, Aggregator { client: context.client(NAME), roles, selectors })])
}

/// Returns the role that has changed, and those that select or have selected it.
fn affected_roles(known: &Selectors, change: Change<'_>) -> Vec<String> {
    let known = known.lock();
    let selecting = known
        .iter()
        .filter(|(_, selectors)| change.versions().any(|role| is_selected(selectors, role)));
    selecting.map(|(name, _)| name.clone()).chain(change.key()).collect()
}

impl Controller for Aggregator {
    /// Upstream: `syncClusterRole`.
    async fn reconcile(&self, name: &str) -> Outcome {
        let role = self.roles.view()?.get("", name).map(|role| role.value());
        let Some(role) = role.filter(|role| ClusterRole::of(role).aggregation_rule().is_object()) else {
            self.selectors.lock().remove(name);
            return Ok(Action::Done);
        };

        // The watch gets the selectors before the roles are read, so that it misses no change.
        let selectors = selectors_of(&role)?;
        self.selectors.lock().insert(name.to_owned(), selectors.clone());

        let snapshot = self.roles.view()?.snapshot();
        let others: Vec<Value> = snapshot
            .iter()
            .filter(|other| other.name() != name && is_selected(&selectors, other))
            .map(|other| other.value())
            .collect();
        let rules = aggregated_rules(&selectors, &others);

        if !same_rules(ClusterRole::of(&role).rules().as_slice(), &rules) {
            self.write(role, rules).await?;
        }
        Ok(Action::Done)
    }
}

impl Aggregator {
    /// If nothing is selected, an apply removes only the rules that the controller has written, and leaves a user's.
    async fn write(&self, mut role: Value, rules: Vec<Value>) -> Result<(), ControllerError> {
        let meta = object_meta(&role);
        let path = format!("/apis/{GROUP}/v1/clusterroles/{}?fieldManager={NAME}", escape_segment(meta.name()));

        // Releases up to 0.4 wrote the rules with an update, so that an apply would leave their permissions in force.
        let was_updated = meta
            .managed_fields()
            .iter()
            .any(|entry| entry.manager() == NAME && entry.operation() == "Update");
        if rules.is_empty() && was_updated {
            ClusterRole::of_mut(&mut role).rules_mut().remove();
            self.client.put(&path, &role).await?;
            return Ok(());
        }

        let mut applied = object!(ClusterRole {
            API_VERSION: format!("{GROUP}/v1"),
            KIND: "ClusterRole",
            METADATA: ObjectMeta {
                NAME: meta.name(),
                UID: meta.uid(),
                RESOURCE_VERSION: meta.resource_version()
            },
        });
        if !rules.is_empty() {
            ClusterRole::of_mut(&mut applied).rules_mut().set(rules);
        }

        self.client.apply(&format!("{path}&force=true"), &applied).await?;
        Ok(())
    }
}

fn selectors_of(role: &Value) -> Result<Arc<[Selector]>, ControllerError> {
    let selectors = ClusterRole::of(role).aggregation_rule().cluster_role_selectors().iter();
    let parsed: Result<_, _> = selectors.map(|selector| Selector::from_label_selector(selector)).collect();
    parsed.map_err(|error| ControllerError::Incomplete(format!("invalid selector: {error}")))
}

/// Decodes nothing, because few of a cluster's roles are selected.
fn is_selected(selectors: &[Selector], role: &Object) -> bool {
    selectors.iter().any(|selector| selector.matches(&role.labels()))
}

fn selects(selector: &Selector, role: &Value) -> bool {
    selector.matches(object_meta(role).labels().raw())
}

/// Returns the rules of the selected roles without duplicates, in the order of the selectors and then of the roles.
fn aggregated_rules(selectors: &[Selector], roles: &[Value]) -> Vec<Value> {
    let selected = selectors
        .iter()
        .flat_map(|selector| roles.iter().filter(|role| selects(selector, role)));
    let rules = selected.flat_map(|role| ClusterRole::of(role).rules().as_slice());

    let mut seen = HashSet::new();
    rules.filter(|rule| seen.insert(omit_empty((*rule).clone()))).cloned().collect()
}

fn same_rules(a: &[Value], b: &[Value]) -> bool {
    a.len() == b.len()
        && a.iter()
            .zip(b)
            .all(|(x, y)| equality::equal(PolicyRule::of(x), PolicyRule::of(y)))
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;

    fn role(name: &str, labels: Value, resources: &[&str]) -> Value {
        let rules: Vec<Value> = resources
            .iter()
            .map(|r| json!({"verbs": ["get"], "apiGroups": [""], "resources": [r]}))
            .collect();
        json!({"metadata": {"name": name, "labels": labels}, "rules": rules})
    }

    #[test]
    fn rules_follow_the_order_of_the_selectors_without_duplicates() {
        let selectors = json!([{"matchLabels": {"first": "true"}}, {"matchLabels": {"second": "true"}}]);
        let selectors = selectors_of(&json!({"aggregationRule": {"clusterRoleSelectors": selectors}})).unwrap();
        let roles = [
            role("a", json!({"second": "true"}), &["nodes", "pods"]),
            role("b", json!({"first": "true"}), &["pods"]),
            role("c", json!({}), &["secrets"]),
        ];

        let expected = role("", json!({}), &["pods", "nodes"]);
        assert_eq!(Value::from(aggregated_rules(&selectors, &roles)), expected["rules"]);
    }
}
