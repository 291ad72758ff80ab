//! The log line of each request, from verbosity 3, and that of a slow one. Upstream: `httplog` and `utiltrace`.
//!
//! All text of a client is logged as a string value, which the log's formats escape.

use std::time::{Duration, Instant};

use http::StatusCode;
use kuorum_apiserver_http::request::info::RequestInfo;
use kuorum_apiserver_http::request::query::{Query, encode_query};
use kuorum_apiserver_overload::fairness::Classification;
use kuorum_apiserver_state::context::ReceivedRequest;
use kuorum_diagnostics::GIVEN_UP;
use kuorum_diagnostics::steps::StepTime;
use kuorum_platform::log_throttle::Throttle;

use super::accounting::user_agent;
use super::request_metrics::verb;
use super::traces::without_rest;

/// The target of the line of each request, which is at the level `debug`.
pub const TARGET: &str = "kuorum_http";

/// Upstream's threshold for logging a trace.
const SLOW: Duration = Duration::from_millis(500);
static SLOW_LINES: Throttle = Throttle::new(Duration::from_secs(1));

/// Longer text of a client is cut.
const TEXT_CHARS_MAX: usize = 1024;
/// The other parameters may hold secrets, such as the command of an exec, or the query for a proxied service.
const LOGGED_PARAMETERS: [&str; 12] = [
    "allowWatchBookmarks",
    "dryRun",
    "fieldManager",
    "fieldSelector",
    "force",
    "labelSelector",
    "limit",
    "resourceVersion",
    "resourceVersionMatch",
    "sendInitialEvents",
    "timeoutSeconds",
    "watch",
];

/// How a request has ended. A long-running one ends here with the head of its response.
#[derive(Clone, Copy)]
pub struct Ending {
    pub started: Instant,
    /// `None` if the client has given up.
    pub code: Option<StatusCode>,
    /// Set for a body that is generated as the client reads it.
    pub sending_since: Option<Instant>,
}

/// Logs the fields of upstream's line, under its names, and the user.
macro_rules! log_request {
    ($level:expr, $request:expr, $ending:expr, $($rest:tt)*) => {
        tracing::event!(
            target: TARGET,
            $level,
            verb = verb($request.parts(), $request.info()),
            URI = cut(&uri($request.info(), $request.query())),
            latency = ?$ending.started.elapsed(),
            userAgent = cut(&String::from_utf8_lossy(user_agent($request))),
            "audit-ID" = &*String::from_utf8_lossy($request.id.as_bytes()),
            srcIP = %$request.connection.address,
            apf_pl = $request.record.flow.get().map(Classification::level),
            apf_fs = $request.record.flow.get().map(Classification::schema),
            resp = $ending.code.map_or(GIVEN_UP, |code| code.as_u16()),
            user = $request.record.user.get().map(|user| cut(&user.name)),
            impersonatedUser = $request.record.impersonated_user.get().map(|user| cut(&user.name)),
            $($rest)*
        )
    };
}

pub fn log(request: &ReceivedRequest, ending: Ending) {
    log_request!(tracing::Level::DEBUG, request, ending, "HTTP");

    if ending.started.elapsed() >= SLOW
        && !request.info().is_long_running()
        && let Some(suppressed) = SLOW_LINES.admit()
    {
        log_request!(tracing::Level::INFO, request, ending, suppressed, "slow request: {}", steps(request, ending));
    }
}

/// The steps add up to the request's time. Its CPU time is spread over all of them.
fn steps(request: &ReceivedRequest, ending: Ending) -> String {
    let record = &request.record;
    let mut steps: Vec<_> = record.steps.list().iter().map(StepTime::to_string).collect();
    let sending = ending.sending_since.map(|since| since.elapsed());
    steps.extend(sending.map(|time| format!("sending {time:.1?}")));

    let other = ending
        .started
        .elapsed()
        .saturating_sub(record.steps.explained() + sending.unwrap_or_default());
    steps.push(format!("other {other:.1?} (CPU {:.1?} in all)", Duration::from_nanos(record.cpu_nanos.get())));
    steps.join(", ")
}

/// Leaves out the path for a proxied service too.
fn uri(info: &RequestInfo<'_>, query: &Query<'_>) -> String {
    let path = without_rest(info);
    let is_proxied = info.subresource() == "proxy";
    if is_proxied {
        return path.to_owned();
    }

    let parameters = LOGGED_PARAMETERS.into_iter().filter_map(|name| Some((name, query.get(name)?)));
    format!("{path}{}", encode_query(parameters))
}

fn cut(text: &str) -> String {
    text.chars().take(TEXT_CHARS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use http::Method;
    use kuorum_apiserver_http::request::info::request_info;

    use super::*;

    #[test]
    fn a_logged_uri_has_no_part_that_may_hold_a_secret() {
        let logged = |path, query| {
            let query = Query::parse(query);
            uri(&request_info(&Method::GET, path, &query), &query)
        };
        assert_eq!(
            logged("/api/v1/pods", "limit=5&access_token=secret&labelSelector=a%3Db&continue=secret"),
            "/api/v1/pods?labelSelector=a%3Db&limit=5"
        );
        assert_eq!(logged("/api/v1/namespaces/a/pods/b/exec", "command=secret"), "/api/v1/namespaces/a/pods/b/exec");
        assert_eq!(logged("/api/v1/nodes/a/proxy/secret", "watch=secret"), "/api/v1/nodes/a/proxy/");
    }
}
