//! The recorder of metrics. Names, labels and buckets are kube-apiserver's, so that its alerts and dashboards work.

mod recorders;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use metrics_exporter_prometheus::{BuildError, Matcher, PrometheusBuilder, PrometheusHandle};

use recorders::Recorders;

/// Seconds that requests take.
const DURATIONS: &[f64] = &[
    0.005, 0.025, 0.05, 0.1, 0.2, 0.4, 0.6, 0.8, 1.0, 1.25, 1.5, 2.0, 3.0, 4.0, 5.0, 6.0, 8.0, 10.0, 15.0, 20.0, 30.0,
    45.0, 60.0,
];
/// Seconds within this process, or to its store: too short for [`DURATIONS`].
const SHORT_DURATIONS: &[f64] = &[0.000_1, 0.000_3, 0.001, 0.003, 0.01, 0.03, 0.1, 0.3, 1.0, 5.0];
/// Bytes of answers, 1 KB to 1 GB.
const SIZES: &[f64] = &[1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9];
/// How often observations are folded into their histograms. They wait in memory until then, scraped or not.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(1);

static RECORDERS: OnceLock<Arc<Recorders>> = OnceLock::new();
static GENERATION: AtomicU64 = AtomicU64::new(0);

/// Begins to collect metrics. The first call in a process counts. Call it in a runtime.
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
    tokio::spawn(async move {
        loop {
            tokio::time::sleep(UPKEEP_INTERVAL).await;
            recorders.handles().iter().for_each(PrometheusHandle::run_upkeep);
        }
    });
    Ok(())
}

/// Prepares for the series of a custom resource. Call it before the first one is registered.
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
    PrometheusBuilder::new()
        .set_buckets_for_metric(Matcher::Full("apiserver_response_sizes".to_owned()), SIZES)?
        .set_buckets_for_metric(Matcher::Prefix("kuorum_".to_owned()), SHORT_DURATIONS)?
        .set_buckets_for_metric(
            Matcher::Suffix("_policy_check_duration_seconds".to_owned()),
            &[0.000_000_5, 0.001, 0.01, 0.1, 1.0],
        )?
        // Of the store, where it is in the same process.
        .set_buckets_for_metric(Matcher::Prefix("etcd_disk_".to_owned()), SHORT_DURATIONS)?
        .set_buckets(DURATIONS)
}

/// All that is recorded, in the Prometheus text format.
pub fn render() -> String {
    metrics_process::Collector::default().collect();
    RECORDERS.get().map(|recorders| recorders.render()).unwrap_or_default()
}
