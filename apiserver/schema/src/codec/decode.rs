//! The typed decoder: one pass over the text, led by the schema.

use std::borrow::Cow;
use std::fmt::Write;

use serde_json::{Map as JsonMap, Number, Value};
use smallvec::SmallVec;

use super::depth::{MANAGED_FIELDS_LEVELS, depth_max, too_deep};
use super::reader::{NotJson, Reader};
use super::type_error::{Mismatch, TypeError};
use super::type_meta::shape_name;
use super::unset::{put, unset};
use super::{DecodeError, Decoded, STRICT_ERRORS_MAX, scalar, scan};
use crate::messages::{LISTED_BYTES_MAX, abbreviate};
use crate::model::{AnyKind, Field, Node, Object, ScalarKind, Schema, TypeRef, Union};

/// Decodes `text`, which is `original` with what was not UTF-8 replaced.
pub(super) fn decode(text: &str, original: &[u8], schema: &Schema) -> Result<Decoded, DecodeError> {
    let mut decoder = Decoder {
        reader: Reader::new(text),
        path: SmallVec::new(),
        depth: 0,
        depth_max: depth_max(schema),
        strict_errors: Vec::new(),
        strict_bytes: 0,
        record_strict: true,
        lenient: false,
        type_error: None,
    };
    let outcome = decoder.value(schema).and_then(|value| {
        decoder.reader.end()?;
        Ok(value)
    });
    let stopped = match outcome {
        Ok(value) if decoder.type_error.is_none() => {
            let value = value.unwrap_or_else(|| Value::Object(JsonMap::new()));
            let mut strict_errors = decoder.strict_errors;
            if schema.as_object().is_some_and(|object| object.custom) {
                // The text is looked through first, then metadata, then the rest, which is sorted.
                strict_errors.sort_by_cached_key(|error| {
                    let unknown = error.strip_prefix("unknown field ").unwrap_or_default().to_owned();
                    (!unknown.is_empty(), !unknown.starts_with("\"metadata."), unknown)
                });
            }
            return Ok(Decoded { value, strict_errors });
        }
        Ok(_) => None,
        Err(Stop::NotJson) => Some(DecodeError::Syntax("invalid JSON".to_owned())),
        Err(Stop::TooDeep) => Some(DecodeError::Syntax(too_deep(depth_max(schema)))),
        Err(Stop::Type(error)) => {
            // Go stops there, whatever it has found wrong before.
            decoder.type_error = Some(error);
            None
        }
    };
    // Go looks at the syntax of the whole text first, so a mistake behind a wrong type still comes first.
    scan::check(original).map_err(DecodeError::Syntax)?;
    let mut mismatch = decoder.type_error.map(|error| error.to_string()).unwrap_or_default();
    if schema.as_object().is_some_and(|object| object.custom) {
        // Go decodes the metadata of a custom resource by itself.
        mismatch = mismatch.replacen("field ObjectMeta.metadata.", "field ObjectMeta.", 1);
    }
    Err(stopped.unwrap_or(DecodeError::Type(mismatch)))
}

/// Why decoding cannot go on.
enum Stop {
    NotJson,
    TooDeep,
    /// An error from a type that decodes itself; Go stops at it at once.
    Type(TypeError),
}

impl From<NotJson> for Stop {
    fn from(_: NotJson) -> Self {
        Stop::NotJson
    }
}

/// One step from the root to the value at hand.
enum Step<'s, 't> {
    /// A struct's field, and the struct.
    Field(&'s Field, &'s Schema),
    Key(Cow<'t, str>),
    Index(usize),
}

struct Decoder<'s, 't> {
    reader: Reader<'t>,
    path: SmallVec<[Step<'s, 't>; 16]>,
    depth: usize,
    depth_max: usize,
    strict_errors: Vec<String>,
    /// Of all strict errors so far, including the repeated ones that were dropped.
    strict_bytes: usize,
    record_strict: bool,
    /// In a custom resource: values of a wrong type are kept.
    lenient: bool,
    /// The first value of a wrong type; decoding goes on past it.
    type_error: Option<TypeError>,
}

/// A decoded value; `None` when it was `null`, unset or of a wrong type.
type Outcome = Result<Option<Value>, Stop>;

impl<'s, 't> Decoder<'s, 't> {
    fn value(&mut self, schema: &'s Schema) -> Outcome {
        if self.reader.peek() == b'n' {
            self.reader.literal("null")?;
            return Ok(None);
        }
        match &schema.node {
            Node::Object(object) => self.object(object, schema),
            Node::Scalar(kind) => self.scalar(*kind, schema),
            Node::List(list) => {
                self.list(&list.items, |items| if list.pointer_items { Value::Null } else { unset(items) }, schema)
            }
            Node::Map(map) => {
                let absent = |values: &Schema| match (map.drops_null, map.pointer_values) {
                    (true, _) => None,
                    (_, true) => Some(Value::Null),
                    _ => Some(unset(values)),
                };
                self.map(&map.values, absent, schema)
            }
            Node::IntOrString => self.int_or_string(),
            Node::Any(AnyKind::FieldsV1) => {
                self.depth_max += MANAGED_FIELDS_LEVELS;
                let fields = self.any();
                self.depth_max -= MANAGED_FIELDS_LEVELS;
                fields.map(Some)
            }
            Node::Any(_) => self.any().map(Some),
            Node::Union(union) => self.union(union),
        }
    }

