//! Renders a stored object in the negotiated view: the full object, its metadata, or a Table row.
//!
//! Lists and watches share this renderer. The common case, JSON in the storage version, copies bytes without parsing.

use std::borrow::Cow;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, OnceLock};

use kuorum_apiserver_http::request::negotiate::{Format, View};
use kuorum_apiserver_http::response::{own_text, parse_own, protobuf};
use kuorum_apiserver_http::status::ApiError;
use kuorum_cache::{Message, Object, SlowPath, Variant};
use kuorum_kinds::kind::Kind;
use kuorum_schema::bug::OrReportBug;
use kuorum_schema::codec::stored::{self, Document};

use crate::context::ResourceRequest;
use crate::response::served_json::{changed_json, lacks_defaults, needs_webhook, webhook_result};
use crate::response::{partial, table};

/// Renders the objects of one kind for one request.
#[derive(Clone)]
pub struct Renderer {
    kind: Arc<Kind>,
    /// The kind in its storage version.
    stored: Arc<Kind>,
    /// Set if the storage version differs from the served one, or objects were written under another schema.
    convert: bool,
    view: View,
    format: Format,
    /// The view's API version: `v1` or `v1beta1`.
    view_version: &'static str,
    include: table::IncludeObject,
    /// [`Kind::prefix_omitted_in_lists`], once a list item has needed it.
    omitted_prefix: OnceLock<String>,
}

/// Whether a Table has its column definitions. In a watch, only the first event needs them.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Columns {
    Included,
    Omitted,
}

/// How to send a list item as a slice of its stored JSON.
pub struct VerbatimItems {
    /// The beginning of the stored JSON that `head` replaces.
    pub stored_prefix: String,
    /// A comma, and the beginning of an item.
    pub head: String,
    /// Whether any object may be sent this way. Otherwise only those may for which [`Renderer::is_complete`] holds.
    pub is_for_all: bool,
}

impl Renderer {
    /// Creates the renderer for a request. Fails with 400 for a Table with an unknown `includeObject`.
    pub fn for_request(request: &ResourceRequest<'_>) -> Result<Self, ApiError> {
        let stored = request.app.kinds.load().registry.storage_of(request.kind).clone();
        let include = match request.accept.view {
            View::Table => table::IncludeObject::parse(request.query.text("includeObject"))?,
            _ => table::IncludeObject::Metadata,
        };

        Ok(Renderer {
            convert: !Arc::ptr_eq(&stored, request.kind) || request.kind.is_revised(),
            kind: request.kind.clone(),
            stored,
            view: request.accept.view,
            format: request.accept.format,
            view_version: request.accept.view_version,
            include,
            omitted_prefix: OnceLock::new(),
        })
    }

    /// Returns a renderer whose Table rows have at least their object's metadata.
    pub fn with_row_metadata(&self) -> Self {
        let include = match self.include {
            table::IncludeObject::None => table::IncludeObject::Metadata,
            include => include,
        };
        Renderer { include, ..self.clone() }
    }

    pub fn view(&self) -> View {
        self.view
    }

    pub fn kind(&self) -> &Arc<Kind> {
        &self.kind
    }

