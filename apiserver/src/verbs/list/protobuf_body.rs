//! Encodes a protobuf list. The total length comes first, so all items are measured before any is sent.

use bytes::Bytes;
use kuorum_apiserver_http::body::Body;
use kuorum_apiserver_http::body::part::{BodyPart, PartBuilder};
use kuorum_apiserver_http::request::negotiate::View;
use kuorum_apiserver_http::response::protobuf;
use kuorum_apiserver_state::response::render::Renderer;
use kuorum_cache::{Message, Object};
use kuorum_schema::bug::OrReportBug;
use kuorum_schema::protobuf as wire;

use super::items::{Items, ListMeta};
use super::parts::{self, CHUNK_BYTES};

/// The field number of `items` in every list.
const ITEMS: u32 = 2;

/// A list that is ready to be sent.
pub struct ProtobufList {
    renderer: Renderer,
    /// Magic, envelope, metadata, and the items that are already encoded.
    head: Vec<u8>,
    items: Items,
    /// Set if the cache has all messages, so that none has to be encoded.
    is_shared: bool,
    /// The bytes that remain to be sent.
    bytes: usize,
    /// How much of the last part was copied.
    copied_bytes: usize,
}

impl ProtobufList {
    pub fn new(renderer: Renderer, mut items: Items, meta: &ListMeta) -> Self {
        let mut encoded = Vec::with_capacity(64);
        protobuf::encode_list_meta(&kuorum_schema::value::to_value(meta).or_report_bug(), &mut encoded);

        // A conversion webhook's result could change an item's length between measuring and sending it. Such items are
        // therefore encoded now, which leaves `items` empty.
        if renderer.kind().conversion_webhook().is_some() {
            for object in items.by_ref() {
                let message = begin_item(&renderer, &object, &mut encoded);
                message.write(&mut encoded);
            }
        }

        // A message that is not cached is encoded again when it is sent, so that a list holds no memory of its own.
        let mut is_cached = true;
        let items_len = items.total(|object| {
            let len = renderer.message_len(object);
            is_cached &= renderer.has_cached_message(object);
            wire::field_len(len)
        });

        let len = encoded.len() + items_len;
        let (api_version, kind) = match renderer.view() {
            View::PartialObjectMetadata | View::PartialObjectMetadataList => {
                (renderer.view_api_version(), "PartialObjectMetadataList".to_owned())
            }
            View::Object | View::Table => (&*renderer.kind().api_version, renderer.kind().descriptor.list_kind()),
        };
        let mut head = Vec::with_capacity(128);
        wire::write_envelope(api_version, &kind, len, &mut head, |out| out.extend_from_slice(&encoded));

        // The end of the envelope is written after the items.
        head.truncate(head.len() - wire::ENVELOPE_END.len());
        let bytes = head.len() - encoded.len() + len + wire::ENVELOPE_END.len();
        let is_shared = is_cached && bytes > CHUNK_BYTES;
        ProtobufList {
            renderer,
            head,
            items,
            is_shared,
            bytes,
            copied_bytes: bytes.min(CHUNK_BYTES),
        }
    }

    /// The memory that no other list shares.
    pub fn unshared_bytes(&self) -> usize {
        self.head.len() + self.items.unshared_bytes()
    }

    /// Returns the body: a single buffer if it is small, otherwise streamed in parts. One that `is_compressed` later
    /// gains nothing from sharing.
    pub fn into_body(mut self, is_compressed: bool) -> Body {
        self.is_shared &= !is_compressed;
        if self.bytes <= CHUNK_BYTES {
            return Body::full(self.next_part(usize::MAX).map_or_else(Bytes::new, BodyPart::into_bytes));
        }
        let is_shared = self.is_shared;
        parts::into_body(move || self.next_part(CHUNK_BYTES), is_shared)
    }

    /// Returns the next `limit` bytes or a little more, or `None` at the end.
    fn next_part(&mut self, limit: usize) -> Option<BodyPart> {
        if self.bytes == 0 {
            return None;
        }

        let mut out = PartBuilder::expecting(self.copied_bytes);
        out.copied().append(&mut self.head);
        while out.bytes() < limit {
            let has_item = self.items.visit_next(|object| {
                let message = begin_item(&self.renderer, object, out.copied());
                if self.is_shared {
                    out.push_message(&message)
                } else {
                    message.write(out.copied())
                }
            });
            if !has_item {
                out.copied().extend_from_slice(wire::ENVELOPE_END);
                // This part is the last one, so nothing remains after the subtraction below.
                self.bytes = out.bytes();
                break;
            }
        }

        self.bytes = self.bytes.saturating_sub(out.bytes());
        self.copied_bytes = out.copied().len();
        Some(out.finish())
    }
}

/// Appends the head of an item's field, and returns the message that must follow it.
fn begin_item<'o>(renderer: &Renderer, object: &'o Object, out: &mut Vec<u8>) -> Message<'o> {
    let message = renderer.message(object);
    wire::write_field_head(ITEMS, message.encoded_len(), out);
    message
}
