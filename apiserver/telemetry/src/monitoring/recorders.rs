//! Routes each series to the exporter of its owner or to the common one, and merges their output at each scrape.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kuorum_exporter::Exporter;
use kuorum_platform::ttl_cache::TtlCache;
use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, NoopRecorder, Recorder, SharedString, Unit};
use parking_lot::Mutex;

use super::new_exporter;
use super::owners::{self, SeriesGuard, SeriesOwner};

/// Much longer than the last requests for a deleted CRD take.
const DELETED_CRD_TTL: Duration = Duration::from_secs(600);
const DELETED_CRDS_MAX: usize = 16 * 1024;

pub struct Recorders {
    common: Exporter,
    /// Those of the served CRDs, and of the hosts in the server's own configuration.
    guards: Mutex<BTreeMap<SeriesOwner, SeriesGuard>>,
    /// Their last requests must not register series in `common`, as those for built-in resources do.
    deleted_crds: TtlCache<String, ()>,
}

impl Default for Recorders {
    fn default() -> Self {
        Recorders {
            common: new_exporter(),
            guards: Mutex::default(),
            deleted_crds: TtlCache::new(DELETED_CRDS_MAX),
        }
    }
}

impl Recorders {
    /// Keeps the series of a CRD apart, until it is removed.
    pub fn add(&self, crd: String) {
        self.keep(SeriesOwner::Resource(crd));
    }

    pub fn remove(&self, crd: &str) {
        let guard = self.guards.lock().remove(&SeriesOwner::Resource(crd.to_owned()));
        if guard.is_some() {
            self.deleted_crds.put(crd.to_owned(), (), DELETED_CRD_TTL);
        }
    }

    /// Returns the output of each exporter.
    pub fn render(&self) -> Vec<String> {
        owners::exporters()
            .iter()
            .map(Arc::as_ref)
            .chain([&self.common])
            .map(Exporter::render)
            .collect()
    }

    fn keep(&self, owner: SeriesOwner) {
        self.guards.lock().insert(owner.clone(), owner.guard());
    }

    fn register<T>(&self, key: &Key, register: impl FnOnce(&dyn Recorder) -> T) -> T {
        let Some(owner) = SeriesOwner::of(key) else {
            return register(&self.common);
        };
        if let Some(exporter) = owner.exporter() {
            return register(exporter.as_ref());
        }

        match owner {
            SeriesOwner::Resource(name) if self.deleted_crds.get(&name).is_none() => register(&self.common),
            // In `common`, a configured host's series would appear twice once a webhook has the same host.
            SeriesOwner::Host(_) => {
                self.keep(owner);
                self.register(key, register)
            }
            _ => register(&NoopRecorder),
        }
    }
}

/// Merges the output of several recorders: the Prometheus text format requires the series of a metric to be adjacent.
///
/// Descriptions are added here, because each of the many recorders would keep a copy of them.
pub fn merge(texts: &[String], description: impl Fn(&str) -> Option<&'static str>) -> String {
    let mut metrics: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    // The exporter ends each metric with an empty line, and begins it with comments.
    for metric in texts.iter().flat_map(|text| text.split_terminator("\n\n")) {
        let comments = metric.split_inclusive('\n').take_while(|line| line.starts_with('#'));
        let (head, samples) = metric.split_at(comments.map(str::len).sum());
        metrics.entry(head).or_default().push(samples);
    }

    let help = |head: &str| {
        let (name, _) = head.strip_prefix("# TYPE ")?.split_once(' ')?;
        Some(format!("# HELP {name} {}\n", description(name)?))
    };
    metrics
        .into_iter()
        .map(|(head, samples)| [help(head).unwrap_or_default().as_str(), head, &samples.join("\n"), "\n\n"].concat())
        .collect()
}

impl Recorder for Recorders {
    fn describe_counter(&self, name: KeyName, unit: Option<Unit>, description: SharedString) {
        self.common.describe_counter(name, unit, description);
    }

    fn describe_gauge(&self, name: KeyName, unit: Option<Unit>, description: SharedString) {
        self.common.describe_gauge(name, unit, description);
    }

    fn describe_histogram(&self, name: KeyName, unit: Option<Unit>, description: SharedString) {
        self.common.describe_histogram(name, unit, description);
    }

    fn register_counter(&self, key: &Key, metadata: &Metadata<'_>) -> Counter {
        self.register(key, |recorder| recorder.register_counter(key, metadata))
    }

    fn register_gauge(&self, key: &Key, metadata: &Metadata<'_>) -> Gauge {
        self.register(key, |recorder| recorder.register_gauge(key, metadata))
    }

    fn register_histogram(&self, key: &Key, metadata: &Metadata<'_>) -> Histogram {
        self.register(key, |recorder| recorder.register_histogram(key, metadata))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn increment(recorders: &Recorders, metric: &'static str, labels: &[&'static str], value: &'static str) {
        let labels: Vec<_> = labels.iter().map(|label| metrics::Label::new(*label, value)).collect();
        metrics::with_local_recorder(recorders, || metrics::counter!(metric, labels).increment(1));
    }

    fn samples(recorders: &Recorders, label_value: &str) -> Vec<u64> {
        let text = recorders.render().concat();
        let lines = text.lines().filter(|line| line.contains(label_value));
        lines.map(|line| line.rsplit_once(' ').unwrap().1.parse().unwrap()).collect()
    }

    #[test]
    fn series_outlast_an_update_of_their_owner_but_not_its_deletion() {
        const NAME: &str = "short-lived";
        let recorders = Recorders::default();
        let binding = SeriesOwner::PolicyBinding { policy: NAME.into(), binding: NAME.into() };

        for (owner, metric, labels) in [
            (SeriesOwner::AdmissionWebhook(NAME.into()), "apiserver_admission_webhook_request_total", vec!["name"]),
            (SeriesOwner::ApiService(NAME.into()), "aggregator_unavailable_apiservice_total", vec!["name"]),
            (binding, "apiserver_mutating_admission_policy_check_total", vec!["policy", "policy_binding"]),
        ] {
            let created = owner.clone().guard();
            increment(&recorders, metric, &labels, NAME);
            let updated = owner.guard();
            drop(created);
            increment(&recorders, metric, &labels, NAME);
            assert_eq!(samples(&recorders, NAME), [2], "{metric}");

            drop(updated);
            increment(&recorders, metric, &labels, NAME);
            assert!(samples(&recorders, NAME).is_empty(), "{metric}");
        }
    }

    #[test]
    fn a_configured_host_shares_its_series_with_a_webhook() {
        const HOST: &str = "shared.example.com";
        let recorders = Recorders::default();
        increment(&recorders, "rest_client_requests_total", &["host"], HOST);

        let webhook = SeriesOwner::Host(HOST.into()).guard();
        increment(&recorders, "rest_client_requests_total", &["host"], HOST);
        drop(webhook);
        assert_eq!(samples(&recorders, HOST), [2]);
    }
}
