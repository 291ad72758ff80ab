//! The HTTP client of webhooks: JSON over HTTPS, with limits on time and size.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, PROXY_AUTHORIZATION, RETRY_AFTER, USER_AGENT};
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode, Uri};
use http_body_util::{BodyExt, Full, Limited};
use hyper_rustls::HttpsConnector;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use kuorum_certificates::{Identity, Roots};
use kuorum_schema::text::plain;
use rustls_pki_types::ServerName;
use serde_json::Value;

use super::connector::{Connector, Proxies};
use super::exec::{self, Plugin};
use super::kubeconfig::{Kubeconfig, Token};
use super::tls::{self, TrustError};
use super::trust::{Followed, Source, Trust};

/// An answer longer than this is refused: no review or key set is larger.
const ANSWER_BYTES_MAX: usize = 3 * 1024 * 1024;
/// A connection that nobody uses is closed after this time.
const IDLE_TIMEOUT: Duration = Duration::from_secs(90);

/// Why a call has no answer.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// Could not be sent, or no whole answer came back.
    #[error("{0}")]
    Transport(String),
    #[error("timed out after {} s", .0.as_secs())]
    Timeout(Duration),
    #[error("{}", status_text(.code, .text))]
    Status { code: StatusCode, text: String, retry_after: Option<u64> },
    /// The answer is not what was asked for.
    #[error("{0}")]
    BadAnswer(String),
}

fn status_text(code: &StatusCode, text: &str) -> String {
    if text.is_empty() { format!("the server answered {code}") } else { text.to_owned() }
}

impl CallError {
    /// Whether the same call may succeed a little later.
    pub fn may_heal(&self) -> bool {
        match self {
            CallError::Transport(_) => true,
            CallError::Status { code, retry_after, .. } => {
                retry_after.is_some()
                    || matches!(
                        *code,
                        StatusCode::INTERNAL_SERVER_ERROR
                            | StatusCode::TOO_MANY_REQUESTS
                            | StatusCode::SERVICE_UNAVAILABLE
                            | StatusCode::GATEWAY_TIMEOUT
                    )
            }
            CallError::Timeout(_) | CallError::BadAnswer(_) => false,
        }
    }
}

type Pool = hyper_util::client::legacy::Client<HttpsConnector<Connector>, Full<Bytes>>;

/// A client of one server. Keeps connections; cheap to clone.
#[derive(Clone)]
pub struct Client {
    transport: Arc<Transport>,
    base: Uri,
    credentials: Credentials,
    /// Sent with each request.
    headers: HeaderMap,
}

/// How a server is reached.
struct Transport {
    certificates: Followed,
    server_name: Option<ServerName<'static>>,
    proxies: Proxies,
    current: ArcSwap<Connections>,
}

/// Connections, and the certificates that they were made with.
struct Connections {
    trust: Arc<Trust>,
    /// What a program gave.
    given: Option<Identity>,
    pool: Pool,
}

#[derive(Clone)]
enum Credentials {
    None,
    Fixed(HeaderValue),
    File(std::path::PathBuf),
    Program(Arc<Plugin>),
}

impl Transport {
    fn new(source: Source, server_name: Option<ServerName<'static>>, proxies: Proxies) -> Result<Self, TrustError> {
        let certificates = Followed::new(source)?;
        let trust = certificates.current();
        let pool = pool(&trust, None, server_name.clone(), &proxies)?;
        let current = ArcSwap::from_pointee(Connections { trust, given: None, pool });
        Ok(Transport { certificates, server_name, proxies, current })
    }

    /// The connections for the certificates of now, and for one that a program gave; new ones where these are others
    /// than before.
    fn pool(&self, given: Option<&Identity>) -> Result<Pool, TrustError> {
        let trust = self.certificates.current();
        let current = self.current.load();
        if Arc::ptr_eq(&trust, &current.trust) && given.map(Arc::as_ptr) == current.given.as_ref().map(Arc::as_ptr) {
            return Ok(current.pool.clone());
        }
        let pool = pool(&trust, given, self.server_name.clone(), &self.proxies)?;
        self.current.store(Arc::new(Connections { trust, given: given.cloned(), pool: pool.clone() }));
        Ok(pool)
    }
}

