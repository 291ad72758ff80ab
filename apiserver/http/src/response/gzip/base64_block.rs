//! Encodes Base64 of compressed or encrypted data, such as Helm's releases, as a DEFLATE block (RFC 1951).
//!
//! Such data has no repetitions. The only gain is a code of six bits for each character, and that code is known
//! beforehand.

use std::sync::LazyLock;

use super::block::{FRAMING_BYTES_MAX, write_end, write_header};
use super::huffman::{self, BitWriter, Code};

/// The size of the sample that is tested for Base64. In a much shorter input, the block header outweighs the saving.
const SAMPLE_BYTES: usize = 1024;
/// Repetitions are sought in this many, which hold several copies of a certificate or a key.
const SEARCHED_BYTES: usize = 16 << 10;

/// The Huffman code of each byte and of the end of a block.
static CODES: LazyLock<[Code; 257]> = LazyLock::new(canonical_codes);
/// The codes of two bytes that take six bits each, by their little-endian value. Any other pair has all bits set.
static SHORT_PAIRS: LazyLock<Box<[i16]>> = LazyLock::new(|| {
    let codes = (0..=u16::MAX).map(|pair| pair_code(&CODES, pair.to_le_bytes()));
    codes.map(|code| if code.len == 12 { code.bits as i16 } else { -1 }).collect()
});

fn pair_code(codes: &[Code; 257], [first, second]: [u8; 2]) -> Code {
    codes[usize::from(first)].then(codes[usize::from(second)])
}

/// Appends a block that ends at a byte boundary and is not the last one. Returns false, and appends nothing, if the
/// block would not be a fifth smaller than its input.
pub fn append(input: &[u8], output: &mut Vec<u8>) -> bool {
    let start = output.len();
    output.resize(start + input.len() / 5 * 4 + FRAMING_BYTES_MAX, 0);
    let len = encode(input, &mut output[start..]);
    output.truncate(start + len.unwrap_or(0));
    len.is_some()
}

/// Returns the length of the block, if it fits.
fn encode(input: &[u8], buffer: &mut [u8]) -> Option<usize> {
    let codes = &*CODES;
    let short_pairs = SHORT_PAIRS.first_chunk::<{ 1 << 16 }>()?;
    let short = |pair| i64::from(short_pairs[usize::from(u16::from_le_bytes(pair))]);
    let bytes_max = buffer.len() - FRAMING_BYTES_MAX;
    let mut out = BitWriter::new(buffer);
    write_header(codes, &[Code::new(0, 1)], &mut out);

    let (groups, _) = input.as_chunks().0.as_chunks();
    for &[a, b, c, d] in groups {
        // Most groups have only short codes, which need no shifts by a varying distance.
        match u64::try_from(short(a) | short(b) << 12 | short(c) << 24 | short(d) << 36) {
            Ok(bits) => out.write(Code { bits, len: 48 }),
            Err(_) => [a, b, c, d].into_iter().for_each(|pair| out.write(pair_code(codes, pair))),
        }
        if out.written_bytes() > bytes_max {
            return None;
        }
    }

    input[size_of_val(groups)..]
        .iter()
        .for_each(|byte| out.write(codes[usize::from(*byte)]));
    Some(write_end(codes, out))
}

/// Whether a search for repetitions would gain nothing.
pub fn is_random_base64(input: &[u8]) -> bool {
    // The beginning is often an object's metadata.
    let Some(sample) = input[input.len() / 2..].first_chunk::<SAMPLE_BYTES>() else {
        return false;
    };

    let share =
        |is_counted: fn(&u8) -> bool| 100 * sample.iter().filter(|byte| is_counted(byte)).count() / SAMPLE_BYTES;
    let searched = &input[input.len().saturating_sub(SEARCHED_BYTES)..];
    let has_repetitions = || lz4_flex::block::compress(searched).len() < searched.len() - searched.len() / 32;
    share(u8::is_ascii_alphanumeric) >= 90 && (25..75).contains(&share(u8::is_ascii_uppercase)) && !has_repetitions()
}

/// The lengths use all codes, which decoders require: 63 of 6 bits, one of 7, 63 of 14 and 130 of 15.
fn canonical_codes() -> [Code; 257] {
    let mut others = 0;
    let lengths: [u32; 257] = std::array::from_fn(|symbol| match u8::try_from(symbol) {
        Ok(b'+') => 7,
        Ok(byte) if byte.is_ascii_alphanumeric() || byte == b'/' => 6,
        _ => {
            others += 1;
            if others <= 63 { 14 } else { 15 }
        }
    });
    huffman::with_lengths(lengths)
}
