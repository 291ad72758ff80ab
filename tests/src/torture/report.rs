//! What a run tells at its end.

use std::path::PathBuf;
use std::time::Duration;

use super::record::{Count, Record};
use crate::paths;

/// Where the logs of a run stay that has found something.
pub fn logs(seed: u64) -> PathBuf {
    paths::tools().parent().unwrap_or(&std::env::temp_dir()).join(format!("torture-{seed}"))
}

/// A paragraph for people.
pub fn summary(seed: u64, record: &Record) -> String {
    let count = |what| record.counted(what);
    let mut text = format!("seed {seed}\n");
    text += &format!(
        "operations: {} checked, {} without an answer, {} refused, {} met nobody; {} lists\n",
        count(Count::Checked),
        count(Count::Unknown),
        count(Count::Refused),
        count(Count::NotSent),
        count(Count::Lists),
    );
    text += &format!(
        "watch events: {} checked; {} streams resumed, {} told 410\n",
        count(Count::Events),
        count(Count::Resumed),
        count(Count::Expired)
    );
    let faults: Vec<String> = record.faults().iter().map(|(kind, number)| format!("{number} {kind}")).collect();
    text += &format!("faults: {}\n", if faults.is_empty() { "none".to_owned() } else { faults.join(", ") });
    let mut pauses = record.pauses();
    if !pauses.is_empty() {
        pauses.sort_unstable();
        text += &format!(
            "without writes after a leader's death: p50 {} ms, p99 {} ms, longest {} ms, {} deaths\n",
            quantile(&pauses, 50).as_millis(),
            quantile(&pauses, 99).as_millis(),
            quantile(&pauses, 100).as_millis(),
            pauses.len()
        );
    }
    if count(Count::CutOff) > 0 {
        text += &format!("requests that orderly restarts left without an answer: {}\n", count(Count::CutOff));
    }
    if count(Count::Undecided) > 0 {
        text += &format!("objects whose history was too hard to judge: {}\n", count(Count::Undecided));
    }
    text + &format!("violations: {}", record.findings().len())
}

/// The value that so many in a hundred do not exceed.
fn quantile(sorted: &[Duration], percent: usize) -> Duration {
    let rank = (sorted.len() * percent).div_ceil(100).max(1);
    sorted[rank - 1]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_values_that_were_measured() {
        let times: Vec<Duration> = (1..=200).map(Duration::from_millis).collect();
        assert_eq!(quantile(&times, 50), Duration::from_millis(100));
        assert_eq!(quantile(&times, 99), Duration::from_millis(198));
        assert_eq!(quantile(&times[..1], 99), Duration::from_millis(1));
    }
}