fn pool(
    trust: &Trust,
    given: Option<&Identity>,
    server_name: Option<ServerName<'static>>,
    proxies: &Proxies,
) -> Result<Pool, TrustError> {
    let connector = Connector::new(tls::client_config(trust.roots.clone(), None)?, proxies.clone());
    let tls = tls::client_config(trust.roots.clone(), trust.identity.as_ref().or(given).cloned())?;
    let builder = hyper_rustls::HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http();
    let connector = match server_name {
        Some(name) => builder
            .with_server_name_resolver(hyper_rustls::FixedServerNameResolver::new(name))
            .enable_http1()
            .wrap_connector(connector),
        None => builder.enable_http1().wrap_connector(connector),
    };
    Ok(hyper_util::client::legacy::Client::builder(TokioExecutor::new())
        .pool_idle_timeout(IDLE_TIMEOUT)
        .pool_timer(TokioTimer::new())
        .build(connector))
}

impl Client {
    /// The client of a kubeconfig's server.
    pub fn of(kubeconfig: &Kubeconfig) -> Result<Self, TrustError> {
        let source = Source::Pem {
            authority: kubeconfig.certificate_authority.clone(),
            identity: kubeconfig.client_certificate.clone(),
            trusts_any: kubeconfig.insecure_skip_tls_verify,
        };
        let server_name = match &kubeconfig.tls_server_name {
            Some(name) => {
                let name = ServerName::try_from(name.to_owned());
                Some(name.map_err(|e| TrustError::BadServer(format!("tls-server-name: {e}")))?)
            }
            None => None,
        };
        let proxies = match &kubeconfig.proxy_url {
            Some(url) => Proxies::at_url(url).map_err(TrustError::BadServer)?,
            None => Proxies::of_environment(),
        };
        let credentials = match (&kubeconfig.token, &kubeconfig.basic, &kubeconfig.exec) {
            (Some(Token::Text(token)), ..) => Credentials::Fixed(secret(format!("Bearer {token}"))?),
            (Some(Token::File(path)), ..) => Credentials::File(path.clone()),
            (None, Some((user, password)), _) => {
                Credentials::Fixed(secret(format!("Basic {}", STANDARD.encode(format!("{user}:{password}"))))?)
            }
            (None, None, Some(exec)) if kubeconfig.client_certificate.is_none() => {
                Credentials::Program(Arc::new(Plugin::new(exec.clone())))
            }
            (None, None, _) => Credentials::None,
        };
        let mut headers = HeaderMap::new();
        for (name, value) in &kubeconfig.impersonation {
            headers.append(*name, HeaderValue::from_str(value).map_err(|_| TrustError::BadCredentials)?);
        }
        let transport = Transport::new(source, server_name, proxies)?;
        let base = base(&kubeconfig.url())?;
        Ok(Client { transport: Arc::new(transport), base, credentials, headers })
    }

    /// The client of `server` (`https://host:port/path`), whose certificate `roots` vouch for; without roots it is not
    /// checked.
    pub fn new(server: &str, roots: Option<Arc<Roots>>) -> Result<Self, TrustError> {
        let transport = Transport::new(Source::Fixed(roots), None, Proxies::of_environment())?;
        let base = base(server)?;
        Ok(Client { transport: Arc::new(transport), base, credentials: Credentials::None, headers: HeaderMap::new() })
    }

    /// POSTs JSON to the server's URL and gives the JSON that it answers.
    pub async fn post(&self, body: &Value, timeout: Duration) -> Result<Value, CallError> {
        self.post_bytes(Bytes::from(body.to_string()), timeout).await
    }

    /// As [`Client::post`], JSON that is encoded already.
    pub async fn post_bytes(&self, body: Bytes, timeout: Duration) -> Result<Value, CallError> {
        let answer = self.send(Method::POST, self.base.clone(), body, timeout).await?;
        if answer.is_empty() {
            return Ok(Value::Null);
        }
        serde_json::from_slice(&answer).map_err(|e| CallError::BadAnswer(format!("the answer is not JSON: {e}")))
    }

    /// GETs the server's URL.
    pub async fn get(&self, timeout: Duration) -> Result<Bytes, CallError> {
        self.send(Method::GET, self.base.clone(), Bytes::new(), timeout).await
    }

    /// GETs any HTTPS URL, with the client's trust and without its credentials.
    pub async fn get_url(&self, url: &str, bearer: Option<&str>, timeout: Duration) -> Result<Bytes, CallError> {
        let url: Uri = url.parse().map_err(|e| CallError::BadAnswer(format!("{url:?} is not a URL: {e}")))?;
        if url.scheme_str() != Some("https") {
            return Err(CallError::BadAnswer(format!("{url} is not an https URL")));
        }
        let credentials = match bearer {
            Some(token) => {
                let value = secret(format!("Bearer {token}")).map_err(|e| CallError::Transport(e.to_string()))?;
                Credentials::Fixed(value)
            }
            None => Credentials::None,
        };
        Client { credentials, headers: HeaderMap::new(), ..self.clone() }
            .send(Method::GET, url, Bytes::new(), timeout)
            .await
    }

