//! One frame of a response body: a single buffer, or slices of cached objects that are not copied until TLS encrypts
//! them.

use std::collections::VecDeque;
use std::io::IoSlice;
use std::ops::Range;

use bytes::{Buf, Bytes};
use kuorum_cache::{Message, Piece, RetainedSource, Source};

/// Smaller pieces of an object are copied, because each slice has a cost in HTTP and TLS.
const SHARED_BYTES_MIN: usize = 1024;
/// One huge object must not inflate the next part, whose spare capacity no budget counts.
const RESERVED_BYTES_MAX: usize = 160 << 10;
/// A source is not referenced again if it is among this many of the latest in its part. The objects of a list mostly
/// have the same template, and concurrent lists would contend for their reference counts.
const RECENT_SOURCES: usize = 8;

/// Data of one body frame.
pub enum BodyPart {
    One(Bytes),
    Many { slices: Gathered, remaining: usize },
}

/// What the slices of a part refer to.
#[derive(Default)]
struct Sources {
    copied: Vec<u8>,
    retained: Vec<RetainedSource>,
}

type Slices<'a> = VecDeque<&'a [u8]>;

self_cell::self_cell! {
    /// The unsent slices of a part, none of which is empty.
    pub struct Gathered {
        owner: Sources,
        #[covariant]
        dependent: Slices,
    }
}

impl From<Bytes> for BodyPart {
    fn from(bytes: Bytes) -> Self {
        BodyPart::One(bytes)
    }
}

impl BodyPart {
    /// Returns the part as one buffer, copying if it has several slices.
    pub fn into_bytes(mut self) -> Bytes {
        match self {
            BodyPart::One(bytes) => bytes,
            BodyPart::Many { remaining, .. } => self.copy_to_bytes(remaining),
        }
    }
}

impl Buf for BodyPart {
    fn remaining(&self) -> usize {
        match self {
            BodyPart::One(bytes) => bytes.len(),
            BodyPart::Many { remaining, .. } => *remaining,
        }
    }

    fn chunk(&self) -> &[u8] {
        match self {
            BodyPart::One(bytes) => bytes,
            BodyPart::Many { slices, .. } => slices.borrow_dependent().front().copied().unwrap_or_default(),
        }
    }

    fn advance(&mut self, count: usize) {
        match self {
            BodyPart::One(bytes) => bytes.advance(count),
            BodyPart::Many { slices, remaining } => {
                assert!(count <= *remaining, "advanced beyond the end");
                *remaining -= count;
                slices.with_dependent_mut(|_, slices| advance_slices(slices, count));
            }
        }
    }

    fn chunks_vectored<'a>(&'a self, out: &mut [IoSlice<'a>]) -> usize {
        match self {
            BodyPart::One(bytes) => bytes.chunks_vectored(out),
            BodyPart::Many { slices, .. } => {
                let slices = slices.borrow_dependent();
                out.iter_mut().zip(slices).for_each(|(out, slice)| *out = IoSlice::new(slice));
                out.len().min(slices.len())
            }
        }
    }
}

fn advance_slices(slices: &mut Slices<'_>, mut count: usize) {
    while let Some(first) = slices.front_mut() {
        if count < first.len() {
            return first.advance(count);
        }
        count -= first.len();
        slices.pop_front();
    }
}

/// Builds a [`BodyPart`].
#[derive(Default)]
pub struct PartBuilder {
    sources: Sources,
    shared: Vec<SharedPiece>,
    shared_bytes: usize,
}

/// A range of one of a part's retained sources.
struct SharedPiece {
    /// The offset in the copied bytes at which it belongs.
    at: usize,
    source: usize,
    range: Range<usize>,
}

impl PartBuilder {
    /// Makes room for a little more than `copied_bytes`, which is what the previous part of a body has copied.
    pub fn expecting(copied_bytes: usize) -> Self {
        let mut builder = PartBuilder::default();
        builder
            .copied()
            .reserve((copied_bytes + copied_bytes / 4).min(RESERVED_BYTES_MAX));
        builder
    }

    /// Bytes collected so far.
    pub fn bytes(&self) -> usize {
        self.shared_bytes + self.sources.copied.len()
    }

    /// Returns the buffer to which copied bytes are appended.
    pub fn copied(&mut self) -> &mut Vec<u8> {
        &mut self.sources.copied
    }

