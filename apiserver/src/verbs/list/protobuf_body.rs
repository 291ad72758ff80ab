//! Encodes a protobuf list. The total length comes first, so all items are measured before any is sent.

use bytes::Bytes;
use kuorum_schema::protobuf as wire;

use super::body::{Items, ListMeta};
use crate::body::Body;
use crate::request::negotiate::View;
use crate::response::protobuf;
use crate::response::render::Renderer;

/// Size of one body frame of a long list.
const CHUNK_BYTES: usize = 128 << 10;
/// Copying a small message takes less time than waiting for it to be loaded from memory, so several are loaded at once.
const PREFETCHED_ITEMS: usize = 16;
/// The field number of `items` in every list.
const ITEMS: u32 = 2;

/// A list that is ready to be sent.
pub struct ProtobufList {
    renderer: Renderer,
    /// Magic, envelope and metadata.
    head: Vec<u8>,
    items: Items,
    bytes: usize,
}

impl ProtobufList {
    pub fn new(renderer: Renderer, items: Items, meta: &ListMeta) -> Self {
        let mut metadata = Vec::with_capacity(64);
        protobuf::encode_list_meta(&kuorum_schema::value::to_value(meta).unwrap_or_default(), &mut metadata);
        // A message that is not cached is encoded again when it is sent, so that a list holds no memory of its own.
        let len = metadata.len() + items.total(|object| protobuf::field_len(renderer.message_len(object)));
        let (api_version, kind) = match renderer.view() {
            View::PartialObjectMetadata | View::PartialObjectMetadataList => {
                (renderer.view_api_version(), "PartialObjectMetadataList".to_owned())
            }
            View::Object | View::Table => (&*renderer.kind().api_version, renderer.kind().descriptor.list_kind()),
        };
        let mut head = Vec::with_capacity(128);
        wire::write_envelope(api_version, &kind, len, &mut head, |out| out.extend_from_slice(&metadata));
        // The end of the envelope is written after the items.
        head.truncate(head.len() - wire::ENVELOPE_END.len());
        let bytes = head.len() - metadata.len() + len + wire::ENVELOPE_END.len();
        ProtobufList { renderer, head, items, bytes }
    }

    /// The memory that no other list shares.
    pub fn unshared_bytes(&self) -> usize {
        self.items.unshared_bytes()
    }

    /// Returns the body: a single buffer if it is small, otherwise streamed in parts.
    pub fn into_body(mut self) -> Body {
        if self.bytes <= CHUNK_BYTES {
            let bytes = self.bytes;
            return Body::full(self.next_part(bytes).unwrap_or_default());
        }
        Body::pull(std::iter::from_fn(move || self.next_part(CHUNK_BYTES)))
    }

    /// Returns the next `limit` bytes or a little more, or `None` at the end.
    fn next_part(&mut self, limit: usize) -> Option<Bytes> {
        if self.bytes == 0 {
            return None;
        }
        let mut out = std::mem::take(&mut self.head);
        // The last item of a part exceeds the limit.
        out.reserve((limit + limit / 4).min(self.bytes));
        let mut prefetched = 0_usize;
        while out.len() < limit {
            if prefetched == 0 {
                let upcoming = self.items.upcoming().iter().take(PREFETCHED_ITEMS);
                prefetched = upcoming.len();
                upcoming.for_each(|object| object.prefetch_message());
            }
            prefetched = prefetched.saturating_sub(1);
            let has_item = self.items.visit_next(|object| {
                let message = self.renderer.message(object);
                wire::write_field_head(ITEMS, message.encoded_len(), &mut out);
                message.write(&mut out);
            });
            if !has_item {
                out.extend_from_slice(wire::ENVELOPE_END);
                self.bytes = out.len();
                break;
            }
        }
        self.bytes = self.bytes.saturating_sub(out.len());
        Some(Bytes::from(out))
    }
}
