//! Shard selectors, which select objects by the hash of their UID or namespace. `kuorum-cel` parses them. Upstream:
//! `k8s.io/apimachinery/pkg/sharding`.

use std::fmt;
use std::hash::Hasher as _;
use std::sync::Arc;

use fnv::FnvHasher;

/// The field whose hash decides an object's shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ShardKey {
    Uid,
    Namespace,
}

impl ShardKey {
    pub const ALL: [ShardKey; 2] = [ShardKey::Uid, ShardKey::Namespace];

    pub fn path(self) -> &'static str {
        match self {
            ShardKey::Uid => "object.metadata.uid",
            ShardKey::Namespace => "object.metadata.namespace",
        }
    }
}

/// Returns the 64-bit FNV-1a of a key's value.
pub fn hash(value: &str) -> u64 {
    let mut hasher = FnvHasher::default();
    hasher.write(value.as_bytes());
    hasher.finish()
}

/// The hashes from `first` to `last`, both included.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HashRange {
    pub first: u64,
    pub last: u64,
}

impl HashRange {
    pub fn contains(self, hash: u64) -> bool {
        (self.first..=self.last).contains(&hash)
    }
}

/// A selector with its ranges as the client wrote them. It is displayed as in a list's `shardInfo`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardSelector {
    pub key: ShardKey,
    pub ranges: Vec<HashRange>,
}

impl fmt::Display for ShardSelector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, HashRange { first, last }) in self.ranges.iter().enumerate() {
            let separator = if index == 0 { "" } else { " || " };
            let end = u128::from(*last) + 1;
            write!(f, "{separator}shardRange({}, '0x{first:016x}', '0x{end:016x}')", self.key.path())?;
        }
        Ok(())
    }
}

/// What a selector selects. Selectors that select the same hashes have equal shards.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Shard {
    key: ShardKey,
    /// In ascending order, with a gap between each two.
    ranges: Arc<[HashRange]>,
}

impl Shard {
    pub fn new(selector: &ShardSelector) -> Self {
        let mut ranges = selector.ranges.clone();
        ranges.sort_unstable();
        ranges.dedup_by(|next, kept| {
            let is_joined = next.first <= kept.last.saturating_add(1);
            if is_joined {
                kept.last = kept.last.max(next.last);
            }
            is_joined
        });
        Shard { key: selector.key, ranges: ranges.into() }
    }

    pub fn key(&self) -> ShardKey {
        self.key
    }

    /// No hash is in two of them.
    pub fn ranges(&self) -> &[HashRange] {
        &self.ranges
    }

    #[inline]
    pub fn contains(&self, hash: u64) -> bool {
        let candidate = self.ranges.partition_point(|range| range.last < hash);
        self.ranges.get(candidate).is_some_and(|range| range.first <= hash)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selector(ranges: &[(u64, u64)]) -> ShardSelector {
        let ranges = ranges.iter().map(|&(first, last)| HashRange { first, last }).collect();
        ShardSelector { key: ShardKey::Uid, ranges }
    }

    #[test]
    fn the_hash_is_fnv_1a() {
        assert_eq!([hash(""), hash("a")], [0xcbf2_9ce4_8422_2325, 0xaf63_dc4c_8601_ec8c]);
    }

    #[test]
    fn a_shard_has_the_hashes_of_any_range_once() {
        let all = Vec::from_iter((0..6).flat_map(|first| (first..6).map(move |last| (first, last))));
        for (a, b) in all.iter().flat_map(|a| all.iter().map(move |b| (*a, *b))) {
            let selector = selector(&[a, (2, 2), b]);
            let shard = Shard::new(&selector);
            for hash in 0..7 {
                let is_selected = selector.ranges.iter().any(|range| range.contains(hash));
                let count = shard.ranges().iter().filter(|range| range.contains(hash)).count();
                assert_eq!(
                    (shard.contains(hash), count),
                    (is_selected, usize::from(is_selected)),
                    "{a:?} {b:?} {hash}"
                );
            }
        }
    }

    #[test]
    fn two_halves_are_the_whole() {
        let halves = selector(&[(1 << 63, u64::MAX), (0, u64::MAX >> 1)]);
        assert_eq!(Shard::new(&halves), Shard::new(&selector(&[(0, u64::MAX)])));
        assert_eq!(
            halves.to_string(),
            "shardRange(object.metadata.uid, '0x8000000000000000', '0x10000000000000000') || \
             shardRange(object.metadata.uid, '0x0000000000000000', '0x8000000000000000')"
        );
    }
}
