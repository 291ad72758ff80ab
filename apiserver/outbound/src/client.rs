//! The outbound HTTP client: buffered calls with limits on time, size and concurrency, and streams for proxying.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HOST, PROXY_AUTHORIZATION, UPGRADE, USER_AGENT};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, Uri};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::{Body as _, Incoming};
use kuorum_certificates::Roots;
use kuorum_platform::backoff::RetryPolicy;
use kuorum_schema::Value;
use kuorum_schema::messages::with_causes;
use kuorum_schema::request::{Cause, GuardError, Undecided};
use kuorum_schema::url::clean_path;
use rustls_pki_types::ServerName;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};

use super::exec::{self, Plugin};
use super::kubeconfig::{Kubeconfig, Token};
use super::token_file::TokenFile;
use super::trust::{TrustError, TrustSource};
use crate::document;
use crate::error::CallError;
use crate::proxy::Proxies;
use crate::queue::CallQueue;
use crate::redirect::{self, Redirects, redirect_target};
use crate::route::{Network, Route};
use crate::transport::{Body, LongRunning, Transport};

/// Larger responses are rejected. No review or key set exceeds this size.
const RESPONSE_BYTES_MAX: usize = 3 * 1024 * 1024;

/// The owner of the calls that the process makes for itself. No user has this name.
const OWN_CALLS: &str = "";
const REDIRECTS_MAX: usize = 10;
/// The maximum number of retries of a call, for `Retry-After` and the backoff together. kube-apiserver nests the two,
/// and sends up to 55 requests to a server that asks for fewer.
const RETRIES_MAX: usize = 10;

/// The destination and limits of one call.
#[derive(Clone, Debug)]
pub struct Endpoint {
    /// The URL, with the address to dial.
    pub url: Uri,
    /// The `Host` header, if it differs from the URL's host.
    pub host: Option<HeaderValue>,
    /// Further headers, such as `traceparent`.
    pub headers: HeaderMap,
    /// It starts when the call is sent, after any wait for its turn.
    pub timeout: Duration,
    pub response_bytes_max: usize,
}

impl Endpoint {
    pub fn new(url: Uri, timeout: Duration) -> Self {
        Endpoint {
            url,
            host: None,
            headers: HeaderMap::new(),
            timeout,
            response_bytes_max: RESPONSE_BYTES_MAX,
        }
    }
}

/// An HTTP client for one server. It pools connections and is cheap to clone.
#[derive(Clone)]
pub struct Client {
    transport: Arc<Transport>,
    queue: Arc<CallQueue>,
    pub(crate) base: Uri,
    credentials: Credentials,
    /// Sent with each request.
    headers: HeaderMap,
}

#[derive(Clone)]
enum Credentials {
    None,
    Fixed(HeaderValue),
    File(TokenFile),
    ExecPlugin(Arc<Plugin>),
}

impl Client {
    /// Creates a client for a kubeconfig's server, on the control plane network.
    pub fn from_kubeconfig(kubeconfig: &Kubeconfig) -> Result<Self, TrustError> {
        Client::with_route(Route::CONTROL_PLANE, kubeconfig)
    }

