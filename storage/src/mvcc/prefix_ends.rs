//! Where drops and restores have ended the histories of prefixes, so that the next tenant of one cannot read the former
//! one's data (`docs/decisions/shared-store.md`).
//!
//! A *notice* is an ordinary key that exists as long as the prefix is marked as incomplete. It lies outside of every
//! prefix, where no tenant can change it. Once it is deleted, its undo row remains until the compaction that also
//! removes the former tenant's data. Its value lists the nested clusters that were kept.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kuorum_proto::Prefix;
use kuorum_proto::prefix::{INCOMPLETE_KEY, STATE_KEYS};
use kuorum_proto::v1::Event;

use super::blob::value_of;
use super::row::Object;
use super::{MvccState, TxnEvents, key};
use crate::engine::{Error, Read, Result};

/// The key of a notice is this, followed by the prefix.
const NOTICE: &str = "ended";
const NOTICES_START: &[u8] = b"ended/";
const NOTICES_END: &[u8] = b"ended0";

/// The ends that are not compacted yet, by prefix.
#[derive(Debug, Default)]
pub struct PrefixEnds(BTreeMap<Prefix, Vec<End>>);

#[derive(Debug)]
struct End {
    /// The last revision of the drop or restore, or its first while it is unfinished.
    revision: u64,
    is_unfinished: bool,
    kept: BTreeSet<Prefix>,
}

impl PrefixEnds {
    pub fn notice_key(prefix: &Prefix) -> Bytes {
        format!("{NOTICE}{}", prefix.as_str()).into()
    }

    /// A prefix has no control characters, so each of the `kept` ones gets a line.
    pub fn notice_value<'a>(kept: impl Iterator<Item = &'a Prefix>) -> Bytes {
        Vec::from_iter(kept.map(Prefix::as_str)).join("\n").into()
    }

    pub fn load(view: &dyn Read) -> Result<Self> {
        let compacted = MvccState::load_counters(view)?.compact_revision;
        let mut ends = Self::default();

        let (start, end) = key::undo_range(NOTICES_START, NOTICES_END);
        let mut past = view.cursor(&start, &end)?;
        while let Some((row_key, row)) = past.current()? {
            let parts = key::undo_parts(row_key).zip(Object::decode(row.to_vec()));
            let ((notice, revision), object) = parts.ok_or_else(|| Error::bad_row("undo", row_key))?;
            if revision > compacted
                && let Some(prefix) = prefix_of(&notice)
            {
                let kept = parse_kept(&value_of(view, &notice, object)?);
                ends.add(prefix, End { revision, is_unfinished: false, kept });
            }
            past.advance()?;
        }

        let mut current = view.cursor(&key::current(NOTICES_START), &key::current(NOTICES_END))?;
        while let Some((row_key, row)) = current.current()? {
            let notice = key::current_user(row_key);
            let object = Object::decode(row.to_vec()).ok_or_else(|| Error::bad_row("object", row_key))?;
            if let Some(prefix) = prefix_of(notice) {
                let revision = object.meta.mod_revision;
                // If release 0.7 finishes the work, it deletes only the mark.
                let is_unfinished = view.get(&key::current(&prefix.key(INCOMPLETE_KEY)))?.is_some();
                let kept = parse_kept(&value_of(view, notice, object)?);
                ends.add(prefix, End { revision, is_unfinished, kept });
            }
            current.advance()?;
        }
        Ok(ends)
    }

    fn add(&mut self, prefix: Prefix, end: End) {
        self.0.entry(prefix).or_default().push(end);
    }

    /// Returns whether the ends must be loaded again after these transactions.
    pub fn are_changed_by(&self, txns: &[TxnEvents]) -> bool {
        let is_mark = |key: &[u8]| key.ends_with(INCOMPLETE_KEY.as_bytes()) && self.is_unfinished(key);
        let mut events = txns.iter().flat_map(|txn| &txn.events);
        events.any(|event| event.key.starts_with(NOTICES_START) || is_mark(&event.key))
    }

    /// Returns the revision at which the history of `key` was last ended, or 0.
    pub fn revision(&self, key: &[u8]) -> u64 {
        self.covering(key).map(|(_, end)| end.revision).max().unwrap_or(0)
    }

    /// Returns whether a drop or a restore of `key` is running, or was interrupted.
    pub fn is_unfinished(&self, key: &[u8]) -> bool {
        self.covering(key).any(|(_, end)| end.is_unfinished)
    }

    /// Returns whether nobody may read `key` as it was at `revision`, or learn how it changed next. The keys that tell
    /// a front-end of the drop or restore stay readable.
    pub fn hides(&self, key: &[u8], revision: u64) -> bool {
        self.covering(key).any(|(relative, end)| {
            (end.is_unfinished || revision < end.revision) && !relative.starts_with(STATE_KEYS.as_bytes())
        })
    }

    pub fn remove_hidden(&self, events: &mut Vec<Event>) {
        events.retain(|event| !self.hides(&event.key, event.revision.saturating_sub(1)));
    }

    /// Returns each end that applies to `key`, with the part of the key after its prefix.
    fn covering<'a>(&'a self, key: &'a [u8]) -> impl Iterator<Item = (&'a [u8], &'a End)> {
        // Most stores have no ends, and their reads need not split each key.
        let searched = if self.0.is_empty() { &[][..] } else { key };
        let ends = Prefix::candidates(searched).flat_map(move |prefix| {
            let relative = &key[prefix.len()..];
            self.0.get(prefix).into_iter().flatten().map(move |end| (relative, end))
        });
        ends.filter(move |(_, end)| Prefix::owner(&end.kept, key).is_none())
    }
}

fn prefix_of(notice: &[u8]) -> Option<Prefix> {
    std::str::from_utf8(notice).ok()?.strip_prefix(NOTICE)?.parse().ok()
}

fn parse_kept(value: &[u8]) -> BTreeSet<Prefix> {
    String::from_utf8_lossy(value).lines().flat_map(str::parse).collect()
}
