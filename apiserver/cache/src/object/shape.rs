//! Tells cheaply which objects probably resemble each other.
//!
//! The first field set of `managedFields` lists the fields that an object was created with, and the UID of its owner.
//! It is therefore equal among the Pods of one ReplicaSet. The number of field sets tells whether they have a status
//! yet.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};

use kuorum_schema::codec::stored::Document;
use memchr::memmem::Finder;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Precedes the UID of an owner in a field set.
static OWNER: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(r#""k:{\"uid\":\""#));

/// The last object of some recent shapes. An entry has half of the shape's hash, and half of the create revision.
static LAST_CHILDREN: [AtomicU64; 4096] = [const { AtomicU64::new(0) }; 4096];

#[derive(Clone, Copy)]
pub(super) struct Shape {
    pub exact: u64,
    /// Leaves out the owner's UID, and is thus also equal among the Pods of many Jobs with one Pod each.
    pub family: u64,
}

impl Shape {
    /// Returns `None` for an object without managed fields.
    pub fn of(document: &Document) -> Option<Self> {
        let mut field_sets = document.field_sets();
        let first = field_sets.next()?.as_bytes();
        let later_sets = field_sets.count() as u64;

        let Some((before, uid, after)) = split_at_owner(first) else {
            let hash = xxh3_64_with_seed(first, later_sets);
            return Some(Shape { exact: hash, family: hash });
        };
        let family = xxh3_64_with_seed(after, xxh3_64_with_seed(before, later_sets));
        Some(Shape { exact: xxh3_64_with_seed(uid, family), family })
    }

    pub fn hashes(self) -> impl Iterator<Item = u64> {
        std::iter::once(self.exact).chain(self.has_owner().then_some(self.family))
    }

    /// Records an object of this shape, and returns whether it has an owner and no recent sibling. A wrong answer only
    /// costs memory.
    pub fn is_of_only_child(self, create_revision: u64) -> bool {
        if !self.has_owner() {
            return false;
        }

        let child = (self.exact >> 32 << 32) | u64::from(create_revision as u32);
        let last = LAST_CHILDREN[self.exact as usize % LAST_CHILDREN.len()].swap(child, Ordering::Relaxed);
        last == child || last >> 32 != child >> 32
    }

    fn has_owner(self) -> bool {
        self.exact != self.family
    }
}

/// Returns the text before the first owner's UID, the UID, and the rest.
fn split_at_owner(field_set: &[u8]) -> Option<(&[u8], &[u8], &[u8])> {
    let (before, rest) = field_set.split_at(OWNER.find(field_set)? + OWNER.needle().len());
    let (uid, after) = rest.split_at(memchr::memchr(b'\\', rest)?);
    Some((before, uid, after))
}
