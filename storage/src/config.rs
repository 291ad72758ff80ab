//! A member's configuration. Flags use etcd's names and are validated before anything is opened.

mod prefix_quota;
#[cfg(test)]
mod tests;
mod tls;
mod urls;

use std::collections::BTreeMap;
use std::num::ParseIntError;
use std::path::PathBuf;
use std::time::Duration;

use kuorum_go_syntax::{list_items, parse_duration, parse_name};
use kuorum_proto::DEFAULT_REQUEST_BYTES_MAX;

use crate::DataDir;

pub use prefix_quota::QuotaRule;
pub use tls::TlsOptions;
pub use urls::{Address, Serves};

/// Flags of `kuorum storage`.
#[derive(Debug, Clone, clap::Args)]
#[group(skip)]
pub struct Config {
    /// Name of this member. It must be unique in the cluster, and the common name of its certificate with the peer role
    #[arg(long, default_value = "default", help_heading = "Member")]
    pub name: String,
    /// Data directory; created if it does not exist
    #[arg(long, default_value = DEFAULT_DATA_DIR, help_heading = "Member")]
    pub data_dir: PathBuf,
    /// URLs to listen on for other members
    #[arg(long, value_delimiter = ',', default_value = "http://127.0.0.1:2380", help_heading = "Member")]
    pub listen_peer_urls: Vec<String>,
    /// Peer URLs that this member advertises to the other members. Defaults to --listen-peer-urls
    #[arg(long, value_delimiter = ',', help_heading = "Clustering")]
    pub initial_advertise_peer_urls: Vec<String>,
    /// URLs to listen on for front-ends and operators
    #[arg(long, value_delimiter = ',', default_value = "http://127.0.0.1:2379", help_heading = "Member")]
    pub listen_client_urls: Vec<String>,
    /// Additional URLs that serve the HTTP endpoints of the client URLs, without gRPC
    #[arg(long, value_delimiter = ',', help_heading = "Member")]
    pub listen_client_http_urls: Vec<String>,
    /// Maximum number of concurrent streams per client connection; 0 means 2,048 for confined certificates, and no
    /// limit for others
    #[arg(long, default_value_t = 0, help_heading = "Member")]
    pub max_concurrent_streams: u32,
    /// Client URLs that this member advertises to front-ends. Defaults to --listen-client-urls
    #[arg(long, value_delimiter = ',', help_heading = "Clustering")]
    pub advertise_client_urls: Vec<String>,
    /// Initial members of the cluster, as name=peerURL,name=peerURL. Defaults to this member alone
    #[arg(long, default_value = "", help_heading = "Clustering")]
    pub initial_cluster: String,
    /// Whether this member may bootstrap a new cluster. Use `existing` after the cluster's first start, and for a
    /// member added with `kuorum ctl member add`
    #[arg(long, default_value = "new", value_parser = ["new", "existing"], help_heading = "Clustering")]
    pub initial_cluster_state: String,
    /// Let a majority of --initial-cluster bootstrap a new cluster while the rest is unreachable. Any data on the
    /// unreachable members is abandoned
    #[arg(long, value_name = "BOOL", default_value_t = false, num_args = 0..=1, default_missing_value = "true", require_equals = true, action = clap::ArgAction::Set)]
    #[arg(help_heading = "Clustering")]
    pub bootstrap_with_majority: bool,
    /// Token that identifies the cluster. Members with different tokens reject each other
    #[arg(long, default_value = "kuorum-cluster", help_heading = "Clustering")]
    pub initial_cluster_token: String,
    /// Storage quota in bytes for objects and their history. At the quota, history is compacted, then puts are
    /// rejected. 0 means the default, and a negative value no quota
    #[arg(long, default_value_t = DEFAULT_QUOTA_BYTES, value_parser = parse_quota, help_heading = "Disk and history")]
    pub quota_backend_bytes: u64,
    /// Size limit in bytes for a Kubernetes object, counted as etcd does. It can only be raised, and front-ends accept
    /// at most 2 MiB, like kube-apiserver. Give all members the same value
    #[arg(long, default_value_t = DEFAULT_REQUEST_BYTES_MAX, value_parser = parse_request_limit)]
    #[arg(help_heading = "Disk and history")]
    pub max_request_bytes: u64,
    /// Quotas for the objects under key prefixes, such as /blue=500000000. Objects and history together may take twice
    /// as much. A last segment of * stands for each prefix in its place, and 0 exempts one from that. Give all members
    /// the same value
    #[arg(long, value_name = "PREFIX=BYTES", value_delimiter = ',', help_heading = "Disk and history")]
    pub prefix_quota_bytes: Vec<QuotaRule>,
    /// Number of Raft log entries between snapshots. One entry can hold many transactions
    #[arg(long, default_value_t = DEFAULT_SNAPSHOT_COUNT, value_parser = parse_snapshot_count, help_heading = "Raft")]
    pub snapshot_count: u64,
    /// Number of Raft log entries kept after a snapshot is taken, up to about 1 GiB. A follower that lags by more
    /// receives a full snapshot
    #[arg(long, alias = "experimental-snapshot-catchup-entries", default_value_t = 5_000, help_heading = "Raft")]
    pub snapshot_catchup_entries: u64,
    /// Reject puts while the disk has fewer free bytes than this; 0 disables the check. Defaults to 2% of the disk, but
    /// between 32 and 256 MiB
    #[arg(long, help_heading = "Disk and history")]
    pub disk_reserve_bytes: Option<u64>,
    /// Milliseconds between the leader's heartbeats. A response may take longer than this
    #[arg(long, default_value_t = 100, help_heading = "Raft")]
    pub heartbeat_interval: u64,
    /// Milliseconds without a heartbeat before a follower starts an election. Use at least 5 heartbeat intervals, and
    /// several times the round-trip time to the farthest member
    #[arg(long, default_value_t = 1000, help_heading = "Raft")]
    pub election_timeout: u64,
    /// How much history to keep, such as 30s, 5m or 1h; 0 disables automatic compaction, even at the quota
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = parse_retention, help_heading = "Disk and history")]
    pub auto_compaction_retention: Retention,
    /// Whether an --auto-compaction-retention without a unit counts hours (periodic) or revisions
    #[arg(long, value_name = "MODE", default_value = "periodic", value_parser = ["periodic", "revision"])]
    #[arg(help_heading = "Disk and history")]
    pub auto_compaction_mode: String,
    /// Interval at which the leader compares the members' hashes to detect corruption, such as 10m; 0 disables the
    /// check
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = parse_interval)]
    #[arg(alias = "experimental-corrupt-check-time", help_heading = "Disk and history")]
    pub corrupt_check_time: Duration,
    /// Whether keys outlive their time to live, as in a copy for inspection.
    #[arg(skip)]
    pub keeps_expired_keys: bool,
    /// Serving certificate (PEM) for the client URLs
    #[arg(long, help_heading = "TLS")]
    pub cert_file: Option<PathBuf>,
    /// Private key (PEM) for --cert-file
    #[arg(long, help_heading = "TLS")]
    pub key_file: Option<PathBuf>,
    /// CA bundle (PEM) that verifies the client certificates of front-ends and operators
    #[arg(long, help_heading = "TLS")]
    pub trusted_ca_file: Option<PathBuf>,
    /// Certificate (PEM) for connections between members
    #[arg(long, help_heading = "TLS")]
    pub peer_cert_file: Option<PathBuf>,
    /// Private key (PEM) for --peer-cert-file
    #[arg(long, help_heading = "TLS")]
    pub peer_key_file: Option<PathBuf>,
    /// CA bundle (PEM) that verifies the peer certificates of other members
    #[arg(long, help_heading = "TLS")]
    pub peer_trusted_ca_file: Option<PathBuf>,
    /// Require certificates to name a role. If false, a certificate without a role has every permission on its port, as
    /// in etcd
    #[arg(long, value_name = "BOOL", default_value_t = true, num_args = 0..=1, default_missing_value = "true", require_equals = true, action = clap::ArgAction::Set)]
    #[arg(help_heading = "TLS")]
    pub require_certificate_roles: bool,
    /// Acknowledge writes without syncing them to disk. For tests only: a power failure can destroy the data
    #[arg(long, value_name = "BOOL", default_value_t = false, num_args = 0..=1, default_missing_value = "true", require_equals = true, action = clap::ArgAction::Set)]
    #[arg(help_heading = "Disk and history")]
    pub unsafe_no_fsync: bool,
    /// Additional URLs that serve /metrics, /health, /readyz and /livez. https:// requires a client certificate, and
    /// http:// is allowed on loopback only
    #[arg(long, value_delimiter = ',', help_heading = "Logging and metrics")]
    pub listen_metrics_urls: Vec<String>,
    /// Ports of plaintext URLs on 127.0.0.1 that also listen on ::1, if the host has it. The alias `etcd` sets them
    #[arg(long, value_delimiter = ',', hide = true, help_heading = "Member")]
    pub ipv6_loopback_ports: Vec<u16>,
    /// Minimum log level, or filter directives such as `info,kuorum_raft=debug`
    #[arg(long, default_value = "info", help_heading = "Logging and metrics")]
    pub log_level: String,
    /// Serve CPU and heap profiles to operators, at /debug/pprof/ of the client URLs
    #[arg(long, value_name = "BOOL", default_value_t = false, num_args = 0..=1, default_missing_value = "true")]
    #[arg(require_equals = true, action = clap::ArgAction::Set, help_heading = "Logging and metrics")]
    pub enable_pprof: bool,
    #[command(flatten)]
    pub tls: TlsOptions,
    #[arg(skip)]
    pub process: Process,
}

