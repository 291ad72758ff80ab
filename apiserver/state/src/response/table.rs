//! Table responses: the columns and cells that kubectl prints, produced by the kind's printer.

use bytes::Bytes;
use http::StatusCode;
use kuorum_apiserver_http::response::{Response, own_text, parse_own, respond};
use kuorum_apiserver_http::status::ApiError;
use kuorum_kinds::kind::Kind;
use kuorum_kinds::table::ColumnDefinition;
use kuorum_schema::Value;
use serde::Serialize;

use super::partial;
use crate::context::ResourceRequest;

/// How much of its object a row includes (`includeObject`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum IncludeObject {
    #[default]
    Metadata,
    Object,
    None,
}

impl IncludeObject {
    pub fn parse(text: &str) -> Result<Self, ApiError> {
        match text {
            "" | "Metadata" => Ok(IncludeObject::Metadata),
            "Object" => Ok(IncludeObject::Object),
            "None" => Ok(IncludeObject::None),
            other => Err(ApiError::bad_request(format!(
                "Unable to convert to Table as requested: includeObject: Invalid value: {other:?}: must be 'Metadata', 'Object', 'None', or empty"
            ))),
        }
    }
}

/// Closes a Table after its last row.
pub const TAIL: &[u8] = b"]}";

/// Responds with a one-row Table for an object, given as compact JSON.
pub fn object(
    request: &ResourceRequest<'_>,
    kind: &Kind,
    code: StatusCode,
    json: &Bytes,
) -> Result<Response, ApiError> {
    let include = IncludeObject::parse(request.query.text("includeObject"))?;
    let version = request.accept.view_version;
    let mut out = Vec::with_capacity(2048);
    write_head(version, &partial::resource_version(json), Some(kind), &mut out);
    write_row(kind, json, version, include, crate::clock::unix_now(), &mut out);
    out.extend_from_slice(TAIL);
    Ok(respond::json(code, out, &request.accept))
}

/// Appends the start of a Table, up to its first row. `columns` is the kind whose column definitions are included, or
/// `None` if an earlier watch event carried them.
pub fn write_head(view_version: &str, resource_version: &str, columns: Option<&Kind>, out: &mut Vec<u8>) {
    let meta = if resource_version.is_empty() {
        "{}".to_owned()
    } else {
        format!("{{\"resourceVersion\":\"{resource_version}\"}}")
    };
    write_head_with_metadata(view_version, meta.as_bytes(), columns, out);
}

/// Like [`write_head`], but takes the list's entire metadata as JSON.
pub fn write_head_with_metadata(view_version: &str, meta: &[u8], columns: Option<&Kind>, out: &mut Vec<u8>) {
    out.extend_from_slice(b"{\"kind\":\"Table\",\"apiVersion\":\"");
    out.extend_from_slice(partial::api_version(view_version).as_bytes());
    out.extend_from_slice(b"\",\"metadata\":");
    out.extend_from_slice(meta);
    out.extend_from_slice(b",\"columnDefinitions\":");

    match columns {
        None => out.extend_from_slice(b"null"),
        Some(kind) => {
            let columns: Vec<Column> = kind.column_definitions().into_iter().map(Column::from).collect();
            write_json(&columns, out);
        }
    }
    out.extend_from_slice(b",\"rows\":[");
}

/// A column definition, with fields in the order of the Go type.
#[derive(Serialize)]
struct Column<'a> {
    name: &'a str,
    #[serde(rename = "type")]
    kind: &'a str,
    format: &'a str,
    description: std::borrow::Cow<'a, str>,
    priority: i32,
}

impl<'a> From<ColumnDefinition<'a>> for Column<'a> {
    fn from(definition: ColumnDefinition<'a>) -> Self {
        let ColumnDefinition { name, kind, format, description, priority } = definition;
        Column { name, kind, format, description, priority }
    }
}

/// Appends the row for an object. `now_unix` is in seconds and is used to compute ages.
pub fn write_row(
    kind: &Kind,
    json: &[u8],
    view_version: &str,
    include: IncludeObject,
    now_unix: i64,
    out: &mut Vec<u8>,
) {
    let mut printed = parse_own(json);
    kind.to_storage(&mut printed);
    let metadata = partial::metadata(kind, json);
    let row = Row { printed, served: own_text(json), metadata: &metadata };
    row.write(kind, view_version, include, now_unix, out);
}

/// The forms of an object that make up its row.
pub struct Row<'a> {
    /// The object that the kind's printer reads.
    pub printed: Value,
    /// The JSON for `includeObject=Object`.
    pub served: &'a str,
    /// The JSON of the metadata that the row carries otherwise.
    pub metadata: &'a str,
}

impl Row<'_> {
    pub fn write(&self, kind: &Kind, view_version: &str, include: IncludeObject, now_unix: i64, out: &mut Vec<u8>) {
        out.extend_from_slice(b"{\"cells\":");
        write_json(&kind.cells(&self.printed, now_unix), out);
        if let Some(conditions) = kind.row_conditions(&self.printed) {
            out.extend_from_slice(b",\"conditions\":");
            write_json(&conditions, out);
        }

        out.extend_from_slice(b",\"object\":");
        match include {
            IncludeObject::Metadata => partial::wrap(self.metadata, view_version, out),
            IncludeObject::Object => out.extend_from_slice(self.served.as_bytes()),
            IncludeObject::None => out.extend_from_slice(b"null"),
        }
        out.push(b'}');
    }
}

fn write_json(value: &impl Serialize, out: &mut Vec<u8>) {
    let start = out.len();
    // Serializing values and strings cannot fail. If it does, discard the partial output.
    if serde_json::to_writer(&mut *out, value).is_err() {
        out.truncate(start);
        out.extend_from_slice(b"null");
    }
}
