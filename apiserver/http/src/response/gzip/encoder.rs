//! Writes a gzip stream.

use flate2::Crc;

use super::base64_block;
use super::block::Block;
use super::matcher::Matcher;
use super::{GZIP_HEAD, gzip_tail};

/// In a smaller block, the codes would take a notable share of both the size and the time.
const BLOCK_BYTES: usize = 80 << 10;

/// Compresses input that arrives in pieces. Its memory grows with the largest piece.
pub struct Encoder {
    /// What has been encoded and not been taken.
    pub output: Vec<u8>,
    matcher: Matcher,
    block: Block,
    crc: Crc,
}

impl Default for Encoder {
    fn default() -> Self {
        Encoder {
            output: GZIP_HEAD.into(),
            matcher: Matcher::new(),
            block: Block::default(),
            crc: Crc::new(),
        }
    }
}

impl Encoder {
    pub fn write(&mut self, input: &[u8]) {
        self.crc.update(input);
        if base64_block::is_random_base64(input) {
            self.block.flush(&mut self.output);
            if base64_block::append(input, &mut self.output) {
                // The matcher would misjudge a distance across these bytes.
                return self.matcher.reset();
            }
        }

        self.matcher.parse(input, &mut self.block);
        if self.block.memory_bytes() >= BLOCK_BYTES {
            self.block.flush(&mut self.output);
        }
    }

    /// Ends the stream, and returns the output that has not been taken.
    pub fn finish(mut self) -> Vec<u8> {
        self.block.flush(&mut self.output);
        self.output.extend(gzip_tail(&self.crc));
        self.output
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use base64::prelude::{BASE64_STANDARD, Engine};
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    /// Returns the compressed size, after zlib has restored the parts.
    fn round_trip<'p>(parts: impl IntoIterator<Item = &'p [u8]>) -> usize {
        let mut encoder = Encoder::default();
        let mut expected = Vec::new();
        let mut restored = Vec::new();
        for part in parts {
            encoder.write(part);
            expected.extend_from_slice(part);
        }

        let compressed = encoder.finish();
        flate2::read::GzDecoder::new(&*compressed).read_to_end(&mut restored).unwrap();
        assert!(restored == expected);
        compressed.len()
    }

    fn noise(random: &mut StdRng, len: usize) -> Vec<u8> {
        (0..len).map(|_| random.random()).collect()
    }

    fn any_part(random: &mut StdRng) -> Vec<u8> {
        let len = random.random_range(0..24_000) >> [0, 0, 5, 12][random.random_range(0..4)];
        let noise = noise(random, len);
        match random.random_range(0..6) {
            0 => br#"{"kind":"Secret"}"#.repeat(len / 10),
            1 => noise,
            // Short matches at all distances.
            2 => noise.iter().map(|byte| byte % 5).collect(),
            // The rarest bytes would get too long a code.
            3 => noise
                .iter()
                .flat_map(|byte| [*byte | 0xc0, random.random::<u32>().leading_zeros() as u8])
                .collect(),
            // Every byte has a code, and too many others overflow the block.
            4 => BASE64_STANDARD.encode(&noise).bytes().chain(0..=255).collect(),
            _ => [&noise[..len / 2], BASE64_STANDARD.encode(&noise).as_bytes()].concat(),
        }
    }

    #[test]
    fn any_sequence_of_text_and_base64_is_restored() {
        let random = &mut StdRng::seed_from_u64(1);
        for count in 0..40 {
            let parts: Vec<_> = (0..count).map(|_| any_part(random)).collect();
            round_trip(parts.iter().map(Vec::as_slice));
        }
    }

    #[test]
    fn matches_of_any_length_and_around_the_largest_distance_are_restored() {
        for len in 0..600 {
            round_trip([&*vec![b'a'; len]]);
        }

        let random = &mut StdRng::seed_from_u64(3);
        for period in [32_767, 32_768, 32_769, 65_536] {
            let part = [noise(random, 1000), vec![0; period - 1000]].concat();
            assert_eq!(round_trip([&*part; 10]) < 5000, period <= 32_768, "{period}");
        }
    }

    #[test]
    fn similar_objects_take_little_more_than_their_differences() {
        let random = &mut StdRng::seed_from_u64(4);
        let template = noise(random, 9000);
        let mut object = || [&template[..100], &noise(random, 20), &template[100..]].concat();
        let list: Vec<u8> = (0..200).flat_map(|_| object()).collect();
        assert!(round_trip(list.chunks(32 << 10)) < template.len() + 200 * 120);
    }

    #[test]
    fn only_base64_without_repetitions_gets_the_fixed_code() {
        let random = &mut StdRng::seed_from_u64(2);
        let noise = noise(random, 24_000);
        let text = BASE64_STANDARD.encode(&noise);
        let encode = |input: &[u8]| {
            let mut block = Vec::new();
            (base64_block::is_random_base64(input) && base64_block::append(input, &mut block)).then_some(block)
        };
        assert!(encode(text.as_bytes()).unwrap().len() < noise.len() + noise.len() / 40);

        let hex: String = noise.iter().map(|byte| format!("{byte:02x}")).collect();
        let half_binary = [&noise[..15_000], &text.as_bytes()[..17_000]].concat();
        for other in [text[..2000].repeat(16).as_bytes(), hex.as_bytes(), &noise, &half_binary] {
            assert!(encode(other).is_none());
        }
    }
}
