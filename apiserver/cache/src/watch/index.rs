//! An index of a resource's events: which revisions changed which objects, namespaces, nodes and labels.
//!
//! When thousands of kubelets resume their watches at once, each has missed few events or none. With this index, each
//! reads only those from the store, instead of the events of the whole resource.

use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hasher as _};

use super::bucket::{BucketKey, bare_label_hash, namespace_hash};
use super::event::{Event, Revisions};
use crate::memory::SharedLimit;
use crate::object::Object;

/// 4 MiB, which at 300 changes a second lasts longer than the store's default retention.
const CAPACITY_MIN: usize = 128 << 10;
/// 128 MiB, which does so at 10,000.
const CAPACITY_MAX: usize = 4 << 20;
/// A lookup examines about this many entries, which takes a few microseconds.
const EXAMINED_MAX: usize = 2048;
/// Another read is cheaper than passing over more events of this resource than this.
const GAP_ENTRIES_MAX: usize = 3;
/// The same for revisions of other resources, whose values a member does not read.
const GAP_REVISIONS_MAX: u64 = 512;

#[derive(Clone, Copy)]
struct Entry {
    revision: u64,
    /// Hashes of the key, the namespace and the node; a collision only causes a needless read. `None` if the event is
    /// unreadable, and may therefore concern any watcher.
    hashes: Option<[u32; 3]>,
    /// A Bloom filter: the [`label_bits`] of each label that the object has had before or after the event.
    labels: u64,
}

const ANY_LABELS: u64 = u64::MAX;

/// A position in [`Entry::hashes`].
#[derive(Clone, Copy)]
pub(super) enum Column {
    Key,
    Namespace,
    Node,
}

pub(super) struct EventIndex {
    /// The index takes memory only for the events that the store has not compacted.
    limit: SharedLimit,
    node_field: Option<usize>,
    entries: VecDeque<Entry>,
    horizon: u64,
}

impl EventIndex {
    pub fn new(node_field: Option<usize>, limit: SharedLimit, horizon: u64) -> Self {
        EventIndex { limit, node_field, entries: VecDeque::new(), horizon }
    }

    /// Every event with a greater revision is indexed.
    pub fn horizon(&self) -> u64 {
        self.horizon
    }

    pub fn is_full(&self) -> bool {
        // The entries grow by doubling, so a power of two keeps them within the limit.
        let capacity = 1
            << (self.limit.bytes() / size_of::<Entry>())
                .clamp(CAPACITY_MIN, CAPACITY_MAX)
                .ilog2();
        self.entries.len() >= capacity
    }

    /// Adds the entry of the newest event, or two if the object has moved to another node.
    pub fn push(&mut self, event: &Event) {
        // The object may have left any node, so like an unreadable event, this one concerns all watchers.
        if self.node_field.is_some() && event.has_unknown_past() {
            return self.push_unreadable(event.revision());
        }

        let labels = label_filter(event);
        let before = event.before().map(|object| self.columns_of(object));
        let after = event.after().map(|object| self.columns_of(object));
        // The old version needs an entry only if it concerns other watchers, such as those of another node.
        if let Some(texts) = before
            && before != after
        {
            self.push_entry(Entry {
                revision: event.revision(),
                hashes: Some(texts.map(hash)),
                labels,
            });
        }
        if let Some(texts) = after {
            self.push_entry(Entry {
                revision: event.revision(),
                hashes: Some(texts.map(hash)),
                labels,
            });
        }
    }

