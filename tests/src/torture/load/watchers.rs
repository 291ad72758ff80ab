//! Watchers that follow a whole collection and resume on another server whenever their stream times out or breaks.
//! Informers often start over with initial events instead.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use http::Method;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::watch;

use super::super::api::{Api, SendOutcome};
use super::super::kinds::Kind;
use super::super::observations::{Observations, items, parse_list};
use super::super::recorder::Counter;
use super::super::timeline::{Change, ListResult, WatchLog};
use super::stream::{EventStream, INITIAL_EVENTS, InitialEvents, Refusal, WatchEvent};

/// The range of `timeoutSeconds`. Shorter watches resume more often.
const TIMEOUT_SECONDS: std::ops::Range<u32> = 3..15;
/// An informer's `timeoutSeconds`. It is short, because the other watchers test all but its starts.
const INFORMER_SECONDS: u32 = 1;
/// A watcher drops its stream after one event in this many, wherever that is in a transaction.
const EVENTS_PER_BREAK: u32 = 200;
/// The time that a watcher has to catch up at the end of the run.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(30);

/// Watches a collection until it reaches the final revision, which `until` provides at the end of the run.
pub struct Watcher<K: Kind> {
    api: Api,
    observations: Arc<Observations<K>>,
    log: WatchLog,
    last: u64,
    starts: &'static [Start],
    rng: StdRng,
}

/// How a stream starts.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Start {
    /// With the events after the watcher's last revision.
    Resume,
    /// With initial events that are not older than that revision.
    NotOlder,
    /// With initial events that have every acknowledged write.
    Fresh,
}

/// The reason why a watch stream ended.
enum StreamEnd {
    /// The watch can resume from the last revision.
    Closed,
    /// The revision has been compacted, so the watcher must relist.
    Expired,
}

impl<K: Kind> Watcher<K> {
    /// Creates a watcher that starts after revision `from`.
    pub fn new(api: Api, observations: Arc<Observations<K>>, name: String, from: u64, seed: u64) -> Self {
        let log = WatchLog {
            source: name,
            revisions: Vec::new(),
            spans: vec![(from, from)],
        };
        Self {
            api,
            observations,
            log,
            last: from,
            starts: &[Start::Resume],
            rng: StdRng::seed_from_u64(seed),
        }
    }

    /// Makes the watcher start over with initial events at times. It then skips changes, which others must observe.
    pub fn into_informer(self) -> Self {
        Self {
            starts: &[Start::Resume, Start::NotOlder, Start::Fresh],
            ..self
        }
    }

    /// Runs the watcher and returns its observations.
    pub async fn run(mut self, until: watch::Receiver<Option<u64>>) -> WatchLog {
        let mut server = self.rng.random_range(0..self.api.server_count());
        let mut ending: Option<Instant> = None;
        loop {
            let final_revision = *until.borrow();
            if let Some(end) = final_revision {
                let since = *ending.get_or_insert_with(Instant::now);
                if self.last >= end {
                    return self.log;
                }

                if since.elapsed() > CATCH_UP_TIMEOUT {
                    let name = &self.log.source;
                    let last = self.last;
                    self.observations
                        .recorder
                        .report_violation(format!("{name} is stuck at {last}, and {end} was acknowledged"));
                    return self.log;
                }
            }

            match self.stream(server, &until).await {
                Ok(StreamEnd::Closed) => self.observations.recorder.increment(Counter::Resumed),
                Ok(StreamEnd::Expired) => self.relist(server).await,
                Err(violation) => self.report(&format!("{violation:#}")),
            }
            server = (server + 1) % self.api.server_count();
        }
    }

    fn report(&self, violation: &str) {
        let name = &self.log.source;
        self.observations.recorder.report_violation(format!("{name}: {violation}"));
    }

