//! The ClusterRole aggregation controller fills each aggregated ClusterRole with the rules of the roles that it
//! selects.
//!
//! Without it, the `admin`, `edit` and `view` roles are empty.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use kuorum_apiserver_core::app::App;
use kuorum_apiserver_core::loopback::{Client, LoopbackError};
use kuorum_apiserver_core::objects::omit_empty;
use kuorum_apiserver_core::request::query::escape_segment;
use kuorum_apiserver_core::status::ApiError;
use kuorum_auth::authz::rbac::GROUP;
use kuorum_cache::{Object, Resource};
use kuorum_kinds::equality;
use kuorum_kinds::metadata::{object_meta, object_meta_mut};
use kuorum_schema::Value;
use kuorum_schema::api::rbac_v1::{ClusterRole, PolicyRule};
use kuorum_schema::selector::Selector;

use super::Controller;
use super::queue::Queue;

/// The delay before a failed sync is retried.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The field manager that kube-controller-manager uses.
const FIELD_MANAGER: &str = "clusterrole-aggregation-controller";

/// The only queue key. Any change resyncs all roles, because one role can be aggregated into many.
const ALL: &str = "*";

pub struct ClusterRoleAggregationController {
    client: Client,
    roles: Resource,
    queue: Arc<Queue>,
}

impl Controller for ClusterRoleAggregationController {
    fn run(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.work())
    }
}

impl ClusterRoleAggregationController {
    /// Creates the controller and subscribes it to ClusterRoles.
    pub fn new(app: Arc<App>) -> Result<Self, ApiError> {
        let (_, roles) = app.resource_named(GROUP, "v1", "clusterroles")?;
        let queue = Arc::new(Queue::new("ClusterRoleAggregator"));
        queue.follow(&roles, |_: Option<&Object>, _: Option<&Object>| Some(ALL.to_owned()));
        Ok(ClusterRoleAggregationController {
            client: Client::for_controller(app, "clusterrole-aggregation-controller"),
            roles,
            queue,
        })
    }

    async fn work(&self) {
        let _open = self.queue.open();
        self.queue.add(ALL);
        loop {
            self.queue.next().await;
            let all: Vec<Value> = self.roles.snapshot().iter().map(|role| role.value()).collect();
            for mut role in outdated_roles(&all) {
                if let Err(error) = update_role(&self.client, &mut role).await {
                    tracing::debug!(%error, "failed to update aggregated ClusterRole; retrying");
                    self.queue.add_after(ALL.to_owned(), RETRY_INTERVAL);
                }
            }
        }
    }
}

async fn update_role(client: &Client, role: &mut Value) -> Result<(), LoopbackError> {
    let name = escape_segment(object_meta(role).name());
    let path = format!("/apis/{GROUP}/v1/clusterroles/{name}?fieldManager={FIELD_MANAGER}");
    object_meta_mut(role).managed_fields_mut().remove();
    client.put(&path, role).await.map(drop)
}

/// Returns the aggregated roles whose rules are out of date, with their rules updated.
fn outdated_roles(all: &[Value]) -> Vec<Value> {
    let aggregating = all.iter().filter(|role| ClusterRole::of(role).aggregation_rule().is_object());
    let changed = |role: &Value| {
        let rules = aggregated_rules(role, all);
        (!same_rules(ClusterRole::of(role).rules().as_slice(), &rules)).then(|| {
            let mut role = role.clone();
            ClusterRole::of_mut(&mut role).rules_mut().set(rules);
            role
        })
    };
    aggregating.filter_map(changed).collect()
}

/// Returns the deduplicated rules of the selected roles, in order of role name.
fn aggregated_rules(role: &Value, all: &[Value]) -> Vec<Value> {
    let mut rules: Vec<Value> = Vec::new();
    let mut seen = HashSet::new();
    for selector in ClusterRole::of(role).aggregation_rule().cluster_role_selectors() {
        let Ok(selector) = Selector::from_label_selector(selector) else { continue };
        let selects = |other: &&Value| selector.matches(object_meta(other).labels().raw());
        let is_self = |other: &&Value| object_meta(other).name() == object_meta(role).name();
        for other in all.iter().filter(|other| !is_self(other)).filter(selects) {
            for rule in ClusterRole::of(other).rules().as_slice() {
                if seen.insert(omit_empty(rule.clone())) {
                    rules.push(rule.clone());
                }
            }
        }
    }
    rules
}

fn same_rules(a: &[Value], b: &[Value]) -> bool {
    a.len() == b.len() && a.iter().zip(b).all(|(x, y)| equality::equal(PolicyRule::of(x), PolicyRule::of(y)))
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;

    fn role(name: &str, labels: Value, resources: &[&str]) -> Value {
        let rules: Vec<Value> =
            resources.iter().map(|r| json!({"verbs": ["get"], "apiGroups": [""], "resources": [r]})).collect();
        json!({"metadata": {"name": name, "labels": labels}, "rules": rules})
    }

    #[test]
    fn rules_are_aggregated_transitively() {
        let mut view = role("view", json!({"to-edit": "true"}), &[]);
        view["aggregationRule"] = json!({"clusterRoleSelectors": [{"matchLabels": {"to-view": "true"}}]});
        let mut edit = role("edit", json!({"to-edit": "true"}), &["stale"]);
        edit["aggregationRule"] = json!({"clusterRoleSelectors": [{"matchLabels": {"to-edit": "true"}}]});
        let mut all = vec![
            role("a", json!({"to-view": "true"}), &["pods", "nodes"]),
            role("b", json!({"to-view": "true", "to-edit": "true"}), &["pods"]),
            role("c", json!({}), &["secrets"]),
            edit,
            view,
        ];
        let resources = |role: &Value| -> Vec<String> {
            role["rules"]
                .as_array()
                .map_or(&[][..], Vec::as_slice)
                .iter()
                .map(|r| r["resources"][0].as_str().unwrap().to_owned())
                .collect()
        };
        // Iterate until the rules converge.
        for _ in 0..3 {
            for changed in outdated_roles(&all) {
                let index = all.iter().position(|r| r["metadata"]["name"] == changed["metadata"]["name"]).unwrap();
                all[index] = changed;
            }
        }
        assert_eq!(resources(&all[4]), ["pods", "nodes"]);
        assert_eq!(resources(&all[3]), ["pods", "nodes"], "its own rules and the stale one are gone");
        assert!(outdated_roles(&all).is_empty());
    }
}
