//! Tracks what the caches hold: the history, the revision, and fingerprints of the latest events. Every request carries
//! this position, so that a member with another past refuses it.

use std::collections::VecDeque;

use kuorum_proto::v1::{self, Fingerprint, HistoryIdentity};
use parking_lot::Mutex;

/// How many events have a fingerprint. One is too few, because two pasts can share an event, such as a lease renewal.
const FINGERPRINTS_MAX: usize = 32;

/// Written by the session, and read by all requests. Empty before the first load.
#[derive(Default)]
pub(crate) struct Position(Mutex<Option<Loaded>>);

struct Loaded {
    history: HistoryIdentity,
    revision: u64,
    fingerprints: VecDeque<Fingerprint>,
}

impl Position {
    pub fn history(&self) -> Option<HistoryIdentity> {
        self.0.lock().as_ref().map(|loaded| loaded.history)
    }

    pub fn revision(&self) -> u64 {
        self.0.lock().as_ref().map_or(0, |loaded| loaded.revision)
    }

    /// Returns whether `other` is known to be another history than that of the caches.
    pub fn conflicts_with(&self, other: Option<HistoryIdentity>) -> bool {
        self.history().zip(other).is_some_and(|(own, other)| own.conflicts_with(&other))
    }

    /// Returns the position for the first message of a stream, which the member checks against its events.
    pub fn with_fingerprints(&self) -> Option<v1::Position> {
        self.0.lock().as_ref().map(|loaded| v1::Position {
            history: Some(loaded.history),
            revision: loaded.revision,
            fingerprints: loaded.fingerprints.iter().copied().collect(),
        })
    }

    /// Returns a position that only names the history, and costs the member nothing to check.
    pub fn history_only(&self) -> Option<v1::Position> {
        self.history().map(start_of)
    }

    /// Starts over after a load. `newest` is the key that was written last.
    pub fn reset(&self, history: HistoryIdentity, revision: u64, newest: Option<&v1::KeyValue>) {
        let fingerprints = newest
            .iter()
            .map(|kv| Fingerprint::new(kv.mod_revision, &kv.key, &kv.value))
            .collect();

        // A load from a member that reports no id must not erase the id that is known.
        let mut loaded = self.0.lock();
        let history = match loaded.as_ref() {
            Some(known) if known.history.id != 0 && !known.history.conflicts_with(&history) => known.history,
            _ => history,
        };
        *loaded = Some(Loaded { history, revision, fingerprints });
    }

    /// Adopts the identity that the session's member reports, if the history had no id so far.
    pub fn identify(&self, history: HistoryIdentity) {
        if let Some(loaded) = self.0.lock().as_mut().filter(|loaded| loaded.history.id == 0) {
            loaded.history = history;
        }
    }

    pub fn advance(&self, events: &[v1::Event]) {
        let mut loaded = self.0.lock();
        let Some(loaded) = loaded.as_mut() else { return };
        for event in &events[events.len().saturating_sub(FINGERPRINTS_MAX)..] {
            if loaded.fingerprints.len() == FINGERPRINTS_MAX {
                loaded.fingerprints.pop_front();
            }
            loaded
                .fingerprints
                .push_back(Fingerprint::new(event.revision, &event.key, &event.value));
            loaded.revision = event.revision;
        }
    }
}

/// Returns the position of a front-end that expects `history` and has seen nothing of it.
pub(super) fn start_of(history: HistoryIdentity) -> v1::Position {
    v1::Position { history: Some(history), ..v1::Position::default() }
}
