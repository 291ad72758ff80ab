//! Stores documents gzip-compressed, which takes a tenth of the memory and is what most clients request.
//!
//! A large document is joined from separately compressed [`CompressedPart`]s. When one of a thousand CRDs changes, the
//! others are neither encoded nor compressed again.

use std::io::Read;
use std::sync::Arc;

use aws_lc_rs::digest::{Context, Digest, SHA512, digest};
use bytes::Bytes;
use flate2::read::GzDecoder;
use flate2::{Compression, Crc};
use kuorum_apiserver_http::response::gzip::{GZIP_HEAD, deflate_blocks, gzip_tail};
use kuorum_schema::bug::OrReportBug;

use crate::{hash, hex};

/// A gzip-compressed document.
#[derive(Clone)]
pub struct Document {
    pub gzip: Bytes,
    /// The content hash, shared by all encodings of the document.
    pub hash: Arc<str>,
}

impl Document {
    pub fn new(body: &[u8], hash: Arc<str>) -> Self {
        Document { gzip: join(&[&CompressedPart::new(body)]), hash }
    }

    pub fn json(body: &[u8]) -> Self {
        Self::new(body, hash(body).into())
    }

    /// Concatenates the parts into one document.
    pub fn from_parts(parts: &[&CompressedPart], hash: Arc<str>) -> Self {
        Document { gzip: join(parts), hash }
    }

    pub fn decompress(&self) -> Vec<u8> {
        let mut body = Vec::new();
        GzDecoder::new(&*self.gzip).read_to_end(&mut body).or_report_bug();
        body
    }
}

/// A separately compressed fragment of a document.
pub struct CompressedPart {
    /// Complete deflate blocks, none of which is final.
    blocks: Vec<u8>,
    crc: Crc,
    digest: Digest,
}

impl CompressedPart {
    pub fn new(text: &[u8]) -> Self {
        let mut crc = Crc::new();
        crc.update(text);
        CompressedPart {
            blocks: deflate_blocks(text, Compression::default()),
            crc,
            digest: digest(&SHA512, text),
        }
    }
}

fn join(parts: &[&CompressedPart]) -> Bytes {
    let length: usize = parts.iter().map(|part| part.blocks.len()).sum();
    let mut out = Vec::with_capacity(length + 20);
    let mut crc = Crc::new();
    out.extend_from_slice(&GZIP_HEAD);
    for part in parts {
        out.extend_from_slice(&part.blocks);
        crc.combine(&part.crc);
    }

    out.extend_from_slice(&gzip_tail(&crc));
    out.into()
}

/// Returns a hash of the parts' content.
pub fn hash_parts(parts: &[&CompressedPart]) -> Arc<str> {
    let mut digest = Context::new(&SHA512);
    parts.iter().for_each(|part| digest.update(part.digest.as_ref()));
    hex(digest.finish()).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_are_joined_to_one_document() {
        let texts = ["", "one,", &"many words ".repeat(20_000), "}"];
        let parts = texts.map(|text| CompressedPart::new(text.as_bytes()));
        let parts: Vec<&CompressedPart> = parts.iter().collect();
        let document = Document::from_parts(&parts, hash_parts(&parts));
        assert_eq!(String::from_utf8(document.decompress()).unwrap(), texts.concat());
        assert!(document.gzip.len() < 5_000);

        let whole = CompressedPart::new(texts.concat().as_bytes());
        let other = CompressedPart::new(b"one;");
        assert_eq!(Document::new(texts.concat().as_bytes(), "".into()).decompress(), document.decompress());
        assert_ne!(hash_parts(&[&whole]), hash_parts(&[&other]));
    }
}
