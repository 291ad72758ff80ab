//! Encodes the events of a watch in the format that its client has negotiated.

use std::sync::Arc;

use bytes::Bytes;
use kuorum_apiserver_http::request::negotiate;
use kuorum_apiserver_http::response::protobuf;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::clock;
use kuorum_apiserver_state::response::render::{Columns, Renderer};
use kuorum_cache::Object;
use kuorum_cache::watch::{ChunkLimits, EventType, Format, JsonLines};
use kuorum_kinds::kind::Kind;
use kuorum_schema::api::meta_v1::ObjectMeta;
use kuorum_schema::bug::OrReportBug;
use kuorum_schema::{cbor, json, object};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Bookmark {
    /// Tells the client where it can resume.
    Progress,
    /// Also tells it that it has all objects of a streamed list.
    InitialEventsEnd,
}

/// Encodes events for one client.
pub(super) struct EventEncoder {
    /// Only the first event of a Table has the column definitions.
    first_format: RenderedFormat,
    later_format: RenderedFormat,
    /// Whether the events carry the stored JSON, and need neither of those formats.
    is_verbatim: bool,
    has_sent_event: bool,
}

impl EventEncoder {
    pub fn new(renderer: Renderer) -> Self {
        let is_verbatim = renderer.is_verbatim() && renderer.format() != negotiate::Format::Cbor;
        let renderer = Arc::new(renderer);
        EventEncoder {
            first_format: RenderedFormat { renderer: renderer.clone(), columns: Columns::Included },
            later_format: RenderedFormat { renderer, columns: Columns::Omitted },
            is_verbatim,
            has_sent_event: false,
        }
    }

    /// Returns the format of the next chunk.
    pub fn format(&self) -> &dyn Format {
        if self.is_verbatim { &JsonLines } else { self.rendered_format() }
    }

    fn rendered_format(&self) -> &RenderedFormat {
        if self.has_sent_event {
            &self.later_format
        } else {
            &self.first_format
        }
    }

    pub fn sends_whole_objects(&self) -> bool {
        self.first_format.renderer.view() == negotiate::View::Object
    }

    /// A chunk has one format, so a rendered first event gets a chunk of its own.
    pub fn limits(&self) -> ChunkLimits {
        if self.is_verbatim || self.has_sent_event {
            return ChunkLimits::default();
        }
        ChunkLimits { events: 1, ..ChunkLimits::default() }
    }

    /// Records that the first event has been encoded.
    pub fn record_event(&mut self) {
        self.has_sent_event = true;
    }

    pub fn error(&self, error: &ApiError) -> Bytes {
        error_event(error, self.first_format.renderer.format())
    }

    /// Encodes a BOOKMARK event, whose object only has a `resourceVersion`.
    pub fn bookmark(&mut self, revision: u64, bookmark: Bookmark) -> Bytes {
        let renderer = &*self.first_format.renderer;
        // In a Table, the annotation that ends the initial events is in the row's object.
        let renderer = if bookmark == Bookmark::InitialEventsEnd {
            &renderer.with_row_metadata()
        } else {
            renderer
        };
        let object = bookmark_object(renderer.kind(), revision, bookmark);
        let mut out = Vec::with_capacity(object.len() + 64);
        write_event("BOOKMARK", renderer.format(), &mut out, |out| {
            renderer.write_single_json(&object, self.rendered_format().columns, clock::unix_now(), out);
        });
        self.record_event();
        Bytes::from(out)
    }
}

fn bookmark_object(kind: &Kind, revision: u64, bookmark: Bookmark) -> Vec<u8> {
    let mut metadata = object!(ObjectMeta { RESOURCE_VERSION: revision.to_string() });
    if bookmark == Bookmark::InitialEventsEnd {
        metadata["annotations"] = json!({ "k8s.io/initial-events-end": "true" });
    }
    kind.encode_blank(metadata)
}

/// An event format that differs from the stored JSON.
struct RenderedFormat {
    renderer: Arc<Renderer>,
    columns: Columns,
}

impl Format for RenderedFormat {
    fn id(&self) -> u64 {
        // Watchers with equal IDs share their encoded events. The two formats of one renderer must therefore differ,
        // which they do in the lowest bit. Another bit is always set, because 0 is the ID of `JsonLines`.
        const RENDERED_BIT: u64 = 0b10;
        let columns_bit = u64::from(self.columns == Columns::Included);
        (self.renderer.id().rotate_left(1) ^ columns_bit) | RENDERED_BIT
    }

    fn line(&self, kind: EventType, object: &Object, out: &mut Vec<u8>) {
        if self.renderer.format() == negotiate::Format::Protobuf {
            let write_head = |len, out: &mut Vec<u8>| protobuf::write_frame_head(kind.as_str(), len, out);
            return self.renderer.write_protobuf(object, out, write_head);
        }
        write_event(kind.as_str(), self.renderer.format(), out, |out| {
            self.renderer.write_single(object, self.columns, clock::unix_now(), out);
        });
    }
}

/// Appends one event around the object that `write` appends, as a JSON line, a protobuf frame or a CBOR item.
fn write_event(kind: &str, format: negotiate::Format, out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    match format {
        negotiate::Format::Json | negotiate::Format::Yaml => {}
        negotiate::Format::Protobuf => {
            let mut object = Vec::new();
            write(&mut object);
            protobuf::write_frame_head(kind, object.len(), out);
            return out.append(&mut object);
        }
        negotiate::Format::Cbor => {
            let mut json = Vec::new();
            write_event(kind, negotiate::Format::Json, &mut json, write);
            return cbor::encode(&kuorum_schema::codec::parse(&json).or_report_bug(), out);
        }
    }

    for part in ["{\"type\":\"", kind, "\",\"object\":"] {
        out.extend_from_slice(part.as_bytes());
    }
    write(out);
    out.extend_from_slice(b"}\n");
}

pub(super) fn error_event(error: &ApiError, format: negotiate::Format) -> Bytes {
    let mut out = Vec::new();
    let status = error.status().to_json();
    write_event("ERROR", format, &mut out, |out| match format {
        negotiate::Format::Protobuf => drop(protobuf::encode_body(&status, out)),
        _ => out.extend_from_slice(&status),
    });
    Bytes::from(out)
}
