//! Reads past events from disk in whole transactions, for watchers that are behind the in-memory ring.

use bytes::Bytes;
use kuorum_proto::v1::{Event, RevisionAtResponse, event};

use super::apply::TxnEvents;
use super::blob::{missing_value, value_of};
use super::row::{EventRow, Object};
use super::time_search::TimeSearch;
use super::{Error, Result, key};
use crate::engine::{Cursor, Error as EngineError, Read};

/// An old value is found by following its key's versions back if it is at most this many behind. Each step reads one
/// block, whereas a seek reads one of every flushed file.
const VERSIONS_FOLLOWED_MAX: u64 = 8;

/// Returns the first key after all keys with `prefix`, or `None` if there is no such key.
pub fn prefix_end(prefix: &[u8]) -> Option<Vec<u8>> {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < u8::MAX {
            end.push(last + 1);
            return Some(end);
        }
    }
    None
}

/// Selects the events under `prefix` with revisions in `(after, up_to]`.
#[derive(Debug, Clone, Copy)]
pub struct EventQuery<'a> {
    pub prefix: &'a [u8],
    pub after: u64,
    pub up_to: u64,
    /// Whether each event also carries the value that it has replaced.
    pub with_previous: bool,
}

impl<'a> EventQuery<'a> {
    /// Selects events without their previous values.
    pub fn new(prefix: &'a [u8], after: u64, up_to: u64) -> Self {
        Self { prefix, after, up_to, with_previous: false }
    }

    #[must_use]
    pub fn with_previous(self) -> Self {
        Self { with_previous: true, ..self }
    }
}

/// Walks the events of a query. All reads must come from one view.
pub struct ChangeLogReader<'a> {
    view: &'a dyn Read,
    rows: Box<dyn Cursor + 'a>,
    prefix: Vec<u8>,
    with_previous: bool,
}

impl<'a> ChangeLogReader<'a> {
    /// Creates a reader. `newest` and `compacted` are the view's revisions.
    ///
    /// # Errors
    /// If `after` is below the compact revision.
    pub fn new(view: &'a dyn Read, query: EventQuery<'_>, newest: u64, compacted: u64) -> Result<Self> {
        let EventQuery { prefix, after, up_to, with_previous } = query;
        if after < compacted {
            return Err(Error::Compacted { requested: after, compacted });
        }

        let up_to = up_to.min(newest);
        let rows = view.cursor(&key::event(after.saturating_add(1), 0), &key::event(up_to.saturating_add(1), 0))?;
        Ok(Self { view, rows, prefix: prefix.to_vec(), with_previous })
    }

    /// The next transaction that changed something under the prefix, with those events.
    pub fn next_txn(&mut self) -> Result<Option<TxnEvents>> {
        let mut next: Option<TxnEvents> = None;
        while let Some((row_key, row)) = self.rows.current()? {
            let revision = key::event_revision(row_key).ok_or_else(|| EngineError::bad_row("event", row_key))?;
            if next.is_some() && key::event_begins_txn(row_key) {
                break;
            }

            let row = EventRow::decode(row).ok_or_else(|| EngineError::bad_row("event", row_key))?;
            if row.key.starts_with(&self.prefix) {
                let event = self.event(revision, row)?;
                let txn = next.get_or_insert_with(|| TxnEvents { revision, events: Vec::new() });
                txn.revision = revision;
                txn.events.push(event);
            }
            self.rows.advance()?;
        }
        Ok(next)
    }

    fn event(&self, revision: u64, row: EventRow) -> Result<Event> {
        let (expires_ms, value) = if row.delete {
            (0, Bytes::new())
        } else {
            let written = self.object_at(&row, revision)?;
            (written.meta.expires_ms, value_of(self.view, &row.key, written)?)
        };

        let mut event = Event {
            kind: if row.delete { event::Kind::Delete } else { event::Kind::Put } as i32,
            value,
            revision,
            create_revision: row.create_revision,
            version: row.version,
            time_ms: row.time_ms,
            expires_ms,
            ..Default::default()
        };

        if self.with_previous && row.prev_revision != 0 {
            let undo = key::undo(&row.key, revision);
            let object = self
                .view
                .get(&undo)?
                .and_then(Object::decode)
                .ok_or_else(|| missing_value(&row.key, revision))?;
            event.prev_revision = row.prev_revision;
            event.prev_value = value_of(self.view, &row.key, object)?;
        }

        event.key = row.key.into();
        Ok(event)
    }

    /// Returns what a put wrote, from the current row or from the undo row of the key's next change.
    fn object_at(&self, put: &EventRow, revision: u64) -> Result<Object> {
        let user_key = &put.key;
        let is_near = |object: &Object| {
            object.meta.create_revision == put.create_revision
                && object.meta.version.saturating_sub(put.version) <= VERSIONS_FOLLOWED_MAX
        };

        let mut row_key = key::current(user_key);
        for _ in 0..=VERSIONS_FOLLOWED_MAX {
            let Some(object) = self.view.get(&row_key)?.and_then(Object::decode).filter(is_near) else {
                break;
            };
            if object.meta.mod_revision == revision {
                return Ok(object);
            }
            row_key = key::undo(user_key, object.meta.mod_revision);
        }

        let next = self
            .view
            .first(&key::undo(user_key, revision + 1), &key::undo(user_key, u64::MAX))?;
        let object = next
            .and_then(|(_, row)| Object::decode(row))
            .filter(|o| o.meta.mod_revision == revision);
        object.ok_or_else(|| missing_value(user_key, revision).into())
    }
}

/// Returns the revision and the time of the last change at or before `time_ms`, or else of the oldest change after
/// `compacted`. If the time is ambiguous, it returns only the candidates. Any row may have a wrong time, so all are
/// read.
pub fn revision_at(view: &dyn Read, time_ms: u64, newest: u64, compacted: u64) -> Result<RevisionAtResponse> {
    let unique = |revision, time_ms| RevisionAtResponse { revision, time_ms, candidates: Vec::new() };

    let mut search = TimeSearch::new(time_ms);
    let mut oldest = None;
    let mut rows = view.cursor(&key::event(compacted + 1, 0), &key::event(newest + 1, 0))?;
    while let Some((row_key, row)) = rows.current()? {
        let revision = key::event_revision(row_key).ok_or_else(|| EngineError::bad_row("event", row_key))?;
        let row = EventRow::decode(row).ok_or_else(|| EngineError::bad_row("event", row_key))?;
        oldest.get_or_insert_with(|| unique(revision, row.time_ms));
        search.push(revision, row.time_ms);
        rows.advance()?;
    }

    Ok(match search.finish().as_slice() {
        [only] if only.revision == 0 => oldest.unwrap_or_default(),
        [only] => unique(only.revision, only.time_ms),
        several => RevisionAtResponse {
            candidates: several.to_vec(),
            ..RevisionAtResponse::default()
        },
    })
}

#[cfg(test)]
mod tests {
    use super::prefix_end;

    #[test]
    fn prefix_ends() {
        assert_eq!(prefix_end(b"/a/"), Some(b"/a0".to_vec()));
        assert_eq!(prefix_end(b"a\xff\xff"), Some(b"b".to_vec()));
        assert_eq!(prefix_end(b"\xff"), None);
        assert_eq!(prefix_end(b""), None);
    }
}
