//! The summary that is printed at the end of a run.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::PathBuf;
use std::time::Duration;

use serde_json::{Map, Value, json};

use super::recorder::{Counter, Recorder};
use crate::paths;

/// Returns the directory that keeps the logs of a run with violations.
pub fn log_dir(seed: u64) -> PathBuf {
    paths::tools()
        .parent()
        .unwrap_or(&std::env::temp_dir())
        .join(format!("torture-{seed}"))
}

/// Formats the human-readable summary.
pub fn summary(seed: u64, recorder: &Recorder) -> String {
    let count = |counter| recorder.counter_value(counter);
    let mut text = format!("seed {seed}\n");
    text += &format!(
        "operations: {} checked, {} without a response, {} rejected, {} not sent; {} lists\n",
        count(Counter::Checked),
        count(Counter::Unknown),
        count(Counter::Rejected),
        count(Counter::NotSent),
        count(Counter::Lists),
    );

    text += &format!(
        "watch events: {} checked; {} streams resumed, {} expired (410)\n",
        count(Counter::Events),
        count(Counter::Resumed),
        count(Counter::Expired)
    );

    text += &format!(
        "also checked: {} starts with initial events, {} views under selectors, {} ends of a CRD, {} new guards\n",
        count(Counter::InitialEvents),
        count(Counter::Views),
        count(Counter::ResourceEnds),
        count(Counter::Guards)
    );

    if count(Counter::Restores) > 0 {
        text += &format!("restores of the backup: {} checked\n", count(Counter::Restores));
    }

    text += &format!("failed requests: {}\nfaults: {}\n", list(&recorder.failures()), list(&recorder.faults()));
    for (&kind, pauses) in recorder.failover_times().pauses() {
        text += &format!(
            "pause in writes, {kind}: p50 {} ms, p99 {} ms, longest {} ms, {} times\n",
            quantile(pauses, 50).as_millis(),
            quantile(pauses, 99).as_millis(),
            quantile(pauses, 100).as_millis(),
            pauses.len()
        );
    }

    if count(Counter::CutOff) > 0 {
        text += &format!("idle connections closed under a request in graceful restarts: {}\n", count(Counter::CutOff));
    }
    if count(Counter::Undecided) > 0 {
        text += &format!("objects whose linearizability check was aborted: {}\n", count(Counter::Undecided));
    }
    text + &format!("violations: {}", recorder.violations().len())
}

fn list(counts: &BTreeMap<impl Display, u64>) -> String {
    let items: Vec<String> = counts.iter().map(|(name, number)| format!("{number} {name}")).collect();
    if items.is_empty() { "none".to_owned() } else { items.join(", ") }
}

/// Returns the summary as data.
pub fn to_json(seed: u64, recorder: &Recorder) -> Value {
    let count = |counter| recorder.counter_value(counter);
    let mut by_kind = Map::new();
    for (&kind, pauses) in recorder.failover_times().pauses() {
        let seconds = |percent| quantile(pauses, percent).as_secs_f64();
        by_kind.insert(kind.to_owned(), json!({"times": pauses.len(), "median": seconds(50), "longest": seconds(100)}));
    }

    json!({
        "seed": seed,
        "seconds": Duration::from_nanos(recorder.now()).as_secs(),
        "operations": count(Counter::Checked),
        "without_response": count(Counter::Unknown),
        "rejected": count(Counter::Rejected),
        "cut_off": count(Counter::CutOff),
        "undecided": count(Counter::Undecided),
        "events": count(Counter::Events),
        "restores": count(Counter::Restores),
        "failures": recorder.failures(),
        "faults": recorder.faults(),
        "pauses": by_kind,
        "violations": recorder.violations().len(),
    })
}

/// Returns the nearest-rank percentile.
fn quantile(sorted: &[Duration], percent: usize) -> Duration {
    let rank = (sorted.len() * percent).div_ceil(100).max(1);
    sorted[rank - 1]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_use_nearest_rank() {
        let times: Vec<Duration> = (1..=200).map(Duration::from_millis).collect();
        assert_eq!(quantile(&times, 50), Duration::from_millis(100));
        assert_eq!(quantile(&times, 99), Duration::from_millis(198));
        assert_eq!(quantile(&times[..1], 99), Duration::from_millis(1));
    }
}
