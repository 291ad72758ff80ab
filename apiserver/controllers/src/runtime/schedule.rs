//! Decides which key of a queue is reconciled when.
//!
//! - Keys start in the order in which they were added. Adding a key that has not started yet changes nothing.
//! - A key never runs twice at a time. If it is added while it runs, it runs again afterwards.
//! - An attempt that is slow gives up its worker and goes on, so that a key that hangs holds up no other.
//! - The outcome of a key's latest attempt decides when it runs again, unless it is added before then.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use kuorum_apiserver_state::app::work_queues::StuckKey;
use tokio::time::Instant;

use super::metrics::Metrics;
use super::retries::{Retries, backoff};
use super::timers::Timers;
use crate::error::ControllerError;

/// The attempts that run at a time, not counting slow ones. They mostly wait for the store, and share its commits.
pub const WORKERS: usize = 32;
pub const SLOW_AFTER: Duration = Duration::from_millis(500);
/// The attempts that run at a time, including slow ones. Retries start only while half of these places are free.
pub const ATTEMPTS_MAX: usize = 512;

/// A conflict usually means that the cache was behind, so a key's first ones are exempt from the limit on retries.
const EXEMPT_CONFLICTS: usize = 8;
/// A key that has failed, waited or run for this long is reported.
const STUCK_AFTER: Duration = Duration::from_secs(5);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// A webhook's message can have megabytes.
const CAUSE_CHARS_MAX: usize = 1024;
/// With more obstacles, their causes are cut short. If a million keys fail, a few tell why.
const FULL_CAUSES_MAX: usize = 1000;
const SHORT_CAUSE_CHARS: usize = 32;

const WAIT_INTERVAL: Duration = Duration::from_secs(30);
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(250);
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(5);

/// The result of one attempt to reconcile a key.
pub type Outcome = Result<Action, ControllerError>;

/// What remains to be done for a key.
#[derive(Debug, PartialEq, Eq)]
pub enum Action {
    /// Nothing, until a watch adds the key again.
    Done,
    /// Something is due after this time.
    RecheckAfter(Duration),
    /// The object waits for a change that a watch will report. The text tells an operator for what.
    Wait(String),
    /// Like `Wait`, for a change that the watches may not report.
    Poll(String),
}

/// Why a key's latest attempt has left work to do.
struct Obstacle {
    cause: String,
    since: Instant,
    /// The failures in a row, or zero for a key that waits.
    failures: usize,
    /// Whether the next attempt has been charged to the limit on retries.
    has_token: bool,
}

/// The keys of an open queue.
pub struct Schedule {
    name: Arc<str>,
    /// The keys that need an attempt, and since when. Each is either in `ready` or in `running`.
    added: BTreeMap<Arc<str>, Instant>,
    ready: VecDeque<Arc<str>>,
    /// When each running attempt has started.
    running: BTreeMap<Arc<str>, Instant>,
    obstacles: BTreeMap<Arc<str>, Obstacle>,
    rechecks: Timers,
    retries: Retries,
    next_warning: Instant,
    metrics: Metrics,
}

impl Schedule {
    pub fn new(name: Arc<str>, now: Instant) -> Self {
        Schedule {
            added: BTreeMap::new(),
            ready: VecDeque::new(),
            running: BTreeMap::new(),
            obstacles: BTreeMap::new(),
            rechecks: Timers::default(),
            retries: Retries::new(now),
            next_warning: now,
            metrics: Metrics::new(&name),
            name,
        }
    }

    pub fn add(&mut self, key: &str, now: Instant) {
        if self.added.contains_key(key) {
            return;
        }

        let key = Arc::<str>::from(key);
        if !self.running.contains_key(&key) {
            self.ready.push_back(key.clone());
        }
        self.added.insert(key, now);

        self.metrics.adds.increment(1);
        self.metrics.depth.set(self.added.len() as f64);
    }

    /// Adds the keys whose latest outcome was [`Action::Wait`] or [`Action::Poll`].
    pub fn add_waiting(&mut self, now: Instant) {
        let waiting = self.obstacles.iter().filter(|(_, obstacle)| obstacle.failures == 0);
        let keys: Vec<_> = waiting.map(|(key, _)| key.clone()).collect();
        keys.iter().for_each(|key| self.add(key, now));
    }

    /// Returns the next key, if there is one and a worker is free. [`Schedule::finish`] must follow.
    pub fn start(&mut self, now: Instant) -> Option<Arc<str>> {
        self.add_due(now);

        let busy_workers = self.running.values().filter(|started| now - **started < SLOW_AFTER).count();
        if busy_workers >= WORKERS || self.running.len() >= ATTEMPTS_MAX {
            return None;
        }

        let key = self.ready.pop_front()?;
        let added_at = self.added.remove(&key).unwrap_or(now);
        self.running.insert(key.clone(), now);
        self.rechecks.cancel(&key);
        self.retries.cancel(&key);

        self.metrics.queue_duration.record(now - added_at);
        self.metrics.depth.set(self.added.len() as f64);
        Some(key)
    }

    fn add_due(&mut self, now: Instant) {
        while let Some(key) = self.rechecks.pop_due(now) {
            self.add(&key, now);
        }

        while self.has_room_for_retries()
            && let Some(key) = self.retries.pop_due(now)
        {
            self.add(&key, now);
            self.obstacles.entry(key).and_modify(|obstacle| obstacle.has_token = true);
        }
    }

    fn has_room_for_retries(&self) -> bool {
        self.running.len() < ATTEMPTS_MAX / 2
    }