    /// The view's API version: `v1` or `v1beta1`.
    pub fn view_version(&self) -> &'static str {
        self.view_version
    }

    /// The view's `apiVersion`, such as `meta.k8s.io/v1`.
    pub fn view_api_version(&self) -> &'static str {
        partial::api_version(self.view_version)
    }

    pub fn format(&self) -> Format {
        self.format
    }

    /// Whether objects are sent exactly as stored.
    pub fn is_verbatim(&self) -> bool {
        !self.convert && !self.defaults_on_read() && self.view == View::Object && self.format != Format::Protobuf
    }

    fn defaults_on_read(&self) -> bool {
        self.kind.descriptor.hooks.default_on_read.is_some()
    }

    /// Whether the served form of this object may differ from the stored one.
    fn converts(&self, object: &Object) -> bool {
        self.convert || lacks_defaults(&self.kind, object)
    }

    /// A cache key that is equal for renderers with identical output.
    pub fn id(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        (Arc::as_ptr(&self.kind) as usize, self.view as u8, self.format as u8, self.view_version, self.include)
            .hash(&mut hasher);
        hasher.finish()
    }

    /// The object's JSON in the served version.
    pub fn json<'o>(&self, object: &'o Object) -> Cow<'o, [u8]> {
        self.changed_json(object)
            .map_or_else(|| object.json(), |changed| changed.to_vec().into())
    }

    fn changed_json(&self, object: &Object) -> Option<Variant> {
        if self.converts(object) {
            changed_json(&self.kind, object)
        } else {
            None
        }
    }

    /// Whether the object is known to need no pruning or defaulting.
    pub fn is_complete(&self, object: &Object) -> bool {
        object.is_unchanged_in(self.kind.schema_id())
    }

    /// Returns the protobuf message of the rendered object, without the envelope.
    pub fn message<'o>(&self, object: &'o Object) -> Message<'o> {
        match self.view {
            View::Object | View::Table if self.converts(object) => {
                SlowPath::Conversion.count();
                let mut value = object.value();
                let mut out = Vec::new();
                self.kind.from_storage(&mut value);
                kuorum_schema::protobuf::encode(&value, &self.kind.schema, &mut out);
                out.into()
            }
            View::Object | View::Table => object.message(&self.kind.schema),
            _ if self.kind.hidden_annotation().is_some() || needs_webhook(&self.kind, object) => {
                Message::of_metadata(&parse_own(self.metadata(object, &object.document()).as_bytes()))
            }
            View::PartialObjectMetadata | View::PartialObjectMetadataList => object.metadata_message(),
        }
    }

    /// Returns the metadata of a metadata view or a Table row. It has the labels and annotations that a conversion
    /// webhook has set, but lacks the annotations that a built-in conversion adds.
    fn metadata<'d>(&self, object: &Object, document: &'d Document) -> Cow<'d, str> {
        match webhook_result(&self.kind, object) {
            Some(converted) => partial::metadata(&self.kind, &converted).into_owned().into(),
            None => partial::cached_metadata(&self.kind, document),
        }
    }

    /// Returns whether [`Renderer::message`] is one that the cache can hold.
    fn is_message_cacheable(&self, object: &Object) -> bool {
        match self.view {
            View::Object | View::Table => !self.converts(object),
            View::PartialObjectMetadata | View::PartialObjectMetadataList => {
                self.kind.hidden_annotation().is_none() && self.kind.conversion_webhook().is_none()
            }
        }
    }

    /// Returns whether [`Renderer::message`] needs no encoding.
    pub fn has_cached_message(&self, object: &Object) -> bool {
        object.has_cached_message() && self.is_message_cacheable(object)
    }

    /// Returns the length of [`Renderer::message`], which the cache mostly knows.
    pub fn message_len(&self, object: &Object) -> usize {
        match self.view {
            _ if !self.is_message_cacheable(object) => self.message(object).encoded_len(),
            View::Object | View::Table => object.message_len(&self.kind.schema),
            View::PartialObjectMetadata | View::PartialObjectMetadataList => object.metadata_message_len(),
        }
    }

    /// Returns how many bytes of JSON must be encoded for a list item, or an equivalent if it is only measured.
    pub fn encoding_work(&self, object: &Object) -> usize {
        /// Reading the length of a cached message costs one cache miss, or about as much as encoding this many bytes.
        const MEASURED_BYTES: usize = 16;

        let is_cached = self.format == Format::Protobuf && self.has_cached_message(object);
        if is_cached { MEASURED_BYTES } else { object.json_len() }
    }

    /// The `apiVersion` and `kind` of a rendered object.
    pub fn type_meta(&self) -> (&str, &str) {
        match self.view {
            View::PartialObjectMetadata | View::PartialObjectMetadataList => {
                (self.view_api_version(), "PartialObjectMetadata")
            }
            View::Object | View::Table => (&self.kind.api_version, self.kind.descriptor.kind),
        }
    }

    /// Tells how to send list items as slices of the stored JSON, if that is possible.
    pub fn verbatim_items(&self) -> Option<VerbatimItems> {
        if self.view != View::Object || self.format == Format::Protobuf {
            return None;
        }
        if !self.convert {
            let stored_prefix = self.kind.prefix_omitted_in_lists();
            return Some(VerbatimItems {
                stored_prefix,
                head: ",{".to_owned(),
                is_for_all: !self.defaults_on_read(),
            });
        }

        let prefix = |kind: &Kind| format!("{{\"apiVersion\":\"{}\",", kind.api_version);
        let is_for_all = self.kind.differs_only_in_api_version();
        // After a change of the storage version, objects are mostly still in the one that their clients use.
        let stored_prefix = prefix(if is_for_all { &self.stored } else { &self.kind });
        Some(VerbatimItems {
            stored_prefix,
            head: format!(",{}", prefix(&self.kind)),
            is_for_all,
        })
    }

    /// Appends the object in the negotiated view, or as a Table row.
    pub fn write_item(&self, object: &Object, now_unix: i64, out: &mut Vec<u8>) {
        match self.view {
            View::Object => {
                let json = self.json(object);
                let omitted = self.omitted_prefix.get_or_init(|| self.kind.prefix_omitted_in_lists());
                match json.strip_prefix(omitted.as_bytes()) {
                    Some(rest) => {
                        out.push(b'{');
                        out.extend_from_slice(rest);
                    }
                    None => out.extend_from_slice(&json),
                }
            }
            View::Table => self.write_cached_row(object, now_unix, out),
            View::PartialObjectMetadata | View::PartialObjectMetadataList => {
                partial::wrap(&self.metadata(object, &object.document()), self.view_version, out);
            }
        }
    }

    fn write_cached_row(&self, object: &Object, now_unix: i64, out: &mut Vec<u8>) {
        let document = object.document();
        let json = document.text().trim_ascii_end();
        let metadata = &self.metadata(object, &document);
        if let Some(changed) = self.changed_json(object) {
            return self.write_row(&changed, json.as_bytes(), metadata, now_unix, out);
        }

        let row = table::Row {
            printed: stored::parse(&document).or_report_bug(),
            served: json,
            metadata,
        };
        row.write(&self.kind, self.view_version, self.include, now_unix, out);
    }

    fn write_row(&self, json: &[u8], stored: &[u8], metadata: &str, now_unix: i64, out: &mut Vec<u8>) {
        // All versions of a built-in kind are printed from the storage version.
        let has_own_conversion = self.kind.descriptor.hooks.to_storage.is_some();
        let printed = parse_own(if has_own_conversion { stored } else { json });
        let row = table::Row { printed, served: own_text(json), metadata };
        row.write(&self.kind, self.view_version, self.include, now_unix, out);
    }

    /// Appends a standalone object, for a GET or a watch event.
    pub fn write_single(&self, object: &Object, columns: Columns, now_unix: i64, out: &mut Vec<u8>) {
        if self.format == Format::Protobuf {
            return self.write_protobuf(object, out, |_, _| {});
        }

        match self.view {
            View::Object => out.extend_from_slice(&self.json(object)),
            View::Table => {
                let document = object.document();
                let stored = document.text().trim_ascii_end().as_bytes();
                self.write_table_head(stored, columns, out);
                self.write_row(&self.json(object), stored, &self.metadata(object, &document), now_unix, out);
                out.extend_from_slice(table::TAIL);
            }
            View::PartialObjectMetadata | View::PartialObjectMetadataList => self.write_item(object, now_unix, out),
        }
    }

    /// Appends an object's message in its envelope. `write_head` is called first, with the length of both.
    pub fn write_protobuf(&self, object: &Object, out: &mut Vec<u8>, write_head: impl FnOnce(usize, &mut Vec<u8>)) {
        let (api_version, kind) = self.type_meta();
        let message = self.message(object);
        let len = message.encoded_len();
        out.reserve(len + 128);
        write_head(kuorum_schema::protobuf::envelope_len(api_version, kind, len), out);
        kuorum_schema::protobuf::write_envelope(api_version, kind, len, out, |out| message.write(out));
    }

    /// Like [`Renderer::write_single`], for an object that is not stored (a bookmark).
    pub fn write_single_json(&self, json: &[u8], columns: Columns, now_unix: i64, out: &mut Vec<u8>) {
        if self.format == Format::Protobuf {
            let mut view = Vec::new();
            let json = match self.view {
                View::PartialObjectMetadata | View::PartialObjectMetadataList => {
                    partial::encode(&self.kind, json, self.view_version, &mut view);
                    &view
                }
                View::Object | View::Table => json,
            };
            // Protobuf is only negotiated for kinds in the catalog, so this cannot fail.
            protobuf::encode_body(json, out);
            return;
        }

        match self.view {
            View::Object => out.extend_from_slice(json),
            View::Table => {
                self.write_table_head(json, columns, out);
                self.write_row(json, json, &partial::metadata(&self.kind, json), now_unix, out);
                out.extend_from_slice(table::TAIL);
            }
            View::PartialObjectMetadata | View::PartialObjectMetadataList => {
                partial::encode(&self.kind, json, self.view_version, out);
            }
        }
    }

    /// Begins a Table whose only row is the object `json`.
    fn write_table_head(&self, json: &[u8], columns: Columns, out: &mut Vec<u8>) {
        let revision = partial::resource_version(json);
        let is_repeated = self.kind.descriptor.hooks.table.is_some_and(|printer| printer.repeats_columns);
        let has_columns = columns == Columns::Included || is_repeated;
        table::write_head(self.view_version, &revision, has_columns.then_some(&*self.kind), out);
    }
}
