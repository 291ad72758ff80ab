//! A client that keeps sending requests to one front-end, and records since when they fail.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use http::Method;
use http::header::{AUTHORIZATION, CONTENT_TYPE, USER_AGENT};
use http_body_util::{BodyExt, Full};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::{Value, json};

use super::case::Rate;

/// Shorter than the server's timeout for any dependency, so the client gives up before a hang is answered.
const SHORT_TIMEOUT: Duration = Duration::from_secs(4);
const LONG_TIMEOUT: Duration = Duration::from_secs(40);
const WARM_UP_CONCURRENCY: usize = 8;

type Http = hyper_util::client::legacy::Client<HttpsConnector<HttpConnector>, Full<Bytes>>;

/// A request that needs a dependency. `$NAME` stands for a new name, which no cache knows.
#[derive(Clone)]
pub struct Request {
    method: Method,
    path: String,
    body: String,
}

impl Request {
    pub fn get(path: &str) -> Self {
        Request {
            method: Method::GET,
            path: path.to_owned(),
            body: String::new(),
        }
    }

    pub fn post(path: &str, body: &Value) -> Self {
        Request {
            method: Method::POST,
            path: path.to_owned(),
            body: body.to_string(),
        }
    }

    /// Needs nothing but the store.
    pub fn create_config_map() -> Self {
        Self::post("/api/v1/namespaces/default/configmaps", &json!({"metadata": {"name": "$NAME"}}))
    }
}

#[derive(Clone)]
pub enum Credential {
    /// A file with a certificate and its key, which is read for each new connection.
    Certificate(PathBuf),
    /// Returns the token for the next request.
    Token(Arc<dyn Fn() -> String + Send + Sync>),
}

/// What a client sends.
#[derive(Clone)]
pub struct Workload {
    pub credential: Credential,
    pub request: Request,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Connections {
    /// One with HTTP/2, as client-go has.
    Kept,
    /// One with HTTP/1.1 for each request, as a script has.
    New,
}

/// What has become of a client's requests.
#[derive(Clone, Debug, Default)]
pub struct Record {
    pub succeeded: usize,
    pub failed: usize,
    /// The time of the first failure after the last success.
    pub failing_since: Option<Instant>,
    pub last_error: String,
}

pub struct Client {
    pub url: String,
    ca: PathBuf,
    workload: Workload,
    kept: Option<Http>,
    record: Mutex<Record>,
}

impl Client {
    pub fn new(url: String, ca: PathBuf, workload: Workload, connections: Connections) -> Result<Arc<Self>> {
        let mut client = Client { url, ca, workload, kept: None, record: Mutex::default() };
        if connections == Connections::Kept {
            client.kept = Some(client.http(connections)?);
        }
        Ok(Arc::new(client))
    }

    pub fn record(&self) -> MutexGuard<'_, Record> {
        self.record.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends the requests of a minute at once, because an outage is harder to see after a history of success.
    pub async fn warm_up(&self, rate: Rate) -> Result<()> {
        let count = Duration::from_secs(60).as_millis() / interval(rate).as_millis();
        let responses = stream::iter(0..count).map(|_| self.send(LONG_TIMEOUT));
        responses.buffer_unordered(WARM_UP_CONCURRENCY).try_collect().await
    }

    /// Keeps its rate, however long the responses take. At the high rate, every other request waits longer.
    pub async fn run(self: Arc<Self>, rate: Rate) {
        let timeouts: &[Duration] = match rate {
            Rate::High => &[SHORT_TIMEOUT, LONG_TIMEOUT],
            Rate::Low => &[SHORT_TIMEOUT],
        };
        for &timeout in timeouts.iter().cycle() {
            tokio::spawn(self.clone().send_and_record(timeout));
            tokio::time::sleep(interval(rate)).await;
        }
    }

    async fn send_and_record(self: Arc<Self>, timeout: Duration) {
        let result = self.send(timeout).await;
        let mut record = self.record();
        match result {
            Ok(()) => {
                record.succeeded += 1;
                record.failing_since = None;
            }
            Err(error) => {
                record.failed += 1;
                record.failing_since.get_or_insert_with(Instant::now);
                record.last_error = format!("{error:#}");
            }
        }
    }

    pub async fn send(&self, timeout: Duration) -> Result<()> {
        let response = tokio::time::timeout(timeout, self.exchange()).await;
        response.ok().with_context(|| format!("gave up after {timeout:?}"))?
    }

    async fn exchange(&self) -> Result<()> {
        let Request { method, path, body } = &self.workload.request;
        let name = format!("n{}", rand::random::<u64>());
        let mut request = http::Request::builder()
            .method(method)
            .uri(format!("{}{}", self.url, path.replace("$NAME", &name)))
            .header(USER_AGENT, "workload/v1")
            .header(CONTENT_TYPE, "application/json");
        if let Credential::Token(token) = &self.workload.credential {
            request = request.header(AUTHORIZATION, format!("Bearer {}", token()));
        }

        let http = match &self.kept {
            Some(http) => http.clone(),
            None => self.http(Connections::New)?,
        };
        let response = http.request(request.body(Full::from(body.replace("$NAME", &name)))?).await?;
        let status = response.status();
        let body = response.into_body().collect().await?.to_bytes();
        ensure!(status.is_success(), "{status}: {}", String::from_utf8_lossy(&body).trim());
        Ok(())
    }

    fn http(&self, connections: Connections) -> Result<Http> {
        let mut roots = rustls::RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(&self.ca)?)?;
        let tls = rustls::ClientConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots);
        let tls = match &self.workload.credential {
            Credential::Certificate(file) => {
                let pem = std::fs::read(file)?;
                let certificate = CertificateDer::from_pem_slice(&pem)?;
                tls.with_client_auth_cert(vec![certificate], PrivateKeyDer::from_pem_slice(&pem)?)?
            }
            Credential::Token(_) => tls.with_no_client_auth(),
        };

        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        let https = HttpsConnectorBuilder::new().with_tls_config(tls).https_only();
        let connector = match connections {
            Connections::Kept => https.enable_http2().wrap_connector(tcp),
            Connections::New => https.enable_http1().wrap_connector(tcp),
        };
        Ok(hyper_util::client::legacy::Client::builder(TokioExecutor::new()).build(connector))
    }
}

fn interval(rate: Rate) -> Duration {
    match rate {
        Rate::High => Duration::from_millis(500),
        Rate::Low => Duration::from_secs(13),
    }
}
