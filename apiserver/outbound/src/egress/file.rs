//! The format of an EgressSelectorConfiguration, and its validation. Upstream: `ValidateEgressSelectorConfiguration`.

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, bail, ensure};
use kuorum_schema::configuration;
use kuorum_tls::{KeyPair, Pem};
use rustls_pki_types::ServerName;
use serde::Deserialize;

use super::{ConnectProxy, Network, Tunnel};
use crate::trust::TrustSource;

const VERSIONS: [&str; 2] = ["apiserver.k8s.io/v1beta1", "apiserver.k8s.io/v1alpha1"];

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Configuration {
    api_version: String,
    kind: String,
    egress_selections: Vec<Selection>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Selection {
    name: String,
    connection: Connection,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Connection {
    proxy_protocol: String,
    transport: Option<Transport>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Transport {
    tcp: Option<Tcp>,
    uds: Option<Uds>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Tcp {
    url: String,
    tls_config: Option<Tls>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Tls {
    ca_bundle: String,
    client_cert: String,
    client_key: String,
    tls_server_name: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Uds {
    uds_name: String,
}

/// Returns the tunnel of each network that is not dialed directly.
pub(crate) fn parse(text: &[u8]) -> anyhow::Result<Vec<(Network, Tunnel)>> {
    let file: Configuration = configuration::File::parse(text)?.decode_strictly()?;
    if !VERSIONS.contains(&file.api_version.as_str()) || file.kind != "EgressSelectorConfiguration" {
        bail!("is not an EgressSelectorConfiguration of {}", VERSIONS[0]);
    }

    let mut listed = Vec::new();
    let mut tunnels = Vec::new();
    for selection in file.egress_selections {
        let name = selection.name.to_lowercase();
        let tunnel = selection.connection.tunnel().with_context(|| name.clone())?;
        let network = Network::from_name(&name);
        match network {
            Some(network) => tunnels.extend(tunnel.map(|tunnel| (network, tunnel))),
            None if name == "etcd" => ensure!(tunnel.is_none(), "etcd: the store is always dialed directly"),
            None => bail!("{name:?} is not one of controlplane, cluster, etcd"),
        }

        ensure!(!listed.contains(&network), "{name} is listed twice");
        listed.push(network);
    }
    Ok(tunnels)
}

impl Connection {
    fn tunnel(self) -> anyhow::Result<Option<Tunnel>> {
        let tunnel = match (self.proxy_protocol.as_str(), self.transport) {
            ("Direct", None) => return Ok(None),
            // Upstream ignores `tcp` with this protocol. A URL in it is refused, because it would not be used.
            ("GRPC", Some(Transport { uds: Some(uds), tcp })) if tcp.as_ref().is_none_or(|tcp| tcp.url.is_empty()) => {
                Tunnel::Konnectivity(uds.socket()?)
            }
            ("HTTPConnect", Some(Transport { uds: Some(uds), tcp: None })) => Tunnel::ConnectOverSocket(uds.socket()?),
            ("HTTPConnect", Some(Transport { uds: None, tcp: Some(tcp) })) => Tunnel::Connect(Arc::new(tcp.proxy()?)),
            _ => bail!("needs proxyProtocol Direct without a transport, GRPC with uds, or HTTPConnect with uds or tcp"),
        };
        Ok(Some(tunnel))
    }
}

impl Uds {
    fn socket(self) -> anyhow::Result<String> {
        ensure!(!self.uds_name.is_empty(), "udsName is empty");
        Ok(self.uds_name)
    }
}

impl Tcp {
    fn proxy(self) -> anyhow::Result<ConnectProxy> {
        let has_tls_config = self.tls_config.is_some();
        let tls = self.tls_config.unwrap_or_default();
        let has_pair = !tls.client_cert.is_empty() && !tls.client_key.is_empty();
        match self.url.split_once("://") {
            Some(("http", _)) => ensure!(!has_tls_config, "tlsConfig cannot be used with http://"),
            Some(("https", _)) => ensure!(has_pair, "https:// needs clientCert and clientKey"),
            _ => bail!("url must start with http:// or https://"),
        }

        let ca = (!tls.ca_bundle.is_empty()).then(|| Pem::File(PathBuf::from(&tls.ca_bundle)));
        let pair = has_pair.then(|| KeyPair::from_files(&tls.client_cert, &tls.client_key));
        let server_name = (!tls.tls_server_name.is_empty()).then(|| ServerName::try_from(tls.tls_server_name));
        Ok(ConnectProxy {
            url: self.url.parse()?,
            certificates: TrustSource::verifying(ca.as_ref())?.presenting(pair.as_ref())?,
            server_name: server_name.transpose().context("tlsServerName")?,
        })
    }
}
