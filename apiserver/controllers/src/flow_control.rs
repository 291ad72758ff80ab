//! The API Priority and Fairness controller. It maintains the bootstrap objects, loads FlowSchemas and
//! PriorityLevelConfigurations into the fairness engine, sets each schema's `Dangling` condition and rebalances seats
//! between levels.
//!
//! It runs on every front-end without leader election. All front-ends read the same objects and compute the same
//! writes, so one that loses a race has nothing left to do.

mod conditions;
mod objects;

use std::sync::Arc;
use std::time::Duration;

use kuorum_apiserver_core::app::App;
use kuorum_apiserver_core::clock;
use kuorum_apiserver_core::loopback::{Client, LoopbackError};
use kuorum_cache::{Object, Observer, Resource};
use kuorum_fairness::spec::{FlowSchema, PriorityLevel};
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::Value;
use tokio::sync::Notify;
use tokio::time::{Instant, MissedTickBehavior, interval};

use conditions::ConditionWriter;

const GROUP: &str = "flowcontrol.apiserver.k8s.io";
const VERSION: &str = "v1";
const SCHEMAS: &str = "flowschemas";
const LEVELS: &str = "prioritylevelconfigurations";

/// The delay before a failed write is retried.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Returns an object's API path, with the field manager as a query parameter.
fn path(plural: &str, name: &str, subresource: &str, manager: &str) -> String {
    format!("/apis/{GROUP}/{VERSION}/{plural}{name}{subresource}?fieldManager={manager}")
}

/// Wakes the controller when any object changes.
struct ChangeNotifier(Arc<Notify>);

impl Observer for ChangeNotifier {
    fn replaced(&self, _: &[Arc<Object>]) {
        self.0.notify_one();
    }

    fn changed(&self, _: Option<&Arc<Object>>, _: Option<&Arc<Object>>) {
        self.0.notify_one();
    }
}

/// Runs until the front-end drains.
pub async fn run(app: Arc<App>) {
    let (schemas, levels) =
        match (app.resource_named(GROUP, VERSION, SCHEMAS), app.resource_named(GROUP, VERSION, LEVELS)) {
            (Ok((_, schemas)), Ok((_, levels))) => (schemas, levels),
            (Err(error), _) | (_, Err(error)) => {
                return tracing::error!(%error, "failed to watch flow control objects; FlowSchemas have no effect");
            }
        };
    let client = Client::new(app.clone());
    let changed = Arc::new(Notify::new());
    schemas.add_event_handler(Arc::new(ChangeNotifier(changed.clone())));
    levels.add_event_handler(Arc::new(ChangeNotifier(changed.clone())));
    let mut conditions = ConditionWriter::default();
    let mut adjust = interval(Duration::from_nanos(kuorum_fairness::ADJUSTMENT_PERIOD));
    adjust.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let retry = sync(&app, &client, &schemas, &levels, &mut conditions).await;
        let retry_timer = async {
            match retry {
                Some(at) => tokio::time::sleep_until(at).await,
                None => std::future::pending().await,
            }
        };
        tokio::pin!(retry_timer);
        loop {
            tokio::select! {
                () = changed.notified() => break,
                () = &mut retry_timer => break,
                _ = adjust.tick() => {
                    if let Some(fairness) = app.overload.fairness() {
                        fairness.engine.adjust(fairness.now());
                    }
                }
                () = app.drain.cancelled() => return,
            }
        }
    }
}

/// Runs one sync. Returns when to sync again even if nothing changes.
async fn sync(
    app: &App,
    client: &Client,
    schemas: &Resource,
    levels: &Resource,
    conditions: &mut ConditionWriter,
) -> Option<Instant> {
    let schemas = list(schemas);
    let levels = list(levels);
    let mut retry = None;
    if let Some(fairness) = app.overload.fairness() {
        let usable = parse_all(&levels, "PriorityLevelConfiguration", PriorityLevel::from_json);
        let level_exists = |name: &str| usable.iter().any(|level| level.name == name);
        let writes = conditions.due(&schemas, level_exists, Instant::now(), clock::now);
        retry = writes.retry_at;
        let parsed = parse_all(&schemas, "FlowSchema", FlowSchema::from_json);
        fairness.engine.configure(fairness.now(), usable, parsed);
        let written = futures_util::future::join_all(
            writes.schemas.iter().map(|(name, condition)| conditions::write(client, name, condition)),
        );
        for result in written.await {
            handle_write_result(result, &mut retry);
        }
    }
    for (plural, desired, current) in [
        (LEVELS, kuorum_fairness::bootstrap::priority_levels(), &levels),
        (SCHEMAS, kuorum_fairness::bootstrap::flow_schemas(), &schemas),
    ] {
        let results = objects::ensure(client, plural, desired, current).await;
        results.into_iter().for_each(|result| handle_write_result(result, &mut retry));
    }
    retry
}

/// Schedules a retry for a failed write. A lost race needs none, because the competing write triggers another sync.
fn handle_write_result(result: Result<(), LoopbackError>, retry: &mut Option<Instant>) {
    let Err(error) = result else { return };
    if matches!(error.code, 404 | 409) {
        return tracing::debug!(%error, "flow control object was modified concurrently");
    }
    tracing::warn!(%error, "flow control objects could not be updated; retrying");
    let soon = Instant::now() + RETRY_INTERVAL;
    *retry = Some(retry.map_or(soon, |at| at.min(soon)));
}

fn list(resource: &Resource) -> Vec<Value> {
    resource.snapshot().iter().map(|object| object.value()).collect()
}

/// Parses the objects, skipping invalid ones. Validation normally prevents those from being stored.
fn parse_all<T>(objects: &[Value], kind: &str, from_json: fn(&Value) -> Result<T, String>) -> Vec<T> {
    let parsed = objects.iter().filter_map(|object| {
        let name = object_meta(object).name();
        from_json(object)
            .inspect_err(|reason| tracing::warn!(kind, name, reason, "invalid flow control object; ignoring it"))
            .ok()
    });
    parsed.collect()
}
