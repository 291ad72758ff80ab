//! The typed encoder, which writes fields in Go struct order and unset fields as Go does.

use crate::{Map, Value};
use smallvec::SmallVec;

use super::fields_v1;
use super::print::{print, print_string, print_verbatim};
use crate::model::unset::{is_kept_empty, is_unset};
use crate::model::{AnyKind, Field, Node, Object, Omit, ScalarKind, Schema};
use crate::value::{Key, name};

/// Appends compact JSON, with fields in Go struct order and unset fields as Go prints them.
///
/// Unknown fields are omitted.
pub fn encode(value: &Value, schema: &Schema, out: &mut Vec<u8>) {
    Encoder { out, version_offset: None, keeps_empty: true }.encode_value(value, schema);
}

/// Like [`encode`], but omits `metadata.resourceVersion`. Returns the offset, relative to the start of the object in
/// `out`, at which to insert `"resourceVersion":"<mod revision>",`.
///
/// Empty lists and maps become `null`, except in groups that kube-apiserver stores as JSON. It stores the other groups
/// as protobuf, which cannot distinguish empty from nil.
pub fn encode_stored(value: &Value, schema: &Schema, out: &mut Vec<u8>) -> u32 {
    let start = out.len();
    let mut encoder = Encoder {
        out,
        version_offset: Some(start),
        keeps_empty: is_stored_as_json(schema),
    };
    match (value, &schema.node) {
        (Value::Object(members), Node::Object(object)) => encoder.encode_object(members, object, ObjectPosition::Root),
        _ => encoder.encode_value(value, schema),
    }

    let offset = encoder.version_offset.unwrap_or(start);
    u32::try_from(offset - start).unwrap_or(u32::MAX)
}

/// Groups whose objects kube-apiserver stores as JSON.
const JSON_GROUPS: [&str; 2] = ["apiextensions.k8s.io", "apiregistration.k8s.io"];

fn is_stored_as_json(schema: &Schema) -> bool {
    let kinds = schema.as_object().map_or(&[][..], |object| &object.kinds[..]);
    kinds.iter().any(|kind| JSON_GROUPS.contains(&&*kind.group))
}

/// The position of the object being encoded. The resource version belongs in the root object's `metadata`.
#[derive(Clone, Copy, PartialEq)]
enum ObjectPosition {
    Root,
    RootMetadata,
    Other,
}

struct Encoder<'o> {
    out: &'o mut Vec<u8>,
    /// The insertion offset of the resource version. `None` if it is encoded like any other field.
    version_offset: Option<usize>,
    /// Whether an explicit `[]` or `{}` is printed where Go prints `null` for an unset field.
    keeps_empty: bool,
}

