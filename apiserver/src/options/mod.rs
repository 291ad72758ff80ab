//! Settings of a front-end: kube-apiserver's flag names, `KUORUM_*` variables and a YAML file.
//!
//! Read once at start, validated by [`Config::validate`], then passed down as this plain struct.

pub mod audit;
pub mod authentication;
pub mod authorization;
pub mod backends;
pub mod ciphers;
pub mod features;
pub mod ranges;
pub mod serving;
pub mod sni;

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;

use backends::BackendOptions;
use ranges::ServiceRanges;

pub use audit::AuditOptions;
pub use authentication::AuthenticationOptions;
pub use authorization::AuthorizationOptions;
pub use features::Features;
pub use kuorum_schema::time::duration;
pub use serving::ServingOptions;

/// What the settings say is wrong.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("--{flag}: {why}")]
    Invalid { flag: &'static str, why: String },
}

/// All settings. `Default` is every flag's default.
#[derive(Args, Clone, Debug)]
#[command(args_override_self = true)]
pub struct Config {
    /// Address to listen on.
    #[arg(long, default_value = "0.0.0.0")]
    pub bind_address: IpAddr,
    /// Port for HTTPS; 0 lets the system choose.
    #[arg(long, default_value_t = 6443)]
    pub secure_port: u16,
    /// Address that the `kubernetes` Service leads to; by default the bind address, or the first of the host's.
    #[arg(long)]
    pub advertise_address: Option<IpAddr>,
    /// Host name for URLs that leave the cluster.
    #[arg(long, default_value = "")]
    pub external_hostname: String,

    /// Serving certificate chain, PEM. Read again when it changes.
    #[arg(long, value_name = "FILE")]
    pub tls_cert_file: Option<PathBuf>,
    /// Its private key, PEM.
    #[arg(long, value_name = "FILE")]
    pub tls_private_key_file: Option<PathBuf>,
    /// Oldest TLS version: VersionTLS12 or VersionTLS13.
    #[arg(long, default_value = "VersionTLS12")]
    pub tls_min_version: String,
    /// CA bundle for client certificates: CN is the user, O are the groups. Read again when it changes.
    #[arg(long, value_name = "FILE")]
    pub client_ca_file: Option<PathBuf>,

    /// CSV file of static tokens: token,user,uid[,"group1,group2"].
    #[arg(long, value_name = "FILE")]
    pub token_auth_file: Option<PathBuf>,
    /// Whether a request without credentials is served as system:anonymous.
    #[arg(long, default_value_t = true, num_args = 0..=1, default_missing_value = "true", require_equals = true, action = clap::ArgAction::Set)]
    pub anonymous_auth: bool,
    /// Authorization modes, in order: AlwaysAllow, AlwaysDeny, Node, RBAC, Webhook, ABAC. [default: Node,RBAC]
    #[arg(long, value_delimiter = ',')]
    pub authorization_mode: Vec<String>,
    /// Issuers of service account tokens; the first one signs.
    #[arg(long, value_delimiter = ',', default_value = "https://kubernetes.default.svc.cluster.local")]
    pub service_account_issuer: Vec<String>,
    /// Keys that verify service account tokens, public or private, PEM; by default the one that signs.
    #[arg(long, value_delimiter = ',', value_name = "FILE")]
    pub service_account_key_file: Vec<PathBuf>,
    /// Private key that signs service account tokens, PEM.
    #[arg(long, value_name = "FILE")]
    pub service_account_signing_key_file: Option<PathBuf>,
    /// Audiences of the API.
    #[arg(long, value_delimiter = ',')]
    pub api_audiences: Vec<String>,

