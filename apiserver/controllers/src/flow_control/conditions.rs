//! Maintains the `Dangling` condition of FlowSchemas, which reports whether the referenced priority level is missing.

use std::collections::HashMap;
use std::time::Duration;

use kuorum_apiserver_core::loopback::{Client, LoopbackError};
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::api::flowcontrol_v1::{FlowSchema, FlowSchemaCondition, FlowSchemaStatus};
use kuorum_schema::api::meta_v1::ObjectMeta;
use kuorum_schema::{Value, object};
use tokio::time::Instant;

use super::{GROUP, SCHEMAS, VERSION, path};

/// The field manager that kube-apiserver uses, so that `managedFields` match.
const MANAGER: &str = "api-priority-and-fairness-config-consumer-v1";

/// Maximum writes to one schema per [`PERIOD`], so that servers that disagree do not overwrite each other in a tight
/// loop.
const WRITES_MAX: u32 = 6;
const PERIOD: Duration = Duration::from_secs(60);

/// Rate-limits condition writes per schema.
#[derive(Default)]
pub struct ConditionWriter {
    /// The start of the current period and the number of writes in it.
    written: HashMap<String, (Instant, u32)>,
}

/// The condition writes that are due.
pub struct PendingWrites {
    /// Schema names with their new conditions.
    pub schemas: Vec<(String, Value)>,
    /// When to retry the schemas that were rate-limited.
    pub retry_at: Option<Instant>,
}

impl ConditionWriter {
    /// Returns the writes for schemas whose condition is out of date. `level_exists` looks up a level, and `timestamp`
    /// formats the current time.
    pub fn due(
        &mut self,
        schemas: &[Value],
        level_exists: impl Fn(&str) -> bool,
        now: Instant,
        timestamp: impl Fn() -> String,
    ) -> PendingWrites {
        self.written.retain(|_, (since, _)| now.saturating_duration_since(*since) < PERIOD);
        let mut writes = PendingWrites { schemas: Vec::new(), retry_at: None };
        for schema in schemas {
            let level = FlowSchema::of(schema).spec().priority_level_configuration().name();
            let Some(condition) = desired_condition(schema, level, level_exists(level), &timestamp) else { continue };
            let name = object_meta(schema).name().to_owned();
            let (since, count) = self.written.entry(name.clone()).or_insert((now, 0));
            if *count >= WRITES_MAX {
                let at = *since + PERIOD;
                writes.retry_at = Some(writes.retry_at.map_or(at, |other| other.min(at)));
                continue;
            }
            *count += 1;
            writes.schemas.push((name, condition));
        }
        writes
    }
}

/// Returns the desired condition, or `None` if the schema already has it.
fn desired_condition(schema: &Value, level: &str, level_exists: bool, timestamp: impl Fn() -> String) -> Option<Value> {
    let prefix = format!("This FlowSchema references the PriorityLevelConfiguration object named {level:?}");
    let (status, reason, message) = match level_exists {
        true => ("False", "Found", format!("{prefix} and it exists")),
        false => ("True", "NotFound", format!("{prefix} but there is no such object")),
    };
    let current =
        FlowSchema::of(schema).status().conditions().iter().find(|condition| condition.r#type() == "Dangling");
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
        LAST_TRANSITION_TIME: timestamp(),
    }))
}

/// Applies a schema's `Dangling` condition without touching its other conditions.
pub async fn write(client: &Client, name: &str, condition: &Value) -> Result<(), LoopbackError> {
    let path = format!("{}&force=true", path(SCHEMAS, &format!("/{name}"), "/status", MANAGER));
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
        let now = Instant::now();
        let due = |object: &Value, found: bool| {
            ConditionWriter::default().due(std::slice::from_ref(object), |_| found, now, || "d".to_owned()).schemas
        };
        let other = json!({"type": "Checked", "status": "True"});
        let found = json!({
            "type": "Dangling", "status": "False", "reason": "Found", "lastTransitionTime": "d",
            "message": "This FlowSchema references the PriorityLevelConfiguration object named \"l\" and it exists",
        });
        assert_eq!(due(&schema(json!([other])), true), [("s".to_owned(), found.clone())]);
        let written = schema(json!([other, found]));
        assert!(due(&written, true).is_empty(), "an up-to-date condition is not rewritten");
        let (_, missing) = due(&written, false).remove(0);
        assert_eq!((&missing["status"], &missing["reason"]), (&json!("True"), &json!("NotFound")));
    }

    #[test]
    fn writes_are_rate_limited() {
        let mut conditions = ConditionWriter::default();
        let start = Instant::now();
        let mut due = |now| conditions.due(&[schema(json!([]))], |_| true, now, || "d".to_owned());
        for _ in 0..WRITES_MAX {
            assert_eq!(due(start).schemas.len(), 1);
        }
        let late = due(start + PERIOD / 2);
        assert_eq!((late.schemas.len(), late.retry_at), (0, Some(start + PERIOD)));
        assert_eq!(due(start + PERIOD).schemas.len(), 1);
    }
}
