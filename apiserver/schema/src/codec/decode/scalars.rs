//! Decodes strings, numbers, bytes, times and quantities.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::{Decoder, FatalError, PathSegment, ValueResult, plain_error};
use crate::codec::scalar;
use crate::codec::type_error::TypeError;
use crate::codec::type_meta::json_type_name;
use crate::model::lazy::custom_resource_number;
use crate::model::{ScalarKind, Schema};
use crate::value::{Number, Value};

impl<'s> Decoder<'s, '_> {
    pub(super) fn decode_scalar(&mut self, kind: ScalarKind, schema: &'s Schema) -> ValueResult {
        let first = self.reader.peek();
        match kind {
            ScalarKind::String if first == b'"' => Ok(Some(self.reader.string()?.into())),
            ScalarKind::Bool if first == b't' => {
                self.reader.literal("true")?;
                Ok(Some(Value::Bool(true)))
            }
            ScalarKind::Bool if first == b'f' => {
                self.reader.literal("false")?;
                Ok(Some(Value::Bool(false)))
            }
            ScalarKind::Int32 | ScalarKind::Int64 | ScalarKind::Float64 if first == b'-' || first.is_ascii_digit() => {
                self.decode_number(kind, schema)
            }
            ScalarKind::Bytes if first == b'"' => match scalar::canonicalize_base64(self.reader.string()?) {
                Ok(text) => Ok(Some(text.into())),
                Err(message) => {
                    self.type_error.get_or_insert(TypeError::Plain(message));
                    Ok(None)
                }
            },
            ScalarKind::Bytes if first == b'[' => self.decode_byte_list(),
            ScalarKind::Time | ScalarKind::MicroTime => {
                if first != b'"' {
                    return self.wrong_type_in_unmarshaler("string");
                }

                let text = self.reader.string()?;
                let parsed = if kind == ScalarKind::Time {
                    scalar::canonicalize_time(text)
                } else {
                    scalar::canonicalize_micro_time(text)
                };
                Ok(parsed.map_err(plain_error)?.map(Value::from))
            }
            ScalarKind::Quantity => {
                let start = self.reader.position();
                self.reader.skip(self.depth)?;
                let quantity = scalar::canonicalize_quantity(self.reader.since(start)).map_err(plain_error)?;
                Ok(Some(quantity.into()))
            }
            _ => self.wrong_type(schema),
        }
    }

    /// Decodes bytes that are a list of numbers, which Go accepts besides base64.
    fn decode_byte_list(&mut self) -> ValueResult {
        self.enter_container()?;
        let mut bytes = Vec::new();
        while self.reader.next_element(b']', bytes.is_empty())? {
            let first = self.reader.peek();
            let start = self.reader.position();
            self.reader.skip(self.depth)?;

            let text = self.reader.since(start);
            let byte = text.parse::<u8>().ok();
            if byte.is_none() {
                match json_type_name(first) {
                    Some("number") => self.record_mismatch(&format!("number {text}"), "uint8"),
                    Some(json_type) => self.record_mismatch(json_type, "uint8"),
                    None => {}
                }
            }
            bytes.push(byte.unwrap_or_default());
        }

        self.depth -= 1;
        Ok(Some(STANDARD.encode(bytes).into()))
    }

    fn decode_number(&mut self, kind: ScalarKind, schema: &'s Schema) -> ValueResult {
        let text = self.reader.number()?;
        if self.lenient {
            return Ok(Some(Value::Number(custom_resource_number(text)?)));
        }

        let number = match kind {
            ScalarKind::Int32 => text.parse::<i32>().ok().map(Number::from),
            ScalarKind::Int64 => text.parse::<i64>().ok().or_else(|| self.whole_float(text)).map(Number::from),
            _ => text.parse::<f64>().ok().and_then(whole_or_float),
        };
        if number.is_none() {
            self.record_mismatch(&format!("number {text}"), &schema.go_type);
        }
        Ok(number.map(Value::Number))
    }

    /// Go prints the metadata of a custom resource before it decodes it, which turns `1.0` into an integer.
    fn whole_float(&self, text: &str) -> Option<i64> {
        let Some(PathSegment::Field(_, root)) = self.path.first() else {
            return None;
        };

        if root.as_object()?.custom {
            whole_or_float(text.parse().ok()?)?.as_i64()
        } else {
            None
        }
    }

    pub(super) fn decode_int_or_string(&mut self) -> ValueResult {
        match self.reader.peek() {
            b'"' => Ok(Some(self.reader.string()?.into())),
            b'-' | b'0'..=b'9' => {
                let text = self.reader.number()?;
                let number: Result<i32, _> = text.parse();
                let number = number.map_err(|_| FatalError::Type(self.mismatch(&format!("number {text}"), "int32")))?;
                Ok(Some(Value::Number(number.into())))
            }
            _ => self.wrong_type_in_unmarshaler("int32"),
        }
    }

    /// Returns the fatal error for a mistyped value inside a type with a custom `UnmarshalJSON`.
    fn wrong_type_in_unmarshaler(&mut self, go_type: &str) -> ValueResult {
        let json_type = json_type_name(self.reader.peek()).ok_or(FatalError::NotJson)?;
        self.reader.skip(self.depth)?;
        Err(FatalError::Type(self.mismatch(json_type, go_type)))
    }
}

/// Converts a whole float to an integer, because Go prints both the same way.
pub(crate) fn whole_or_float(value: f64) -> Option<Number> {
    /// Floats represent all integers up to this bound exactly.
    const EXACT_MAX: f64 = 9_007_199_254_740_992.0;
    if value.fract() == 0.0 && value.abs() <= EXACT_MAX {
        return Some(Number::from(value as i64));
    }
    Number::from_f64(value)
}
