//! The JSON of a stored object as it is kept in memory.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::{Arc, LazyLock};

use memchr::memmem::Finder;
use smallvec::SmallVec;

use super::reader::Reader;
use super::{Interned, skip};

/// Each unparsed level adds to the index, or scans its text once more, so deeper levels are parsed at once.
pub(crate) const LAZY_DEPTH_MAX: usize = 7;
/// The end of a smaller list or map is quickly found by scanning.
const INDEXED_BYTES_MIN: usize = 256;
/// A smaller field set takes less memory than its entry in the table of interned texts and a reference to it.
const INTERNED_BYTES_MIN: usize = 384;
/// Stands for an interned map, so that a document's own text is valid JSON.
pub(crate) const PLACEHOLDER: &str = "{}";

/// In valid JSON, the brace at the end of this text begins a map.
static FIELD_SET: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(r#""fieldsV1":{"#));

/// The JSON of a stored object, and an index that lets a reader skip its large parts.
pub struct Document {
    own_text: Box<str>,
    containers: Box<[Range<u32>]>,
    /// The interned maps, by the offsets of their placeholders.
    interned: Box<[(u32, Interned)]>,
}

impl Document {
    pub fn new(text: impl Into<Box<str>>) -> Arc<Document> {
        Document::with_interned(text.into(), Box::default())
    }

    /// Concatenates `parts`, and interns the large field sets in them. For objects that are kept for long.
    pub fn interning(parts: &[&str]) -> Arc<Document> {
        let (mut pieces, mut interned, mut len) = (SmallVec::<[&str; 16]>::new(), Vec::new(), 0);
        for mut rest in parts.iter().copied() {
            while let Some(found) = find_large_field_set(rest) {
                interned.push(((len + found.start) as u32, Interned::new(&rest[found.clone()])));
                pieces.extend([&rest[..found.start], PLACEHOLDER]);
                len += found.start + PLACEHOLDER.len();
                rest = &rest[found.end..];
            }
            pieces.push(rest);
            len += rest.len();
        }
        Document::with_interned(pieces.concat().into(), interned.as_slice().into())
    }

    fn with_interned(own_text: Box<str>, interned: Box<[(u32, Interned)]>) -> Arc<Document> {
        let containers = skip::large_containers(own_text.as_bytes(), INDEXED_BYTES_MIN, LAZY_DEPTH_MAX);
        Arc::new(Document { own_text, containers: containers.as_slice().into(), interned })
    }

    pub fn text(&self) -> Text<'_> {
        Text { own: &self.own_text, offset: 0, interned: &self.interned }
    }

    /// Returns the JSON with `{}` in place of each interned map.
    #[inline]
    pub fn own_text(&self) -> &str {
        &self.own_text
    }

    /// Like [`Text::pieces`], for a reader that keeps the pieces.
    pub fn pieces(self: &Arc<Self>) -> impl Iterator<Item = Piece<'_>> {
        let mut start = 0;
        let maps = self.interned.iter().map(|(at, map)| (*at as usize, Some(map.piece())));
        maps.chain([(self.own_text.len(), None)]).flat_map(move |(end, map)| {
            let range = std::mem::replace(&mut start, end + PLACEHOLDER.len())..end;
            std::iter::once(Piece { document: self, range }).chain(map)
        })
    }

    /// Counts the interned maps in full, since no other document may use them.
    pub fn memory_bytes(&self) -> usize {
        size_of::<Self>() + self.text().len() + size_of_val(&*self.containers) + size_of_val(&*self.interned)
    }

    /// Like [`member`], but skips large lists and maps without scanning them.
    pub fn member(&self, name: &str) -> Option<Text<'_>> {
        find_member(&self.own_text, name, |start, rest| self.container_len(start, rest)).map(|range| self.slice(range))
    }

    /// Returns the text of a range of [`Document::own_text`].
    pub(crate) fn slice(&self, range: Range<usize>) -> Text<'_> {
        let count_before = |offset| self.interned.partition_point(|(at, _)| (*at as usize) < offset);
        let interned = &self.interned[count_before(range.start)..count_before(range.end)];
        Text { offset: range.start, own: &self.own_text[range], interned }
    }

    /// Returns the interned map whose placeholder is at `offset`.
    pub(crate) fn interned_at(&self, offset: usize) -> Option<&Arc<Document>> {
        let index = self.interned.binary_search_by_key(&offset, |(at, _)| *at as usize).ok()?;
        Some(self.interned[index].1.document())
    }

    /// Returns the length of the list or map at `start`, which is the beginning of `rest`.
    pub(crate) fn container_len(&self, start: usize, rest: &[u8]) -> Option<usize> {
        match self.containers.binary_search_by_key(&start, |range| range.start as usize) {
            Ok(index) => Some(self.containers[index].len()).filter(|len| *len <= rest.len()),
            Err(_) => skip::container_len(rest),
        }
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
        let (next, start) = (reader.peek(), reader.position());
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

fn find_large_field_set(json: &str) -> Option<Range<usize>> {
    let mut end = 0;
    loop {
        let start = end + FIELD_SET.find(&json.as_bytes()[end..])? + FIELD_SET.needle().len() - 1;
        end = start + skip::container_len(&json.as_bytes()[start..])?;
        if end - start >= INTERNED_BYTES_MIN {
            return Some(start..end);
        }
    }
}

/// A range of a document's own text.
pub struct Piece<'d> {
    pub document: &'d Arc<Document>,
    pub range: Range<usize>,
}