    fn object(&mut self, object: &'s Object, schema: &'s Schema) -> Outcome {
        if self.reader.peek() != b'{' {
            return self.wrong_type(schema);
        }
        self.enter()?;
        let lenient = std::mem::replace(&mut self.lenient, object.custom);
        let mut seen: SmallVec<[u64; 2]> = SmallVec::from_elem(0, object.fields.len().div_ceil(64));
        let mut members = JsonMap::new();
        let mut expected = 0;
        let mut first = true;
        while self.reader.next_in(b'}', first)? {
            first = false;
            let key = self.reader.key()?;
            // Clients mostly send fields in order: try the next one before searching.
            let found = match object.fields.get(expected) {
                Some(field) if *field.name == *key => Some(expected),
                _ => object.position(&key),
            };
            let Some(position) = found else {
                if object.preserve_unknown_fields {
                    let value = self.any()?;
                    members.insert(key.into_owned(), value);
                } else {
                    self.strict_error("unknown", &key);
                    self.reader.skip(self.depth)?;
                }
                continue;
            };
            expected = position + 1;
            let field = &object.fields[position];
            let bit = 1 << (position % 64);
            let repeated = seen[position / 64] & bit != 0;
            seen[position / 64] |= bit;
            if repeated {
                self.strict_error("duplicate", &field.name);
            }
            self.path.push(Step::Field(field, schema));
            let value = self.value(field.schema())?;
            self.path.pop();
            let value = if field.keeps_null { value.or(Some(Value::Null)) } else { value };
            put(&mut members, field, value, repeated);
        }
        self.lenient = lenient;
        self.depth -= 1;
        Ok(Some(Value::Object(members)))
    }

    fn list(&mut self, items: &'s TypeRef, absent: impl Fn(&Schema) -> Value, schema: &'s Schema) -> Outcome {
        if self.reader.peek() != b'[' {
            return self.wrong_type(schema);
        }
        self.enter()?;
        let items = items.resolve();
        let mut values = Vec::new();
        while self.reader.next_in(b']', values.is_empty())? {
            self.path.push(Step::Index(values.len()));
            let value = self.value(items)?;
            self.path.pop();
            values.push(value.unwrap_or_else(|| absent(items)));
        }
        self.depth -= 1;
        Ok(Some(Value::Array(values)))
    }

    fn map(&mut self, values: &'s TypeRef, absent: impl Fn(&Schema) -> Option<Value>, schema: &'s Schema) -> Outcome {
        if self.reader.peek() != b'{' {
            return self.wrong_type(schema);
        }
        self.enter()?;
        let values = values.resolve();
        let mut members = JsonMap::new();
        let mut first = true;
        while self.reader.next_in(b'}', first)? {
            first = false;
            let key = self.reader.key()?;
            if members.contains_key(&*key) {
                self.strict_error("duplicate", &key);
            }
            self.path.push(Step::Key(key));
            let value = self.value(values)?.or_else(|| absent(values));
            if let (Some(Step::Key(key)), Some(value)) = (self.path.pop(), value) {
                members.insert(key.into_owned(), value);
            }
        }
        self.depth -= 1;
        Ok(Some(Value::Object(members)))
    }

