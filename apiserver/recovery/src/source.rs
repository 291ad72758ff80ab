//! Where past keys and values come from: the store's own history, or a backup.

use std::collections::BTreeSet;
use std::ops::{Bound, RangeInclusive};
use std::time::Duration;

use bytes::Bytes;

use crate::error::Result;

/// A put or a delete of a key in the store.
#[derive(Clone, Debug)]
pub struct Change {
    pub key: Bytes,
    /// `None` for a delete.
    pub value: Option<Bytes>,
    pub revision: u64,
    pub create_revision: u64,
    /// Unix time on the leader, or 0 if it is unknown.
    pub time_ms: u64,
}

/// Receives changes. An error ends the read.
pub type Visit<'a> = &'a mut dyn FnMut(Change) -> Result<()>;

pub trait Source {
    /// Returns the ranges of revisions whose states are known, oldest first.
    fn ranges(&self) -> Result<Vec<RangeInclusive<u64>>>;

    /// Visits the last put of each of `keys` that exists at `revision`.
    fn state(&self, revision: u64, keys: &Keys, visit: Visit<'_>) -> Result<()>;

    /// Visits the changes of `keys` after the start of `range`, up to its end, in order.
    fn changes(&self, range: &RangeInclusive<u64>, keys: &Keys, visit: Visit<'_>) -> Result<()>;

    /// Returns whether the gap after the range that ends at `revision` is a restore of the cluster, which lacks
    /// nothing.
    fn is_restored_after(&self, _revision: u64) -> bool {
        false
    }

    /// Returns for how long the source keeps a revision that has been superseded, if that is limited and known.
    fn retention(&self) -> Option<Duration> {
        None
    }

    /// Visits the keys under `prefix` that existed at `revision` and were deleted later.
    fn deletions(&self, revision: u64, prefix: Bytes, visit: &mut dyn FnMut(Bytes)) -> Result<()> {
        let keys = Keys { directories: [prefix].into(), ..Keys::default() };
        for range in self.ranges()?.into_iter().filter(|range| *range.end() > revision) {
            self.changes(&(revision.max(*range.start())..=*range.end()), &keys, &mut |change| {
                if change.value.is_none() && change.create_revision <= revision {
                    visit(change.key);
                }
                Ok(())
            })?;
        }
        Ok(())
    }
}

/// A set of keys in the store.
#[derive(Clone, Debug, Default)]
pub struct Keys {
    /// Prefixes that end with a slash. None contains another.
    pub(crate) directories: BTreeSet<Bytes>,
    /// Keys outside of those prefixes.
    pub(crate) single: BTreeSet<Bytes>,
}

impl Keys {
    /// Returns the keys of all clusters in the store.
    pub(crate) fn all() -> Self {
        Self { directories: [Bytes::from("/")].into(), ..Self::default() }
    }

    pub(crate) fn with(mut self, other: Self) -> Self {
        self.directories.extend(other.directories);
        self.single.extend(other.single);

        // A directory is sorted just before those that it contains.
        let mut directories = Vec::from_iter(self.directories);
        directories.dedup_by(|inner, outer| inner.starts_with(outer));
        let mut keys = Self {
            directories: directories.into_iter().collect(),
            ..Self::default()
        };
        self.single.retain(|key| !keys.contains(key));
        keys.single = self.single;
        keys
    }

    pub fn contains(&self, key: &[u8]) -> bool {
        let mut before = self.directories.range::<[u8], _>((Bound::Unbounded, Bound::Included(key)));
        self.single.contains(key) || before.next_back().is_some_and(|directory| key.starts_with(directory))
    }

    /// Returns the longest prefix of all keys.
    pub fn common_prefix(&self) -> Bytes {
        let common = |a: Bytes, b: Bytes| a.slice(..a.iter().zip(b.iter()).take_while(|(a, b)| a == b).count());
        self.directories
            .iter()
            .chain(&self.single)
            .cloned()
            .reduce(common)
            .unwrap_or_default()
    }

    /// Returns ranges `[start, end)` that cover the keys, one for each directory.
    pub fn covering_ranges(&self) -> Vec<(Bytes, Bytes)> {
        let whole =
            |directory: &Bytes| (directory.clone(), Bytes::from([&directory[..directory.len() - 1], b"0"].concat()));
        let parent = |key: &Bytes| key.slice(..key.iter().rposition(|byte| *byte == b'/').unwrap_or(0));
        let single = Vec::from_iter(&self.single);
        let siblings = single.chunk_by(|a, b| parent(a) == parent(b));
        let spans = siblings.map(|keys| (keys[0].clone(), Bytes::from([&keys[keys.len() - 1][..], b"\0"].concat())));
        self.directories.iter().map(whole).chain(spans).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn union_has_no_key_twice() {
        let keys = |directories: [&'static str; 1], single: [&'static str; 1]| Keys {
            directories: directories.map(Bytes::from).into(),
            single: single.map(Bytes::from).into(),
        };
        let union = keys(["/r/a/"], ["/r/b/1"]).with(keys(["/r/a/b/"], ["/r/a/c/1"]));
        assert!(union.contains(b"/r/a/z/1"));
        assert_eq!(union.covering_ranges().len(), 2);
    }

    #[test]
    fn keys_are_covered_by_few_ranges() {
        let single = ["/r/b/1", "/r/b/3", "/r/c/1"].map(Bytes::from).into();
        let keys = Keys { directories: [Bytes::from("/r/a/")].into(), single };
        let contained = ["/r/a/x", "/r/b/3", "/r/ab", "/r/b/2", "/r/b/30"].map(|key| keys.contains(key.as_bytes()));
        assert_eq!(contained, [true, true, false, false, false]);
        assert_eq!(keys.common_prefix(), "/r/");
        let expected = [("/r/a/", "/r/a0"), ("/r/b/1", "/r/b/3\0"), ("/r/c/1", "/r/c/1\0")];
        assert_eq!(keys.covering_ranges(), expected.map(|(start, end)| (Bytes::from(start), Bytes::from(end))));
    }
}
