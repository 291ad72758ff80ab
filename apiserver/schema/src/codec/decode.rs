//! The typed decoder, which makes a single schema-driven pass over the input.

mod errors;
mod scalars;
mod untyped;

use std::borrow::Cow;

use smallvec::SmallVec;

use self::errors::{Problem, StrictError};
pub(crate) use self::scalars::whole_or_float;
use super::type_error::TypeError;
use super::type_meta::json_type_name;
use super::{DecodeError, Decoded, STRICT_ERRORS_MAX, embedded, raw};
use crate::json_text::reader::{NotJson, Reader};
use crate::json_text::scan;
use crate::model::depth::{MANAGED_FIELDS_LEVELS, depth_max, too_deep};
use crate::model::unset::{is_dropped_empty, set_field, set_repeated_field, zero_value};
use crate::model::{AnyKind, Field, INT_OR_STRING, Node, Object, Schema, TypeRef, Union};
use crate::value::{Map, Members, Value};

/// Whether the path of an unknown field has the keys of the maps around it.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum MapKeys {
    Named,
    Omitted,
}

/// Decodes `text`, which is `original` with invalid UTF-8 replaced. Unchanged parts are shared with `old`.
pub(super) fn decode(
    text: &str,
    original: &[u8],
    schema: &Schema,
    old: &Value,
    map_keys: MapKeys,
) -> Result<Decoded, DecodeError> {
    let mut decoder = Decoder {
        map_keys,
        reader: Reader::new(text),
        path: SmallVec::new(),
        depth: 0,
        depth_max: depth_max(schema),
        strict_errors: Vec::new(),
        strict_bytes: 0,
        record_strict: true,
        lenient: false,
        type_error: None,
        malformed: None,
    };

    let outcome = decoder.decode_value(schema, old).and_then(|value| {
        decoder.reader.end()?;
        Ok(value)
    });

    let fatal = match outcome {
        Ok(value) if decoder.type_error.is_none() => {
            let value = value.unwrap_or_else(|| Value::Object(Map::new()));
            let mut strict_errors = decoder.strict_errors;
            if schema.as_object().is_some_and(|object| object.custom) {
                strict_errors.sort_by_cached_key(StrictError::rank_in_custom_resource);
            }
            let strict_errors = strict_errors.into_iter().map(|error| error.message).collect();
            return Ok(Decoded { value, strict_errors, malformed: decoder.malformed });
        }
        Ok(_) => None,
        Err(FatalError::NotJson) => Some(DecodeError::Syntax("invalid JSON".to_owned())),
        Err(FatalError::TooDeep) => Some(DecodeError::Syntax(too_deep(depth_max(schema)))),
        Err(FatalError::Type(error)) => {
            // In Go this error takes precedence over earlier type mismatches.
            decoder.type_error = Some(error);
            None
        }
    };

    // Go checks the syntax of the whole input first, so a later syntax error takes precedence over a type mismatch.
    scan::check(original).map_err(DecodeError::Syntax)?;
    let mut mismatch = decoder.type_error.map(|error| error.to_string()).unwrap_or_default();
    if schema.as_object().is_some_and(|object| object.custom) {
        // Go decodes the metadata of a custom resource separately.
        mismatch = embedded::metadata_error(text, schema).unwrap_or(mismatch);
    }
    Err(fatal.unwrap_or(DecodeError::Type(mismatch)))
}

/// An error that aborts decoding.
enum FatalError {
    NotJson,
    TooDeep,
    /// An error from a type with a custom `UnmarshalJSON`, which aborts decoding in Go.
    Type(TypeError),
}

impl From<NotJson> for FatalError {
    fn from(_: NotJson) -> Self {
        FatalError::NotJson
    }
}

