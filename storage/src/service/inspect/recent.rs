//! Samples the member's revision during the last minute, which turns counts of writes into rates. The samples use the
//! monotonic clock, so a leader's wrong wall clock cannot distort a rate.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::machine::Store;
use crate::timing::ticks;

const INTERVAL: Duration = Duration::from_secs(2);
const SAMPLES: usize = 30;

/// Clones share the samples.
#[derive(Clone, Default)]
pub struct RecentRevisions(Arc<Mutex<VecDeque<Sample>>>);

struct Sample {
    revision: u64,
    at: Instant,
}

impl RecentRevisions {
    /// Takes samples until `stop`.
    pub fn start(store: &Store, stop: &CancellationToken) -> Self {
        let recent = Self::default();
        let progress = store.hub().progress();
        let samples = recent.clone();
        tokio::spawn(stop.clone().run_until_cancelled_owned(async move {
            let mut ticks = ticks(INTERVAL);
            loop {
                samples.record(progress.borrow().revision);
                ticks.tick().await;
            }
        }));
        recent
    }

    fn record(&self, revision: u64) {
        let mut samples = self.0.lock();
        if samples.len() == SAMPLES {
            samples.pop_front();
        }
        samples.push_back(Sample { revision, at: Instant::now() });
    }

    /// Returns the oldest sampled revision that is at least `revision`, and its age.
    pub fn oldest_from(&self, revision: u64) -> Option<(u64, Duration)> {
        let samples = self.0.lock();
        let oldest = samples.iter().find(|sample| sample.revision >= revision)?;
        Some((oldest.revision, oldest.at.elapsed()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn window_is_bounded_by_its_length_and_by_compaction() {
        let recent = RecentRevisions::default();
        (1..=100).for_each(|revision| recent.record(revision));
        let start = |compacted| recent.oldest_from(compacted).map(|(revision, _)| revision);
        assert_eq!([start(0), start(90), start(101)], [Some(71), Some(90), None]);
    }
}
