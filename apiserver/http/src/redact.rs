//! Leaves the values of objects out of the errors that others than their client get to see: audit events without
//! objects, and the operator's diagnostics.

use http::StatusCode;
use kuorum_diagnostics::foreign_text::Reader;

use crate::request::info::RequestInfo;
use crate::status::{ApiError, Status};

pub const OMITTED: &str = "the message is omitted because it may quote the object";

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

/// Whether the objects of a resource are Secrets, or carry a credential.
pub fn is_secret(group: &str, resource: &str) -> bool {
    matches!((group, resource), ("", "secrets") | ("authentication.k8s.io", "tokenreviews"))
}

/// Returns the status of an error without any text that may quote an object. This server's own reasons and field paths
/// remain.
pub fn status_without_values(error: &ApiError, info: &RequestInfo<'_>, reader: Reader) -> Status {
    if let Some(redacted) = without_foreign_text(error, reader) {
        return redacted.status().clone();
    }

    let is_secret_write = is_secret(info.group, info.resource) && !info.is_read_only();
    let mut status = error.status().clone();
    let message = match error.message_without_values() {
        Some(message) => message,
        None if is_secret_write && may_quote_object(error.code()) => OMITTED,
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

/// Returns an error that takes no free text from a webhook or policy, or `None` if `reader` may see `error` as it is.
pub fn without_foreign_text(error: &ApiError, reader: Reader) -> Option<ApiError> {
    let text = error.foreign_text().filter(|text| text.is_withheld_from(reader))?;
    let reason = STANDARD_REASONS.iter().copied().find(|reason| *reason == error.status().reason);
    Some(ApiError::new(error.code(), reason.unwrap_or_default(), text.shown_to(reader)))
}

#[cfg(test)]
mod tests {
    use kuorum_diagnostics::foreign_text::Secrecy;

    use super::*;

    #[test]
    fn no_part_of_a_denial_reaches_a_reader_who_may_not_know_the_object() {
        for (secrecy, reader, is_withheld) in [
            (Secrecy::Secret, Reader::Log, true),
            (Secrecy::Encrypted, Reader::Log, false),
            (Secrecy::Encrypted, Reader::Reports, true),
            (Secrecy::Ordinary, Reader::Reports, false),
        ] {
            let denial = ApiError::bad_request("planted")
                .with_object("planted", "planted", "planted")
                .with_cause("planted", "planted", "planted")
                .denied_by("w".to_owned(), "w denied the request".to_owned(), secrecy, StatusCode::CONFLICT, "planted");

            let status = status_without_values(&denial, &RequestInfo::default(), reader);
            if is_withheld {
                assert_eq!(
                    status.to_json(),
                    ApiError::new(StatusCode::CONFLICT, "", "w denied the request")
                        .status()
                        .to_json()
                );
            } else {
                assert_eq!(status.to_json(), denial.status().to_json());
            }
        }
    }
}
