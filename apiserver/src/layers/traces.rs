//! Starts and ends the span of a request. Upstream: `WithTracing`.
//!
//! Other stages call this, because a stage of its own would enlarge the future of every request, traced or not.

use http::header::USER_AGENT;
use http::{HeaderValue, Method, StatusCode};
use kuorum_apiserver_access::auth::User;
use kuorum_apiserver_http::request::info::RequestInfo;
use kuorum_apiserver_state::context::ReceivedRequest;
use kuorum_apiserver_telemetry::traces::Tracer;
use kuorum_schema::request::user::MASTERS;

/// The groups whose members may have any request sampled, by sending `traceparent`.
const TRUSTED_GROUPS: [&str; 2] = [MASTERS, "system:monitoring"];

/// Starts the span after authentication. `user` is `None` if the request was rejected before it had one.
#[inline]
pub fn start(request: &ReceivedRequest, user: Option<&User>) {
    if let Some(tracer) = &request.app.tracer {
        start_with(tracer, request, user);
    }
}

#[cold]
fn start_with(tracer: &Tracer, request: &ReceivedRequest, user: Option<&User>) {
    let is_trusted = user.is_some_and(|user| TRUSTED_GROUPS.iter().any(|group| user.is_in(group)));
    request.span.start(tracer, &request.parts().headers, is_trusted);
    if request.span.is_sampled() {
        describe(request);
        let authentication = request.span.child_since_arrival("Authentication");
        if user.is_none() {
            authentication.fail();
        }
    }
}

/// Ends the span once the status is known, so that a watch does not hold back its trace.
#[inline]
pub fn end(request: &ReceivedRequest, code: StatusCode) {
    if request.span.is_sampled() {
        request.span.set_number("http.response.status_code", code.as_u16().into());
        if code.is_server_error() {
            request.span.fail();
        }
        request.span.end();
    }
}

/// Sets the name and attributes. The query and a proxied path are left out, because they may contain secrets.
fn describe(request: &ReceivedRequest) {
    let span = &request.span;
    let parts = request.parts();
    let info = request.info();
    let set_header = |key, value: &HeaderValue| span.set_text(key, value.to_str().unwrap_or_default());
    span.set_name(&span_name(&parts.method, info));
    span.set_text("http.request.method", parts.method.as_str());
    span.set_text("url.path", without_rest(info));
    span.set_text("client.address", &request.connection.address.ip().to_canonical().to_string());
    set_header("audit-id", &request.id);

    if let Some(agent) = parts.headers.get(USER_AGENT) {
        set_header("user_agent.original", agent);
    }
}

/// Returns the path up to the subresource.
pub(super) fn without_rest<'a>(info: &RequestInfo<'a>) -> &'a str {
    let path = info.path.trim_end_matches('/');
    if info.rest().is_empty() {
        info.path
    } else {
        path.strip_suffix(info.rest()).unwrap_or_default()
    }
}

/// Returns the method and the route, such as `GET /api/v1/namespaces/{:namespace}/pods/{:name}`.
fn span_name(method: &Method, info: &RequestInfo<'_>) -> String {
    if !info.is_resource() {
        return method.to_string();
    }

    let prefix = if info.group.is_empty() { "api" } else { "apis" };
    let namespace = if info.namespace.is_empty() { "" } else { "namespaces/{:namespace}" };
    let name = if info.name().is_empty() { "" } else { "{:name}" };
    let segments = [prefix, info.group, info.version, namespace, info.resource, name, info.subresource()];
    let route: Vec<_> = segments.into_iter().filter(|segment| !segment.is_empty()).collect();
    format!("{method} /{}", route.join("/"))
}