    /// Admission plugins to add to the default ones.
    #[arg(long, value_delimiter = ',')]
    pub enable_admission_plugins: Vec<String>,
    /// Admission plugins to leave out.
    #[arg(long, value_delimiter = ',')]
    pub disable_admission_plugins: Vec<String>,
    /// Exactly these admission plugins, in place of the two flags above.
    #[arg(long, value_delimiter = ',', conflicts_with_all = ["enable_admission_plugins", "disable_admission_plugins"])]
    pub admission_control: Option<Vec<String>>,
    /// AdmissionConfiguration: settings of admission plugins, YAML.
    #[arg(long, value_name = "FILE")]
    pub admission_control_config_file: Option<PathBuf>,
    /// How long, in seconds, a pod stays on a node that is not ready, unless the pod says.
    #[arg(long, default_value_t = 300, allow_negative_numbers = true)]
    pub default_not_ready_toleration_seconds: i64,
    /// How long, in seconds, a pod stays on a node that is out of reach, unless the pod says.
    #[arg(long, default_value_t = 300, allow_negative_numbers = true)]
    pub default_unreachable_toleration_seconds: i64,
    /// Whether privileged containers are allowed.
    #[arg(long, default_value_t = false, num_args = 0..=1, default_missing_value = "true", require_equals = true, action = clap::ArgAction::Set)]
    pub allow_privileged: bool,

    /// CIDRs of Service addresses, at most one of each family.
    #[arg(long, value_delimiter = ',', default_value = "10.0.0.0/24")]
    pub service_cluster_ip_range: Vec<String>,
    /// Ports for NodePort Services, `first-last`.
    #[arg(long, default_value = "30000-32767")]
    pub service_node_port_range: String,

    /// Who keeps the endpoints of the `kubernetes` Service.
    #[arg(long, value_enum, default_value_t = EndpointReconciler::Lease)]
    pub endpoint_reconciler_type: EndpointReconciler,
    /// How long events are kept.
    #[arg(long, default_value = "1h0m0s", value_parser = duration)]
    pub event_ttl: Duration,

    /// Whether requests are served by FlowSchemas and PriorityLevelConfigurations, on as many seats as the two limits
    /// below add up to; else by these limits alone.
    #[arg(long, default_value_t = true, num_args = 0..=1, default_missing_value = "true", require_equals = true, action = clap::ArgAction::Set)]
    pub enable_priority_and_fairness: bool,
    /// Non-mutating requests worked on at once; more get 429. 0: no limit.
    #[arg(long, default_value_t = 400)]
    pub max_requests_inflight: usize,
    /// Mutating requests worked on at once; more get 429. 0: no limit.
    #[arg(long, default_value_t = 200)]
    pub max_mutating_requests_inflight: usize,
    /// Longest time for a request that does not stream.
    #[arg(long, default_value = "1m0s", value_parser = duration)]
    pub request_timeout: Duration,
    /// Shortest time, in seconds, after which a watch without its own timeout ends (up to twice that). 0: a day.
    #[arg(long, default_value_t = 1800)]
    pub min_request_timeout: u64,
    /// How long to go on serving, no longer ready, after SIGTERM.
    #[arg(long, default_value = "0s", value_parser = duration)]
    pub shutdown_delay_duration: Duration,
    /// HTTP/2 streams per connection.
    #[arg(long = "http2-max-streams-per-connection", default_value_t = 1000)]
    pub http2_max_streams_per_connection: u32,

    #[command(flatten)]
    pub authentication: AuthenticationOptions,
    #[command(flatten)]
    pub authorization: AuthorizationOptions,
    #[command(flatten)]
    pub audit: AuditOptions,
    #[command(flatten)]
    pub serving: ServingOptions,
    #[command(flatten)]
    pub backends: BackendOptions,
    /// Feature gates, `Name=true,…`. Here, CBORServingAndStorage has an effect.
    #[arg(long, value_delimiter = ',')]
    pub feature_gates: Vec<String>,

    /// Controllers to run in this process, with kube-controller-manager's syntax: `*`, names, `-name`; `-*` is none.
    #[arg(long, value_delimiter = ',', default_value = "-*", allow_hyphen_values = true)]
    pub controllers: Vec<String>,
    /// Whether of several front-ends with controllers one runs them, chosen by a Lease.
    #[arg(long, default_value_t = true, num_args = 0..=1, default_missing_value = "true", require_equals = true, action = clap::ArgAction::Set)]
    pub leader_elect: bool,
    /// CA that pods know the API server by (kube-root-ca.crt), PEM; by default the one of client certificates.
    #[arg(long, value_name = "FILE")]
    pub root_ca_file: Option<PathBuf>,