    /// Creates a client for a kubeconfig's server, reached through `route`.
    pub fn with_route(route: Route, kubeconfig: &Kubeconfig) -> Result<Self, TrustError> {
        let source = if kubeconfig.insecure_skip_tls_verify {
            TrustSource::fixed(None)
        } else {
            TrustSource::verifying(kubeconfig.certificate_authority.as_ref())?
        };
        let source = source.presenting(kubeconfig.client_certificate.as_ref())?;
        let server_name = match &kubeconfig.tls_server_name {
            Some(name) => {
                let name = ServerName::try_from(name.to_owned());
                Some(name.map_err(|e| TrustError::BadServer(format!("tls-server-name: {e}")))?)
            }
            None => None,
        };

        let proxies = match &kubeconfig.proxy_url {
            Some(url) => Proxies::from_url(url).map_err(|e| TrustError::BadServer(format!("proxy-url: {e}")))?,
            // A corporate proxy from the environment cannot reach the cluster network.
            None if route.network == Some(Network::Cluster) => Proxies::none(),
            None => Proxies::from_env(),
        };

        let credentials = match (&kubeconfig.token, &kubeconfig.basic, &kubeconfig.exec) {
            (Some(Token::Text(token)), ..) => Credentials::Fixed(sensitive_header(format!("Bearer {token}"))?),
            (Some(Token::File(file)), ..) => Credentials::File(file.clone()),
            (None, Some((user, password)), _) => Credentials::Fixed(sensitive_header(format!(
                "Basic {}",
                STANDARD.encode(format!("{user}:{password}"))
            ))?),
            (None, None, Some(exec)) if kubeconfig.client_certificate.is_none() => {
                Credentials::ExecPlugin(Arc::new(Plugin::new(exec.clone())))
            }
            (None, None, _) => Credentials::None,
        };

        let mut headers = HeaderMap::new();
        for (name, value) in &kubeconfig.impersonation {
            let name = http::HeaderName::try_from(name).map_err(|_| TrustError::BadCredentials)?;
            headers.append(name, HeaderValue::from_bytes(value.as_bytes()).map_err(|_| TrustError::BadCredentials)?);
        }

        let transport = Transport::new(source, server_name, proxies, route);
        let base = parse_base_url(&kubeconfig.url())?;
        Ok(Client {
            transport: Arc::new(transport),
            queue: Arc::default(),
            base,
            credentials,
            headers,
        })
    }

    /// Creates a client for `server` (`https://host:port/path`). Its certificate is verified against `roots`, or not at
    /// all if `roots` is `None`.
    pub fn new(server: &str, roots: Option<Arc<Roots>>) -> Result<Self, TrustError> {
        Client::anonymous(Route::DIRECT, server, roots)
    }

    /// Like [`Client::new`], but reaches the server through `route`.
    pub fn anonymous(route: Route, server: &str, roots: Option<Arc<Roots>>) -> Result<Self, TrustError> {
        let transport = Transport::new(TrustSource::fixed(roots), None, Proxies::from_env(), route);
        let base = parse_base_url(server)?;
        Ok(Client {
            transport: Arc::new(transport),
            queue: Arc::default(),
            base,
            credentials: Credentials::None,
            headers: HeaderMap::new(),
        })
    }

    /// POSTs a TokenReview, SubjectAccessReview or ImageReview to the server's URL and returns the `status` of the
    /// response. `timeout` applies to each attempt of `backoff`. For `owner`, see [`Client::post_for`].
    pub async fn review(
        &self,
        owner: &str,
        review: &Value,
        timeout: Duration,
        backoff: RetryPolicy,
    ) -> Result<Value, GuardError<CallError>> {
        let endpoint = Endpoint::new(self.base.clone(), timeout);
        let response = self
            .post_in_task(owner, move || Ok(endpoint), review.to_string().into(), backoff)
            .await?;
        Ok(document::review_status(review, document::parse_review(&response)?)?)
    }

    /// POSTs JSON and returns the object in the response. The call is retried only if the server asks for that.
    pub async fn post(&self, endpoint: &Endpoint, body: Bytes) -> Result<Value, CallError> {
        let _slot = self.queue.acquire(OWN_CALLS).await?;
        document::parse_review(&self.post_with_retries(endpoint, body, RetryPolicy::NONE).await?)
    }

    /// Like [`Client::post`], for a client's request. The call counts against the share of `owner`: the user's name, or
    /// before authentication the client's address. `endpoint` is called when the call's turn has come.
    pub async fn post_for(
        &self,
        owner: &str,
        endpoint: impl FnOnce() -> Result<Endpoint, CallError> + Send + 'static,
        body: Bytes,
    ) -> Result<Value, GuardError<CallError>> {
        Ok(document::parse_review(&self.post_in_task(owner, endpoint, body, RetryPolicy::NONE).await?)?)
    }

