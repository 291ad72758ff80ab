//! The unparsed lists and maps of a stored object, and the parser that reads one level of them when they are used.
//!
//! The encoder wrote their JSON, so it needs no validation.

use std::ops::Range;
use std::sync::Arc;

use super::depth::DOCUMENT_DEPTH_MAX;
use super::unset::set_field;
use super::value::{Array, Key, Map, Members, Number, Str, Value};
use super::{Node, Object, Schema};
use crate::bug::OrReportBug;
use crate::json_text::document::{Document, LAZY_DEPTH_MAX};
use crate::json_text::reader::{NotJson, Reader};

/// The number of members of an untyped map is estimated from this, so that their vector seldom grows.
const MEMBER_BYTES_TYPICAL: usize = 16;

/// Reads the top level of a stored object, as a value of type `schema` if there is one.
pub(crate) fn read(document: &Arc<Document>, schema: Type<'_>) -> Result<Value, NotJson> {
    Ok(Value::Object(Parser::whole(document).members(schema, 0)?.into()))
}

/// Parses all of any JSON document. Each list and map keeps its text until it is modified.
pub(crate) fn read_verbatim(json: &str) -> Result<Value, NotJson> {
    Parser { is_verbatim: true, ..Parser::whole(&Document::new(json)) }.value(None, 0)
}

/// The JSON of a list or map within a stored object.
#[derive(Clone)]
pub(crate) struct Source {
    document: Arc<Document>,
    start: u32,
    end: u32,
    depth: u8,
    /// By how much the text was longer in the request, before it was made compact.
    pub removed_bytes: u32,
    /// The type as which the text is decoded, or `None` if it is only parsed.
    schema: Option<Arc<Schema>>,
}

impl Source {
    /// Wraps the compact, valid JSON of a non-empty list or map.
    pub fn printed(json: String) -> Self {
        let end = json.len() as u32;
        Source {
            document: Document::new(json),
            start: 0,
            end,
            depth: 0,
            removed_bytes: 0,
            schema: None,
        }
    }

    pub fn text(&self) -> &str {
        &self.document.text()[self.range()]
    }

    /// Returns whether the text is what the encoder writes for a value of type `schema`.
    pub fn has_type(&self, schema: &Schema) -> bool {
        self.schema.as_deref().is_some_and(|own| std::ptr::eq(own, schema))
    }

    /// Returns whether the value is exactly its text, zero values included.
    pub fn is_untyped(&self) -> bool {
        self.schema.is_none()
    }

    /// Returns the same text without its type.
    pub fn untyped(&self) -> Source {
        Source { document: self.document.clone(), schema: None, ..*self }
    }

    pub fn members(&self) -> Members {
        self.parser().members(self.schema.as_ref(), self.depth()).or_report_bug()
    }

    pub fn items(&self) -> Vec<Value> {
        self.parser().items(self.schema.as_ref(), self.depth()).or_report_bug()
    }

    /// Returns the number of lists and maps around the text.
    pub fn depth(&self) -> usize {
        self.depth.into()
    }

    pub fn parser(&self) -> Parser<'_> {
        Parser::new(&self.document, self.range())
    }

    fn range(&self) -> Range<usize> {
        self.start as usize..self.end as usize
    }
}

/// Equal sources yield equal values.
impl PartialEq for Source {
    fn eq(&self, other: &Source) -> bool {
        let same_place = Arc::ptr_eq(&self.document, &other.document) && self.start == other.start;
        self.schema.as_ref().map(Arc::as_ptr) == other.schema.as_ref().map(Arc::as_ptr)
            && (same_place || self.text() == other.text())
    }
}

type Type<'s> = Option<&'s Arc<Schema>>;

pub(crate) struct Parser<'d> {
    document: &'d Arc<Document>,
    /// The position of the reader's text in the document.
    offset: usize,
    /// See [`read_verbatim`].
    is_verbatim: bool,
    pub reader: Reader<'d>,
}

impl<'d> Parser<'d> {
    fn new(document: &'d Arc<Document>, range: Range<usize>) -> Self {
        Parser {
            document,
            offset: range.start,
            is_verbatim: false,
            reader: Reader::new(document.text().get(range).unwrap_or_default()),
        }
    }

    fn whole(document: &'d Arc<Document>) -> Self {
        Parser::new(document, 0..document.text().len())
    }

    pub fn value(&mut self, schema: Type<'_>, depth: usize) -> Result<Value, NotJson> {
        match self.reader.peek() {
            b'"' => Ok(Value::String(Str::new(self.reader.string()?))),
            open @ (b'{' | b'[') => self.container(open, container_type(schema, open), depth),
            b't' => self.reader.literal("true").map(|()| Value::Bool(true)),
            b'f' => self.reader.literal("false").map(|()| Value::Bool(false)),
            b'n' => self.reader.literal("null").map(|()| Value::Null),
            _ => Ok(Value::Number(untyped_number(self.reader.number()?)?)),
        }
    }

    fn container(&mut self, open: u8, schema: Type<'_>, depth: usize) -> Result<Value, NotJson> {
        if depth > DOCUMENT_DEPTH_MAX {
            return Err(NotJson);
        }
        if self.is_verbatim {
            return self.verbatim_container(open, depth);
        }

        Ok(match (self.skip_container(schema, depth)?, open) {
            (Some(source), b'{') => Value::Object(Map::stored(source)),
            (Some(source), _) => Value::Array(Array::stored(source)),
            (None, b'{') => Value::Object(self.members(schema, depth)?.into()),
            (None, _) => Value::Array(self.items(schema, depth)?.into()),
        })
    }

