//! The handle through which watches, controllers and workers share a [`Schedule`].

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use kuorum_apiserver_overload::cpu_isolation::checkpoint;
use kuorum_apiserver_state::app::work_queues::{QueueStatus, StuckKey};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use super::metrics::Metrics;
use super::resync::{BACKLOG_MAX, Resync, ResyncStep};
use super::schedule::{Outcome, Schedule};

/// A controller's work queue. It takes keys only while the controller runs.
#[derive(Clone)]
pub struct Queue(Arc<Shared>);

struct Shared {
    name: Arc<str>,
    /// `None` while the queue is closed.
    schedule: Mutex<Option<Schedule>>,
    resync: Mutex<Resync>,
    needs_resync: AtomicBool,
    changed: Notify,
}

/// Keeps a queue open until it is dropped.
pub struct OpenGuard<'a>(&'a Queue);

impl Drop for OpenGuard<'_> {
    fn drop(&mut self) {
        let Queue(shared) = self.0;
        *shared.schedule.lock() = None;
    }
}

impl Queue {
    /// `name` identifies the controller in metrics, in logs and on the status page.
    pub fn new(name: &str) -> Self {
        // A front-end that has never led has the series too, so that alerts need not allow for their absence.
        drop(Metrics::new(name));

        Queue(Arc::new(Shared {
            name: name.into(),
            schedule: Mutex::default(),
            resync: Mutex::default(),
            needs_resync: AtomicBool::new(false),
            changed: Notify::new(),
        }))
    }

    /// Has `key` reconciled, without waiting for the end of its back-off.
    pub fn add(&self, key: &str) {
        self.with_schedule(|schedule, now| schedule.add(key, now));
        self.0.changed.notify_one();
    }

    /// Like [`Queue::add`], for a key that has not changed. One that is stuck keeps its back-off.
    pub fn add_unless_stuck(&self, key: &str) {
        if !self.is_stuck(key) {
            self.add(key);
        }
    }

    /// Adds the keys that wait for something.
    pub fn add_waiting(&self) {
        self.with_schedule(Schedule::add_waiting);
        self.0.changed.notify_one();
    }

    /// Returns how many keys are about to run.
    pub fn backlog(&self) -> usize {
        self.0.schedule.lock().as_ref().map_or(0, Schedule::backlog)
    }

    /// Whether no key is about to run, runs, waits or has failed.
    pub fn is_idle(&self) -> bool {
        self.0.schedule.lock().as_ref().is_none_or(Schedule::is_idle)
    }

    /// Whether a key has failed, waited or run for several seconds.
    pub fn is_stuck(&self, key: &str) -> bool {
        self.with_schedule(|schedule, now| schedule.stuck(key, now)).flatten().is_some()
    }

    pub fn is_open(&self) -> bool {
        self.0.schedule.lock().is_some()
    }

    /// Starts to take keys. Earlier changes were dropped, so a resync follows.
    pub fn open(&self) -> OpenGuard<'_> {
        *self.0.schedule.lock() = Some(Schedule::new(self.0.name.clone(), Instant::now()));
        self.0.resync.lock().abandon();
        self.request_resync();
        OpenGuard(self)
    }

    pub fn on_resync(&self, step: ResyncStep) {
        self.0.resync.lock().add_source(step);
    }

    /// Adds the keys of all watched objects.
    pub fn request_resync(&self) {
        self.0.needs_resync.store(true, Ordering::Release);
        self.0.changed.notify_one();
    }

    /// Waits for a key and a free worker. No key is lost if the future is dropped.
    pub async fn next(&self) -> Arc<str> {
        loop {
            let has_resynced = self.advance_resync();
            if has_resynced {
                checkpoint().await;
            }
            if let Some(key) = self.with_schedule(Schedule::start).flatten() {
                return key;
            }
            if has_resynced {
                continue;
            }

            let changed = self.0.changed.notified();
            match self.with_schedule(Schedule::pause).flatten() {
                Some(due) => timeout_at(due, changed).await.unwrap_or(()),
                None => changed.await,
            }
        }
    }

    /// Takes a step of a resync, if one is due. A request during a resync waits for its end, so that requests cannot
    /// keep it from reaching the last objects.
    fn advance_resync(&self) -> bool {
        let mut resync = self.0.resync.lock();
        if resync.is_finished() && self.0.needs_resync.swap(false, Ordering::AcqRel) {
            resync.begin();
        } else if resync.is_finished() || self.backlog() >= BACKLOG_MAX {
            return false;
        }

        resync.step(self);
        true
    }

    /// Records the outcome for a key from [`Queue::next`].
    pub fn finish(&self, key: Arc<str>, outcome: Outcome) {
        self.with_schedule(|schedule, now| schedule.finish(key, outcome, now));
    }

    pub(super) fn status(&self) -> Weak<dyn QueueStatus> {
        Arc::<Shared>::downgrade(&self.0)
    }

    fn with_schedule<T>(&self, action: impl FnOnce(&mut Schedule, Instant) -> T) -> Option<T> {
        self.0.schedule.lock().as_mut().map(|schedule| action(schedule, Instant::now()))
    }
}

impl QueueStatus for Shared {
    fn stuck_keys(&self, limit: usize) -> Vec<StuckKey> {
        let schedule = self.schedule.lock();
        schedule
            .iter()
            .flat_map(|schedule| schedule.all_stuck(Instant::now()))
            .take(limit)
            .collect()
    }
}
