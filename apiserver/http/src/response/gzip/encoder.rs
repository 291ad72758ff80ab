//! Writes a gzip stream.

use flate2::Crc;

use super::block::{self, Block};
use super::matcher::{Matcher, Token};
use super::{GZIP_HEAD, gzip_tail};

/// In a smaller block, the codes would take a notable share of both the size and the time.
const BLOCK_BYTES: usize = 80 << 10;
/// Go's decoder holds back what it has read until this arrives.
const EMPTY_BLOCK: [u8; 5] = [0, 0, 0, 0xff, 0xff];

/// Compresses input that arrives in pieces. Its memory grows with the largest piece.
pub struct Encoder {
    /// What has been encoded and not been taken.
    pub output: Vec<u8>,
    /// Exists from a [`Encoder::write`] until the next [`Encoder::flush`].
    compressor: Option<Box<(Matcher, Block)>>,
    crc: Crc,
}

impl Default for Encoder {
    fn default() -> Self {
        Encoder { output: GZIP_HEAD.into(), compressor: None, crc: Crc::new() }
    }
}

impl Encoder {
    pub fn write(&mut self, input: &[u8]) {
        self.crc.update(input);
        let (matcher, block) =
            &mut **(self.compressor).get_or_insert_with(|| Box::new((Matcher::new(), Block::default())));
        matcher.parse(input, |token| encode(token, block, &mut self.output));
        if block.memory_bytes() >= BLOCK_BYTES {
            block.flush(&mut self.output);
        }
    }

    /// Like [`Encoder::write`], without compression.
    pub fn store(&mut self, input: &[u8]) {
        self.crc.update(input);
        self.end_compression();
        self.output.reserve(input.len() + 2 * EMPTY_BLOCK.len());
        block::write_stored(input, &mut self.output);
    }

    /// Returns the output, from which a client can decode all input so far. The encoder keeps only a checksum.
    pub fn flush(&mut self) -> Vec<u8> {
        self.end_compression();
        self.output.extend(EMPTY_BLOCK);
        std::mem::take(&mut self.output)
    }

    /// Ends the stream, and returns the output that has not been taken.
    pub fn finish(mut self) -> Vec<u8> {
        self.end_compression();
        self.output.extend(gzip_tail(&self.crc));
        self.output
    }

    fn end_compression(&mut self) {
        if let Some(compressor) = self.compressor.take() {
            let (mut matcher, mut block) = *compressor;
            encode(matcher.finish(), &mut block, &mut self.output);
            block.flush(&mut self.output);
        }
    }
}

#[inline]
fn encode(token: Token<'_>, block: &mut Block, output: &mut Vec<u8>) {
    match token {
        Token::Literals(bytes) => block.push_literals(bytes),
        Token::Match { length, distance } => block.push_match(length, distance),
        // Codes would save a quarter of Base64, but Go reads a stored block many times faster.
        Token::Dense(bytes) => {
            block.flush(output);
            block::write_stored(bytes, output);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};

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
        let len = random.random_range(0..80_000) >> [0, 0, 5, 12][random.random_range(0..4)];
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
            // Dense data with a match in it.
            4 => [&noise[..], &noise[len - len.min(50)..], &noise].concat(),
            _ => BASE64_STANDARD.encode(&noise).into(),
        }
    }

    #[test]
    fn any_sequence_of_text_and_dense_data_is_restored() {
        let random = &mut StdRng::seed_from_u64(1);
        for count in 0..25 {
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
    fn only_long_runs_without_a_match_are_stored() {
        let random = &mut StdRng::seed_from_u64(2);
        let mut ratio = |run_bytes: usize| {
            let head = br#"{"kind":"Secret","apiVersion":"v1","data":{"key":""#.repeat(5);
            let mut object = || [&head, BASE64_STANDARD.encode(noise(random, run_bytes / 4 * 3)).as_bytes()].concat();
            let list: Vec<u8> = (0..400_000 / run_bytes).flat_map(|_| object()).collect();
            100 * round_trip(list.chunks(5000)) / list.len()
        };
        assert!(ratio(3000) < 80 && ratio(8000) > 95 && (98..=100).contains(&ratio(100_000)));
    }

    #[test]
    fn text_after_dense_data_is_compressed_again() {
        let random = &mut StdRng::seed_from_u64(5);
        let text: String = (0..20_000)
            .map(|n| format!(r#"{{"name":"web-{n}","phase":"Running"}}"#))
            .collect();
        assert!(round_trip([&noise(random, 1 << 20), text.as_bytes()]) < (1 << 20) + text.len() / 8);
    }

    #[test]
    fn copies_of_a_dense_value_are_found_after_other_dense_data() {
        let random = &mut StdRng::seed_from_u64(7);
        for len in [1000, 4099, 10_000, 20_001] {
            let copies = noise(random, len).repeat((2 << 20) / len);
            let size = round_trip([&*noise(random, 1 << 20)].into_iter().chain(copies.chunks(len)));
            assert!(size < (1 << 20) + copies.len() / 2, "{len}: {size}");
        }
    }

    #[test]
    fn all_input_can_be_decoded_after_each_flush() {
        let random = &mut StdRng::seed_from_u64(6);
        let mut encoder = Encoder::default();
        let mut decoder = flate2::write::GzDecoder::new(Vec::new());
        for _ in 0..30 {
            let parts: Vec<_> = (0..random.random_range(0..4)).map(|_| any_part(random)).collect();
            for part in &parts {
                if random.random() {
                    encoder.write(part)
                } else {
                    encoder.store(part)
                }
            }

            let output = encoder.flush();
            assert!(output.ends_with(&EMPTY_BLOCK) && encoder.compressor.is_none());
            decoder.write_all(&output).and_then(|()| decoder.flush()).unwrap();
            assert!(std::mem::take(decoder.get_mut()) == parts.concat());
        }
        decoder.write_all(&encoder.finish()).unwrap();
        assert!(decoder.finish().unwrap().is_empty());
    }
}
