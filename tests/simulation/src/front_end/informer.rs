//! A client whose watches have selectors. They begin with initial events, or at a recent revision, as after a list on
//! another front-end. Some are ended as if their resource had gone, and must then deliver what is left.

use std::sync::Arc;

use kuorum_cache::Object;
use kuorum_cache::watch::{Chunk, ChunkLimits, Filter, Scope, WatchError, WatchStart, Watcher};
use tokio::time::timeout_at;

use super::FrontEnd;
use super::clients::KEYS;
use super::watcher::{Lines, parse};
use crate::observations::REGISTERS;
use crate::report::{self, Check};
use crate::streams::{COLOR, Selector, Stream, color};

/// One watch in progress.
struct Informer<'a> {
    front_end: &'a FrontEnd,
    watch: Watcher,
    stream: Stream,
    /// Until the initial events have ended, the oldest revision that they may have.
    awaited_state: Option<u64>,
}

impl FrontEnd {
    pub async fn inform(self) {
        loop {
            if let Some(informer) = Informer::start(&self).await {
                informer.run().await;
            }
            self.pause().await;
        }
    }
}

impl<'a> Informer<'a> {
    async fn start(front_end: &'a FrontEnd) -> Option<Self> {
        let FrontEnd { cache, registers, name, .. } = front_end;
        let selector = Selector {
            name: rand::random_ratio(1, 4).then(|| KEYS[rand::random_range(0..KEYS.len())]),
            color: rand::random_ratio(2, 3).then(|| color(rand::random())),
        };
        let scope = Scope { name: selector.name.map(str::to_owned), ..Scope::default() };

        let has_initial_events = rand::random();
        let revision = match (has_initial_events, rand::random()) {
            (true, true) => cache.fence(front_end.deadline()).await.ok()?,
            (true, false) | (false, true) => cache.revision(),
            (false, false) => cache.revision().saturating_sub(rand::random_range(0..20)).max(1),
        };
        let start = if has_initial_events {
            WatchStart::State
        } else {
            WatchStart::After(revision)
        };
        let watch = registers
            .watch(start, scope, selector.color.map(filter), front_end.deadline())
            .await
            .ok()?;

        let stream = Stream {
            source: format!("a watch on {name} at {:?}", report::now()),
            selector,
            has_initial_events,
            start: revision,
            covered: revision,
            events: Vec::new(),
        };
        Some(Informer {
            front_end,
            watch,
            stream,
            awaited_state: has_initial_events.then_some(revision),
        })
    }

    async fn run(mut self) {
        let mut end = self.read().await;
        if end.is_none() && rand::random_ratio(1, 3) {
            // Events pile up during the pause, and more follow the end.
            self.front_end.pause().await;
            let last = self.front_end.cache.revision();
            self.front_end.cache.finish_watches(REGISTERS);
            self.front_end.pause().await;

            end = self.read().await;
            if end == Some(WatchError::Finished) {
                report::event("watch, finished", last);
                self.stream.covered = self.stream.covered.max(last);
            }
        }

        if let Some(WatchError::Store(error)) = end {
            report::event("watch, failed", error);
        }
        if self.awaited_state.is_none() {
            self.front_end.world.observations.lock().streams.push(self.stream);
        }
    }

    /// Reads for a while, in small chunks. Returns the end of the watch, if it has come.
    async fn read(&mut self) -> Option<WatchError> {
        let until = self.front_end.deadline();
        let limits = ChunkLimits { events: rand::random_range(1..=4), ..ChunkLimits::default() };
        while let Ok(chunk) = timeout_at(until, self.watch.chunk(&Lines, limits)).await {
            match chunk {
                Ok(chunk) => self.receive(&chunk),
                Err(end) => return Some(end),
            }
            if rand::random_ratio(1, 4) {
                self.front_end.pause().await;
            }
        }

        if let Some(bookmark) = self.watch.synced_revision() {
            self.stream.covered = self.stream.covered.max(bookmark);
        }
        None
    }

    fn receive(&mut self, chunk: &Chunk) {
        self.stream.events.extend(parse(&chunk.bytes));
        self.stream.covered = self.stream.covered.max(chunk.revision);

        if let Some(revision) = chunk.initial_end
            && let Some(oldest) = self.awaited_state.take()
        {
            report::event("watch, initial events", revision);
            if revision < oldest {
                let message = format!("{} has the state of {revision}, not of {oldest}", self.stream.source);
                report::violation(Check::WatchContents, message);
            }
            self.stream.start = revision;
            self.stream.covered = revision;
        }
    }
}

/// Selects a color, with or without the index of labels.
fn filter(color: &'static str) -> Filter {
    Filter {
        accepts: Arc::new(move |object: &Object| object.labels().get(COLOR) == Some(color)),
        reads_bodies: false,
        required_label: rand::random_bool(0.5).then(|| Box::new((COLOR.to_owned(), color.to_owned()))),
    }
}
