//! Validates an apply configuration against its schema, with upstream's messages. Upstream: `TypedValue.Validate`.

use std::collections::HashSet;

use crate::Value;

use super::relation::{Relation, TypeUse, deduced, item_key, member_type};
use super::set::format_path;
use crate::codec::fields_v1::element::PathElement;
use crate::features::Release;
use crate::gofmt;
use crate::messages;
use crate::model::{AnyKind, Node, ScalarKind, Schema};

/// A value that does not fit its schema.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct TypeError {
    message: String,
    /// Whether a keyed list or a set has duplicate items.
    pub has_duplicates: bool,
}

/// Validates an apply configuration for unknown fields, JSON types and duplicate items in keyed lists and sets.
///
/// # Errors
/// The text that follows "failed to create typed patch object (…): ".
pub fn validate(schema: &Schema, value: &Value) -> Result<(), TypeError> {
    validate_in(None, schema, value)
}

/// Like [`validate`]. Given a release, the fields that it lacks are unknown too.
pub(super) fn validate_in(release: Option<Release>, schema: &Schema, value: &Value) -> Result<(), TypeError> {
    let mut validator = TypeValidator { release, ..TypeValidator::default() };
    validator.validate_root(schema, value);
    if messages::is_full(validator.errors.len(), validator.bytes) {
        validator.errors.push(messages::omitted());
    }

    let message = match validator.errors.as_slice() {
        [] => return Ok(()),
        [one] => one.clone(),
        many => format!("errors:\n  {}", many.join("\n  ")),
    };
    Err(TypeError { message, has_duplicates: validator.has_duplicates })
}

/// Like [`validate`], but for a complete object, in which duplicate items are allowed.
pub(super) fn conforms(schema: &Schema, value: &Value) -> bool {
    let mut validator = TypeValidator { allow_duplicates: true, ..TypeValidator::default() };
    validator.validate_root(schema, value);
    validator.errors.is_empty()
}

/// A step of the path to the current value. It is only formatted for an error.
enum Segment<'v> {
    Field(&'v str),
    Index(usize),
    /// A serialized path element.
    Item(String),
}

impl Segment<'_> {
    fn format(&self) -> String {
        match self {
            Segment::Field(name) => PathElement::Field(name).to_string(),
            Segment::Index(index) => format!("[{index}]"),
            Segment::Item(key) => format_path(&[key]),
        }
    }
}

#[derive(Default)]
struct TypeValidator<'v> {
    path: Vec<Segment<'v>>,
    errors: Vec<String>,
    /// Total size of `errors`.
    bytes: usize,
    /// Duplicate items are allowed.
    allow_duplicates: bool,
    has_duplicates: bool,
    release: Option<Release>,
}

impl<'v> TypeValidator<'v> {
    fn error(&mut self, message: impl std::fmt::Display) {
        if messages::is_full(self.errors.len(), self.bytes) {
            return;
        }

        let path: String = self.path.iter().map(Segment::format).collect();
        let text = if path.is_empty() {
            message.to_string()
        } else {
            format!("{path}: {message}")
        };
        self.bytes += text.len();
        self.errors.push(text);
    }

    fn with_segment(&mut self, segment: Segment<'v>, validator: impl FnOnce(&mut Self)) {
        self.path.push(segment);
        validator(self);
        self.path.pop();
    }

    fn validate_root(&mut self, schema: &Schema, value: &'v Value) {
        let preserves_unknown_fields = false;
        self.validate_value(TypeUse::new(schema), value, preserves_unknown_fields);
    }

