//! Holds back a client's pings while output flows. The kubelet closes its socket once it has written the last output,
//! and a ping would then discard what a slow client has not yet made room for. Other input, such as Ctrl-C, is never
//! held.

use std::io::Cursor;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_tungstenite::tungstenite::protocol::frame::FrameHeader;

/// A backend that has sent nothing for this long has no output waiting.
const QUIET: Duration = Duration::from_secs(1);
const HELD_BYTES_MAX: usize = 16 << 10;
/// An empty WebSocket pong from a server.
pub(super) const PONG: [u8; 2] = [0x8a, 0];

/// The protocol of a connection whose pings are held.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PingProtocol {
    WebSocket,
    Spdy,
}

impl PingProtocol {
    /// Whether `bytes` are client-go's pings, of which the last may be incomplete.
    fn are_pings(self, bytes: &[u8]) -> bool {
        let header: &[u8] = match self {
            PingProtocol::WebSocket => &[0x89, 0x80],
            PingProtocol::Spdy => &[0x80, 3, 0, 6, 0, 0, 0, 4],
        };
        // The header is followed by a mask or an ID.
        bytes
            .chunks(header.len() + 4)
            .all(|ping| ping.starts_with(header) || header.starts_with(ping))
    }
}

/// Input is only delayed, and stays in order, so data that looks like a ping comes to no harm.
pub(super) struct HeldPings {
    protocol: Option<PingProtocol>,
    bytes: Vec<u8>,
}

impl HeldPings {
    pub fn new(protocol: Option<PingProtocol>) -> Self {
        HeldPings { protocol, bytes: Vec::new() }
    }

    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Holds a ping. Returns any other chunk, after the pings that came before it.
    pub fn pass(&mut self, chunk: Bytes) -> Option<Bytes> {
        let input = if self.is_empty() {
            chunk
        } else {
            [self.release(), chunk].concat().into()
        };
        if input.len() > HELD_BYTES_MAX || !self.protocol.is_some_and(|protocol| protocol.are_pings(&input)) {
            return Some(input);
        }

        self.bytes = input.to_vec();
        None
    }

    pub fn release(&mut self) -> Bytes {
        std::mem::take(&mut self.bytes).into()
    }
}

/// Tells whether a backend may have output that waits for the client.
#[derive(Default)]
pub struct Backlog(Mutex<Output>);

#[derive(Clone, Copy, Default)]
enum Output {
    #[default]
    None,
    Sending,
    SentAt(Instant),
}

impl Backlog {
    /// Runs `send`, which passes output on to the client.
    pub async fn during<T>(&self, send: impl Future<Output = T>) -> T {
        *self.0.lock() = Output::Sending;
        let result = send.await;
        *self.0.lock() = Output::SentAt(Instant::now());
        result
    }

    /// Resolves once it is safe to send a ping.
    pub async fn drained(&self) {
        while !self.is_drained() {
            tokio::time::sleep(QUIET).await;
        }
    }

    pub fn is_drained(&self) -> bool {
        match *self.0.lock() {
            Output::None => true,
            Output::Sending => false,
            Output::SentAt(time) => time.elapsed() >= QUIET,
        }
    }
}

/// Follows the frames in a WebSocket stream, to find the places where another frame can be inserted.
#[derive(Default)]
pub(super) struct FrameCursor {
    /// The part of a header that has passed.
    header: Vec<u8>,
    payload_left: u64,
}

impl FrameCursor {
    /// Moves over the next chunk, and returns the offset of the first frame that begins in it.
    pub fn advance(&mut self, chunk: &[u8]) -> Option<usize> {
        let mut first_frame = None;
        let mut offset = 0;
        loop {
            let skipped = self.payload_left.min((chunk.len() - offset) as u64);
            self.payload_left -= skipped;
            offset += skipped as usize;

            let Some(byte) = chunk.get(offset) else { return first_frame };
            if self.header.is_empty() {
                first_frame.get_or_insert(offset);
            }
            self.read_header(*byte);
            offset += 1;
        }
    }

    fn read_header(&mut self, byte: u8) {
        self.header.push(byte);
        self.payload_left = match FrameHeader::parse(&mut Cursor::new(&self.header)) {
            Ok(None) => return,
            Ok(Some((_, length))) => length,
            // The rest of a malformed stream is passed on as it is.
            Err(_) => u64::MAX,
        };
        self.header.clear();
    }
}
