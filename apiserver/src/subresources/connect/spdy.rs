//! The subset of SPDY/3.1 that a remote command client needs. Kubelets use no flow control, and the headers of their
//! replies can be ignored.

use std::io;

use http::{HeaderValue, Method};
use kuorum_apiserver_state::backends::proxy::{self, OutgoingRequest};
use tokio::io::{AsyncRead, AsyncReadExt};

const CONTROL: u32 = 1 << 31;
const VERSION: u32 = 3 << 16;
const SYN_STREAM: u32 = 1;
const SYN_REPLY: u32 = 2;
const RST_STREAM: u32 = 3;
const PING: u32 = 6;
const FLAG_FIN: u8 = 1;
/// The length of a frame has 24 bits.
pub const DATA_BYTES_MAX: usize = (1 << 24) - 1;
pub const PROTOCOL_HEADER: &str = "x-stream-protocol-version";

/// Turns `request` into a SPDY upgrade that offers these stream protocols.
pub fn set_upgrade_headers(request: &mut OutgoingRequest, protocols: &[&str]) {
    *request.method_mut() = Method::POST;
    proxy::set_upgrade(request.headers_mut(), HeaderValue::from_static("SPDY/3.1"));
    for protocol in protocols.iter().filter_map(|protocol| protocol.parse().ok()) {
        request.headers_mut().append(PROTOCOL_HEADER, protocol);
    }
}

#[derive(Debug, PartialEq)]
pub enum Frame {
    Data { stream: u32, bytes: Vec<u8>, last: bool },
    SynReply,
    Reset { stream: u32 },
    Ping(u32),
    Other,
}

pub async fn read_frame(from: &mut (impl AsyncRead + Unpin)) -> io::Result<Frame> {
    let head = from.read_u32().await?;
    let flags_and_length = from.read_u32().await?;
    let mut bytes = vec![0; flags_and_length as usize & DATA_BYTES_MAX];
    from.read_exact(&mut bytes).await?;
    if head & CONTROL == 0 {
        return Ok(Frame::Data {
            stream: head,
            bytes,
            last: (flags_and_length >> 24) as u8 & FLAG_FIN != 0,
        });
    }

    Ok(match (head & 0xffff, bytes.first_chunk().map(|number| u32::from_be_bytes(*number))) {
        (SYN_REPLY, _) => Frame::SynReply,
        (RST_STREAM, Some(stream)) => Frame::Reset { stream },
        (PING, Some(id)) => Frame::Ping(id),
        _ => Frame::Other,
    })
}

/// Encodes a SYN_STREAM frame for a stream type such as `stdout`. The first stream of a connection has ID 1.
pub fn syn_stream(stream: u32, kind: &str) -> Vec<u8> {
    let length_prefixed = |text: &str| [&(text.len() as u32).to_be_bytes(), text.as_bytes()].concat();
    let headers = [1_u32.to_be_bytes().to_vec(), length_prefixed("streamtype"), length_prefixed(kind)].concat();

    // The headers of a connection are one zlib stream. Stored blocks need neither a compressor nor its dictionary.
    let zlib_header: &[u8] = if stream == 1 { &[0x78, 0x01] } else { &[] };
    let stored = |block: &[u8]| {
        let length = block.len() as u16;
        [&[0][..], &length.to_le_bytes(), &(!length).to_le_bytes(), block].concat()
    };
    frame(
        CONTROL | VERSION | SYN_STREAM,
        0,
        &[&stream.to_be_bytes()[..], &[0; 6], zlib_header, &stored(&headers), &stored(&[])].concat(),
    )
}

/// Encodes a data frame of at most [`DATA_BYTES_MAX`] bytes.
pub fn data(stream: u32, bytes: &[u8]) -> Vec<u8> {
    frame(stream, 0, bytes)
}

pub fn half_close(stream: u32) -> Vec<u8> {
    frame(stream, FLAG_FIN, &[])
}

pub fn ping(id: u32) -> Vec<u8> {
    frame(CONTROL | VERSION | PING, 0, &id.to_be_bytes())
}

fn frame(head: u32, flags: u8, payload: &[u8]) -> Vec<u8> {
    [&head.to_be_bytes(), &(u32::from(flags) << 24 | payload.len() as u32).to_be_bytes(), payload].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn frames_round_trip_and_truncation_is_an_error() {
        let written = [data(3, b"out"), half_close(3), ping(2), data(5, b"cut")].concat();
        let mut from = &written[..written.len() - 1];
        assert_eq!(
            read_frame(&mut from).await.unwrap(),
            Frame::Data { stream: 3, bytes: b"out".to_vec(), last: false }
        );
        assert_eq!(read_frame(&mut from).await.unwrap(), Frame::Data { stream: 3, bytes: Vec::new(), last: true });
        assert_eq!(read_frame(&mut from).await.unwrap(), Frame::Ping(2));
        assert_eq!(read_frame(&mut from).await.unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
    }
}
