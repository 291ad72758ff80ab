//! The `/metrics` and health endpoints. Metrics that etcd also has use etcd's names, so that its alerts and dashboards
//! work. All others have the prefix `kuorum_`.

pub mod grpc;
mod health;

use std::collections::BTreeSet;
use std::sync::{Arc, Once, OnceLock};

use axum::extract::State;
use axum::http::Extensions;
use axum::routing::get;
use kuorum_exporter::Exporter;
use kuorum_proto::release::{SUPPORTED_LEVEL, VERSION};
use kuorum_raft::{Direction, Node, Status};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::consensus::Fences;
use crate::machine::Store;
use crate::service::Backups;
use crate::tls::{Certificates, Identity};

/// Latency buckets in seconds, from a fast SSD's fsync to a failing disk.
const FSYNC_BUCKETS: &[f64] =
    &[0.000_05, 0.000_1, 0.000_2, 0.000_5, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.15, 0.25, 0.5, 1.0, 5.0];
/// Counts of transactions or entries.
const COUNT_BUCKETS: &[f64] = &[1.0, 2.0, 4.0, 8.0, 16.0, 32.0, 64.0, 128.0, 256.0, 512.0];

/// Every metric of a member, one per line: name, type, labels and description, separated by tabs.
pub const METRICS_TABLE: &str = include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/metrics.tsv"));

static RECORDER: OnceLock<Exporter> = OnceLock::new();

/// Returns the recorder that `/metrics` renders. A process with another global recorder must forward to this one.
pub fn recorder() -> &'static Exporter {
    RECORDER.get_or_init(|| Exporter::new(bucket_bounds))
}

fn bucket_bounds(histogram: &str) -> &'static [f64] {
    if histogram.ends_with("_seconds") {
        FSYNC_BUCKETS
    } else {
        COUNT_BUCKETS
    }
}

/// Registers the descriptions with the global recorder, which under `kuorum dev` is the front-end's.
fn describe() {
    for line in METRICS_TABLE.lines() {
        match line.split('\t').collect::<Vec<_>>()[..] {
            [name, "counter", _, text] => metrics::describe_counter!(name, text),
            [name, "gauge", _, text] => metrics::describe_gauge!(name, text),
            [name, "histogram", _, text] => metrics::describe_histogram!(name, text),
            _ => {}
        }
    }
}

fn description(name: &str) -> Option<&'static str> {
    METRICS_TABLE
        .lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix('\t')?.rsplit('\t').next())
}

/// Installs the recorder, unless the process has one. Call before the first metric is recorded.
pub fn install() {
    static INSTALL: Once = Once::new();
    INSTALL.call_once(|| {
        if metrics::set_global_recorder(recorder()).is_err() {
            tracing::debug!("a metrics recorder is installed already");
        }
        describe();
        // A rate needs a first sample.
        metrics::counter!("etcd_server_proposals_failed_total").increment(0);
    });
}

/// The member state that the endpoints report.
#[derive(Clone)]
pub struct MetricsSource {
    pub node: Arc<Node>,
    pub store: Arc<Store>,
    pub fences: Fences,
    pub quota_bytes: u64,
    pub certificates: Certificates,
    pub backups: Backups,
}

/// Returns the routes, which use etcd's paths.
pub fn routes(source: MetricsSource) -> axum::Router {
    health::routes().route("/metrics", get(render)).with_state(source)
}

/// Counts the leaders that this member sees, until it stops.
pub async fn count_leaders(mut status: watch::Receiver<Status>) {
    let seen = metrics::counter!("etcd_server_leader_changes_seen_total");
    let mut last = None;
    loop {
        let leader = status.borrow_and_update().leader;
        if leader.is_some() && leader != last {
            seen.increment(1);
            last = leader;
        }
        if status.changed().await.is_err() {
            return;
        }
    }
}

