//! Huffman codes, and the order in which DEFLATE (RFC 1951) packs their bits.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// One less than DEFLATE allows, so that four codes fit into one write.
const CODE_BITS_MAX: u32 = 14;

/// Bits that are written from the lowest, and their number.
#[derive(Clone, Copy, Default)]
pub struct Code {
    pub bits: u64,
    pub len: u32,
}

impl Code {
    pub fn new(bits: u32, len: u32) -> Self {
        Code { bits: bits.into(), len }
    }

    /// Huffman codes are written from their highest bit.
    pub fn huffman(code: u32, len: u32) -> Self {
        Code::new(code.reverse_bits() >> (32 - len), len)
    }

    pub fn then(self, next: Code) -> Self {
        Code {
            bits: self.bits | next.bits << self.len,
            len: self.len + next.len,
        }
    }
}

/// Returns the codes for symbols that occur this often.
pub fn codes<const N: usize>(counts: [u32; N]) -> [Code; N] {
    with_lengths(limited_lengths(counts))
}

/// Returns the canonical codes that have these lengths.
pub fn with_lengths<const N: usize>(lengths: [u32; N]) -> [Code; N] {
    let mut codes = [Code::default(); N];
    let mut next = 0;
    for len in 1..=lengths.into_iter().max().unwrap_or(0) {
        next <<= 1;
        for symbol in (0..N).filter(|symbol| lengths[*symbol] == len) {
            codes[symbol] = Code::huffman(next, len);
            next += 1;
        }
    }
    codes
}

fn limited_lengths<const N: usize>(mut counts: [u32; N]) -> [u32; N] {
    // Decoders require that no code is left over, which takes at least two symbols.
    counts[..2].iter_mut().for_each(|count| *count += 1);
    loop {
        let lengths = optimal_lengths(&counts);
        if lengths.iter().all(|len| *len <= CODE_BITS_MAX) {
            return lengths;
        }
        // More even counts give a shallower tree, and no used symbol drops to zero.
        counts = counts.map(|count| count.div_ceil(4));
    }
}

/// Joins the two rarest nodes until one is left, and returns the depth of each symbol.
fn optimal_lengths<const N: usize>(counts: &[u32; N]) -> [u32; N] {
    let used = (0..N).filter(|symbol| counts[*symbol] > 0);
    let mut roots: BinaryHeap<_> = used.map(|symbol| Reverse((counts[symbol], symbol))).collect();
    let mut parents = vec![None; N];
    while let (Some(Reverse((count, node))), Some(Reverse((other_count, other)))) = (roots.pop(), roots.pop()) {
        let parent = parents.len();
        parents.push(None);
        parents[node] = Some(parent);
        parents[other] = Some(parent);
        roots.push(Reverse((count + other_count, parent)));
    }
    std::array::from_fn(|symbol| std::iter::successors(parents[symbol], |node| parents[*node]).count() as u32)
}

pub struct BitWriter<'b> {
    bytes: &'b mut [u8],
    /// The number of complete bytes.
    end: usize,
    /// Fewer than eight further bits.
    pending: Code,
}

impl<'b> BitWriter<'b> {
    /// `bytes` must have eight more than are written.
    pub fn new(bytes: &'b mut [u8]) -> Self {
        BitWriter { bytes, end: 0, pending: Code::default() }
    }

    /// Takes up to 56 bits.
    #[inline(always)]
    pub fn write(&mut self, code: Code) {
        let Code { bits, len } = self.pending.then(code);
        // Storing all eight bytes is faster than a copy of varying length.
        self.bytes[self.end..][..8].copy_from_slice(&bits.to_le_bytes());
        self.end += len as usize / 8;
        self.pending = Code { bits: bits >> (len & !7), len: len % 8 };
    }

    pub fn pad_to_byte(&mut self) {
        self.write(Code::new(0, (8 - self.pending.len) % 8));
    }

    pub fn written_bytes(&self) -> usize {
        self.end
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_are_limited_and_leave_none_over() {
        for counts in [[0; 30], [7; 30], std::array::from_fn(|symbol| 1 << symbol)] {
            let codes = codes(counts);
            assert!(codes.iter().zip(counts).all(|(code, count)| code.len > 0 || count == 0));
            let shares = codes
                .iter()
                .filter(|code| code.len > 0)
                .map(|code| 1 << (CODE_BITS_MAX - code.len));
            assert_eq!(shares.sum::<u32>(), 1 << CODE_BITS_MAX);
        }
    }
}
