//! The buckets of sharded watchers, indexed so that an event finds its own without looking at those of other shards.
//!
//! The hashes are divided into cells, at one level for each power of two. A range is listed at the level whose cells
//! are just as wide, where it touches at most two. The shards of one controller have about the same width, so an
//! event looks into one cell, however many they are.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use kuorum_schema::selector::shard::{HashRange, Shard, ShardKey};

use super::bucket::{Bucket, namespace_hash};
use crate::object::Object;

/// A shard of one namespace, or of all.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ScopedShard {
    pub namespace: Option<Box<str>>,
    pub shard: Shard,
}

impl ScopedShard {
    pub fn contains(&self, object: &Object) -> bool {
        self.namespace
            .as_deref()
            .is_none_or(|namespace| namespace == object.namespace())
            && object.is_in(&self.shard)
    }

    /// Returns where each of the ranges is listed.
    fn places(&self) -> impl Iterator<Item = (Level, Cell, HashRange)> {
        self.shard.ranges().iter().flat_map(|&range| {
            let level = Level {
                key: self.shard.key(),
                width_bits: u64::BITS - (range.last - range.first).leading_zeros(),
                is_namespaced: self.namespace.is_some(),
            };
            let namespace = self.namespace.as_deref().unwrap_or_default();
            let [first, last] = [range.first, range.last].map(|hash| level.cell(namespace, hash));
            let cells = std::iter::once(first).chain((last != first).then_some(last));
            cells.map(move |cell| (level, cell, range))
        })
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Level {
    key: ShardKey,
    width_bits: u32,
    is_namespaced: bool,
}

/// A collision of namespaces only gives a watcher an event that its scope rejects.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Cell {
    namespace_hash: u64,
    number: u64,
}

impl Level {
    fn cell(self, namespace: &str, hash: u64) -> Cell {
        Cell {
            namespace_hash: namespace_hash(self.is_namespaced.then_some(namespace)),
            number: hash.unbounded_shr(self.width_bits),
        }
    }
}

type Cells = HashMap<Cell, Vec<(HashRange, Arc<Bucket>)>>;

#[derive(Default)]
pub(super) struct ShardBuckets {
    buckets: HashMap<ScopedShard, Arc<Bucket>>,
    levels: BTreeMap<Level, Cells>,
}

impl ShardBuckets {
    pub fn all(&self) -> impl Iterator<Item = &Arc<Bucket>> {
        self.buckets.values()
    }

    /// Returns the buckets of an object, each once.
    pub fn of<'s>(&'s self, object: &Object) -> impl Iterator<Item = &'s Arc<Bucket>> {
        self.levels.iter().flat_map(|(level, cells)| {
            let hash = object.shard_hash(level.key);
            let listed = cells.get(&level.cell(object.namespace(), hash)).into_iter().flatten();
            listed.filter(move |(range, _)| range.contains(hash)).map(|(_, bucket)| bucket)
        })
    }

    pub fn entry(&mut self, shard: &ScopedShard) -> &Arc<Bucket> {
        self.buckets.entry(shard.clone()).or_insert_with(|| {
            let bucket = Arc::<Bucket>::default();
            for (level, cell, range) in shard.places() {
                let listed = self.levels.entry(level).or_default().entry(cell).or_default();
                listed.push((range, bucket.clone()));
            }
            bucket
        })
    }

    pub fn remove(&mut self, shard: &ScopedShard) {
        let Some(removed) = self.buckets.remove(shard) else { return };
        for (level, cell, _) in shard.places() {
            let cells = self.levels.entry(level).or_default();
            let listed = cells.entry(cell).or_default();
            listed.retain(|(_, bucket)| !Arc::ptr_eq(bucket, &removed));
            if listed.is_empty() {
                cells.remove(&cell);
            }
        }
        self.levels.retain(|_, cells| !cells.is_empty());
    }
}

#[cfg(test)]
mod tests {
    use kuorum_schema::selector::shard::ShardSelector;

    use super::*;
    use crate::value;

    /// One of `count` equal shards.
    fn nth(index: u128, count: u128) -> HashRange {
        let start = |index: u128| (index << 64) / count;
        HashRange {
            first: start(index) as u64,
            last: (start(index + 1) - 1) as u64,
        }
    }

    fn scoped(namespace: Option<&str>, key: ShardKey, ranges: Vec<HashRange>) -> ScopedShard {
        ScopedShard {
            namespace: namespace.map(Box::from),
            shard: Shard::new(&ShardSelector { key, ranges }),
        }
    }

    fn object(number: usize) -> Object {
        let json = format!(r#"{{"metadata":{{"uid":"{number}-uid"}}}}"#);
        Object::decode(&format!("ns{}/a", number % 7), &value::pack(json.as_bytes(), 13), 1, 1, &[]).unwrap()
    }

    #[test]
    fn an_object_finds_each_of_its_buckets_once_until_it_is_removed() {
        let mut shards = Vec::new();
        for (namespace, key) in [(None, ShardKey::Uid), (Some("ns1"), ShardKey::Uid), (None, ShardKey::Namespace)] {
            for count in [1, 2, 3, 7, 16] {
                shards.extend((0..count).map(|index| scoped(namespace, key, vec![nth(index, count)])));
            }
            shards.push(scoped(namespace, key, vec![nth(0, 5), nth(3, 9), nth(4, 5), nth(1, 40)]));
            let hash = object(1).shard_hash(key);
            shards.push(scoped(namespace, key, vec![HashRange { first: hash, last: hash }]));
        }

        let mut buckets = ShardBuckets::default();
        let mut open = Vec::from_iter(shards.iter().map(|shard| (shard, Arc::as_ptr(buckets.entry(shard)))));
        let objects = Vec::from_iter((0..50).map(object));
        while !open.is_empty() {
            for object in &objects {
                let mut found = Vec::from_iter(buckets.of(object).map(Arc::as_ptr));
                let own = open.iter().filter(|(shard, _)| shard.contains(object));
                let mut expected = Vec::from_iter(own.map(|(_, bucket)| *bucket));
                found.sort_unstable();
                expected.sort_unstable();
                assert_eq!(found, expected);
            }
            buckets.remove(open.swap_remove(open.len() / 3).0);
        }
        assert!(buckets.buckets.is_empty() && buckets.levels.is_empty());
    }

    #[test]
    fn a_cell_lists_few_shards_however_many_there_are() {
        for count in [3, 64, 1000] {
            let mut buckets = ShardBuckets::default();
            for index in 0..count {
                buckets.entry(&scoped(None, ShardKey::Uid, vec![nth(index, count)]));
            }
            let fullest = buckets.levels.values().flat_map(HashMap::values).map(Vec::len).max();
            assert!(buckets.levels.len() == 1 && fullest <= Some(3), "{count}: {fullest:?}");
        }
    }
}
