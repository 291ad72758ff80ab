//! The file format of bbolt, etcd's storage engine: named buckets, each a B+tree of pages.
//!
//! Numbers are little-endian. Pages 0 and 1 are meta pages, which point to the root bucket, whose values are the other
//! buckets. This module has the layouts; [`Reader`] walks a file, and [`Writer`] builds one from sorted entries.

mod reader;
#[cfg(test)]
mod tests;
mod writer;

use std::hash::Hasher;

use fnv::FnvHasher;

pub use reader::{Entry, Reader};
pub use writer::Writer;

const MAGIC: u32 = 0xED0C_DAED;
const FORMAT_VERSION: u32 = 2;

/// The flags of a page.
const BRANCH_PAGE: u16 = 1;
const LEAF_PAGE: u16 = 2;
const META_PAGE: u16 = 4;
/// The flag of a leaf element whose value is a bucket.
const BUCKET_ELEMENT: u32 = 1;

/// A page starts with its `u64` ID, `u16` flags, `u16` count of elements, and `u32` count of overflow pages.
const PAGE_HEADER_BYTES: usize = 16;
/// A branch element is a `u32` offset, `u32` key length and `u64` child page. A leaf element is four `u32`: flags,
/// offset, key length and value length. The offset counts from the element to its key, which the value follows.
const ELEMENT_BYTES: usize = 16;
/// A bucket is its `u64` root page and a `u64` sequence. If the root is 0, the only leaf page follows inline.
const BUCKET_HEADER_BYTES: usize = 16;
/// The size of a meta page's contents, with the page header.
const META_BYTES: usize = 80;

/// Returns whether a file that starts with these bytes has bbolt's magic number.
pub fn has_magic(start: &[u8]) -> bool {
    start
        .get(PAGE_HEADER_BYTES..)
        .is_some_and(|meta| meta.starts_with(&MAGIC.to_le_bytes()))
}

/// The contents of a meta page that matter without a freelist.
#[derive(Debug, Clone, Copy)]
struct Meta {
    page_size: u32,
    root: u64,
    page_count: u64,
    transaction: u64,
}

impl Meta {
    /// Returns `None` unless the magic number, the version and the checksum are right.
    fn decode(page: &[u8; META_BYTES]) -> Option<Self> {
        let mut fields = Fields(&page[PAGE_HEADER_BYTES..]);
        let magic = fields.u32()?;
        let version = fields.u32()?;
        let page_size = fields.u32()?;
        let _flags = fields.u32()?;
        let root = fields.u64()?;
        let _sequence = fields.u64()?;
        let _freelist = fields.u64()?;
        let page_count = fields.u64()?;
        let transaction = fields.u64()?;
        let checksum = fields.u64()?;
        let is_valid = magic == MAGIC
            && version == FORMAT_VERSION
            && checksum == fnv1a(&page[PAGE_HEADER_BYTES..META_BYTES - size_of::<u64>()]);
        is_valid.then_some(Self { page_size, root, page_count, transaction })
    }

    fn encode(self, id: u64) -> Vec<u8> {
        // bbolt then finds the free pages by walking the tree. etcd's own files are written that way.
        const NO_FREELIST: u64 = u64::MAX;

        let mut page = page_header(id, META_PAGE, 0, 0);
        page.extend([MAGIC, FORMAT_VERSION, self.page_size, 0].map(u32::to_le_bytes).as_flattened());
        page.extend(
            [self.root, 0, NO_FREELIST, self.page_count, self.transaction]
                .map(u64::to_le_bytes)
                .as_flattened(),
        );
        page.extend(fnv1a(&page[PAGE_HEADER_BYTES..]).to_le_bytes());
        page
    }
}

fn page_header(id: u64, flags: u16, count: u16, overflow: u32) -> Vec<u8> {
    [&id.to_le_bytes()[..], &flags.to_le_bytes(), &count.to_le_bytes(), &overflow.to_le_bytes()].concat()
}

fn fnv1a(bytes: &[u8]) -> u64 {
    let mut hasher = FnvHasher::default();
    hasher.write(bytes);
    hasher.finish()
}

/// Takes consecutive fields from the front of a slice. Each method returns `None` at its end.
struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    fn bytes(&mut self, length: usize) -> Option<&'a [u8]> {
        self.0.split_off(..length)
    }

    fn u16(&mut self) -> Option<u16> {
        self.bytes(2)?.try_into().ok().map(u16::from_le_bytes)
    }

    fn u32(&mut self) -> Option<u32> {
        self.bytes(4)?.try_into().ok().map(u32::from_le_bytes)
    }

    fn u64(&mut self) -> Option<u64> {
        self.bytes(8)?.try_into().ok().map(u64::from_le_bytes)
    }
}
