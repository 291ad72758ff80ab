//! Maintains the `Dangling` condition of FlowSchemas, which reports whether the referenced priority level is missing.

use std::collections::HashMap;
use std::time::Duration;

use kuorum_apiserver_state::loopback::{Client, LoopbackError};
use kuorum_schema::api::flowcontrol_v1::{FlowSchema, FlowSchemaCondition, FlowSchemaStatus};
use kuorum_schema::api::meta_v1::ObjectMeta;
use kuorum_schema::{Value, object};
use tokio::time::Instant;

use super::{GROUP, SCHEMAS, VERSION, object_path};

/// The field manager that kube-apiserver uses, so that `managedFields` match.
const MANAGER: &str = "api-priority-and-fairness-config-consumer-v1";

/// Maximum writes to one schema per [`PERIOD`], so that servers that disagree do not overwrite each other in a tight
/// loop.
const WRITES_MAX: u32 = 6;
const PERIOD: Duration = Duration::from_secs(60);

/// Rate-limits condition writes per schema.
#[derive(Default)]
pub struct WriteLimiter(HashMap<String, Period>);

struct Period {
    ends: Instant,
    writes: u32,
}

impl WriteLimiter {
    /// Returns how long the next write to a schema must wait, if at all.
    pub fn delay(&mut self, name: &str, now: Instant) -> Option<Duration> {
        self.0.retain(|_, period| now < period.ends);
        self.0
            .get(name)
            .filter(|period| period.writes >= WRITES_MAX)
            .map(|period| period.ends - now)
    }

    pub fn record(&mut self, name: &str, now: Instant) {
        self.0
            .entry(name.to_owned())
            .or_insert(Period { ends: now + PERIOD, writes: 0 })
            .writes += 1;
    }
}

/// Returns the name of the priority level that a schema references.
pub fn level_of(schema: &Value) -> &str {
    FlowSchema::of(schema).spec().priority_level_configuration().name()
}

/// Returns the desired condition, or `None` if the schema already has it.
pub fn desired(schema: &Value, level_exists: bool, now: &str) -> Option<Value> {
    let level = level_of(schema);
    let prefix = format!("This FlowSchema references the PriorityLevelConfiguration object named {level:?}");
    let (status, reason, message) = match level_exists {
        true => ("False", "Found", format!("{prefix} and it exists")),
        false => ("True", "NotFound", format!("{prefix} but there is no such object")),
    };

    let current = FlowSchema::of(schema)
        .status()
        .conditions()
        .iter()
        .find(|condition| condition.r#type() == "Dangling");
    if let Some(current) = current
        && (current.status(), current.reason(), current.message()) == (status, reason, message.as_str())
    {
        return None;
    }

    Some(object!(FlowSchemaCondition {
        TYPE: "Dangling",
        STATUS: status,
        REASON: reason,
        MESSAGE: message,
        LAST_TRANSITION_TIME: now,
    }))
}

/// Applies a schema's `Dangling` condition without touching its other conditions.
pub async fn write(client: &Client, name: &str, condition: &Value) -> Result<(), LoopbackError> {
    let path = format!("{}/status?fieldManager={MANAGER}&force=true", object_path(SCHEMAS, name));
    let configuration = object!(FlowSchema {
        API_VERSION: format!("{GROUP}/{VERSION}"),
        KIND: "FlowSchema",
        METADATA: ObjectMeta { NAME: name },
        STATUS: FlowSchemaStatus { CONDITIONS: [condition] },
    });
    client.apply(&path, &configuration).await.map(drop)
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;

    fn schema(conditions: Value) -> Value {
        json!({
            "metadata": {"name": "s"}, "spec": {"priorityLevelConfiguration": {"name": "l"}},
            "status": {"conditions": conditions},
        })
    }

    #[test]
    fn condition_reports_whether_the_level_exists() {
        let other = json!({"type": "Checked", "status": "True"});
        let found = json!({
            "type": "Dangling", "status": "False", "reason": "Found", "lastTransitionTime": "d",
            "message": "This FlowSchema references the PriorityLevelConfiguration object named \"l\" and it exists",
        });
        assert_eq!(desired(&schema(json!([other])), true, "d"), Some(found.clone()));

        let written = schema(json!([other, found]));
        assert_eq!(desired(&written, true, "d"), None, "an up-to-date condition is not rewritten");

        let missing = desired(&written, false, "d").unwrap();
        assert_eq!((&missing["status"], &missing["reason"]), (&json!("True"), &json!("NotFound")));
    }

    #[test]
    fn writes_are_rate_limited() {
        let mut limiter = WriteLimiter::default();
        let start = Instant::now();
        for _ in 0..WRITES_MAX {
            assert_eq!(limiter.delay("s", start), None);
            limiter.record("s", start);
        }

        assert_eq!(limiter.delay("s", start + PERIOD / 2), Some(PERIOD / 2));
        assert_eq!(limiter.delay("other", start + PERIOD / 2), None);
        assert_eq!(limiter.delay("s", start + PERIOD), None);
    }
}
