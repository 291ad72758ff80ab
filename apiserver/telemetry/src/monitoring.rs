//! The global metrics recorder. Names, labels and buckets match kube-apiserver's, so existing alerts and dashboards
//! work.

mod buckets;
pub mod excluded_time;
mod filter;
mod owners;
mod recorders;
pub mod result_metrics;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{LazyLock, OnceLock};

use kuorum_exporter::Exporter;
use metrics::Recorder;

pub use filter::MetricsFilter;
pub use owners::{SeriesGuard, SeriesOwner};
use recorders::Recorders;

/// Every metric of a front-end, one per line: name, type, labels and description, separated by tabs.
pub const METRICS_TABLE: &str = include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/metrics.tsv"));

static RECORDERS: OnceLock<Recorders> = OnceLock::new();
/// The counters of `/metrics/slis`. They are kept apart so that this endpoint is cheap enough for frequent scrapes.
static SLIS: LazyLock<Exporter> = LazyLock::new(new_exporter);
static GENERATION: AtomicU64 = AtomicU64::new(0);

/// Installs the recorder, unless it is in use already.
pub fn start() {
    if RECORDERS.get().is_none()
        && let Err(error) = metrics::set_global_recorder(recorder())
    {
        tracing::warn!(%error, "metrics recorder could not be installed; /metrics lacks request metrics");
    }
}

/// Returns the recorder that `/metrics` renders. The caller must install it, or a recorder that forwards to it.
pub fn recorder() -> &'static (dyn Recorder + Sync) {
    RECORDERS.get_or_init(Recorders::default)
}

/// Adds a recorder for a custom resource. Must be called before its first series is registered.
pub fn add_crd(name: String) {
    if let Some(recorders) = RECORDERS.get() {
        recorders.add(name);
        GENERATION.fetch_add(1, Ordering::Release);
    }
}

/// Drops the series of a custom resource.
pub fn remove_crd(name: &str) {
    if let Some(recorders) = RECORDERS.get() {
        recorders.remove(name);
        GENERATION.fetch_add(1, Ordering::Release);
    }
}

/// Changes whenever cached handles of series may have become invalid.
pub fn generation() -> u64 {
    GENERATION.load(Ordering::Acquire)
}

/// Renders all recorded metrics in the Prometheus text format.
pub fn render() -> String {
    render_with(Vec::new())
}

/// Like [`render`], merged with the `texts` of other recorders.
pub fn render_with(mut texts: Vec<String>) -> String {
    texts.push(kuorum_platform::render_process_metrics(description));
    texts.extend(RECORDERS.get().into_iter().flat_map(Recorders::render));
    render_slis_with(texts)
}

/// Renders the counters of [`record_sli`], merged with `texts`.
pub fn render_slis_with(mut texts: Vec<String>) -> String {
    texts.push(SLIS.render());
    recorders::merge(&texts, description)
}

/// Runs `record` with the recorder whose counters are in both `/metrics` and `/metrics/slis`.
pub fn record_sli(record: impl FnOnce()) {
    metrics::with_local_recorder(&*SLIS, record);
}

/// Runs `record` with an empty recorder and renders the result.
///
/// This is for state that is read at each scrape. Series of deleted objects are gone at the next scrape, and servers
/// in one process do not overwrite each other's values.
pub fn sample(record: impl FnOnce()) -> String {
    let recorder = new_exporter();
    metrics::with_local_recorder(&recorder, record);
    recorder.render()
}

fn new_exporter() -> Exporter {
    Exporter::new(buckets::for_metric)
}

fn description(name: &str) -> Option<&'static str> {
    METRICS_TABLE
        .lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix('\t')?.rsplit('\t').next())
}