/// A segment of the path from the root to the current value.
enum PathSegment<'s, 't> {
    /// A field and the struct that contains it.
    Field(&'s Field, &'s Schema),
    Key(Cow<'t, str>),
    Index(usize),
}

struct Decoder<'s, 't> {
    reader: Reader<'t>,
    path: SmallVec<PathSegment<'s, 't>, 16>,
    depth: usize,
    depth_max: usize,
    strict_errors: Vec<StrictError>,
    /// Total size of the strict errors so far, including dropped duplicates.
    strict_bytes: usize,
    record_strict: bool,
    map_keys: MapKeys,
    /// Set inside a custom resource, where values of the wrong type are kept.
    lenient: bool,
    /// The first type mismatch. Decoding continues after it.
    type_error: Option<TypeError>,
    malformed: Option<String>,
}

/// A decoded value; `None` when it was `null`, unset or of a wrong type.
type ValueResult = Result<Option<Value>, FatalError>;

impl<'s, 't> Decoder<'s, 't> {
    fn decode_value(&mut self, schema: &'s Schema, old: &Value) -> ValueResult {
        if self.reader.peek() == b'n' {
            self.reader.literal("null")?;
            return Ok(None);
        }
        if self.skip_unchanged(schema, old) {
            return Ok(Some(old.clone()));
        }

        match &schema.node {
            Node::Object(object) => self.decode_object(object, schema, old),
            Node::Scalar(kind) => self.decode_scalar(*kind, schema),
            Node::List(list) => self.decode_list(
                &list.items,
                |items| if list.pointer_items { Value::Null } else { zero_value(items) },
                schema,
                old,
            ),
            Node::Map(map) => {
                let absent = |values: &Schema| match (map.drops_null, map.pointer_values) {
                    (true, _) => None,
                    (_, true) => Some(Value::Null),
                    _ => Some(zero_value(values)),
                };
                self.decode_map(&map.values, absent, schema, old)
            }
            Node::IntOrString => self.decode_int_or_string(),
            Node::Any(AnyKind::FieldsV1) => {
                self.depth_max += MANAGED_FIELDS_LEVELS;
                let fields = self.decode_any();
                self.depth_max -= MANAGED_FIELDS_LEVELS;
                fields.map(Some)
            }
            Node::Any(_) if *schema.go_type == *INT_OR_STRING => self.decode_mistyped_value().map(Some),
            Node::Any(AnyKind::RawExtension) => {
                let start = self.reader.position();
                let value = self.decode_any()?;
                Ok(Some(raw::keep_text(value, self.reader.since(start).as_bytes())))
            }
            Node::Any(_) => self.decode_any().map(Some),
            Node::Union(union) => self.decode_union(union),
        }
    }

    /// Skips the next value if it is the text of `old`, and `old` is what decoding that text would yield.
    fn skip_unchanged(&mut self, schema: &Schema, old: &Value) -> bool {
        let Some(source) = old.source() else { return false };
        let keeps_zero_values = self.lenient || matches!(schema.node, Node::Any(_));
        let is_decoded = source.has_type(schema) || (source.is_untyped() && keeps_zero_values);
        let unchanged = is_decoded && self.reader.rest().starts_with(source.text());
        if unchanged {
            self.reader.advance_by(source.text().len());
        }
        unchanged
    }

    fn decode_object(&mut self, object: &'s Object, schema: &'s Schema, old: &Value) -> ValueResult {
        if self.reader.peek() != b'{' {
            return self.wrong_type(schema);
        }

        self.enter_container()?;
        let lenient = std::mem::replace(&mut self.lenient, object.custom);
        let mut seen: SmallVec<u64, 2> = std::iter::repeat_n(0, object.fields.len().div_ceil(64)).collect();
        let mut members = Members::for_fields(object.fields.len());
        let mut empty = Members::default();
        let mut pruned = Vec::new();
        let mut expected = 0;
        let mut first = true;

        while self.reader.next_element(b'}', first)? {
            first = false;
            let key = self.reader.key()?;
            let Some(position) = object.position_from(expected, &key) else {
                // Go decodes a custom resource into maps, where it notices a repeated name of any field.
                if object.custom && (pruned.contains(&key) || members.get(&key).is_some()) {
                    self.record_strict_error(Problem::Duplicate, &key);
                }

                if object.preserve_unknown_fields {
                    let value = self.decode_any()?;
                    members.insert(key.into(), value);
                } else {
                    self.record_strict_error(Problem::Unknown, &key);
                    self.reader.skip(self.depth)?;
                    if pruned.len() < STRICT_ERRORS_MAX {
                        pruned.push(key);
                    }
                }
                continue;
            };

            expected = position + 1;
            let field = &object.fields[position];
            let bit = 1 << (position % 64);
            let repeated = seen[position / 64] & bit != 0;
            seen[position / 64] |= bit;
            if repeated {
                self.record_strict_error(Problem::Duplicate, field.name());
            }

            self.path.push(PathSegment::Field(field, schema));
            let value = self.decode_value(field.schema(), &old[&field.key])?;
            self.path.pop();

            let mut value = if field.keeps_null { value.or(Some(Value::Null)) } else { value };
            if object.embedded_resource
                && let Some(value) = &mut value
            {
                self.coerce_resource_field(field.name(), value);
            }
            if let Some(value) = value.as_ref().filter(|value| is_dropped_empty(field, value)) {
                empty.insert(field.key.clone(), value.clone());
            }
            if repeated {
                set_repeated_field(&mut members, field, value);
            } else if let Some(value) = value {
                set_field(&mut members, field, value);
            }
        }

        self.lenient = lenient;
        self.depth -= 1;
        Ok(Some(Value::Object(Map::with_empty(members, empty))))
    }

