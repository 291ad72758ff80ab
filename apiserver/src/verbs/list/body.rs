//! Encodes a JSON list as a header, the items and a trailer. The body is streamed, so a slow client holds only a
//! snapshot and a few parts.

use std::sync::Arc;

use bytes::Bytes;
use kuorum_cache::{Object, SnapshotCursor};
use kuorum_schema::Value;
use serde::Serialize;

use super::protobuf_body::ProtobufList;
use crate::body::Body;
use crate::body::part::{BodyPart, PartBuilder};
use crate::request::negotiate::View;
use crate::response::render::Renderer;
use crate::response::table;

/// Size of one body frame of a long list; large enough to make framing cheap.
const CHUNK_BYTES: usize = 128 << 10;
/// A list up to this size is sent as one buffer with a `Content-Length`.
const BUFFERED_BYTES_MAX: usize = 128 << 10;

/// `metadata` of a list, fields in the order of the Go type.
#[derive(Default, Serialize)]
pub struct ListMeta {
    #[serde(rename = "resourceVersion", skip_serializing_if = "String::is_empty")]
    pub resource_version: String,
    #[serde(rename = "continue", skip_serializing_if = "Option::is_none")]
    pub continue_token: Option<String>,
    #[serde(rename = "remainingItemCount", skip_serializing_if = "Option::is_none")]
    pub remaining_item_count: Option<usize>,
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

