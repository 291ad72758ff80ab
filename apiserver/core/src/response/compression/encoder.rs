//! Writes a gzip stream whose blocks come from zlib or, for Base64 of random data, from [`base64_block`].

use flate2::{Compress, Compression, Crc, FlushCompress};

use super::base64_block;

/// DEFLATE, without a name or a time, from an unknown system.
const HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];
/// The room that zlib gets for its output at a time.
const OUTPUT_BYTES: usize = 48 << 10;

pub struct Encoder {
    /// What has been encoded and not been taken.
    pub output: Vec<u8>,
    zlib: Compress,
    /// Whether zlib has had input since it last ended a block.
    has_open_block: bool,
    crc: Crc,
}

impl Encoder {
    pub fn new(level: Compression) -> Self {
        Encoder { output: HEADER.into(), zlib: Compress::new(level, false), has_open_block: false, crc: Crc::new() }
    }

    pub fn write(&mut self, input: &[u8]) {
        self.crc.update(input);
        if base64_block::is_random_base64(input) {
            if std::mem::take(&mut self.has_open_block) {
                // This also keeps zlib from referring to earlier bytes, whose distance it would misjudge.
                self.deflate(&[], FlushCompress::Full);
            }
            if base64_block::append(input, &mut self.output) {
                return;
            }
        }
        self.has_open_block = true;
        self.deflate(input, FlushCompress::None);
    }

    pub fn finish(mut self) -> Vec<u8> {
        self.deflate(&[], FlushCompress::Finish);
        self.output.extend([self.crc.sum(), self.crc.amount()].map(u32::to_le_bytes).as_flattened());
        self.output
    }

    fn deflate(&mut self, mut input: &[u8], flush: FlushCompress) {
        loop {
            if self.output.capacity() - self.output.len() < OUTPUT_BYTES / 4 {
                self.output.reserve_exact(OUTPUT_BYTES);
            }
            let before = self.zlib.total_in();
            // Only a misuse of the stream is an error.
            let Ok(_) = self.zlib.compress_vec(input, &mut self.output, flush) else { return };
            input = &input[(self.zlib.total_in() - before) as usize..];
            if input.is_empty() && self.output.len() < self.output.capacity() {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use base64::prelude::{BASE64_STANDARD, Engine};
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    fn any_sequence_of_text_and_base64_is_restored() {
        let random = &mut StdRng::seed_from_u64(1);
        for _ in 0..20 {
            let (mut encoder, mut expected) = (Encoder::new(Compression::new(2)), Vec::new());
            for _ in 0..random.random_range(0..12) {
                let noise: Vec<u8> = (0..random.random_range(0..24_000)).map(|_| random.random()).collect();
                let part = match random.random_range(0..4) {
                    0 => br#"{"kind":"Secret"}"#.repeat(noise.len() / 100),
                    1 => noise,
                    // Every byte has a code.
                    _ => BASE64_STANDARD.encode(&noise).bytes().chain(0..=255).collect(),
                };
                encoder.write(&part);
                expected.extend(part);
            }
            let mut restored = Vec::new();
            flate2::read::GzDecoder::new(&*encoder.finish()).read_to_end(&mut restored).unwrap();
            assert!(restored == expected);
        }
    }

    #[test]
    fn only_base64_without_repetitions_bypasses_zlib() {
        let random = &mut StdRng::seed_from_u64(2);
        let noise: Vec<u8> = (0..24_000).map(|_| random.random()).collect();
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
