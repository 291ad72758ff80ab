//! The field tables of gnostic's `openapi.v3.Document`.

use crate::Value;

use super::{FieldEncoding, Fields, write_message, write_named};
use crate::protobuf::{write_double, write_nested, write_string, write_varint};

const PATH: Fields = &[
    ("get", 4, FieldEncoding::Message(operation)),
    ("put", 5, FieldEncoding::Message(operation)),
    ("post", 6, FieldEncoding::Message(operation)),
    ("delete", 7, FieldEncoding::Message(operation)),
    ("options", 8, FieldEncoding::Message(operation)),
    ("head", 9, FieldEncoding::Message(operation)),
    ("patch", 10, FieldEncoding::Message(operation)),
    ("parameters", 13, FieldEncoding::Messages(parameter)),
];
const OPERATION: Fields = &[
    ("tags", 1, FieldEncoding::Texts),
    ("description", 3, FieldEncoding::Text),
    ("operationId", 5, FieldEncoding::Text),
    ("parameters", 6, FieldEncoding::Messages(parameter)),
    ("requestBody", 7, FieldEncoding::Message(request_body)),
    ("responses", 8, FieldEncoding::Message(responses)),
    ("x-", 13, FieldEncoding::Extensions),
];
const PARAMETER: Fields = &[
    ("name", 1, FieldEncoding::Text),
    ("in", 2, FieldEncoding::Text),
    ("description", 3, FieldEncoding::Text),
    ("required", 4, FieldEncoding::Boolean),
    ("schema", 10, FieldEncoding::Message(schema)),
];
const REQUEST_BODY: Fields = &[
    ("description", 1, FieldEncoding::Text),
    ("content", 2, FieldEncoding::Map(media_type)),
    ("required", 3, FieldEncoding::Boolean),
];
const RESPONSE: Fields = &[("description", 1, FieldEncoding::Text), ("content", 3, FieldEncoding::Map(media_type))];
const SCHEMA: Fields = &[
    ("nullable", 1, FieldEncoding::Boolean),
    ("readOnly", 3, FieldEncoding::Boolean),
    ("writeOnly", 4, FieldEncoding::Boolean),
    ("example", 7, FieldEncoding::Any),
    ("deprecated", 8, FieldEncoding::Boolean),
    ("title", 9, FieldEncoding::Text),
    ("multipleOf", 10, FieldEncoding::Double),
    ("maximum", 11, FieldEncoding::Double),
    ("exclusiveMaximum", 12, FieldEncoding::Boolean),
    ("minimum", 13, FieldEncoding::Double),
    ("exclusiveMinimum", 14, FieldEncoding::Boolean),
    ("maxLength", 15, FieldEncoding::Integer),
    ("minLength", 16, FieldEncoding::Integer),
    ("pattern", 17, FieldEncoding::Text),
    ("maxItems", 18, FieldEncoding::Integer),
    ("minItems", 19, FieldEncoding::Integer),
    ("uniqueItems", 20, FieldEncoding::Boolean),
    ("maxProperties", 21, FieldEncoding::Integer),
    ("minProperties", 22, FieldEncoding::Integer),
    ("required", 23, FieldEncoding::Texts),
    ("enum", 24, FieldEncoding::Anys),
    ("type", 25, FieldEncoding::Text),
    ("allOf", 26, FieldEncoding::Messages(schema)),
    ("oneOf", 27, FieldEncoding::Messages(schema)),
    ("anyOf", 28, FieldEncoding::Messages(schema)),
    ("not", 29, FieldEncoding::Message(inline_schema)),
    ("items", 30, FieldEncoding::Message(items)),
    ("properties", 31, FieldEncoding::Map(schema)),
    ("additionalProperties", 32, FieldEncoding::Message(additional_properties)),
    ("default", 33, FieldEncoding::Message(default)),
    ("description", 34, FieldEncoding::Text),
    ("format", 35, FieldEncoding::Text),
    ("x-", 36, FieldEncoding::Extensions),
];
const SECURITY_SCHEME: Fields = &[
    ("type", 1, FieldEncoding::Text),
    ("description", 2, FieldEncoding::Text),
    ("name", 3, FieldEncoding::Text),
    ("in", 4, FieldEncoding::Text),
];

pub(in super::super) fn write_head(info: &Value, security_schemes: &Value, out: &mut Vec<u8>) {
    write_string(1, "3.0.0", out);
    write_nested(2, out, |out| {
        write_message(info, &[("title", 1, FieldEncoding::Text), ("version", 6, FieldEncoding::Text)], out)
    });
    if !security_schemes.is_null() {
        let components = crate::json!({ "securitySchemes": security_schemes });
        write_nested(5, out, |out| {
            write_message(&components, &[("securitySchemes", 7, FieldEncoding::Map(security_scheme))], out)
        });
    }
}

pub(in super::super) fn write_path(path: &str, item: &Value, out: &mut Vec<u8>) {
    write_nested(4, out, |out| write_named(1, path, out, |out| write_message(item, PATH, out)));
}

pub(in super::super) fn write_definition(name: &str, definition: &Value, out: &mut Vec<u8>) {
    write_nested(5, out, |out| write_nested(1, out, |out| write_named(1, name, out, |out| schema(definition, out))));
}

fn operation(json: &Value, out: &mut Vec<u8>) {
    write_message(json, OPERATION, out);
}

fn parameter(json: &Value, out: &mut Vec<u8>) {
    write_nested(1, out, |out| write_message(json, PARAMETER, out));
}

fn request_body(json: &Value, out: &mut Vec<u8>) {
    write_nested(1, out, |out| write_message(json, REQUEST_BODY, out));
}

fn responses(json: &Value, out: &mut Vec<u8>) {
    for (code, response) in super::members(json) {
        write_named(2, code, out, |out| write_nested(1, out, |out| write_message(response, RESPONSE, out)));
    }
}

fn media_type(json: &Value, out: &mut Vec<u8>) {
    write_message(json, &[("schema", 1, FieldEncoding::Message(schema))], out);
}

fn security_scheme(json: &Value, out: &mut Vec<u8>) {
    write_nested(1, out, |out| write_message(json, SECURITY_SCHEME, out));
}

/// `SchemaOrReference`.
fn schema(json: &Value, out: &mut Vec<u8>) {
    if json["$ref"].is_string() {
        write_nested(2, out, |out| write_message(json, &[("$ref", 1, FieldEncoding::Text)], out));
    } else {
        write_nested(1, out, |out| inline_schema(json, out));
    }
}

fn inline_schema(json: &Value, out: &mut Vec<u8>) {
    write_message(json, SCHEMA, out);
}

fn items(json: &Value, out: &mut Vec<u8>) {
    write_nested(1, out, |out| schema(json, out));
}

fn additional_properties(json: &Value, out: &mut Vec<u8>) {
    super::additional_properties(json, schema, out);
}

/// `DefaultType` supports only scalars. It stays empty for other defaults.
fn default(json: &Value, out: &mut Vec<u8>) {
    match json {
        Value::Number(number) => write_double(1, number.as_f64().unwrap_or_default(), out),
        Value::Bool(value) => write_varint(2, i64::from(*value), out),
        Value::String(value) => write_string(3, value, out),
        _ => {}
    }
}
