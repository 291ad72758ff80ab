//! One frame of a response body: a single buffer, or slices of cached objects that are not copied until TLS encrypts
//! them.

use std::collections::VecDeque;
use std::io::IoSlice;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use kuorum_cache::{Encoding, Object};

/// Smaller pieces of an object are copied, because each slice has a cost in HTTP and TLS.
const SHARED_BYTES_MIN: usize = 1024;
/// One huge object must not inflate the next part, whose spare capacity no budget counts.
const RESERVED_BYTES_MAX: usize = 160 << 10;

/// Data of one body frame.
pub enum BodyPart {
    One(Bytes),
    Many { slices: Gathered, remaining: usize },
}

/// What the slices of a part refer to.
#[derive(Default)]
struct Sources {
    copied: Vec<u8>,
    objects: Vec<(Arc<Object>, Encoding)>,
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
    /// For each shared piece, the offset in the copied bytes at which it belongs.
    offsets: Vec<usize>,
    shared_bytes: usize,
}

impl PartBuilder {
    /// Makes room for a little more than `copied_bytes`, which is what the previous part of a body has copied.
    pub fn expecting(copied_bytes: usize) -> Self {
        let mut builder = PartBuilder::default();
        builder.copied().reserve((copied_bytes + copied_bytes / 4).min(RESERVED_BYTES_MAX));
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

    /// Appends an encoding that the cache holds of `object`.
    pub fn push_object(&mut self, object: &Arc<Object>, encoding: Encoding) {
        let shared_before = self.offsets.len();
        object.for_each_piece(encoding, |piece| {
            if is_shared(piece) {
                self.offsets.push(self.sources.copied.len());
                self.shared_bytes += piece.len();
            } else {
                self.sources.copied.extend_from_slice(piece);
            }
        });
        if self.offsets.len() > shared_before {
            self.sources.objects.push((object.clone(), encoding));
        }
    }

    pub fn finish(self) -> BodyPart {
        if self.offsets.is_empty() {
            return BodyPart::One(self.sources.copied.into());
        }
        let remaining = self.bytes();
        BodyPart::Many { slices: Gathered::new(self.sources, |sources| sources.interleave(&self.offsets)), remaining }
    }
}

fn is_shared(piece: &[u8]) -> bool {
    piece.len() >= SHARED_BYTES_MIN
}

impl Sources {
    /// Returns the copied bytes, with the shared pieces of the objects inserted at `offsets`.
    fn interleave(&self, offsets: &[usize]) -> Slices<'_> {
        let mut slices = Slices::with_capacity(2 * offsets.len() + 1);
        let (mut offsets, mut start) = (offsets.iter(), 0);
        for (object, encoding) in &self.objects {
            object.for_each_piece(*encoding, |piece| {
                if is_shared(piece)
                    && let Some(&end) = offsets.next()
                {
                    slices.extend([&self.copied[start..end], piece]);
                    start = end;
                }
            });
        }
        slices.push_back(&self.copied[start..]);
        slices.retain(|slice| !slice.is_empty());
        slices
    }
}

#[cfg(test)]
mod tests {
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
            let (mut part, mut text) = (part(), Vec::new());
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
    fn copied_bytes_form_a_single_buffer() {
        let mut builder = PartBuilder::default();
        builder.copied().extend_from_slice(b"abc");
        assert!(matches!(builder.finish(), BodyPart::One(bytes) if bytes == "abc"));
    }
}
