//! Finds the repetitions in a list, whose objects mostly repeat the previous one between a few names and times.
//!
//! It therefore tries the distance of the last match first, and indexes no position within a match. Where nothing
//! matches, its steps grow.

use kuorum_schema::common_prefix_len;

pub const DISTANCE_MAX: usize = 32 << 10;
/// The larger the window, the less often its end is moved to the front.
const WINDOW_BYTES: usize = 5 * DISTANCE_MAX;
/// A shorter match saves little, and often hides a long one.
const MATCH_BYTES_MIN: usize = 6;
const HASH_BITS: u32 = 13;
/// The step grows by one byte for so many bytes without a match.
const BYTES_PER_STEP: usize = 128;
/// With larger steps, the end of dense data could go unnoticed for long.
const STEP_MAX: usize = 256;
/// After so many bytes without a match, the data counts as dense. Go's encoder also stores values from about this size.
const DENSE_BYTES: usize = 4 << 10;

/// A stretch of the input.
pub enum Token<'w> {
    Literals(&'w [u8]),
    /// Literals from a long run without a match, such as compressed or encrypted data, or its Base64.
    Dense(&'w [u8]),
    Match {
        length: usize,
        distance: usize,
    },
}

pub struct Matcher {
    /// The latest input.
    window: Vec<u8>,
    /// The index in the window up to which the input has become tokens.
    parsed: usize,
    search: Search,
}

struct Search {
    /// The index in the window at which the search goes on.
    next: usize,
    /// The bytes since the last match.
    unmatched: usize,
    /// The position in the stream at which the window begins. Positions wrap, because a match is verified anyway.
    offset: u16,
    /// The latest position of each hash.
    positions: Box<[u16; 1 << HASH_BITS]>,
    last_distance: usize,
}

impl Matcher {
    pub fn new() -> Self {
        let positions = Box::new([0; _]);
        Matcher {
            window: Vec::with_capacity(WINDOW_BYTES),
            parsed: 0,
            search: Search {
                next: 0,
                unmatched: 0,
                offset: 0,
                positions,
                last_distance: 0,
            },
        }
    }

    /// Turns `input` into tokens. Literals at its end wait for the next input, which shows whether they are dense.
    pub fn parse(&mut self, input: &[u8], mut emit: impl FnMut(Token<'_>)) {
        self.make_room(input.len());
        self.window.extend_from_slice(input);

        while let Some(distance) = self.search.find_match(&self.window) {
            let (window, found) = (&self.window, self.search.next);
            // The search takes steps, so the match may begin before the place where it was found.
            let preceding = (self.parsed.max(distance)..found)
                .rev()
                .take_while(|at| window[*at] == window[at - distance]);
            let start = found - preceding.count();
            let end = found + common_prefix_len(&window[found..], &window[found - distance..]);
            emit(self.literals(start));
            emit(Token::Match { length: end - start, distance });
            (self.parsed, self.search.next, self.search.unmatched) = (end, end, 0);
        }
        if self.is_dense() {
            self.search.next = self.search.next.max(self.window.len());
            emit(self.literals(self.window.len()));
        }
    }

    /// Returns the literals that are still waiting. No input may follow.
    pub fn finish(&mut self) -> Token<'_> {
        self.literals(self.window.len())
    }

    fn literals(&mut self, end: usize) -> Token<'_> {
        let bytes = &self.window[std::mem::replace(&mut self.parsed, end)..end];
        if self.is_dense() {
            Token::Dense(bytes)
        } else {
            Token::Literals(bytes)
        }
    }

    fn is_dense(&self) -> bool {
        self.search.unmatched >= DENSE_BYTES
    }

    fn make_room(&mut self, bytes: usize) {
        if self.window.len() + bytes > WINDOW_BYTES {
            let unreachable = self.window.len().saturating_sub(DISTANCE_MAX).min(self.parsed);
            self.window.drain(..unreachable);
            self.parsed -= unreachable;
            self.search.next -= unreachable;
            self.search.offset = self.search.offset.wrapping_add(unreachable as u16);
        }
    }
}

impl Search {
    /// Advances `next` to a match, and returns its distance.
    #[inline]
    fn find_match(&mut self, window: &[u8]) -> Option<usize> {
        loop {
            let at = self.next;
            let wanted = prefix(window, at)?;
            let position = self.offset.wrapping_add(at as u16);
            let previous = std::mem::replace(&mut self.positions[hash(wanted)], position);
            let indexed = position.wrapping_sub(previous);
            for distance in [self.last_distance, indexed.into()] {
                if prefix(window, at.wrapping_sub(distance)) == Some(wanted) && (1..=DISTANCE_MAX).contains(&distance) {
                    self.last_distance = distance;
                    return Some(distance);
                }
            }

            // Steps of a regular length could fall between those in the previous object forever.
            let mean_step = STEP_MAX.min(self.unmatched / BYTES_PER_STEP);
            let step = 1 + ((2 * mean_step * hash(wanted ^ self.unmatched as u64)) >> HASH_BITS);
            self.next += step;
            self.unmatched += step;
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
