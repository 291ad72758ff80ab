//! Records who has been slowed down and why, for the metrics and the status page.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::owner::Owner;
use kuorum_schema::request::Limit;

/// The entry that was updated the longest ago makes room for a new one.
const ENTRIES_MAX: usize = 16;

/// How a wait has ended.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Delayed,
    Rejected,
}

#[derive(Clone, Copy)]
pub struct Counts {
    pub delayed: u64,
    pub rejected: u64,
    last: Instant,
}

impl Counts {
    pub fn age(&self) -> Duration {
        self.last.elapsed()
    }
}

#[derive(Default)]
pub struct Throttled(Mutex<HashMap<(Owner, Limit), Counts>>);

impl Throttled {
    pub fn record(&self, owner: &Owner, cause: Limit, outcome: Outcome) {
        let result = match outcome {
            Outcome::Delayed => "delayed",
            Outcome::Rejected => "rejected",
        };
        metrics::counter!("kuorum_throttled_requests_total", "cause" => cause.name(), "result" => result).increment(1);
        if outcome == Outcome::Rejected && cause == Limit::Cpu {
            metrics::counter!("kuorum_shed_requests_total").increment(1);
        }

        let mut entries = self.0.lock();
        let now = Instant::now();
        let counts = entries
            .entry((owner.clone(), cause))
            .or_insert(Counts { delayed: 0, rejected: 0, last: now });
        match outcome {
            Outcome::Delayed => counts.delayed += 1,
            Outcome::Rejected => counts.rejected += 1,
        }
        counts.last = now;

        if entries.len() > ENTRIES_MAX
            && let Some(oldest) = entries.iter().min_by_key(|(_, counts)| counts.last).map(|(key, _)| key.clone())
        {
            entries.remove(&oldest);
        }
    }

    /// Returns the latest entries, the newest first.
    pub fn latest(&self) -> Vec<(Owner, Limit, Counts)> {
        let entries = self.0.lock();
        let mut latest: Vec<_> = entries
            .iter()
            .map(|((owner, cause), counts)| (owner.clone(), *cause, *counts))
            .collect();
        latest.sort_by_key(|(.., counts)| std::cmp::Reverse(counts.last));
        latest
    }
}
