//! Follows a collection across timeouts and failures. Upstream: client-go's `Reflector`, with streaming lists.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use tokio::time::sleep;

use super::failure::Failure;
use super::phase::{Count, Operation};
use super::rest::Rest;
use super::statistics::Outage;
use crate::load::events::{Event, Events, INITIAL_EVENTS, watch_path};

/// A watch asks for a timeout between this and twice as much.
const TIMEOUT_SECONDS: u64 = 300;
const BACKOFF_MIN: Duration = Duration::from_millis(800);
const BACKOFF_MAX: Duration = Duration::from_secs(30);
const BACKOFF_RESET: Duration = Duration::from_secs(120);

pub enum Update {
    /// A list has replaced all objects.
    Listed,
    /// The object of this name has changed.
    Changed(String),
}

pub struct Reflector {
    rest: Rest,
    collection: String,
    /// The last resourceVersion, which is empty before the first list and when the server does not have it.
    pub version: String,
    needs_list: bool,
    watch: Option<Watch>,
    timeout_seconds: u64,
    has_watched: bool,
    backoff: Backoff,
    outage: Option<Outage>,
}

impl Reflector {
    /// Follows `collection`, which may have a query, from `version` or else from a list.
    pub fn new(rest: &Rest, collection: &str, version: Option<u64>) -> Self {
        Reflector {
            rest: rest.clone(),
            collection: collection.to_owned(),
            version: version.map(|version| version.to_string()).unwrap_or_default(),
            needs_list: version.is_none(),
            watch: None,
            timeout_seconds: TIMEOUT_SECONDS,
            has_watched: false,
            backoff: Backoff::new(),
            outage: None,
        }
    }

    /// Upstream: `MinWatchTimeout`.
    pub fn with_timeout(self, timeout_seconds: u64) -> Self {
        Reflector { timeout_seconds, ..self }
    }

    /// Discards all updates.
    pub async fn run(mut self) {
        loop {
            self.next().await;
        }
    }

    /// Waits for the next update. The rare steps are boxed, so that an idle watch is small.
    pub async fn next(&mut self) -> Update {
        loop {
            if self.needs_list {
                Box::pin(self.sync()).await;
                return Update::Listed;
            }
            let Some(watch) = &mut self.watch else {
                Box::pin(self.resume()).await;
                continue;
            };

            match watch.next(&self.rest).await {
                Ok(Some(event)) => {
                    self.version = event.metadata.resource_version;
                    if !event.is_bookmark {
                        return Update::Changed(event.metadata.name);
                    }
                }
                Ok(None) if watch.has_timed_out() => self.watch = None,
                Ok(None) => self.interrupt(),
                Err(error) => Box::pin(self.recover(error)).await,
            }
        }
    }

    async fn resume(&mut self) {
        match self.open(format!("resourceVersion={}", self.version)).await {
            Ok(watch) => (self.watch, self.outage) = (Some(watch), None),
            Err(error) => self.recover(error).await,
        }
    }

    async fn recover(&mut self, error: anyhow::Error) {
        let failure = self.fail(&error);
        if failure.ends_watch() {
            return;
        }

        if !failure.is_retriable() {
            self.needs_list = true;
            self.rest.transport.add(Count::Relists, 1);
        }
        sleep(self.backoff.step()).await;
    }

    /// Tries a streaming list, and a plain one if that fails. Upstream: `ListAndWatch` and `watchList`.
    async fn sync(&mut self) {
        while self.needs_list {
            let Err(error) = self.stream_list().await else { continue };
            match self.fail(&error) {
                failure if failure.ends_watch() => {}
                failure if failure.is_retriable() => sleep(self.backoff.step()).await,
                failure if failure.is_version_unavailable() => self.version.clear(),
                _ => {
                    if let Err(error) = self.list().await {
                        self.fail(&error);
                        sleep(self.backoff.step()).await;
                    }
                }
            }
        }
    }

    /// Clears `needs_list`, unless the watch ends during its initial events.
    async fn stream_list(&mut self) -> Result<()> {
        let mut watch = self.open(format!("{INITIAL_EVENTS}&resourceVersion={}", self.version)).await?;
        while let Some(event) = watch.next(&self.rest).await? {
            if event.is_bookmark {
                self.version = event.metadata.resource_version;
                self.needs_list = false;
                self.watch = Some(Watch { empty_since: Some(Instant::now()), ..watch });
                self.outage = None;
                break;
            }
        }
        Ok(())
    }

    async fn list(&mut self) -> Result<()> {
        let rest = &self.rest;
        let collection = &self.collection;
        let mut list = match self.version.as_str() {
            "" => rest.list_in_pages(collection, "0").await,
            version => rest.list(collection, version).await,
        };
        if list.as_ref().is_err_and(|error| Failure::of(error).is_version_unavailable()) {
            list = rest.list_in_pages(collection, "").await;
        }

        self.version = list?.metadata.resource_version;
        self.needs_list = false;
        Ok(())
    }

    async fn open(&mut self, start: String) -> Result<Watch> {
        // The first watch has only a part of its time left, as in a cluster that has been running for long, so that
        // watches are reopened at their usual rate from the start.
        let least = self.timeout_seconds;
        let seconds = rand::random_range(if self.has_watched { least..2 * least } else { 5..3 * least / 2 });
        self.has_watched = true;

        let began = Instant::now();
        let events = self.rest.watch(&watch_path(&self.collection, &start, seconds)).await?;
        Ok(Watch {
            events,
            deadline: began + Duration::from_secs(seconds),
            empty_since: Some(began),
        })
    }

    fn fail(&mut self, error: &anyhow::Error) -> Failure {
        self.interrupt();
        self.rest
            .transport
            .statistics
            .record(Operation::WatchOutage, Instant::now(), Err(error));
        Failure::of(error)
    }

    fn interrupt(&mut self) {
        self.watch = None;
        self.outage.get_or_insert_with(|| self.rest.transport.statistics.begin_outage());
    }
}

struct Watch {
    events: Events,
    deadline: Instant,
    /// When the watch began, until its first event.
    empty_since: Option<Instant>,
}

impl Watch {
    /// Upstream: `StreamWatcher` and `handleAnyWatch`.
    async fn next(&mut self, rest: &Rest) -> Result<Option<Event>> {
        match self.events.next().await {
            Ok(Some(event)) => {
                self.empty_since = None;
                Ok(Some(event))
            }
            Err(error) if !Failure::of(&error).ends_watch() => {
                rest.count_status(&error);
                Err(error)
            }
            _ => {
                ensure!(self.empty_since.is_none_or(|since| since.elapsed().as_secs() >= 1), "very short watch");
                Ok(None)
            }
        }
    }

    fn has_timed_out(&self) -> bool {
        Instant::now() >= self.deadline
    }
}

/// Upstream: `Backoff.DelayWithReset`. Only time resets it, not success.
struct Backoff {
    delay: Duration,
    reset: Option<Instant>,
}

impl Backoff {
    fn new() -> Self {
        Backoff { delay: BACKOFF_MIN, reset: None }
    }

    fn step(&mut self) -> Duration {
        if self.reset.is_none_or(|reset| reset.elapsed() > BACKOFF_RESET) {
            *self = Backoff { delay: BACKOFF_MIN, reset: Some(Instant::now()) };
        }
        let delay = self.delay.mul_f64(rand::random_range(1.0..2.0));
        self.delay = BACKOFF_MAX.min(2 * self.delay);
        delay
    }
}