    fn scalar(&mut self, kind: ScalarKind, schema: &'s Schema) -> Outcome {
        let first = self.reader.peek();
        match kind {
            ScalarKind::String if first == b'"' => Ok(Some(Value::String(self.reader.string()?.into_owned()))),
            ScalarKind::Bool if first == b't' => {
                self.reader.literal("true")?;
                Ok(Some(Value::Bool(true)))
            }
            ScalarKind::Bool if first == b'f' => {
                self.reader.literal("false")?;
                Ok(Some(Value::Bool(false)))
            }
            ScalarKind::Int32 | ScalarKind::Int64 | ScalarKind::Float64 if first == b'-' || first.is_ascii_digit() => {
                self.number(kind, schema)
            }
            ScalarKind::Bytes if first == b'"' => match scalar::base64(self.reader.string()?) {
                Ok(text) => Ok(Some(Value::String(text))),
                Err(message) => {
                    self.type_error.get_or_insert(TypeError::Plain(message));
                    Ok(None)
                }
            },
            ScalarKind::Time | ScalarKind::MicroTime => {
                if first != b'"' {
                    return self.wrong_type_within("string");
                }
                let text = self.reader.string()?;
                let parsed = if kind == ScalarKind::Time { scalar::time(text) } else { scalar::micro_time(text) };
                Ok(parsed.map_err(plain)?.map(Value::String))
            }
            ScalarKind::Quantity => {
                let start = self.reader.position();
                self.reader.skip(self.depth)?;
                let quantity = scalar::quantity(self.reader.since(start)).map_err(plain)?;
                Ok(Some(Value::String(quantity)))
            }
            _ => self.wrong_type(schema),
        }
    }

    fn number(&mut self, kind: ScalarKind, schema: &'s Schema) -> Outcome {
        let text = self.reader.number()?;
        if self.lenient {
            return Ok(Some(Value::Number(free_number(text, true)?)));
        }
        let number = match kind {
            ScalarKind::Int32 => text.parse::<i32>().ok().map(Number::from),
            ScalarKind::Int64 => text.parse::<i64>().ok().map(Number::from),
            _ => text.parse::<f64>().ok().and_then(whole_or_float),
        };
        if number.is_none() {
            self.note_mismatch(&format!("number {text}"), &schema.go_type);
        }
        Ok(number.map(Value::Number))
    }

    fn int_or_string(&mut self) -> Outcome {
        match self.reader.peek() {
            b'"' => Ok(Some(Value::String(self.reader.string()?.into_owned()))),
            b'-' | b'0'..=b'9' => {
                let text = self.reader.number()?;
                let number: Result<i32, _> = text.parse();
                let number = number.map_err(|_| Stop::Type(self.mismatch(&format!("number {text}"), "int32")))?;
                Ok(Some(Value::Number(number.into())))
            }
            _ => self.wrong_type_within("int32"),
        }
    }

    fn union(&mut self, union: &'s Union) -> Outcome {
        let alternative = match self.reader.peek() {
            b'{' => union.object.resolve(),
            b'[' if union.list.is_some() => match &union.list {
                Some(list) => list.resolve(),
                None => return Err(Stop::NotJson),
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
                return if union.bool { Err(plain("boolean or JSON schema expected".to_owned())) } else { Ok(None) };
            }
        };
        // Go hands the text to a decoder of its own here: nothing is strict, and any error ends it all.
        let outer_path = std::mem::take(&mut self.path);
        let outer_error = self.type_error.take();
        let outer_strict = std::mem::replace(&mut self.record_strict, false);
        let value = self.value(alternative);
        self.record_strict = outer_strict;
        self.path = outer_path;
        let inner_error = std::mem::replace(&mut self.type_error, outer_error);
        match (value, inner_error) {
            (Err(Stop::Type(error)), _) | (Ok(_), Some(error)) => Err(Stop::Type(self.place(error))),
            (value, _) => value,
        }
    }

    /// A value that is kept as it is.
    fn any(&mut self) -> Result<Value, Stop> {
        Ok(match self.reader.peek() {
            b'"' => Value::String(self.reader.string()?.into_owned()),
            b't' => {
                self.reader.literal("true")?;
                Value::Bool(true)
            }
            b'f' => {
                self.reader.literal("false")?;
                Value::Bool(false)
            }
            b'n' => {
                self.reader.literal("null")?;
                Value::Null
            }
            b'-' | b'0'..=b'9' => Value::Number(free_number(self.reader.number()?, self.lenient)?),
            b'[' => {
                self.enter()?;
                let mut items = Vec::new();
                while self.reader.next_in(b']', items.is_empty())? {
                    items.push(self.any()?);
                }
                self.depth -= 1;
                Value::Array(items)
            }
            b'{' => {
                self.enter()?;
                let mut members = JsonMap::new();
                let mut first = true;
                while self.reader.next_in(b'}', first)? {
                    first = false;
                    let key = self.reader.key()?.into_owned();
                    let value = self.any()?;
                    members.insert(key, value);
                }
                self.depth -= 1;
                Value::Object(members)
            }
            _ => return Err(Stop::NotJson),
        })
    }

    fn enter(&mut self) -> Result<(), Stop> {
        if self.depth >= self.depth_max {
            return Err(Stop::TooDeep);
        }
        self.depth += 1;
        self.reader.advance();
        Ok(())
    }

