//! `/ui/`: one page about the cluster. Like every path, each of its files is authorized before it gets here.

mod state;

use http::header::{ALLOW, CONTENT_SECURITY_POLICY};
use http::{HeaderValue, Method, StatusCode};

use crate::answer::{Answer, respond};
use crate::call::{Request, Response};
use crate::status::ApiError;

/// The page has the origin of the API, and with it its viewer's rights: nothing runs in it but its own script.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:; frame-ancestors 'none'";

pub async fn serve(request: Request) -> Result<Answer, ApiError> {
    let file = |text: &'static str, media| respond::bytes_of(StatusCode::OK, text, media);
    let reads = matches!(request.parts().method, Method::GET | Method::HEAD);
    let mut response = match request.info().path {
        _ if !reads => with(respond::empty(StatusCode::METHOD_NOT_ALLOWED), ALLOW, "GET, HEAD"),
        "/ui/" => file(include_str!("ui/index.html"), "text/html; charset=utf-8"),
        "/ui/page.css" => file(include_str!("ui/page.css"), "text/css; charset=utf-8"),
        "/ui/page.js" => file(include_str!("ui/page.js"), "text/javascript; charset=utf-8"),
        "/ui/state" => {
            respond::bytes_of(StatusCode::OK, state::gather(request.app.clone()).await?.to_string(), "application/json")
        }
        _ => respond::page_not_found(),
    };
    respond::forbid_sniffing(&mut response);
    Ok(Answer(with(response, CONTENT_SECURITY_POLICY, POLICY)))
}

fn with(mut response: Response, name: http::HeaderName, value: &'static str) -> Response {
    response.headers_mut().insert(name, HeaderValue::from_static(value));
    response
}
