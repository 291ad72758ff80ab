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

use kuorum_apiserver_http::request::query::escape_segment;
use kuorum_apiserver_state::app::App;
use kuorum_apiserver_state::clock;
use kuorum_apiserver_state::loopback::Client;
use kuorum_cache::{Namespaces, NotLoaded, Resource};
use kuorum_fairness::bootstrap::{self, BootstrapObject};
use kuorum_fairness::spec::{FlowSchema, PriorityLevel};
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::Value;
use kuorum_schema::value::name::SPEC;
use parking_lot::Mutex;
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::runtime::{Action, Change, Controller, Outcome, Queue, Runner};
use crate::{ControllerError, caches};
use conditions::WriteLimiter;

const GROUP: &str = "flowcontrol.apiserver.k8s.io";
const VERSION: &str = "v1";
const SCHEMAS: &str = "flowschemas";
const LEVELS: &str = "prioritylevelconfigurations";

/// The key that loads all objects into the engine. It writes nothing, so no webhook can delay it. The other keys are
/// `<plural>/<name>`.
const CONFIGURATION: &str = "configuration";

fn collection_path(plural: &str) -> String {
    format!("/apis/{GROUP}/{VERSION}/{plural}")
}

fn object_path(plural: &str, name: &str) -> String {
    format!("{}/{}", collection_path(plural), escape_segment(name))
}

struct FlowController {
    app: Arc<App>,
    client: Client,
    queue: Queue,
    schemas: Resource,
    levels: Resource,
    condition_writes: Mutex<WriteLimiter>,
}

/// Runs until the front-end drains.
pub async fn run(app: Arc<App>) {
    let (Ok((_, schemas)), Ok((_, levels))) =
        (app.resource_named(GROUP, VERSION, SCHEMAS), app.resource_named(GROUP, VERSION, LEVELS))
    else {
        return tracing::error!("failed to watch flow control objects; FlowSchemas have no effect");
    };

    let queue = Queue::new("priority_and_fairness_config_queue");
    for (plural, resource) in [(LEVELS, &levels), (SCHEMAS, &schemas)] {
        queue.watch(resource, |change| changes_spec(change).then(|| CONFIGURATION.to_owned()));
        queue.watch(resource, move |change| Some(format!("{plural}/{}", change.key()?)));
    }
    let all_schemas = schemas.clone();
    queue.watch(&levels, move |change| match change.key() {
        Some(level) if changes_spec(change) => schemas_of(&all_schemas, &level),
        _ => Vec::new(),
    });

    let controller = FlowController {
        app: app.clone(),
        client: Client::new(app.clone()),
        queue: queue.clone(),
        schemas,
        levels,
        condition_writes: Mutex::default(),
    };
    Runner::new(queue, controller).run(&app).await;
}

/// Loading the configuration reads all objects, and a change of a status or of labels does not need it.
fn changes_spec(change: Change<'_>) -> bool {
    match change {
        Change { before: Some(before), after: Some(after) } => before.value()[SPEC] != after.value()[SPEC],
        _ => true,
    }
}

/// Returns the keys of the schemas that reference a priority level.
fn schemas_of(schemas: &Resource, level: &str) -> Vec<String> {
    let all = caches::objects_to_queue(schemas, Namespaces::All).map(|schema| schema.value());
    let referencing = all.filter(|schema| conditions::level_of(schema) == level);
    referencing
        .map(|schema| format!("{SCHEMAS}/{}", object_meta(&schema).name()))
        .collect()
}

impl Controller for FlowController {
    async fn reconcile(&self, key: &str) -> Outcome {
        let Some((plural, name)) = key.split_once('/') else {
            self.configure()?;
            return Ok(Action::Done);
        };

        self.ensure(plural, name).await?;
        if plural == SCHEMAS {
            self.update_condition(name).await
        } else {
            Ok(Action::Done)
        }
    }

    async fn start(&self, queue: &Queue) {
        queue.add(CONFIGURATION);
    }

    async fn follow(&self, _: &Queue) {
        let Some(fairness) = self.app.overload.fairness() else { return };
        let mut ticks = interval(Duration::from_nanos(kuorum_fairness::ADJUSTMENT_PERIOD));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            fairness.engine.adjust(fairness.now());
        }
    }
}

impl FlowController {
    fn resource(&self, plural: &str) -> &Resource {
        if plural == SCHEMAS { &self.schemas } else { &self.levels }
    }

    /// Loads the objects into the engine, and queues the bootstrap objects that are missing.
    fn configure(&self) -> Result<(), NotLoaded> {
        if let Some(fairness) = self.app.overload.fairness() {
            let levels = parse_all(&list(&self.levels)?, "PriorityLevelConfiguration", PriorityLevel::from_json);
            let schemas = parse_all(&list(&self.schemas)?, "FlowSchema", FlowSchema::from_json);
            fairness.engine.configure(fairness.now(), levels, schemas);
        }

        for plural in [LEVELS, SCHEMAS] {
            let names = bootstrap_objects(plural).iter().map(|object| object.name);
            let existing = self.resource(plural).view()?;
            for missing in names.filter(|name| existing.get("", name).is_none()) {
                self.queue.add_unless_stuck(&format!("{plural}/{missing}"));
            }
        }
        Ok(())
    }

    async fn ensure(&self, plural: &str, name: &str) -> Result<(), ControllerError> {
        let desired = bootstrap_objects(plural).iter().find(|object| object.name == name);
        let current = self.resource(plural).view()?.get("", name).map(|object| object.value());
        Ok(objects::ensure(&self.client, plural, desired, current).await?)
    }

    async fn update_condition(&self, name: &str) -> Outcome {
        if self.app.overload.fairness().is_none() {
            return Ok(Action::Done);
        }
        let Some(schema) = self.schemas.view()?.get("", name).map(|schema| schema.value()) else {
            return Ok(Action::Done);
        };

        let level = self.levels.view()?.get("", conditions::level_of(&schema));
        let level_exists = level.is_some_and(|level| PriorityLevel::from_json(&level.value()).is_ok());
        let Some(condition) = conditions::desired(&schema, level_exists, &clock::now()) else {
            return Ok(Action::Done);
        };

        if let Some(delay) = self.condition_writes.lock().delay(name, Instant::now()) {
            return Ok(Action::RecheckAfter(delay));
        }

        // As in kube-apiserver, a client that sees the condition can rely on the schema being in effect.
        self.configure()?;
        conditions::write(&self.client, name, &condition).await?;
        self.condition_writes.lock().record(name, Instant::now());
        Ok(Action::Done)
    }
}

fn bootstrap_objects(plural: &str) -> &'static [BootstrapObject] {
    if plural == SCHEMAS {
        bootstrap::flow_schemas()
    } else {
        bootstrap::priority_levels()
    }
}

fn list(resource: &Resource) -> Result<Vec<Value>, NotLoaded> {
    Ok(caches::objects_in(resource, Namespaces::All)?
        .map(|object| object.value())
        .collect())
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