    fn decode_list(
        &mut self,
        items: &'s TypeRef,
        absent: impl Fn(&Schema) -> Value,
        schema: &'s Schema,
        old: &Value,
    ) -> ValueResult {
        if self.reader.peek() != b'[' {
            return self.wrong_type(schema);
        }

        self.enter_container()?;
        let items = items.resolve();
        let mut values = Vec::new();
        while self.reader.next_element(b']', values.is_empty())? {
            self.path.push(PathSegment::Index(values.len()));
            let value = self.decode_value(items, &old[values.len()])?;
            self.path.pop();
            values.push(value.unwrap_or_else(|| absent(items)));
        }

        self.depth -= 1;
        Ok(Some(Value::Array(values.into())))
    }

    fn decode_map(
        &mut self,
        values: &'s TypeRef,
        absent: impl Fn(&Schema) -> Option<Value>,
        schema: &'s Schema,
        old: &Value,
    ) -> ValueResult {
        if self.reader.peek() != b'{' {
            return self.wrong_type(schema);
        }

        self.enter_container()?;
        let values = values.resolve();
        let mut members = Members::default();
        let mut first = true;

        while self.reader.next_element(b'}', first)? {
            first = false;
            let key = self.reader.key()?;
            if members.get(&key).is_some() {
                self.record_strict_error(Problem::Duplicate, &key);
            }

            let old = &old[&key];
            self.path.push(PathSegment::Key(key));
            let value = self.decode_value(values, old)?.or_else(|| absent(values));
            if let (Some(PathSegment::Key(key)), Some(value)) = (self.path.pop(), value) {
                members.insert(key.into(), value);
            }
        }

        self.depth -= 1;
        Ok(Some(Value::Object(members.into())))
    }

    fn decode_union(&mut self, union: &'s Union) -> ValueResult {
        let alternative = match self.reader.peek() {
            b'{' => union.object.resolve(),
            b'[' if union.list.is_some() => match &union.list {
                Some(list) => list.resolve(),
                None => return Err(FatalError::NotJson),
            },
            b't' if union.bool => {
                self.reader.literal("true")?;
                return Ok(Some(Value::Bool(true)));
            }
            b'f' if union.bool => {
                self.reader.literal("false")?;
                return Ok(Some(Value::Bool(false)));
            }
            _ => {
                self.reader.skip(self.depth)?;
                return if union.bool {
                    Err(plain_error("boolean or JSON schema expected".to_owned()))
                } else {
                    Ok(None)
                };
            }
        };

        // Go runs a nested decoder here, which is not strict and for which every error is fatal.
        let outer_path = std::mem::take(&mut self.path);
        let outer_error = self.type_error.take();
        let outer_strict = std::mem::replace(&mut self.record_strict, false);
        let value = self.decode_value(alternative, &Value::Null);
        self.record_strict = outer_strict;
        self.path = outer_path;

        let inner_error = std::mem::replace(&mut self.type_error, outer_error);
        match (value, inner_error) {
            (Err(FatalError::Type(error)), _) | (Ok(_), Some(error)) => {
                Err(FatalError::Type(self.with_current_path(error)))
            }
            (value, _) => value,
        }
    }

    fn enter_container(&mut self) -> Result<(), FatalError> {
        if self.depth >= self.depth_max {
            return Err(FatalError::TooDeep);
        }
        self.depth += 1;
        self.reader.advance();
        Ok(())
    }

    /// Skips a value of the wrong type and records the mismatch. In a custom resource, the value is kept.
    fn wrong_type(&mut self, schema: &Schema) -> ValueResult {
        if self.lenient {
            // Metadata and preserved fields are exempt from pruning.
            let is_exempt = schema.keeps_mistyped
                || schema
                    .as_object()
                    .is_some_and(|object| object.preserve_unknown_fields || !object.custom);
            return if is_exempt {
                self.decode_any()
            } else {
                self.decode_mistyped_value()
            }
            .map(Some);
        }

        let json_type = json_type_name(self.reader.peek()).ok_or(FatalError::NotJson)?;
        self.reader.skip(self.depth)?;
        self.record_mismatch(json_type, &schema.go_type);
        Ok(None)
    }
}

/// Returns a fatal error whose message needs no field path.
fn plain_error(message: String) -> FatalError {
    FatalError::Type(TypeError::Plain(message))
}