    /// Updates the gauges, and returns when [`Schedule::start`] must be called even if no key is added or finished.
    pub fn pause(&mut self, now: Instant) -> Option<Instant> {
        let durations = || self.running.values().map(|started| now - *started);
        self.metrics.unfinished_work.set(durations().sum::<Duration>());
        self.metrics.longest_running.set(durations().max().unwrap_or_default());

        if self.ready.is_empty() {
            self.ready.shrink_to(WORKERS);
        }

        let oldest_busy = durations().filter(|duration| *duration < SLOW_AFTER).max().unwrap_or_default();
        let worker_is_free = (!self.running.is_empty()).then(|| now + (SLOW_AFTER - oldest_busy));
        let retry = if self.has_room_for_retries() {
            self.retries.next_due(now)
        } else {
            None
        };
        [worker_is_free, retry, self.rechecks.next_due()].into_iter().flatten().min()
    }

    pub fn finish(&mut self, key: Arc<str>, outcome: Outcome, now: Instant) {
        let started = self.running.remove(&key).unwrap_or(now);
        self.metrics.work_duration.record(now - started);
        if self.added.contains_key(&key) {
            self.ready.push_back(key.clone());
        }

        let previous = self.obstacles.remove(&key);
        if outcome.is_ok() && previous.as_ref().is_some_and(|previous| previous.has_token) {
            self.retries.return_token();
        }

        // Waiting and failing are timed separately, so that one conflict after a long wait is no lasting failure.
        let previous = previous.filter(|previous| (previous.failures > 0) == outcome.is_err());
        let since = previous.as_ref().map_or(started, |previous| previous.since);

        match outcome {
            Ok(Action::Done) => {}
            Ok(Action::RecheckAfter(delay)) => self.rechecks.set(key, now + delay),
            Ok(Action::Wait(cause)) => self.wait(key, Obstacle::new(&cause, since, 0), now + WAIT_INTERVAL),
            Ok(Action::Poll(cause)) => {
                self.wait(key, Obstacle::new(&cause, since, 0), now + poll_interval(now - since))
            }
            Err(error) => {
                let failures = previous.map_or(0, |previous| previous.failures) + 1;
                self.retry(key, Obstacle::new(&error.to_string(), since, failures), &error, now);
            }
        }
    }

    fn wait(&mut self, key: Arc<str>, obstacle: Obstacle, until: Instant) {
        self.rechecks.set(key.clone(), until);
        self.remember(key, obstacle);
    }

    fn remember(&mut self, key: Arc<str>, mut obstacle: Obstacle) {
        if self.obstacles.len() >= FULL_CAUSES_MAX {
            obstacle.cause = format!("{:.SHORT_CAUSE_CHARS$}...", obstacle.cause);
        }
        self.obstacles.insert(key, obstacle);
    }

    fn retry(&mut self, key: Arc<str>, obstacle: Obstacle, error: &ControllerError, now: Instant) {
        self.metrics.retries.increment(1);
        self.log_failure(&key, &obstacle, now);

        if error.is_conflict() && obstacle.failures <= EXEMPT_CONFLICTS {
            self.rechecks.set(key.clone(), now + backoff(obstacle.failures));
        } else {
            self.retries.add(key.clone(), obstacle.failures, now);
        }
        self.remember(key, obstacle);
    }

    fn log_failure(&mut self, key: &str, obstacle: &Obstacle, now: Instant) {
        let controller = &*self.name;
        let error = obstacle.cause.as_str();
        if now - obstacle.since < STUCK_AFTER || now < self.next_warning {
            return tracing::debug!(controller, key, error, "a controller has failed; retrying");
        }

        self.next_warning = now + WARNING_INTERVAL;
        let other_failing_keys = self.obstacles.values().filter(|other| other.failures > 0).count();
        tracing::warn!(controller, key, error, other_failing_keys, "a controller keeps failing; retrying");
    }

    pub fn backlog(&self) -> usize {
        self.added.len()
    }

    /// Whether no key is about to run, runs, waits or has failed.
    pub fn is_idle(&self) -> bool {
        self.added.is_empty() && self.running.is_empty() && self.obstacles.is_empty()
    }

    /// Describes a key if it has failed, waited or run for long.
    pub fn stuck(&self, key: &str, now: Instant) -> Option<StuckKey> {
        let obstacle = self.obstacles.get(key);
        let since = obstacle.map(|obstacle| &obstacle.since).or(self.running.get(key))?;
        let duration = now - *since;
        (duration >= STUCK_AFTER).then(|| StuckKey {
            controller: self.name.to_string(),
            key: key.to_owned(),
            cause: obstacle.map_or("is being worked on", |obstacle| &obstacle.cause).to_owned(),
            failures: obstacle.map_or(0, |obstacle| obstacle.failures),
            duration,
        })
    }

    /// Returns the stuck keys, those that fail first.
    pub fn all_stuck(&self, now: Instant) -> impl Iterator<Item = StuckKey> {
        let failing = self
            .obstacles
            .iter()
            .filter(|(_, obstacle)| obstacle.failures > 0)
            .map(|(key, _)| key);

        let waiting = self
            .obstacles
            .iter()
            .filter(|(_, obstacle)| obstacle.failures == 0)
            .map(|(key, _)| key);
        let running = self.running.keys().filter(|key| !self.obstacles.contains_key(*key));
        failing
            .chain(running)
            .chain(waiting)
            .filter_map(move |key| self.stuck(key, now))
    }
}

impl Obstacle {
    fn new(cause: &str, since: Instant, failures: usize) -> Self {
        Obstacle {
            cause: format!("{cause:.CAUSE_CHARS_MAX$}"),
            since,
            failures,
            has_token: false,
        }
    }
}

/// Polling prolongs a long wait by at most a quarter.
fn poll_interval(waited: Duration) -> Duration {
    (waited / 4).clamp(POLL_INTERVAL_MIN, POLL_INTERVAL_MAX)
}
