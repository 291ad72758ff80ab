//! A mock HTTPS server on loopback for tests. It serves canned responses by path and records requests.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use http::header::AUTHORIZATION;
use http_body_util::{BodyExt, Full};
use hyper_util::rt::{TokioExecutor, TokioIo};
use kuorum_schema::Value;
use parking_lot::Mutex;
use rustls_pki_types::PrivateKeyDer;
use rustls_pki_types::pem::PemObject;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

/// A connection after its handshake.
pub type Connection = tokio_rustls::server::TlsStream<TcpStream>;

const HTTP2_OR_1: &[&str] = &["h2", "http/1.1"];

/// A request that the server received.
#[derive(Clone, Debug)]
pub struct RecordedRequest {
    pub version: http::Version,
    pub path: String,
    pub authorization: String,
    pub headers: http::HeaderMap,
    pub body: Value,
}

/// The canned responses and the recorded requests. Cheap to clone.
#[derive(Clone, Default)]
pub struct MockResponses(Arc<Mutex<MockState>>);

/// Returns the code and the body of the response to a request body.
type Handler = Box<dyn Fn(&Value) -> (u16, String) + Send>;

#[derive(Default)]
struct MockState {
    handlers: HashMap<String, Handler>,
    requests: Vec<RecordedRequest>,
}

impl MockResponses {
    pub fn set(&self, path: &str, code: u16, body: Value) {
        self.set_text(path, code, body.to_string());
    }

    pub fn set_text(&self, path: &str, code: u16, body: String) {
        self.set_handler(path, move |_| (code, body.clone()));
    }

    pub fn set_handler(&self, path: &str, handler: impl Fn(&Value) -> (u16, String) + Send + 'static) {
        self.0.lock().handlers.insert(path.to_owned(), Box::new(handler));
    }

    pub fn requests(&self) -> Vec<RecordedRequest> {
        self.0.lock().requests.clone()
    }

    /// Records a request, and returns the code and the body of its response.
    fn respond(&self, parts: http::request::Parts, body: &[u8]) -> (u16, String) {
        let path = parts.uri.path().to_owned();
        let headers = parts.headers;
        let authorization = headers
            .get(AUTHORIZATION)
            .and_then(|v| v.to_str().ok())
            .unwrap_or_default()
            .to_owned();

        let body = serde_json::from_slice(body).unwrap_or_default();
        let mut state = self.0.lock();
        let response = state.handlers.get(&path).map_or((404, String::new()), |handler| handler(&body));
        state
            .requests
            .push(RecordedRequest { version: parts.version, path, authorization, headers, body });
        response
    }
}

/// The mock server, which stops when dropped.
pub struct TestServer {
    /// `https://localhost:<port>`
    pub url: String,
    /// The certificate of the CA that signed the server's certificate.
    pub ca_pem: String,
    pub responses: MockResponses,
    task: tokio::task::JoinHandle<()>,
}

impl Drop for TestServer {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl TestServer {
    pub async fn start(responses: MockResponses) -> Self {
        Self::start_as("localhost", responses).await
    }

    /// Starts a server whose certificate is for `host`, from which a relay leads to it.
    pub async fn start_as(host: &str, responses: MockResponses) -> Self {
        Self::start_with(certificate(host), HTTP2_OR_1, responses, serve).await
    }

