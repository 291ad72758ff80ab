//! Watchers that follow a whole collection and resume on another server whenever their stream times out or breaks.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use http::Method;
use http_body_util::BodyExt;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::watch;

use super::super::api::{Api, SendOutcome, Status};
use super::super::kinds::{Event, Kind, Metadata};
use super::super::observations::{Observations, parse_list};
use super::super::recorder::Counter;
use super::super::timeline::{Change, WatchLog};

/// A stream that is idle for this long is abandoned, because its server may have died without closing it.
const IDLE_TIMEOUT: Duration = Duration::from_secs(6);
const BACKOFF: Duration = Duration::from_millis(50);
/// The range of `timeoutSeconds`. Shorter watches resume more often.
const TIMEOUT_SECONDS: std::ops::Range<u32> = 3..15;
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
    rng: StdRng,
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
            rng: StdRng::seed_from_u64(seed),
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
                StreamEnd::Closed => self.observations.recorder.increment(Counter::Resumed),
                StreamEnd::Expired => self.relist(server).await,
            }
            server = (server + 1) % self.api.server_count();
        }
    }

    /// Reads one watch stream, starting at the last revision.
    async fn stream(&mut self, server: usize, until: &watch::Receiver<Option<u64>>) -> StreamEnd {
        let seconds = if until.borrow().is_some() {
            TIMEOUT_SECONDS.start
        } else {
            self.rng.random_range(TIMEOUT_SECONDS)
        };

        let path = K::PATH;
        let last = self.last;
        let path =
            format!("{path}?watch=true&allowWatchBookmarks=true&resourceVersion={last}&timeoutSeconds={seconds}");
        let Ok(response) = self.api.open(server, Method::GET, &path, Bytes::new()).await else {
            tokio::time::sleep(BACKOFF).await;
            return StreamEnd::Closed;
        };

        let code = response.status().as_u16();
        if code != 200 {
            tokio::time::sleep(BACKOFF).await;
            return if code == 410 { StreamEnd::Expired } else { StreamEnd::Closed };
        }

        let mut body = response.into_body();
        let mut rest = BytesMut::new();
        while let Ok(Some(Ok(frame))) = tokio::time::timeout(IDLE_TIMEOUT, body.frame()).await {
            let Ok(data) = frame.into_data() else { continue };
            rest.extend_from_slice(&data);
            while let Some(end) = rest.iter().position(|byte| *byte == b'\n') {
                let line = rest.split_to(end + 1);
                if let Some(end_reason) = self.handle_event(&line) {
                    return end_reason;
                }
            }

            if until.borrow().is_some_and(|end| self.last >= end) {
                break;
            }
        }
        StreamEnd::Closed
    }

    /// Handles one event. Returns the reason if the stream should be closed.
    fn handle_event(&mut self, line: &[u8]) -> Option<StreamEnd> {
        let report = |detail: String| {
            self.observations
                .recorder
                .report_violation(format!("{}: {detail}", self.log.source))
        };
        let event: Event<'_> = match serde_json::from_slice(line) {
            Ok(event) => event,
            Err(error) => {
                report(format!("malformed event: {error}"));
                return Some(StreamEnd::Closed);
            }
        };

        let change = match event.kind {
            "ADDED" => Change::Added,
            "MODIFIED" => Change::Modified,
            "DELETED" => Change::Deleted,
            "BOOKMARK" => {
                let revision = revision_of(event.object.get());
                if revision < self.last {
                    report(format!("a bookmark of {revision} after {}", self.last));
                }
                self.advance_to(revision);
                return None;
            }
            _ => {
                let status: Status = serde_json::from_str(event.object.get()).unwrap_or_default();
                return Some(if status.code == 410 {
                    StreamEnd::Expired
                } else {
                    StreamEnd::Closed
                });
            }
        };

        let object: K = match serde_json::from_str(event.object.get()) {
            Ok(object) => object,
            Err(error) => {
                report(format!("an event without an object: {error}"));
                return Some(StreamEnd::Closed);
            }
        };
        let revision = object.metadata().revision();
        if revision <= self.last {
            report(format!("{} at {revision} came after {}", object.metadata().name, self.last));
            return None;
        }

        if object.value().is_some() {
            self.observations.recorder.increment(Counter::Events);
            self.log.revisions.push(revision);
            self.observations.observe(&object, Some(change));
        }
        self.advance_to(revision);
        self.rng.random_ratio(1, EVENTS_PER_BREAK).then_some(StreamEnd::Closed)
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
            Ok(list) => {
                self.last = list.revision;
                self.log.spans.push((list.revision, list.revision));
                self.observations.record_list(list);
            }
            Err(error) => self
                .observations
                .recorder
                .report_violation(format!("malformed list: {error:#}")),
        }
    }
}

fn revision_of(object: &str) -> u64 {
    #[derive(serde::Deserialize)]
    struct Bookmark {
        metadata: Metadata,
    }
    serde_json::from_str::<Bookmark>(object).map_or(0, |bookmark| bookmark.metadata.revision())
}
