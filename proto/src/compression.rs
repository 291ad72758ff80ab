//! Compresses large messages with LZ4, which shrinks objects to about a third for a few microseconds. That is cheap
//! enough to do between all members, so nothing has to guess which links cross zones.
//!
//! A compressed message has one field, `bytes compressed = 2047`, which holds the whole message. [`crate::codec`]
//! unwraps it for the receiver.

use prost::Message;
use prost::bytes::{Buf, Bytes};
use tonic::Status;

use crate::MESSAGE_BYTES_MAX;

/// Shorter messages have too few repetitions.
const COMPRESSED_BYTES_MIN: usize = 1024;
/// The encoded key of the field `compressed`.
const FIELD_KEY: [u8; 2] = [0xfa, 0x7f];

/// Returns the value of the field `compressed` for `message`, unless that would save little, as with encrypted values.
pub fn compress(message: &impl Message) -> Option<Bytes> {
    let length = message.encoded_len();
    if length < COMPRESSED_BYTES_MIN {
        return None;
    }

    let compressed = lz4_flex::block::compress_prepend_size(&message.encode_to_vec());
    (compressed.len() < length - length / 8).then(|| compressed.into())
}

/// Returns the encoded message within `received` if that is compressed, and otherwise `received` itself.
pub(crate) fn decompress(mut received: Bytes) -> Result<Bytes, Status> {
    if !received.starts_with(&FIELD_KEY) {
        return Ok(received);
    }

    received.advance(FIELD_KEY.len());
    let is_whole = prost::decode_length_delimiter(&mut received).is_ok_and(|length| length == received.len());
    if !is_whole {
        return Err(malformed());
    }

    // The sender states the decompressed length, which is checked before that much is allocated.
    let length = received.try_get_u32_le().map_err(|_| malformed())? as usize;
    if length > MESSAGE_BYTES_MAX {
        return Err(malformed());
    }

    let message = lz4_flex::block::decompress(&received, length).map_err(|_| malformed())?;
    Ok(Bytes::from(message))
}

fn malformed() -> Status {
    Status::invalid_argument("the compressed message is malformed or too large")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v1::{AppendRequest, LogEntry, log_entry::Payload};

    fn append(command: Vec<u8>) -> AppendRequest {
        let entry = LogEntry { id: None, payload: Some(Payload::Command(command.into())) };
        AppendRequest { entries: vec![entry], ..AppendRequest::default() }
    }

    fn wrap(compressed: Bytes) -> Bytes {
        AppendRequest { compressed, ..AppendRequest::default() }.encode_to_vec().into()
    }

    #[test]
    fn a_large_message_is_compressed_and_restored() {
        for count in [500, 50_000] {
            let message = append(b"repeated ".repeat(count));
            let sent = wrap(compress(&message).unwrap());
            assert!(sent.len() < count / 5, "{} bytes", sent.len());
            assert_eq!(decompress(sent).unwrap(), message.encode_to_vec());
        }
    }

    #[test]
    fn short_and_random_messages_stay_as_they_are() {
        let random = |words: u32| {
            (0..words)
                .flat_map(|index| crc32fast::hash(&index.to_le_bytes()).to_le_bytes())
                .collect()
        };
        for message in [append(vec![0; 100]), append(random(1000)), append(random(20_000))] {
            assert_eq!(compress(&message), None);
            assert_eq!(decompress(message.encode_to_vec().into()).unwrap(), message.encode_to_vec());
        }
    }

    #[test]
    fn malformed_and_oversized_messages_are_rejected() {
        let compressed = compress(&append(vec![0; 5000])).unwrap();
        let oversized = [&u32::MAX.to_le_bytes(), &compressed[4..]].concat();
        let with_another_field = [&wrap(compressed.clone())[..], &[0x08, 1]].concat();
        let truncated = compressed.slice(..compressed.len() - 3);
        for received in [wrap(oversized.into()), wrap(truncated), with_another_field.into(), FIELD_KEY.to_vec().into()]
        {
            let error = decompress(received.clone()).unwrap_err();
            assert_eq!(error.code(), tonic::Code::InvalidArgument, "{received:?}");
        }
    }
}
