//! Settings of the connections that a front-end opens: kube-apiserver's flags.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use kuorum_outbound::{Kubeconfig, Pem};

use super::{ConfigError, duration};

#[derive(Args, Clone, Debug)]
pub struct BackendOptions {
    /// EgressSelectorConfiguration: tunnels to the cluster's and the control plane's network, YAML.
    #[arg(long, value_name = "FILE")]
    pub egress_selector_config_file: Option<PathBuf>,
    /// Whether webhooks and extension servers are dialed at an endpoint of their Service, rather than at its cluster IP.
    #[arg(long, default_value_t = false, num_args = 0..=1, default_missing_value = "true", require_equals = true, action = clap::ArgAction::Set)]
    pub enable_aggregator_routing: bool,
    /// Whether a redirect by an extension server becomes 502.
    #[arg(long, default_value_t = true, num_args = 0..=1, default_missing_value = "true", require_equals = true, action = clap::ArgAction::Set)]
    pub aggregator_reject_forwarding_redirect: bool,
    /// Client certificate by which extension servers know the front-end, PEM. Read again when it changes.
    #[arg(long, value_name = "FILE", requires = "proxy_client_key_file")]
    pub proxy_client_cert_file: Option<PathBuf>,
    /// Its private key, PEM.
    #[arg(long, value_name = "FILE", requires = "proxy_client_cert_file")]
    pub proxy_client_key_file: Option<PathBuf>,
    /// Client certificate by which kubelets know the front-end, PEM. Read again when it changes.
    #[arg(long, value_name = "FILE", requires = "kubelet_client_key")]
    pub kubelet_client_certificate: Option<PathBuf>,
    /// Its private key, PEM.
    #[arg(long, value_name = "FILE", requires = "kubelet_client_certificate")]
    pub kubelet_client_key: Option<PathBuf>,
    /// CA of the kubelets' serving certificates, PEM; without it they are not checked.
    #[arg(long, value_name = "FILE")]
    pub kubelet_certificate_authority: Option<PathBuf>,
    /// Types of a node's addresses, in the order in which they are preferred.
    #[arg(long, value_delimiter = ',', default_value = "Hostname,InternalDNS,InternalIP,ExternalDNS,ExternalIP")]
    pub kubelet_preferred_address_types: Vec<String>,
    /// How long it may take to connect to a kubelet.
    #[arg(long, default_value = "5s", value_parser = duration)]
    pub kubelet_timeout: Duration,
    /// Bytes per second in each direction of an upgraded connection (exec, attach, port-forward, proxies). 0: no limit.
    #[arg(long, default_value_t = 0)]
    pub max_connection_bytes_per_sec: u64,
}

impl BackendOptions {
    pub fn proxy_identity(&self) -> Option<(Pem, Pem)> {
        pair(&self.proxy_client_cert_file, &self.proxy_client_key_file)
    }

    pub fn kubelet_identity(&self) -> Option<(Pem, Pem)> {
        pair(&self.kubelet_client_certificate, &self.kubelet_client_key)
    }

    /// Finds an unusable certificate at the start, not at its first use.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let settings = Kubeconfig {
            server: "https://extension".to_owned(),
            client_certificate: self.proxy_identity(),
            insecure_skip_tls_verify: true,
            ..Kubeconfig::default()
        };
        kuorum_outbound::Client::of(&settings)
            .map(drop)
            .map_err(|why| ConfigError::Invalid { flag: "proxy-client-cert-file", why: why.to_string() })
    }
}

fn pair(certificate: &Option<PathBuf>, key: &Option<PathBuf>) -> Option<(Pem, Pem)> {
    Some((Pem::File(certificate.clone()?), Pem::File(key.clone()?)))
}
