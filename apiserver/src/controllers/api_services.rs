//! APIServices of the group versions that are served here.
//!
//! Every front-end does this, as kube-apiserver does. Those of built-in groups are made at the start, and stay away if
//! somebody deletes them; those of custom resources come and go with their definitions.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use kuorum_cache::Resource;
use kuorum_kinds::custom::{GROUP_PRIORITY, VERSION_PRIORITY};
use kuorum_kinds::value::{get, items, set, text};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::queue::Queue;
use crate::app::App;
use crate::clock::now;
use crate::custom;
use crate::loopback::{Client, Refused};
use crate::request::query::segment;
use crate::status::ApiError;

const PATH: &str = "/apis/apiregistration.k8s.io/v1/apiservices";
/// Says that the server keeps an object: always (`true`), or from the next start on (`onstart`).
const MANAGED: &str = "kube-aggregator.kubernetes.io/automanaged";
/// After a failure, how long until the next try.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);

/// Why the objects are not as they should be yet.
#[derive(Debug, thiserror::Error)]
enum SyncError {
    #[error(transparent)]
    Refused(#[from] Refused),
    #[error(transparent)]
    Api(#[from] ApiError),
}

/// Makes those of the built-in groups, where they are absent.
pub async fn ensure_built_in(app: &App, client: &Client) -> Result<(), Refused> {
    let served = app.kinds.load_full();
    let Ok((_, existing)) = app.resource_named("apiregistration.k8s.io", "v1", "apiservices") else { return Ok(()) };
    let built_in = served.registry.groups().iter().filter(|group| !group.custom);
    // The aggregator's own group needs no word of itself.
    for group in built_in.filter(|group| group.name != "apiregistration.k8s.io") {
        let is_missing = |version: &str| existing.get("", &format!("{version}.{}", group.name)).is_none();
        for version in group.versions.iter().filter(|version| is_missing(&version.version)) {
            create(client, "onstart", (&group.name, &version.version), (group.priority, version.priority)).await?;
        }
    }
    Ok(())
}

/// Creates the APIService of a group version that is served here, if there is none. `priorities`: of the group and of
/// the version in it.
async fn create(
    client: &Client,
    managed: &str,
    (group, version): (&str, &str),
    priorities: (i32, i32),
) -> Result<(), Refused> {
    let mut spec = json!({"version": version, "groupPriorityMinimum": priorities.0, "versionPriority": priorities.1});
    if !group.is_empty() {
        set(&mut spec, "group", group);
    }
    let object = json!({
        "apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService",
        "metadata": {"name": format!("{version}.{group}"), "labels": {MANAGED: managed}}, "spec": spec,
    });
    match client.post(PATH, &object).await {
        Err(refused) if refused.code != 409 => Err(refused),
        _ => Ok(()),
    }
}

/// Runs until the drain.
pub async fn run(app: Arc<App>) {
    let queue = Arc::new(Queue::default());
    let _open = queue.open();

    let Ok((_, services)) = app.resource_named("apiregistration.k8s.io", "v1", "apiservices") else { return };
    queue.follow(&services, |before, after| after.or(before).map(|service| service.name().to_owned()));
    let all = ApiServices { app: &app, client: Client::new(app.clone()), services };
    let mut served = app.definitions.served();
    served.mark_changed();
    let mut known = BTreeSet::new();
    loop {
        let name = tokio::select! {
            name = queue.next() => name,
            _ = served.changed() => {
                // Those of custom resources come and go with their definitions.
                let now = custom_versions(&app);
                now.symmetric_difference(&known).for_each(|name| queue.add(name));
                known = now;
                continue;
            }
            () = app.drain.cancelled() => return,
        };
        if let Err(error) = all.look_at(&name).await {
            tracing::debug!(api_service = name, %error, "an APIService is not up to date yet; trying again");
            queue.add_later(name, RETRY_INTERVAL);
        }
    }
}

/// The names of the APIServices that custom resources have: `v1.example.com`.
fn custom_versions(app: &App) -> BTreeSet<String> {
    let served = app.kinds.load();
    let kinds = served.registry.iter().filter(|kind| kind.custom.is_some());
    kinds.map(|kind| format!("{}.{}", kind.row.version, kind.row.group)).collect()
}

struct ApiServices<'a> {
    app: &'a Arc<App>,
    client: Client,
    services: Resource,
}

impl ApiServices<'_> {
    /// Makes an APIService what it should be.
    async fn look_at(&self, name: &str) -> Result<(), SyncError> {
        let Some(object) = self.services.get("", name) else {
            if let Some(version) = name.split_once('.').filter(|_| self.is_custom(name)) {
                create(&self.client, "true", (version.1, version.0), (GROUP_PRIORITY, VERSION_PRIORITY)).await?;
            }
            return Ok(());
        };
        let service = object.value();
        let path = format!("{PATH}/{}", segment(name));
        let managed = get(&service, "metadata.labels").get(MANAGED).and_then(Value::as_str);
        if managed == Some("true") && !self.is_custom(name) {
            // What another front-end has made an APIService for is known here, too, from now on.
            custom::catch_up(self.app, Instant::now() + CATCH_UP_TIMEOUT).await?;
            if !self.is_custom(name) {
                return match self.client.delete(&path).await {
                    Err(refused) if refused.code != 404 => Err(refused.into()),
                    _ => Ok(()),
                };
            }
        }
        if !get(&service, "spec.service").is_object() {
            let message = "Local APIServices are always available".to_owned();
            report(&self.client, service, Availability { status: "True", reason: "Local", message }).await?;
        }
        Ok(())
    }

    /// Whether custom resources are served under this name.
    fn is_custom(&self, name: &str) -> bool {
        let Some((version, group)) = name.split_once('.') else { return false };
        let served = self.app.kinds.load();
        let group = served.registry.group(group);
        group.is_some_and(|group| group.of_version(version).any(|kind| kind.custom.is_some()))
    }
}

/// Writes the condition `Available` of an APIService, if it has changed.
pub async fn report(client: &Client, mut service: Value, availability: Availability) -> Result<(), Refused> {
    let Availability { status, reason, message } = availability;
    let known = items(&service, "status.conditions").iter().find(|c| text(c, "type") == "Available");
    let same = |key: &str, value: &str| known.is_some_and(|known| text(known, key) == value);
    if same("status", status) && same("reason", reason) && same("message", &message) {
        return Ok(());
    }
    let since = match known {
        Some(known) if same("status", status) => text(known, "lastTransitionTime").to_owned(),
        _ => now(),
    };
    let condition = json!({"type": "Available", "status": status, "reason": reason, "message": message,
        "lastTransitionTime": since});
    let others = items(&service, "status.conditions").iter().filter(|c| text(c, "type") != "Available").cloned();
    service["status"] = json!({"conditions": others.chain([condition]).collect::<Vec<Value>>()});
    client.put(&format!("{PATH}/{}/status", segment(text(&service, "metadata.name"))), &service).await.map(drop)
}

/// What the condition `Available` says.
#[derive(Clone)]
pub struct Availability {
    status: &'static str,
    pub reason: &'static str,
    message: String,
}

impl Availability {
    pub fn passed() -> Self {
        Availability { status: "True", reason: "Passed", message: "all checks passed".to_owned() }
    }

    pub fn no(reason: &'static str, message: String) -> Self {
        Availability { status: "False", reason, message }
    }
}
