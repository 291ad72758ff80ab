//! Finds the repetitions in a list, whose objects mostly repeat the previous one between a few names and times.
//!
//! It therefore tries the distance of the last match first, and indexes no position within a match. Where nothing
//! matches, as in compressed data, its steps grow.

use kuorum_schema::common_prefix_len;

use super::block::Block;

const DISTANCE_MAX: usize = 32 << 10;
/// The larger the window, the less often its end is moved to the front.
const WINDOW_BYTES: usize = 5 * DISTANCE_MAX;
/// A shorter match saves little, and often hides a long one.
const MATCH_BYTES_MIN: usize = 6;
const HASH_BITS: u32 = 13;
/// The step grows by one byte after this many positions without a match.
const MISSES_PER_STEP: usize = 32;

pub struct Matcher {
    /// The latest input.
    window: Vec<u8>,
    /// The position in the stream at which the window begins. Positions wrap, because a match is verified anyway.
    offset: u16,
    /// The latest position of each hash.
    positions: Box<[u16; 1 << HASH_BITS]>,
    last_distance: usize,
}

impl Matcher {
    pub fn new() -> Self {
        Matcher {
            window: Vec::with_capacity(WINDOW_BYTES),
            offset: 0,
            positions: Box::new([0; _]),
            last_distance: 0,
        }
    }

    /// Adds `input` to the block, as literals and matches.
    pub fn parse(&mut self, input: &[u8], block: &mut Block) {
        self.make_room(input.len());
        let mut parsed = self.window.len();
        self.window.extend_from_slice(input);

        while let Some((found, distance)) = self.find_match(parsed) {
            let window = &self.window;
            // The search takes steps, so the match may begin before the place where it was found.
            let preceding = (parsed.max(distance)..found)
                .rev()
                .take_while(|at| window[*at] == window[at - distance]);
            let start = found - preceding.count();
            let end = found + common_prefix_len(&window[found..], &window[found - distance..]);
            block.push_literals(&window[parsed..start]);
            block.push_match(end - start, distance);
            parsed = end;
            self.last_distance = distance;
        }
        block.push_literals(&self.window[parsed..]);
    }

    /// Lets no match refer to the earlier input.
    pub fn reset(&mut self) {
        self.window.clear();
    }

    fn make_room(&mut self, bytes: usize) {
        if self.window.len() + bytes > WINDOW_BYTES {
            let unreachable = self.window.len().saturating_sub(DISTANCE_MAX);
            self.window.drain(..unreachable);
            self.offset = self.offset.wrapping_add(unreachable as u16);
        }
    }

    /// Returns the index and the distance of the next match.
    fn find_match(&mut self, start: usize) -> Option<(usize, usize)> {
        let window = &*self.window;
        let mut at = start;
        let mut misses = 0;

        loop {
            let wanted = prefix(window, at)?;
            let position = self.offset.wrapping_add(at as u16);
            let previous = std::mem::replace(&mut self.positions[hash(wanted)], position);
            let indexed = position.wrapping_sub(previous);
            for distance in [self.last_distance, indexed.into()] {
                if prefix(window, at.wrapping_sub(distance)) == Some(wanted) && (1..=DISTANCE_MAX).contains(&distance) {
                    return Some((at, distance));
                }
            }

            misses += 1;
            at += 1 + misses / MISSES_PER_STEP;
        }
    }
}

/// Returns the bytes that a match at this index must have.
fn prefix(window: &[u8], at: usize) -> Option<u64> {
    Some(u64::from_le_bytes(*window.get(at..)?.first_chunk()?) << (64 - 8 * MATCH_BYTES_MIN))
}

/// Fibonacci hashing.
fn hash(prefix: u64) -> usize {
    (prefix.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (64 - HASH_BITS)) as usize
}
