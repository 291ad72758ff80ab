//! The audit record of the request that a task works on. Decoders, authorization and admission add to it wherever they
//! are; without a policy there is none, and nothing is done.

pub mod setup;

use std::sync::Arc;

use kuorum_audit::{Record, UserInfo};
use kuorum_request::User;
use kuorum_schema::yaml;
use serde_json::Value;

tokio::task_local! {
    static RECORD: Arc<Record>;
}

/// Runs `work` with `record` as the current one.
pub fn scope<F: Future>(record: Arc<Record>, work: F) -> impl Future<Output = F::Output> {
    RECORD.scope(record, work)
}

/// Does something with the record of the request that this task works on, if there is one.
pub fn note(what: impl FnOnce(&Record)) {
    let _ = RECORD.try_with(|record| what(record));
}

/// Notes what the authorizers said: `allow` or `forbid`.
pub fn authorized(decision: &str, reason: &dyn std::fmt::Display) {
    note(|record| {
        record.annotate("authorization.k8s.io/decision", decision);
        record.annotate("authorization.k8s.io/reason", &reason.to_string());
    });
}

/// Notes the user that the current request is made as. `constraint`: the rule that allowed it, where it has a name.
pub fn impersonated(user: &User, constraint: Option<&str>) {
    note(|record| record.impersonated(user_info(user), constraint.unwrap_or_default()));
}

/// Notes the object that a request carries, decoded.
pub fn request_object(object: &Value, encode: impl FnOnce(&Value) -> Vec<u8>) {
    note(|record| {
        record.refer(&object["metadata"]);
        if record.wants_request_object() {
            record.request_object(&encode(object));
        }
    });
}

/// Notes a patch, or options, as they came: JSON, or YAML.
pub fn request_body(body: &[u8]) {
    note(|record| {
        if record.wants_request_object() {
            match serde_json::from_slice::<serde::de::IgnoredAny>(body) {
                Ok(_) => record.request_object(body),
                Err(_) => {
                    let value = yaml::to_json(body).map(|document| document.value).unwrap_or_default();
                    record.request_object(&serde_json::to_vec(&value).unwrap_or_default());
                }
            }
        }
    });
}

pub fn user_info(user: &User) -> UserInfo {
    UserInfo {
        username: user.name.clone(),
        uid: user.uid.clone(),
        groups: user.groups.clone(),
        extra: user.extra.clone(),
    }
}
