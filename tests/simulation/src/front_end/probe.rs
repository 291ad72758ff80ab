//! Checks progress while a fault lasts. Each front-end writes at a steady pace, and compares what it says about itself
//! with what it achieves.

use std::time::Duration;

use kuorum_cache::{CommitOutcome, Txn};
use rand::distr::{Alphanumeric, SampleString};
use tokio::time::{Instant, sleep};

use super::FrontEnd;
use super::clients::LEASES;
use crate::observations::{encode, encode_padded};
use crate::report::{self, Check};
use crate::scenario::Plan;

const INTERVAL: Duration = Duration::from_millis(250);
const WRITE_TIMEOUT: Duration = Duration::from_secs(3);
/// The longest time without a write. It covers an election and a dead connection.
const PAUSE_MAX: Duration = Duration::from_secs(15);
/// The large value may cross narrow links twice, from a follower to the leader and back, but not a third time.
const NARROW_PAUSE_MAX: Duration = Duration::from_secs(20);
/// Watches must end within 20 s, of which the HTTP server may take 9 s once the caches say that they are stale.
const LAG_MAX: Duration = Duration::from_secs(11);
/// It takes 7 s on a narrow link, which is longer than any timeout between members.
const LARGE_VALUE_BYTES: usize = 900_000;
const LARGE_VALUE_AFTER: Duration = Duration::from_secs(3);

impl FrontEnd {
    /// Runs until the cluster is healed.
    pub async fn probe(self, number: usize) {
        let plan = self.world.scenario.plan;
        if plan == Plan::NarrowLinks && number == 1 {
            tokio::spawn(self.clone().write_large_value());
        }

        let pause_max = if plan == Plan::NarrowLinks { NARROW_PAUSE_MAX } else { PAUSE_MAX };
        let is_connected = !(plan == Plan::IsolatedZone && number == 1);
        let mut committed_at = report::now();
        let mut unready_at = report::now();

        while !self.world.healed.is_cancelled() {
            if self.write_probe().await {
                committed_at = report::now();
            }
            if !self.cache.available() {
                unready_at = report::now();
            }

            let name = &self.name;
            let pause = report::now() - committed_at;
            if pause.min(report::now() - unready_at) > pause_max {
                return report::violation(Check::Readiness, format!("{name} is ready, without a write for {pause:?}"));
            }
            if is_connected && pause > pause_max {
                return report::violation(
                    Check::Progress,
                    format!("{name} reaches a majority, but no write for {pause:?}"),
                );
            }

            // After a rollback, earlier writes are rightly missing.
            if plan != Plan::RepeatedElection {
                self.check_lag();
            }
            sleep(INTERVAL).await;
        }
    }

    /// Returns whether the write was committed.
    async fn write_probe(&self) -> bool {
        let txn = Txn::new().put([LEASES, &self.name].concat(), encode(&self.name, 0));
        let outcome = self.cache.commit(txn, Instant::now() + WRITE_TIMEOUT).await;
        let Ok(CommitOutcome::Committed(revision)) = outcome else {
            return false;
        };

        report::event("operation, probe", revision);
        self.world.probes.lock().push((report::now(), revision));
        true
    }

    fn check_lag(&self) {
        let revision = self.cache.revision();
        let missed = self
            .world
            .probes
            .lock()
            .iter()
            .copied()
            .find(|(_, acknowledged)| *acknowledged > revision);
        if let Some((at, missed)) = missed.filter(|(at, _)| report::now() - *at > LAG_MAX && !self.cache.is_stale()) {
            let message = format!("{} serves watches, but lacks revision {missed} from {at:?}", self.name);
            report::violation(Check::WatchLag, message);
        }
    }

    async fn write_large_value(self) {
        sleep(LARGE_VALUE_AFTER).await;
        // Compression would shrink a regular padding to nothing.
        let value = encode_padded("large", 0, &Alphanumeric.sample_string(&mut rand::rng(), LARGE_VALUE_BYTES));
        let txn = Txn::new().put([LEASES, "large"].concat(), value);
        match self.cache.commit(txn, Instant::now() + NARROW_PAUSE_MAX).await {
            Ok(_) => report::event("operation, write of a large value", &self.name),
            Err(error) => report::violation(Check::Progress, format!("a large value was not written: {error}")),
        }
    }
}
