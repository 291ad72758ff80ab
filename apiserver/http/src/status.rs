//! API errors: the single type that becomes a Kubernetes `Status` and an HTTP status code.
//!
//! Messages, reasons, details and causes match apimachinery's `api/errors`, because kubectl and tests depend on them.

use std::borrow::Cow;
use std::fmt;

use http::StatusCode;
use kuorum_diagnostics::foreign_text::{ForeignText, Secrecy};
use kuorum_kinds::field::FieldError;
use kuorum_schema::bug::OrReportBug;
use kuorum_schema::request::{Cause, GuardError, Limit, Undecided};
use serde::{Deserialize, Serialize};

const NO_SPACE: &str = "etcdserver: mvcc: database space exceeded";

/// An API error. It is boxed so that `Result<_, ApiError>` stays small on the hot path.
#[derive(Clone, Debug)]
pub struct ApiError(Box<Status>);

/// A `v1.Status`, fields in the order of the Go type.
#[derive(Clone, Debug, Serialize)]
pub struct Status {
    kind: &'static str,
    #[serde(rename = "apiVersion")]
    api_version: &'static str,
    metadata: Meta,
    pub status: &'static str,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
    #[serde(skip_serializing_if = "str::is_empty")]
    pub reason: Cow<'static, str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub details: Option<StatusDetails>,
    #[serde(skip_serializing_if = "is_zero_u16")]
    pub code: u16,
    /// Set if `message` may quote an object.
    #[serde(skip)]
    message_without_values: Option<Cow<'static, str>>,
    #[serde(skip)]
    advice: Option<Advice>,
    #[serde(skip)]
    foreign_text: Option<ForeignText>,
    /// Every constructor of a 401, 403, 429 or 5xx sets it.
    #[serde(skip)]
    cause: Option<Cause>,
    /// What the operator is told instead of `message`.
    #[serde(skip)]
    explanation: Option<String>,
}

