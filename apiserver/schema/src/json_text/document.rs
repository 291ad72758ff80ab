//! The JSON of a stored object as it is kept in memory.

use std::ops::Range;
use std::sync::{Arc, LazyLock};

use memchr::memmem::Finder;

use super::reader::Reader;
use super::skip;

/// Each unparsed level adds to the index, or scans its text once more, so deeper levels are parsed at once.
pub(crate) const LAZY_DEPTH_MAX: usize = 7;
/// The end of a smaller list or map is quickly found by scanning.
const INDEXED_BYTES_MIN: usize = 256;

/// In valid JSON, the brace at the end of this text begins a map.
static FIELD_SET: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(r#""fieldsV1":{"#));

/// The JSON of a stored object, and an index that lets a reader skip its large parts.
pub struct Document {
    text: Box<str>,
    index: Index,
}

/// The large lists and maps of a document, ordered by their start.
#[derive(Clone)]
pub struct Index(Box<[Range<u32>]>);

impl Index {
    pub fn memory_bytes(&self) -> usize {
        size_of_val(&*self.0)
    }
}

impl Document {
    pub fn new(text: impl Into<Box<str>>) -> Arc<Document> {
        let text = text.into();
        let containers = skip::large_containers(text.as_bytes(), INDEXED_BYTES_MIN, LAZY_DEPTH_MAX);
        Document::with_index(text, Index(containers.as_slice().into()))
    }

    /// Like [`Document::new`], with the index of an earlier document that had the same text.
    pub fn with_index(text: Box<str>, index: Index) -> Arc<Document> {
        Arc::new(Document { text, index })
    }

    #[inline]
    pub fn text(&self) -> &str {
        &self.text
    }

    pub fn index(&self) -> &Index {
        &self.index
    }

    /// Like [`member`], but skips large lists and maps without scanning them.
    pub fn member(&self, name: &str) -> Option<&str> {
        self.text
            .get(find_member(&self.text, name, |start, rest| self.container_len(start, rest))?)
    }

    /// Returns the JSON of each `fieldsV1`.
    pub fn field_sets(&self) -> impl Iterator<Item = &str> {
        let mut end = 0;
        std::iter::from_fn(move || {
            let start = end + FIELD_SET.find(&self.text.as_bytes()[end..])? + FIELD_SET.needle().len() - 1;
            end = start + self.container_len(start, &self.text.as_bytes()[start..])?;
            self.text.get(start..end)
        })
    }

    /// Returns the length of the list or map at `start`, which is the beginning of `rest`.
    pub(crate) fn container_len(&self, start: usize, rest: &[u8]) -> Option<usize> {
        match self.index.0.binary_search_by_key(&start, |range| range.start as usize) {
            Ok(position) => Some(self.index.0[position].len()).filter(|len| *len <= rest.len()),
            Err(_) => skip::container_len(rest),
        }
    }
}

impl AsRef<[u8]> for Document {
    #[inline]
    fn as_ref(&self) -> &[u8] {
        self.text.as_bytes()
    }
}

/// Returns the text of a member of an object that this server encoded, without reading the members after it.
pub fn member<'j>(json: &'j str, name: &str) -> Option<&'j str> {
    json.get(find_member(json, name, |_, rest| skip::container_len(rest))?)
}

fn find_member(json: &str, name: &str, container_len: impl Fn(usize, &[u8]) -> Option<usize>) -> Option<Range<usize>> {
    let mut reader = Reader::new(json);
    reader.expect(b'{').ok()?;
    let mut first = true;

    while reader.next_element(b'}', std::mem::take(&mut first)).ok()? {
        let key = reader.key().ok()?;
        let next = reader.peek();
        let start = reader.position();
        match next {
            b'{' | b'[' => reader.advance_by(container_len(start, reader.rest().as_bytes())?),
            _ => reader.skip(0).ok()?,
        }
        if key == name {
            return Some(start..reader.position());
        }
    }
    None
}
