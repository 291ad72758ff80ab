//! `/ui/`: a cluster status page. Its files are subject to authorization like any other path.

mod state;
mod usage;

use http::header::{ALLOW, CONTENT_SECURITY_POLICY};
use http::{HeaderValue, Method, StatusCode};
use kuorum_apiserver_http::response::{HandlerResponse, Response, respond};
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::context::Request;

/// The page shares the API's origin and therefore the viewer's permissions, so only its own script may run.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:; frame-ancestors 'none'";

pub async fn serve(request: Request) -> Result<HandlerResponse, ApiError> {
    let file = |text: &'static str, media| respond::with_bytes(StatusCode::OK, text, media);
    let reads = matches!(request.parts().method, Method::GET | Method::HEAD);
    let mut response = match request.info().path {
        _ if !reads => with_header(respond::empty(StatusCode::METHOD_NOT_ALLOWED), ALLOW, "GET, HEAD"),
        "/ui/" => file(include_str!("ui/index.html"), "text/html; charset=utf-8"),
        "/ui/page.css" => file(include_str!("ui/page.css"), "text/css; charset=utf-8"),
        "/ui/page.js" => file(include_str!("ui/page.js"), "text/javascript; charset=utf-8"),
        "/ui/state" => {
            respond::with_bytes(StatusCode::OK, state::gather(&request).await?.to_string(), "application/json")
        }
        "/ui/usage" => {
            respond::with_bytes(StatusCode::OK, usage::gather(&request.app.cache).await.to_string(), "application/json")
        }
        _ => respond::page_not_found(),
    };
    respond::forbid_sniffing(&mut response);
    Ok(HandlerResponse(with_header(response, CONTENT_SECURITY_POLICY, POLICY)))
}

fn with_header(mut response: Response, name: http::HeaderName, value: &'static str) -> Response {
    response.headers_mut().insert(name, HeaderValue::from_static(value));
    response
}
