//! Leaves the values of objects out of the errors in audit events whose level does not record objects.

use http::StatusCode;

use crate::request::info::RequestInfo;
use crate::status::{ApiError, Origin, Status};

const SECRET_MESSAGE: &str = "the message is omitted because it may quote the Secret";

/// Any other reason is free text: some webhooks put their whole explanation there.
const STANDARD_REASONS: &[&str] = &[
    "AlreadyExists",
    "BadRequest",
    "Conflict",
    "Expired",
    "Forbidden",
    "Gone",
    "InternalError",
    "Invalid",
    "MethodNotAllowed",
    "NotAcceptable",
    "NotFound",
    "RequestEntityTooLarge",
    "ServerTimeout",
    "ServiceUnavailable",
    "Timeout",
    "TooManyRequests",
    "Unauthorized",
    "UnsupportedMediaType",
];

/// Returns the status of an error without any text that may quote an object. This server's own reasons and field paths
/// remain.
pub fn status_without_values(error: &ApiError, info: &RequestInfo<'_>) -> Status {
    let is_secret_write = info.group.is_empty() && info.resource == "secrets" && !info.is_read_only();
    if is_secret_write && let Origin::DynamicAdmission { denial } = error.origin() {
        return status_without_foreign_text(error, denial.as_deref().unwrap_or(SECRET_MESSAGE));
    }

    let mut status = error.status().clone();
    let message = match error.message_without_values() {
        Some(message) => message,
        None if is_secret_write && may_quote_object(error.code()) => SECRET_MESSAGE,
        None => return status,
    };

    if status.message != message {
        message.clone_into(&mut status.message);
        status
            .details
            .iter_mut()
            .flat_map(|details| &mut details.causes)
            .for_each(|cause| cause.message.clear());
    }
    status
}

/// Whether this server's own errors with this code can be about the content of an object.
fn may_quote_object(code: StatusCode) -> bool {
    matches!(code, StatusCode::BAD_REQUEST | StatusCode::UNPROCESSABLE_ENTITY | StatusCode::INTERNAL_SERVER_ERROR)
}

/// Builds a new status that takes no free text from the error of a webhook or policy.
fn status_without_foreign_text(error: &ApiError, message: &str) -> Status {
    let reason = STANDARD_REASONS.iter().copied().find(|reason| *reason == error.status().reason);
    let redacted = ApiError::new(error.code(), reason.unwrap_or_default(), message);
    redacted.status().clone()
}

#[cfg(test)]
mod tests {
    use kuorum_schema::Verb;

    use super::*;

    fn recorded(error: &ApiError, resource: &str) -> String {
        let info = RequestInfo { verb: Verb::Create, resource, ..Default::default() };
        String::from_utf8(status_without_values(error, &info).to_json()).unwrap()
    }

    #[test]
    fn no_text_of_a_webhook_is_recorded_for_a_secret() {
        let error = ApiError::new(StatusCode::CONFLICT, "planted", "planted")
            .with_object("planted", "planted", "planted")
            .with_cause("planted", "planted", "planted");
        let denial =
            error
                .clone()
                .denied_by("w".to_owned(), "w denied the request".to_owned(), error.code(), "planted");

        for (error, message) in [(error, SECRET_MESSAGE), (denial, "w denied the request")] {
            let error = error.in_dynamic_admission();
            let status = recorded(&error, "secrets");
            assert!(status.contains(message) && !status.contains("planted"), "{status}");
            assert_eq!(recorded(&error, "configmaps").into_bytes(), error.status().to_json());
        }
    }
}
