//! Requests as a plain HTTP client sends them: nothing is sent twice, and what is known of a request that got no answer
//! is kept apart (it never left, or it may have arrived).

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use bytes::Bytes;
use http::{Method, Request};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde::Deserialize;

/// Above a leader's loss, so that most requests get an answer; far below the pauses that are injected.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Connections that a balancer's choice binds to one front-end are not kept for long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

/// A client with the administrator's certificate. Cheap to clone.
#[derive(Clone)]
pub struct Api {
    http: Client<HttpsConnector<HttpConnector>, Full<Bytes>>,
    /// The balancer first, then each front-end.
    servers: Vec<String>,
}

/// How a request ended.
#[derive(Debug)]
pub enum Reply {
    /// The server's answer.
    Answer(Answer),
    /// No server was reached.
    NotSent,
    /// It was on its way: the server may have it or not.
    Lost(String),
}

/// An answer.
#[derive(Debug)]
pub struct Answer {
    /// The status code.
    pub code: u16,
    /// The whole body.
    pub body: Bytes,
}

impl Answer {
    /// Whether the request had no effect, and may be sent again. A full disk is a 500, as with etcd.
    pub fn is_refusal(&self) -> bool {
        matches!(self.code, 429 | 503) || self.code == 500 && self.status().message.ends_with("database space exceeded")
    }

    /// Kubernetes' reason and message, of an error.
    pub fn status(&self) -> Status {
        serde_json::from_slice(&self.body).unwrap_or_default()
    }
}

/// An error as Kubernetes tells it.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Status {
    /// `Conflict`, `AlreadyExists`…
    pub reason: String,
    /// For people.
    pub message: String,
    /// The HTTP code.
    pub code: u16,
}

impl Api {
    /// A client of the balancer and the front-ends at these addresses, with what `kuorum pki init` has made.
    pub fn new(servers: Vec<String>, pki: &Path) -> Result<Self> {
        let mut roots = rustls::RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(pki.join("ca.crt")).context("ca.crt")?)?;
        let certificate = CertificateDer::from_pem_file(pki.join("admin.crt")).context("admin.crt")?;
        let key = PrivateKeyDer::from_pem_file(pki.join("admin.key")).context("admin.key")?;
        let provider = std::sync::Arc::new(rustls::crypto::ring::default_provider());
        let tls = rustls::ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_client_auth_cert(vec![certificate], key)?;
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
        let connector =
            HttpsConnectorBuilder::new().with_tls_config(tls).https_only().enable_http1().wrap_connector(tcp);
        let http = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .build(connector);
        Ok(Self { http, servers })
    }

    /// How many ways there are: the balancer, and each front-end.
    pub fn ways(&self) -> usize {
        self.servers.len()
    }

    /// Sends a request once, to the balancer (0) or a front-end (1…), and reads the whole answer.
    pub async fn send(&self, way: usize, method: Method, path: &str, body: impl Into<Bytes>) -> Reply {
        let answer = async {
            let response = self.open(way, method, path, body.into()).await?;
            let code = response.status().as_u16();
            match response.into_body().collect().await {
                Ok(body) => Ok(Answer { code, body: body.to_bytes() }),
                Err(error) => Err(Reply::Lost(error.to_string())),
            }
        };
        match tokio::time::timeout(REQUEST_TIMEOUT, answer).await {
            Ok(Ok(answer)) => Reply::Answer(answer),
            Ok(Err(reply)) => reply,
            Err(_) => Reply::Lost(format!("no answer in {REQUEST_TIMEOUT:?}")),
        }
    }

    /// Sends a request once, and returns when the answer begins.
    ///
    /// # Errors
    /// [`Reply::NotSent`] or [`Reply::Lost`].
    pub async fn open(
        &self,
        way: usize,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<http::Response<Incoming>, Reply> {
        let kind = if method == Method::PATCH { "application/merge-patch+json" } else { "application/json" };
        let request = Request::builder()
            .method(method)
            .uri(format!("https://{}{path}", self.servers[way]))
            .header("Content-Type", kind)
            .header("Accept", "application/json")
            .body(Full::new(body))
            .map_err(|error| Reply::Lost(error.to_string()))?;
        self.http
            .request(request)
            .await
            .map_err(|error| if error.is_connect() { Reply::NotSent } else { Reply::Lost(error.to_string()) })
    }

    /// Sends a request again until it succeeds: for what the load itself needs.
    ///
    /// # Errors
    /// A refusal that more tries do not change.
    pub async fn insist(&self, method: Method, path: &str, body: String) -> Result<Answer> {
        self.insist_at(None, method, path, body).await
    }

    /// As [`Api::insist`], at one server where one is given, else at each in turn.
    ///
    /// # Errors
    /// See there.
    pub async fn insist_at(&self, way: Option<usize>, method: Method, path: &str, body: String) -> Result<Answer> {
        let mut last = String::new();
        for attempt in 0..INSIST_ATTEMPTS {
            match self.send(way.unwrap_or(attempt % self.ways()), method.clone(), path, body.clone()).await {
                Reply::Answer(answer) if (200..300).contains(&answer.code) => return Ok(answer),
                // It was there, from a try whose answer was lost.
                Reply::Answer(answer) if answer.code == 409 && method == Method::POST => return Ok(answer),
                // What was just made may not have come everywhere, where a defect was planted.
                Reply::Answer(answer) if answer.code < 429 && answer.code != 404 => {
                    anyhow::bail!("{method} {path}: {} {}", answer.code, answer.status().message)
                }
                Reply::Answer(answer) => last = format!("{} {}", answer.code, answer.status().message),
                Reply::NotSent => last = "no connection".to_owned(),
                Reply::Lost(error) => last = error,
            }
            tokio::time::sleep(INSIST_PAUSE).await;
        }
        anyhow::bail!("{method} {path}: {last}, {INSIST_ATTEMPTS} times")
    }
}

const INSIST_ATTEMPTS: usize = 100;
const INSIST_PAUSE: Duration = Duration::from_millis(100);
