//! Encodes Base64 of compressed or encrypted data, such as Helm's releases, as a DEFLATE block (RFC 1951).
//!
//! zlib is slowest on such data, because it seeks a repetition at every byte and finds none. The only gain is a code of six
//! bits for each character, and that code is known beforehand.

use std::sync::LazyLock;

/// The size of the sample that is tested for Base64. In a much shorter input, the block header outweighs the saving.
const SAMPLE_BYTES: usize = 1024;
/// Repetitions are sought in this many, which hold several copies of a certificate or a key.
const SEARCHED_BYTES: usize = 16 << 10;
const END_OF_BLOCK: usize = 256;

/// The Huffman code of each byte and of the end of a block.
static CODES: LazyLock<[Code; 257]> = LazyLock::new(canonical_codes);
/// The codes of two bytes that take six bits each, by their little-endian value. Any other pair has all bits set.
static SHORT_PAIRS: LazyLock<Box<[i16]>> = LazyLock::new(|| {
    let codes = (0..=u16::MAX).map(|pair| Code::of_pair(&CODES, pair.to_le_bytes()));
    codes.map(|code| if code.len == 12 { code.bits as i16 } else { -1 }).collect()
});

/// Bits that are written from the lowest, and their number.
#[derive(Clone, Copy, Default)]
struct Code {
    bits: u64,
    len: u32,
}

impl Code {
    fn new(bits: u32, len: u32) -> Self {
        Code { bits: bits.into(), len }
    }

    /// Huffman codes are written from their highest bit.
    fn huffman(code: u32, len: u32) -> Self {
        Code::new(code.reverse_bits() >> (32 - len), len)
    }

    fn of_pair(codes: &[Code; 257], [first, second]: [u8; 2]) -> Self {
        codes[usize::from(first)].then(codes[usize::from(second)])
    }

    fn then(self, next: Code) -> Self {
        Code { bits: self.bits | next.bits << self.len, len: self.len + next.len }
    }
}

/// Appends a block that ends at a byte boundary and is not the last one. Returns false, and appends nothing, if the
/// block would not be a fifth smaller than its input.
pub fn append(input: &[u8], output: &mut Vec<u8>) -> bool {
    let start = output.len();
    output.resize(start + input.len() / 5 * 4, 0);
    let len = encode(input, &mut output[start..]);
    output.truncate(start + len.unwrap_or(0));
    len.is_some()
}

/// Returns the length of the block, if it fits.
fn encode(input: &[u8], buffer: &mut [u8]) -> Option<usize> {
    let (codes, short_pairs) = (&*CODES, SHORT_PAIRS.first_chunk::<{ 1 << 16 }>()?);
    let short = |pair| i64::from(short_pairs[usize::from(u16::from_le_bytes(pair))]);
    let mut out = BitWriter { bytes: buffer, end: 0, pending: Code::default() };
    write_header(&mut out)?;
    let (groups, _) = input.as_chunks().0.as_chunks();
    for &[a, b, c, d] in groups {
        // Most groups have only short codes, which need no shifts by a varying distance.
        match u64::try_from(short(a) | short(b) << 12 | short(c) << 24 | short(d) << 36) {
            Ok(bits) => out.write(Code { bits, len: 48 })?,
            Err(_) => [a, b, c, d].into_iter().try_for_each(|pair| out.write(Code::of_pair(codes, pair)))?,
        }
    }
    input[size_of_val(groups)..].iter().try_for_each(|byte| out.write(codes[usize::from(*byte)]))?;
    // An empty stored block leads to the byte boundary.
    out.write(codes[END_OF_BLOCK].then(Code::new(0, 3)))?;
    out.write(Code::new(0, (8 - out.pending.len) % 8).then(Code::new(0xffff_0000, 32)))?;
    Some(out.end)
}

/// Whether zlib would find nothing to gain.
pub fn is_random_base64(input: &[u8]) -> bool {
    // The beginning is often an object's metadata.
    let Some(sample) = input[input.len() / 2..].first_chunk::<SAMPLE_BYTES>() else { return false };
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
    let (mut codes, mut next) = ([Code::default(); 257], 0);
    for len in 1..=15 {
        next <<= 1;
        for symbol in (0..codes.len()).filter(|symbol| lengths[*symbol] == len) {
            codes[symbol] = Code::huffman(next, len);
            next += 1;
        }
    }
    codes
}

fn write_header(out: &mut BitWriter<'_>) -> Option<()> {
    // Dynamic codes: 257 for literals, one for distances, and 19 for the lengths of both.
    out.write(Code::new(0b100, 3).then(Code::new(0, 10)).then(Code::new(15, 4)))?;
    // The three repetitions are not used, and the 16 lengths have four bits each.
    (0..19).try_for_each(|position| out.write(Code::new(if position < 3 { 0 } else { 4 }, 3)))?;
    CODES.iter().map(|code| code.len).chain([1]).try_for_each(|len| out.write(Code::huffman(len, 4)))
}

struct BitWriter<'b> {
    bytes: &'b mut [u8],
    /// The number of complete bytes.
    end: usize,
    /// Fewer than eight further bits.
    pending: Code,
}

impl BitWriter<'_> {
    /// Takes up to 56 bits. Returns `None` if the buffer is full.
    #[inline]
    fn write(&mut self, code: Code) -> Option<()> {
        let Code { bits, len } = self.pending.then(code);
        // Storing all eight bytes is faster than a copy of varying length.
        self.bytes.get_mut(self.end..self.end + 8)?.copy_from_slice(&bits.to_le_bytes());
        self.end += len as usize / 8;
        self.pending = Code { bits: bits >> (len & !7), len: len % 8 };
        Some(())
    }
}
