//! Fuzzes the reader of a kubelet's SPDY frames. A frame must consume exactly its declared length and survive a round
//! trip.
#![no_main]

use futures_util::FutureExt;
use kuorum_apiserver::subresources::connect::spdy::{self, Frame};
use kuorum_fuzz::add_generated_seeds;
use libfuzzer_sys::fuzz_target;

const HEADER_BYTES: usize = 8;

fuzz_target!(init: seeds(), |input| run(input));

fn seeds() {
    let frames = [spdy::syn_stream(1, "error"), spdy::data(3, b"output"), spdy::half_close(3), spdy::ping(2)];
    add_generated_seeds("spdy", [frames.concat()].into_iter().chain(frames));
}

fn read(bytes: &mut &[u8]) -> Option<Frame> {
    spdy::read_frame(bytes).now_or_never().expect("a slice is always ready").ok()
}

fn run(mut input: &[u8]) {
    loop {
        let declared = input
            .first_chunk::<HEADER_BYTES>()
            .map(|[.., a, b, c]| u32::from_be_bytes([0, *a, *b, *c]));
        let rest = declared.and_then(|length| input.get(HEADER_BYTES + length as usize..));
        let frame = read(&mut input);
        assert_eq!(frame.is_some().then_some(input), rest);

        let Some(frame) = frame else { return };
        let written = match &frame {
            Frame::Data { stream, bytes, last: false } => spdy::data(*stream, bytes),
            Frame::Data { stream, bytes, last: true } if bytes.is_empty() => spdy::half_close(*stream),
            Frame::Ping(id) => spdy::ping(*id),
            _ => continue,
        };
        assert_eq!(read(&mut &written[..]), Some(frame));
    }
}
