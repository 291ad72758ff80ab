//! Fuzzes the gzip encoder of responses. zlib must restore whatever it has compressed.
//!
//! A fuzzer's inputs are much shorter than the encoder's window and blocks. An input that is not UTF-8 is therefore
//! also read as a list of instructions that build a long text.
#![no_main]

use std::io::Read;

use flate2::bufread::GzDecoder;
use kuorum_apiserver_http::response::gzip::Encoder;
use kuorum_fuzz::{Step, add_recorded_seeds};
use libfuzzer_sys::fuzz_target;

/// A text of this size has moved the encoder's window, and can fill several blocks.
const TEXT_BYTES: usize = 256 << 10;

fuzz_target!(init: add_recorded_seeds("gzip", seed), |input| run(input));

fn seed(step: &Step) -> Option<Vec<u8>> {
    Some(step.object.to_string().into_bytes())
}

fn run(input: &[u8]) {
    let Some((head, rest)) = input.split_first_chunk::<2>() else {
        return;
    };
    let piece_bytes = usize::from(u16::from_le_bytes(*head)) + 1;

    check_round_trip(rest, piece_bytes);

    // The seeds are text. Expanding thousands of them would use up a run before its first mutation.
    if str::from_utf8(input).is_err() {
        check_round_trip(&expand(rest), piece_bytes);
    }
}

fn check_round_trip(text: &[u8], piece_bytes: usize) {
    let mut encoder = Encoder::default();
    let mut compressed = Vec::new();
    for piece in text.chunks(piece_bytes) {
        encoder.write(piece);
        compressed.append(&mut encoder.output);
    }
    compressed.extend(encoder.finish());

    let mut decoder = GzDecoder::new(compressed.as_slice());
    let mut restored = Vec::new();
    decoder.read_to_end(&mut restored).expect("zlib accepts the stream");
    assert!(restored == text, "zlib restores another text");
    assert!(decoder.into_inner().is_empty(), "bytes follow the end of the stream");
}

/// Each instruction has a byte for the operation, two for a length, and two for a distance or a seed.
fn expand(input: &[u8]) -> Vec<u8> {
    let mut text = Vec::new();
    let (instructions, _) = input.as_chunks::<5>();
    for &[operation, a, b, c, d] in instructions {
        let length = usize::from(u16::from_le_bytes([a, b]));
        let argument = u16::from_le_bytes([c, d]);
        let random = noise(argument).take(length);
        match operation % 4 {
            0 => repeat(&mut text, length, usize::from(argument) + 1),
            1 => text.extend(random.map(|number| number as u8)),
            // A small alphabet gives short matches at all distances.
            2 => text.extend(random.map(|number| number as u8 % operation)),
            // Each byte is half as frequent as the one before, which gives the longest Huffman codes.
            _ => text.extend(random.map(|number| number.leading_zeros() as u8)),
        }

        if text.len() >= TEXT_BYTES {
            break;
        }
    }
    text
}

fn repeat(text: &mut Vec<u8>, length: usize, distance: usize) {
    let Some(start) = text.len().checked_sub(distance) else { return };
    for index in start..start + length {
        text.push(text[index]);
    }
}

/// Returns the numbers of a xorshift generator.
fn noise(seed: u16) -> impl Iterator<Item = u32> {
    let mut state = u32::from(seed) + 1;
    std::iter::repeat_with(move || {
        state ^= state << 13;
        state ^= state >> 17;
        state ^= state << 5;
        state
    })
}
