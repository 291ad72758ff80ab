//! Decodes the values that no schema describes.

use super::errors::Problem;
use super::{Decoder, FatalError, PathSegment};
use crate::model::lazy::{custom_resource_number, untyped_number};
use crate::value::{Map, Members, Value};

impl Decoder<'_, '_> {
    /// Decodes an untyped value.
    pub(super) fn decode_any(&mut self) -> Result<Value, FatalError> {
        Ok(match self.reader.peek() {
            b'"' => self.reader.string()?.into(),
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
            b'-' | b'0'..=b'9' if self.lenient => Value::Number(custom_resource_number(self.reader.number()?)?),
            b'-' | b'0'..=b'9' => Value::Number(untyped_number(self.reader.number()?)?),
            b'[' => {
                self.enter_container()?;
                let mut items = Vec::new();
                while self.reader.next_element(b']', items.is_empty())? {
                    items.push(self.decode_any()?);
                }
                self.depth -= 1;
                Value::Array(items.into())
            }
            b'{' => {
                self.enter_container()?;
                let mut members = Members::default();
                let mut first = true;
                while self.reader.next_element(b'}', first)? {
                    first = false;
                    let key = self.reader.key()?.into();
                    let value = self.decode_any()?;
                    members.insert(key, value);
                }

                self.depth -= 1;
                Value::Object(members.into())
            }
            _ => return Err(FatalError::NotJson),
        })
    }

    /// Decodes a mistyped value in a custom resource. The value is kept for validation to report, but its members are
    /// pruned as unknown fields.
    pub(super) fn decode_mistyped_value(&mut self) -> Result<Value, FatalError> {
        match self.reader.peek() {
            b'{' => {
                self.enter_container()?;
                let mut first = true;
                while self.reader.next_element(b'}', first)? {
                    first = false;
                    let key = self.reader.key()?;
                    self.record_strict_error(Problem::Unknown, &key);
                    self.reader.skip(self.depth)?;
                }

                self.depth -= 1;
                Ok(Value::Object(Map::new()))
            }
            b'[' => {
                self.enter_container()?;
                let mut items = Vec::new();
                while self.reader.next_element(b']', items.is_empty())? {
                    self.path.push(PathSegment::Index(items.len()));
                    items.push(self.decode_mistyped_value()?);
                    self.path.pop();
                }

                self.depth -= 1;
                Ok(Value::Array(items.into()))
            }
            _ => self.decode_any(),
        }
    }
}
