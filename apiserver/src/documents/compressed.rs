//! Documents as they are kept: compressed to a tenth, which is also how most clients want them.
//!
//! A large document is joined from [`Part`]s, each compressed by itself: when one of a thousand definitions changes, the
//! others are neither written nor compressed again.

use std::io::{Read, Write};
use std::sync::Arc;

use bytes::Bytes;
use flate2::read::GzDecoder;
use flate2::write::DeflateEncoder;
use flate2::{Compression, Crc};
use sha2::{Digest, Sha512};

use crate::documents::{hash, hex};

/// gzip: deflate, no name, no time, of an unknown system.
const GZIP_HEAD: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];
/// An empty block that is the last one.
const LAST_BLOCK: [u8; 2] = [3, 0];

/// A document.
#[derive(Clone)]
pub struct Document {
    pub gzip: Bytes,
    /// Changes with the content; the encodings of a document share it.
    pub hash: Arc<str>,
}

impl Document {
    pub fn new(body: &[u8], hash: Arc<str>) -> Self {
        Document { gzip: join(&[&Part::new(body)]), hash }
    }

    pub fn json(body: &[u8]) -> Self {
        Self::new(body, hash(body).into())
    }

    /// What the parts say one after the other.
    pub fn of_parts(parts: &[&Part], hash: Arc<str>) -> Self {
        Document { gzip: join(parts), hash }
    }

    pub fn plain(&self) -> Vec<u8> {
        let mut body = Vec::new();
        // It was compressed here.
        let _ = GzDecoder::new(&*self.gzip).read_to_end(&mut body);
        body
    }
}

/// A piece of a document.
pub struct Part {
    /// Whole blocks of deflate, none of them the last.
    blocks: Vec<u8>,
    crc: Crc,
    digest: [u8; 64],
}

impl Part {
    pub fn new(text: &[u8]) -> Self {
        let mut crc = Crc::new();
        crc.update(text);
        let mut encoder = DeflateEncoder::new(Vec::new(), Compression::default());
        // Writing to memory does not fail.
        let blocks = encoder.write_all(text).and_then(|()| encoder.flush()).map(|()| std::mem::take(encoder.get_mut()));
        Part { blocks: blocks.unwrap_or_default(), crc, digest: Sha512::digest(text).into() }
    }
}

fn join(parts: &[&Part]) -> Bytes {
    let length: usize = parts.iter().map(|part| part.blocks.len()).sum();
    let mut out = Vec::with_capacity(length + 20);
    let mut crc = Crc::new();
    out.extend_from_slice(&GZIP_HEAD);
    for part in parts {
        out.extend_from_slice(&part.blocks);
        crc.combine(&part.crc);
    }
    out.extend_from_slice(&LAST_BLOCK);
    out.extend_from_slice(&crc.sum().to_le_bytes());
    out.extend_from_slice(&crc.amount().to_le_bytes());
    out.into()
}

/// A hash of what the parts say.
pub fn hash_of(parts: &[&Part]) -> Arc<str> {
    let mut digest = Sha512::new();
    parts.iter().for_each(|part| digest.update(part.digest));
    hex(&digest.finalize()).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_are_joined_to_one_document() {
        let texts = ["", "one,", &"many words ".repeat(20_000), "}"];
        let parts = texts.map(|text| Part::new(text.as_bytes()));
        let parts: Vec<&Part> = parts.iter().collect();
        let document = Document::of_parts(&parts, hash_of(&parts));
        assert_eq!(String::from_utf8(document.plain()).unwrap(), texts.concat());
        assert!(document.gzip.len() < 5_000);
        let (whole, other) = (Part::new(texts.concat().as_bytes()), Part::new(b"one;"));
        assert_eq!(Document::new(texts.concat().as_bytes(), "".into()).plain(), document.plain());
        assert_ne!(hash_of(&[&whole]), hash_of(&[&other]));
    }
}
