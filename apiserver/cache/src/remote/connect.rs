//! How a front-end reaches the store's members: addresses, TLS, and the connector that tests and `kuorum dev` replace.

use std::future::Future;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::TryFutureExt;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::dns::Name;
use hyper_util::rt::TokioIo;
use kuorum_go_syntax::is_loopback_host;
use kuorum_platform::dns;
use kuorum_platform::silence::{NO_PING_TIMEOUT, SilenceTimeout};
use kuorum_proto::channel::{self, Dialer};
use kuorum_proto::error::root_cause;
use kuorum_proto::{Prefix, TRANSFER_BYTES};
use kuorum_tls::{GrpcClient, KeyPair, LoadError};
use tokio::io::{AsyncRead, AsyncWrite, BufReader};
use tokio::net::TcpStream;
use tonic::transport::{Channel, Endpoint, Uri};
use tower::{BoxError, ServiceExt};

/// How long a member may take to accept a connection before another one is tried.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// HTTP/2 pings detect a silently failed member, so that a front-end fails over in seconds.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(3);
/// Events and ranges are large; the default window of 64 KiB would pace a load by round trips.
const STREAM_WINDOW_BYTES: u32 = 4 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 8 << 20;

/// The store's addresses and connection settings.
#[derive(Clone)]
pub struct Config {
    /// The members' client URLs, `https://host:port`. Any of them may be down.
    pub members: Vec<String>,
    pub connect: Arc<dyn Connect>,
    /// Unique per front-end process. The store uses it to apply each transaction at most once.
    pub client_id: [u8; 16],
    /// What the keys start with in the store, in place of `/registry/`.
    pub prefix: Prefix,
}

impl Config {
    pub fn new(members: Vec<String>, connect: impl Connect + 'static) -> Self {
        Config {
            members,
            connect: Arc::new(connect),
            client_id: *uuid::Uuid::new_v4().as_bytes(),
            prefix: Prefix::default(),
        }
    }
}

/// Why a member could not be reached.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    #[error("{url}: {}", root_cause(source))]
    Transport { url: String, source: tonic::transport::Error },
    #[error(transparent)]
    Certificates(#[from] LoadError),
    #[error("{0}")]
    Other(String),
}

/// Opens a channel to one member. Implemented for closures `Fn(String) -> Future<Result<Channel, ConnectError>>`.
pub trait Connect: Send + Sync {
    fn connect(&self, url: String) -> Pin<Box<dyn Future<Output = Result<Channel, ConnectError>> + Send + '_>>;
}

impl<F, R> Connect for F
where
    F: Fn(String) -> R + Send + Sync,
    R: Future<Output = Result<Channel, ConnectError>> + Send + 'static,
{
    fn connect(&self, url: String) -> Pin<Box<dyn Future<Output = Result<Channel, ConnectError>> + Send + '_>> {
        Box::pin(self(url))
    }
}

/// Mutual TLS from PEM files, which are reloaded when they change.
#[derive(Debug)]
pub struct TlsFiles {
    /// Verifies the members.
    ca: PathBuf,
    /// This front-end's certificate (role `front-end`) and key.
    pair: KeyPair,
    /// Loaded for the first connection, so that a front-end can start before its certificate is issued.
    client: OnceLock<GrpcClient>,
}

impl TlsFiles {
    pub fn new(ca: PathBuf, certificate: PathBuf, key: PathBuf) -> Self {
        TlsFiles {
            ca,
            pair: KeyPair::from_files(certificate, key),
            client: OnceLock::new(),
        }
    }

    fn client(&self) -> Result<&GrpcClient, LoadError> {
        if let Some(client) = self.client.get() {
            return Ok(client);
        }
        let client = GrpcClient::load(&self.ca, &self.pair)?;
        Ok(self.client.get_or_init(|| client))
    }
}

impl Connect for TlsFiles {
    fn connect(&self, url: String) -> Pin<Box<dyn Future<Output = Result<Channel, ConnectError>> + Send + '_>> {
        Box::pin(async move {
            let client = self.client()?.clone();
            let dialer = Dialer::new(move |url| dial_tls(client.clone(), url).map_ok(TokioIo::new));
            let endpoint = endpoint(&url)?.connect_timeout(2 * CONNECT_TIMEOUT);
            channel::connect(endpoint, dialer)
                .await
                .map_err(|source| ConnectError::Transport { url, source })
        })
    }
}

