//! Deadline stage: enforces the shorter of `?timeout=` and `--request-timeout`. Watches have their own timeout.

use std::time::Duration;

use kuorum_apiserver_http::body::Payload;
use kuorum_apiserver_http::body::delivery::SendLimits;
use kuorum_apiserver_http::request::info::RequestInfo;
use kuorum_apiserver_http::request::query::Query;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_options::parse_duration;
use kuorum_apiserver_state::context::Request;
use tokio::time::Instant;

use super::{Stage, StageResult};

/// Computes the request deadline. Fails with 400 if `timeout` is not a duration. Long-running requests ignore the
/// parameter.
pub fn deadline(info: &RequestInfo<'_>, query: &Query<'_>, limit: Duration) -> Result<Instant, ApiError> {
    let timeout = match query.text("timeout") {
        "" => limit,
        _ if info.is_long_running() => limit,
        // Negative durations are ignored, as in kube-apiserver.
        text => match parse_duration(text.trim_prefix('-')) {
            Ok(duration) if duration.is_zero() || text.starts_with('-') => limit,
            Ok(duration) => duration.min(limit),
            Err(error) => {
                let text = format!("invalid timeout specified in the request URL - {error}");
                return Err(ApiError::bad_request(text));
            }
        },
    };
    Ok(Instant::now() + timeout)
}

/// Responds with 504 at the deadline, which also limits the sending of the body. Long-running requests are exempt.
pub struct Deadline<N>(pub N);

impl<N: Stage<Request>> Stage<Request> for Deadline<N> {
    async fn run(&self, request: &Request, payload: Payload) -> StageResult {
        let work = std::pin::pin!(self.0.run(request, payload));
        if request.info().is_long_running() {
            let mut response = work.await?;
            response.extensions_mut().get_or_insert_default::<SendLimits>();
            return Ok(response);
        }

        let result = tokio::time::timeout_at(request.deadline, work)
            .await
            .unwrap_or_else(|_| Err(ApiError::deadline_exceeded()));
        if result.is_err() && request.deadline <= Instant::now() {
            request.mark_terminated();
        }

        let mut response = result?;
        response.extensions_mut().get_or_insert_default::<SendLimits>().deadline = Some(request.deadline);
        Ok(response)
    }
}

#[cfg(test)]
mod tests {
    use http::Method;

    use super::*;
    use kuorum_apiserver_http::request::info::request_info;

    #[test]
    fn timeout_parameter_must_be_a_duration() {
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
