//! Measures the duration of a run and the servers' resource usage during it.

use std::time::{Duration, Instant};

use anyhow::Result;
use serde_json::Value;

use super::counters::Counters;
use super::report::Report;
use super::usage::{self, Usage};

/// A run that is being measured.
pub struct Meter {
    pids: Vec<u32>,
    before: Usage,
    started: Instant,
}

impl Meter {
    /// Starts measuring, which excludes the preceding setup.
    pub fn start(pids: &[u32]) -> Result<Self> {
        Ok(Meter {
            pids: pids.to_vec(),
            before: usage::read(pids)?,
            started: Instant::now(),
        })
    }

    /// Restarts the measurement, for scenarios that open connections first.
    pub fn restart(&mut self) -> Result<()> {
        *self = Meter::start(&self.pids)?;
        Ok(())
    }

    /// Stops measuring.
    pub fn stop(self) -> Result<Measurement> {
        let elapsed = self.started.elapsed();
        let mut used = usage::read(&self.pids)?;
        used.cpu = used.cpu_since(&self.before);
        Ok(Measurement { elapsed, usage: (!self.pids.is_empty()).then_some(used) })
    }
}

/// The duration of a run and the servers' resource usage.
pub struct Measurement {
    elapsed: Duration,
    usage: Option<Usage>,
}

impl Measurement {
    /// Builds the report from these measurements and the requests in `counters`.
    pub fn report(self, scenario: String, counters: Counters, settings: Value) -> Report {
        Report {
            scenario,
            unit: "requests",
            done: counters.done,
            failed: counters.failed,
            conflicts: counters.conflicts,
            bytes: counters.bytes,
            elapsed: self.elapsed,
            latency_us: counters.latency_us,
            usage: self.usage,
            settings,
            first_failure: counters.first_failure,
            notes: Vec::new(),
        }
    }
}
