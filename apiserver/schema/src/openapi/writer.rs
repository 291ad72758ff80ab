//! Serializes a document incrementally, as JSON or as gnostic protobuf. Paths come first, then definitions.

use crate::{Value, json};

use super::{Encoding, OpenApiVersion, Publisher, gnostic};
use crate::codec::print;
use crate::features::Release;

pub(super) struct Writer {
    dialect: OpenApiVersion,
    encoding: Encoding,
    /// The paths and definitions written so far. JSON lacks the enclosing braces.
    fragment: DocumentFragment,
    publisher: Publisher,
}

/// The serialized paths and definitions that a set of resources contributes to a document.
#[derive(Default)]
pub struct DocumentFragment {
    pub paths: Vec<u8>,
    pub definitions: Vec<u8>,
}

impl Writer {
    pub(super) fn new(dialect: OpenApiVersion, encoding: Encoding, publisher: Publisher) -> Self {
        Writer {
            dialect,
            encoding,
            fragment: DocumentFragment::default(),
            publisher,
        }
    }

    pub(super) fn write_path(&mut self, path: &str, item: &Value) {
        let out = &mut self.fragment.paths;
        match (self.encoding, self.dialect) {
            (Encoding::Json, _) => write_member(path, item, out),
            (Encoding::Protobuf, OpenApiVersion::V2) => gnostic::v2::write_path(path, item, out),
            (Encoding::Protobuf, OpenApiVersion::V3) => gnostic::v3::write_path(path, item, out),
        }
    }

    pub(super) fn write_definition(&mut self, name: &str, definition: &Value) {
        let out = &mut self.fragment.definitions;
        match (self.encoding, self.dialect) {
            (Encoding::Json, _) => write_member(name, definition, out),
            (Encoding::Protobuf, OpenApiVersion::V2) => gnostic::v2::write_definition(name, definition, out),
            (Encoding::Protobuf, OpenApiVersion::V3) => gnostic::v3::write_definition(name, definition, out),
        }
    }

    pub(super) fn into_fragment(self) -> DocumentFragment {
        self.fragment
    }

    pub(super) fn finish(self, release: Release) -> Vec<u8> {
        let [mut out, between, end] = frame(self.dialect, self.encoding, self.publisher, release);
        for part in [&self.fragment.paths, &between, &self.fragment.definitions, &end] {
            out.extend_from_slice(part);
        }
        out
    }
}

/// Returns the fixed parts of a document: before the paths, between paths and definitions, and after the definitions.
pub(super) fn frame(
    dialect: OpenApiVersion,
    encoding: Encoding,
    publisher: Publisher,
    release: Release,
) -> [Vec<u8>; 3] {
    let custom = publisher == Publisher::ApiExtensions;
    let info = match dialect {
        _ if custom => json!({"title": "Kubernetes CRD Swagger", "version": "v0.1.0"}),
        OpenApiVersion::V2 => json!({"title": "Kubernetes", "version": release.tag()}),
        OpenApiVersion::V3 => json!({"title": "Kubernetes", "version": release.to_string()}),
    };

    let mut head = Vec::new();
    if encoding == Encoding::Protobuf {
        // Protobuf fields are tagged, so they need no delimiters.
        match dialect {
            OpenApiVersion::V2 => gnostic::v2::write_head(&info, &mut head),
            OpenApiVersion::V3 => {
                gnostic::v3::write_head(&info, &if custom { Value::Null } else { security_schemes() }, &mut head);
            }
        }
        return [head, Vec::new(), Vec::new()];
    }

    let (start, between, after, end): (&[u8], &[u8], &[u8], &[u8]) = match dialect {
        OpenApiVersion::V2 => (
            br#"{"swagger":"2.0","info":"#,
            br#"},"definitions":{"#,
            br#"},"securityDefinitions":"#,
            br#","security":[{"BearerToken":[]}]}"#,
        ),
        OpenApiVersion::V3 => {
            (br#"{"openapi":"3.0.0","info":"#, br#"},"components":{"schemas":{"#, br#"},"securitySchemes":"#, b"}}")
        }
    };

    head.extend_from_slice(start);
    print(&info, &mut head);
    head.extend_from_slice(br#","paths":{"#);

    let mut tail = Vec::new();
    if custom {
        tail.extend_from_slice(b"}}}");
    } else {
        tail.extend_from_slice(after);
        print(&security_schemes(), &mut tail);
        tail.extend_from_slice(end);
    }
    [head, between.to_vec(), tail]
}

/// Appends a member of a JSON object, preceded by a comma unless it is the first.
fn write_member(name: &str, value: &Value, out: &mut Vec<u8>) {
    if !out.is_empty() {
        out.push(b',');
    }
    print(&Value::from(name), out);
    out.push(b':');
    print(value, out);
}

fn security_schemes() -> Value {
    json!({"BearerToken": {
        "description": "Bearer Token authentication", "in": "header", "name": "authorization", "type": "apiKey"}})
}