impl<'d> Piece<'d> {
    #[inline]
    pub fn as_bytes(&self) -> &'d [u8] {
        &self.document.own_text.as_bytes()[self.range.clone()]
    }
}

/// JSON of a [`Document`], which is in several pieces if it contains interned maps.
#[derive(Clone, Copy)]
pub struct Text<'d> {
    own: &'d str,
    /// The position of `own` in the document's own text.
    offset: usize,
    interned: &'d [(u32, Interned)],
}

impl<'d> Text<'d> {
    pub fn len(self) -> usize {
        self.own.len() + self.interned().map(|map| map.as_str().len() - PLACEHOLDER.len()).sum::<usize>()
    }

    pub fn is_empty(self) -> bool {
        self.own.is_empty()
    }

    /// Returns the text if it is in one piece.
    pub fn as_str(self) -> Option<&'d str> {
        self.interned.is_empty().then_some(self.own)
    }

    pub fn to_str(self) -> Cow<'d, str> {
        self.as_str().map_or_else(|| self.pieces().collect::<SmallVec<[_; 16]>>().concat().into(), Cow::from)
    }

    pub fn write(self, out: &mut Vec<u8>) {
        self.pieces().for_each(|piece| out.extend_from_slice(piece.as_bytes()));
    }

    pub fn interned(self) -> impl ExactSizeIterator<Item = &'d Interned> {
        self.interned.iter().map(|(_, map)| map)
    }

    /// Removes a suffix that contains no interned map.
    pub fn strip_suffix(self, suffix: &str) -> Option<Self> {
        let own = self.own.strip_suffix(suffix)?;
        let last_end = self.interned.last().map_or(0, |(at, _)| *at as usize - self.offset + PLACEHOLDER.len());
        (last_end <= own.len()).then_some(Text { own, ..self })
    }

    pub fn is_prefix_of(self, json: &str) -> bool {
        self.pieces().try_fold(json, |rest, piece| rest.strip_prefix(piece)).is_some()
    }

    /// Returns whether both texts consist of the same pieces. That is so for equal parts of two versions of an object.
    pub fn is_same(self, other: Text<'_>) -> bool {
        let is_same = |((at, map), (other_at, other_map)): (&(u32, Interned), &(u32, Interned))| {
            *at as usize - self.offset == *other_at as usize - other.offset && map.is_same(other_map)
        };
        self.own == other.own
            && self.interned.len() == other.interned.len()
            && self.interned.iter().zip(other.interned).all(is_same)
    }

    pub fn pieces(self) -> impl Iterator<Item = &'d str> {
        let position = move |(at, _): &(u32, Interned)| *at as usize - self.offset;
        (0..=2 * self.interned.len()).map(move |piece| match (piece / 2, piece % 2) {
            (index, 1) => self.interned[index].1.as_str(),
            (index, _) => {
                let start = self.interned[..index].last().map_or(0, |map| position(map) + PLACEHOLDER.len());
                &self.own[start..self.interned.get(index).map_or(self.own.len(), position)]
            }
        })
    }
}

impl<'d> From<&'d str> for Text<'d> {
    fn from(own: &'d str) -> Self {
        Text { own, offset: 0, interned: &[] }
    }
}