    /// The request of a user who takes much CPU time is polled late. In a task of its own, the call does not time out
    /// for that reason.
    async fn post_in_task(
        &self,
        owner: &str,
        endpoint: impl FnOnce() -> Result<Endpoint, CallError> + Send + 'static,
        body: Bytes,
        backoff: RetryPolicy,
    ) -> Result<Response<Bytes>, GuardError<CallError>> {
        let client = self.clone();
        let owner = owner.to_owned();
        let mut task = JoinSet::new();
        task.spawn(async move {
            let _slot = client.queue.acquire(&owner).await?;
            let endpoint = endpoint()?;
            client.post_with_retries(&endpoint, body, backoff).await
        });

        match task.join_next().await {
            Some(Ok(result)) => Ok(result?),
            _ => Err(Undecided::Unavailable(Cause::Unforeseen, "the call of a webhook was canceled".to_owned()).into()),
        }
    }

    /// Retries after the delay in `Retry-After`, within the endpoint's timeout, and after other transient errors as
    /// `backoff` allows. The caller has a slot in the queue, and keeps it during a delay.
    async fn post_with_retries(
        &self,
        endpoint: &Endpoint,
        body: Bytes,
        backoff: RetryPolicy,
    ) -> Result<Response<Bytes>, CallError> {
        let timed_out = |_| CallError::Timeout(endpoint.timeout);
        let attempt = |deadline| timeout_at(deadline, self.post_once(endpoint, body.clone(), Redirects::SameServer));
        let mut deadline = Instant::now() + endpoint.timeout;
        let mut delays = backoff.delays();

        for _ in 0..RETRIES_MAX {
            let error = match attempt(deadline).await.map_err(timed_out)? {
                Err(error) if error.is_retryable() => error,
                result => return result,
            };
            if let Some(delay) = error.retry_delay() {
                timeout_at(deadline, sleep(delay)).await.map_err(timed_out)?;
            } else {
                let Some(delay) = delays.next() else { return Err(error) };
                tracing::debug!(%error, "webhook call failed, retrying");
                sleep(delay).await;
                deadline = Instant::now() + endpoint.timeout;
            }
        }
        attempt(deadline).await.map_err(timed_out)?
    }

    /// POSTs JSON to the server's URL and ignores the body of the response.
    pub async fn deliver(&self, body: Bytes, timeout: Duration) -> Result<(), CallError> {
        // Some servers echo what they receive.
        let response_bytes_max = RESPONSE_BYTES_MAX + body.len();
        let endpoint = Endpoint {
            response_bytes_max,
            ..Endpoint::new(self.base.clone(), timeout)
        };
        let _slot = self.queue.acquire(OWN_CALLS).await?;
        self.post_once(&endpoint, body, Redirects::KeepingBody).await.map(drop)
    }

    async fn post_once(
        &self,
        endpoint: &Endpoint,
        body: Bytes,
        redirects: Redirects,
    ) -> Result<Response<Bytes>, CallError> {
        let endpoint = Endpoint {
            url: without_trailing_slash(&endpoint.url),
            ..endpoint.clone()
        };
        error_for_status(
            self.call_with_redirects(Method::POST, endpoint, HeaderMap::new(), body, redirects)
                .await?,
        )
    }

    /// GETs the server's URL.
    pub async fn get(&self, timeout: Duration) -> Result<Bytes, CallError> {
        self.get_with_redirects(OWN_CALLS, self.base.clone(), HeaderMap::new(), timeout)
            .await
    }