    #[cold]
    fn verbatim_container(&mut self, open: u8, depth: usize) -> Result<Value, NotJson> {
        let start = self.reader.position() as u32;
        let value = match open {
            b'{' => Value::Object(self.members(None, depth)?.into()),
            _ => Value::Array(self.items(None, depth)?.into()),
        };

        let end = self.reader.position() as u32;
        Ok(value.with_source(Source {
            document: self.document.clone(),
            start,
            end,
            depth: 0,
            removed_bytes: 0,
            schema: None,
        }))
    }

    /// Skips a list or map and returns its text, unless it is too deep or may turn out to be empty.
    fn skip_container(&mut self, schema: Type<'_>, depth: usize) -> Result<Option<Source>, NotJson> {
        let rest = self.reader.rest().as_bytes();
        if depth > LAZY_DEPTH_MAX || matches!(rest.get(1), Some(b'}' | b']')) {
            return Ok(None);
        }

        let start = self.offset + self.reader.position();
        let len = self.document.container_len(start, rest).ok_or(NotJson)?;
        if schema.is_some_and(|schema| schema.as_object().is_some()) && !has_set_field(&rest[..len]) {
            return Ok(None);
        }

        self.reader.advance_by(len);
        let end = (start + len) as u32;
        let start = start as u32;
        Ok(Some(Source {
            document: self.document.clone(),
            start,
            end,
            depth: depth as u8,
            removed_bytes: 0,
            schema: schema.cloned(),
        }))
    }

    fn members(&mut self, schema: Type<'_>, depth: usize) -> Result<Members, NotJson> {
        self.reader.expect(b'{')?;
        let values = match schema.map(|schema| schema.node()) {
            Some(Node::Object(object)) => return self.fields(object, depth),
            Some(Node::Map(map)) => Some(map.values()),
            _ => None,
        };

        let mut members = Members::for_fields(if self.is_verbatim {
            0
        } else {
            self.reader.rest().len() / MEMBER_BYTES_TYPICAL
        });
        while self.reader.next_element(b'}', members.len() == 0)? {
            let key = self.reader.key()?;
            members.insert(Key::from(&*key), self.value(values, depth + 1)?);
        }
        Ok(members)
    }

    fn fields(&mut self, object: &Object, depth: usize) -> Result<Members, NotJson> {
        let mut members = Members::for_fields(object.fields.len());
        self.for_each_field(object, depth, |parser, position| {
            let field = &object.fields[position];
            set_field(&mut members, field, parser.value(Some(field.schema()), depth + 1)?);
            Ok(())
        })?;
        Ok(members)
    }

    /// Reads the members of a struct after its opening brace. `read` gets the position of each known field, and must
    /// consume its value.
    pub fn for_each_field(
        &mut self,
        object: &Object,
        depth: usize,
        mut read: impl FnMut(&mut Self, usize) -> Result<(), NotJson>,
    ) -> Result<(), NotJson> {
        let mut first = true;
        let mut next = 0;
        while self.reader.next_element(b'}', std::mem::take(&mut first))? {
            match object.position_from(next, &self.reader.key()?) {
                Some(position) => {
                    next = position + 1;
                    read(self, position)?;
                }
                None => self.reader.skip(depth)?,
            }
        }
        Ok(())
    }

    fn items(&mut self, schema: Type<'_>, depth: usize) -> Result<Vec<Value>, NotJson> {
        self.reader.expect(b'[')?;
        let schema = schema.and_then(|schema| schema.as_list()).map(|list| list.items());
        let mut items = Vec::new();
        while self.reader.next_element(b']', items.is_empty())? {
            items.push(self.value(schema, depth + 1)?);
        }
        Ok(items)
    }
}

/// Returns the type of the list or map that begins with `open`, if `schema` gives it one.
fn container_type(schema: Type<'_>, open: u8) -> Type<'_> {
    match (schema?.node(), open) {
        (Node::Object(_) | Node::Map(_), b'{') | (Node::List(_), b'[') => schema,
        (Node::Union(union), b'{') => Some(union.object()),
        (Node::Union(union), _) => union.list(),
        _ => None,
    }
}

/// Returns whether the JSON of a struct certainly has a field that is not zero.
fn has_set_field(json: &[u8]) -> bool {
    (0..json.len()).any(|at| match json[at..] {
        [b':', b'"', first, ..] => !matches!(first, b'"' | b'0'),
        [b':', b'[', first, ..] => first != b']',
        [b':', first, ..] => matches!(first, b't' | b'1'..=b'9'),
        _ => false,
    })
}

/// Parses an untyped number as an integer if it fits, otherwise as a float.
pub(crate) fn untyped_number(text: &str) -> Result<Number, NotJson> {
    if let Ok(number) = text.parse::<i64>() {
        return Ok(number.into());
    }
    if let Ok(number) = text.parse::<u64>() {
        return Ok(number.into());
    }

    let float: f64 = text.parse().map_err(|_| NotJson)?;
    Number::from_f64(float).ok_or(NotJson)
}

/// Like [`untyped_number`]. Custom resources do not preserve the original text, so they have neither integers beyond
/// `i64` nor negative zero.
pub(crate) fn custom_resource_number(text: &str) -> Result<Number, NotJson> {
    if let Ok(number) = text.parse::<i64>() {
        return Ok(number.into());
    }

    let float: f64 = text.parse().map_err(|_| NotJson)?;
    Number::from_f64(if float == 0.0 { 0.0 } else { float }).ok_or(NotJson)
}