/// What only the program that runs a member can do.
#[derive(Debug, Clone, Copy, Default)]
pub struct Process {
    /// Sets the log level from a verbosity of klog.
    pub set_verbosity: Option<fn(u32)>,
    pub profiler: Option<kuorum_platform::profile::Profiler>,
}

/// How much of the change log automatic compaction keeps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Retention {
    Period(Duration),
    Revisions(u32),
}

impl Retention {
    /// Returns whether automatic compaction is disabled.
    pub fn is_zero(self) -> bool {
        self == Self::Period(Duration::ZERO) || self == Self::Revisions(0)
    }
}

/// The largest quota that etcd recommends. At Kubernetes' official limits, the Pods and five minutes of their changes
/// alone exceed etcd's default of 2 GiB.
pub const DEFAULT_QUOTA_BYTES: u64 = 8 << 30;
/// The default of `--data-dir`.
pub const DEFAULT_DATA_DIR: &str = "kuorum-storage";
const DEFAULT_SNAPSHOT_COUNT: u64 = 20_000;

/// The same limit as etcd's. A cluster that stays leaderless for longer is unusable.
const ELECTION_TIMEOUT_MAX_MS: u64 = 50_000;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("--{flag}: {message}")]
    Flag { flag: &'static str, message: String },
    #[error(transparent)]
    Tls(#[from] crate::tls::Error),
}

fn flag_error(flag: &'static str, message: impl Into<String>) -> Error {
    Error::Flag { flag, message: message.into() }
}

/// A command line with nothing but a member's flags.
#[derive(clap::Parser)]
struct Command {
    #[command(flatten)]
    config: Config,
}

impl Config {
    /// Returns the default configuration, for building one programmatically.
    pub fn defaults() -> Self {
        <Command as clap::Parser>::parse_from(["kuorum"]).config
    }

    /// Returns `--auto-compaction-retention` in the unit of `--auto-compaction-mode`.
    pub fn retention(&self) -> Retention {
        match self.auto_compaction_retention {
            Retention::Revisions(count) if self.auto_compaction_mode == "periodic" => Retention::Period(hours(count)),
            retention => retention,
        }
    }

    pub fn advertised_peer_urls(&self) -> Vec<String> {
        let given = &self.initial_advertise_peer_urls;
        if given.is_empty() {
            self.listen_peer_urls.clone()
        } else {
            given.clone()
        }
    }

    pub fn advertised_client_urls(&self) -> Vec<String> {
        let given = &self.advertise_client_urls;
        if given.is_empty() {
            self.listen_client_urls.clone()
        } else {
            given.clone()
        }
    }

    /// Returns the initial members' peer URLs by name.
    ///
    /// # Errors
    /// If an element is not `name=url`, or the list lacks this member.
    pub fn initial_members(&self) -> Result<BTreeMap<String, Vec<String>>, Error> {
        let mut members = parse_initial_cluster(&self.initial_cluster)?;
        if members.is_empty() {
            members.insert(self.name.clone(), self.advertised_peer_urls());
        }

        if !members.contains_key(&self.name) {
            return Err(flag_error(
                "initial-cluster",
                format!("member {:?} (--name) is not among {:?}", self.name, members.keys()),
            ));
        }
        Ok(members)
    }

    /// Validates the flags without writing a file or opening a socket.
    ///
    /// # Errors
    /// The first invalid flag.
    pub fn validate(&self) -> Result<(), Error> {
        // The cluster has recorded the name and the URLs of a member that has data, so that must start whatever they are.
        let is_new = DataDir::check_vacant(&self.data_dir).is_ok();
        if let Err(message) = parse_member_name(&self.name)
            && (self.name.is_empty() || is_new)
        {
            return Err(flag_error("name", message));
        }
        if self.heartbeat_interval == 0 {
            return Err(flag_error("heartbeat-interval", "must be greater than 0 ms"));
        }

        if self.election_timeout < self.heartbeat_interval.saturating_mul(5) {
            let message = format!("must be at least 5 times --heartbeat-interval ({} ms)", self.heartbeat_interval);
            return Err(flag_error("election-timeout", message));
        }
        if self.election_timeout > ELECTION_TIMEOUT_MAX_MS {
            return Err(flag_error("election-timeout", format!("must be at most {ELECTION_TIMEOUT_MAX_MS} ms")));
        }
        if self.snapshot_count == 0 {
            return Err(flag_error("snapshot-count", "must be greater than 0"));
        }

        prefix_quota::check_unique(&self.prefix_quota_bytes)?;
        self.tls.protocols()?;
        self.listeners()?;
        if is_new {
            for url in &self.initial_advertise_peer_urls {
                Address::parse("initial-advertise-peer-urls", url)?;
            }
            for url in &self.advertise_client_urls {
                Address::parse("advertise-client-urls", url)?;
            }
        }
        self.initial_members().map(|_| ())
    }
}

/// Accepts the name of a new member.
///
/// # Errors
/// If `--initial-cluster` could not name the member.
pub fn parse_member_name(text: &str) -> Result<String, String> {
    if text.contains([',', '=']) {
        return Err(format!("the name {text:?} must contain neither ',' nor '='"));
    }
    parse_name(text)
}

/// Parses the value of `--initial-cluster` into the peer URLs of each member.
///
/// # Errors
/// If an element is not `name=url`.
pub fn parse_initial_cluster(text: &str) -> Result<BTreeMap<String, Vec<String>>, Error> {
    let mut members: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for part in list_items(text, ',') {
        let (name, url) = part
            .split_once('=')
            .ok_or_else(|| flag_error("initial-cluster", format!("{part:?} is not of the form name=url")))?;
        // etcdctl leaves the name of a member empty until that has started.
        let name = name.trim_end();
        if !name.is_empty() {
            parse_member_name(name).map_err(|message| flag_error("initial-cluster", format!("{part:?}: {message}")))?;
        }

        let url = url.trim_start();
        Address::parse("initial-cluster", url)?;
        members.entry(name.to_owned()).or_default().push(url.to_owned());
    }
    Ok(members)
}

/// Parses one of Go's durations, or a number of hours.
fn parse_interval(text: &str) -> Result<Duration, String> {
    text.parse().map(hours).or_else(|_| parse_duration(text))
}

fn hours(count: u32) -> Duration {
    Duration::from_secs(u64::from(count) * 3600)
}

fn parse_retention(text: &str) -> Result<Retention, String> {
    text.parse()
        .map(Retention::Revisions)
        .or_else(|_| parse_duration(text).map(Retention::Period))
}

fn parse_quota(text: &str) -> Result<u64, ParseIntError> {
    Ok(match text.parse::<i128>()? {
        0 => DEFAULT_QUOTA_BYTES,
        bytes => u64::try_from(bytes).unwrap_or(u64::MAX),
    })
}

/// Front-ends enforce the limit, and treat a lower one as the default.
fn parse_request_limit(text: &str) -> Result<u64, String> {
    let bytes = text.parse::<u64>().map_err(|error| error.to_string())?;
    if bytes < DEFAULT_REQUEST_BYTES_MAX {
        return Err(format!("a limit below {DEFAULT_REQUEST_BYTES_MAX} cannot be enforced"));
    }
    Ok(bytes)
}

fn parse_snapshot_count(text: &str) -> Result<u64, ParseIntError> {
    text.parse()
        .map(|count| if count == 0 { DEFAULT_SNAPSHOT_COUNT } else { count })
}
