//! Opens connections to a server, either directly or through the proxy from a kubeconfig or the environment.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use http::{HeaderValue, Uri};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::connect::proxy::{SocksV5, Tunnel};
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use kuorum_go_syntax::is_loopback_host;
use rustls::ClientConfig;
use tower::Service;

use crate::egress;
use crate::error::BoxError;
use crate::route::Route;
use crate::stream::Stream;
use crate::tcp::{Tcp, tcp_connector};

/// Selects the proxy, if any, for a destination.
#[derive(Clone)]
pub struct Proxies {
    matcher: Arc<Matcher>,
    /// Set for proxies from the environment, which do not apply to loopback destinations.
    skips_loopback: bool,
}

impl Proxies {
    /// Reads `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`.
    pub fn from_env() -> Self {
        Proxies { matcher: Arc::new(Matcher::from_env()), skips_loopback: true }
    }

    pub fn none() -> Self {
        Proxies { matcher: Arc::new(Matcher::builder().build()), skips_loopback: false }
    }

    /// Uses one proxy for all destinations: `http://`, `https://` or `socks5://`.
    pub fn from_url(url: &str) -> Result<Self, String> {
        let parsed: Uri = url.parse().map_err(|error| format!("proxy-url: {error}"))?;
        if !matches!(parsed.scheme_str(), Some("http" | "https" | "socks5")) {
            let scheme = parsed.scheme_str().unwrap_or_default();
            return Err(format!("proxy-url: unsupported scheme {scheme:?}, must be http, https, or socks5"));
        }
        Ok(Proxies { matcher: Arc::new(Matcher::builder().all(url).build()), skips_loopback: false })
    }

    fn proxy_for(&self, to: &Uri) -> Option<Intercept> {
        let is_loopback = is_loopback_host(to.host().unwrap_or_default());
        if self.skips_loopback && is_loopback { None } else { self.matcher.intercept(to) }
    }

    /// Returns the `Proxy-Authorization` header for plain HTTP requests, which the proxy forwards without a tunnel.
    pub fn authorization(&self, to: &Uri) -> Option<HeaderValue> {
        self.proxy_for(to).filter(|_| to.scheme_str() == Some("http")).and_then(|proxy| proxy.basic_auth().cloned())
    }
}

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
}

impl Connector {
    pub fn new(tls: ClientConfig, proxies: Proxies, route: Route) -> Self {
        let (tcp, tunnel) = (tcp_connector(route), route.network.and_then(egress::tunnel));
        let proxy = HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http().enable_http1();
        Connector { proxy: proxy.wrap_connector(tcp.clone()), tcp, timeout: route.connect_timeout, proxies, tunnel }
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
            let timeout = self.timeout;
            return Box::pin(async move { tokio::time::timeout(timeout, tunnel.dial(with_port(to)?)).await? });
        }
        let Some(proxy) = self.proxies.proxy_for(&to) else {
            let connecting = self.tcp.call(to);
            return Box::pin(async move { Ok(Stream::new(connecting.await?, false)) });
        };
        let proxy_uri = proxy.uri().clone();
        let is_socks = proxy_uri.scheme_str().is_some_and(|scheme| scheme.starts_with("socks"));
        if !is_socks && to.scheme_str() == Some("http") {
            let connecting = self.proxy.call(proxy_uri);
            return Box::pin(async move { Ok(Stream::new(connecting.await?, true)) });
        }
        let to = with_port(to);
        if is_socks {
            let mut socks = SocksV5::new(proxy_uri, self.tcp.clone());
            if let Some((user, password)) = proxy.raw_auth() {
                socks = socks.with_auth(user.to_owned(), password.to_owned());
            }
            return Box::pin(async move { Ok(Stream::new(socks.call(to?).await?, false)) });
        }
        let mut tunnel = Tunnel::new(proxy_uri, self.proxy.clone());
        if let Some(authorization) = proxy.basic_auth() {
            tunnel = tunnel.with_auth(authorization.clone());
        }
        Box::pin(async move { Ok(Stream::new(tunnel.call(to?).await?, false)) })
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
