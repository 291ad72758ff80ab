//! A recorder for each custom resource, so that its series can be dropped with its CRD.
//!
//! The exporter cannot remove single series. Those of a custom resource are recognized by their labels, kept in a
//! recorder of their own, and merged with the others at each scrape.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, NoopRecorder, Recorder, SharedString, Unit};
use parking_lot::RwLock;

use super::exporter::Exporter;

#[derive(Default)]
pub struct Recorders {
    common: Exporter,
    /// By CRD name. `None` for a deleted one, whose last requests must not register series in `common`.
    custom: RwLock<HashMap<String, Option<Arc<Exporter>>>>,
}

impl Recorders {
    /// Adds a recorder for a CRD, unless it already has one.
    pub fn add(&self, crd: String) {
        self.custom.write().entry(crd).or_default().get_or_insert_default();
    }

    pub fn remove(&self, crd: &str) {
        self.custom.write().get_mut(crd).map(Option::take);
    }

    /// Returns the output of each recorder.
    pub fn render(&self) -> Vec<String> {
        let custom: Vec<_> = self.custom.read().values().flatten().cloned().collect();
        custom.iter().map(Arc::as_ref).chain([&self.common]).map(Exporter::render).collect()
    }

    fn register<T>(&self, key: &Key, register: impl FnOnce(&dyn Recorder) -> T) -> T {
        let Some(crd) = crd_name(key) else { return register(&self.common) };
        match self.custom.read().get(&crd) {
            Some(Some(recorder)) => register(recorder.as_ref()),
            Some(None) => register(&NoopRecorder),
            None => register(&self.common),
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

/// The CRD that a series belongs to, if its resource is a custom one.
fn crd_name(key: &Key) -> Option<String> {
    let label = |name: &str| key.labels().find(|label| label.key() == name).map(|label| label.value());
    label("crd_name").map(str::to_owned).or_else(|| Some([label("resource")?, label("group")?].join(".")))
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