    /// `preserve` is set if an enclosing schema preserves unknown fields.
    fn validate_value(&mut self, typed: TypeUse<'_>, value: &'v Value, preserve: bool) {
        if value.is_null() {
            return;
        }

        match typed.schema.node() {
            Node::Object(object) => {
                let Value::Object(members) = value else {
                    return self.type_error("map", value);
                };

                // In the published schema, a struct without fields looks like an untyped map.
                let preserve =
                    (preserve && object.custom) || object.preserve_unknown_fields() || object.fields().is_empty();

                for (name, value) in members {
                    let is_declared = object
                        .field(name)
                        .is_some_and(|field| self.release.is_none_or(|release| field.releases().contains(release)));
                    self.with_segment(Segment::Field(name), |validator| {
                        if is_declared || preserve {
                            validator.validate_value(member_type(object, name), value, preserve);
                        } else {
                            validator.error("field not declared in schema");
                        }
                    });

                    if !is_declared && !preserve {
                        // Upstream also reports only the first unknown field.
                        break;
                    }
                }
            }
            Node::Map(map) => {
                let Value::Object(members) = value else {
                    return self.type_error("map", value);
                };

                for (name, value) in members {
                    self.with_segment(Segment::Field(name), |validator| {
                        validator.validate_value(TypeUse::new(map.values()), value, preserve)
                    });
                }
            }
            Node::List(list) => {
                let Value::Array(items) = value else {
                    return self.type_error("list", value);
                };
                self.validate_items(typed, TypeUse::new(list.items()), items, preserve);
            }
            Node::Scalar(_) if *typed.schema.go_type == *crate::custom::FORMATTED_STRING => {
                self.validate_any_scalar(value)
            }
            Node::Scalar(kind) => self.validate_scalar(*kind, value),
            Node::IntOrString => self.validate_any_scalar(value),
            Node::Any(AnyKind::FieldsV1) if !value.is_object() => self.type_error("map", value),
            Node::Any(_) | Node::Union(_) => {}
        }
    }

    fn validate_items(&mut self, typed: TypeUse<'_>, item_type: TypeUse<'_>, items: &'v [Value], preserve: bool) {
        let relation = typed.relation();
        let mut seen = HashSet::new();
        for (at, item) in items.iter().enumerate() {
            if matches!(relation, Relation::Leaf) {
                self.with_segment(Segment::Index(at), |validator| validator.validate_value(item_type, item, preserve));
                continue;
            }

            let key = match item_key(relation, item) {
                Ok(key) => key,
                // An item without a key cannot be validated.
                Err(reason) => return self.error(format!("element {at}: {reason}")),
            };
            if !self.allow_duplicates && !seen.insert(key.clone()) {
                self.has_duplicates = true;
                self.error(format!("duplicate entries for key {}", format_path(&[&key])));
            }

            let item_type = if matches!(relation, Relation::Keyed(_)) {
                item_type
            } else {
                deduced()
            };
            self.with_segment(Segment::Item(key), |validator| validator.validate_value(item_type, item, preserve));
        }
    }

    fn type_error(&mut self, type_name: &str, value: &Value) {
        self.error(format!("expected {type_name}, got &{{{}}}", gofmt::format_value(value)));
    }

    fn validate_scalar(&mut self, kind: ScalarKind, value: &Value) {
        match kind {
            ScalarKind::Int32 | ScalarKind::Int64 | ScalarKind::Float64 if !value.is_number() => {
                self.error(format!("expected numeric (int or float), got {}", gofmt::type_name(value)));
            }
            ScalarKind::String | ScalarKind::Bytes if !value.is_string() => {
                let formatted = go_syntax(value);
                self.error(format!("expected string, got &value.valueUnstructured{{Value:{formatted}}}"));
            }
            ScalarKind::Bool if !value.is_boolean() => self.type_error("boolean", value),
            ScalarKind::Time | ScalarKind::MicroTime | ScalarKind::Quantity => self.validate_any_scalar(value),
            _ => {}
        }
    }

    fn validate_any_scalar(&mut self, value: &Value) {
        if value.is_object() || value.is_array() {
            self.type_error("any scalar", value);
        }
    }
}

/// A decoded value as Go's `%#v` prints it.
fn go_syntax(value: &Value) -> String {
    let list = |items: Vec<String>| items.join(", ");
    match value {
        Value::Null => "interface {}(nil)".to_owned(),
        Value::String(text) => gofmt::quote(text),
        Value::Array(items) => format!("[]interface {{}}{{{}}}", list(items.iter().map(go_syntax).collect())),
        Value::Object(members) => {
            let members = members
                .iter()
                .map(|(name, value)| format!("{}:{}", gofmt::quote(name), go_syntax(value)));
            format!("map[string]interface {{}}{{{}}}", list(members.collect()))
        }
        other => gofmt::format_value(other),
    }
}
