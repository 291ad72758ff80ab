//! A plain HTTP client without hidden retries. It distinguishes requests that were never sent from requests whose
//! response was lost, and reports the cause of every failure.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use bytes::Bytes;
use http::{Extensions, Method, Request, Uri};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::{Connected, Connection, HttpConnector, HttpInfo};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde::Deserialize;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tower::util::BoxCloneSyncService;
use tower::{BoxError, ServiceExt};

use super::lock;
use super::recorder::{Cause, Recorder};

/// Longer than a leader election, so that most requests get a response, and much shorter than the injected pauses.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Idle connections are closed early, because each is pinned to the front-end that the load balancer chose.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);
/// Less than the shutdown delay, during which each response announces that its connection closes. So a front-end closes
/// without notice only a connection that has been idle for longer.
const IDLE_MIN: Duration = Duration::from_secs(1);

type Connector = BoxCloneSyncService<Uri, TokioIo<TcpStream>, BoxError>;
/// When each connection was opened or last used, by its local and remote address.
type LastUses = Mutex<HashMap<(SocketAddr, SocketAddr), Instant>>;
/// A cause, and the message that goes with it.
type Failure = (Cause, String);

/// A client with the administrator's certificate. Cheap to clone.
#[derive(Clone)]
pub struct Api {
    http: Client<HttpsConnector<Connector>, Full<Bytes>>,
    last_uses: Arc<LastUses>,
    recorder: Arc<Recorder>,
    /// The load balancer first, then each front-end.
    servers: Vec<String>,
}

/// The outcome of sending a request.
#[derive(Debug)]
pub enum SendOutcome {
    /// The server responded.
    Response(BufferedResponse),
    /// No server was reached.
    NotSent,
    /// The request was sent but got no response, so the server may or may not have processed it.
    Lost(String),
}

/// A buffered HTTP response.
#[derive(Debug)]
pub struct BufferedResponse {
    /// The status code.
    pub code: u16,
    /// The whole body.
    pub body: Bytes,
}

impl BufferedResponse {
    /// Returns whether the request had no effect and can be retried. A full disk is reported as 500, as with etcd.
    pub fn is_rejection(&self) -> bool {
        matches!(self.code, 429 | 503) || self.code == 500 && self.status().message.ends_with("database space exceeded")
    }

    /// Parses the body of an error response as a Status.
    pub fn status(&self) -> Status {
        serde_json::from_slice(&self.body).unwrap_or_default()
    }
}

/// A Kubernetes Status object.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Status {
    /// `Conflict`, `AlreadyExists`…
    pub reason: String,
    /// The human-readable message.
    pub message: String,
    /// The HTTP code.
    pub code: u16,
}

