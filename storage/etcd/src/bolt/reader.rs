//! Walks the buckets of a bbolt file that may be damaged, holding only the pages from the root to one leaf.
//!
//! Only meta pages have a checksum, so everything that is redundant is checked: page IDs, the layout of each page, and
//! the order of keys. A page is read at most once, which bounds the work by the size of the file.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::ErrorKind;
use std::ops::RangeInclusive;
use std::os::unix::fs::FileExt;

use super::{
    BRANCH_PAGE, BUCKET_ELEMENT, BUCKET_HEADER_BYTES, ELEMENT_BYTES, Fields, LEAF_PAGE, META_BYTES, Meta,
    PAGE_HEADER_BYTES,
};
use crate::{Error, Result};

/// The page size is that of the machine that created the file. bbolt looks for one in this range.
const PAGE_SIZES: RangeInclusive<u32> = 1 << 10..=1 << 24;
/// A branch has at least two children, so no file has enough pages for a deeper tree.
const DEPTH_MAX: usize = 48;
/// The limit for a page with its overflow pages. It holds a few values, which etcd limits to 1.5 MiB by default.
const PAGE_BYTES_MAX: u64 = 256 << 20;

/// A key and its value.
pub struct Entry<'a> {
    pub key: &'a [u8],
    pub value: &'a [u8],
    /// The position of the value in the file.
    pub offset: u64,
    is_bucket: bool,
}

/// The location of a bucket's entries.
pub enum Bucket {
    Root(u64),
    Inline { page: Vec<u8>, offset: u64 },
}

/// A bbolt file, of which each bucket can be walked once.
pub struct Reader<'a> {
    file: &'a File,
    meta: Meta,
    /// By page ID.
    visited: Vec<bool>,
}

type Visitor<'a> = dyn FnMut(Entry) -> Result<()> + 'a;

/// The keys that the branches above a page assign to it.
#[derive(Clone, Copy, Default)]
struct Bounds<'a> {
    first: &'a [u8],
    /// Exclusive.
    end: Option<&'a [u8]>,
}

impl<'a> Reader<'a> {
    /// Opens the database in the first `length` bytes of `file`. It may end with pages that are not yet in use.
    pub fn open(file: &'a File, length: u64) -> Result<Self> {
        let meta = current_meta(file)?;
        let page_size = u64::from(meta.page_size);
        let expected = meta
            .page_count
            .saturating_mul(page_size)
            .max(length.next_multiple_of(page_size));
        if length < expected {
            return Err(Error::Truncated { length, expected });
        }
        Ok(Self { file, meta, visited: vec![false; meta.page_count as usize] })
    }

    /// Returns the top-level buckets by name.
    pub fn buckets(&mut self) -> Result<BTreeMap<Vec<u8>, Bucket>> {
        let mut buckets = BTreeMap::new();
        self.walk(self.meta.root, Bounds::default(), 0, &mut |entry| {
            let bucket = decode_bucket(&entry).ok_or_else(|| damaged(entry.offset, "is not a bucket"))?;
            buckets.insert(entry.key.to_vec(), bucket);
            Ok(())
        })?;
        Ok(buckets)
    }

    /// Visits the entries of a bucket in key order. A nested bucket is an entry like any other.
    pub fn for_each(&mut self, bucket: &Bucket, mut visit: impl FnMut(Entry) -> Result<()>) -> Result<()> {
        match bucket {
            Bucket::Root(id) => self.walk(*id, Bounds::default(), 0, &mut visit),
            Bucket::Inline { page, offset } => match Node::decode(page, *offset, Bounds::default())? {
                Node::Leaf(entries) => entries.into_iter().try_for_each(visit),
                Node::Branch(_) => Err(damaged(*offset, "is a branch in an inline bucket")),
            },
        }
    }

    fn walk(&mut self, id: u64, bounds: Bounds, depth: usize, visit: &mut Visitor) -> Result<()> {
        let (page, offset) = self.read_page(id)?;
        match Node::decode(&page, offset, bounds)? {
            Node::Leaf(entries) => entries.into_iter().try_for_each(visit),
            Node::Branch(_) if depth == DEPTH_MAX => Err(damaged(offset, "is too deep in its tree")),
            Node::Branch(children) => children.iter().enumerate().try_for_each(|(index, &(first, child))| {
                let end = children.get(index + 1).map(|&(next, _)| next).or(bounds.end);
                self.walk(child, Bounds { first, end }, depth + 1, visit)
            }),
        }
    }

    /// Returns a page with its overflow pages, and its position in the file.
    fn read_page(&mut self, id: u64) -> Result<(Vec<u8>, u64)> {
        if !(2..self.meta.page_count).contains(&id) {
            return Err(Error::Damaged(format!("it refers to page {id}, and has {} pages", self.meta.page_count)));
        }

        let page_size = self.meta.page_size as usize;
        let offset = id * page_size as u64;
        let mut page = vec![0; page_size];
        self.file.read_exact_at(&mut page, offset)?;
        let header = Header::decode(&page).filter(|header| header.id == id);
        let header = header.ok_or_else(|| damaged(offset, &format!("is not page {id}")))?;
        let span = 1 + u64::from(header.overflow);

        let visited = match self.visited.get_mut(id as usize..(id + span) as usize) {
            Some(visited) if span * page_size as u64 <= PAGE_BYTES_MAX => visited,
            _ => return Err(damaged(offset, "has too many overflow pages")),
        };
        if visited.contains(&true) {
            return Err(damaged(offset, "is in use twice"));
        }
        visited.fill(true);

        page.resize(span as usize * page_size, 0);
        self.file.read_exact_at(&mut page[page_size..], offset + page_size as u64)?;
        Ok((page, offset))
    }
}

