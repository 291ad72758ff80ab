//! Admission latency histograms, per plugin and per phase, under kube-apiserver's metric names.

use std::sync::OnceLock;
use std::time::Duration;

use metrics::{Histogram, Label};

use super::Operation;

/// The two phases of admission.
#[derive(Clone, Copy)]
pub enum Phase {
    Admit,
    Validate,
}

impl Phase {
    fn label(self) -> &'static str {
        match self {
            Phase::Admit => "admit",
            Phase::Validate => "validate",
        }
    }
}

const PHASES: [Phase; 2] = [Phase::Admit, Phase::Validate];
const OPERATIONS: [Operation; 4] = [Operation::Create, Operation::Update, Operation::Delete, Operation::Connect];
const SERIES: usize = PHASES.len() * OPERATIONS.len() * 2;

/// Histograms by phase, operation and whether the request was rejected.
struct Series([OnceLock<Histogram>; SERIES]);

impl Series {
    fn new() -> Self {
        Series(std::array::from_fn(|_| OnceLock::new()))
    }

    fn index(phase: Phase, operation: Operation, rejected: bool) -> usize {
        ((phase as usize) * OPERATIONS.len() + operation as usize) * 2 + usize::from(rejected)
    }

    /// Records the duration of one plugin, or of the whole step if `plugin` is `None`.
    fn record(
        &self,
        plugin: Option<&'static str>,
        phase: Phase,
        operation: Operation,
        rejected: bool,
        elapsed: Duration,
    ) {
        let register = || {
            let mut labels = Vec::from_iter(plugin.map(|name| Label::new("name", name)));
            labels.extend([
                Label::new("operation", operation.to_string()),
                Label::new("rejected", rejected.to_string()),
                Label::new("type", phase.label()),
            ]);
            match plugin {
                Some(_) => metrics::histogram!("apiserver_admission_controller_admission_duration_seconds", labels),
                None => metrics::histogram!("apiserver_admission_step_admission_duration_seconds", labels),
            }
        };

        self.0[Self::index(phase, operation, rejected)]
            .get_or_init(register)
            .record(elapsed);
    }
}

/// All latency histograms of an admission chain.
pub struct AdmissionMetrics {
    steps: Series,
    /// Indexed by the plugin's position in the chain.
    plugins: Vec<(&'static str, Series)>,
}

impl AdmissionMetrics {
    pub fn new(plugins: impl Iterator<Item = &'static str>) -> Self {
        AdmissionMetrics {
            steps: Series::new(),
            plugins: plugins.map(|name| (name, Series::new())).collect(),
        }
    }

    pub fn record_plugin(
        &self,
        position: usize,
        phase: Phase,
        operation: Operation,
        rejected: bool,
        elapsed: Duration,
    ) {
        if let Some((name, series)) = self.plugins.get(position) {
            series.record(Some(name), phase, operation, rejected, elapsed);
        }
    }

    pub fn record_step(&self, phase: Phase, operation: Operation, rejected: bool, elapsed: Duration) {
        self.steps.record(None, phase, operation, rejected, elapsed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_series_has_a_distinct_index() {
        let mut indexes: Vec<usize> = Vec::new();
        for phase in PHASES {
            for operation in OPERATIONS {
                indexes.extend([false, true].map(|rejected| Series::index(phase, operation, rejected)));
            }
        }
        assert_eq!(indexes, (0..SERIES).collect::<Vec<_>>());

        let metrics = AdmissionMetrics::new(["A", "B"].into_iter());
        let out = kuorum_apiserver_telemetry::monitoring::sample(|| {
            metrics.record_plugin(1, Phase::Validate, Operation::Update, true, Duration::from_millis(10));
        });
        let line = "apiserver_admission_controller_admission_duration_seconds_bucket{name=\"B\",operation=\"UPDATE\",rejected=\"true\",type=\"validate\",le=\"0.025\"} 1\n";
        assert!(out.contains(line) && !out.contains("\"A\""), "{out}");
    }
}