    /// Returns some of the next objects, without advancing.
    pub(super) fn upcoming(&self) -> &[Arc<Object>] {
        match self {
            Items::Range(cursor) => cursor.upcoming(),
            Items::Selected(objects) => objects.as_slice(),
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

    /// The memory that no other list shares.
    pub(super) fn unshared_bytes(&self) -> usize {
        match self {
            Items::Range(_) => 0,
            Items::Selected(objects) => size_of_val(objects.as_slice()),
        }
    }

    /// Sorts the objects by ascending rank. The sort is stable, so equal ranks stay in name order.
    fn sorted_by_rank(self, rank: fn(&Value) -> i64) -> Items {
        let mut objects: Vec<_> = self.collect();
        objects.sort_by_cached_key(|object| rank(&object.value()));
        Items::Selected(objects.into_iter())
    }
}

/// How to send an item as a slice of its stored JSON.
struct VerbatimItems {
    /// The beginning of the stored JSON that `head` replaces.
    stored_prefix: String,
    /// A comma, and the beginning of an item.
    head: String,
}

/// Encodes a list incrementally.
pub struct ListEncoder {
    renderer: Renderer,
    verbatim: Option<VerbatimItems>,
    items: Items,
    meta: ListMeta,
    now_unix: i64,
    state: EncoderState,
    /// How much of the last part was copied.
    copied_bytes: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum EncoderState {
    Begin,
    First,
    Later,
    Done,
}

impl ListEncoder {
    pub fn new(renderer: Renderer, items: Items, mut meta: ListMeta) -> Self {
        if renderer.kind().is_unstructured() && renderer.view() == View::Object {
            // Custom resource lists are unstructured, so they include an empty `continue`.
            meta.continue_token.get_or_insert_default();
        }
        let items = match renderer.kind().row_sort_key() {
            Some(rank) if renderer.view() == View::Table => items.sorted_by_rank(rank),
            _ => items,
        };
        let verbatim = (renderer.item_prefixes())
            .map(|(stored_prefix, prefix)| VerbatimItems { stored_prefix, head: format!(",{prefix}") });
        let (now_unix, state) = (crate::clock::unix_now(), EncoderState::Begin);
        ListEncoder { renderer, verbatim, items, meta, now_unix, state, copied_bytes: 0 }
    }

    /// Converts the list to protobuf.
    pub fn into_protobuf(self) -> ProtobufList {
        ProtobufList::new(self.renderer, self.items, &self.meta)
    }

    /// Encodes the whole list as compact JSON, without a final newline.
    pub fn into_vec(mut self) -> Vec<u8> {
        let mut out = PartBuilder::default();
        self.fill(&mut out, usize::MAX);
        out.finish().into_bytes().into()
    }

    /// Returns a JSON body with a final newline, as a single buffer if it is small.
    pub fn into_body(mut self) -> Body {
        let first = self.next_part(BUFFERED_BYTES_MAX);
        if self.state == EncoderState::Done {
            return Body::full(first.map_or_else(Bytes::new, BodyPart::into_bytes));
        }
        let (mut first, verbatim) = (first, self.verbatim.is_some());
        let parts = std::iter::from_fn(move || first.take().or_else(|| self.next_part(CHUNK_BYTES)));
        // Rendered parts are single buffers, and rendering keeps holding the request's seats.
        if verbatim { Body::parts(parts) } else { Body::pull(parts.map(BodyPart::into_bytes)) }
    }

    /// The next `limit` bytes or a little more; `None` at the end.
    fn next_part(&mut self, limit: usize) -> Option<BodyPart> {
        if self.state == EncoderState::Done {
            return None;
        }
        let mut out = PartBuilder::expecting(self.copied_bytes);
        self.fill(&mut out, limit);
        self.copied_bytes = out.copied().len();
        if self.state == EncoderState::Done {
            out.copied().push(b'\n');
        }
        Some(out.finish())
    }

    /// Appends items until there are `limit` bytes, or to the end.
    fn fill(&mut self, out: &mut PartBuilder, limit: usize) {
        if self.state == EncoderState::Begin {
            self.write_header(out.copied());
            self.state = EncoderState::First;
        }
        while self.state != EncoderState::Done && out.bytes() < limit {
            let first = self.state == EncoderState::First;
            let (renderer, verbatim, now_unix) = (&self.renderer, &self.verbatim, self.now_unix);
            let has_item = self.items.visit_next(|object| {
                if let Some(VerbatimItems { stored_prefix, head }) = verbatim
                    && object.partial_json().starts_with(stored_prefix.as_bytes())
                {
                    out.copied().extend_from_slice(&head.as_bytes()[usize::from(first)..]);
                    return object.for_each_json_piece(stored_prefix.len(), |piece| out.push(piece));
                }
                let separator: &[u8] = match (first, renderer.view()) {
                    (false, _) => b",",
                    // An empty metadata list is `null`, like a nil slice in Go.
                    (true, View::PartialObjectMetadata | View::PartialObjectMetadataList) => b"[",
                    (true, _) => b"",
                };
                out.copied().extend_from_slice(separator);
                renderer.write_item(object, now_unix, out.copied());
            });
            self.state = match (has_item, first) {
                (true, _) => EncoderState::Later,
                (false, first) => {
                    self.write_trailer(first, out.copied());
                    EncoderState::Done
                }
            };
        }
    }

    fn write_header(&self, out: &mut Vec<u8>) {
        // Serializing strings and numbers cannot fail.
        let meta = serde_json::to_vec(&self.meta).unwrap_or_default();
        let (kind, api_version) = match self.renderer.view() {
            View::Table => {
                let kind = Some(&**self.renderer.kind());
                return table::write_head_with_metadata(self.renderer.view_version(), &meta, kind, out);
            }
            View::Object => (self.renderer.kind().descriptor.list_kind(), &*self.renderer.kind().api_version),
            View::PartialObjectMetadata | View::PartialObjectMetadataList => {
                ("PartialObjectMetadataList".to_owned(), self.renderer.view_api_version())
            }
        };
        for part in [
            b"{\"kind\":\"",
            kind.as_bytes(),
            b"\",\"apiVersion\":\"",
            api_version.as_bytes(),
            b"\",\"metadata\":",
            &meta,
        ] {
            out.extend_from_slice(part);
        }
        out.extend_from_slice(b",\"items\":");
        if self.renderer.view() == View::Object {
            out.push(b'[');
        }
    }

    fn write_trailer(&self, empty: bool, out: &mut Vec<u8>) {
        let partial = matches!(self.renderer.view(), View::PartialObjectMetadata | View::PartialObjectMetadataList);
        out.extend_from_slice(if partial && empty { b"null}" } else { b"]}" });
    }
}
