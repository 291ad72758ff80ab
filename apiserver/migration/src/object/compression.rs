//! Reads the values that kube-apiserver has written under `--storage-compression-config` (KEP-6264).
//!
//! A frame is [`MAGIC`], one byte for the algorithm, a little-endian CRC-32C of all other bytes, and the body.

use std::borrow::Cow;
use std::io::Read;

use crc_fast::{CrcAlgorithm, Digest};
use flate2::bufread::DeflateDecoder;

const MAGIC: &[u8] = b"\0k8s";
const STORED: u8 = 0;
/// The body is the length of the plaintext as a varint, and a raw DEFLATE stream.
const DEFLATE: u8 = 1;
/// kube-apiserver compresses nothing larger. Upstream: `MaxPlaintextBytes`.
const PLAINTEXT_BYTES_MAX: usize = (1536 - 64) * 1024;

#[derive(Debug, PartialEq, thiserror::Error)]
pub enum FrameError {
    #[error("fails its checksum")]
    Checksum,
    #[error("is malformed")]
    Malformed,
    #[error("uses the unknown algorithm {0}")]
    Algorithm(u8),
}

/// Returns the contents of a frame, and any other value as it is.
pub(super) fn decompress(stored: &[u8]) -> Result<Cow<'_, [u8]>, FrameError> {
    let Some(frame) = stored.strip_prefix(MAGIC) else {
        return Ok(stored.into());
    };
    let (&[algorithm, expected @ ..], body) = frame.split_first_chunk::<5>().ok_or(FrameError::Malformed)?;
    if checksum(algorithm, body) != expected {
        return Err(FrameError::Checksum);
    }

    match algorithm {
        STORED => Ok(body.into()),
        DEFLATE => inflate(body).map(Cow::Owned).ok_or(FrameError::Malformed),
        other => Err(FrameError::Algorithm(other)),
    }
}

fn checksum(algorithm: u8, body: &[u8]) -> [u8; 4] {
    let mut digest = Digest::new(CrcAlgorithm::Crc32Iscsi);
    for part in [MAGIC, &[algorithm], body] {
        digest.update(part);
    }
    (digest.finalize() as u32).to_le_bytes()
}

fn inflate(mut body: &[u8]) -> Option<Vec<u8>> {
    let length = prost::decode_length_delimiter(&mut body)
        .ok()
        .filter(|length| *length <= PLAINTEXT_BYTES_MAX)?;
    let mut plaintext = Vec::with_capacity(length);
    let mut stream = DeflateDecoder::new(&mut body).take(length as u64 + 1);
    stream.read_to_end(&mut plaintext).ok()?;
    (plaintext.len() == length && body.is_empty()).then_some(plaintext)
}

#[cfg(test)]
mod tests {
    use flate2::Compression;
    use flate2::bufread::DeflateEncoder;

    use super::*;

    fn frame(algorithm: u8, body: &[u8]) -> Vec<u8> {
        [MAGIC, &[algorithm], &checksum(algorithm, body), body].concat()
    }

    fn deflated(declared: usize, plaintext: &[u8]) -> Vec<u8> {
        let mut body = Vec::new();
        prost::encode_length_delimiter(declared, &mut body).unwrap();
        DeflateEncoder::new(plaintext, Compression::fast())
            .read_to_end(&mut body)
            .unwrap();
        body
    }

    #[test]
    fn frames_give_their_contents_and_other_values_stay() {
        let text = b"{}".repeat(500);
        for stored in [text.clone(), frame(STORED, &text), frame(DEFLATE, &deflated(text.len(), &text))] {
            assert_eq!(decompress(&stored).unwrap(), text);
        }
    }

    #[test]
    fn a_damaged_or_unknown_frame_is_refused() {
        let mut flipped = frame(STORED, b"abc");
        flipped[9] ^= 1;
        let too_long = vec![0; PLAINTEXT_BYTES_MAX + 1];
        for (stored, error) in [
            (flipped, FrameError::Checksum),
            (frame(2, b"abc"), FrameError::Algorithm(2)),
            (MAGIC.to_vec(), FrameError::Malformed),
            (frame(DEFLATE, &deflated(2, b"abc")), FrameError::Malformed),
            (frame(DEFLATE, &deflated(4, b"abc")), FrameError::Malformed),
            (frame(DEFLATE, &[deflated(3, b"abc"), vec![0]].concat()), FrameError::Malformed),
            (frame(DEFLATE, &deflated(too_long.len(), &too_long)), FrameError::Malformed),
        ] {
            assert_eq!(decompress(&stored), Err(error));
        }
    }
}