impl Encoder<'_> {
    fn encode_value(&mut self, value: &Value, schema: &Schema) {
        if let Some(source) = value.source()
            && (source.has_type(schema) || matches!(schema.node, Node::Any(AnyKind::FieldsV1 | AnyKind::RawExtension)))
        {
            return self.out.extend_from_slice(source.text().as_bytes());
        }

        match (&schema.node, value) {
            (Node::Object(object), Value::Object(members)) => {
                self.encode_object(members, object, ObjectPosition::Other)
            }
            (Node::List(list), Value::Array(items)) => {
                let schema = list.items.resolve();
                self.out.push(b'[');
                for (at, item) in items.iter().enumerate() {
                    if at > 0 {
                        self.out.push(b',');
                    }
                    self.encode_value(item, schema);
                }
                self.out.push(b']');
            }
            (Node::Map(map), Value::Object(members)) => {
                let schema = map.values.resolve();
                self.out.push(b'{');
                for (at, (key, value)) in members.iter().enumerate() {
                    if at > 0 {
                        self.out.push(b',');
                    }
                    print_string(key, self.out);
                    self.out.push(b':');
                    self.encode_value(value, schema);
                }
                self.out.push(b'}');
            }
            (Node::Union(union), Value::Object(_)) => self.encode_value(value, union.object.resolve()),
            (Node::Union(union), Value::Array(_)) => match &union.list {
                Some(list) => self.encode_value(value, list.resolve()),
                None => print(value, self.out),
            },
            (Node::Scalar(_), Value::String(text)) => print_string(text, self.out),
            (Node::Any(AnyKind::FieldsV1), Value::Object(fields)) if fields_v1::is_set(fields) => {
                fields_v1::print_tree(fields, self.out)
            }
            _ => print(value, self.out),
        }
    }

    fn encode_object(&mut self, members: &Map, object: &Object, position: ObjectPosition) {
        if object.custom {
            return self.encode_custom(members, object, position);
        }

        let values = by_position(members, object);
        let brace_offset = self.out.len();
        self.out.push(b'{');

        let mut needs_comma = false;
        for (field, &value) in object.fields.iter().zip(&values) {
            if position == ObjectPosition::RootMetadata
                && self.version_offset.is_some()
                && field.key == name::RESOURCE_VERSION
            {
                if needs_comma {
                    self.out.push(b',');
                }
                self.version_offset = Some(self.out.len());
                needs_comma = false;
                continue;
            }

            let value =
                value.filter(|value| !is_unset(field, value) || (self.keeps_empty && is_kept_empty(field, value)));
            if value.is_none() && is_omitted_when_unset(field) {
                continue;
            }

            if needs_comma {
                self.out.push(b',');
            }

            needs_comma = true;
            self.out.push(b'"');
            self.out.extend_from_slice(field.name().as_bytes());
            self.out.extend_from_slice(b"\":");

            match (value, &field.schema().node) {
                (Some(Value::Object(metadata)), Node::Object(object))
                    if position == ObjectPosition::Root && field.key == name::METADATA =>
                {
                    self.encode_object(metadata, object, ObjectPosition::RootMetadata);
                }
                (None, Node::Object(object)) if position == ObjectPosition::Root && field.key == name::METADATA => {
                    self.encode_object(&Map::new(), object, ObjectPosition::RootMetadata);
                }
                (Some(value), _) => self.encode_value(value, field.schema()),
                (None, _) => self.encode_zero_value(field),
            }
        }

        if position == ObjectPosition::RootMetadata && self.version_offset.is_some() && !needs_comma {
            self.close_after_version(brace_offset);
        }
        self.out.push(b'}');
    }

    /// Encodes a custom resource or a part of one. All fields, including metadata, are sorted by name.
    fn encode_custom(&mut self, members: &Map, object: &Object, position: ObjectPosition) {
        self.out.push(b'{');
        let is_known = |key: &Key| object.preserve_unknown_fields || object.position(key).is_some();
        for (at, (key, value)) in members.iter().filter(|(key, _)| is_known(key)).enumerate() {
            if at > 0 {
                self.out.push(b',');
            }

            print_string(key, self.out);
            self.out.push(b':');
            match value {
                Value::Object(metadata)
                    if position == ObjectPosition::Root && key == "metadata" && self.version_offset.is_some() =>
                {
                    self.encode_custom_metadata(metadata);
                }
                _ => print_verbatim(value, self.out),
            }
        }
        self.out.push(b'}');
    }

    fn encode_custom_metadata(&mut self, members: &Map) {
        let brace_offset = self.out.len();
        self.out.push(b'{');
        let mut needs_comma = false;
        let mut has_version_offset = false;

        for (key, value) in members {
            if needs_comma {
                self.out.push(b',');
            }

            needs_comma = true;
            if !has_version_offset && key.as_str() >= "resourceVersion" {
                has_version_offset = true;
                self.version_offset = Some(self.out.len());
            }
            if key == "resourceVersion" {
                needs_comma = false;
                continue;
            }

            print_string(key, self.out);
            self.out.push(b':');
            print_verbatim(value, self.out);
        }

        if !needs_comma {
            self.close_after_version(brace_offset);
        } else if !has_version_offset {
            self.version_offset = Some(brace_offset + 1);
        }
        self.out.push(b'}');
    }

    /// Handles metadata in which no field follows the resource version. The inserted text ends with a comma, so it
    /// moves before the first field.
    fn close_after_version(&mut self, brace_offset: usize) {
        if self.out.last() == Some(&b',') {
            self.out.pop();
        } else {
            // Empty metadata never reaches the store, but the JSON must still be valid.
            self.out.extend_from_slice(b"\"creationTimestamp\":null");
        }
        self.version_offset = Some(brace_offset + 1);
    }

    /// Encodes the zero value of an unset field that Go does not omit.
    fn encode_zero_value(&mut self, field: &Field) {
        let text: &[u8] = match &field.schema().node {
            _ if field.pointer => b"null",
            Node::Object(object) => return self.encode_object(&Map::new(), object, ObjectPosition::Other),
            Node::Scalar(ScalarKind::String) => b"\"\"",
            Node::Scalar(ScalarKind::Bool) => b"false",
            Node::Scalar(ScalarKind::Int32 | ScalarKind::Int64 | ScalarKind::Float64) | Node::IntOrString => b"0",
            Node::Scalar(ScalarKind::Quantity) => b"\"0\"",
            _ => b"null",
        };
        self.out.extend_from_slice(text);
    }
}

/// Returns whether Go omits the field when it is unset. `omitempty` has no effect on structs.
pub(crate) fn is_omitted_when_unset(field: &Field) -> bool {
    match field.omit {
        Omit::Never => false,
        Omit::Zero => true,
        Omit::Empty => {
            field.pointer
                || !matches!(
                    field.schema().node,
                    Node::Object(_)
                        | Node::IntOrString
                        | Node::Any(_)
                        | Node::Union(_)
                        | Node::Scalar(ScalarKind::Time | ScalarKind::MicroTime | ScalarKind::Quantity)
                )
        }
    }
}

/// Returns the values of the known fields, indexed by field position.
fn by_position<'v>(members: &'v Map, object: &Object) -> SmallVec<Option<&'v Value>, 64> {
    let mut values: SmallVec<_, _> = std::iter::repeat_n(None, object.fields.len()).collect();
    for (key, value) in members {
        if let Some(at) = object.position(key) {
            values[at] = Some(value);
        }
    }
    values
}