    /// Store members, `https://host:port`; on loopback also `http://`.
    #[arg(long, visible_alias = "etcd-servers", value_delimiter = ',')]
    pub storage_servers: Vec<String>,
    /// CA of the store members, PEM.
    #[arg(long, visible_alias = "etcd-cafile", value_name = "FILE")]
    pub storage_cafile: Option<PathBuf>,
    /// Client certificate (role front-end) for the store, PEM.
    #[arg(long, visible_alias = "etcd-certfile", value_name = "FILE")]
    pub storage_certfile: Option<PathBuf>,
    /// Its private key, PEM.
    #[arg(long, visible_alias = "etcd-keyfile", value_name = "FILE")]
    pub storage_keyfile: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum EndpointReconciler {
    /// The front-ends: each one that runs is an endpoint.
    Lease,
    /// Somebody else.
    None,
}

impl Default for Config {
    fn default() -> Self {
        defaults()
    }
}

impl Config {
    /// Whether requests without credentials are served. Never where everything is allowed: as with kube-apiserver, the
    /// mode turns them off.
    pub fn serves_anonymous(&self) -> bool {
        self.anonymous_auth && !self.authorization_mode.iter().any(|mode| mode == "AlwaysAllow")
    }

    /// What the feature gates turn on.
    pub fn features(&self) -> Result<Features, ConfigError> {
        Features::parse(&self.feature_gates).map_err(|why| ConfigError::Invalid { flag: "feature-gates", why })
    }

    /// Checks what types cannot: ranges, names, files that belong together.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let invalid = |flag, why: String| Err(ConfigError::Invalid { flag, why });
        if self.tls_cert_file.is_some() != self.tls_private_key_file.is_some() {
            return invalid("tls-cert-file", "needs --tls-private-key-file, and the other way round".into());
        }
        if !matches!(self.tls_min_version.as_str(), "VersionTLS12" | "VersionTLS13") {
            return invalid("tls-min-version", format!("unknown version {:?}", self.tls_min_version));
        }
        self.authorization.check(&self.authorization_mode)?;
        ServiceRanges::from_config(self)?;
        let seats = (self.max_requests_inflight, self.max_mutating_requests_inflight);
        if self.enable_priority_and_fairness && seats == (0, 0) {
            let why = "and --max-mutating-requests-inflight must add up to something positive";
            return invalid("max-requests-inflight", why.into());
        }
        self.audit.validate()?;
        self.authentication.validate()?;
        let has_keys = self.service_account_signing_key_file.is_some() || !self.service_account_key_file.is_empty();
        if has_keys && self.authentication.service_account_signing_endpoint.is_some() {
            let why = "cannot be used with --service-account-signing-key-file and --service-account-key-file";
            return invalid("service-account-signing-endpoint", why.into());
        }
        self.serving.validate()?;
        self.backends.validate()?;
        self.features()?;

        Ok(())
    }
}

/// Settings as an empty command line gives them.
fn defaults<T: Args>() -> T {
    let matches = T::augment_args(clap::Command::new("kuorum")).get_matches_from(["kuorum"]);
    T::from_arg_matches(&matches).expect("every flag has a default")
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct Cli {
        #[command(flatten)]
        config: Config,
    }

    #[test]
    fn the_flags_of_the_oracle_are_accepted() {
        let cli = Cli::try_parse_from([
            "kuorum",
            "--authorization-mode=Node,RBAC",
            "--disable-admission-plugins=ServiceAccount",
            "--service-cluster-ip-range=10.0.0.0/16",
            "--service-account-issuer=https://kubernetes.default.svc.cluster.local",
            "--allow-privileged",
            "--controllers=-*",
        ])
        .unwrap();
        assert!(cli.config.allow_privileged);
        assert_eq!(cli.config.authorization_mode, ["Node", "RBAC"]);
        cli.config.validate().unwrap();
        assert!(Cli::try_parse_from(["kuorum", "--no-such-flag"]).is_err());
    }

    #[test]
    fn durations_are_gos() {
        assert_eq!(duration("1m0s").unwrap(), Duration::from_secs(60));
        assert_eq!(duration("500ms").unwrap(), Duration::from_millis(500));
        assert_eq!(duration("1h30m").unwrap(), Duration::from_secs(5400));
        for bad in ["", "abc", "5", "5x", "-3s"] {
            assert!(duration(bad).is_err(), "{bad}");
        }
    }
}