    /// GETs any HTTPS URL, using the client's CAs but not its credentials.
    pub async fn get_url(
        &self,
        owner: &str,
        url: &str,
        bearer: Option<&str>,
        timeout: Duration,
    ) -> Result<Bytes, CallError> {
        let mut headers = HeaderMap::new();
        if let Some(token) = bearer {
            headers.insert(AUTHORIZATION, sensitive_header(format!("Bearer {token}")).map_err(transport_error)?);
        }
        self.without_credentials()
            .get_with_redirects(owner, https_url(url)?, headers, timeout)
            .await
    }

    /// Like [`Client::get_url`], for a JSON object. The names of its members are returned in lower case.
    pub async fn get_object(&self, url: &str, timeout: Duration) -> Result<Value, CallError> {
        document::parse_case_insensitive(&self.get_url(OWN_CALLS, url, None, timeout).await?)
    }

    fn without_credentials(&self) -> Client {
        Client {
            credentials: Credentials::None,
            headers: HeaderMap::new(),
            ..self.clone()
        }
    }

    /// GETs a document, following redirects to HTTPS URLs. Credentials are not sent to other hosts.
    async fn get_with_redirects(
        &self,
        owner: &str,
        url: Uri,
        headers: HeaderMap,
        timeout: Duration,
    ) -> Result<Bytes, CallError> {
        let _slot = self.queue.acquire(owner).await?;
        let endpoint = Endpoint::new(url, timeout);
        let response = self.call_with_redirects(Method::GET, endpoint, headers, Bytes::new(), Redirects::AnyServer);
        error_for_status(response.await?).map(Response::into_body)
    }

    /// Sends a request and follows its redirects.
    async fn call_with_redirects(
        &self,
        mut method: Method,
        mut endpoint: Endpoint,
        mut headers: HeaderMap,
        mut body: Bytes,
        redirects: Redirects,
    ) -> Result<Response<Bytes>, CallError> {
        let mut anonymous: Option<Client> = None;
        for _ in 0..=REDIRECTS_MAX {
            let client = anonymous.as_ref().unwrap_or(self);
            let response = client
                .exchange(method.clone(), &endpoint, headers.clone(), body.clone())
                .await?;
            let keeps_body = redirect::keeps_body(response.status());
            if redirects == Redirects::KeepingBody && !keeps_body {
                return Ok(response);
            }
            let Some(location) = redirect_target(&response) else {
                return Ok(response);
            };

            let host = endpoint.host.as_ref().and_then(|host| host.to_str().ok());
            let next = redirect::resolve(&endpoint.url, host, location)?;
            if next.authority() != endpoint.url.authority() {
                if redirects != Redirects::AnyServer {
                    return Err(CallError::BadResponse("a redirect to another host is not followed".to_owned()));
                }
                anonymous = Some(self.without_credentials());
                headers = HeaderMap::new();
            }

            if !keeps_body {
                method = Method::GET;
                body = Bytes::new();
            }
            endpoint.url = next;
        }
        Err(CallError::BadResponse(format!("stopped after {REDIRECTS_MAX} redirects")))
    }

    /// Sends one request and buffers the response, whatever its status. An empty `Accept` is not sent.
    pub async fn call(
        &self,
        method: Method,
        endpoint: &Endpoint,
        headers: HeaderMap,
        body: Bytes,
    ) -> Result<Response<Bytes>, CallError> {
        let _slot = self.queue.acquire(OWN_CALLS).await?;
        self.exchange(method, endpoint, headers, body).await
    }

