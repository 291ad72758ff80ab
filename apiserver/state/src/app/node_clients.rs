//! HTTP clients for kubelets and for workloads on their nodes.

use kuorum_apiserver_options::ConfigError;
use kuorum_apiserver_options::backends::BackendOptions;
use kuorum_outbound::{Client, Kubeconfig, Pem, Protocols, Route};
use kuorum_schema::names::ip::is_global_unicast;

pub struct NodeClients {
    pub kubelet: Client,
    /// For logs with `insecureSkipTLSVerifyBackend`.
    pub unverified_kubelet: Client,
    /// For `nodes/proxy` to the kubelet's port, where the user chooses the path. It never dials loopback or link-local
    /// addresses.
    pub proxied_kubelet: Client,
    /// For pods, services and other node ports. It neither presents nor verifies a certificate.
    pub workload: Client,
}

impl NodeClients {
    pub fn new(options: &BackendOptions) -> Result<Self, ConfigError> {
        // A slow reader of one log must not hold up the other streams of its node.
        let route = Route {
            protocols: Protocols::Http1,
            connect_timeout: options.kubelet_timeout,
            ..Route::CLUSTER
        };

        let guarded = Route { allowed: is_global_unicast, ..route };
        let workload = Kubeconfig {
            server: "https://workload".to_owned(),
            insecure_skip_tls_verify: true,
            ..Kubeconfig::default()
        };

        let unverified = Kubeconfig {
            server: "https://kubelet".to_owned(),
            client_certificate: options.kubelet_identity(),
            ..workload.clone()
        };

        let ca_file = options.kubelet_certificate_authority.clone().map(Pem::File);
        let verified = Kubeconfig {
            insecure_skip_tls_verify: ca_file.is_none(),
            certificate_authority: ca_file,
            ..unverified.clone()
        };

        let client = |route, settings, flag| Client::with_route(route, settings).map_err(ConfigError::load(flag));
        let certificate = "kubelet-client-certificate";
        let ca = "kubelet-certificate-authority";
        Ok(NodeClients {
            unverified_kubelet: client(route, &unverified, certificate)?,
            kubelet: client(route, &verified, ca)?,
            proxied_kubelet: client(guarded, &verified, ca)?,
            workload: client(guarded, &workload, ca)?,
        })
    }
}