    /// Returns the object's text for each [`Column`].
    fn columns_of<'o>(&self, object: &'o Object) -> [&'o str; 3] {
        let node = self.node_field.map_or("", |field| object.field(field));
        [object.key(), object.namespace(), node]
    }

    pub fn push_unreadable(&mut self, revision: u64) {
        self.push_entry(Entry { revision, hashes: None, labels: ANY_LABELS });
    }

    fn push_entry(&mut self, entry: Entry) {
        if self.is_full()
            && let Some(oldest) = self.entries.pop_front()
        {
            self.horizon = oldest.revision;
        }
        self.entries.push_back(entry);
    }

    /// Forgets the events up to `revision`.
    pub fn release(&mut self, revision: u64) {
        let released = self.entries.partition_point(|entry| entry.revision <= revision);
        if let Some(last) = self.entries.drain(..released).next_back() {
            self.horizon = last.revision;
        }
        self.entries.shrink_to(2 * self.entries.len());
    }

    /// Adds `older`, which ends at `up_to`, as far as there is room, unless this index no longer begins there.
    pub fn prepend(&mut self, older: EventIndex, up_to: u64) {
        if self.horizon == up_to {
            let newer = std::mem::replace(self, older);
            for entry in newer.entries {
                self.push_entry(entry);
            }
        }
    }

    /// Returns the first part of `range` that is worth one read for `bucket`. No event of the bucket precedes it. It is
    /// empty if the examined entries had none.
    pub fn next_run(&self, bucket: &BucketKey, range: Revisions) -> Revisions {
        let wanted = indexed_text(bucket, self.node_field).map(|(column, text)| (column, hash(text)));
        let label = match bucket {
            BucketKey::Label { namespace, hash } => label_bits(hash ^ namespace_hash(namespace.as_deref())),
            _ => 0,
        };
        let first = self.entries.partition_point(|entry| entry.revision <= range.after);
        let end = self
            .entries
            .get(first + EXAMINED_MAX)
            .map_or(range, |entry| range.until(entry.revision))
            .up_to;

        let examined = self.entries.range(first..).take_while(|entry| entry.revision <= end);
        let with_label = examined.enumerate().filter(|(_, entry)| entry.labels & label == label);
        let mut matching = with_label.filter(|(_, entry)| match (wanted, entry.hashes) {
            (Some((column, hash)), Some(hashes)) => hashes[column as usize] == hash,
            _ => true,
        });
        let Some((mut last, entry)) = matching.next() else {
            return Revisions { after: end, up_to: end };
        };

        // The run grows for as long as the next matching event is near enough to be read together with the last.
        let mut run = Revisions { after: entry.revision - 1, up_to: entry.revision };
        for (position, entry) in matching {
            if position - last > GAP_ENTRIES_MAX + 1 || entry.revision - run.up_to > GAP_REVISIONS_MAX {
                break;
            }
            last = position;
            run.up_to = entry.revision;
        }
        run
    }
}

/// Returns which of an entry's hashes identifies the events of `bucket`, and the text to compare it with.
pub(super) fn indexed_text(bucket: &BucketKey, node_field: Option<usize>) -> Option<(Column, &str)> {
    match bucket {
        BucketKey::Object(key) => Some((Column::Key, key)),
        BucketKey::Namespace(namespace) => Some((Column::Namespace, namespace)),
        BucketKey::Field(field, node) if Some(*field) == node_field => Some((Column::Node, node)),
        BucketKey::Label { namespace: Some(namespace), .. } => Some((Column::Namespace, namespace)),
        BucketKey::Shard(shard) => Some((Column::Namespace, shard.namespace.as_deref()?)),
        BucketKey::Field(..) | BucketKey::Label { .. } | BucketKey::All => None,
    }
}

fn label_filter(event: &Event) -> u64 {
    if event.has_unknown_past() {
        return ANY_LABELS;
    }

    let versions = event.before().into_iter().chain(event.after());
    let labels = versions.flat_map(|object| object.labels().iter());
    labels.fold(0, |filter, (key, value)| filter | label_bits(bare_label_hash(key, value)))
}

/// Picks five of the 64 bits. An object with five other labels has them all in 0.4 % of the cases, and one with ten in
/// 5 %.
fn label_bits(hash: u64) -> u64 {
    (0..5).fold(0, |bits, part| bits | (1 << ((hash >> (6 * part)) % 64)))
}

