//! Frames, of which segments and the parts of bases consist.
//!
//! ```text
//! "KUORUMB1"  u64 xxh3 of the rest  u32 compressed length  u32 length  a ChangeBatch, compressed with raw DEFLATE
//! ```
//! Numbers are little-endian.

use std::io::{Read, Write};

use bytes::{Buf, Bytes};
use flate2::Compression;
use flate2::bufread::DeflateDecoder;
use flate2::write::DeflateEncoder;
use kuorum_proto::v1::ChangeBatch;
use prost::Message;
use xxhash_rust::xxh3::xxh3_64;

const MAGIC: &[u8; 8] = b"KUORUMB1";
const CHECKED_OFFSET: usize = 16;
const HEADER_BYTES: usize = 24;
/// A writer ends a frame once it has this many bytes of changes.
pub const FULL_BYTES: usize = 4 << 20;
/// The last message of a frame may be of the largest size.
const BYTES_MAX: usize = 2 * FULL_BYTES + kuorum_proto::MESSAGE_BYTES_MAX;

pub const TRUNCATED: &str = "is truncated";
const INVALID: &str = "is damaged: a frame is invalid";

pub fn encode(batch: &ChangeBatch) -> Bytes {
    let plain = batch.encode_to_vec();
    // The fastest level, because a backup often shares its cores with a member.
    let mut encoder = DeflateEncoder::new(vec![0; HEADER_BYTES], Compression::fast());
    let mut frame = encoder
        .write_all(&plain)
        .and_then(|()| encoder.finish())
        .expect("writing to memory cannot fail");
    let lengths = [frame.len() - HEADER_BYTES, plain.len()].map(|length| (length as u32).to_le_bytes());
    frame[CHECKED_OFFSET..HEADER_BYTES].copy_from_slice(lengths.as_flattened());

    let checksum = xxh3_64(&frame[CHECKED_OFFSET..]).to_le_bytes();
    frame[..CHECKED_OFFSET].copy_from_slice([*MAGIC, checksum].as_flattened());
    frame.into()
}

/// Removes the first frame from `file`. An error completes a sentence that begins with the file's name.
pub fn decode(file: &mut Bytes) -> Result<ChangeBatch, &'static str> {
    let header = file.get(..HEADER_BYTES).ok_or(TRUNCATED)?;
    let mut header = header
        .strip_prefix(MAGIC)
        .ok_or("is damaged, or was written by a newer release")?;
    let checksum = header.get_u64_le();
    let compressed = header.get_u32_le() as usize;
    let length = header.get_u32_le() as usize;

    let checked = file.get(CHECKED_OFFSET..HEADER_BYTES + compressed).ok_or(TRUNCATED)?;
    if xxh3_64(checked) != checksum {
        return Err("is damaged: a checksum is wrong");
    }
    if length > BYTES_MAX {
        return Err(INVALID);
    }

    let frame = file.split_to(HEADER_BYTES + compressed);
    let mut plain = vec![0; length];
    DeflateDecoder::new(&frame[HEADER_BYTES..])
        .read_exact(&mut plain)
        .map_err(|_| INVALID)?;
    // Decoding from a slice copies each value, so that a reader that keeps one does not keep the whole frame.
    ChangeBatch::decode(plain.as_slice()).map_err(|_| INVALID)
}

#[cfg(test)]
mod tests {
    use kuorum_proto::v1::Change;

    use super::*;

    #[test]
    fn every_flipped_bit_and_every_truncation_is_detected() {
        let change = Change {
            key: "/a".into(),
            value: "value ".repeat(500).into(),
            ..Change::default()
        };
        let batch = ChangeBatch {
            after_revision: 3,
            changes: vec![change],
            ..ChangeBatch::default()
        };
        let frame = encode(&batch);
        assert!(frame.len() < 300, "it is compressed");

        let mut file = Bytes::from([&frame[..], &frame[..]].concat());
        assert_eq!((decode(&mut file), decode(&mut file), file.len()), (Ok(batch.clone()), Ok(batch), 0));

        for bit in 0..frame.len() * 8 {
            let mut flipped = frame.to_vec();
            flipped[bit / 8] ^= 1 << (bit % 8);
            let error = decode(&mut flipped.into()).unwrap_err();
            assert!(error.starts_with("is damaged") || error == TRUNCATED, "{bit}: {error}");
            assert_eq!(decode(&mut frame.slice(..bit / 8)), Err(TRUNCATED), "{bit}");
        }
    }
}
