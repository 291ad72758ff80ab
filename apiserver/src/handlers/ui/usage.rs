//! The top of `kuorum ctl usage` for the status page. It names no objects, since a viewer may not be allowed to list
//! them.

use kuorum_cache::{Cache, UsageRow};
use kuorum_schema::{Value, json};

pub async fn gather(cache: &Cache) -> Value {
    let report = match cache.usage().await {
        Ok(report) => report,
        Err(problem) => return json!({"resources": [], "namespaces": [], "problem": problem}),
    };

    let entry = |name: &str, row: &UsageRow| {
        json!({
            "name": name,
            "objects": row.objects,
            "bytes": row.bytes,
            "historyBytes": row.history_bytes,
            "writesPerMinute": report.writes_per_minute(row),
        })
    };
    json!({
        "resources": report.resources.iter().map(|row| entry(&row.resource, row)).collect::<Value>(),
        "namespaces": report.namespaces.iter().map(|row| entry(&row.namespace, row)).collect::<Value>(),
    })
}
