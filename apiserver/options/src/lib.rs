//! Front-end configuration, from kube-apiserver's flags, `KUORUM_*` variables and a YAML file.
//!
//! It is read once at startup, checked by [`Config::validate`], and then passed around as a plain struct.

mod addresses;
pub mod audit;
pub mod authentication;
pub mod authorization;
pub mod backends;
mod conflicts;
pub mod features;
pub mod memory;
pub mod metrics;
mod min_compatibility;
pub mod observability;
pub mod ranges;
mod read_only;
pub mod reported_version;
pub mod runtime_config;
pub mod serving;
pub mod sni;
pub mod trusted_source;
mod warnings;

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use kuorum_go_syntax::{Scheme, ServerUrl};
use kuorum_schema::features::{Features, Gate, Release};
use kuorum_schema::messages::with_causes;

use backends::BackendOptions;
use features::FeatureGates;
use memory::MemoryOptions;
use metrics::MetricsOptions;
use observability::ObservabilityOptions;
use ranges::ServiceRanges;
use runtime_config::RuntimeConfig;

pub use audit::AuditOptions;
pub use authentication::AuthenticationOptions;
pub use authorization::AuthorizationOptions;
pub use kuorum_schema::time::parse_duration;
pub use serving::ServingOptions;

/// An invalid flag value.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("--{flag}: {reason}")]
    Invalid { flag: &'static str, reason: String },
    /// What the flag names cannot be loaded.
    #[error("--{flag}: {}", with_causes(source))]
    Load { flag: &'static str, source: anyhow::Error },
}

impl ConfigError {
    /// Returns a function that adds the flag to an error.
    pub fn load<E: Into<anyhow::Error>>(flag: &'static str) -> impl FnOnce(E) -> Self {
        move |source| ConfigError::Load { flag, source: source.into() }
    }
}

/// All settings. `Default` is every flag's default.
#[derive(Args, Clone, Debug)]
#[command(args_override_self = true)]
pub struct Config {
    /// IP address to listen on. 0.0.0.0 and :: both stand for all interfaces, in IPv4 and IPv6.
    #[arg(long, default_value = "0.0.0.0", help_heading = "Serving")]
    pub bind_address: IpAddr,
    /// HTTPS port; 0 lets the operating system choose one.
    #[arg(long, default_value_t = 6443, help_heading = "Serving")]
    pub secure_port: u16,
    /// IP address published as an endpoint of the `kubernetes` Service. Defaults to --bind-address or, if that is
    /// unspecified or loopback, to the address of the interface with the default route, in the IP family of the first
    /// --service-cluster-ip-range.
    #[arg(long, help_heading = "Serving")]
    pub advertise_address: Option<IpAddr>,
    /// Host name to use in URLs for clients outside the cluster.
    #[arg(long, default_value = "", help_heading = "Serving")]
    pub external_hostname: String,
    /// Kubernetes release of kubeadm's control plane, such as v1.34.3, or an image with that tag. A new cluster starts
    /// at it, and an older one is raised to it for good, or the front-end does not start. --emulated-version overrides
    /// that, and then only /version reports this release.
    #[arg(long, value_name = "VERSION", help_heading = "Serving")]
    pub reported_version: Option<reported_version::ReportedVersion>,

    /// Serving certificate chain (PEM). Reloaded when it changes.
    #[arg(long, value_name = "FILE", help_heading = "TLS")]
    pub tls_cert_file: Option<PathBuf>,
    /// Private key (PEM) for --tls-cert-file.
    #[arg(long, value_name = "FILE", help_heading = "TLS")]
    pub tls_private_key_file: Option<PathBuf>,
    /// Minimum TLS version: VersionTLS12 or VersionTLS13.
    #[arg(long, default_value = "VersionTLS12", help_heading = "TLS")]
    pub tls_min_version: String,
    /// CA bundle (PEM) that verifies client certificates. A certificate's CN is the user name, and its O values are the
    /// groups. Reloaded when it changes.
    #[arg(long, value_name = "FILE", help_heading = "Authentication")]
    pub client_ca_file: Option<PathBuf>,

    /// CSV file of static bearer tokens, with lines of the form `token,user,uid[,"group1,group2"]`.
    #[arg(long, value_name = "FILE", help_heading = "Authentication")]
    pub token_auth_file: Option<PathBuf>,
    /// Serve requests without credentials as the user system:anonymous.
    #[arg(long, value_name = "BOOL", default_value_t = true, num_args = 0..=1, default_missing_value = "true", require_equals = true, action = clap::ArgAction::Set)]
    #[arg(help_heading = "Authentication")]
    pub anonymous_auth: bool,
    /// Ordered list of authorizers: AlwaysAllow, AlwaysDeny, Node, RBAC, Webhook, ABAC. Defaults to Node,RBAC.
    #[arg(long, value_delimiter = ',', help_heading = "Authorization")]
    pub authorization_mode: Vec<String>,
    /// Accepted issuers of service account tokens. New tokens carry the first one.
    #[arg(long, value_delimiter = ',', default_value = "https://kubernetes.default.svc.cluster.local")]
    #[arg(help_heading = "Service account tokens")]
    pub service_account_issuer: Vec<String>,
    /// Public or private keys (PEM) that verify service account tokens. Defaults to --service-account-signing-key-file.
    #[arg(long, value_delimiter = ',', value_name = "FILE", help_heading = "Service account tokens")]
    pub service_account_key_file: Vec<PathBuf>,
    /// Private key (PEM) that signs service account tokens.
    #[arg(long, value_name = "FILE", help_heading = "Service account tokens")]
    pub service_account_signing_key_file: Option<PathBuf>,
    /// Token audiences that this API server accepts. Defaults to --service-account-issuer.
    #[arg(long, value_delimiter = ',', help_heading = "Service account tokens")]
    pub api_audiences: Vec<String>,

    /// Admission plugins to enable in addition to the default ones. Those include NodeRestriction, unless
    /// --authorization-mode or --authorization-config is set.
    #[arg(long, value_delimiter = ',', help_heading = "Admission")]
    pub enable_admission_plugins: Vec<String>,
    /// Admission plugins to disable.
    #[arg(long, value_delimiter = ',', help_heading = "Admission")]
    pub disable_admission_plugins: Vec<String>,
    /// Enable exactly these admission plugins. Replaces --enable-admission-plugins and --disable-admission-plugins.
    #[arg(long, value_delimiter = ',', conflicts_with_all = ["enable_admission_plugins", "disable_admission_plugins"])]
    #[arg(help_heading = "Admission")]
    pub admission_control: Option<Vec<String>>,
    /// AdmissionConfiguration file (YAML) with the settings of admission plugins.
    #[arg(long, value_name = "FILE", help_heading = "Admission")]
    pub admission_control_config_file: Option<PathBuf>,
    /// Seconds that a pod tolerates a node that is not ready, unless the pod has its own toleration.
    #[arg(long, default_value_t = 300, allow_negative_numbers = true, help_heading = "Admission")]
    pub default_not_ready_toleration_seconds: i64,
    /// Seconds that a pod tolerates an unreachable node, unless the pod has its own toleration.
    #[arg(long, default_value_t = 300, allow_negative_numbers = true, help_heading = "Admission")]
    pub default_unreachable_toleration_seconds: i64,
    /// Allow privileged containers, which most network and storage plugins need.
    #[arg(long, value_name = "BOOL", default_value_t = false, num_args = 0..=1, default_missing_value = "true", require_equals = true, action = clap::ArgAction::Set)]
    #[arg(help_heading = "Admission")]
    pub allow_privileged: bool,

    /// CIDRs from which Service cluster IPs are allocated, at most one per IP family.
    #[arg(long, value_delimiter = ',', default_value = "10.0.0.0/24", help_heading = "Services")]
    pub service_cluster_ip_range: Vec<String>,
    /// Port range for NodePort Services, as `first-last`.
    #[arg(long, default_value = "30000-32767", help_heading = "Services")]
    pub service_node_port_range: String,

    /// How the endpoints of the `kubernetes` Service are maintained.
    #[arg(long, value_enum, default_value_t = EndpointReconciler::Lease, help_heading = "Services")]
    pub endpoint_reconciler_type: EndpointReconciler,
    /// How long Events are kept.
    #[arg(long, value_name = "DURATION", default_value = "1h0m0s", value_parser = parse_duration, help_heading = "Storage")]
    pub event_ttl: Duration,

    /// Enable API Priority and Fairness, with as many seats as --max-requests-inflight and
    /// --max-mutating-requests-inflight add up to. If false, only those two limits apply.
    #[arg(long, value_name = "BOOL", default_value_t = true, num_args = 0..=1, default_missing_value = "true", require_equals = true, action = clap::ArgAction::Set)]
    #[arg(help_heading = "Request limits")]
    pub enable_priority_and_fairness: bool,
    /// Maximum number of non-mutating requests in flight; 0 means no limit. Further requests are queued if
    /// --enable-priority-and-fairness is true, and otherwise get 429.
    #[arg(long, default_value_t = 400, help_heading = "Request limits")]
    pub max_requests_inflight: usize,
    /// Maximum number of mutating requests in flight; 0 means no limit. Further requests are queued if
    /// --enable-priority-and-fairness is true, and otherwise get 429.
    #[arg(long, default_value_t = 200, help_heading = "Request limits")]
    pub max_mutating_requests_inflight: usize,
    /// Timeout for requests other than long-running ones, such as watch and exec.
    #[arg(long, value_name = "DURATION", default_value = "1m0s", value_parser = parse_duration, help_heading = "Request limits")]
    pub request_timeout: Duration,
    /// Most objects that one request for a collection deletes at a time. Defaults to 32, or to 1 for objects whose
    /// deletion calls a webhook.
    #[arg(long, value_name = "N", allow_negative_numbers = true, help_heading = "Request limits")]
    pub delete_collection_workers: Option<i64>,
    /// Minimum duration in seconds of a watch that sets no timeout; it ends after up to twice this time. 0 means one
    /// day.
    #[arg(long, default_value_t = 1800, help_heading = "Request limits")]
    pub min_request_timeout: u64,
    /// How long to keep serving after SIGTERM, while /readyz already fails.
    #[arg(long, value_name = "DURATION", default_value = "0s", value_parser = parse_duration, help_heading = "Serving")]
    pub shutdown_delay_duration: Duration,
    /// Maximum number of concurrent streams per HTTP/2 connection; 0 means 250, as in Go.
    #[arg(long = "http2-max-streams-per-connection", default_value_t = 1000, help_heading = "Serving")]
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
    #[command(flatten)]
    pub observability: ObservabilityOptions,
    #[command(flatten)]
    pub metrics: MetricsOptions,

    /// Kubernetes release to serve, such as 1.36. Defaults to the cluster's, which for a new cluster is the latest. The
    /// next release raises the cluster's for good, and a lower one is rejected.
    #[arg(long, value_name = "VERSION", value_parser = kuorum_cache::kubernetes_version::parse_flag, help_heading = "APIs and features")]
    pub emulated_version: Option<Release>,
    /// Kubernetes release, such as 1.35, whose CEL functions new expressions may use. Naming the served release also
    /// turns on the gates that rule out a downgrade. A value that is not that release or one of the three before it gets
    /// a warning.
    #[arg(long, value_name = "VERSION", value_delimiter = ',', help_heading = "APIs and features")]
    pub min_compatibility_version: Vec<String>,
    /// Comma-separated `Name=true` or `Name=false` pairs. AllAlpha and AllBeta stand for all gates of that stage. A
    /// gate that is unknown, locked or not built gets a warning.
    #[arg(long, value_delimiter = ',', help_heading = "APIs and features")]
    pub feature_gates: Vec<String>,
    /// Comma-separated `key=true` or `key=false` pairs that turn APIs on and off. A key is `group/version`,
    /// `group/version/resource`, `api/all`, `api/ga`, `api/beta` or `api/alpha`. Only GA versions are on by default.
    #[arg(long, value_delimiter = ',', help_heading = "APIs and features")]
    pub runtime_config: Vec<String>,
    /// Comma-separated subresources of Pods that are not served.
    #[arg(long, value_name = "NAMES", value_delimiter = ',', value_parser = runtime_config::OPTIONAL_POD_SUBRESOURCES)]
    #[arg(help_heading = "APIs and features")]
    pub disable_pod_subresources: Vec<String>,
    /// For each served beta resource, also serve the more stable versions that later Kubernetes releases add.
    #[arg(long, value_name = "BOOL", default_value_t = false, num_args = 0..=1, default_missing_value = "true", action = clap::ArgAction::Set)]
    #[arg(help_heading = "APIs and features")]
    pub emulation_forward_compatible: bool,
    /// Serve the versions of later Kubernetes releases that --runtime-config names, if the served release has the
    /// resource in another version.
    #[arg(long, value_name = "BOOL", default_value_t = false, num_args = 0..=1, default_missing_value = "true", action = clap::ArgAction::Set)]
    #[arg(help_heading = "APIs and features")]
    pub runtime_config_emulation_forward_compatible: bool,

    /// Built-in controllers to run, in kube-controller-manager's syntax: `*` enables all, `name` enables one, `-name`
    /// disables one, and `-*` disables all.
    #[arg(long, value_delimiter = ',', default_value = "-*", allow_hyphen_values = true, help_heading = "Controllers")]
    pub controllers: Vec<String>,
    /// Use a Lease to elect the one front-end that runs the built-in controllers.
    #[arg(long, value_name = "BOOL", default_value_t = true, num_args = 0..=1, default_missing_value = "true", require_equals = true, action = clap::ArgAction::Set)]
    #[arg(help_heading = "Controllers")]
    pub leader_elect: bool,
    /// CA bundle (PEM) published as kube-root-ca.crt, with which pods verify the API server. Defaults to
    /// --client-ca-file.
    #[arg(long, value_name = "FILE", help_heading = "Controllers")]
    pub root_ca_file: Option<PathBuf>,

    /// Client URLs of the store members, as `https://host:port`. Plain HTTP is allowed only on loopback.
    #[arg(long, visible_alias = "etcd-servers", value_delimiter = ',', help_heading = "Storage")]
    pub storage_servers: Vec<String>,
    /// CA bundle (PEM) that verifies the store members. For NAME.crt, the revocation list NAME.crl applies whenever it
    /// exists.
    #[arg(long, visible_alias = "etcd-cafile", value_name = "FILE", help_heading = "Storage")]
    pub storage_cafile: Option<PathBuf>,
    /// Client certificate (PEM) presented to the store, with the role front-end.
    #[arg(long, visible_alias = "etcd-certfile", value_name = "FILE", help_heading = "Storage")]
    pub storage_certfile: Option<PathBuf>,
    /// Private key (PEM) for --storage-certfile.
    #[arg(long, visible_alias = "etcd-keyfile", value_name = "FILE", help_heading = "Storage")]
    pub storage_keyfile: Option<PathBuf>,
    /// Prefix of this cluster's keys in the store. Clusters with different prefixes can share a store.
    #[arg(long, value_name = "PREFIX", default_value_t, help_heading = "Storage")]
    pub etcd_prefix: kuorum_cache::Prefix,
    #[command(flatten)]
    pub memory: MemoryOptions,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum EndpointReconciler {
    /// Every running front-end registers itself as an endpoint.
    #[value(alias = "master-count")]
    Lease,
    /// The endpoints are managed externally.
    None,
}

impl Default for Config {
    fn default() -> Self {
        defaults()
    }
}

impl Config {
    /// Whether anonymous requests are served. As in kube-apiserver, the `AlwaysAllow` mode disables them.
    pub fn serves_anonymous(&self) -> bool {
        self.anonymous_auth && !self.authorization_mode.iter().any(|mode| mode == "AlwaysAllow")
    }

    /// Returns the admission plugins to enable beyond kube-apiserver's default ones. The Node authorizer lets a kubelet
    /// write every Node and Pod, and leaves the rest to NodeRestriction, so the default authorizers come with it.
    pub fn added_admission_plugins(&self) -> Vec<String> {
        let restriction = "NodeRestriction".to_owned();
        let has_default_authorizers =
            self.authorization_mode.is_empty() && self.authorization.authorization_config.is_none();

        let mut plugins = self.enable_admission_plugins.clone();
        if has_default_authorizers && !self.disable_admission_plugins.contains(&restriction) {
            plugins.push(restriction);
        }
        plugins
    }

    /// Whether a flag was given, which its value does not tell if it is the default.
    pub fn is_given(&self, flag: &str) -> bool {
        self.observability.process.given_flags.contains(flag)
    }

    /// Returns `--storage-servers` as URLs. As in etcd's client, an address without a scheme uses TLS if a CA is given.
    pub fn storage_urls(&self) -> Result<Vec<String>, ConfigError> {
        let scheme = if self.storage_cafile.is_some() {
            Scheme::Https
        } else {
            Scheme::Http
        };
        let url = |server: &String| match server.split_once(':') {
            Some(("unix" | "unixs", _)) => {
                Err(format!("{server}: only https:// and http:// are supported, not Unix sockets or kine"))
            }
            _ => server.parse().map(|url: ServerUrl| url.with_default_scheme(scheme)),
        };
        let urls: Result<_, _> = self.storage_servers.iter().map(url).collect();
        urls.map_err(|reason| ConfigError::Invalid { flag: "storage-servers", reason })
    }

    pub fn gates(&self) -> Result<FeatureGates, ConfigError> {
        FeatureGates::parse(&self.feature_gates)
            .map_err(|reason| ConfigError::Invalid { flag: "feature-gates", reason })
    }

    /// Returns the gates that `--feature-gates` turns on by name, but that are not built.
    pub fn unbuilt_gates(&self, release: Release) -> Vec<Gate> {
        self.gates().map(|gates| gates.unbuilt(release)).unwrap_or_default()
    }

    pub fn apis(&self) -> Result<RuntimeConfig, ConfigError> {
        let mut apis = RuntimeConfig::parse(&self.runtime_config)
            .map_err(|reason| ConfigError::Invalid { flag: "runtime-config", reason })?;
        apis.serves_successors = self.emulation_forward_compatible;
        apis.serves_named_later_versions = self.runtime_config_emulation_forward_compatible;
        apis.disabled_pod_subresources.clone_from(&self.disable_pod_subresources);
        Ok(apis)
    }

    /// Returns the gates under `release`. [`Config::validate`] rejects a list that cannot be parsed.
    pub fn features(&self, release: Release) -> Features {
        let defaults =
            Features::defaults(release).with_min_compatibility(self.min_compatibility(release).unwrap_or_default());
        self.gates().unwrap_or_default().apply(defaults)
    }

    /// Validates ranges, names and flags that depend on each other.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let invalid = |flag, reason: String| Err(ConfigError::Invalid { flag, reason });
        if self.tls_cert_file.is_some() != self.tls_private_key_file.is_some() {
            return invalid("tls-cert-file", "must be specified together with --tls-private-key-file".into());
        }
        // Versions before 1.2 are never offered, which satisfies a lower minimum too.
        if !["", "VersionTLS10", "VersionTLS11", "VersionTLS12", "VersionTLS13"]
            .contains(&self.tls_min_version.as_str())
        {
            return invalid("tls-min-version", format!("unknown version {:?}", self.tls_min_version));
        }

        self.authorization.validate(&self.authorization_mode)?;
        ServiceRanges::from_config(self)?;
        let seats = (self.max_requests_inflight, self.max_mutating_requests_inflight);
        if self.enable_priority_and_fairness && seats == (0, 0) {
            let reason = "and --max-mutating-requests-inflight must add up to a positive number";
            return invalid("max-requests-inflight", reason.into());
        }

        self.audit.validate()?;
        self.authentication.validate()?;
        let has_client_ca = self.client_ca_file.is_some() || self.authentication.requestheader_client_ca_file.is_some();
        if self.authentication.client_ca_crl_file.is_some() && !has_client_ca {
            return invalid("client-ca-crl-file", "needs --client-ca-file or --requestheader-client-ca-file".into());
        }

        let has_keys = self.service_account_signing_key_file.is_some() || !self.service_account_key_file.is_empty();
        if has_keys && self.authentication.service_account_signing_endpoint.is_some() {
            let reason = "cannot be used with --service-account-signing-key-file and --service-account-key-file";
            return invalid("service-account-signing-endpoint", reason.into());
        }

        self.storage_urls()?;
        self.serving.validate()?;
        self.metrics.validate()?;
        self.gates()?;
        self.apis()?;
        self.check_reported_version()?;
        self.check_conflicts()
    }
}

/// Returns the options that an empty command line yields.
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
    fn node_restriction_comes_with_the_default_authorizers() {
        for (flags, expected) in [
            ("", "NodeRestriction"),
            ("--enable-admission-plugins=AlwaysPullImages", "AlwaysPullImages,NodeRestriction"),
            ("--disable-admission-plugins=Priority", "NodeRestriction"),
            ("--disable-admission-plugins=Priority,NodeRestriction", ""),
            ("--authorization-mode=Node,RBAC", ""),
            ("--authorization-config=file", ""),
            ("--authorization-mode=RBAC --enable-admission-plugins=NodeRestriction", "NodeRestriction"),
        ] {
            let cli = Cli::try_parse_from(["kuorum"].into_iter().chain(flags.split_whitespace())).unwrap();
            assert_eq!(cli.config.added_admission_plugins().join(","), expected, "{flags}");
        }
    }

    #[test]
    fn accepts_the_flags_used_to_record_the_oracle() {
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
        let failure = Cli::try_parse_from(["kuorum", "--no-such-flag"])
            .map(drop)
            .unwrap_err()
            .to_string();
        assert!(failure.contains("unexpected argument"), "{failure}");
    }

    #[test]
    fn a_storage_server_without_a_scheme_uses_tls_if_there_is_a_ca() {
        let urls = |servers: &str, ca: Option<&str>| {
            let storage_servers = servers.split(',').map(str::to_owned).collect();
            let config = Config {
                storage_servers,
                storage_cafile: ca.map(PathBuf::from),
                ..Config::default()
            };
            config
                .storage_urls()
                .map(|urls| urls.join(","))
                .map_err(|error| error.to_string())
        };
        assert_eq!(urls("localhost:1,[::1]:2", None).unwrap(), "http://localhost:1,http://[::1]:2");
        assert_eq!(urls("a:1,https://b:2", Some("ca")).unwrap(), "https://a:1,https://b:2");

        for socket in ["unix://kine.sock", "unixs:///run/kine.sock", "unix:kine.sock"] {
            assert!(urls(socket, None).unwrap_err().contains("Unix sockets"), "{socket}");
        }
    }

    #[test]
    fn durations_use_go_syntax() {
        assert_eq!(parse_duration("1m0s").unwrap(), Duration::from_secs(60));
        assert_eq!(parse_duration("500ms").unwrap(), Duration::from_millis(500));
        assert_eq!(parse_duration("1h30m").unwrap(), Duration::from_secs(5400));
        for (bad, expected) in [
            ("", "invalid duration"),
            ("abc", "invalid duration"),
            ("5", "missing unit"),
            ("5x", "unknown unit"),
            ("-3s", "invalid duration"),
        ] {
            let failure = parse_duration(bad).map(drop).unwrap_err().to_string();
            assert!(failure.contains(expected), "{bad}: {failure}");
        }
    }
}
