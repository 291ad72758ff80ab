//! An index of the events that are older than the ring: which revisions changed which objects and nodes.
//!
//! When thousands of kubelets resume their watches at once, each has missed few events or none. With this index, each
//! reads only those from the store, instead of the events of the whole resource.

use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hasher as _};
use std::sync::Arc;

use super::bucket::BucketKey;
use super::event::Event;

/// 2 MiB, which at 300 changes a second lasts longer than the store's default retention.
const ENTRIES_MAX: usize = if cfg!(test) { 8 } else { 128 << 10 };

/// Keys and nodes are hashed. A collision only causes a needless read.
#[derive(Clone, Copy)]
struct Entry {
    revision: u64,
    key: u32,
    node: u32,
}

#[derive(Default)]
pub(crate) struct PastEvents {
    node_field: Option<usize>,
    entries: VecDeque<Entry>,
    /// Every event with a greater revision is indexed, or still in the ring.
    horizon: u64,
    /// The store has refused the events after this revision, so it would refuse those after earlier ones.
    refused: Option<u64>,
}

/// What the index knows about the events in a range of revisions.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Lookup {
    /// Only these revisions, in ascending order, may have events of the bucket.
    Revisions(Vec<u64>),
    /// The events up to this revision are not indexed. [`PastEvents::prepend`] adds them.
    UnknownUpTo(u64),
    /// The index has no room for the earliest events.
    Full,
    /// The store no longer has the earliest events, or they are too many.
    Refused,
}

impl PastEvents {
    pub fn new(node_field: Option<usize>) -> Self {
        PastEvents { node_field, ..PastEvents::default() }
    }

    /// Forgets everything, after a gap in the events that ends at `revision`.
    pub fn reset(&mut self, revision: u64) {
        *self = PastEvents { horizon: revision, ..PastEvents::new(self.node_field) };
    }

    /// Adds the event that has just left the ring.
    pub fn push(&mut self, event: &Event) {
        for entry in entries(event, self.node_field) {
            if self.entries.len() == ENTRIES_MAX
                && let Some(oldest) = self.entries.pop_front()
            {
                self.horizon = oldest.revision;
            }
            self.entries.push_back(entry);
        }
    }

    /// Adds the events in `(after, up_to]` as far as there is room, unless the index no longer begins at `up_to`.
    pub fn prepend(&mut self, after: u64, up_to: u64, events: &[Arc<Event>]) {
        if self.horizon != up_to {
            return;
        }
        self.horizon = after;
        for entry in events.iter().rev().flat_map(|event| entries(event, self.node_field)) {
            if self.entries.len() == ENTRIES_MAX {
                self.horizon = entry.revision;
                return;
            }
            self.entries.push_front(entry);
        }
    }

    /// Records that the store has refused the events in `(after, up_to]`.
    pub fn refuse(&mut self, after: u64, up_to: u64) {
        if self.horizon == up_to {
            self.refused = self.refused.max(Some(after));
        }
    }

    /// Looks up the events of `bucket` in `(after, up_to]`.
    pub fn lookup(&self, bucket: &BucketKey, after: u64, up_to: u64) -> Lookup {
        if after < self.horizon {
            return match self.refused {
                Some(refused) if after <= refused => Lookup::Refused,
                _ if self.entries.len() == ENTRIES_MAX => Lookup::Full,
                _ => Lookup::UnknownUpTo(self.horizon),
            };
        }
        let (key, node) = match bucket {
            BucketKey::Object(key) => (Some(hash(key)), None),
            BucketKey::Field(field, node) if Some(*field) == self.node_field => (None, Some(hash(node))),
            _ => (None, None),
        };
        let [first, end] = [after, up_to].map(|bound| self.entries.partition_point(|entry| entry.revision <= bound));
        let matches =
            |entry: &&Entry| key.is_none_or(|key| key == entry.key) && node.is_none_or(|node| node == entry.node);
        let mut revisions: Vec<u64> =
            self.entries.range(first..end).filter(matches).map(|entry| entry.revision).collect();
        revisions.dedup();
        Lookup::Revisions(revisions)
    }
}

