//! State shared by the whole workload: the clock, the highest acknowledged revision, counters and violations.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use super::failover::FailoverTimes;
use super::lock;

/// Only this many violations are printed as they occur, because one bug often causes many.
const PRINTED_VIOLATIONS_MAX: usize = 20;

const PROGRESS_INTERVAL: Duration = Duration::from_secs(20);

/// The counters of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Counter {
    /// Requests whose response was checked.
    Checked,
    /// Lists that were compared with the state at their revision.
    Lists,
    /// Watch events that were checked.
    Events,
    /// Watches whose initial events were compared with the state at their bookmark.
    InitialEvents,
    /// Results of lists, watches and writes that were compared under their selectors.
    Views,
    /// CRDs that were deleted under watchers.
    ResourceEnds,
    /// Pods that were admitted or rejected right after their namespace's first LimitRange.
    Guards,
    /// Watches that resumed on another server.
    Resumed,
    /// Watches and lists that got 410 Gone.
    Expired,
    /// Requests with no response, or with a response that reports an unknown outcome.
    Unknown,
    /// Requests that the server rejected without attempting them (429, 503).
    Rejected,
    /// Requests that reached no server.
    NotSent,
    /// Object histories whose linearizability search was aborted.
    Undecided,
    /// Requests through the load balancer that lost the race on an idle connection during a graceful restart.
    CutOff,
    /// Restores of the continuous backup that were compared with the state at their revision.
    Restores,
}

/// Why a request failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    /// No connection was established.
    Unsent,
    /// The server closed an idle connection just as the client reused it, which HTTP/1.1 cannot prevent.
    IdleRace,
    /// The connection ended in any other way before the whole response had arrived.
    Reset,
    /// No response arrived in time.
    TimedOut,
    /// The server responded with 429 or a server error.
    Status(u16),
}

impl Display for Cause {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unsent => f.write_str("unsent"),
            Self::IdleRace => f.write_str("closed while idle"),
            Self::Reset => f.write_str("reset"),
            Self::TimedOut => f.write_str("timed out"),
            Self::Status(code) => write!(f, "status {code}"),
        }
    }
}

/// Collects the results of all workers and checks.
pub struct Recorder {
    started: Instant,
    newest: AtomicU64,
    counts: Mutex<BTreeMap<Counter, u64>>,
    failures: Mutex<BTreeMap<Cause, u64>>,
    violations: Mutex<Vec<String>>,
    failover_times: Mutex<FailoverTimes>,
    /// The workers' delay between requests, in microseconds.
    think_us: AtomicU64,
    /// The number of injected faults by kind.
    faults: Mutex<BTreeMap<&'static str, u64>>,
    /// The start of a period with only graceful restarts, which clients of the load balancer must not notice.
    graceful: Mutex<Option<u64>>,
    /// The time of the last progress report.
    progress: Mutex<Instant>,
}

impl Default for Recorder {
    fn default() -> Self {
        Self {
            started: Instant::now(),
            newest: AtomicU64::new(0),
            counts: Mutex::default(),
            failures: Mutex::default(),
            violations: Mutex::default(),
            failover_times: Mutex::default(),
            think_us: AtomicU64::new(0),
            faults: Mutex::default(),
            graceful: Mutex::default(),
            progress: Mutex::new(Instant::now()),
        }
    }
}

impl Recorder {
    /// Returns the nanoseconds since the start of the run.
    pub fn now(&self) -> u64 {
        self.started.elapsed().as_nanos() as u64
    }

    /// Returns the highest revision acknowledged to any writer.
    pub fn newest_revision(&self) -> u64 {
        self.newest.load(Ordering::SeqCst)
    }

    /// Records a write acknowledged at `revision`. It was sent at time `called`, when `floor` was the highest revision.
    pub fn record_ack(&self, name: &str, revision: u64, floor: u64, called: u64) {
        if revision <= floor {
            self.report_violation(format!("{name} was written at {revision}, after {floor} had been acknowledged"));
        }
        self.newest.fetch_max(revision, Ordering::SeqCst);
        self.failover_times().record_ack(called, self.now());
    }

