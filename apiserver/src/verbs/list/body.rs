//! Encodes a JSON list as a header, the items and a trailer. The body is streamed, so a slow client holds only a
//! snapshot and a few parts.

use bytes::Bytes;
use kuorum_apiserver_http::body::Body;
use kuorum_apiserver_http::body::part::{BodyPart, PartBuilder};
use kuorum_apiserver_http::request::negotiate::View;
use kuorum_apiserver_http::response::reencode;
use kuorum_apiserver_state::clock;
use kuorum_apiserver_state::response::render::{Renderer, VerbatimItems};
use kuorum_apiserver_state::response::table;
use kuorum_schema::bug::OrReportBug;

use super::items::{Items, ListMeta};
use super::parts::{self, CHUNK_BYTES};
use super::protobuf_body::ProtobufList;

/// A list up to this size is sent as one buffer with a `Content-Length`.
const BUFFERED_BYTES_MAX: usize = 128 << 10;
const TRAILER: &[u8] = b"]}";

/// Encodes a list incrementally.
pub struct ListEncoder {
    renderer: Renderer,
    verbatim: Option<VerbatimItems>,
    items: Items,
    meta: ListMeta,
    now_unix: i64,
    state: EncoderState,
    /// Whether further items may follow those in `items`.
    expects_pages: bool,
    /// How much of the last part was copied.
    copied_bytes: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum EncoderState {
    /// Nothing has been written.
    Begin,
    /// The header has been written, but no item.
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

        if renderer.view() == View::Table {
            // kube-apiserver does not copy it into a table.
            meta.shard_info = None;
        }

        let items = match renderer.kind().row_sort_key() {
            Some(rank) if renderer.view() == View::Table => items.sorted_by_rank(rank),
            _ => items,
        };

        ListEncoder {
            verbatim: renderer.verbatim_items(),
            renderer,
            items,
            meta,
            now_unix: clock::unix_now(),
            state: EncoderState::Begin,
            expects_pages: false,
            copied_bytes: 0,
        }
    }

    /// Converts the list to protobuf.
    pub fn into_protobuf(self) -> ProtobufList {
        ProtobufList::new(self.renderer, self.items, &self.meta)
    }

    pub fn is_empty(&self) -> bool {
        !self.items.clone().visit_next(|_| {})
    }

    /// Returns about how much memory a body holds while it converts the list to another format.
    pub fn held_bytes(&self) -> usize {
        let mut items = self.items.clone();
        let mut largest = 0;
        while items.visit_next(|object| largest = largest.max(object.json_len())) {}
        largest + self.items.unshared_bytes() + reencode::PART_BYTES
    }

    /// Returns a body of indented JSON.
    pub fn into_indented(mut self) -> Body {
        reencode::indented(std::iter::from_fn(move || self.next_bytes()))
    }

    /// Separates the items from the rest of a list that is not empty.
    pub fn into_items(self) -> reencode::List<impl Iterator<Item = Vec<u8>> + Send + 'static> {
        let mut envelope = Vec::new();
        self.write_header(&mut envelope);
        envelope.extend_from_slice(self.empty_trailer());

        let ListEncoder { renderer, items, now_unix, .. } = self;
        let items_key = if renderer.view() == View::Table { "rows" } else { "items" };
        let len = items.total(|_| 1);
        let items = items.map(move |object| {
            let mut json = Vec::new();
            renderer.write_item(&object, now_unix, &mut json);
            json
        });
        reencode::List { envelope, items_key, len, items }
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
        let mut first = first;
        let verbatim = self.verbatim.as_ref().is_some_and(|items| items.is_for_all);
        parts::into_body(move || first.take().or_else(|| self.next_part(CHUNK_BYTES)), verbatim)
    }

    /// Keeps the list open after its items, for [`ListEncoder::continue_with`].
    pub fn expect_pages(&mut self) {
        self.expects_pages = true;
    }

    /// Adds a page after the previous one has been encoded, or ends the list.
    pub fn continue_with(&mut self, page: Option<Items>) {
        match page {
            Some(items) => self.items = items,
            None => self.expects_pages = false,
        }
    }

    /// Returns the next part, which is empty if the next page is needed, or `None` at the end.
    pub fn next_bytes(&mut self) -> Option<Bytes> {
        self.next_part(CHUNK_BYTES).map(BodyPart::into_bytes)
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
            let renderer = &self.renderer;
            let verbatim = &self.verbatim;
            let now_unix = self.now_unix;
            let opens_array = first && self.is_null_if_empty();
            let has_item = self.items.visit_next(|object| {
                if let Some(VerbatimItems { stored_prefix, head, is_for_all }) = verbatim
                    && (*is_for_all || renderer.is_complete(object))
                    && object.json_starts_with(stored_prefix.as_bytes())
                {
                    // The head begins with a comma, which the first item must not have.
                    let head = if first { &head.as_bytes()[1..] } else { head.as_bytes() };
                    out.copied().extend_from_slice(head);
                    return object.for_each_json_piece(stored_prefix.len(), |piece| out.push(piece));
                }

                let separator: &[u8] = match (first, opens_array) {
                    (false, _) => b",",
                    (true, true) => b"[",
                    (true, false) => b"",
                };
                out.copied().extend_from_slice(separator);
                renderer.write_item(object, now_unix, out.copied());
            });

            if has_item {
                self.state = EncoderState::Later;
            } else if self.expects_pages {
                return;
            } else {
                let trailer = if first { self.empty_trailer() } else { TRAILER };
                out.copied().extend_from_slice(trailer);
                self.state = EncoderState::Done;
            }
        }
    }

    fn write_header(&self, out: &mut Vec<u8>) {
        let meta = serde_json::to_vec(&self.meta).or_report_bug();
        let (kind, api_version) = match self.renderer.view() {
            View::Table => {
                let kind = Some(&**self.renderer.kind());
                table::write_head_with_metadata(self.renderer.view_version(), &meta, kind, out);
                if self.is_null_if_empty() {
                    // The first row opens the array.
                    out.pop();
                }
                return;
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

    /// Returns the end of a list without items.
    fn empty_trailer(&self) -> &'static [u8] {
        if self.is_null_if_empty() { b"null}" } else { TRAILER }
    }

    /// Whether upstream appends the items to a nil slice, as it does for metadata and for kinds without a printer.
    fn is_null_if_empty(&self) -> bool {
        let kind = self.renderer.kind();
        match self.renderer.view() {
            View::Object => false,
            View::Table => kind.custom.is_none() && kind.descriptor.hooks.table.is_none(),
            View::PartialObjectMetadata | View::PartialObjectMetadataList => true,
        }
    }
}
