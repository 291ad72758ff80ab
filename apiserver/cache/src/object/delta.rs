//! Keeps bytes as their difference from a similar text, the *base*.
//!
//! Unlike a compressed text, a delta is read in pieces, so long ones are sent without a copy. The search is fast
//! because it expects the common parts to be in the same order, as they are in objects of one template.

use std::ops::Range;

use kuorum_schema::common_prefix_len;
use memchr::memmem;

/// A shorter common part is not worth a run.
const MATCH_BYTES_MIN: usize = 32;
/// How far ahead in the base a match is sought, besides twice the bytes that have not matched.
const WINDOW_BYTES: usize = 256;
const HEADER_BYTES: usize = 3 * size_of::<u32>();

/// A sequence of runs. A run stands for a literal that is followed by a range of the base. It is stored as a header of
/// three `u32` (the literal's length, and the range's start and end), and then the literal.
#[derive(Clone)]
pub(super) struct Delta(Box<[u8]>);

/// A part of the bytes that a delta stands for.
pub(super) enum Part<'d> {
    Literal(&'d [u8]),
    Base(Range<usize>),
}

/// Where a common part of a text and its base begins in each.
struct Match {
    in_text: usize,
    in_base: usize,
}

impl Delta {
    /// Returns `None` if the delta would take more than `bytes_max`.
    pub fn new(base: &[u8], mut text: &[u8], bytes_max: usize) -> Option<Delta> {
        let mut runs = Vec::new();
        // The end of the last match in the base. The search never goes back before it.
        let mut position = 0;
        while !text.is_empty() {
            let room = bytes_max.checked_sub(runs.len() + HEADER_BYTES)?;
            // Without a match, the rest of the text becomes a literal.
            let found = find_match(&base[position..], text, room).unwrap_or(Match { in_text: text.len(), in_base: 0 });
            if found.in_text > room {
                return None;
            }

            let (literal, rest) = text.split_at(found.in_text);
            let start = position + found.in_base;
            let common_len = common_prefix_len(&base[start..], rest);
            let end = start + common_len;
            for number in [literal.len(), start, end] {
                runs.extend_from_slice(&u32::try_from(number).ok()?.to_le_bytes());
            }
            runs.extend_from_slice(literal);

            position = end;
            text = &rest[common_len..];
        }
        Some(Delta(runs.as_slice().into()))
    }

    pub fn memory_bytes(&self) -> usize {
        self.0.len()
    }

    /// Calls `visit` with the parts of a range of the text, in order. None is empty.
    #[inline]
    pub fn for_each_part<'d>(&'d self, wanted: Range<usize>, mut visit: impl FnMut(Part<'d>)) {
        let mut runs = &*self.0;
        // Where the next run begins in the text.
        let mut offset = 0;
        while offset < wanted.end
            && let Some((header, rest)) = runs.split_first_chunk::<HEADER_BYTES>()
        {
            let [literal_len, start, end] =
                [0, 1, 2].map(|field| u32::from_le_bytes(header.as_chunks().0[field]) as usize);
            if let Some(range) = overlap(&wanted, offset, literal_len) {
                visit(Part::Literal(&rest[range]));
            }
            if let Some(range) = overlap(&wanted, offset + literal_len, end - start) {
                visit(Part::Base(start + range.start..start + range.end));
            }

            offset += literal_len + end - start;
            runs = &rest[literal_len..];
        }
    }
}

/// Returns which of the `len` bytes at `offset` are `wanted`, counted from `offset`.
#[inline]
fn overlap(wanted: &Range<usize>, offset: usize, len: usize) -> Option<Range<usize>> {
    let start = wanted.start.clamp(offset, offset + len) - offset;
    let end = wanted.end.clamp(offset, offset + len) - offset;
    if start < end { Some(start..end) } else { None }
}

/// Finds a common part that begins within about `skipped_max` bytes of the start of `text`.
fn find_match(base: &[u8], text: &[u8], skipped_max: usize) -> Option<Match> {
    let mut skipped = 0;
    while skipped <= skipped_max {
        let anchor = text.get(skipped..skipped + MATCH_BYTES_MIN)?;
        let window = &base[..base.len().min(2 * skipped + WINDOW_BYTES)];
        if let Some(found) = memmem::find(window, anchor) {
            // The last step may have passed the start of the common part, so the match is extended backwards.
            let preceding = text[..skipped].iter().rev().zip(base[..found].iter().rev());
            let earlier = preceding.take_while(|(a, b)| a == b).count();
            return Some(Match { in_text: skipped - earlier, in_base: found - earlier });
        }

        // The steps grow with the distance, as the window does, which keeps the time linear.
        skipped += MATCH_BYTES_MIN / 2 + skipped / 4;
    }
    None
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    fn read(delta: &Delta, base: &[u8], range: Range<usize>) -> Vec<u8> {
        let mut text = Vec::new();
        delta.for_each_part(range, |part| match part {
            Part::Literal(bytes) => text.extend_from_slice(bytes),
            Part::Base(range) => text.extend_from_slice(&base[range]),
        });
        text
    }

    fn noise(random: &mut StdRng, len: usize, letters: u8) -> Vec<u8> {
        (0..len).map(|_| random.random_range(0..letters)).collect()
    }

    #[test]
    fn any_range_of_an_edited_text_is_restored() {
        let random = &mut StdRng::seed_from_u64(1);
        for round in 0..600 {
            // With few letters, parts match at the wrong place.
            let letters = [1, 2, 64][round % 3];
            let base = noise(random, 5 * round, letters);
            let mut text = base.clone();
            for _ in 0..round % 7 {
                let start = random.random_range(0..=text.len());
                let end = text.len().min(start + random.random_range(0..600));
                let len = random.random_range(0..600);
                text.splice(start..end, noise(random, len, letters));
            }

            let delta = Delta::new(&base, &text, usize::MAX).unwrap();
            assert_eq!(read(&delta, &base, 0..text.len()), text);

            let start = random.random_range(0..=text.len());
            let end = random.random_range(start..=text.len());
            assert_eq!(read(&delta, &base, start..end), text[start..end]);
        }
    }

    #[test]
    fn a_delta_holds_only_what_differs() {
        let random = &mut StdRng::seed_from_u64(2);
        let base = noise(random, 9000, 255);
        let other = noise(random, 9000, 255);
        // A replacement, a long deletion and a long insertion.
        let text =
            [&base[..100], &other[..40], &base[140..1000], &base[3000..6000], &other[..1000], &base[6000..]].concat();
        let bytes = Delta::new(&base, &text, usize::MAX).unwrap().memory_bytes();
        assert!(bytes <= 1040 + 4 * HEADER_BYTES, "{bytes}");
        assert!(Delta::new(&base, &text, 1000).is_none() && Delta::new(&base, &other, 8000).is_none());
    }
}