/// Returns the entry of an event, or two if the object has moved to another node.
fn entries(event: &Event, node_field: Option<usize>) -> impl Iterator<Item = Entry> {
    let [before, after] = [event.before(), event.after()]
        .map(|object| object.map(|object| (object.key(), node_field.map_or("", |field| object.field(field)))));
    let versions = before.filter(|_| before != after).into_iter().chain(after);
    versions.map(|(key, node)| Entry { revision: event.revision(), key: hash(key), node: hash(node) })
}

fn hash(text: &str) -> u32 {
    let mut hasher = DefaultHasher::new();
    hasher.write(text.as_bytes());
    hasher.finish() as u32
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::{Field, Object};
    use crate::value;

    /// An event of the object `key`, which moves between two nodes. An empty name means that it does not exist.
    fn event(revision: u64, key: &str, nodes: [&str; 2]) -> Arc<Event> {
        let fields = [Field::new("spec.nodeName", |pod| pod["spec"]["nodeName"].as_str().unwrap().to_owned())];
        let [before, after] = nodes.map(|node| {
            let json = format!(r#"{{"metadata":{{"name":"{key}"}},"spec":{{"nodeName":"{node}"}}}}"#);
            let object = Object::decode(key, &value::pack(json.as_bytes(), 13), 1, revision, &fields).unwrap();
            (!node.is_empty()).then(|| Arc::new(object))
        });
        Arc::new(Event::new(0, revision, before, after))
    }

    fn node(name: &str) -> BucketKey {
        BucketKey::Field(0, name.into())
    }

    #[test]
    fn finds_the_revisions_of_an_object_and_of_a_node() {
        let mut past = PastEvents::new(Some(0));
        for event in
            [event(1, "a", ["", "x"]), event(2, "b", ["", "y"]), event(3, "a", ["x", "y"]), event(4, "b", ["y", ""])]
        {
            past.push(&event);
        }
        assert_eq!(past.lookup(&node("x"), 0, 4), Lookup::Revisions(vec![1, 3]));
        assert_eq!(past.lookup(&node("y"), 2, 4), Lookup::Revisions(vec![3, 4]));
        assert_eq!(past.lookup(&node("z"), 0, 4), Lookup::Revisions(vec![]));
        assert_eq!(past.lookup(&BucketKey::Object("b".into()), 0, 3), Lookup::Revisions(vec![2]));
        assert_eq!(past.lookup(&BucketKey::Field(1, "x".into()), 1, 4), Lookup::Revisions(vec![2, 3, 4]));
    }

    #[test]
    fn knows_only_the_revisions_that_it_has_in_full() {
        let mut past = PastEvents::new(Some(0));
        past.reset(20);
        assert_eq!(past.lookup(&node("x"), 15, 20), Lookup::UnknownUpTo(20));
        past.prepend(15, 19, &[]);
        assert_eq!(past.lookup(&node("x"), 15, 20), Lookup::UnknownUpTo(20));
        past.prepend(15, 20, &[event(17, "a", ["x", "x"])]);
        assert_eq!(past.lookup(&node("x"), 15, 20), Lookup::Revisions(vec![17]));

        past.refuse(5, 15);
        assert_eq!(past.lookup(&node("x"), 5, 20), Lookup::Refused);
        assert_eq!(past.lookup(&node("x"), 6, 20), Lookup::UnknownUpTo(15));

        // Only one of the two entries of revision 12 fits.
        past.prepend(6, 15, &[11, 12, 13, 14, 15].map(|revision| event(revision, "a", ["x", "y"])));
        assert_eq!(past.lookup(&node("x"), 11, 20), Lookup::Full);
        assert_eq!(past.lookup(&node("y"), 12, 20), Lookup::Revisions(vec![13, 14, 15]));
        past.push(&event(21, "a", ["y", "x"]));
        assert_eq!(past.lookup(&node("y"), 12, 21), Lookup::Full);
        assert_eq!(past.lookup(&node("y"), 13, 21), Lookup::Revisions(vec![14, 15, 21]));
    }
}
