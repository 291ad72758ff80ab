//! `/debug`.

use axum::extract::Path;
use http::StatusCode;

use crate::answer::{Answer, respond};
use crate::call::Request;

/// A table of priority and fairness; 404 where that is off.
pub async fn fairness(Path(table): Path<String>, request: Request) -> Answer {
    let text = request.app.overload.fairness().and_then(|fairness| fairness.dump(&table, request.query()));
    Answer(text.map_or_else(respond::page_not_found, |text| {
        respond::bytes_of(StatusCode::OK, text, "text/plain; charset=utf-8")
    }))
}

/// The runtime has none of Go's profiles.
pub async fn profile() -> Answer {
    Answer(respond::text(StatusCode::NOT_FOUND, "Unknown profile\n"))
}
