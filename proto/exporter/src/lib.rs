//! The Prometheus recorder of front-ends and members.
//!
//! Its histograms count each observation at once. Those of `metrics-exporter-prometheus` queue every observation with
//! a timestamp until a periodic task folds them, and a write records about sixty.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use metrics::{Counter, Gauge, GaugeFn, Histogram, HistogramFn, Key, KeyName, Metadata, Recorder, SharedString, Unit};
use metrics_exporter_prometheus::formatting::{write_help_line, write_metric_line, write_type_line};
use metrics_exporter_prometheus::{LabelSet, PrometheusBuilder, PrometheusRecorder};
use parking_lot::RwLock;

/// Returns the upper bounds of the named histogram's buckets, in ascending order.
pub type BucketBounds = fn(&str) -> &'static [f64];

/// A set of series. It cannot remove single ones, so series that must disappear together get an exporter of their own.
pub struct Exporter {
    bounds: BucketBounds,
    counters_and_gauges: PrometheusRecorder,
    histograms: RwLock<HashMap<Key, Arc<Buckets>>>,
    histogram_descriptions: RwLock<HashMap<String, SharedString>>,
}

/// One series of a histogram.
struct Buckets {
    bounds: &'static [f64],
    /// One count for each bound, and one for larger values. They are not cumulative.
    counts: Box<[AtomicU64]>,
    /// The bits of an `f64`.
    sum: AtomicU64,
}

impl Exporter {
    pub fn new(bounds: BucketBounds) -> Self {
        Exporter {
            bounds,
            counters_and_gauges: PrometheusBuilder::new().build_recorder(),
            histograms: RwLock::default(),
            histogram_descriptions: RwLock::default(),
        }
    }

    /// Renders all series in the Prometheus text format. An empty line ends each metric.
    pub fn render(&self) -> String {
        let mut text = self.counters_and_gauges.handle().render();
        let mut series: Vec<_> = self.histograms.read().clone().into_iter().collect();
        series.sort_by(|(a, _), (b, _)| a.cmp(b));

        for metric in series.chunk_by(|(a, _), (b, _)| a.name() == b.name()) {
            let name = metric[0].0.name();
            if let Some(description) = self.histogram_descriptions.read().get(name) {
                write_help_line(&mut text, name, None, None, description);
            }
            write_type_line(&mut text, name, None, None, "histogram");
            metric.iter().for_each(|(key, buckets)| buckets.render(key, &mut text));
            text.push('\n');
        }
        text
    }
}

impl Buckets {
    fn new(bounds: &'static [f64]) -> Self {
        let counts = (0..=bounds.len()).map(|_| AtomicU64::new(0)).collect();
        Buckets { bounds, counts, sum: AtomicU64::new(0) }
    }

    fn render(&self, key: &Key, text: &mut String) {
        let name = key.name();
        let labels = LabelSet::from_key_and_global(key, &Default::default());
        let bounds = self.bounds.iter().map(f64::to_string).chain(["+Inf".to_owned()]);
        let mut total = 0;
        for (bound, count) in bounds.zip(&self.counts) {
            total += count.load(Ordering::Relaxed);
            write_metric_line(text, name, Some("bucket"), &labels, Some(("le", bound)), total, None);
        }

        let sum = f64::from_bits(self.sum.load(Ordering::Relaxed));
        write_metric_line::<&str, _>(text, name, Some("sum"), &labels, None, sum, None);
        write_metric_line::<&str, _>(text, name, Some("count"), &labels, None, total, None);
    }
}

impl HistogramFn for Buckets {
    fn record(&self, value: f64) {
        self.record_many(value, 1);
    }

    fn record_many(&self, value: f64, count: usize) {
        let bucket = self.bounds.iter().take_while(|bound| value > **bound).count();
        self.counts[bucket].fetch_add(count as u64, Ordering::Relaxed);
        GaugeFn::increment(&self.sum, value * count as f64);
    }
}

impl Recorder for Exporter {
    fn describe_counter(&self, name: KeyName, unit: Option<Unit>, description: SharedString) {
        self.counters_and_gauges.describe_counter(name, unit, description);
    }

    fn describe_gauge(&self, name: KeyName, unit: Option<Unit>, description: SharedString) {
        self.counters_and_gauges.describe_gauge(name, unit, description);
    }

    fn describe_histogram(&self, name: KeyName, _: Option<Unit>, description: SharedString) {
        self.histogram_descriptions
            .write()
            .insert(name.as_str().to_owned(), description);
    }

    fn register_counter(&self, key: &Key, metadata: &Metadata<'_>) -> Counter {
        self.counters_and_gauges.register_counter(key, metadata)
    }

    fn register_gauge(&self, key: &Key, metadata: &Metadata<'_>) -> Gauge {
        self.counters_and_gauges.register_gauge(key, metadata)
    }

    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
        let known = self.histograms.read().get(key).cloned();
        let series = known.unwrap_or_else(|| {
            let new = || Arc::new(Buckets::new((self.bounds)(key.name())));
            self.histograms.write().entry(key.clone()).or_insert_with(new).clone()
        });
        Histogram::from_arc(series)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BOUNDS: &[f64] = &[1e3, 1e6, 1e9];

    #[test]
    fn histograms_render_as_those_of_the_library() {
        const NAME: &str = "apiserver_response_sizes";
        let record = || {
            metrics::describe_histogram!(NAME, "Sizes");
            let histogram = metrics::histogram!(NAME, "verb" => "a \"b\"\n", "scope" => "");
            [0.0, 1e3, 1000.5, 1e9, 2e9]
                .into_iter()
                .for_each(|value| histogram.record(value));
            metrics::counter!("requests").increment(2);
        };

        let ours = Exporter::new(|_| BOUNDS);
        let library = PrometheusBuilder::new().set_buckets(BOUNDS).unwrap().build_recorder();
        metrics::with_local_recorder(&ours, record);
        metrics::with_local_recorder(&library, record);
        assert_eq!(ours.render(), library.handle().render());
    }

    #[test]
    fn the_series_of_a_metric_are_adjacent() {
        let exporter = Exporter::new(|_| BOUNDS);
        metrics::with_local_recorder(&exporter, || {
            for (name, label) in [("a", "1"), ("b", "1"), ("a", "2"), ("a", "1")] {
                metrics::histogram!(name, "l" => label).record(1);
            }
        });

        let text = exporter.render();
        let lines: Vec<_> = text
            .lines()
            .filter(|line| line.starts_with('#') || line.contains("_count"))
            .collect();
        let [a, b] = ["# TYPE a histogram", "# TYPE b histogram"];
        assert_eq!(lines, [a, "a_count{l=\"1\"} 2", "a_count{l=\"2\"} 1", b, "b_count{l=\"1\"} 1"]);
    }
}