    /// Appends a piece of a cached object.
    #[inline]
    pub fn push(&mut self, piece: Piece<'_>) {
        if piece.bytes.len() >= SHARED_BYTES_MIN
            && let Some((source, start)) = piece.origin
        {
            self.share(source, start..start + piece.bytes.len());
        } else {
            self.copied().extend_from_slice(piece.bytes);
        }
    }

    fn share(&mut self, source: &dyn Source, range: Range<usize>) {
        let Sources { copied, retained } = &mut self.sources;
        let mut recent = (0..retained.len()).rev().take(RECENT_SOURCES);
        let is_source = |index: &usize| std::ptr::eq((*retained[*index]).as_ref(), source.bytes());
        let source = recent.find(is_source).unwrap_or_else(|| {
            retained.push(source.retain());
            retained.len() - 1
        });
        self.shared_bytes += range.len();
        self.shared.push(SharedPiece { at: copied.len(), source, range });
    }

    pub fn push_message(&mut self, message: &Message<'_>) {
        message.for_each_piece(|piece| self.push(piece));
    }

    pub fn finish(self) -> BodyPart {
        if self.shared.is_empty() {
            return BodyPart::One(self.sources.copied.into());
        }

        let remaining = self.bytes();
        BodyPart::Many {
            slices: Gathered::new(self.sources, |sources| sources.interleave(self.shared)),
            remaining,
        }
    }
}

impl Sources {
    /// Returns the copied bytes with the `shared` pieces between them.
    fn interleave(&self, shared: Vec<SharedPiece>) -> Slices<'_> {
        let mut slices = Vec::with_capacity(2 * shared.len() + 1);
        let mut start = 0;
        for SharedPiece { at, source, range } in shared {
            slices.extend([&self.copied[start..at], &(*self.retained[source]).as_ref()[range]]);
            start = at;
        }

        slices.push(&self.copied[start..]);
        slices.retain(|slice| !slice.is_empty());
        slices.into()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use kuorum_schema::codec::stored::Document;

    use super::*;

    fn part() -> BodyPart {
        let sources = Sources { copied: b"abcdefghi".to_vec(), ..Sources::default() };
        let slices =
            Gathered::new(sources, |Sources { copied, .. }| [&copied[..3], &copied[3..5], &copied[5..]].into());
        BodyPart::Many { slices, remaining: 9 }
    }

    #[test]
    fn slices_read_the_same_for_any_step_size() {
        for step in 1..=9 {
            let mut part = part();
            let mut text = Vec::new();
            while part.has_remaining() {
                let mut slices = [IoSlice::new(&[]); 8];
                let count = part.chunks_vectored(&mut slices);
                let gathered: Vec<u8> = slices[..count].iter().flat_map(|slice| slice.to_vec()).collect();
                assert_eq!(gathered.len(), part.remaining());
                let taken = step.min(part.remaining());
                text.extend_from_slice(&gathered[..taken]);
                part.advance(taken);
            }
            assert_eq!(text, b"abcdefghi");
        }
        assert_eq!(part().into_bytes(), &b"abcdefghi"[..]);
    }

    #[test]
    fn large_pieces_are_shared_and_their_document_is_held_once() {
        let document = Document::new("0123456789".repeat(SHARED_BYTES_MIN));
        let mut builder = PartBuilder::default();
        let mut expected = Vec::new();
        for range in [1..2000, 5..9, 3..1500, 7..3000] {
            expected.extend_from_slice(&document.text().as_bytes()[range.clone()]);
            builder.push(Piece::shared(&document, range));
        }
        assert_eq!((builder.bytes(), builder.copied().len()), (expected.len(), 4));
        assert_eq!(Arc::strong_count(&document), 2);
        assert_eq!(builder.finish().into_bytes(), expected);
    }

    #[test]
    fn one_huge_part_does_not_inflate_the_next() {
        assert!(PartBuilder::expecting(3 << 20).copied().capacity() <= RESERVED_BYTES_MAX);
    }

    #[test]
    fn copied_bytes_form_a_single_buffer() {
        let mut builder = PartBuilder::default();
        builder.copied().extend_from_slice(b"abc");
        assert!(matches!(builder.finish(), BodyPart::One(bytes) if bytes == "abc"));
    }
}
