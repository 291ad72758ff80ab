//! The egress selector (`--egress-selector-config-file`): tunnels to networks that a front-end cannot dial directly.
//! Upstream: `k8s.io/apiserver/pkg/server/egressselector`.

mod failures;
mod file;

use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Context, anyhow};
use http::Uri;
use hyper_rustls::{FixedServerNameResolver, HttpsConnectorBuilder};
use hyper_util::client::legacy::connect::proxy::Tunnel as Connect;
use hyper_util::rt::TokioIo;
use kuorum_proto::channel::{self, Dialer};
use rustls_pki_types::ServerName;
use tokio::net::UnixStream;
use tonic::transport::{Channel, Endpoint};
use tower::ServiceExt;

use crate::error::BoxError;
pub use crate::route::Network;
use crate::route::Route;
use crate::stream::Stream;
use crate::tcp::tcp_connector;
use crate::trust::TrustSource;
pub use failures::TunnelFailures;
pub(crate) use file::parse;

/// A tunnel to a network.
#[derive(Clone)]
pub(crate) enum Tunnel {
    Connect(Arc<ConnectProxy>),
    ConnectOverSocket(String),
    Konnectivity(String),
    /// Leads nowhere.
    Closed,
}

/// A proxy that is reached over TCP, and opens tunnels with HTTP CONNECT.
pub(crate) struct ConnectProxy {
    url: Uri,
    certificates: TrustSource,
    /// Is sent and verified in place of the URL's host.
    server_name: Option<ServerName<'static>>,
}

impl ConnectProxy {
    async fn dial(&self, to: Uri) -> Result<Stream, BoxError> {
        let tls = self.certificates.current().client_config()?;
        let mut builder = HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http();
        if let Some(name) = &self.server_name {
            builder = builder.with_server_name_resolver(FixedServerNameResolver::new(name.clone()));
        }
        let connector = builder.enable_http1().wrap_connector(tcp_connector(Route::DIRECT));
        Ok(Stream::new(Connect::new(self.url.clone(), connector).oneshot(to).await?))
    }
}

/// Tunnels apply to the whole process, like proxies from the environment.
static TUNNELS: OnceLock<Vec<(Network, Tunnel)>> = OnceLock::new();

/// Loads the configuration file. Call once, before any client is created.
pub fn configure(path: &Path) -> anyhow::Result<()> {
    TUNNELS
        .set(load(path)?)
        .map_err(|_| anyhow!("egress selector is already configured"))
}

/// Fails if [`configure`] would refuse the file.
pub fn check_file(path: &Path) -> anyhow::Result<()> {
    load(path).map(drop)
}

fn load(path: &Path) -> anyhow::Result<Vec<(Network, Tunnel)>> {
    parse(&std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?)
}

/// Makes every connection to a webhook, Service, pod or kubelet fail, without a lookup of its name. Call it in place of
/// [`configure`].
pub fn isolate() -> anyhow::Result<()> {
    let closed = [Network::ControlPlane, Network::Cluster].map(|network| (network, Tunnel::Closed));
    TUNNELS
        .set(closed.into())
        .map_err(|_| anyhow!("egress selector is already configured"))
}

pub(crate) fn tunnel(network: Network) -> Option<Tunnel> {
    TUNNELS
        .get()?
        .iter()
        .find(|(configured, _)| *configured == network)
        .map(|(_, tunnel)| tunnel.clone())
}

/// Returns a plaintext gRPC channel to `url` on the control plane network. It connects lazily, and reconnects after
/// failures. `url` must include a port.
pub fn grpc_channel(url: Uri, connect_timeout: Duration) -> Channel {
    let endpoint = Endpoint::from(url).connect_timeout(connect_timeout);
    match tunnel(Network::ControlPlane) {
        Some(tunnel) => channel::lazy(&endpoint, Dialer::new(move |to| tunnel.clone().dial(to))),
        None => endpoint.connect_lazy(),
    }
}

impl Tunnel {
    /// Opens a connection through the tunnel. `to` must include a port.
    pub async fn dial(self, to: Uri) -> Result<Stream, BoxError> {
        Ok(match self {
            Tunnel::Closed => return Err("a read-only copy of a cluster connects to no other server".into()),
            Tunnel::Connect(proxy) => proxy.dial(to).await?,
            Tunnel::ConnectOverSocket(socket) => {
                let connector = tower::service_fn(move |_: Uri| {
                    let socket = socket.clone();
                    async { UnixStream::connect(socket).await.map(TokioIo::new) }
                });
                Stream::new(
                    Connect::new(Uri::from_static("http://localhost"), connector)
                        .oneshot(to)
                        .await?,
                )
            }
            Tunnel::Konnectivity(socket) => {
                let address = to.authority().map(ToString::to_string).unwrap_or_default();
                Stream::new(TokioIo::new(crate::konnectivity::dial(&socket, address).await?))
            }
        })
    }
}

#[cfg(test)]
mod tests;