    /// Passes a value of a wrong type and notes it; in a custom resource, keeps it.
    fn wrong_type(&mut self, schema: &Schema) -> Outcome {
        if self.lenient {
            return self.stray().map(Some);
        }
        let shape = shape_name(self.reader.peek()).ok_or(Stop::NotJson)?;
        self.reader.skip(self.depth)?;
        self.note_mismatch(shape, &schema.go_type);
        Ok(None)
    }

    /// A value of a wrong type in a custom resource: it stays for validation to name, but no type knows its members.
    fn stray(&mut self) -> Result<Value, Stop> {
        match self.reader.peek() {
            b'{' => {
                self.enter()?;
                let mut first = true;
                while self.reader.next_in(b'}', first)? {
                    first = false;
                    let key = self.reader.key()?;
                    self.strict_error("unknown", &key);
                    self.reader.skip(self.depth)?;
                }
                self.depth -= 1;
                Ok(Value::Object(JsonMap::new()))
            }
            b'[' => {
                self.enter()?;
                let mut items = Vec::new();
                while self.reader.next_in(b']', items.is_empty())? {
                    self.path.push(Step::Index(items.len()));
                    items.push(self.stray()?);
                    self.path.pop();
                }
                self.depth -= 1;
                Ok(Value::Array(items))
            }
            _ => self.any(),
        }
    }

    /// A value of a wrong type inside a type that decodes itself.
    fn wrong_type_within(&mut self, go_type: &str) -> Outcome {
        let shape = shape_name(self.reader.peek()).ok_or(Stop::NotJson)?;
        self.reader.skip(self.depth)?;
        Err(Stop::Type(self.mismatch(shape, go_type)))
    }

    #[cold]
    fn note_mismatch(&mut self, shape: &str, go_type: &str) {
        if self.type_error.is_none() {
            self.type_error = Some(self.mismatch(shape, go_type));
        }
    }

    /// The value at hand is of a wrong type.
    #[cold]
    fn mismatch(&self, shape: &str, go_type: &str) -> TypeError {
        self.place(TypeError::Mismatch(Mismatch::of(shape, go_type)))
    }

    /// Says where an error is: what is known already is below the value at hand.
    #[cold]
    fn place(&self, mut error: TypeError) -> TypeError {
        if let TypeError::Mismatch(mismatch) = &mut error {
            let fields = self.path.iter().filter_map(|step| match step {
                Step::Field(field, owner) => Some((*field, *owner)),
                _ => None,
            });
            mismatch.below(fields);
        }
        error
    }

    #[cold]
    fn strict_error(&mut self, what: &str, key: &str) {
        if !self.record_strict || self.strict_errors.len() >= STRICT_ERRORS_MAX || self.strict_bytes >= LISTED_BYTES_MAX
        {
            return;
        }
        let mut path = String::new();
        let name = |path: &mut String, name: &str| {
            if !path.is_empty() {
                path.push('.');
            }
            path.push_str(&abbreviate(name));
        };
        for step in &self.path {
            match step {
                Step::Field(field, _) => name(&mut path, field.name()),
                Step::Key(key) => name(&mut path, key),
                // Writing to a String cannot fail.
                Step::Index(index) => drop(write!(path, "[{index}]")),
            }
        }
        name(&mut path, key);
        let error = format!("{what} field \"{path}\"");
        self.strict_bytes += error.len();
        if !self.strict_errors.contains(&error) {
            self.strict_errors.push(error);
        }
    }
}

/// An error that says all there is to say.
fn plain(message: String) -> Stop {
    Stop::Type(TypeError::Plain(message))
}

/// A number in a value without a type: an integer if it fits, else a float. `custom`: in a custom resource, which is not
/// kept as it was written; there are no integers beyond an `i64` and no minus zero there.
fn free_number(text: &str, custom: bool) -> Result<Number, NotJson> {
    if let Ok(number) = text.parse::<i64>() {
        return Ok(number.into());
    }
    if !custom && let Ok(number) = text.parse::<u64>() {
        return Ok(number.into());
    }
    let float: f64 = text.parse().map_err(|_| NotJson)?;
    Number::from_f64(if custom && float == 0.0 { 0.0 } else { float }).ok_or(NotJson)
}

/// A float that is a whole number is kept as an integer: Go prints both alike.
fn whole_or_float(value: f64) -> Option<Number> {
    /// All integers up to here are exact in a float.
    const EXACT_MAX: f64 = 9_007_199_254_740_992.0;
    if value.fract() == 0.0 && value.abs() <= EXACT_MAX {
        return Some(Number::from(value as i64));
    }
    Number::from_f64(value)
}