/// A warning that accompanies an error whose message clients match on. The error's response has it as an extension.
#[derive(Clone, Copy, Debug)]
pub struct Advice(pub &'static str);

/// The `metadata` of a Status. It has the revision of a write, or the continue token of an expired list.
#[derive(Clone, Debug, Default, Serialize)]
struct Meta {
    #[serde(rename = "resourceVersion", skip_serializing_if = "Option::is_none")]
    resource_version: Option<String>,
    #[serde(rename = "continue", skip_serializing_if = "String::is_empty")]
    continue_token: String,
}

/// `StatusDetails`: the object and causes that an error refers to.
#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq)]
#[serde(default)]
pub struct StatusDetails {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub group: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub kind: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub uid: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub causes: Vec<StatusCause>,
    /// Seconds; becomes the `Retry-After` header as well.
    #[serde(rename = "retryAfterSeconds", skip_serializing_if = "is_zero_u32")]
    pub retry_after_seconds: u32,
}

/// `StatusCause`: one cause of an error.
#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq)]
#[serde(default)]
pub struct StatusCause {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub reason: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub field: String,
}

fn is_zero_u16(v: &u16) -> bool {
    *v == 0
}

fn is_zero_u32(v: &u32) -> bool {
    *v == 0
}

impl Status {
    /// Creates a `Status{status: Success}`, as returned by a delete.
    pub fn success(details: Option<StatusDetails>, revision: Option<u64>) -> Self {
        let metadata = Meta {
            resource_version: revision.map(|revision| revision.to_string()),
            ..Meta::default()
        };
        Status { metadata, details, ..Status::blank("Success") }
    }

    fn blank(status: &'static str) -> Self {
        Status {
            kind: "Status",
            api_version: "v1",
            metadata: Meta::default(),
            status,
            message: String::new(),
            reason: Cow::Borrowed(""),
            details: None,
            code: 0,
            message_without_values: None,
            advice: None,
            foreign_text: None,
            cause: None,
            explanation: None,
        }
    }

    /// As JSON, without a final newline.
    pub fn to_json(&self) -> Vec<u8> {
        serde_json::to_vec(self).or_report_bug()
    }
}

impl ApiError {
    /// Other crates have a constructor for each mistake of a client, and [`ApiError::failure`] for any other code.
    pub(crate) fn new(code: StatusCode, reason: &'static str, message: impl Into<String>) -> Self {
        ApiError(Box::new(Status {
            code: code.as_u16(),
            reason: reason.into(),
            message: message.into(),
            ..Status::blank("Failure")
        }))
    }

    /// Creates an error with any code, which the operator's diagnostics add up by its `cause`.
    pub fn failure(
        cause: impl Into<Cause>,
        code: StatusCode,
        reason: &'static str,
        message: impl Into<String>,
    ) -> Self {
        Self::new(code, reason, message).caused_by(cause)
    }

    pub fn caused_by(mut self, cause: impl Into<Cause>) -> Self {
        self.0.cause = Some(cause.into());
        self
    }

    /// Names the part in which a failure has arisen, unless something within that part is known to be its cause.
    pub fn arisen_in(self, cause: impl Into<Cause>) -> Self {
        if self.0.cause == Some(Cause::Unforeseen) {
            self.caused_by(cause)
        } else {
            self
        }
    }

    /// Sets what the operator is told. It must quote no object and no credential.
    pub fn explained(mut self, explanation: impl Into<String>) -> Self {
        self.0.explanation = Some(explanation.into());
        self
    }

    /// Returns `None` for a client's own mistake, such as 404 or 409.
    pub fn cause(&self) -> Option<&Cause> {
        self.0.cause.as_ref()
    }

    pub fn explanation(&self) -> Option<&str> {
        self.0.explanation.as_deref()
    }

    /// Marks an error whose message may quote an object or a patch. Audit events that omit objects get `summary`.
    pub fn quoting_values(mut self, summary: impl Into<Cow<'static, str>>) -> Self {
        self.0.message_without_values.get_or_insert_with(|| summary.into());
        self
    }

    /// Returns the summary of an error that [may quote an object](ApiError::quoting_values).
    pub fn message_without_values(&self) -> Option<&str> {
        self.0.message_without_values.as_deref()
    }

    /// Marks an error whose message is `text`, and whose reason and details may have the same author. The first mark
    /// stays, because it is the most specific.
    pub fn quoting(mut self, text: ForeignText) -> Self {
        self.0.foreign_text.get_or_insert(text);
        self
    }

    pub fn foreign_text(&self) -> Option<&ForeignText> {
        self.0.foreign_text.as_ref()
    }

    /// Makes this the denial of the webhook or policy `guard`, which has seen data of this `secrecy`, and chooses the
    /// message, the code and the reason. `summary` must not contain its explanation.
    pub fn denied_by(
        mut self,
        guard: String,
        summary: String,
        secrecy: Secrecy,
        code: StatusCode,
        reason: &str,
    ) -> Self {
        self.0.code = code.as_u16();
        self.0.reason = reason.to_owned().into();
        let text = ForeignText::new(&self.0.message, summary, secrecy);
        self.quoting(text).caused_by(Cause::Denied(guard.into()))
    }

    /// Adds details (group, kind, name).
    pub fn with_object(mut self, group: &str, kind: &str, name: &str) -> Self {
        let details = self.0.details.get_or_insert_with(StatusDetails::default);
        details.group = group.to_owned();
        details.kind = kind.to_owned();
        details.name = name.to_owned();
        self
    }

    /// Sets the details as a whole.
    pub fn with_details(mut self, details: StatusDetails) -> Self {
        self.0.details = Some(details);
        self
    }

    /// Adds one cause.
    pub fn with_cause(mut self, reason: &str, message: impl Into<String>, field: &str) -> Self {
        self.0
            .details
            .get_or_insert_with(StatusDetails::default)
            .causes
            .push(StatusCause {
                reason: reason.to_owned(),
                message: message.into(),
                field: field.to_owned(),
            });
        self
    }

    /// Sets `retryAfterSeconds` and thereby the `Retry-After` header.
    pub fn retry_after(mut self, seconds: u32) -> Self {
        self.0.details.get_or_insert_with(StatusDetails::default).retry_after_seconds = seconds;
        self
    }

    pub fn bad_request(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "BadRequest", message)
    }

    /// Only the operator learns the `explanation`.
    pub fn unauthorized(cause: Cause, explanation: impl Into<String>) -> Self {
        Self::failure(cause, StatusCode::UNAUTHORIZED, "Unauthorized", "Unauthorized").explained(explanation)
    }

    /// `pods "x" is forbidden: <reason>`, or `pods is forbidden: <reason>` without a name.
    pub fn forbidden(group: &str, resource: &str, name: &str, reason: impl fmt::Display) -> Self {
        let target = qualified(resource, group);
        let message = match (resource.is_empty(), name.is_empty()) {
            (true, true) => format!("forbidden: {reason}"),
            (false, true) => format!("{target} is forbidden: {reason}"),
            (_, false) => format!("{target} {name:?} is forbidden: {reason}"),
        };
        Self::failure(Cause::AUTHORIZATION, StatusCode::FORBIDDEN, "Forbidden", message)
            .with_object(group, resource, name)
    }

    /// `pods "x" not found`
    pub fn not_found(group: &str, resource: &str, name: &str) -> Self {
        let message = format!("{} {name:?} not found", qualified(resource, group));
        Self::new(StatusCode::NOT_FOUND, "NotFound", message).with_object(group, resource, name)
    }

    /// 404 for an unknown path.
    pub fn no_such_path() -> Self {
        Self::new(StatusCode::NOT_FOUND, "NotFound", "the server could not find the requested resource")
            .with_details(StatusDetails::default())
    }

    /// 404 for a path outside the built-in groups.
    pub fn page_not_found() -> Self {
        Self::new(StatusCode::NOT_FOUND, "NotFound", "404 page not found")
    }

    pub fn method_not_allowed() -> Self {
        Self::new(
            StatusCode::METHOD_NOT_ALLOWED,
            "MethodNotAllowed",
            "the server does not allow this method on the requested resource",
        )
        .with_details(StatusDetails::default())
    }

    /// 405 for a verb that a resource lacks.
    pub fn not_supported(message: impl Into<String>) -> Self {
        Self::new(StatusCode::METHOD_NOT_ALLOWED, "MethodNotAllowed", message)
    }

    pub fn already_exists(message: impl Into<String>) -> Self {
        Self::new(StatusCode::CONFLICT, "AlreadyExists", message)
    }

    /// 409 with the bare message.
    pub fn plain_conflict(message: impl Into<String>) -> Self {
        Self::new(StatusCode::CONFLICT, "Conflict", message)
    }

    /// 422 for a patch that does not apply.
    pub fn unprocessable() -> Self {
        let message = "the server rejected our request due to an error in our request";
        Self::new(StatusCode::UNPROCESSABLE_ENTITY, "Invalid", message).with_details(StatusDetails::default())
    }

    /// `Operation cannot be fulfilled on pods "x": <reason>`
    pub fn conflict(group: &str, resource: &str, name: &str, reason: impl fmt::Display) -> Self {
        let message = format!("Operation cannot be fulfilled on {} {name:?}: {reason}", qualified(resource, group));
        Self::plain_conflict(message).with_object(group, resource, name)
    }

    /// 409 for an outdated `resourceVersion`.
    pub fn modified(group: &str, resource: &str, name: &str) -> Self {
        Self::conflict(
            group,
            resource,
            name,
            "the object has been modified; please apply your changes to the latest version and try again",
        )
    }

    /// `Pod "x" is invalid: spec.a: Required value`. Several errors are listed in brackets.
    pub fn invalid(group: &str, kind: &str, name: &str, errors: &[FieldError]) -> Self {
        let message = |text_of: fn(&FieldError) -> &str| {
            let texts: Vec<String> = errors.iter().map(|e| format!("{}: {}", field_path(e), text_of(e))).collect();
            format!("{} {name:?} is invalid: {}", qualified(kind, group), kuorum_schema::messages::aggregate(&texts))
        };

        // The message of a field error begins with its type, such as `Invalid value`.
        let mut error = Self::new(StatusCode::UNPROCESSABLE_ENTITY, "Invalid", message(|e| &e.message))
            .quoting_values(message(|e| e.message.split(':').next().unwrap_or_default()))
            .with_object(group, kind, name);
        for e in errors {
            error = error.with_cause(e.kind.reason(), e.message.clone(), field_path(e));
        }
        error
    }

    /// 410: the version is too old to be listed or watched from.
    pub fn expired(message: impl Into<String>) -> Self {
        Self::new(StatusCode::GONE, "Expired", message)
    }

    /// Adds the token that continues an expired list at the latest version.
    pub fn with_continue(mut self, token: String) -> Self {
        self.0.metadata.continue_token = token;
        self
    }

    pub fn too_many_requests(cause: impl Into<Cause>, message: impl Into<String>, seconds: u32) -> Self {
        Self::failure(cause, StatusCode::TOO_MANY_REQUESTS, "TooManyRequests", message).retry_after(seconds)
    }

    pub fn too_large(message: impl Into<String>) -> Self {
        Self::new(StatusCode::PAYLOAD_TOO_LARGE, "RequestEntityTooLarge", message)
    }

    pub fn unsupported_media_type(message: impl Into<String>) -> Self {
        Self::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, "UnsupportedMediaType", message)
    }

    pub fn not_acceptable(message: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_ACCEPTABLE, "NotAcceptable", message)
    }

    /// 500 with `Internal error occurred: <reason>`. Its cause is [`Cause::Unforeseen`] until it gets another.
    pub fn internal(reason: impl fmt::Display) -> Self {
        let reason = reason.to_string();
        let message = format!("Internal error occurred: {reason}");
        Self::failure(Cause::Unforeseen, StatusCode::INTERNAL_SERVER_ERROR, "InternalError", message)
            .with_cause("", reason, "")
    }

    /// 500 with the bare message, which is how kube-apiserver reports an error that is not an API status.
    pub fn plain_500(message: impl Into<String>) -> Self {
        Self::failure(Cause::Unforeseen, StatusCode::INTERNAL_SERVER_ERROR, "", message)
    }

    /// 500 for a write that the store has no room for.
    pub fn no_space() -> Self {
        let mut error = Self::plain_500(NO_SPACE).caused_by(Limit::Growth);
        error.0.advice = Some(Advice("the store is full: `kuorum ctl usage` shows what fills it"));
        error
    }

    /// The same for a write that exceeds the cluster's own quota or the room for Events, with the store's explanation.
    pub fn over_prefix_quota(reason: &str) -> Self {
        Self::plain_500(format!("{NO_SPACE}: {reason}")).caused_by(Limit::Growth)
    }

    /// Sets the advice, which an error that wraps another must take over.
    pub fn with_advice(mut self, advice: Option<Advice>) -> Self {
        self.0.advice = advice;
        self
    }

    pub fn advice(&self) -> Option<Advice> {
        self.0.advice
    }

    /// 503: nothing was done, and the client should retry after `seconds`.
    pub fn unavailable(cause: impl Into<Cause>, message: impl Into<String>, seconds: u32) -> Self {
        Self::failure(cause, StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable", message).retry_after(seconds)
    }

    /// 504: the outcome is unknown or the deadline has passed.
    pub fn timeout(cause: impl Into<Cause>, message: impl Into<String>) -> Self {
        Self::failure(cause, StatusCode::GATEWAY_TIMEOUT, "Timeout", message)
    }

    /// 504 for a request whose deadline has passed.
    pub fn deadline_exceeded() -> Self {
        Self::timeout(Cause::Timeout, "Timeout: request did not complete within the allotted timeout")
            .with_details(Default::default())
    }

    /// 504 for a version that this server has not reached yet, with its machine-readable cause.
    pub fn version_too_large(requested: u64, current: u64) -> Self {
        Self::timeout(
            Cause::FutureVersion,
            format!("Timeout: Too large resource version: {requested}, current: {current}"),
        )
        .with_cause("ResourceVersionTooLarge", "Too large resource version", "")
        .retry_after(1)
    }

    pub fn code(&self) -> StatusCode {
        StatusCode::from_u16(self.0.code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
    }

    pub fn status(&self) -> &Status {
        &self.0
    }

    /// Returns the reason if this is an error that the client should retry. A guard that meets one has not decided.
    pub fn undecided(&self) -> Option<Undecided> {
        match self.code() {
            StatusCode::TOO_MANY_REQUESTS => Some(Undecided::Busy {
                cause: self.cause_for_guard(),
                reason: self.to_string(),
                retry_after_seconds: self.retry_after_seconds().unwrap_or(1),
            }),
            StatusCode::SERVICE_UNAVAILABLE => Some(Undecided::Unavailable(self.cause_for_guard(), self.to_string())),
            StatusCode::GATEWAY_TIMEOUT => Some(Undecided::Deadline),
            _ => None,
        }
    }

    /// Converts the error of a step that only this server can fail, so that no failure policy applies to it.
    pub fn into_undecided(self) -> Undecided {
        self.undecided()
            .unwrap_or_else(|| Undecided::Unavailable(self.cause_for_guard(), self.to_string()))
    }

    fn cause_for_guard(&self) -> Cause {
        self.0.cause.clone().unwrap_or(Cause::Unforeseen)
    }

    /// Wraps an error in another, unless the client should retry it.
    pub fn map_final(self, wrap: impl FnOnce(ApiError) -> ApiError) -> ApiError {
        if self.undecided().is_some() {
            return self;
        }
        let cause = self.cause_for_guard();
        wrap(self).arisen_in(cause)
    }

    /// Seconds for the `Retry-After` header.
    pub fn retry_after_seconds(&self) -> Option<u32> {
        self.0.details.as_ref().map(|d| d.retry_after_seconds).filter(|s| *s > 0)
    }
}

impl fmt::Display for ApiError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.message)
    }
}

