//! The field tables of gnostic's `openapi.v2.Document`.

use crate::Value;

use super::{FieldEncoding, Fields, write_message, write_named};
use crate::protobuf::{write_nested, write_string};

const PATH: Fields = &[
    ("get", 2, FieldEncoding::Message(operation)),
    ("put", 3, FieldEncoding::Message(operation)),
    ("post", 4, FieldEncoding::Message(operation)),
    ("delete", 5, FieldEncoding::Message(operation)),
    ("options", 6, FieldEncoding::Message(operation)),
    ("head", 7, FieldEncoding::Message(operation)),
    ("patch", 8, FieldEncoding::Message(operation)),
    ("parameters", 9, FieldEncoding::Messages(parameter)),
];
const OPERATION: Fields = &[
    ("tags", 1, FieldEncoding::Texts),
    ("description", 3, FieldEncoding::Text),
    ("operationId", 5, FieldEncoding::Text),
    ("produces", 6, FieldEncoding::Texts),
    ("consumes", 7, FieldEncoding::Texts),
    ("parameters", 8, FieldEncoding::Messages(parameter)),
    ("responses", 9, FieldEncoding::Message(responses)),
    ("schemes", 10, FieldEncoding::Texts),
    ("x-", 13, FieldEncoding::Extensions),
];
const BODY: Fields = &[
    ("description", 1, FieldEncoding::Text),
    ("name", 2, FieldEncoding::Text),
    ("in", 3, FieldEncoding::Text),
    ("required", 4, FieldEncoding::Boolean),
    ("schema", 5, FieldEncoding::Message(schema)),
];
const IN_QUERY: Fields = &[
    ("required", 1, FieldEncoding::Boolean),
    ("in", 2, FieldEncoding::Text),
    ("description", 3, FieldEncoding::Text),
    ("name", 4, FieldEncoding::Text),
    ("type", 6, FieldEncoding::Text),
    ("uniqueItems", 20, FieldEncoding::Boolean),
];
const IN_PATH: Fields = &[
    ("required", 1, FieldEncoding::Boolean),
    ("in", 2, FieldEncoding::Text),
    ("description", 3, FieldEncoding::Text),
    ("name", 4, FieldEncoding::Text),
    ("type", 5, FieldEncoding::Text),
    ("uniqueItems", 19, FieldEncoding::Boolean),
];
const SCHEMA: Fields = &[
    ("$ref", 1, FieldEncoding::Text),
    ("format", 2, FieldEncoding::Text),
    ("title", 3, FieldEncoding::Text),
    ("description", 4, FieldEncoding::Text),
    ("default", 5, FieldEncoding::Any),
    ("multipleOf", 6, FieldEncoding::Double),
    ("maximum", 7, FieldEncoding::Double),
    ("exclusiveMaximum", 8, FieldEncoding::Boolean),
    ("minimum", 9, FieldEncoding::Double),
    ("exclusiveMinimum", 10, FieldEncoding::Boolean),
    ("maxLength", 11, FieldEncoding::Integer),
    ("minLength", 12, FieldEncoding::Integer),
    ("pattern", 13, FieldEncoding::Text),
    ("maxItems", 14, FieldEncoding::Integer),
    ("minItems", 15, FieldEncoding::Integer),
    ("uniqueItems", 16, FieldEncoding::Boolean),
    ("maxProperties", 17, FieldEncoding::Integer),
    ("minProperties", 18, FieldEncoding::Integer),
    ("required", 19, FieldEncoding::Texts),
    ("enum", 20, FieldEncoding::Anys),
    ("additionalProperties", 21, FieldEncoding::Message(additional_properties)),
    ("type", 22, FieldEncoding::Message(types)),
    ("items", 23, FieldEncoding::Message(items)),
    ("allOf", 24, FieldEncoding::Messages(schema)),
    ("properties", 25, FieldEncoding::Map(schema)),
    ("example", 30, FieldEncoding::Any),
    ("x-", 31, FieldEncoding::Extensions),
];

pub(in super::super) fn write_head(info: &Value, out: &mut Vec<u8>) {
    write_string(1, "2.0", out);
    write_nested(2, out, |out| {
        write_message(info, &[("title", 1, FieldEncoding::Text), ("version", 2, FieldEncoding::Text)], out)
    });
}

pub(in super::super) fn write_path(path: &str, item: &Value, out: &mut Vec<u8>) {
    write_nested(8, out, |out| write_named(2, path, out, |out| write_message(item, PATH, out)));
}

pub(in super::super) fn write_definition(name: &str, definition: &Value, out: &mut Vec<u8>) {
    write_nested(9, out, |out| write_named(1, name, out, |out| schema(definition, out)));
}

fn operation(json: &Value, out: &mut Vec<u8>) {
    write_message(json, OPERATION, out);
}

fn responses(json: &Value, out: &mut Vec<u8>) {
    for (code, response) in super::members(json) {
        const RESPONSE: Fields =
            &[("description", 1, FieldEncoding::Text), ("schema", 2, FieldEncoding::Message(items))];
        write_named(1, code, out, |out| write_nested(1, out, |out| write_message(response, RESPONSE, out)));
    }
}

/// Writes a body, query or path parameter.
fn parameter(json: &Value, out: &mut Vec<u8>) {
    write_nested(1, out, |out| match json["in"].as_str() {
        Some("body") => write_nested(1, out, |out| write_message(json, BODY, out)),
        Some("query") => write_nested(2, out, |out| write_nested(3, out, |out| write_message(json, IN_QUERY, out))),
        _ => write_nested(2, out, |out| write_nested(4, out, |out| write_message(json, IN_PATH, out))),
    });
}

fn schema(json: &Value, out: &mut Vec<u8>) {
    write_message(json, SCHEMA, out);
}

/// Writes a schema inside a wrapper message.
fn items(json: &Value, out: &mut Vec<u8>) {
    write_nested(1, out, |out| schema(json, out));
}

fn types(json: &Value, out: &mut Vec<u8>) {
    write_string(1, json.as_str().unwrap_or_default(), out);
}

fn additional_properties(json: &Value, out: &mut Vec<u8>) {
    super::additional_properties(json, schema, out);
}
