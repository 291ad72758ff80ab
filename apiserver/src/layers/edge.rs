//! Edge stage: `Strict-Transport-Security`, CORS, and the rejection of requests while the server drains.

use std::sync::Arc;

use http::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
    ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS, CONNECTION, ORIGIN, RETRY_AFTER,
    STRICT_TRANSPORT_SECURITY,
};
use http::{HeaderMap, HeaderValue, Method, StatusCode, Version};
use kuorum_apiserver_http::body::{Body, Payload};
use kuorum_apiserver_http::response::{Response, respond};
use kuorum_apiserver_http::watch_drain::WatchDrain;
use kuorum_apiserver_options::ServingOptions;
use kuorum_apiserver_state::app::health;
use kuorum_apiserver_state::context::ReceivedRequest;
use kuorum_schema::pattern::{self, Pattern};
use kuorum_schema::request::Cause;

use super::Stage;

/// `Retry-After` for requests that a draining server rejects.
const RETRY_AFTER_SECONDS: u32 = 5;

pub struct Edge<N> {
    strict_transport_security: Option<HeaderValue>,
    origins: Vec<Pattern>,
    next: N,
}

impl<N: Stage<Arc<ReceivedRequest>, Response>> Stage<Arc<ReceivedRequest>, Response> for Edge<N> {
    async fn run(&self, request: &Arc<ReceivedRequest>, payload: Payload) -> Response {
        let app = &request.app;
        let parts = request.parts();
        let rejects =
            app.rejects_while_draining() && request.connection.watches.as_ref().is_some_and(WatchDrain::has_ended_all);
        let rejection = if rejects { reject_while_draining(parts) } else { None };
        if rejection.is_some() {
            request
                .record
                .fail(Cause::Ordinary("clients are sent away during a drain"), "the front-end is shutting down");
        }
        let mut response = match rejection.or_else(|| self.preflight(parts)) {
            Some(response) => response,
            None => self.next.run(request, payload).await,
        };
        self.add_headers(&parts.headers, response.headers_mut());
        response
    }
}

impl<N> Edge<N> {
    /// `options` have already been validated, so invalid values are simply skipped.
    pub fn new(options: &ServingOptions, next: N) -> Self {
        let directives = options.strict_transport_security().ok().flatten();
        Edge {
            strict_transport_security: directives.and_then(|text| HeaderValue::from_bytes(text.as_bytes()).ok()),
            origins: options
                .cors_allowed_origins
                .iter()
                .filter_map(|origin| pattern::compile(origin).ok())
                .collect(),
            next,
        }
    }

    /// Responds to a CORS preflight request from an allowed origin.
    fn preflight(&self, parts: &http::request::Parts) -> Option<Response> {
        if parts.method == Method::OPTIONS && self.allowed_origin(&parts.headers).is_some() {
            let mut response = Response::new(Body::empty());
            *response.status_mut() = StatusCode::NO_CONTENT;
            return Some(response);
        }
        None
    }

    /// Adds the HSTS and CORS headers.
    fn add_headers(&self, request_headers: &HeaderMap, response_headers: &mut HeaderMap) {
        if let Some(value) = &self.strict_transport_security {
            response_headers.insert(STRICT_TRANSPORT_SECURITY, value.clone());
        }
        let Some(origin) = self.allowed_origin(request_headers) else {
            return;
        };

        response_headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin.clone());
        for (name, value) in [
            (ACCESS_CONTROL_ALLOW_METHODS, "POST, GET, OPTIONS, PUT, DELETE, PATCH"),
            (
                ACCESS_CONTROL_ALLOW_HEADERS,
                "Content-Type, Content-Length, Accept-Encoding, X-CSRF-Token, Authorization, X-Requested-With, If-Modified-Since",
            ),
            (ACCESS_CONTROL_EXPOSE_HEADERS, "Date"),
            (ACCESS_CONTROL_ALLOW_CREDENTIALS, "true"),
        ] {
            response_headers.insert(name, HeaderValue::from_static(value));
        }
    }

    fn allowed_origin<'a>(&self, request_headers: &'a HeaderMap) -> Option<&'a HeaderValue> {
        if self.origins.is_empty() {
            return None;
        }
        let origin = request_headers.get(ORIGIN)?;
        let text = origin.to_str().ok()?;
        self.origins.iter().any(|allowed| allowed.is_match(text)).then_some(origin)
    }
}

/// Returns a 429 for every request except health checks.
fn reject_while_draining(parts: &http::request::Parts) -> Option<Response> {
    if health::is_probe(parts.uri.path()) {
        return None;
    }

    let text = "The apiserver is shutting down, please try again later.\n";
    let mut response = respond::text(StatusCode::TOO_MANY_REQUESTS, text);
    response
        .headers_mut()
        .insert(RETRY_AFTER, HeaderValue::from(RETRY_AFTER_SECONDS));
    if parts.version < Version::HTTP_2 {
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }
    Some(response)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parts(method: &str, path: &str, origin: Option<&str>) -> http::request::Parts {
        let mut request = http::Request::builder().method(method).uri(path);
        if let Some(origin) = origin {
            request = request.header(ORIGIN, origin);
        }
        request.body(()).unwrap().into_parts().0
    }

    #[test]
    fn cors_headers_are_set_only_for_allowed_origins() {
        let options = ServingOptions {
            cors_allowed_origins: vec!["//example\\.com(:|$)".to_owned()],
            ..Default::default()
        };
        let edge = Edge::new(&options, ());

        // origin, whether it is allowed
        let table = [
            (Some("https://example.com"), true),
            (Some("https://example.com:8080"), true),
            (Some("https://example.com.evil.org"), false),
            (Some("https://other.org"), false),
            (None, false),
        ];

        for (origin, allowed) in table {
            let request = parts("OPTIONS", "/api", origin);
            assert_eq!(edge.preflight(&request).map(|r| r.status().as_u16()), allowed.then_some(204), "{origin:?}");
            assert!(edge.preflight(&parts("GET", "/api", origin)).is_none());
            let mut headers = HeaderMap::new();
            edge.add_headers(&request.headers, &mut headers);
            let returned = headers.get(ACCESS_CONTROL_ALLOW_ORIGIN).and_then(|v| v.to_str().ok());
            assert_eq!(returned, if allowed { origin } else { None });
        }

        assert!(
            Edge::new(&ServingOptions::default(), ())
                .preflight(&parts("OPTIONS", "/api", Some("https://example.com")))
                .is_none()
        );
    }

    #[test]
    fn draining_rejects_all_but_health_checks() {
        let rejected = reject_while_draining(&parts("GET", "/api/v1/pods", None)).unwrap();
        assert_eq!((rejected.status().as_u16(), rejected.headers()[RETRY_AFTER].to_str().unwrap()), (429, "5"));
        assert_eq!(rejected.headers()[CONNECTION], "close");
        assert!(reject_while_draining(&parts("GET", "/readyz", None)).is_none());
    }
}
