//! What all parts of the load share: the time, the newest revision that anybody was told, counts, and findings.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::api::Reply;

/// Findings are told as they come, up to this number: one broken promise often breaks many.
const TOLD_MAX: usize = 20;

const PROGRESS_INTERVAL: Duration = Duration::from_secs(20);

/// Things that are counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Count {
    /// Requests whose answer was checked
    Checked,
    /// Lists that were compared with their revision
    Lists,
    /// Watch events that were checked
    Events,
    /// Watches that went on at another server
    Resumed,
    /// Watches and lists that were told 410
    Expired,
    /// Requests without an answer, or with one that says so
    Unknown,
    /// Requests that the server says it has not tried (429, 503)
    Refused,
    /// Requests that met nobody
    NotSent,
    /// Histories of objects whose search was given up
    Undecided,
    /// Requests through the balancer that an orderly restart has left without an answer
    CutOff,
}

/// Shared by everything that loads a cluster and checks it.
pub struct Record {
    began: Instant,
    newest: AtomicU64,
    counts: Mutex<BTreeMap<Count, u64>>,
    findings: Mutex<Vec<String>>,
    /// A leader's death, until a write that was sent behind it is acknowledged.
    death: Mutex<Option<u64>>,
    pauses: Mutex<Vec<Duration>>,
    /// Between two requests of a worker.
    think_us: AtomicU64,
    /// What happened to the cluster, by kind.
    faults: Mutex<BTreeMap<&'static str, u64>>,
    /// Since when only orderly restarts have been under way: the balancer's clients must not see them.
    orderly: Mutex<Option<u64>>,
    /// When people were told last how much was checked.
    progress: Mutex<Instant>,
}

impl Default for Record {
    fn default() -> Self {
        Self {
            began: Instant::now(),
            newest: AtomicU64::new(0),
            counts: Mutex::default(),
            findings: Mutex::default(),
            death: Mutex::default(),
            pauses: Mutex::default(),
            think_us: AtomicU64::new(0),
            faults: Mutex::default(),
            orderly: Mutex::default(),
            progress: Mutex::new(Instant::now()),
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Record {
    /// Nanoseconds since the beginning.
    pub fn now(&self) -> u64 {
        self.began.elapsed().as_nanos() as u64
    }

    /// The greatest revision that any writer was given.
    pub fn newest(&self) -> u64 {
        self.newest.load(Ordering::SeqCst)
    }

    /// A write that was sent at `called`, when `floor` was the newest revision, was acknowledged at `revision`.
    pub fn acknowledged(&self, what: &str, revision: u64, floor: u64, called: u64) {
        if revision <= floor {
            self.find(format!("{what} was written at {revision}, after {floor} had been acknowledged"));
        }
        self.newest.fetch_max(revision, Ordering::SeqCst);
        let mut death = lock(&self.death);
        if let Some(died) = death.take_if(|died| *died <= called) {
            lock(&self.pauses).push(Duration::from_nanos(self.now() - died));
        }
    }

    /// A leader was killed just now.
    pub fn leader_died(&self) {
        *lock(&self.death) = Some(self.now());
    }

    /// Whether no write that was sent behind the last leader's death has been acknowledged yet.
    pub fn is_without_writes(&self) -> bool {
        lock(&self.death).is_some()
    }

    /// For each leader that was killed, how long it took until a write that was sent afterwards was acknowledged.
    pub fn pauses(&self) -> Vec<Duration> {
        lock(&self.pauses).clone()
    }

    /// One more.
    pub fn count(&self, what: Count) {
        self.add(what, 1);
    }

    /// Some more.
    pub fn add(&self, what: Count, number: u64) {
        *lock(&self.counts).entry(what).or_default() += number;
    }

    /// How many there were.
    pub fn counted(&self, what: Count) -> u64 {
        lock(&self.counts).get(&what).copied().unwrap_or_default()
    }

    /// A broken promise.
    pub fn find(&self, finding: String) {
        let mut findings = lock(&self.findings);
        if findings.len() < TOLD_MAX {
            println!("{:7.1} s  VIOLATION: {finding}", self.began.elapsed().as_secs_f64());
        }
        findings.push(finding);
    }

    /// All broken promises.
    pub fn findings(&self) -> Vec<String> {
        lock(&self.findings).clone()
    }

    /// How much was checked, for people who wait; now and then.
    pub fn tell_progress(&self) {
        let mut told = lock(&self.progress);
        if told.elapsed() > PROGRESS_INTERVAL {
            *told = Instant::now();
            let (operations, events) = (self.counted(Count::Checked), self.counted(Count::Events));
            self.tell(format!("{operations} operations and {events} watch events checked"));
        }
    }

    /// A line for people, with its time.
    pub fn tell(&self, line: impl AsRef<str>) {
        println!("{:7.1} s  {}", self.began.elapsed().as_secs_f64(), line.as_ref());
    }

    /// A fault has begun.
    pub fn happened(&self, kind: &'static str) {
        *lock(&self.faults).entry(kind).or_default() += 1;
    }

    /// How often each kind of fault has happened.
    pub fn faults(&self) -> BTreeMap<&'static str, u64> {
        lock(&self.faults).clone()
    }

    /// From now on nothing but orderly restarts happens, or no longer.
    pub fn set_orderly(&self, orderly: bool) {
        *lock(&self.orderly) = orderly.then(|| self.now());
    }

    /// The balancer (way 0) or a front-end has given this answer to a request that was sent at `called`. Through the
    /// balancer, an orderly restart is not to be seen.
    pub fn answered(&self, way: usize, called: u64, reply: &Reply) {
        if way != 0 || lock(&self.orderly).is_none_or(|since| called < since) {
            return;
        }
        match reply {
            Reply::Answer(answer) if answer.code < 500 => {}
            Reply::Answer(answer) => {
                let (code, message) = (answer.code, answer.status().message);
                self.find(format!("a client of the balancer got {code} during an orderly restart: {message}"));
            }
            Reply::NotSent | Reply::Lost(_) => self.count(Count::CutOff),
        }
    }

    /// How long a worker waits between two requests.
    pub fn think(&self) -> Duration {
        Duration::from_micros(self.think_us.load(Ordering::Relaxed))
    }

    /// Changes the load.
    pub fn set_think(&self, time: Duration) {
        self.think_us.store(time.as_micros() as u64, Ordering::Relaxed);
    }
}
