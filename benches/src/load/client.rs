//! HTTP/2 connections to the target, each shared by many concurrent requests.

use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::BufReader;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::kubeconfig::Target;

/// The flow control window, large enough that the client is not the bottleneck for a list of 5,000 Pods (14 MB).
const WINDOW_BYTES: u32 = 8 << 20;
/// The read buffer size. Without it, rustls reads only 4 KiB per system call.
const READ_BYTES: usize = 64 << 10;

pub type Tls = tokio_rustls::client::TlsStream<BufReader<TcpStream>>;

pub async fn tls_handshake(target: &Target, tcp: TcpStream) -> Result<Tls> {
    tcp.set_nodelay(true)?;
    let tcp = BufReader::with_capacity(READ_BYTES, tcp);
    Ok(TlsConnector::from(target.tls.clone())
        .connect(target.server_name.clone(), tcp)
        .await?)
}

/// One connection; clones share it.
#[derive(Clone)]
pub struct Client {
    target: Target,
    /// The user to impersonate.
    user: Option<HeaderValue>,
    /// Headers to set on every request.
    headers: HeaderMap,
    sender: SendRequest<Full<Bytes>>,
}

impl Client {
    pub async fn connect(target: &Target) -> Result<Client> {
        let tcp = TcpStream::connect(&target.authority)
            .await
            .with_context(|| target.authority.clone())?;
        let mut settings = http2::Builder::new(TokioExecutor::new());
        settings
            .initial_stream_window_size(WINDOW_BYTES)
            .initial_connection_window_size(4 * WINDOW_BYTES);
        Client::over(target, tls_handshake(target, tcp).await?, settings).await
    }

    /// Begins HTTP/2 on a connection to `target`.
    pub async fn over(target: &Target, tls: Tls, settings: http2::Builder<TokioExecutor>) -> Result<Client> {
        let (sender, connection) = settings.handshake(TokioIo::new(tls)).await?;
        tokio::spawn(connection);
        Ok(Client {
            target: target.clone(),
            user: None,
            headers: HeaderMap::new(),
            sender,
        })
    }

    /// Impersonates `name` on this connection, which the kubeconfig's user must be allowed to do.
    pub fn as_user(mut self, name: &str) -> Result<Client> {
        self.user = Some(HeaderValue::from_bytes(name.as_bytes())?);
        Ok(self)
    }

    /// Sets this header on every request.
    pub fn with_header(mut self, name: &'static str, value: &'static str) -> Client {
        self.headers.insert(name, HeaderValue::from_static(value));
        self
    }

    /// Whether the connection takes no more requests.
    pub fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }

    /// Sends one request and returns the response with its body unread.
    pub async fn send(
        &mut self,
        method: Method,
        path: &str,
        content_type: &str,
        body: Bytes,
    ) -> Result<Response<Incoming>> {
        let mut request = Request::builder()
            .method(method)
            .uri(format!("https://{}{path}", self.target.authority))
            .header("accept", "application/json")
            .header("user-agent", "kuorum-load");
        if !body.is_empty() {
            request = request.header("content-type", content_type);
        }

        if let Some(authorization) = &self.target.authorization {
            request = request.header("authorization", authorization);
        }
        if let Some(user) = &self.user {
            request = request.header("impersonate-user", user);
        }

        if let Some(headers) = request.headers_mut() {
            for (name, value) in &self.headers {
                headers.insert(name, value.clone());
            }
        }
        self.sender.ready().await?;
        Ok(self.sender.send_request(request.body(Full::new(body))?).await?)
    }

    /// Sends one request and discards the response body. Returns the status and the body size in bytes.
    pub async fn exchange(
        &mut self,
        method: Method,
        path: &str,
        content_type: &str,
        body: Bytes,
    ) -> Result<(StatusCode, u64)> {
        let response = self.send(method, path, content_type, body).await?;
        let status = response.status();
        let mut body = response.into_body();
        let mut size = 0;
        while let Some(frame) = body.frame().await {
            if let Some(data) = frame?.data_ref() {
                size += data.len() as u64;
            }
        }
        Ok((status, size))
    }

    /// Sends one request and returns the response body. Fails with that body unless the status is 2xx.
    pub async fn fetch(&mut self, method: Method, path: &str, content_type: &str, body: Bytes) -> Result<Bytes> {
        let response = self.send(method.clone(), path, content_type, body).await?;
        let status = response.status();
        let bytes = response.into_body().collect().await?.to_bytes();
        ensure!(status.is_success(), "{method} {path}: {status}: {}", bytes.escape_ascii());
        Ok(bytes)
    }

    /// Sends a GET that must succeed, and returns the size of the response in bytes.
    pub async fn get(&mut self, path: &str) -> Result<u64> {
        let (status, bytes) = self.exchange(Method::GET, path, "", Bytes::new()).await?;
        ensure!(status == StatusCode::OK, "GET {path}: {status}");
        Ok(bytes)
    }

    /// Creates an object unless it exists.
    pub async fn create_if_absent(&mut self, collection: &str, object: &serde_json::Value) -> Result<()> {
        self.expect(Method::POST, collection, object.to_string().into(), &[201, 409])
            .await
            .map(drop)
    }

    /// Sends one request and parses the response as JSON.
    pub async fn json(&mut self, method: Method, path: &str, body: Bytes) -> Result<(StatusCode, serde_json::Value)> {
        let response = self.send(method, path, "application/json", body).await?;
        let status = response.status();
        let bytes = response.into_body().collect().await?.to_bytes();
        Ok((status, serde_json::from_slice(&bytes).context("the response is not JSON")?))
    }

    /// Like [`Client::json`], but fails with the response body if the status is not in `allowed`.
    pub async fn expect(
        &mut self,
        method: Method,
        path: &str,
        body: Bytes,
        allowed: &[u16],
    ) -> Result<serde_json::Value> {
        let (status, response) = self.json(method.clone(), path, body).await?;
        if !allowed.contains(&status.as_u16()) {
            bail!("{method} {path}: {status}: {response}");
        }
        Ok(response)
    }
}
