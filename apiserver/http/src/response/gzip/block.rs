//! Writes DEFLATE blocks (RFC 1951): literals and matches with Huffman codes, or bytes that are stored as they are.

use std::sync::LazyLock;

use super::huffman::{self, BitWriter, Code};

const END_OF_BLOCK: usize = 256;
/// Literals, the end of a block, and lengths share one alphabet.
const LITERAL_SYMBOLS: usize = 286;
const DISTANCE_SYMBOLS: usize = 30;
const LENGTH_MIN: usize = 3;
const LENGTH_MAX: usize = 258;
/// Two symbols and their extra bits.
const MATCH_BYTES_MAX: usize = 6;
/// The header, the end, and the spare bytes of a [`BitWriter`].
const FRAMING_BYTES_MAX: usize = 256;

/// For fewer literals and matches, the header of dynamic codes takes more than they save. Such a block has an object's
/// metadata between two dense values.
const DYNAMIC_SYMBOLS_MIN: usize = 512;

/// The codes of literals and of distances that need no header (RFC 1951, 3.2.6). Two symbols of each are never used.
static FIXED_CODES: LazyLock<([Code; LITERAL_SYMBOLS + 2], [Code; DISTANCE_SYMBOLS + 2])> = LazyLock::new(|| {
    let length = |symbol| match symbol {
        144..=255 => 9,
        256..=279 => 7,
        _ => 8,
    };
    (huffman::with_lengths(std::array::from_fn(length)), huffman::with_lengths([5; _]))
});

#[derive(Default)]
pub struct Block {
    literals: Vec<u8>,
    matches: Vec<Match>,
}

struct Match {
    /// The number of the block's literals that precede it.
    position: u32,
    length: Symbol,
    distance: Symbol,
}

/// The symbol for a range of values, and the extra bits that select one of them.
#[derive(Clone, Copy)]
struct Symbol {
    index: u16,
    extra: u16,
    extra_len: u8,
}

impl Symbol {
    /// The ranges double in size after every `1 << precision` symbols.
    fn new(first_index: usize, value: usize, precision: u32) -> Self {
        let extra_len = (value >> precision | 1).ilog2() as usize;
        let index = first_index + (extra_len << precision) + (value >> extra_len);
        Symbol {
            index: index as u16,
            extra: (value % (1 << extra_len)) as u16,
            extra_len: extra_len as u8,
        }
    }

    fn of_length(length: usize) -> Self {
        match length {
            LENGTH_MAX => Symbol::new(LITERAL_SYMBOLS - 1, 0, 0),
            _ => Symbol::new(END_OF_BLOCK + 1, length - LENGTH_MIN, 2),
        }
    }

    fn code(self, codes: &[Code]) -> Code {
        codes[usize::from(self.index)].then(Code::new(self.extra.into(), self.extra_len.into()))
    }
}

impl Block {
    pub fn memory_bytes(&self) -> usize {
        self.literals.len() + size_of_val(&*self.matches)
    }

    pub fn push_literals(&mut self, literals: &[u8]) {
        self.literals.extend_from_slice(literals);
    }

    /// Takes any length from three bytes.
    pub fn push_match(&mut self, mut length: usize, distance: usize) {
        let position = self.literals.len() as u32;
        let distance = Symbol::new(0, distance - 1, 1);
        while length > 0 {
            let part = if length <= LENGTH_MAX {
                length
            } else {
                LENGTH_MAX.min(length - LENGTH_MIN)
            };
            self.matches.push(Match { position, length: Symbol::of_length(part), distance });
            length -= part;
        }
    }

