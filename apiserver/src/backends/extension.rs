//! Requests to an extension server, which trusts the front proxy's certificate and believes its headers.

use std::time::Duration;

use bytes::Bytes;
use http::header::{ACCEPT, HOST, LOCATION};
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use kuorum_kinds::value as json;
use kuorum_outbound::{Client, Endpoint, Kubeconfig, Route};
use kuorum_request::user::MASTERS;

use super::proxy;
use super::service::ServiceRef;
use super::webhook::{ca_bundle, client_error};
use crate::answer::respond;
use crate::app::App;
use crate::app::extensions::Extension;
use crate::auth::User;
use crate::body::Payload;
use crate::call::{Request, Response};
use crate::request::audit_id::AUDIT_ID;
use crate::request::query::{encode_path, escape};
use crate::request::upgrade::is_upgrade;
use crate::status::ApiError;

/// Limits of the front-end's own requests.
const TIMEOUT: Duration = Duration::from_secs(5);
const ANSWER_BYTES_MAX: usize = 32 << 20;

pub const JSON: &str = "application/json";

/// Where an extension server is now.
pub struct Reach<'a> {
    pub client: &'a Client,
    /// `host:port`
    pub address: String,
}

impl Reach<'_> {
    /// A request of the front-end's own. Any answer but a success is an error.
    pub async fn ask(&self, method: Method, path: &str, accept: &'static str) -> Result<Bytes, String> {
        self.send_as(&User::new("system:kube-aggregator", &[MASTERS.to_owned()]), method, path, accept).await
    }

    /// As [`Reach::ask`], on behalf of a built-in controller.
    pub async fn send_as(
        &self,
        user: &User,
        method: Method,
        path: &str,
        accept: &'static str,
    ) -> Result<Bytes, String> {
        let url = format!("https://{}{path}", self.address);
        let mut headers = HeaderMap::from_iter([(ACCEPT, HeaderValue::from_static(accept))]);
        identify(&mut headers, user).map_err(|why| why.to_string())?;
        let endpoint = Endpoint {
            answer_bytes_max: ANSWER_BYTES_MAX,
            ..Endpoint::new(url.parse().map_err(|why| format!("{url}: {why}"))?, TIMEOUT)
        };
        let verb = if method == Method::GET { "Get" } else { method.as_str() };
        let why = match self.client.call(method.clone(), &endpoint, headers, Bytes::new()).await {
            Ok(answer) if answer.status().is_success() => return Ok(answer.into_body()),
            Ok(answer) => format!("bad status from {url}: {}", answer.status().as_u16()),
            Err(why) => why.of_request(verb, &url),
        };
        Err(format!("failing or missing response from {url}: {why}"))
    }
}

pub fn reach<'a>(app: &App, extension: &'a Extension) -> Result<Reach<'a>, String> {
    let service = ServiceRef::read(&extension.spec["service"]);
    let client = extension.client.get_or_init(|| {
        let settings = Kubeconfig {
            server: format!("https://{}", service.host()),
            tls_server_name: Some(service.host()),
            certificate_authority: ca_bundle(&extension.spec),
            insecure_skip_tls_verify: json::flag(&extension.spec, "insecureSkipTLSVerify"),
            client_certificate: app.config.backends.proxy_identity(),
            ..Kubeconfig::default()
        };
        Client::by(Route::CLUSTER, &settings).map_err(client_error)
    });
    Ok(Reach { client: client.as_ref()?, address: service.resolve(app)? })
}

/// Says who asks. A user that headers cannot hold is refused: without one of its groups it would be somebody else.
fn identify(headers: &mut HeaderMap, user: &User) -> Result<(), http::Error> {
    headers.try_insert("x-remote-user", user.name.parse()?)?;
    if !user.uid.is_empty() {
        headers.try_insert("x-remote-uid", user.uid.parse()?)?;
    }
    for group in &user.groups {
        headers.try_append("x-remote-group", group.parse()?)?;
    }
    for (key, values) in &user.extra {
        let name: HeaderName = format!("x-remote-extra-{}", escape(key, b"!#$&'*+^`|")).parse()?;
        for value in values {
            headers.try_append(&name, value.parse()?)?;
        }
    }
    Ok(())
}

/// Passes an authorized request on.
pub async fn forward(request: &Request, extension: &Extension, payload: Payload) -> Result<Response, ApiError> {
    let reached = reach(&request.app, extension).ok().filter(|_| extension.is_available());
    let (Some(Reach { client, address }), Ok(_waiting)) = (reached, extension.waiting.try_acquire()) else {
        return Ok(respond::extension_unavailable());
    };
    let path = format!("/{}", encode_path(request.info().path.trim_start_matches('/')));
    let mut outgoing =
        proxy::handed_on(request, &format!("https://{address}{path}{}", request.query().encode()), payload)?;
    let headers = outgoing.headers_mut();
    headers.remove(HOST);
    headers.insert(&AUDIT_ID, request.id.clone());
    identify(headers, &request.user)
        .map_err(|why| ApiError::internal(format!("the user cannot be named in headers: {why}")))?;
    if is_upgrade(headers) {
        return proxy::upgrade(request, client, outgoing).await;
    }
    for (name, text) in
        [("x-forwarded-uri", path.as_str()), ("x-forwarded-host", &address), ("x-forwarded-proto", "https")]
    {
        proxy::set(headers, name, text);
    }
    let rejects_redirects = request.app.config.backends.aggregator_reject_forwarding_redirect;
    Ok(match proxy::send(request, client, outgoing).await {
        Ok(answer)
            if rejects_redirects && answer.status().is_redirection() && answer.headers().contains_key(LOCATION) =>
        {
            respond::text(
                StatusCode::BAD_GATEWAY,
                "the backend attempted to redirect this request, which is not permitted",
            )
        }
        Ok(answer) => proxy::relayed(request, answer),
        Err(why) => respond::text(StatusCode::SERVICE_UNAVAILABLE, format!("error trying to reach service: {why}\n")),
    })
}
