//! One frame of a response body: a single buffer, or several segments that are not copied until TLS encrypts them.
//!
//! Large objects without interned parts are listed without a copy. Each segment is a slice of an object that the part
//! keeps alive, and TLS gathers the slices.

use std::collections::VecDeque;
use std::io::IoSlice;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use kuorum_cache::{Object, prefetch};
use kuorum_schema::codec::stored::Text;

/// Objects of at least this size are sent without a copy if they are in one piece. Smaller ones, and pieces, are
/// copied.
const SHARED_BYTES_MIN: usize = 1024;

/// Data of one body frame.
pub enum BodyPart {
    One(Bytes),
    Many(Segments),
}

/// An ordered sequence of segments.
#[derive(Default)]
pub struct Segments {
    segments: VecDeque<Segment>,
    /// Bytes consumed of the first segment; always less than its length.
    consumed: usize,
    remaining: usize,
}

enum Segment {
    Bytes(Bytes),
    /// The JSON of an object that is in one piece, starting at an offset.
    Object(Arc<Object>, usize),
}

impl Segment {
    fn as_slice(&self) -> &[u8] {
        match self {
            Segment::Bytes(bytes) => bytes,
            Segment::Object(object, start) => object.partial_json().get(*start..object.json_len()).unwrap_or_default(),
        }
    }
}

impl From<Bytes> for BodyPart {
    fn from(bytes: Bytes) -> Self {
        BodyPart::One(bytes)
    }
}

impl BodyPart {
    /// Returns the part as one buffer, copying if it has several segments.
    pub fn into_bytes(self) -> Bytes {
        match self {
            BodyPart::One(bytes) => bytes,
            BodyPart::Many(mut segments) => segments.copy_to_bytes(segments.remaining()),
        }
    }
}

impl Buf for BodyPart {
    fn remaining(&self) -> usize {
        match self {
            BodyPart::One(bytes) => bytes.len(),
            BodyPart::Many(segments) => segments.remaining(),
        }
    }

    fn chunk(&self) -> &[u8] {
        match self {
            BodyPart::One(bytes) => bytes,
            BodyPart::Many(segments) => segments.chunk(),
        }
    }

    fn advance(&mut self, count: usize) {
        match self {
            BodyPart::One(bytes) => bytes.advance(count),
            BodyPart::Many(segments) => segments.advance(count),
        }
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        match self {
            BodyPart::One(bytes) => bytes.chunks_vectored(slices),
            BodyPart::Many(segments) => segments.chunks_vectored(slices),
        }
    }
}

impl Buf for Segments {
    fn remaining(&self) -> usize {
        self.remaining
    }

    fn chunk(&self) -> &[u8] {
        self.segments.front().map_or(&[], |segment| &segment.as_slice()[self.consumed..])
    }

    fn advance(&mut self, mut count: usize) {
        assert!(count <= self.remaining, "advanced beyond the end");
        self.remaining -= count;
        while count > 0 {
            let Some(first) = self.segments.front() else { return };
            let left = first.as_slice().len() - self.consumed;
            if count < left {
                self.consumed += count;
                return;
            }
            count -= left;
            self.consumed = 0;
            self.segments.pop_front();
        }
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        let mut skip = self.consumed;
        let mut count = 0;
        for (slice, segment) in slices.iter_mut().zip(&self.segments) {
            *slice = IoSlice::new(&segment.as_slice()[skip..]);
            skip = 0;
            count += 1;
        }
        count
    }
}

/// Builds a [`BodyPart`].
#[derive(Default)]
pub struct PartBuilder {
    segments: Segments,
    /// Copied bytes that have not been added to `segments` yet.
    copied: Vec<u8>,
}

impl PartBuilder {
    /// Bytes collected so far.
    pub fn bytes(&self) -> usize {
        self.segments.remaining + self.copied.len()
    }

    /// Returns the buffer to which copied bytes are appended.
    pub fn copied(&mut self) -> &mut Vec<u8> {
        &mut self.copied
    }

    /// Appends `head`, then `json`, which is the end of the object's JSON.
    pub fn push_object(&mut self, head: &Bytes, object: &Arc<Object>, json: Text<'_>) {
        prefetch(object.partial_json());
        let Some(json) = json.as_str().filter(|json| json.len() >= SHARED_BYTES_MIN) else {
            self.copied.extend_from_slice(head);
            return json.write(&mut self.copied);
        };
        if self.copied.is_empty() {
            self.push(Segment::Bytes(head.clone()));
        } else {
            self.copied.extend_from_slice(head);
            self.flush_copied();
        }
        self.push(Segment::Object(object.clone(), object.json_len() - json.len()));
    }

    /// Turns the copied bytes into a segment.
    fn flush_copied(&mut self) {
        let copied = std::mem::take(&mut self.copied);
        self.push(Segment::Bytes(Bytes::from(copied)));
    }

    fn push(&mut self, segment: Segment) {
        let len = segment.as_slice().len();
        if len > 0 {
            self.segments.remaining += len;
            self.segments.segments.push_back(segment);
        }
    }

    pub fn finish(mut self) -> BodyPart {
        if self.segments.segments.is_empty() {
            return BodyPart::One(Bytes::from(self.copied));
        }
        self.flush_copied();
        BodyPart::Many(self.segments)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn segments() -> BodyPart {
        let mut builder = PartBuilder::default();
        builder.copied().extend_from_slice(b"abc");
        builder.flush_copied();
        builder.push(Segment::Bytes(Bytes::new()));
        builder.push(Segment::Bytes(Bytes::from_static(b"de")));
        builder.copied().extend_from_slice(b"fghi");
        builder.finish()
    }

    #[test]
    fn segments_read_the_same_for_any_step_size() {
        for step in 1..=9 {
            let (mut part, mut text) = (segments(), Vec::new());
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
        assert_eq!(segments().into_bytes(), &b"abcdefghi"[..]);
    }

    #[test]
    fn copied_bytes_form_a_single_buffer() {
        let mut builder = PartBuilder::default();
        builder.copied().extend_from_slice(b"abc");
        assert!(matches!(builder.finish(), BodyPart::One(bytes) if bytes == "abc"));
    }
}
