//! Validates an apply configuration against its schema, with upstream's messages. Upstream: `TypedValue.Validate`.

use std::collections::HashSet;

use crate::Value;

use super::element::PathElement;
use super::relation::{Relation, TypeUse, deduced, item_key, member_type};
use crate::messages;
use crate::model::{AnyKind, Node, ScalarKind, Schema};
use crate::patch::gofmt;

/// Validates an apply configuration for unknown fields, JSON types and duplicate items in keyed lists and sets.
///
/// # Errors
/// The text that follows "failed to create typed patch object (…): ".
pub fn validate(schema: &Schema, value: &Value) -> Result<(), String> {
    let mut validator = TypeValidator { path: String::new(), errors: Vec::new(), bytes: 0, allow_duplicates: false };
    validator.validate_value(TypeUse::new(schema), value, false);
    if messages::is_full(validator.errors.len(), validator.bytes) {
        validator.errors.push(messages::omitted());
    }
    match validator.errors.as_slice() {
        [] => Ok(()),
        [one] => Err(one.clone()),
        many => Err(format!("errors:\n  {}", many.join("\n  "))),
    }
}

/// Like [`validate`], but for a complete object, in which duplicate items are allowed.
pub(super) fn conforms(schema: &Schema, value: &Value) -> bool {
    let mut validator = TypeValidator { path: String::new(), errors: Vec::new(), bytes: 0, allow_duplicates: true };
    validator.validate_value(TypeUse::new(schema), value, false);
    validator.errors.is_empty()
}

struct TypeValidator {
    path: String,
    errors: Vec<String>,
    /// Total size of `errors`.
    bytes: usize,
    /// Duplicate items are allowed.
    allow_duplicates: bool,
}

impl TypeValidator {
    fn error(&mut self, message: impl std::fmt::Display) {
        if messages::is_full(self.errors.len(), self.bytes) {
            return;
        }
        let text = if self.path.is_empty() { message.to_string() } else { format!("{}: {message}", self.path) };
        self.bytes += text.len();
        self.errors.push(text);
    }

    fn with_segment(&mut self, segment: impl std::fmt::Display, validator: impl FnOnce(&mut Self)) {
        let length = self.path.len();
        self.path.push_str(&segment.to_string());
        validator(self);
        self.path.truncate(length);
    }

    /// `preserve` is set if an enclosing schema preserves unknown fields.
    fn validate_value(&mut self, typed: TypeUse<'_>, value: &Value, preserve: bool) {
        if value.is_null() {
            return;
        }
        match typed.schema.node() {
            Node::Object(object) => {
                let Value::Object(members) = value else { return self.type_error("map", value) };
                let preserve = preserve || object.preserve_unknown_fields();
                for (name, value) in members {
                    let is_declared = object.field(name).is_some();
                    self.with_segment(PathElement::Field(name), |validator| {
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
                let Value::Object(members) = value else { return self.type_error("map", value) };
                for (name, value) in members {
                    self.with_segment(PathElement::Field(name), |validator| {
                        validator.validate_value(TypeUse::new(map.values()), value, preserve)
                    });
                }
            }
            Node::List(list) => {
                let Value::Array(items) = value else { return self.type_error("list", value) };
                self.validate_items(typed, TypeUse::new(list.items()), items, preserve);
            }
            Node::Scalar(kind) => self.validate_scalar(*kind, value),
            Node::IntOrString => self.validate_any_scalar(value),
            Node::Any(AnyKind::FieldsV1) if !value.is_object() => self.type_error("map", value),
            Node::Any(_) | Node::Union(_) => {}
        }
    }

    fn validate_items(&mut self, typed: TypeUse<'_>, item_type: TypeUse<'_>, items: &[Value], preserve: bool) {
        let relation = typed.relation();
        let mut seen = HashSet::new();
        for (at, item) in items.iter().enumerate() {
            if matches!(relation, Relation::Leaf) {
                let index = i64::try_from(at).unwrap_or(i64::MAX);
                self.with_segment(PathElement::Index(index), |validator| {
                    validator.validate_value(item_type, item, preserve)
                });
                continue;
            }
            let key = match item_key(relation, item) {
                Ok(key) => key,
                // An item without a key cannot be validated.
                Err(reason) => return self.error(format!("element {at}: {reason}")),
            };
            let formatted =
                PathElement::parse(&key).ok().flatten().map(|element| element.to_string()).unwrap_or_default();
            if !self.allow_duplicates && seen.contains(&key) {
                self.error(format!("duplicate entries for key {formatted}"));
            }
            seen.insert(key);
            let item_type = if matches!(relation, Relation::Keyed(_)) { item_type } else { deduced() };
            self.with_segment(formatted, |validator| validator.validate_value(item_type, item, preserve));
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
            let members = members.iter().map(|(name, value)| format!("{}:{}", gofmt::quote(name), go_syntax(value)));
            format!("map[string]interface {{}}{{{}}}", list(members.collect()))
        }
        other => gofmt::format_value(other),
    }
}
