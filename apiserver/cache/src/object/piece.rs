//! The parts in which an object's JSON or protobuf message is kept.

use std::ops::Range;
use std::sync::Arc;

use super::delta::Part;

/// Keeps the bytes of a [`Source`] in memory.
pub type RetainedSource = Arc<dyn AsRef<[u8]> + Send + Sync>;

/// Cached bytes that a response can refer to instead of copying them.
pub trait Source {
    fn bytes(&self) -> &[u8];
    fn retain(&self) -> RetainedSource;
}

impl<T: AsRef<[u8]> + Send + Sync + 'static> Source for Arc<T> {
    fn bytes(&self) -> &[u8] {
        T::as_ref(self)
    }

    fn retain(&self) -> RetainedSource {
        self.clone()
    }
}

pub struct Piece<'o> {
    pub bytes: &'o [u8],
    /// The source that contains the bytes, and their offset in it.
    pub origin: Option<(&'o dyn Source, usize)>,
}

impl<'o> Piece<'o> {
    #[inline]
    pub fn shared(source: &'o impl Source, range: Range<usize>) -> Self {
        Piece {
            origin: Some((source, range.start)),
            bytes: &source.bytes()[range],
        }
    }

    /// Resolves a part of a delta.
    #[inline]
    pub(super) fn of(part: Part<'o>, base: &'o impl Source) -> Self {
        match part {
            Part::Literal(bytes) => Piece { bytes, origin: None },
            Part::Base(range) => Piece::shared(base, range),
        }
    }
}