    /// Starts a server that leaves each connection to `serve`.
    pub async fn start_custom<F>(serve: impl Fn(Connection) -> F + Clone + Send + 'static) -> Self
    where
        F: Future<Output: Send> + Send + 'static,
    {
        let serve = move |connection, _| serve(connection);
        Self::start_with(certificate("localhost"), HTTP2_OR_1, MockResponses::default(), serve).await
    }

    /// Starts a server that is as careless as Go's clients allow. It has a self-signed certificate and no ALPN, and
    /// speaks HTTP/1.0 with bare line feeds, a wrong `Content-Type`, no `Content-Length` and no `close_notify`.
    pub async fn start_minimal(responses: MockResponses) -> Self {
        Self::start_with(self_signed_certificate(), &[], responses, serve_minimally).await
    }

    /// Starts a server with a self-signed CA certificate, like those from `openssl req -x509`.
    pub async fn start_self_signed(responses: MockResponses) -> Self {
        Self::start_with(self_signed_certificate(), HTTP2_OR_1, responses, serve).await
    }

    async fn start_with<F>(
        (chain, key, ca_pem): Certificate,
        protocols: &[&str],
        responses: MockResponses,
        serve: impl Fn(Connection, MockResponses) -> F + Clone + Send + 'static,
    ) -> Self
    where
        F: Future<Output: Send> + Send + 'static,
    {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let mut config = rustls::ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(chain, key)
            .unwrap();
        config.alpn_protocols = protocols.iter().map(|protocol| protocol.as_bytes().to_vec()).collect();

        let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let url = format!("https://localhost:{}", listener.local_addr().unwrap().port());
        let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config));
        let shared = responses.clone();
        let task = tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                let handshake = acceptor.accept(socket);
                let serve = serve.clone();
                let responses = shared.clone();
                tokio::spawn(async move {
                    let Ok(connection) = handshake.await else { return };
                    let serving = serve(connection, responses);
                    serving.await;
                });
            }
        });
        TestServer { url, ca_pem, responses, task }
    }
}

/// A certificate chain, its key, and the CA certificate in PEM.
type Certificate = (Vec<rustls_pki_types::CertificateDer<'static>>, PrivateKeyDer<'static>, String);

fn certificate(host: &str) -> Certificate {
    let ca_key = rcgen::KeyPair::generate().unwrap();
    let mut params = rcgen::CertificateParams::new(Vec::new()).unwrap();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);

    let ca = params.self_signed(&ca_key).unwrap();
    let issuer = rcgen::Issuer::new(params, ca_key);
    let key = rcgen::KeyPair::generate().unwrap();
    let leaf = rcgen::CertificateParams::new(vec![host.to_owned()])
        .unwrap()
        .signed_by(&key, &issuer)
        .unwrap();
    let key = PrivateKeyDer::from_pem_slice(key.serialize_pem().as_bytes()).unwrap();
    (vec![leaf.der().clone()], key, ca.pem())
}

fn self_signed_certificate() -> Certificate {
    let key = rcgen::KeyPair::generate().unwrap();
    let mut params = rcgen::CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let certificate = params.self_signed(&key).unwrap();
    let key = PrivateKeyDer::from_pem_slice(key.serialize_pem().as_bytes()).unwrap();
    (vec![certificate.der().clone()], key, certificate.pem())
}

async fn serve(connection: Connection, responses: MockResponses) {
    let service = hyper::service::service_fn(move |request| respond(responses.clone(), request));
    let server = hyper_util::server::conn::auto::Builder::new(TokioExecutor::new());
    let _ = server.serve_connection(TokioIo::new(connection), service).await;
}

async fn respond(
    responses: MockResponses,
    request: http::Request<hyper::body::Incoming>,
) -> Result<http::Response<Full<Bytes>>, std::convert::Infallible> {
    let (parts, body) = request.into_parts();
    let body = body.collect().await.map(|b| b.to_bytes()).unwrap_or_default();
    let (code, text) = responses.respond(parts, &body);
    Ok(http::Response::builder()
        .status(code)
        .body(Full::new(Bytes::from(text)))
        .unwrap())
}

/// Serves one request. Like many hand-written servers, it only knows `Content-Length` in this spelling.
async fn serve_minimally(connection: Connection, responses: MockResponses) -> std::io::Result<()> {
    let mut connection = BufReader::new(connection);
    let mut head = String::new();
    while connection.read_line(&mut head).await? > "\r\n".len() {}
    let length = head
        .lines()
        .find_map(|line| line.strip_prefix("Content-Length: ")?.parse().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    connection.read_exact(&mut body).await?;

    let request = http::Request::builder()
        .uri(head.split(' ').nth(1).unwrap_or("/"))
        .body(())
        .unwrap();
    let (code, text) = responses.respond(request.into_parts().0, &body);
    connection
        .write_all(format!("HTTP/1.0 {code} \nContent-Type: text/html\n\n{text}").as_bytes())
        .await?;
    connection.flush().await
}