    /// Like [`Client::call`], for a caller that has a slot in the queue.
    async fn exchange(
        &self,
        method: Method,
        endpoint: &Endpoint,
        mut headers: HeaderMap,
        body: Bytes,
    ) -> Result<Response<Bytes>, CallError> {
        const JSON: HeaderValue = HeaderValue::from_static("application/json");
        if headers
            .entry(ACCEPT)
            .or_insert(HeaderValue::from_static("application/json, */*"))
            .is_empty()
        {
            headers.remove(ACCEPT);
        }

        if !body.is_empty() {
            headers.entry(CONTENT_TYPE).or_insert(JSON);
        }

        headers.extend(endpoint.headers.clone());
        headers.extend(endpoint.host.clone().map(|host| (HOST, host)));
        headers.insert(USER_AGENT, HeaderValue::from_static(concat!("kuorum/", env!("CARGO_PKG_VERSION"))));
        let mut request = Request::new(body);
        *request.method_mut() = method;
        *request.uri_mut() = endpoint.url.clone();
        *request.headers_mut() = headers;

        let exchange = async {
            let (parts, body) = self.send_buffered(request).await?.into_parts();
            let body = Limited::new(body, endpoint.response_bytes_max)
                .collect()
                .await
                .map_err(|error| match error.is::<http_body_util::LengthLimitError>() {
                    true => CallError::too_long(endpoint.response_bytes_max),
                    false => CallError::from_connection_error(&*error, &endpoint.url),
                })?;
            let body = document::decompress(&parts.headers, body.to_bytes(), endpoint.response_bytes_max)?;
            Ok(Response::from_parts(parts, body))
        };

        tokio::time::timeout(endpoint.timeout, exchange)
            .await
            .map_err(|_| CallError::Timeout(endpoint.timeout))?
    }

    /// Sends a request with the client's credentials and streams the response. The caller must limit time and size.
    pub fn stream(&self, request: Request<Body>) -> BoxFuture<'_, Result<Response<Incoming>, CallError>> {
        // Boxed so that hyper's client is compiled in this crate, and not again in each that calls it.
        match request.body().is_end_stream() {
            true => self.send_buffered(request.map(|_| Bytes::new())),
            false => Box::pin(self.send(request)),
        }
    }

    /// Like Go's transport, sends a request again that the server has turned away without processing it.
    fn send_buffered(&self, request: Request<Bytes>) -> BoxFuture<'_, Result<Response<Incoming>, CallError>> {
        Box::pin(async move {
            let mut retries = 0;
            loop {
                match self
                    .send(request.clone().map(|body| Full::new(body).map_err(Into::into).boxed_unsync()))
                    .await
                {
                    Err(CallError::NotProcessed(_)) if retries < RETRIES_MAX => retries += 1,
                    result => return result,
                }
            }
        })
    }

    async fn send(&self, mut request: Request<Body>) -> Result<Response<Incoming>, CallError> {
        let method = request.method().clone();
        let url = request.uri().clone();
        let started = std::time::Instant::now();
        let (authorization, exec_credentials) = self.authorization().await?;
        let headers = request.headers_mut();
        headers.extend(self.headers.clone());
        headers.extend(authorization.map(|value| (AUTHORIZATION, value)));
        headers.extend(
            self.transport
                .proxies
                .authorization(&url)
                .map(|value| (PROXY_AUTHORIZATION, value)),
        );

        let connections = self
            .transport
            .connections(
                exec_credentials
                    .as_ref()
                    .and_then(|exec_credentials| exec_credentials.identity.as_ref()),
            )
            .map_err(transport_error)?;

        let pool = match () {
            () if headers.contains_key(UPGRADE) => &connections.upgrades,
            () if request.extensions().get::<LongRunning>().is_some() => &connections.dedicated,
            () => &connections.calls,
        };
        let response = pool.request(request).await;
        self.record_metrics(&method, response.as_ref().ok().map(Response::status), started.elapsed());

        let response = response.map_err(|error| CallError::from_connection_error(&error, &url))?;
        if let (StatusCode::UNAUTHORIZED, Credentials::ExecPlugin(plugin), Some(credentials)) =
            (response.status(), &self.credentials, &exec_credentials)
        {
            plugin.invalidate(credentials).await;
        }
        Ok(response)
    }

    /// Makes later calls open new connections. In-flight calls are unaffected.
    pub fn reconnect(&self) {
        self.transport.reset_pools();
    }

    /// Returns `None` if the client uses no egress tunnel.
    pub fn tunnel_failures(&self) -> Option<crate::egress::TunnelFailures> {
        self.transport.tunnel_failures()
    }

    /// The `host` of the client's metrics. It is the configured host rather than the dialed one, because pod and node
    /// addresses are unbounded.
    pub fn host_label(&self) -> &str {
        self.base
            .authority()
            .and_then(|authority| authority.as_str().rsplit('@').next())
            .unwrap_or_default()
    }

    fn record_metrics(&self, method: &Method, code: Option<StatusCode>, elapsed: Duration) {
        let method = ["GET", "POST", "PUT", "PATCH", "DELETE"]
            .into_iter()
            .find(|standard| method == *standard)
            .unwrap_or("other");
        let host = self.host_label().to_owned();
        let code = code.map_or_else(|| "<error>".to_owned(), |code| code.as_str().to_owned());
        metrics::histogram!("rest_client_request_duration_seconds", "host" => host.clone(), "verb" => method)
            .record(elapsed);
        metrics::counter!("rest_client_requests_total", "code" => code, "host" => host, "method" => method)
            .increment(1);
    }

    /// Returns the `Authorization` header, and the exec plugin's credentials if there is a plugin.
    async fn authorization(&self) -> Result<(Option<HeaderValue>, Option<Arc<exec::Credentials>>), CallError> {
        let bearer = |token: &str| sensitive_header(format!("Bearer {token}")).map(Some).map_err(transport_error);
        match &self.credentials {
            Credentials::None => Ok((None, None)),
            Credentials::Fixed(value) => Ok((Some(value.clone()), None)),
            Credentials::File(file) => {
                let token = file.current().map_err(|error| CallError::Transport(error.to_string()))?;
                Ok((bearer(&token)?, None))
            }
            Credentials::ExecPlugin(plugin) => {
                let failed = |error| CallError::Transport(format!("getting credentials: {}", with_causes(&error)));
                let credentials = plugin.credentials().await.map_err(failed)?;
                let header = match &credentials.token {
                    Some(token) => bearer(token)?,
                    None => None,
                };
                Ok((header, Some(credentials)))
            }
        }
    }
}

