//! Replays readings and writes on the policy and the ledgers, without a cache.

mod generated;
mod recorded;

use std::time::Duration;

use super::MemoryShares;
use super::policy::{Action, Decision, Held, Policy, Readings, ResourceReadings};

/// The thresholds are in 32nds of the memory.
const UNIT: usize = 1 << 20;

/// A front-end whose data is one resource.
struct Replay {
    policy: Policy,
    readings: Readings,
    now: Duration,
}

impl Replay {
    fn new() -> Self {
        let resources = vec![ResourceReadings::default()];
        let readings = Readings {
            shares: MemoryShares::of(32 * UNIT),
            resources,
            ..Readings::default()
        };
        Replay { policy: Policy::default(), readings, now: Duration::ZERO }
    }

    /// Takes readings after `millis`, with the size of the heap and the estimate of the objects in bytes.
    fn step(&mut self, millis: u64, heap: usize, objects: usize) -> Decision {
        self.now += Duration::from_millis(millis);
        self.readings.heap = heap;
        self.readings.objects = objects;
        self.readings.resources[0].bytes = objects;
        self.readings.resources[0].weighted_bytes = Some(objects);
        self.policy.step(&self.readings, self.now)
    }
}

impl Decision {
    fn closes(&self) -> bool {
        self.actions.iter().any(|action| matches!(action, Action::Unload(_)))
    }
}
