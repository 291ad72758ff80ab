//! Deadline: `?timeout=` or `--request-timeout`, whichever is shorter. Watches have their own.

use std::time::Duration;

use tokio::time::Instant;

use super::{Outcome, Stage};
use crate::body::Payload;
use crate::body::delivery::SendLimits;
use crate::call::Request;
use crate::options::duration;
use crate::request::info::RequestInfo;
use crate::request::query::Query;
use crate::status::ApiError;

/// When a request must have been answered; 400 for a `timeout` that is no duration. Those that last for as long as the
/// client wants have no say in it.
pub fn deadline(info: &RequestInfo<'_>, query: &Query<'_>, limit: Duration) -> Result<Instant, ApiError> {
    let wanted = match query.text("timeout") {
        "" => limit,
        _ if info.is_long_running() => limit,
        // Negative durations count as none, as in the real server.
        text => match duration(text.strip_prefix('-').unwrap_or(text)) {
            Ok(duration) if duration.is_zero() || text.starts_with('-') => limit,
            Ok(duration) => duration.min(limit),
            Err(why) => {
                let text = format!("invalid timeout specified in the request URL - {why}");
                return Err(ApiError::bad_request(text));
            }
        },
    };
    Ok(Instant::now() + wanted)
}

/// Responds with 504 at the deadline, which also limits the sending of the body. Long-running requests are exempt.
pub struct Deadline<N>(pub N);

impl<N: Stage<Request>> Stage<Request> for Deadline<N> {
    async fn run(&self, request: &Request, payload: Payload) -> Outcome {
        let work = std::pin::pin!(self.0.run(request, payload));
        if request.info().is_long_running() {
            let mut response = work.await?;
            response.extensions_mut().get_or_insert_default::<SendLimits>();
            return Ok(response);
        }
        let outcome = tokio::time::timeout_at(request.deadline, work).await.unwrap_or_else(|_| {
            Err(ApiError::timeout("request did not complete within the allotted timeout")
                .with_details(Default::default()))
        });
        if outcome.is_err() && request.deadline <= Instant::now() {
            request.mark_terminated();
        }
        let mut response = outcome?;
        response.extensions_mut().get_or_insert_default::<SendLimits>().deadline = Some(request.deadline);
        Ok(response)
    }
}

#[cfg(test)]
mod tests {
    use http::Method;

    use super::*;
    use crate::request::info::request_info;

    #[test]
    fn only_durations_are_taken() {
        let limit = Duration::from_secs(60);
        for (query, ok) in [
            ("", true),
            ("timeout=1s", true),
            ("timeout=-5s", true),
            ("timeout=abc", false),
            ("timeout=5", false),
            ("timeout=abc&watch=1", true),
        ] {
            let query = Query::parse(query);
            let info = request_info(&Method::GET, "/api/v1/pods", &query);
            assert_eq!(deadline(&info, &query, limit).is_ok(), ok, "{query:?}");
        }
    }
}
