//! How a server is reached: its network, the protocols, and the addresses that may be dialed.

use std::time::Duration;

/// How a server is reached.
#[derive(Clone, Copy, Debug)]
pub struct Route {
    /// The egress network. `None` never uses a tunnel.
    pub network: Option<Network>,
    pub protocols: Protocols,
    pub connect_timeout: Duration,
    /// Returns whether a host name may resolve to this address.
    pub allowed: fn(std::net::IpAddr) -> bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocols {
    /// One connection per in-flight call, which spreads calls over the pods behind a Service address.
    Http1,
    /// HTTP/2 where the server offers it.
    Any,
}

impl Route {
    pub const DIRECT: Route = Route {
        network: None,
        protocols: Protocols::Any,
        connect_timeout: Duration::from_secs(10),
        allowed: |_| true,
    };
    pub const CONTROL_PLANE: Route = Route { network: Some(Network::ControlPlane), ..Route::DIRECT };
    pub const CLUSTER: Route = Route { network: Some(Network::Cluster), ..Route::DIRECT };
}

/// The network that a destination belongs to. Upstream: `EgressType`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Network {
    /// Webhooks with a URL or a kubeconfig.
    ControlPlane,
    /// Services, pods and kubelets.
    Cluster,
}

impl Network {
    pub fn from_name(name: &str) -> Option<Network> {
        match name {
            "controlplane" | "master" => Some(Network::ControlPlane),
            "cluster" => Some(Network::Cluster),
            _ => None,
        }
    }
}
