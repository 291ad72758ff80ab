//! The egress selector (`--egress-selector-config-file`): tunnels to networks that a front-end cannot dial directly.
//! Upstream: `k8s.io/apiserver/pkg/server/egressselector`.

mod failures;

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use http::Uri;
use hyper_rustls::{FixedServerNameResolver, HttpsConnectorBuilder};
use hyper_util::client::legacy::connect::proxy::Tunnel as Connect;
use hyper_util::rt::TokioIo;
use kuorum_proto::channel::{self, Dialer};
use kuorum_schema::{Value, configuration, json};
use kuorum_tls::{KeyPair, Pem};
use rustls_pki_types::ServerName;
use tokio::net::UnixStream;
use tonic::transport::{Channel, Endpoint};
use tower::ServiceExt;

use crate::error::BoxError;
pub use crate::route::Network;
use crate::route::Route;
use crate::shape::Ignored;
use crate::stream::Stream;
use crate::tcp::tcp_connector;
use crate::trust::TrustSource;
pub use failures::TunnelFailures;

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
    fn from_config(url: &str, tls: &Value) -> anyhow::Result<Self> {
        let field = |name: &str| tls[name].as_str().filter(|text| !text.is_empty());

        let ca = field("caBundle").map(|path| Pem::File(PathBuf::from(path)));
        let pair = field("clientCert")
            .zip(field("clientKey"))
            .map(|(cert, key)| KeyPair::from_files(cert, key));
        let certificates = TrustSource::verifying(ca.as_ref())?.presenting(pair.as_ref())?;

        let server_name = field("tlsServerName")
            .map(|name| ServerName::try_from(name.to_owned()))
            .transpose();
        Ok(ConnectProxy {
            url: url.parse()?,
            certificates,
            server_name: server_name.context("tlsServerName")?,
        })
    }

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

pub(crate) fn parse(text: &[u8]) -> anyhow::Result<Vec<(Network, Tunnel)>> {
    let file = configuration::File::parse(text)?;
    if !matches!(
        file.version_and_kind(),
        ("apiserver.k8s.io/v1beta1" | "apiserver.k8s.io/v1alpha1", "EgressSelectorConfiguration")
    ) {
        bail!("is not an EgressSelectorConfiguration of apiserver.k8s.io/v1beta1");
    }

    let selections = &file.value["egressSelections"];
    if !selections.is_null() && !selections.is_array() {
        bail!("egressSelections is not a list");
    }

    let mut tunnels = Vec::new();
    for selection in selections.as_array().into_iter().flatten() {
        let name = selection["name"].as_str().unwrap_or_default().to_lowercase();
        let tunnel = Tunnel::from_config(&selection["connection"]).with_context(|| name.clone())?;
        match Network::from_name(&name) {
            Some(network) if tunnels.iter().any(|(configured, _)| *configured == network) => {
                bail!("{name} is listed twice");
            }
            Some(network) => tunnels.extend(tunnel.map(|tunnel| (network, tunnel))),
            None if name == "etcd" && tunnel.is_none() => {}
            None if name == "etcd" => bail!("etcd: the store is always dialed directly"),
            None => bail!("{name:?} is not one of controlplane, cluster, etcd"),
        }
    }

    for error in tolerated_errors(file) {
        tracing::warn!("kube-apiserver would refuse this egress selector configuration: {error}");
    }
    Ok(tunnels)
}

/// The fields that [`parse`] reads.
fn shape() -> Value {
    let tls = json!({"caBundle": "", "clientCert": "", "clientKey": "", "tlsServerName": ""});
    let tcp = json!({"url": "", "tlsConfig": tls});
    let connection = json!({"proxyProtocol": "", "transport": {"tcp": tcp, "uds": {"udsName": ""}}});
    json!({"apiVersion": "", "kind": "", "egressSelections": [{"name": "", "connection": connection}]})
}

/// Returns the errors that release 0.3 has accepted. Upstream: `ValidateEgressSelectorConfiguration`.
fn tolerated_errors(file: configuration::File) -> Vec<String> {
    let Ok((document, duplicates)) = file.decode::<Value>() else {
        return Vec::new();
    };

    let mut errors: Vec<String> = duplicates.iter().map(ToString::to_string).collect();
    let Ignored { unknown, mistyped } = Ignored::find(&document, &shape());
    errors.extend(unknown.iter().map(|(path, _)| format!("the unknown field {path} is ignored")));
    errors.extend(mistyped.iter().map(|path| format!("{path} has the wrong type, and is ignored")));

    let mut networks = Vec::new();
    for selection in document["egressSelections"].as_array().into_iter().flatten() {
        let name = selection["name"].as_str().unwrap_or_default().to_lowercase();
        if networks.contains(&Network::from_name(&name)) {
            errors.push(format!("{name} is listed twice"));
        }
        networks.push(Network::from_name(&name));
        errors.extend(connection_error(&selection["connection"]).map(|error| format!("{name}: {error}")));
    }
    errors
}

fn connection_error(connection: &Value) -> Option<&'static str> {
    let transport = &connection["transport"];
    let url = transport["tcp"]["url"].as_str();
    let tls = &transport["tcp"]["tlsConfig"];
    let has = |field: &str| tls[field].as_str().is_some_and(|path| !path.is_empty());
    Some(match url.map(|url| url.split_once("://").unwrap_or_default().0) {
        _ if connection["proxyProtocol"] == "Direct" && !transport.is_null() => "transport is ignored with Direct",
        _ if connection["proxyProtocol"] == "HTTPConnect"
            && !transport["tcp"].is_null()
            && !transport["uds"].is_null() =>
        {
            "tcp and uds cannot both be set"
        }
        None if transport["uds"]["udsName"] == "" => "udsName is empty",
        Some("http") if !tls.is_null() => "tlsConfig is ignored with http://",
        Some("https") if !has("clientCert") || !has("clientKey") => "https:// needs clientCert and clientKey",
        None | Some("http" | "https") => return None,
        Some(_) => "url must start with http:// or https://",
    })
}

impl Tunnel {
    fn from_config(connection: &Value) -> anyhow::Result<Option<Self>> {
        let socket = connection["transport"]["uds"]["udsName"].as_str();
        let tcp = &connection["transport"]["tcp"];
        Ok(Some(match (connection["proxyProtocol"].as_str().unwrap_or_default(), socket, tcp["url"].as_str()) {
            ("Direct", None, None) => return Ok(None),
            ("GRPC", Some(socket), None) => Tunnel::Konnectivity(socket.to_owned()),
            ("HTTPConnect", Some(socket), None) => Tunnel::ConnectOverSocket(socket.to_owned()),
            ("HTTPConnect", None, Some(url)) => {
                Tunnel::Connect(Arc::new(ConnectProxy::from_config(url, &tcp["tlsConfig"])?))
            }
            _ => bail!("needs proxyProtocol Direct without a transport, GRPC with uds, or HTTPConnect with uds or tcp"),
        }))
    }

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