fn parse_base_url(server: &str) -> Result<Uri, TrustError> {
    let base: Uri = server.parse().map_err(|e| TrustError::BadServer(format!("{server:?}: {e}")))?;
    if base.host().is_none() {
        return Err(TrustError::BadServer(format!("{server:?}: no host")));
    }
    Ok(base)
}

fn transport_error(error: TrustError) -> CallError {
    CallError::Transport(error.to_string())
}

fn sensitive_header(text: String) -> Result<HeaderValue, TrustError> {
    let mut value = HeaderValue::from_bytes(text.as_bytes()).map_err(|_| TrustError::BadCredentials)?;
    value.set_sensitive(true);
    Ok(value)
}

/// Accepts the codes that client-go accepts.
fn error_for_status(response: Response<Bytes>) -> Result<Response<Bytes>, CallError> {
    if matches!(response.status().as_u16(), 200..=206) {
        Ok(response)
    } else {
        Err(CallError::from_response(&response))
    }
}

fn https_url(text: &str) -> Result<Uri, CallError> {
    let url = text.parse::<Uri>().ok().filter(|url| url.scheme_str() == Some("https"));
    url.ok_or_else(|| CallError::BadResponse(format!("{text} is not an https URL")))
}

/// client-go cleans the path of a webhook's URL, so a server that is configured as `/hook/` expects `/hook`.
fn without_trailing_slash(url: &Uri) -> Uri {
    let path = clean_path(url.path().trim_end_matches('/'));
    let mut parts = url.clone().into_parts();
    parts.path_and_query = url
        .query()
        .map_or_else(|| path.parse(), |query| format!("{path}?{query}").parse())
        .ok();
    Uri::from_parts(parts).unwrap_or_else(|_| url.clone())
}
