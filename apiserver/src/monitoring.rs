//! The global metrics recorder. Names, labels and buckets match kube-apiserver's, so existing alerts and dashboards
//! work.

mod recorders;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, OnceLock};
use std::time::Duration;

use metrics_exporter_prometheus::{BuildError, Matcher, PrometheusBuilder, PrometheusHandle, PrometheusRecorder};

use recorders::Recorders;

/// Buckets for request durations, in seconds.
const DURATIONS: &[f64] = &[
    0.005, 0.025, 0.05, 0.1, 0.2, 0.4, 0.6, 0.8, 1.0, 1.25, 1.5, 2.0, 3.0, 4.0, 5.0, 6.0, 8.0, 10.0, 15.0, 20.0, 30.0,
    45.0, 60.0,
];
/// Buckets for in-process and store operations, which are too fast for [`DURATIONS`].
const SHORT_DURATIONS: &[f64] = &[0.000_1, 0.000_3, 0.001, 0.003, 0.01, 0.03, 0.1, 0.3, 1.0, 5.0];
/// Buckets for response sizes, from 1 KB to 1 GB.
const SIZES: &[f64] = &[1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9];
/// Buckets for authentication and authorization, in seconds: 1 ms to 16 s, doubling.
const AUTH_DURATIONS: &[f64] =
    &[0.001, 0.002, 0.004, 0.008, 0.016, 0.032, 0.064, 0.128, 0.256, 0.512, 1.024, 2.048, 4.096, 8.192, 16.384];
/// Buckets for admission plugins, in seconds.
const ADMISSION_DURATIONS: &[f64] = &[0.005, 0.025, 0.1, 0.5, 1.0, 2.5];
/// Buckets for the remaining lifetime of client certificates, in seconds: half an hour to a year.
const CERTIFICATE_LIFETIMES: &[f64] = &[
    0.0, 1800.0, 3600.0, 7200.0, 21600.0, 43200.0, 86400.0, 172800.0, 345600.0, 604800.0, 2592e3, 7776e3, 15552e3,
    31104e3,
];
/// How often buffered observations are folded into their histograms, which bounds memory when nothing scrapes.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(1);

/// Every metric of a front-end, one per line: name, type, labels and description, separated by tabs.
pub const METRICS_TABLE: &str = include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/metrics.tsv"));

static RECORDERS: OnceLock<Arc<Recorders>> = OnceLock::new();
/// The counters of `/metrics/slis`. They are kept apart so that this endpoint is cheap enough for frequent scrapes.
static SLIS: LazyLock<PrometheusRecorder> = LazyLock::new(|| PrometheusBuilder::new().build_recorder());
static GENERATION: AtomicU64 = AtomicU64::new(0);

/// Installs the recorder; later calls do nothing. Must be called within a tokio runtime.
pub fn start() {
    if RECORDERS.get().is_none()
        && let Err(error) = install()
    {
        tracing::warn!(%error, "metrics recorder could not be installed; /metrics lacks request metrics");
    }
}

fn install() -> Result<(), Box<dyn std::error::Error>> {
    let recorders = Arc::new(Recorders::new(builder()?.build_recorder()));
    metrics::set_global_recorder(recorders.clone())?;
    drop(RECORDERS.set(recorders.clone()));
    spawn_upkeep(move || Some(recorders.handles()));
    Ok(())
}

/// Folds the observations of `recorders` into their histograms periodically, until it returns `None`.
pub fn spawn_upkeep(recorders: impl Fn() -> Option<Vec<PrometheusHandle>> + Send + 'static) {
    tokio::spawn(async move {
        loop {
            tokio::time::sleep(UPKEEP_INTERVAL).await;
            let Some(handles) = recorders() else { return };
            handles.iter().for_each(PrometheusHandle::run_upkeep);
        }
    });
}

/// Adds a recorder for a custom resource. Must be called before its first series is registered.
pub fn add_crd(name: String) {
    if let Some(recorders) = RECORDERS.get() {
        recorders.add(name, || builder().ok().map(PrometheusBuilder::build_recorder));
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

fn builder() -> Result<PrometheusBuilder, BuildError> {
    let full = |name: &str| Matcher::Full(name.to_owned());
    PrometheusBuilder::new()
        .set_buckets_for_metric(full("apiserver_response_sizes"), SIZES)?
        .set_buckets_for_metric(full("authentication_duration_seconds"), AUTH_DURATIONS)?
        .set_buckets_for_metric(full("authorization_duration_seconds"), AUTH_DURATIONS)?
        .set_buckets_for_metric(full("apiserver_client_certificate_expiration_seconds"), CERTIFICATE_LIFETIMES)?
        .set_buckets_for_metric(full("apiserver_admission_step_admission_duration_seconds"), ADMISSION_DURATIONS)?
        .set_buckets_for_metric(full("apiserver_admission_controller_admission_duration_seconds"), ADMISSION_DURATIONS)?
        .set_buckets_for_metric(Matcher::Prefix("kuorum_".to_owned()), SHORT_DURATIONS)?
        .set_buckets_for_metric(
            Matcher::Suffix("_policy_check_duration_seconds".to_owned()),
            &[0.000_000_5, 0.001, 0.01, 0.1, 1.0],
        )?
        // The store's metrics, when it runs in the same process.
        .set_buckets_for_metric(Matcher::Prefix("etcd_disk_".to_owned()), SHORT_DURATIONS)?
        .set_buckets(DURATIONS)
}

/// Renders all recorded metrics in the Prometheus text format.
pub fn render() -> String {
    render_with(Vec::new())
}

/// Like [`render`], merged with the `texts` of other recorders.
pub fn render_with(mut texts: Vec<String>) -> String {
    metrics_process::Collector::default().collect();
    let handles = RECORDERS.get().map(|recorders| recorders.handles()).unwrap_or_default();
    texts.extend(handles.iter().map(PrometheusHandle::render));
    render_slis_with(texts)
}

/// Renders the counters of [`record_sli`], merged with `texts`.
pub fn render_slis_with(mut texts: Vec<String>) -> String {
    texts.push(SLIS.handle().render());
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
    // `builder` fails only for an empty list of buckets.
    let recorder = builder().unwrap_or_default().build_recorder();
    metrics::with_local_recorder(&recorder, record);
    recorder.handle().render()
}

fn description(name: &str) -> Option<&'static str> {
    METRICS_TABLE.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('\t')?.rsplit('\t').next())
}
