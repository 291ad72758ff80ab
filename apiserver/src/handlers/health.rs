//! The endpoints `/healthz`, `/livez` and `/readyz`.

use std::cell::LazyCell;
use std::fmt::Write;

use http::StatusCode;
use kuorum_apiserver_http::request::query::Query;
use kuorum_apiserver_http::response::{HandlerResponse, Response, respond};
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::app::App;
use kuorum_apiserver_state::app::health;
use kuorum_apiserver_state::context::Request;
use kuorum_apiserver_state::response::api_response::unknown_path;

/// Runs all checks of an endpoint.
pub async fn summary(request: Request) -> HandlerResponse {
    let app = &request.app;
    let endpoint = request.info().path.trim_start_matches('/');
    HandlerResponse(run_all(app, endpoint, request.query()))
}

/// Runs a single check of an endpoint.
pub async fn check(request: Request) -> Result<HandlerResponse, ApiError> {
    let app = &request.app;
    let (endpoint, name) = request.info().path.trim_start_matches('/').split_once('/').unwrap_or_default();
    Ok(HandlerResponse(match health::find(app, endpoint, name) {
        None => unknown_path(app.features())?,
        Some(check) if check.run(app, endpoint) => respond::text(StatusCode::OK, "ok".to_owned()),
        Some(_) => {
            respond::text(StatusCode::INTERNAL_SERVER_ERROR, format!("internal server error: {name} is not ready\n"))
        }
    }))
}

fn run_all(app: &App, endpoint: &str, query: &Query<'_>) -> Response {
    let excluded: Vec<&str> = query.all("exclude").collect();
    let mut lines = String::new();
    let mut failed = Vec::new();
    for check in health::checks_of(app, endpoint) {
        let passes = LazyCell::new(|| check.run(app, endpoint));
        for name in check.names() {
            if excluded.contains(&name) || (!*passes && !check.decides(endpoint)) {
                let _ = writeln!(lines, "[+]{name} excluded: ok");
            } else if *passes {
                let _ = writeln!(lines, "[+]{name} ok");
            } else {
                let _ = writeln!(lines, "[-]{name} failed: reason withheld");
                failed.push(name);
            }
        }
    }

    let unknown: Vec<String> = excluded
        .iter()
        .filter(|e| !health::is_known(e))
        .map(|e| format!("{e:?}"))
        .collect();
    if !unknown.is_empty() {
        let _ = writeln!(lines, "warn: some health checks cannot be excluded: no matches for {}", unknown.join(","));
    }

    if !failed.is_empty() {
        tracing::debug!(endpoint, ?failed, "health check failed");
        let _ = writeln!(lines, "{endpoint} check failed");
        return respond::text(StatusCode::INTERNAL_SERVER_ERROR, lines);
    }
    if query.get("verbose").is_none() {
        return respond::text(StatusCode::OK, "ok".to_owned());
    }

    let _ = writeln!(lines, "{endpoint} check passed");
    respond::text(StatusCode::OK, lines)
}
