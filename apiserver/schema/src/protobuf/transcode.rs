//! Encodes the JSON of a stored struct as protobuf, without building its [`Value`](crate::Value).
//!
//! Structs, lists of structs and strings are most of an object, and are written as they are read. Every other field is
//! parsed and passed to the protobuf encoder.

use std::ops::Range;

use smallvec::SmallVec;

use super::encode::{write_field, write_fields, write_nested, write_string};
use crate::json_text::reader::NotJson;
use crate::model::depth::DOCUMENT_DEPTH_MAX;
use crate::model::lazy::{Parser, Source};
use crate::model::unset::is_kept;
use crate::model::{Field, Node, Object, ScalarKind, Schema};

/// Appends the protobuf message of a struct of type `schema`. Returns `false` and appends nothing if `source` is not
/// such a struct.
pub(super) fn transcode(source: &Source, schema: &Schema, out: &mut Vec<u8>) -> bool {
    let Some(object) = schema.as_object() else { return false };
    if !source.has_type(schema) && !source.is_untyped() {
        return false;
    }

    let start = out.len();
    source
        .parser()
        .transcode_struct(object, source.depth(), out)
        .inspect_err(|NotJson| out.truncate(start))
        .is_ok()
}

impl Parser<'_> {
    fn transcode_struct(&mut self, object: &Object, depth: usize, out: &mut Vec<u8>) -> Result<(), NotJson> {
        if depth > DOCUMENT_DEPTH_MAX {
            return Err(NotJson);
        }
        self.reader.expect(b'{')?;

        // JSON has the fields in the order of the Go type. They are encoded in that order, and then copied into the
        // order of their numbers.
        let start = out.len();
        let mut encoded: SmallVec<Range<u32>, 48> = std::iter::repeat_n(0..0, object.fields.len()).collect();
        self.for_each_field(object, depth, |parser, position| {
            let field_start = out.len() as u32;
            parser.transcode_field(&object.fields[position], depth + 1, out)?;
            encoded[position] = field_start..out.len() as u32;
            Ok(())
        })?;

        let end = out.len();
        write_fields(object, out, &|number, position, out| match encoded[position].clone() {
            Range { start, end } if start < end => out.extend_from_within(start as usize..end as usize),
            _ => write_field(number, &object.fields[position], None, out),
        });
        out.drain(start..end);
        Ok(())
    }

    /// Appends nothing if the field is unset.
    fn transcode_field(&mut self, field: &Field, depth: usize, out: &mut Vec<u8>) -> Result<(), NotJson> {
        let Some(number) = field.proto_path().last().copied().map(u32::from) else {
            return self.reader.skip(depth);
        };

        let schema = field.schema();
        let struct_items = schema.as_list().and_then(|list| list.items().as_object());
        match (self.reader.peek(), schema.node(), struct_items) {
            (b'"', Node::Scalar(ScalarKind::String), _) => write_string(number, &self.reader.string()?, out),
            (b'{', Node::Object(object), _) => {
                write_nested(number, out, |out| self.transcode_struct(object, depth, out))?
            }
            (b'[', _, Some(object)) => self.transcode_list(number, object, depth, out)?,
            _ => {
                let value = self.value(Some(schema), depth)?;
                if is_kept(field, &value) {
                    write_field(number, field, Some(&value), out);
                }
            }
        }
        Ok(())
    }

    fn transcode_list(&mut self, number: u32, object: &Object, depth: usize, out: &mut Vec<u8>) -> Result<(), NotJson> {
        self.reader.expect(b'[')?;
        let mut first = true;
        while self.reader.next_element(b']', std::mem::take(&mut first))? {
            write_nested(number, out, |out| self.transcode_struct(object, depth + 1, out))?;
        }
        Ok(())
    }
}