impl std::error::Error for ApiError {}

impl From<Undecided> for ApiError {
    fn from(undecided: Undecided) -> Self {
        match undecided {
            Undecided::Busy { cause, reason, retry_after_seconds } => {
                ApiError::too_many_requests(cause, reason, retry_after_seconds)
            }
            Undecided::Unavailable(cause, reason) => ApiError::unavailable(cause, reason, 1),
            Undecided::Deadline => ApiError::deadline_exceeded(),
        }
    }
}

impl From<kuorum_cache::NotLoaded> for ApiError {
    fn from(error: kuorum_cache::NotLoaded) -> Self {
        Undecided::from(error).into()
    }
}

impl<E: Into<ApiError>> From<GuardError<E>> for ApiError {
    fn from(error: GuardError<E>) -> Self {
        match error.into_failure() {
            Ok(failure) => failure.into(),
            Err(undecided) => undecided.into(),
        }
    }
}

impl From<ApiError> for GuardError {
    fn from(error: ApiError) -> Self {
        error
            .undecided()
            .map_or_else(|| GuardError::Failed(error.to_string()), GuardError::Undecided)
    }
}

/// Returns the error's field path. Go prints an empty path as `[]`.
fn field_path(error: &FieldError) -> &str {
    if error.field.is_empty() { "[]" } else { &error.field }
}

