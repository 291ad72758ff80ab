//! The gzip format of responses.
//!
//! With zlib, compression is most of the work for a large list, so responses have their own [`Encoder`]. Its `matcher`
//! finds repetitions, `block` writes them in the DEFLATE format, and `huffman` builds the codes for each block. The
//! fuzz target `gzip` checks it against zlib, and the benchmark of that name compares their speed.

mod block;
mod encoder;
mod huffman;
mod matcher;

use std::io::Write;

use flate2::write::DeflateEncoder;
use flate2::{Compression, Crc};
use http::HeaderMap;
use http::header::ACCEPT_ENCODING;

pub use encoder::Encoder;
use matcher::{Matcher, Token};

/// The gzip header: deflate, no file name, no timestamp, unknown OS.
pub const GZIP_HEAD: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];
/// Compressed data is sent in parts of this size, each of which may cost two thread switches.
pub const PART_BYTES: usize = 128 << 10;
/// A shorter text may repeat the one before it, which a sample does not show.
pub const DENSE_TEXT_BYTES_MIN: usize = matcher::DISTANCE_MAX;
/// An empty final deflate block.
const LAST_BLOCK: [u8; 2] = [3, 0];

/// Whether the client accepts gzip.
pub fn accepts_gzip(headers: &HeaderMap) -> bool {
    let Some(text) = headers.get(ACCEPT_ENCODING).and_then(|v| v.to_str().ok()) else {
        return false;
    };
    text.split(',').any(|part| {
        let mut params = part.split(';').map(str::trim);
        params.next() == Some("gzip") && !params.any(|q| matches!(q, "q=0" | "q=0.0" | "q=0.00" | "q=0.000"))
    })
}

/// Returns whether an [`Encoder`] would store most of the part of `text` around `offset`, whatever precedes `text`.
pub fn is_dense_at(text: &[u8], offset: usize) -> bool {
    const SAMPLE_BYTES: usize = 16 << 10;
    if text.len() < DENSE_TEXT_BYTES_MIN {
        return false;
    }

    let sample = &text[offset.min(text.len() - SAMPLE_BYTES)..][..SAMPLE_BYTES];
    let mut stored_bytes = 0;
    Matcher::new().parse(sample, |token| {
        if let Token::Dense(bytes) = token {
            stored_bytes += bytes.len();
        }
    });
    stored_bytes > sample.len() / 2
}

/// Compresses `text` into complete deflate blocks, none of which is final or refers to earlier data.
pub fn deflate_blocks(text: &[u8], level: Compression) -> Vec<u8> {
    let mut encoder = DeflateEncoder::new(Vec::new(), level);
    // Writing to memory does not fail.
    let blocks = encoder
        .write_all(text)
        .and_then(|()| encoder.flush())
        .map(|()| std::mem::take(encoder.get_mut()));
    blocks.unwrap_or_default()
}

/// Returns the end of a gzip stream whose content has the checksum `crc`.
pub fn gzip_tail(crc: &Crc) -> Vec<u8> {
    [&LAST_BLOCK[..], &crc.sum().to_le_bytes(), &crc.amount().to_le_bytes()].concat()
}
