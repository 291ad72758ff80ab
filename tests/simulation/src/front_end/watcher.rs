//! A client that lists and then watches the registers, as an informer does. It often ends its watch, after any event,
//! and resumes from its last revision or an earlier one.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use kuorum_cache::watch::{ChunkLimits, EventType, Format, Scope, WatchError, WatchStart};
use kuorum_cache::{Object, watch};
use kuorum_checker::timeline::{Change, WatchLog};

use super::FrontEnd;
use crate::observations::decode;
use crate::report;
use crate::streams::Event;

#[derive(Clone)]
pub struct Watcher {
    pub front_end: FrontEnd,
    /// The revision up to which the client has received all events.
    pub position: Arc<AtomicU64>,
}

impl Watcher {
    pub fn position(&self) -> u64 {
        self.position.load(Ordering::Relaxed)
    }

    pub async fn run(self) {
        if self.position() == 0 {
            self.list().await;
        }

        loop {
            let back = if rand::random_ratio(1, 4) { rand::random_range(0..20) } else { 0 };
            let after = self.position().saturating_sub(back).max(1);
            match self
                .front_end
                .registers
                .watch(WatchStart::After(after), Scope::default(), None, self.front_end.deadline())
                .await
            {
                Ok(watch) => self.follow(watch, after).await,
                Err(WatchError::Expired { .. }) => self.expired().await,
                Err(_) => {}
            }
            self.front_end.pause().await;
        }
    }

    async fn expired(&self) {
        report::event("watch, expired", self.position());
        self.list().await;
    }

    async fn list(&self) {
        let Ok(snapshot) = self.front_end.registers.view().map(|view| view.snapshot()) else {
            return;
        };
        if self.front_end.observe_list(&snapshot).await {
            self.position.store(snapshot.revision(), Ordering::Relaxed);
        }
    }

    async fn follow(&self, mut watch: watch::Watcher, after: u64) {
        let observations = &self.front_end.world.observations;
        let source = format!("a watch on {} at {:?}", self.front_end.name, report::now());
        let index = observations.lock().watches.len();
        observations
            .lock()
            .watches
            .push(WatchLog { source, revisions: Vec::new(), spans: vec![(after, after)] });

        let cover = |revision: u64| {
            observations.lock().watches[index].spans[0].1 = revision;
            self.position.store(revision, Ordering::Relaxed);
        };

        let until = self.front_end.deadline();
        while let Ok(chunk) = tokio::time::timeout_at(until, watch.chunk(&Lines, ChunkLimits::default())).await {
            let chunk = match chunk {
                Ok(chunk) => chunk,
                Err(WatchError::Finished | WatchError::Closed) => return,
                Err(_) => return self.expired().await,
            };
            for Event { change, revision, name, value } in parse(&chunk.bytes) {
                observations.lock().observe(revision, &name, value, Some(change));
                observations.lock().watches[index].revisions.push(revision);
                report::event("watch, event", format_args!("{change:?} {name} at {revision}"));

                if rand::random_ratio(1, 30) {
                    return cover(revision);
                }
            }
            cover(chunk.revision.max(after));
        }

        // A bookmark promises that no earlier event is missing.
        if let Some(bookmark) = watch.synced_revision() {
            cover(bookmark.max(after));
        }
    }
}

/// Decodes what [`Lines`] has encoded.
pub fn parse(lines: &[u8]) -> impl Iterator<Item = Event> {
    lines.split_inclusive(|byte| *byte == b'\n').map(|line| {
        let (kind, revision, name, value): (String, u64, String, _) =
            serde_json::from_slice(line).expect("a line is as `Lines` wrote it");
        let change = match kind.as_str() {
            "ADDED" => Change::Added,
            "MODIFIED" => Change::Modified,
            _ => Change::Deleted,
        };
        Event { change, revision, name, value }
    })
}

/// Encodes an event as a JSON array of its type, revision, name and value.
pub struct Lines;

impl Format for Lines {
    fn id(&self) -> u64 {
        1
    }

    fn line(&self, kind: EventType, object: &Object, out: &mut Vec<u8>) {
        let event = (kind.as_str(), object.revision(), object.name(), decode(&object.json()));
        serde_json::to_writer(&mut *out, &event).expect("a vector accepts every write");
        out.push(b'\n');
    }
}