/// `deployments.apps`, or `pods` in the core group.
pub fn qualified(resource: &str, group: &str) -> String {
    if group.is_empty() {
        resource.to_owned()
    } else {
        format!("{resource}.{group}")
    }
}

/// Returns the Go package of a group's internal types, for error messages.
pub fn go_package(group: &str) -> &str {
    if group.is_empty() {
        "core"
    } else {
        group.split('.').next().unwrap_or(group)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn not_found_matches_kube_apiserver() {
        let e = ApiError::not_found("apps", "deployments", "web");
        assert_eq!(
            String::from_utf8(e.status().to_json()).unwrap(),
            r#"{"kind":"Status","apiVersion":"v1","metadata":{},"status":"Failure","message":"deployments.apps \"web\" not found","reason":"NotFound","details":{"name":"web","group":"apps","kind":"deployments"},"code":404}"#
        );
    }

    #[test]
    fn multiple_errors_are_bracketed() {
        let errors = [FieldError::required("spec.a", ""), FieldError::required("spec.b", "why")];
        let e = ApiError::invalid("", "Pod", "x", &errors);
        assert_eq!(e.to_string(), r#"Pod "x" is invalid: [spec.a: Required value, spec.b: Required value: why]"#);
        assert_eq!(e.code(), StatusCode::UNPROCESSABLE_ENTITY);
    }
}
