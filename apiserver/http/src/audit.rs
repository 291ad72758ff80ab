//! Task-local access to the current request's audit record. Decoding, authorization and admission add to it. Without an
//! audit policy there is no record, and these functions do nothing.

use std::sync::Arc;

use kuorum_audit::{Record, UserInfo};
use kuorum_schema::Value;
use kuorum_schema::bug::OrReportBug;
use kuorum_schema::request::User;
use kuorum_schema::yaml;

tokio::task_local! {
    static RECORD: Arc<Record>;
}

/// Runs `work` with `record` as the current audit record.
pub fn scope<F: Future>(record: Arc<Record>, work: F) -> impl Future<Output = F::Output> {
    RECORD.scope(record, work)
}

/// Calls `update` with the current audit record, if there is one.
pub fn with_record(update: impl FnOnce(&Record)) {
    let _ = RECORD.try_with(|record| update(record));
}

/// Whether the current request is audited.
#[inline]
pub fn is_recording() -> bool {
    RECORD.try_with(|_| ()).is_ok()
}

/// Whether the current request is audited with the body of its response.
pub fn wants_response_object() -> bool {
    RECORD.try_with(|record| record.wants_response_object()).unwrap_or(false)
}

/// Records the authorization decision: `allow` or `forbid`.
pub fn record_authorization(decision: &str, reason: &dyn std::fmt::Display) {
    with_record(|record| {
        record.annotate("authorization.k8s.io/decision", decision);
        record.annotate("authorization.k8s.io/reason", &reason.to_string());
    });
}

/// Records the impersonated user. `constraint` names the rule that allowed the impersonation, if any.
pub fn record_impersonation(user: &User, constraint: Option<&str>) {
    with_record(|record| record.set_impersonated_user(user_info(user), constraint.unwrap_or_default()));
}

/// Records the decoded request object.
pub fn record_request_object(object: &Value, encode: impl FnOnce(&Value) -> Vec<u8>) {
    with_record(|record| {
        record.fill_object_ref(&object["metadata"]);
        if record.wants_request_object() {
            record.set_request_object(&encode(object));
        }
    });
}

/// Records a raw JSON or YAML request body, such as a patch or options.
pub fn record_request_body(body: &[u8]) {
    with_record(|record| {
        if record.wants_request_object() {
            match serde_json::from_slice::<serde::de::IgnoredAny>(body) {
                Ok(_) => record.set_request_body(body),
                Err(_) => {
                    let value = yaml::to_json(body).map(|document| document.value).unwrap_or_default();
                    record.set_request_object(&serde_json::to_vec(&value).or_report_bug());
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