fn hash(text: &str) -> u32 {
    let mut hasher = DefaultHasher::new();
    hasher.write(text.as_bytes());
    hasher.finish() as u32
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::object::{Field, Object};
    use crate::value;
    use crate::watch::bucket::label_hash;

    /// An event of the object `key`, which moves between two nodes. An empty name means that it does not exist.
    fn event(revision: u64, key: &str, nodes: [&str; 2]) -> Event {
        let fields = [Field::new("spec.nodeName", |pod| pod["spec"]["nodeName"].as_str().unwrap().to_owned())];
        let [before, after] = nodes.map(|node| {
            let json = format!(r#"{{"metadata":{{"name":"{key}"}},"spec":{{"nodeName":"{node}"}}}}"#);
            let object = Object::decode(key, &value::pack(json.as_bytes(), 13), 1, revision, &fields).unwrap();
            (!node.is_empty()).then(|| Arc::new(object))
        });
        Event::new(revision, before, after)
    }

    fn node(name: &str) -> BucketKey {
        BucketKey::Field(0, name.into())
    }

    fn run(index: &EventIndex, bucket: &BucketKey, after: u64, up_to: u64) -> (u64, u64) {
        let run = index.next_run(bucket, Revisions { after, up_to });
        (run.after, run.up_to)
    }

    #[test]
    fn finds_the_revisions_of_an_object_and_of_a_node() {
        let mut index = EventIndex::new(Some(0), SharedLimit::default(), 0);
        for event in
            [event(1, "a", ["", "x"]), event(2, "b", ["", "y"]), event(3, "a", ["x", "y"]), event(4, "b", ["y", ""])]
        {
            index.push(&event);
        }
        assert_eq!(run(&index, &node("x"), 0, 4), (0, 3));
        assert_eq!(run(&index, &node("y"), 2, 4), (2, 4));
        assert_eq!(run(&index, &node("z"), 0, 4), (4, 4));
        assert_eq!(run(&index, &BucketKey::Object("b".into()), 0, 3), (1, 2));
        assert_eq!(run(&index, &BucketKey::Field(1, "x".into()), 1, 4), (1, 4));

        index.push_unreadable(1000);
        assert_eq!(run(&index, &node("y"), 0, 1000), (1, 4));
        assert_eq!(run(&index, &node("z"), 0, 1000), (999, 1000));
    }

    #[test]
    fn finds_the_revisions_that_add_keep_or_remove_a_label() {
        let labeled = |revision, app: &str| {
            let json = format!(r#"{{"metadata":{{"labels":{{"app":"{app}"}}}}}}"#);
            Some(Arc::new(Object::decode("n/a", &value::pack(json.as_bytes(), 13), 1, revision, &[]).unwrap()))
        };
        let mut index = EventIndex::new(None, SharedLimit::default(), 0);
        for (revision, apps) in (1..).zip(["db", "db", "web", "web", "db", "db"].windows(2)) {
            index.push(&Event::new(revision, labeled(revision, apps[0]), labeled(revision, apps[1])));
        }

        let app = |namespace: Option<&str>, value: &str| BucketKey::Label {
            namespace: namespace.map(Box::from),
            hash: label_hash(namespace, "app", value),
        };
        assert_eq!(run(&index, &app(Some("n"), "web"), 0, 5), (1, 4));
        assert_eq!(run(&index, &app(None, "web"), 0, 5), (1, 4));
        assert_eq!(run(&index, &app(Some("other"), "web"), 0, 5), (5, 5));
        assert_eq!(run(&index, &app(Some("n"), "cache"), 0, 5), (5, 5));

        index.push_unreadable(6);
        assert_eq!(run(&index, &app(Some("n"), "cache"), 0, 6), (5, 6));
    }

    #[test]
    fn compacted_entries_are_freed() {
        let mut index = EventIndex::new(None, SharedLimit::default(), 0);
        (1..=1000).for_each(|revision| index.push_unreadable(revision));
        index.release(990);
        assert_eq!(index.horizon(), 990);
        assert!(index.entries.capacity() <= 20);
    }

    #[test]
    fn more_memory_keeps_more_events() {
        let limit = SharedLimit::default();
        let mut index = EventIndex::new(None, limit.clone(), 0);
        limit.set(9 << 20);
        (1..=300_000).for_each(|revision| index.push_unreadable(revision));
        assert_eq!(index.horizon(), 300_000 - (256 << 10));
        assert!(index.entries.capacity() * size_of::<Entry>() <= 9 << 20);
    }

    #[test]
    fn a_lookup_examines_a_bounded_number_of_entries() {
        let mut index = EventIndex::new(Some(0), SharedLimit::default(), 0);
        (1..=10_000).for_each(|revision| index.push_entry(Entry { revision, hashes: Some([0; 3]), labels: 0 }));
        let examined = EXAMINED_MAX as u64 + 1;
        assert_eq!(run(&index, &node("x"), 0, 10_000), (examined, examined));
    }

    #[test]
    fn knows_only_the_revisions_that_it_has_in_full() {
        let older = || {
            let mut older = EventIndex::new(Some(0), SharedLimit::default(), 10);
            (11..=15).for_each(|revision| older.push(&event(revision, "a", ["x", "y"])));
            older
        };

        let mut index = EventIndex::new(Some(0), SharedLimit::default(), 20);
        (21..)
            .take(CAPACITY_MIN - 7)
            .for_each(|revision| index.push_unreadable(revision));
        index.prepend(older(), 19);
        assert_eq!((index.horizon(), index.is_full()), (20, false));

        // Only one of the two entries of revision 12 fits.
        index.prepend(older(), 20);
        assert_eq!((index.horizon(), index.is_full()), (12, true));
        assert_eq!(run(&index, &node("y"), 12, 20), (12, 15));
    }
}