/// Each step needs its own timeout. A channel also reconnects by itself, and nothing else would abort a handshake with
/// a member that died during it.
async fn dial_tls(client: GrpcClient, url: Uri) -> Result<impl AsyncRead + AsyncWrite + Send + Unpin, BoxError> {
    let stream = BufReader::with_capacity(TRANSFER_BYTES as usize, dial(url.clone()).await?);
    let handshake = tokio::time::timeout(CONNECT_TIMEOUT, client.handshake(&url, stream));
    Ok(handshake.await.map_err(|_| "TLS handshake timed out")??)
}

/// No TLS, for members on this machine.
#[derive(Clone, Copy, Debug)]
pub struct PlainText;

impl PlainText {
    /// Rejects a URL that is not plaintext HTTP on loopback.
    pub fn check(url: &str) -> Result<(), ConnectError> {
        let parsed: Uri = url.parse().map_err(|error| ConnectError::Other(format!("{url}: {error}")))?;
        if parsed.host().is_some_and(is_loopback_host) && parsed.scheme_str() == Some("http") {
            return Ok(());
        }
        Err(ConnectError::Other(format!("{url}: members are either all https://, or all http:// on loopback")))
    }
}

impl Connect for PlainText {
    fn connect(&self, url: String) -> Pin<Box<dyn Future<Output = Result<Channel, ConnectError>> + Send + '_>> {
        Box::pin(async move {
            // Check again, because leader hints can contain URLs that were not configured.
            Self::check(&url)?;
            let dialer = Dialer::new(|url| dial(url).map_ok(TokioIo::new));
            channel::connect(endpoint(&url)?, dialer)
                .await
                .map_err(|source| ConnectError::Transport { url, source })
        })
    }
}

async fn dial(url: Uri) -> Result<SilenceTimeout<TcpStream>, BoxError> {
    let resolve = |name: Name| async move { dns::resolve_member(name.as_str(), 0).await.map(Vec::into_iter) };
    let mut tcp = HttpConnector::new_with_resolver(tower::service_fn(resolve));
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
    Ok(until_silent(tcp.oneshot(url).await?.into_inner()))
}

/// Makes a connection of an [`endpoint`] fail when its member falls silent.
pub fn until_silent<S>(stream: S) -> SilenceTimeout<S> {
    SilenceTimeout::new(stream, KEEPALIVE_INTERVAL, KEEPALIVE_TIMEOUT)
}

/// Returns an endpoint with the transport settings for a member, without TLS. Custom connectors call
/// `endpoint(url)?.connect_with_connector(…)`, and pass their streams through [`until_silent`].
pub fn endpoint(url: &str) -> Result<Endpoint, ConnectError> {
    let endpoint = channel::endpoint(url).map_err(|source| ConnectError::Transport { url: url.to_owned(), source })?;
    Ok(endpoint
        .connect_timeout(CONNECT_TIMEOUT)
        .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
        .keep_alive_timeout(NO_PING_TIMEOUT)
        .keep_alive_while_idle(true)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_frame_size(TRANSFER_BYTES))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plaintext_is_allowed_only_on_loopback() {
        for url in ["http://127.0.0.1:2379", "http://localhost:1", "http://[::1]:2379"] {
            assert!(PlainText::check(url).is_ok(), "{url}");
        }

        for url in
            ["http://192.0.2.1:2379", "http://localhost.example:1", "http://127.0.0.1@example:1", "https://127.0.0.1:1"]
        {
            let error = PlainText::check(url).unwrap_err().to_string();
            assert!(error.ends_with("or all http:// on loopback"), "{error}");
        }
    }

    #[tokio::test]
    async fn error_names_the_root_cause() {
        // A socket that is bound and does not listen refuses connections.
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let error = PlainText
            .connect(format!("http://{}", socket.local_addr().unwrap()))
            .await
            .unwrap_err();
        assert!(error.to_string().contains("Connection refused"), "{error}");
    }

    #[tokio::test]
    async fn stalled_handshake_times_out() {
        let dir = tempfile::tempdir().unwrap();
        let pair = rcgen::generate_simple_self_signed(Vec::new()).unwrap();
        let cert = dir.path().join("cert");
        let key = dir.path().join("key");
        std::fs::write(&cert, pair.cert.pem()).unwrap();
        std::fs::write(&key, pair.signing_key.serialize_pem()).unwrap();

        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let files = TlsFiles::new(cert.clone(), cert, key);
        let connecting = files.connect(format!("https://{}", silent.local_addr().unwrap()));
        let error = tokio::time::timeout(10 * CONNECT_TIMEOUT, connecting)
            .await
            .expect("the handshake did not time out")
            .unwrap_err();
        assert!(error.to_string().contains("TLS handshake timed out"), "{error:?}");
    }
}