    /// Appends the block, which ends at a byte boundary and is not the last one, and empties it.
    pub fn flush(&mut self, output: &mut Vec<u8>) {
        if self.memory_bytes() == 0 {
            return;
        }

        let start = output.len();
        let mut make_room = |literal_bits: usize| {
            output.resize(start + literal_bits / 8 + MATCH_BYTES_MAX * self.matches.len() + FRAMING_BYTES_MAX, 0);
        };
        let len = if self.literals.len() + self.matches.len() < DYNAMIC_SYMBOLS_MIN {
            make_room(9 * self.literals.len());
            let mut out = BitWriter::new(&mut output[start..]);
            out.write(Code::new(0b010, 3));
            let (literal_codes, distance_codes) = &*FIXED_CODES;
            self.encode(literal_codes, distance_codes, out)
        } else {
            let (literal_counts, distance_counts) = self.count_symbols();
            let literal_codes = huffman::codes(literal_counts);
            let distance_codes = huffman::codes(distance_counts);
            make_room(
                (0..END_OF_BLOCK)
                    .map(|byte| (literal_counts[byte] * literal_codes[byte].len) as usize)
                    .sum(),
            );
            let mut out = BitWriter::new(&mut output[start..]);
            write_header(&literal_codes, &distance_codes, &mut out);
            self.encode(&literal_codes, &distance_codes, out)
        };

        output.truncate(start + len);
        self.literals.clear();
        self.matches.clear();
    }

    fn count_symbols(&self) -> ([u32; LITERAL_SYMBOLS], [u32; DISTANCE_SYMBOLS]) {
        let mut literals = [0; LITERAL_SYMBOLS];
        let mut distances = [0; DISTANCE_SYMBOLS];
        self.literals.iter().for_each(|byte| literals[usize::from(*byte)] += 1);
        for Match { length, distance, .. } in &self.matches {
            literals[usize::from(length.index)] += 1;
            distances[usize::from(distance.index)] += 1;
        }

        literals[END_OF_BLOCK] = 1;
        (literals, distances)
    }

    fn encode<const N: usize>(&self, literal_codes: &[Code; N], distance_codes: &[Code], mut out: BitWriter) -> usize {
        let mut written = 0;
        for &Match { position, length, distance } in &self.matches {
            write_literals(&self.literals[written..position as usize], literal_codes, &mut out);
            out.write(length.code(literal_codes).then(distance.code(distance_codes)));
            written = position as usize;
        }

        write_literals(&self.literals[written..], literal_codes, &mut out);
        write_end(literal_codes, out)
    }
}

/// Appends `bytes` in stored blocks. `output` must end at a byte boundary, as it does after each block.
pub fn write_stored(bytes: &[u8], output: &mut Vec<u8>) {
    for block in bytes.chunks(u16::MAX.into()) {
        let len = block.len() as u16;
        output.push(0);
        output.extend([len, !len].map(u16::to_le_bytes).as_flattened());
        output.extend_from_slice(block);
    }
}

#[inline(always)]
fn write_header(literal_codes: &[Code], distance_codes: &[Code], out: &mut BitWriter) {
    // Dynamic codes, and the size of each alphabet: literals, distances, and the lengths of their codes.
    let sizes = Code::new(literal_codes.len() as u32 - 257, 5).then(Code::new(distance_codes.len() as u32 - 1, 5));
    out.write(Code::new(0b100, 3).then(sizes).then(Code::new(15, 4)));

    // The code lengths have a Huffman code of their own. Its three symbols for runs are not used, and those for the
    // lengths 0 to 15 get four bits each.
    (0..19).for_each(|position| out.write(Code::new(if position < 3 { 0 } else { 4 }, 3)));
    for code in literal_codes.iter().chain(distance_codes) {
        out.write(Code::huffman(code.len, 4));
    }
}

/// Ends a block with an empty stored one, which leads to a byte boundary. Returns the size of both.
fn write_end(literal_codes: &[Code], mut out: BitWriter) -> usize {
    out.write(literal_codes[END_OF_BLOCK].then(Code::new(0, 3)));
    out.pad_to_byte();
    out.write(Code::new(0xffff_0000, 32));
    out.written_bytes()
}

#[inline(always)]
fn write_literals<const N: usize>(literals: &[u8], codes: &[Code; N], out: &mut BitWriter) {
    let code = |byte: u8| codes[usize::from(byte)];
    let (groups, rest) = literals.as_chunks();
    for &[a, b, c, d] in groups {
        out.write(code(a).then(code(b).then(code(c).then(code(d)))));
    }
    for byte in rest {
        out.write(code(*byte));
    }
}