    async fn send(&self, method: Method, url: Uri, body: Bytes, timeout: Duration) -> Result<Bytes, CallError> {
        let mut request = Request::builder()
            .method(method)
            .uri(url)
            .header(ACCEPT, "application/json")
            .header(CONTENT_TYPE, "application/json")
            .header(USER_AGENT, concat!("kuorum/", env!("CARGO_PKG_VERSION")))
            .body(Full::new(body))
            .map_err(|e| CallError::Transport(e.to_string()))?;
        for (name, value) in &self.headers {
            request.headers_mut().append(name.clone(), value.clone());
        }
        if let Some(value) = self.transport.proxies.authorization(request.uri()) {
            request.headers_mut().insert(PROXY_AUTHORIZATION, value);
        }
        let exchange = async {
            let (authorization, program) = self.authorization().await?;
            if let Some(value) = authorization {
                request.headers_mut().insert(AUTHORIZATION, value);
            }
            let given = program.as_ref().and_then(|program| program.identity.as_ref());
            let pool = self.transport.pool(given).map_err(failed)?;
            let response = pool.request(request).await.map_err(transport)?;
            let (parts, body) = response.into_parts();
            if let (StatusCode::UNAUTHORIZED, Credentials::Program(plugin), Some(given)) =
                (parts.status, &self.credentials, &program)
            {
                plugin.refused(given).await;
            }
            let body = Limited::new(body, ANSWER_BYTES_MAX).collect().await;
            let body = body.map_err(|e| CallError::Transport(e.to_string()))?.to_bytes();
            Ok((parts, body))
        };
        let (parts, body) =
            tokio::time::timeout(timeout, exchange).await.map_err(|_| CallError::Timeout(timeout))??;
        if parts.status.is_success() {
            return Ok(body);
        }
        let retry_after = parts.headers.get(RETRY_AFTER).and_then(|v| v.to_str().ok()?.parse().ok());
        let message = serde_json::from_slice::<Value>(&body).ok();
        let text = message.and_then(|m| Some(m["message"].as_str()?.to_owned())).unwrap_or_default();
        Err(CallError::Status { code: parts.status, text, retry_after })
    }

    /// The header that says who this is, and what a program gave for it.
    async fn authorization(&self) -> Result<(Option<HeaderValue>, Option<Arc<exec::Credentials>>), CallError> {
        let bearer = |token: &str| secret(format!("Bearer {token}")).map(Some).map_err(failed);
        match &self.credentials {
            Credentials::None => Ok((None, None)),
            Credentials::Fixed(value) => Ok((Some(value.clone()), None)),
            Credentials::File(path) => {
                let unreadable = |e| CallError::Transport(format!("cannot read {}: {e}", path.display()));
                let token = tokio::fs::read(path).await.map_err(unreadable)?;
                let token = String::from_utf8_lossy(&plain(&token)).trim().to_owned();
                Ok((bearer(&token)?, None))
            }
            Credentials::Program(plugin) => {
                let given = plugin.credentials().await;
                let given = given.map_err(|why| CallError::Transport(format!("getting credentials: {why}")))?;
                let header = match &given.token {
                    Some(token) => bearer(token)?,
                    None => None,
                };
                Ok((header, Some(given)))
            }
        }
    }
}

fn base(server: &str) -> Result<Uri, TrustError> {
    let base: Uri = server.parse().map_err(|e| TrustError::BadServer(format!("{server:?}: {e}")))?;
    if base.host().is_none() {
        return Err(TrustError::BadServer(format!("{server:?}: no host")));
    }
    Ok(base)
}

fn failed(error: TrustError) -> CallError {
    CallError::Transport(error.to_string())
}

fn secret(text: String) -> Result<HeaderValue, TrustError> {
    let mut value = HeaderValue::from_str(&text).map_err(|_| TrustError::BadCredentials)?;
    value.set_sensitive(true);
    Ok(value)
}

/// The client's error with what is behind it, where the reason is.
fn transport(error: hyper_util::client::legacy::Error) -> CallError {
    let mut text = error.to_string();
    let mut source = std::error::Error::source(&error);
    while let Some(cause) = source {
        text = format!("{text}: {cause}");
        source = cause.source();
    }
    CallError::Transport(text)
}
