//! One page of a list, with the memory that it holds.

use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_overload::fair_queue::Urgency;
use kuorum_apiserver_overload::transfer::LARGE_BYTES_MIN;
use kuorum_apiserver_state::context::ResourceRequest;
use kuorum_cache::Object;

use super::items::{Items, ListMeta, ShardInfo};
use super::token::ContinueToken;
use crate::verbs::holds::Holds;

pub struct Page {
    pub(super) revision: u64,
    pub(super) items: Items,
    pub(super) holds: Holds,
    pub next: Option<ContinueToken>,
    /// The number of remaining objects; only set without a selector.
    pub(super) remaining: Option<usize>,
    pub(super) shard_info: Option<ShardInfo>,
}

impl Page {
    pub fn revision(&self) -> u64 {
        self.revision
    }

    pub fn items(&self) -> Items {
        self.items.clone()
    }

    /// Asks to send the page.
    pub(super) fn admit(&self, request: &ResourceRequest<'_>, urgency: Urgency) -> Result<(), ApiError> {
        let bytes = match &self.items {
            Items::Range(cursor) => cursor.json_bytes(LARGE_BYTES_MIN),
            Items::Selected(_) => self.items.total(Object::json_len),
        };
        request.base.admit_response(bytes, urgency)
    }

    pub(super) fn is_larger_than(&self, limit: usize, size: impl Fn(&Object) -> usize) -> bool {
        let mut items = self.items.clone();
        let mut bytes = 0;
        while bytes <= limit && items.visit_next(|object| bytes += size(object)) {}
        bytes > limit
    }

    /// Returns the list metadata for this page.
    pub(super) fn meta(&self) -> ListMeta {
        ListMeta {
            resource_version: self.revision.to_string(),
            continue_token: self.next.as_ref().map(ContinueToken::encode),
            remaining_item_count: self.remaining,
            shard_info: self.shard_info.clone(),
        }
    }
}
