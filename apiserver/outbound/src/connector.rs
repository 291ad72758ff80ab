//! Opens connections to a server, either directly or through the proxy from a kubeconfig or the environment.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use http::Uri;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::connect::proxy::{SocksV5, Tunnel};
use rustls::ClientConfig;
use tower::Service;

use crate::egress::{self, TunnelFailures};
use crate::error::BoxError;
use crate::proxy::Proxies;
use crate::route::Route;
use crate::stream::Stream;
use crate::tcp::{Tcp, tcp_connector};

/// Opens connections. The caller adds TLS to the destination server.
#[derive(Clone)]
pub struct Connector {
    tcp: Tcp,
    timeout: Duration,
    /// Connects to proxies, which may use TLS.
    proxy: HttpsConnector<Tcp>,
    proxies: Proxies,
    /// An egress tunnel, which takes precedence over the proxies.
    tunnel: Option<egress::Tunnel>,
    tunnel_failures: TunnelFailures,
}

impl Connector {
    pub fn new(tls: ClientConfig, proxies: Proxies, route: Route, tunnel_failures: TunnelFailures) -> Self {
        let tcp = tcp_connector(route);
        let tunnel = route.network.and_then(egress::tunnel);
        let proxy = HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http().enable_http1();
        Connector {
            proxy: proxy.wrap_connector(tcp.clone()),
            tcp,
            timeout: route.connect_timeout,
            proxies,
            tunnel,
            tunnel_failures,
        }
    }
}

impl Service<Uri> for Connector {
    type Response = Stream;
    type Error = BoxError;
    type Future = Pin<Box<dyn Future<Output = Result<Stream, BoxError>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        // The inner connectors are always ready.
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, to: Uri) -> Self::Future {
        if let Some(tunnel) = self.tunnel.clone() {
            let (timeout, failures) = (self.timeout, self.tunnel_failures.clone());
            return Box::pin(async move {
                let to = with_port(to)?;
                tokio::time::timeout(timeout, failures.follow(&to, tunnel.dial(to.clone()))).await?
            });
        }
        let Some(proxy) = self.proxies.proxy_for(&to) else {
            let connecting = self.tcp.call(to);
            return Box::pin(async move { Ok(Stream::new(connecting.await?)) });
        };

        let proxy_uri = proxy.uri.clone();
        let is_socks = proxy.is_socks();
        if !is_socks && to.scheme_str() == Some("http") {
            let connecting = self.proxy.call(proxy_uri);
            return Box::pin(async move { Ok(Stream::proxied(connecting.await?)) });
        }

        let to = with_port(to);
        if is_socks {
            let mut socks = SocksV5::new(proxy_uri, self.tcp.clone());
            if let Some((user, password)) = proxy.credentials.clone() {
                socks = socks.with_auth(user, password);
            }
            return Box::pin(async move { Ok(Stream::new(socks.call(to?).await?)) });
        }

        let mut tunnel = Tunnel::new(proxy_uri, self.proxy.clone());
        if let Some(authorization) = proxy.authorization() {
            tunnel = tunnel.with_auth(authorization);
        }
        Box::pin(async move { Ok(Stream::new(tunnel.call(to?).await?)) })
    }
}

/// Adds the scheme's default port to the URL, because proxies need an explicit port.
fn with_port(url: Uri) -> Result<Uri, BoxError> {
    if url.port().is_some() {
        return Ok(url);
    }

    let port = if url.scheme_str() == Some("http") { 80 } else { 443 };
    let mut parts = url.into_parts();
    let host = parts.authority.as_ref().map_or("", |authority| authority.host());
    parts.authority = Some(format!("{host}:{port}").parse()?);
    Ok(Uri::from_parts(parts)?)
}