async fn render(State(source): State<MetricsSource>, extensions: Extensions) -> String {
    let progress = source.store.hub().current_progress();
    let counters = source.store.counters();
    let status = source.node.status().borrow().clone();
    let store = source.store.clone();
    let size = kuorum_raft::threads::spawn_blocking(move || store.size_bytes())
        .await
        .unwrap_or_default();

    let committed = status.committed.map_or(0, |id| id.index);
    let gauges: [(&'static str, u64); 14] = [
        ("etcd_server_has_leader", u64::from(status.leader.is_some())),
        ("etcd_server_is_leader", u64::from(status.leader == Some(status.id))),
        ("etcd_server_proposals_committed_total", committed),
        ("etcd_server_proposals_applied_total", progress.applied_index),
        ("etcd_server_proposals_pending", status.last_log_index.unwrap_or(0).saturating_sub(committed)),
        ("etcd_server_quota_backend_bytes", source.quota_bytes),
        // Alerts compare it with the quota, which counts bytes before compression.
        ("etcd_mvcc_db_total_size_in_bytes", size.max(counters.used_bytes)),
        ("kuorum_db_disk_bytes", size),
        ("etcd_mvcc_db_total_size_in_use_in_bytes", counters.used_bytes),
        ("etcd_debugging_mvcc_keys_total", counters.live_keys),
        ("etcd_debugging_mvcc_current_revision", progress.revision),
        ("etcd_debugging_mvcc_compact_revision", progress.compact_revision),
        ("kuorum_term", status.term),
        ("kuorum_alarms", counters.alarms.len() as u64),
    ];

    for (name, value) in gauges {
        metrics::gauge!(name).set(value as f64);
    }

    metrics::gauge!("kuorum_feature_level").set(counters.feature_level as f64);
    metrics::gauge!("kuorum_supported_feature_level").set(SUPPORTED_LEVEL as f64);
    metrics::gauge!("kuorum_version_info", "version" => VERSION).set(1.0);
    for backup in source.backups.list() {
        metrics::gauge!("kuorum_backup_lag_seconds", "backup" => backup.name).set(backup.lag_ms as f64 / 1000.0);
    }

    for (prefix, quota) in source.store.prefix_quotas().map(|quotas| quotas.list()).unwrap_or_default() {
        let labels = [("prefix", prefix.to_string())];
        metrics::gauge!("kuorum_prefix_quota_bytes", &labels).set(quota.limit_bytes as f64);
        metrics::gauge!("kuorum_prefix_object_bytes", &labels).set(quota.object_bytes as f64);
        metrics::gauge!("kuorum_prefix_history_bytes", &labels).set(quota.history_bytes as f64);
    }
    render_progress(&source.node);

    let text = [recorder().render(), kuorum_platform::render_process_metrics(description)].concat();
    if extensions.get::<Identity>().is_none_or(|identity| identity.prefix.is_none()) {
        return text;
    }

    // A confined certificate must not learn the names and sizes of the other clusters.
    text.split_inclusive('\n')
        .filter(|line| !line.contains("kuorum_prefix_"))
        .collect()
}

/// Updates the metrics for replication lag, snapshot transfers and disk space.
fn render_progress(node: &Node) {
    let lag = node.lag();
    metrics::gauge!("kuorum_behind_entries").set(lag.entries as f64);
    metrics::gauge!("kuorum_stands_still").set(f64::from(u8::from(lag.error.is_some())));
    // Track former followers so that their gauges are reset instead of keeping stale values.
    static FOLLOWERS: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

    let mut reported = FOLLOWERS.lock();
    reported.extend(lag.followers.iter().map(|follower| follower.name.clone()));
    for name in reported.iter() {
        let follower = lag.followers.iter().find(|follower| follower.name == *name);
        let behind = follower.map_or(0, |follower| follower.entries);
        let stalled = follower.is_some_and(|follower| follower.error.is_some());
        metrics::gauge!("kuorum_follower_behind_entries", "member" => name.clone()).set(behind as f64);
        metrics::gauge!("kuorum_follower_fails", "member" => name.clone()).set(f64::from(u8::from(stalled)));
    }

    let transfers = node.transfers();
    let remaining = |direction: Direction| {
        let matching = transfers.iter().filter(move |transfer| transfer.direction == direction);
        matching
            .map(|transfer| transfer.bytes_total.saturating_sub(transfer.bytes_done))
            .sum::<u64>()
    };
    metrics::gauge!("kuorum_snapshot_send_left_bytes").set(remaining(Direction::Sending) as f64);
    metrics::gauge!("kuorum_snapshot_receive_left_bytes").set(remaining(Direction::Receiving) as f64);

    for ((direction, peer), count) in node.transfer_counts() {
        let peer = format!("{peer:x}");
        let (succeeded, failed) = match direction {
            Direction::Sending => (
                metrics::counter!("etcd_network_snapshot_send_success", "To" => peer.clone()),
                metrics::counter!("etcd_network_snapshot_send_failures", "To" => peer),
            ),
            Direction::Receiving => (
                metrics::counter!("etcd_network_snapshot_receive_success", "From" => peer.clone()),
                metrics::counter!("etcd_network_snapshot_receive_failures", "From" => peer),
            ),
        };
        succeeded.absolute(count.succeeded);
        failed.absolute(count.failed);
    }

    let (free, reserve) = node.disk().bytes();
    if free != u64::MAX {
        metrics::gauge!("kuorum_disk_free_bytes").set(free as f64);
        metrics::gauge!("kuorum_disk_reserve_bytes").set(reserve as f64);
    }
}
