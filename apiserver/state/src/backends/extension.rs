//! Requests to extension API servers, which authenticate the front proxy's certificate and trust its identity headers.

use std::time::Duration;

use bytes::Bytes;
use http::header::{ACCEPT, CONTENT_TYPE, HOST, LOCATION};
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Uri};
use hyper::body::Incoming;
use kuorum_apiserver_access::auth::User;
use kuorum_apiserver_http::body::Payload;
use kuorum_apiserver_http::request::audit_id::AUDIT_ID;
use kuorum_apiserver_http::request::query::{encode_path, escape};
use kuorum_apiserver_http::request::upgrade::is_upgrade;
use kuorum_apiserver_http::response::{Response, respond};
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_telemetry::monitoring::SeriesOwner;
use kuorum_outbound::{Body, Client, Endpoint, Kubeconfig, Route};
use kuorum_schema::Value;
use kuorum_schema::api::apiregistration_v1::APIServiceSpec;
use kuorum_schema::features::Gate;
use kuorum_schema::request::user::MASTERS;

use super::proxy;
use super::service::ServiceRef;
use super::webhook::{ca_bundle, client_error};
use crate::app::App;
use crate::app::extensions::Extension;
use crate::context::Request;

/// Limits for requests that the front-end itself originates.
const TIMEOUT: Duration = Duration::from_secs(5);
const RESPONSE_BYTES_MAX: usize = 32 << 20;

pub const JSON: &str = "application/json";

/// The client and the currently resolved address of an extension API server.
pub struct ExtensionEndpoint<'a> {
    pub client: &'a Client,
    /// `host:port`
    pub address: String,
}

impl ExtensionEndpoint<'_> {
    /// Sends a request as the aggregator. Any non-2xx response is an error.
    pub async fn send(&self, method: Method, path: &str, accept: &'static str) -> Result<Bytes, CallError> {
        let aggregator = User::new("system:kube-aggregator", &[MASTERS.to_owned()]);
        self.send_as(&aggregator, method, path, accept, None).await
    }

    /// Like [`ExtensionEndpoint::send`], on behalf of a built-in controller. The body of a PATCH is a merge patch.
    pub async fn send_as(
        &self,
        user: &User,
        method: Method,
        path: &str,
        accept: &'static str,
        body: Option<&Value>,
    ) -> Result<Bytes, CallError> {
        let url = self.url(path)?;
        let mut headers = request_headers(user, accept)?;
        if method == Method::PATCH {
            headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/merge-patch+json"));
        }

        let endpoint = Endpoint {
            response_bytes_max: RESPONSE_BYTES_MAX,
            ..Endpoint::new(url.clone(), TIMEOUT)
        };

        let body = body.map(|body| Bytes::from(body.to_string())).unwrap_or_default();
        let verb = if method == Method::GET { "Get" } else { method.as_str() };
        match self.client.call(method.clone(), &endpoint, headers, body).await {
            Ok(response) if response.status().is_success() => Ok(response.into_body()),
            Ok(response) => Err(CallError::Status {
                url: url.to_string(),
                status: response.status(),
                body: response.into_body(),
            }),
            Err(source) => Err(CallError::NoResponse { url: url.to_string(), verb: verb.to_owned(), source }),
        }
    }

    /// Opens a watch on behalf of a built-in controller. The caller must limit its duration and size.
    pub async fn stream_as(&self, user: &User, path: &str, accept: &'static str) -> Result<Incoming, CallError> {
        let url = self.url(path)?;
        let mut request = http::Request::new(Body::default());
        *request.uri_mut() = url.clone();
        *request.headers_mut() = request_headers(user, accept)?;
        request.extensions_mut().insert(kuorum_outbound::LongRunning);

        let response = self.client.stream(request).await;
        let response = response.map_err(|error| error.format_with_request("Get", &url.to_string()))?;
        if !response.status().is_success() {
            return Err(format!("bad status from {url}: {}", response.status().as_u16()).into());
        }
        Ok(response.into_body())
    }

    fn url(&self, path: &str) -> Result<Uri, String> {
        let url = format!("https://{}{path}", self.address);
        url.parse().map_err(|error| format!("{url}: {error}"))
    }
}

fn request_headers(user: &User, accept: &'static str) -> Result<HeaderMap, String> {
    let mut headers = HeaderMap::from_iter([(ACCEPT, HeaderValue::from_static(accept))]);
    set_identity_headers(&mut headers, user).map_err(|error| error.to_string())?;
    Ok(headers)
}

