//! Pools of connections, made anew when certificates change.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use bytes::Bytes;
use http::Uri;
use hyper_rustls::{FixedServerNameResolver, HttpsConnector, HttpsConnectorBuilder};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use kuorum_certificates::Identity;
use rustls_pki_types::ServerName;
use tower::Service;

use crate::connector::{BoxError, Connector, Proxies};
use crate::egress::Network;
use crate::tls::{TrustError, client_config};
use crate::trust::{Followed, Source, Trust};

/// A connection that nobody uses is closed after this time.
const IDLE_TIMEOUT: Duration = Duration::from_secs(90);
const IDLE_PER_HOST_MAX: usize = 32;
/// For TLS, beside what is left of the time to connect.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// An HTTP/2 connection that does not answer a ping is given up, with all its calls.
const PING_INTERVAL: Duration = Duration::from_secs(30);
/// What one slow reader can hold, and enough of that for a connection that hundreds of them do not stall the others.
const STREAM_WINDOW_BYTES: u32 = 1 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 1 << 30;

/// The body of a request.
pub type Body = http_body_util::combinators::UnsyncBoxBody<Bytes, BoxError>;

type Pool = hyper_util::client::legacy::Client<Handshake, Body>;

/// How a server is reached.
#[derive(Clone, Copy, Debug)]
pub struct Route {
    /// `None`: never through an egress tunnel.
    pub network: Option<Network>,
    pub protocols: Protocols,
    pub connect_timeout: Duration,
    /// The addresses that a name may resolve to.
    pub allowed: fn(std::net::IpAddr) -> bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocols {
    /// A connection for each call in flight, which spreads calls over the pods behind one address.
    Http1,
    /// HTTP/2 where the server offers it.
    Any,
}

impl Route {
    pub const DIRECT: Route =
        Route { network: None, protocols: Protocols::Any, connect_timeout: Duration::from_secs(10), allowed: |_| true };
    pub const CONTROL_PLANE: Route = Route { network: Some(Network::ControlPlane), ..Route::DIRECT };
    pub const CLUSTER: Route = Route { network: Some(Network::Cluster), ..Route::DIRECT };
}

pub struct Transport {
    certificates: Followed,
    server_name: Option<ServerName<'static>>,
    pub proxies: Proxies,
    route: Route,
    current: ArcSwapOption<Connections>,
}

/// Connections, and the certificates that they were made with.
pub struct Connections {
    trust: Arc<Trust>,
    /// What a credential plugin gave.
    given: Option<Identity>,
    pub calls: Pool,
    /// HTTP/2 has no upgrades.
    pub upgrades: Pool,
}

impl Transport {
    pub fn new(
        source: Source,
        server_name: Option<ServerName<'static>>,
        proxies: Proxies,
        route: Route,
    ) -> Result<Self, TrustError> {
        Ok(Transport {
            certificates: Followed::new(source)?,
            server_name,
            proxies,
            route,
            current: ArcSwapOption::empty(),
        })
    }

    /// The connections for today's certificates, and for one that a credential plugin gave.
    pub fn connections(&self, given: Option<&Identity>) -> Result<Arc<Connections>, TrustError> {
        let trust = self.certificates.current();
        if let Some(current) = self.current.load_full()
            && Arc::ptr_eq(&trust, &current.trust)
            && given.map(Arc::as_ptr) == current.given.as_ref().map(Arc::as_ptr)
        {
            return Ok(current);
        }
        let (calls, upgrades) =
            (self.pool(&trust, given, self.route.protocols)?, self.pool(&trust, given, Protocols::Http1)?);
        let connections = Arc::new(Connections { trust, given: given.cloned(), calls, upgrades });
        self.current.store(Some(connections.clone()));
        Ok(connections)
    }

    pub fn forget_connections(&self) {
        self.current.store(None);
    }

    fn pool(&self, trust: &Trust, given: Option<&Identity>, protocols: Protocols) -> Result<Pool, TrustError> {
        let connector = Connector::new(client_config(trust.roots.clone(), None)?, self.proxies.clone(), self.route);
        let tls = client_config(trust.roots.clone(), trust.identity.as_ref().or(given).cloned())?;
        let mut builder = HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http();
        if let Some(name) = &self.server_name {
            builder = builder.with_server_name_resolver(FixedServerNameResolver::new(name.clone()));
        }
        let connector = match protocols {
            Protocols::Http1 => builder.enable_http1().wrap_connector(connector),
            Protocols::Any => builder.enable_all_versions().wrap_connector(connector),
        };
        Ok(hyper_util::client::legacy::Client::builder(TokioExecutor::new())
            .timer(TokioTimer::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .pool_max_idle_per_host(IDLE_PER_HOST_MAX)
            .http2_keep_alive_interval(PING_INTERVAL)
            .http2_initial_stream_window_size(STREAM_WINDOW_BYTES)
            .http2_initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .build(Handshake { connector, timeout: self.route.connect_timeout + HANDSHAKE_TIMEOUT }))
    }
}

/// Gives up on a server that takes the connection and stays silent: streams have no deadline that would.
#[derive(Clone)]
pub struct Handshake {
    connector: HttpsConnector<Connector>,
    timeout: Duration,
}

impl Service<Uri> for Handshake {
    type Response = <HttpsConnector<Connector> as Service<Uri>>::Response;
    type Error = BoxError;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, BoxError>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        self.connector.poll_ready(context)
    }

    fn call(&mut self, to: Uri) -> Self::Future {
        let connected = tokio::time::timeout(self.timeout, self.connector.call(to));
        Box::pin(async { connected.await.map_err(|_| "net/http: TLS handshake timeout")? })
    }
}