/// Returns the newer of the valid meta pages: a crash can tear the one that is being written.
fn current_meta(file: &File) -> Result<Meta> {
    let first = read_meta(file, 0)?;
    let mut second = None;
    for page_size in (PAGE_SIZES.start().ilog2()..=PAGE_SIZES.end().ilog2()).map(|exponent| 1 << exponent) {
        if second.is_none() && first.is_none_or(|first| first.page_size == page_size) {
            second = read_meta(file, page_size.into())?.filter(|meta| meta.page_size == page_size);
        }
    }

    let newer = [second, first].into_iter().flatten().max_by_key(|meta| meta.transaction);
    newer.ok_or_else(|| Error::Damaged("it has no valid meta page".into()))
}

fn read_meta(file: &File, offset: u64) -> Result<Option<Meta>> {
    let mut page = [0; META_BYTES];
    match file.read_exact_at(&mut page, offset) {
        Ok(()) => Ok(Meta::decode(&page).filter(|meta| PAGE_SIZES.contains(&meta.page_size))),
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => Ok(None),
        Err(error) => Err(error.into()),
    }
}

fn decode_bucket(entry: &Entry) -> Option<Bucket> {
    let mut fields = Fields(entry.value);
    let root = fields.u64()?;
    let _sequence = fields.u64()?;
    entry.is_bucket.then(|| match root {
        0 => Bucket::Inline {
            page: fields.0.to_vec(),
            offset: entry.offset + BUCKET_HEADER_BYTES as u64,
        },
        _ => Bucket::Root(root),
    })
}

fn damaged(offset: u64, problem: &str) -> Error {
    Error::Damaged(format!("the data at byte {offset} {problem}"))
}

struct Header {
    id: u64,
    flags: u16,
    count: u16,
    overflow: u32,
}

impl Header {
    fn decode(page: &[u8]) -> Option<Self> {
        let mut fields = Fields(page);
        Some(Self {
            id: fields.u64()?,
            flags: fields.u16()?,
            count: fields.u16()?,
            overflow: fields.u32()?,
        })
    }
}

/// The elements of a page.
enum Node<'a> {
    /// The first key and the page of each child.
    Branch(Vec<(&'a [u8], u64)>),
    Leaf(Vec<Entry<'a>>),
}

impl<'a> Node<'a> {
    /// Decodes the page at `offset` in the file, and checks that its keys ascend within `bounds`.
    fn decode(page: &'a [u8], offset: u64, bounds: Bounds) -> Result<Self> {
        let node = Self::parse(page, offset).ok_or_else(|| damaged(offset, "is not a valid branch or leaf page"))?;
        let is_ordered = match &node {
            Self::Branch(children) => bounds.contain_in_order(children.iter().map(|&(key, _)| key)),
            Self::Leaf(entries) => bounds.contain_in_order(entries.iter().map(|entry| entry.key)),
        };
        if is_ordered {
            Ok(node)
        } else {
            Err(damaged(offset, "has keys out of order"))
        }
    }

    fn parse(page: &'a [u8], offset: u64) -> Option<Self> {
        let Header { flags, count, .. } = Header::decode(page)?;
        let mut data = Fields(page.get(PAGE_HEADER_BYTES..)?);
        let mut body = Body {
            elements: Fields(data.bytes(usize::from(count) * ELEMENT_BYTES)?),
            data,
            consumed: 0,
        };

        let page_end = offset + page.len() as u64;
        match flags {
            BRANCH_PAGE if count > 0 => (0..count).map(|_| body.child()).collect::<Option<_>>().map(Self::Branch),
            LEAF_PAGE => (0..count).map(|_| body.entry(page_end)).collect::<Option<_>>().map(Self::Leaf),
            _ => None,
        }
    }
}

/// The rest of a page's elements, and of the keys and values that follow them.
struct Body<'a> {
    elements: Fields<'a>,
    data: Fields<'a>,
    /// The bytes of keys and values so far.
    consumed: usize,
}

impl<'a> Body<'a> {
    fn child(&mut self) -> Option<(&'a [u8], u64)> {
        let expected_offset = self.next_offset();
        let offset = self.elements.u32()?;
        let key_length = self.elements.u32()?;
        let child = self.elements.u64()?;
        (offset as usize == expected_offset).then_some((self.take(key_length)?, child))
    }

    fn entry(&mut self, page_end: u64) -> Option<Entry<'a>> {
        let expected_offset = self.next_offset();
        let flags = self.elements.u32()?;
        let offset = self.elements.u32()?;
        let key_length = self.elements.u32()?;
        let value_length = self.elements.u32()?;
        let key = self.take(key_length)?;
        if offset as usize != expected_offset {
            return None;
        }

        let offset = page_end - self.data.0.len() as u64;
        Some(Entry {
            key,
            value: self.take(value_length)?,
            offset,
            is_bucket: flags & BUCKET_ELEMENT != 0,
        })
    }

    /// Returns the offset that the next element must have. bbolt leaves no gaps, so a wrong count or length shows here.
    fn next_offset(&self) -> usize {
        self.elements.0.len() + self.consumed
    }

    fn take(&mut self, length: u32) -> Option<&'a [u8]> {
        let bytes = self.data.bytes(length as usize)?;
        self.consumed += bytes.len();
        Some(bytes)
    }
}

impl Bounds<'_> {
    fn contain_in_order<'k>(self, mut keys: impl Iterator<Item = &'k [u8]> + Clone) -> bool {
        keys.clone().is_sorted_by(|a, b| a < b)
            && keys.all(|key| key >= self.first && self.end.is_none_or(|end| key < end))
    }
}
