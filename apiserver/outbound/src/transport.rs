//! Connection pools, which are rebuilt when certificates change.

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

use crate::connector::Connector;
use crate::egress::{self, TunnelFailures};
use crate::error::BoxError;
use crate::proxy::Proxies;
use crate::route::{Protocols, Route};
use crate::stream::Stream;
use crate::trust::{Trust, TrustError, TrustSource};

/// Idle connections are closed after this time.
const IDLE_TIMEOUT: Duration = Duration::from_secs(90);
const IDLE_PER_HOST_MAX: usize = 32;
/// The maximum number of header lines in an HTTP/1 response.
const HEADERS_MAX: usize = 1000;
/// The time allowed for the TLS handshake, in addition to the connect timeout.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// The HTTP/2 keepalive interval. A connection that does not acknowledge a ping is closed, failing its calls.
const PING_INTERVAL: Duration = Duration::from_secs(30);
/// The stream window bounds the data buffered for one slow reader. The connection window is large enough that hundreds
/// of slow readers do not stall the other streams.
const STREAM_WINDOW_BYTES: u32 = 1 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 1 << 30;

/// The body of a request.
pub type Body = http_body_util::combinators::UnsyncBoxBody<Bytes, BoxError>;

/// Marks a request that stays open for long. The pool has one HTTP/2 connection per server, whose streams such requests
/// would use up, so each gets a connection of its own.
#[derive(Clone, Copy)]
pub struct LongRunning;

type Pool = hyper_util::client::legacy::Client<TimeoutConnector, Body>;

/// The connection pools of one client, with the settings needed to rebuild them.
pub struct Transport {
    certificates: TrustSource,
    server_name: Option<ServerName<'static>>,
    pub proxies: Proxies,
    tunnel_failures: TunnelFailures,
    route: Route,
    current: ArcSwapOption<Connections>,
}

/// Connection pools and the certificates that they were created with.
pub struct Connections {
    trust: Trust,
    pub calls: Pool,
    /// An HTTP/1.1 pool for connection upgrades, which HTTP/2 does not support.
    pub upgrades: Pool,
    /// Opens a connection for each request.
    pub dedicated: Pool,
}

impl Transport {
    pub fn new(
        certificates: TrustSource,
        server_name: Option<ServerName<'static>>,
        proxies: Proxies,
        route: Route,
    ) -> Self {
        Transport {
            certificates,
            server_name,
            proxies,
            tunnel_failures: TunnelFailures::default(),
            route,
            current: ArcSwapOption::empty(),
        }
    }

    /// Returns the pools for the current certificates and the exec plugin's certificate, rebuilding them if either has
    /// changed.
    pub fn connections(&self, plugin_identity: Option<&Identity>) -> Result<Arc<Connections>, TrustError> {
        let mut trust = self.certificates.current();
        trust.identity = trust.identity.or_else(|| plugin_identity.cloned());
        if let Some(current) = self.current.load_full()
            && trust.is_same(&current.trust)
        {
            return Ok(current);
        }

        let pool = |protocols, idle_max| self.build_pool(&trust, protocols, idle_max);
        let connections = Arc::new(Connections {
            calls: pool(self.route.protocols, IDLE_PER_HOST_MAX)?,
            upgrades: pool(Protocols::Http1, IDLE_PER_HOST_MAX)?,
            dedicated: pool(self.route.protocols, 0)?,
            trust,
        });
        self.current.store(Some(connections.clone()));
        Ok(connections)
    }

    pub fn tunnel_failures(&self) -> Option<TunnelFailures> {
        self.route
            .network
            .and_then(egress::tunnel)
            .map(|_| self.tunnel_failures.clone())
    }

    pub fn reset_pools(&self) {
        self.current.store(None);
    }

    fn build_pool(&self, trust: &Trust, protocols: Protocols, idle_max: usize) -> Result<Pool, TrustError> {
        let proxy_trust = Trust { roots: trust.roots.clone(), identity: None };
        let connector = Connector::new(
            proxy_trust.client_config()?,
            self.proxies.clone(),
            self.route,
            self.tunnel_failures.clone(),
        );
        let mut builder = HttpsConnectorBuilder::new()
            .with_tls_config(trust.client_config()?)
            .https_or_http();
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
            .pool_max_idle_per_host(idle_max)
            // Like Go, send `Content-Length` rather than `content-length`, which hand-written servers may not find, and
            // accept their folded and malformed header lines.
            .http1_title_case_headers(true)
            .http1_allow_obsolete_multiline_headers_in_responses(true)
            .http1_ignore_invalid_headers_in_responses(true)
            .http1_max_headers(HEADERS_MAX)
            .http2_keep_alive_interval(PING_INTERVAL)
            .http2_initial_stream_window_size(STREAM_WINDOW_BYTES)
            .http2_initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .build(TimeoutConnector {
                connector,
                timeout: self.route.connect_timeout + HANDSHAKE_TIMEOUT,
            }))
    }
}

/// Applies a timeout to connecting and the TLS handshake. Streams have no deadline, so a silent server would otherwise
/// block them forever.
#[derive(Clone)]
pub struct TimeoutConnector {
    connector: HttpsConnector<Connector>,
    timeout: Duration,
}

impl Service<Uri> for TimeoutConnector {
    type Response = Stream;
    type Error = BoxError;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, BoxError>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        self.connector.poll_ready(context)
    }

    fn call(&mut self, to: Uri) -> Self::Future {
        let connected = tokio::time::timeout(self.timeout, self.connector.call(to));
        Box::pin(async {
            connected
                .await
                .map_err(|_| "net/http: TLS handshake timeout")?
                .map(Stream::established)
        })
    }
}