/// A failed request to an extension API server.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    #[error("failing or missing response from {url}: bad status from {url}: {}", status.as_u16())]
    Status { url: String, status: StatusCode, body: Bytes },
    #[error("failing or missing response from {url}: {}", source.format_with_request(verb, url))]
    NoResponse { url: String, verb: String, source: kuorum_outbound::CallError },
    #[error(transparent)]
    Body(#[from] hyper::Error),
    #[error("the response is not JSON: {0}")]
    NotJson(#[from] serde_json::Error),
    #[error("{0}")]
    Other(String),
}

impl CallError {
    /// Whether the object is gone, or the server lacks a resource or verb that its discovery document lists.
    pub fn is_not_served(&self) -> bool {
        matches!(
            self,
            CallError::Status {
                status: StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED,
                ..
            }
        )
    }
}

impl From<String> for CallError {
    fn from(message: String) -> Self {
        CallError::Other(message)
    }
}

/// Returns the client and the current address of an extension API server.
pub fn resolve<'a>(app: &App, extension: &'a Extension) -> Result<ExtensionEndpoint<'a>, String> {
    let spec = APIServiceSpec::of(&extension.spec);
    let service = ServiceRef::from_value(spec.service());
    let client = extension.client.get_or_init(|| {
        extension
            .client_series
            .get_or_init(|| SeriesOwner::Host(service.host()).guard());

        let settings = Kubeconfig {
            server: format!("https://{}", service.host()),
            tls_server_name: Some(service.host()),
            certificate_authority: ca_bundle(spec.ca_bundle()),
            insecure_skip_tls_verify: spec.insecure_skip_tls_verify(),
            client_certificate: app.config.backends.proxy_identity(),
            ..Kubeconfig::default()
        };
        Client::with_route(Route::CLUSTER, &settings).map_err(client_error)
    });
    Ok(ExtensionEndpoint { client: client.as_ref()?, address: service.resolve(app)? })
}

/// Sets the `X-Remote-*` headers. Fails if a value is not a valid header, since dropping a group would change the
/// identity.
fn set_identity_headers(headers: &mut HeaderMap, user: &User) -> Result<(), http::Error> {
    let utf8 = |text: &str| HeaderValue::from_bytes(text.as_bytes());
    headers.try_insert("x-remote-user", utf8(&user.name)?)?;
    if !user.uid.is_empty() {
        headers.try_insert("x-remote-uid", utf8(&user.uid)?)?;
    }
    for group in &user.groups {
        headers.try_append("x-remote-group", utf8(group)?)?;
    }

    for (key, values) in &user.extra {
        let name: HeaderName = format!("x-remote-extra-{}", escape(key, b"!#$&'*+^`|")).parse()?;
        for value in values {
            headers.try_append(&name, utf8(value)?)?;
        }
    }
    Ok(())
}

/// Upstream: `proxyError`, whose count makes the alert KubeAPITerminatedRequests fire.
fn unavailable(request: &Request, extension: &Extension, reason: impl Into<String>) -> Response {
    request.mark_terminated();
    request.record.fail(extension.dependency(), reason);
    respond::extension_unavailable()
}

/// Proxies an authorized request to the extension API server.
pub async fn forward(request: &Request, extension: &Extension, payload: Payload) -> Result<Response, ApiError> {
    proxy::blaming(extension.dependency().into(), request, relay(request, extension, payload)).await
}

async fn relay(request: &Request, extension: &Extension, payload: Payload) -> Result<Response, ApiError> {
    let ExtensionEndpoint { client, address } = match resolve(&request.app, extension) {
        Ok(endpoint) => endpoint,
        Err(reason) => return Ok(unavailable(request, extension, reason)),
    };
    if !extension.is_available() {
        return Ok(unavailable(request, extension, extension.last_failure().unwrap_or("it is unavailable".to_owned())));
    }
    let Ok(_waiting) = extension.waiting.try_acquire() else {
        return Ok(unavailable(request, extension, "too many requests wait for it"));
    };

    let path = format!("/{}", encode_path(request.info().path.trim_start_matches('/')));
    let url = format!("https://{address}{path}{}", request.query().encode());
    let mut outgoing = proxy::forwarded_request(request, &url, payload)?;
    let headers = outgoing.headers_mut();
    headers.remove(HOST);
    headers.insert(&AUDIT_ID, request.id.clone());
    set_identity_headers(headers, &request.user)
        .map_err(|error| ApiError::internal(format!("cannot encode the user in X-Remote-* headers: {error}")))?;
    if !request.app.features().enabled(Gate::RemoteRequestHeaderUID) {
        headers.remove("x-remote-uid");
    }

    let span = request.span.call("Call extension API server");
    span.inject(headers);
    if is_upgrade(headers) {
        return proxy::upgrade(request, client, outgoing).await.inspect_err(|_| span.fail());
    }

    for (name, text) in
        [("x-forwarded-uri", path.as_str()), ("x-forwarded-host", &address), ("x-forwarded-proto", "https")]
    {
        proxy::set_header(headers, name, text);
    }

    let rejects_redirects = request.app.config.backends.aggregator_reject_forwarding_redirect;
    Ok(match proxy::send(request, client, outgoing).await {
        Ok(response)
            if rejects_redirects && response.status().is_redirection() && response.headers().contains_key(LOCATION) =>
        {
            respond::text(
                StatusCode::BAD_GATEWAY,
                "the backend attempted to redirect this request, which is not permitted",
            )
        }
        Ok(response) => proxy::relay_response(request, response),
        Err(error) => {
            span.fail();
            request.record.fail(extension.dependency(), error.to_string());
            respond::text(StatusCode::SERVICE_UNAVAILABLE, format!("error trying to reach service: {error}\n"))
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_identity_is_sent_as_utf8_unless_it_has_a_control_character() {
        let mut user = User {
            name: "José".into(),
            groups: vec!["運用".into()],
            ..User::default()
        };
        let mut headers = HeaderMap::new();
        set_identity_headers(&mut headers, &user).unwrap();
        assert_eq!(headers["x-remote-user"].as_bytes(), "José".as_bytes());
        assert_eq!(headers["x-remote-group"].as_bytes(), "運用".as_bytes());

        user.groups.push("a\nb".into());
        assert!(set_identity_headers(&mut headers, &user).is_err());
    }
}
