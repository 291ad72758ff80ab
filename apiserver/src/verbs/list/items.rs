//! The contents of a list, in any format.

use std::sync::Arc;

use kuorum_cache::{Object, SnapshotCursor};
use kuorum_schema::Value;
use serde::Serialize;

use crate::verbs::density;

/// `metadata` of a list, fields in the order of the Go type.
#[derive(Default, Serialize)]
pub struct ListMeta {
    #[serde(rename = "resourceVersion", skip_serializing_if = "String::is_empty")]
    pub resource_version: String,
    #[serde(rename = "continue", skip_serializing_if = "Option::is_none")]
    pub continue_token: Option<String>,
    #[serde(rename = "remainingItemCount", skip_serializing_if = "Option::is_none")]
    pub remaining_item_count: Option<usize>,
    #[serde(rename = "shardInfo", skip_serializing_if = "Option::is_none")]
    pub shard_info: Option<ShardInfo>,
}

/// Tells a client that the server has applied its shard selector.
#[derive(Clone, Serialize)]
pub struct ShardInfo {
    pub selector: String,
}

/// The objects of a list.
#[derive(Clone)]
pub enum Items {
    /// A range of a snapshot.
    Range(SnapshotCursor),
    /// Objects that have already been selected.
    Selected(std::vec::IntoIter<Arc<Object>>),
}

impl Iterator for Items {
    type Item = Arc<Object>;

    fn next(&mut self) -> Option<Arc<Object>> {
        match self {
            Items::Range(cursor) => cursor.next_object().cloned(),
            Items::Selected(objects) => objects.next(),
        }
    }
}

impl Items {
    /// Like `next`, but does not touch the object's reference count, which other lists contend for. Returns `false` at
    /// the end.
    pub(super) fn visit_next(&mut self, visit: impl FnOnce(&Arc<Object>)) -> bool {
        match self {
            Items::Range(cursor) => cursor.next_object().map(visit).is_some(),
            Items::Selected(objects) => objects.next().as_ref().map(visit).is_some(),
        }
    }

    /// Returns the sum of `size` over the remaining objects.
    pub(super) fn total(&self, mut size: impl FnMut(&Object) -> usize) -> usize {
        match self {
            Items::Range(cursor) => {
                let mut cursor = cursor.clone();
                std::iter::from_fn(|| Some(size(cursor.next_object()?))).sum()
            }
            Items::Selected(objects) => objects.as_slice().iter().map(|object| size(object)).sum(),
        }
    }

    pub(super) fn are_dense(&self) -> bool {
        match self {
            Items::Range(_) => density::are_dense(self.clone()),
            Items::Selected(objects) => density::are_dense(objects.as_slice().iter().cloned()),
        }
    }

    /// The memory that no other list shares.
    pub(super) fn unshared_bytes(&self) -> usize {
        match self {
            Items::Range(_) => 0,
            Items::Selected(objects) => size_of_val(objects.as_slice()),
        }
    }

    /// Sorts the objects by ascending rank. The sort is stable, so equal ranks stay in name order.
    pub(super) fn sorted_by_rank(self, rank: fn(&Value) -> i64) -> Items {
        let mut objects: Vec<_> = self.collect();
        objects.sort_by_cached_key(|object| rank(&object.value()));
        Items::Selected(objects.into_iter())
    }
}
