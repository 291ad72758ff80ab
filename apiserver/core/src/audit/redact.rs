//! Leaves the values of objects out of the errors in audit events whose level does not record objects.

use http::StatusCode;

use crate::request::info::RequestInfo;
use crate::status::{ApiError, Status};

const SECRET_MESSAGE: &str = "the message is omitted because it may quote the Secret";

/// Returns the status of an error without any text that may quote an object. Reasons and field paths remain.
pub fn status_without_values(error: &ApiError, info: &RequestInfo<'_>) -> Status {
    let mut status = error.status().clone();
    let is_secret_write = info.group.is_empty() && info.resource == "secrets" && !info.is_read_only();
    let message = match error.message_without_values() {
        Some(message) => message,
        None if is_secret_write => secret_message(error),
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

/// Webhooks and policies write their own messages, so for a Secret only what is known to be free of data is kept.
fn secret_message(error: &ApiError) -> &str {
    let message = error.status().message.as_str();
    let denial = [" denied the request", " denied request"]
        .iter()
        .filter_map(|text| Some(message.find(text)? + text.len()));
    match (denial.min(), error.code()) {
        (Some(end), _) => &message[..end],
        (None, StatusCode::BAD_REQUEST | StatusCode::UNPROCESSABLE_ENTITY | StatusCode::INTERNAL_SERVER_ERROR) => {
            SECRET_MESSAGE
        }
        (None, _) => message,
    }
}