impl Api {
    /// Creates a client for the load balancer and front-ends at `servers`, using the output of `kuorum pki init`.
    pub fn new(servers: Vec<String>, pki: &Path, recorder: Arc<Recorder>) -> Result<Self> {
        let mut roots = rustls::RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(pki.join("ca.crt")).context("ca.crt")?)?;
        let certificate = CertificateDer::from_pem_file(pki.join("admin.crt")).context("admin.crt")?;
        let key = PrivateKeyDer::from_pem_file(pki.join("admin.key")).context("admin.key")?;
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let tls = rustls::ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_client_auth_cert(vec![certificate], key)?;

        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));

        let last_uses = Arc::new(LastUses::default());
        let opened = last_uses.clone();
        let tcp = ServiceExt::<Uri>::map_response(tcp, move |stream: TokioIo<TcpStream>| {
            lock(&opened).extend(addresses(&extras(&stream.connected())).map(|key| (key, Instant::now())));
            stream
        });

        let tcp = Connector::new(ServiceExt::<Uri>::map_err(tcp, BoxError::from));
        let connector = HttpsConnectorBuilder::new()
            .with_tls_config(tls)
            .https_only()
            .enable_http1()
            .wrap_connector(tcp);
        let http = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .build(connector);
        Ok(Self { http, last_uses, recorder, servers })
    }

    /// Returns the number of servers: the load balancer plus each front-end.
    pub fn server_count(&self) -> usize {
        self.servers.len()
    }

    /// Sends a request once, to the load balancer (0) or a front-end (1…), and buffers the response.
    pub async fn send(&self, server: usize, method: Method, path: &str, body: impl Into<Bytes>) -> SendOutcome {
        let called = self.recorder.now();
        let buffered = async {
            let response = self.request(server, method, path, body.into()).await?;
            let code = response.status().as_u16();
            let body = response
                .into_body()
                .collect()
                .await
                .map_err(|error| (Cause::Reset, error.to_string()))?;
            Ok(BufferedResponse { code, body: body.to_bytes() })
        };

        match self.attempt(server, called, buffered).await {
            Ok(response) => {
                self.record_status(server, called, response.code, || response.status().message);
                SendOutcome::Response(response)
            }
            Err(outcome) => outcome,
        }
    }

    /// Sends a request once and returns as soon as the response headers arrive.
    ///
    /// # Errors
    /// [`SendOutcome::NotSent`] or [`SendOutcome::Lost`].
    pub async fn open(
        &self,
        server: usize,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<http::Response<Incoming>, SendOutcome> {
        let called = self.recorder.now();
        let response = self.attempt(server, called, self.request(server, method, path, body)).await?;
        self.record_status(server, called, response.status().as_u16(), || path.to_owned());
        Ok(response)
    }

    /// Returns whether a front-end says that it is ready.
    pub async fn is_ready(&self, server: usize) -> bool {
        let response = timeout(REQUEST_TIMEOUT, self.request(server, Method::GET, "/readyz", Bytes::new())).await;
        matches!(response, Ok(Ok(response)) if response.status() == 200)
    }

    /// Limits the time of a request, and records its failure.
    async fn attempt<T>(
        &self,
        server: usize,
        called: u64,
        request: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, SendOutcome> {
        let timed_out = |_| Err((Cause::TimedOut, format!("no response within {REQUEST_TIMEOUT:?}")));
        timeout(REQUEST_TIMEOUT, request)
            .await
            .unwrap_or_else(timed_out)
            .map_err(|(cause, message)| {
                self.recorder.record_failure(server, called, cause, &message);
                if cause == Cause::Unsent {
                    SendOutcome::NotSent
                } else {
                    SendOutcome::Lost(message)
                }
            })
    }

    /// Other codes, such as 404 and 409, are answers that the workload expects.
    fn record_status(&self, server: usize, called: u64, code: u16, message: impl FnOnce() -> String) {
        if code == 429 || code >= 500 {
            self.recorder.record_failure(server, called, Cause::Status(code), &message());
        }
    }

    async fn request(
        &self,
        server: usize,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<http::Response<Incoming>, Failure> {
        let kind = if method == Method::PATCH {
            "application/merge-patch+json"
        } else {
            "application/json"
        };
        let request = Request::builder()
            .method(method)
            .uri(format!("https://{}{path}", self.servers[server]))
            .header("Content-Type", kind)
            .header("Accept", "application/json")
            .body(Full::new(body))
            .map_err(|error| (Cause::Unsent, error.to_string()))?;

        let sent = Instant::now();
        let response = self.http.request(request).await.map_err(|error| self.classify(error, sent))?;
        lock(&self.last_uses).extend(addresses(response.extensions()).map(|key| (key, sent)));
        Ok(response)
    }

    fn classify(&self, error: hyper_util::client::legacy::Error, sent: Instant) -> Failure {
        let connection = error.connect_info().and_then(|connected| addresses(&extras(connected)));
        let idle = connection.and_then(|key| Some(sent.saturating_duration_since(*lock(&self.last_uses).get(&key)?)));
        let cause = match idle {
            _ if error.is_connect() => Cause::Unsent,
            Some(idle) if idle >= IDLE_MIN => Cause::IdleRace,
            _ => Cause::Reset,
        };

        let error = anyhow::Error::from(error);
        let elapsed = sent.elapsed();
        (
            cause,
            format!(
                "{error:#}, after {elapsed:.0?} on a connection that was idle for {:.0?}",
                idle.unwrap_or_default()
            ),
        )
    }

    /// Retries a request until it succeeds. Used for the workload's setup and final checks.
    ///
    /// # Errors
    /// On a permanent error, or when the attempts are exhausted.
    pub async fn retry(&self, method: Method, path: &str, body: String) -> Result<BufferedResponse> {
        self.retry_at(None, method, path, body).await
    }

    /// Like [`Api::retry`], but at the given server, or round-robin if `server` is `None`.
    ///
    /// # Errors
    /// See [`Api::retry`].
    pub async fn retry_at(
        &self,
        server: Option<usize>,
        method: Method,
        path: &str,
        body: String,
    ) -> Result<BufferedResponse> {
        let mut last = String::new();
        for attempt in 0..RETRY_ATTEMPTS {
            match self
                .send(server.unwrap_or(attempt % self.server_count()), method.clone(), path, body.clone())
                .await
            {
                SendOutcome::Response(response) if (200..300).contains(&response.code) => return Ok(response),
                // An earlier attempt succeeded, but its response was lost.
                SendOutcome::Response(response) if response.code == 409 && method == Method::POST => {
                    return Ok(response);
                }
                // 404 is retried, because with a planted defect a new object may not be visible everywhere yet.
                SendOutcome::Response(response) if response.code < 429 && response.code != 404 => {
                    anyhow::bail!("{method} {path}: {} {}", response.code, response.status().message)
                }
                SendOutcome::Response(response) => last = format!("{} {}", response.code, response.status().message),
                SendOutcome::NotSent => last = "no connection".to_owned(),
                SendOutcome::Lost(error) => last = error,
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
        anyhow::bail!("{method} {path}: {last}, {RETRY_ATTEMPTS} times")
    }
}

fn extras(connected: &Connected) -> Extensions {
    let mut extras = Extensions::new();
    connected.get_extras(&mut extras);
    extras
}

fn addresses(extensions: &Extensions) -> Option<(SocketAddr, SocketAddr)> {
    extensions.get::<HttpInfo>().map(|info| (info.local_addr(), info.remote_addr()))
}

const RETRY_ATTEMPTS: usize = 100;
const RETRY_DELAY: Duration = Duration::from_millis(100);
