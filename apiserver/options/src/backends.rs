//! Options for outbound connections, with kube-apiserver's flags.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use kuorum_outbound::KeyPair;

use super::parse_duration;

#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Outbound connections")]
pub struct BackendOptions {
    /// EgressSelectorConfiguration file (YAML): proxies for traffic to the cluster network and the control plane
    /// network.
    #[arg(long, value_name = "FILE")]
    pub egress_selector_config_file: Option<PathBuf>,
    /// Connect to webhooks and extension API servers at an endpoint IP of their Service instead of its cluster IP.
    #[arg(long, value_name = "BOOL", default_value_t = false, num_args = 0..=1, default_missing_value = "true", require_equals = true, action = clap::ArgAction::Set)]
    pub enable_aggregator_routing: bool,
    /// Respond with 502 instead of forwarding a redirect from an extension API server.
    #[arg(long, value_name = "BOOL", default_value_t = true, num_args = 0..=1, default_missing_value = "true", require_equals = true, action = clap::ArgAction::Set)]
    pub aggregator_reject_forwarding_redirect: bool,
    /// Client certificate (PEM) presented to extension API servers. Reloaded when it changes.
    #[arg(long, value_name = "FILE", requires = "proxy_client_key_file")]
    pub proxy_client_cert_file: Option<PathBuf>,
    /// Private key (PEM) for --proxy-client-cert-file.
    #[arg(long, value_name = "FILE", requires = "proxy_client_cert_file")]
    pub proxy_client_key_file: Option<PathBuf>,
    /// Client certificate (PEM) presented to kubelets. Reloaded when it changes.
    #[arg(long, value_name = "FILE", requires = "kubelet_client_key")]
    pub kubelet_client_certificate: Option<PathBuf>,
    /// Private key (PEM) for --kubelet-client-certificate.
    #[arg(long, value_name = "FILE", requires = "kubelet_client_certificate")]
    pub kubelet_client_key: Option<PathBuf>,
    /// CA bundle (PEM) that verifies kubelet serving certificates. Without it, they are not verified.
    #[arg(long, value_name = "FILE")]
    pub kubelet_certificate_authority: Option<PathBuf>,
    /// Node address types to use for kubelet connections, in order of preference.
    #[arg(long, value_delimiter = ',', default_value = "Hostname,InternalDNS,InternalIP,ExternalDNS,ExternalIP")]
    pub kubelet_preferred_address_types: Vec<String>,
    /// Timeout for connecting to a kubelet.
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = parse_duration)]
    pub kubelet_timeout: Duration,
    /// Bandwidth limit in bytes per second for each direction of an upgraded connection (exec, attach, port-forward,
    /// proxy); 0 means no limit.
    #[arg(long, default_value_t = 0)]
    pub max_connection_bytes_per_sec: u64,
}

impl BackendOptions {
    pub fn proxy_identity(&self) -> Option<KeyPair> {
        certificate_and_key(&self.proxy_client_cert_file, &self.proxy_client_key_file)
    }

    pub fn kubelet_identity(&self) -> Option<KeyPair> {
        certificate_and_key(&self.kubelet_client_certificate, &self.kubelet_client_key)
    }
}

fn certificate_and_key(certificate: &Option<PathBuf>, key: &Option<PathBuf>) -> Option<KeyPair> {
    Some(KeyPair::from_files(certificate.as_ref()?, key.as_ref()?))
}