    /// Returns the measurements of leader failover.
    pub fn failover_times(&self) -> MutexGuard<'_, FailoverTimes> {
        lock(&self.failover_times)
    }

    /// Increments a counter.
    pub fn increment(&self, counter: Counter) {
        self.add(counter, 1);
    }

    /// Adds `number` to a counter.
    pub fn add(&self, counter: Counter, number: u64) {
        *lock(&self.counts).entry(counter).or_default() += number;
    }

    /// Returns the value of a counter.
    pub fn counter_value(&self, counter: Counter) -> u64 {
        lock(&self.counts).get(&counter).copied().unwrap_or_default()
    }

    /// Records a violation.
    pub fn report_violation(&self, violation: String) {
        let mut violations = lock(&self.violations);
        if violations.len() < PRINTED_VIOLATIONS_MAX {
            println!("{:7.1} s  VIOLATION: {violation}", self.started.elapsed().as_secs_f64());
        }
        violations.push(violation);
    }

    /// Returns all violations.
    pub fn violations(&self) -> Vec<String> {
        lock(&self.violations).clone()
    }

    /// Logs the number of checked operations, at most once per `PROGRESS_INTERVAL`.
    pub fn log_progress(&self) {
        let mut last_report = lock(&self.progress);
        if last_report.elapsed() > PROGRESS_INTERVAL {
            *last_report = Instant::now();
            let operations = self.counter_value(Counter::Checked);
            let events = self.counter_value(Counter::Events);
            self.log(format!("{operations} operations and {events} watch events checked"));
        }
    }

    /// Prints a line with the elapsed time.
    pub fn log(&self, line: impl AsRef<str>) {
        println!("{:7.1} s  {}", self.started.elapsed().as_secs_f64(), line.as_ref());
    }

    /// Counts an injected fault.
    pub fn record_fault(&self, kind: &'static str) {
        *lock(&self.faults).entry(kind).or_default() += 1;
    }

    /// Returns the number of injected faults by kind.
    pub fn faults(&self) -> BTreeMap<&'static str, u64> {
        lock(&self.faults).clone()
    }

    /// Runs `restarts`, which are all graceful.
    pub fn while_graceful<T>(&self, restarts: impl FnOnce() -> T) -> T {
        *lock(&self.graceful) = Some(self.now());
        let result = restarts();
        *lock(&self.graceful) = None;
        result
    }

    /// Records the failure of a request that was sent at `called` to the load balancer (server 0) or a front-end. A
    /// graceful restart must be invisible through the load balancer.
    pub fn record_failure(&self, server: usize, called: u64, cause: Cause, message: &str) {
        *lock(&self.failures).entry(cause).or_default() += 1;
        if server != 0 || lock(&self.graceful).is_none_or(|since| called < since) {
            return;
        }

        match cause {
            Cause::IdleRace => self.increment(Counter::CutOff),
            _ => self.report_violation(format!("a request failed during a graceful restart, {cause}: {message}")),
        }
    }

    /// Returns the number of failed requests by cause.
    pub fn failures(&self) -> BTreeMap<String, u64> {
        lock(&self.failures)
            .iter()
            .map(|(cause, number)| (cause.to_string(), *number))
            .collect()
    }

    /// Returns the workers' delay between requests.
    pub fn think_time(&self) -> Duration {
        Duration::from_micros(self.think_us.load(Ordering::Relaxed))
    }

    /// Sets the workers' delay between requests.
    pub fn set_think_time(&self, time: Duration) {
        self.think_us.store(time.as_micros() as u64, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_graceful_restart_may_only_lose_the_race_on_an_idle_connection() {
        let recorder = Recorder::default();
        let fail = |server, cause| recorder.record_failure(server, recorder.now(), cause, "");
        fail(0, Cause::Reset);
        recorder.while_graceful(|| {
            fail(1, Cause::Reset);
            fail(0, Cause::IdleRace);
            assert_eq!((recorder.violations().len(), recorder.counter_value(Counter::CutOff)), (0, 1));
            [Cause::Unsent, Cause::Reset, Cause::TimedOut, Cause::Status(429)].map(|cause| fail(0, cause))
        });
        assert_eq!((recorder.violations().len(), recorder.failures()["reset"]), (4, 3));
    }
}