    /// Reads one watch stream. Fails for a violation after which the stream is of no use.
    async fn stream(&mut self, server: usize, until: &watch::Receiver<Option<u64>>) -> Result<StreamEnd> {
        let start = self.starts[self.rng.random_range(0..self.starts.len())];
        let seconds = if self.starts.contains(&Start::Fresh) {
            INFORMER_SECONDS
        } else if until.borrow().is_some() {
            TIMEOUT_SECONDS.start
        } else {
            self.rng.random_range(TIMEOUT_SECONDS)
        };

        let last = self.last;
        let (query, floor) = match start {
            Start::Resume => (format!("resourceVersion={last}"), last),
            Start::NotOlder => (format!("{INITIAL_EVENTS}&resourceVersion={last}"), last),
            Start::Fresh => (INITIAL_EVENTS.to_owned(), last.max(self.observations.recorder.newest_revision())),
        };
        let path = format!("{}?{query}&timeoutSeconds={seconds}", K::PATH);
        let mut stream = match EventStream::open(&self.api, server, &path).await {
            Ok(stream) => stream,
            Err(Refusal::Status(410)) => return Ok(StreamEnd::Expired),
            Err(_) => return Ok(StreamEnd::Closed),
        };

        if start != Start::Resume {
            match stream.initial_events().await? {
                Some(initial) => self.start_over(initial, floor)?,
                None => return Ok(StreamEnd::Closed),
            }
        }
        self.follow(stream, until).await
    }

    /// Continues from initial events, which must be the state at their bookmark, and not older than `floor`.
    fn start_over(&mut self, InitialEvents { revision, objects }: InitialEvents<K>, floor: u64) -> Result<()> {
        ensure!(revision >= floor, "the initial events are of revision {revision}, and {floor} had been seen");
        self.observations.recorder.increment(Counter::InitialEvents);
        let source = format!("the initial events of {}", self.log.source);
        self.continue_from(ListResult { source, revision, items: items(&objects) });
        Ok(())
    }

    async fn follow(&mut self, mut stream: EventStream, until: &watch::Receiver<Option<u64>>) -> Result<StreamEnd> {
        while until.borrow().is_none_or(|end| self.last < end) {
            match stream.next::<K>().await? {
                Some(WatchEvent::Changed(change, object)) => {
                    self.observe(change, &object);
                    if self.rng.random_ratio(1, EVENTS_PER_BREAK) {
                        break;
                    }
                }
                Some(WatchEvent::Bookmark { revision, .. }) => {
                    if revision < self.last {
                        self.report(&format!("a bookmark of {revision} after {}", self.last));
                    }
                    self.advance_to(revision);
                }
                Some(WatchEvent::Failed(410)) => return Ok(StreamEnd::Expired),
                Some(WatchEvent::Failed(_)) | None => break,
            }
        }
        Ok(StreamEnd::Closed)
    }

    fn observe(&mut self, change: Change, object: &K) {
        let revision = object.metadata().revision();
        if revision <= self.last {
            return self.report(&format!("{} at {revision} came after {}", object.metadata().name, self.last));
        }

        if object.value().is_some() {
            self.observations.recorder.increment(Counter::Events);
            self.log.revisions.push(revision);
            self.observations.observe(object, Some(change));
        }
        self.advance_to(revision);
    }

    fn advance_to(&mut self, revision: u64) {
        self.last = self.last.max(revision);
        if let Some((_, end)) = self.log.spans.last_mut() {
            *end = self.last;
        }
    }

    /// Relists after 410 Gone and continues from the list's revision.
    async fn relist(&mut self, server: usize) {
        self.observations.recorder.increment(Counter::Expired);
        let SendOutcome::Response(response) = self.api.send(server, Method::GET, K::PATH, "").await else {
            return;
        };
        if response.code != 200 {
            return;
        }

        match parse_list::<K>(&format!("the list of {} after a 410", self.log.source), &response) {
            Ok(list) => self.continue_from(list),
            Err(error) => self.report(&format!("malformed list: {error:#}")),
        }
    }

    fn continue_from(&mut self, list: ListResult<K::Value>) {
        self.last = list.revision;
        self.log.spans.push((list.revision, list.revision));
        self.observations.record_list(list);
    }
}
