//! The JSON of a cached object, which is whole, the difference from a template, or only in the store.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;

use kuorum_schema::bug::OrReportBug;
use kuorum_schema::codec::stored::{Document, Index};

use super::delta::Delta;
use super::evicted::Remainder;
use super::piece::Piece;
use super::template::Template;

/// jemalloc gives an allocation of this size pages of its own, so it leaves no gap.
const OWN_PAGES_BYTES_MIN: usize = 16 << 10;

/// An object's JSON and a newline.
pub(super) enum JsonLine {
    Whole(Arc<Document>),
    Template(Arc<Template>),
    Replica(Box<Replica>),
    Evicted(Box<Remainder>),
}

#[derive(Clone)]
pub(super) struct Replica {
    template: Arc<Template>,
    delta: Delta,
    index: Index,
    len: usize,
}

impl JsonLine {
    /// Shares what the document has in common with that of another object.
    pub fn sharing(document: Arc<Document>, create_revision: u64) -> Self {
        match Template::find(&document, create_revision) {
            None => JsonLine::Whole(document),
            Some((template, None)) => JsonLine::Template(template),
            Some((template, Some(delta))) => {
                let replica = Replica {
                    template,
                    delta,
                    index: document.index().clone(),
                    len: document.text().len(),
                };
                JsonLine::Replica(Box::new(replica))
            }
        }
    }

    /// Returns a copy in new allocations, which still shares its template.
    pub fn reallocated(&self) -> Self {
        match self {
            JsonLine::Whole(document) if !is_worth_moving(document) => JsonLine::Whole(document.clone()),
            JsonLine::Whole(document) => {
                JsonLine::Whole(Document::with_index(document.text().into(), document.index().clone()))
            }
            JsonLine::Template(template) => JsonLine::Template(template.clone()),
            JsonLine::Replica(replica) => JsonLine::Replica(replica.clone()),
            JsonLine::Evicted(remainder) => JsonLine::Evicted(remainder.clone()),
        }
    }

    /// Returns the object's own document, or that of its template.
    #[inline]
    pub fn base(&self) -> &Arc<Document> {
        match self {
            JsonLine::Whole(document) => document,
            JsonLine::Template(template) => &template.document,
            JsonLine::Replica(replica) => &replica.template.document,
            // Any stand-in could reach a client or the store as if it were the object.
            JsonLine::Evicted(_) => unreachable!("a reader of an evicted object has not loaded its body"),
        }
    }

    /// Returns the template, if this is a replica.
    pub fn shared_template(&self) -> Option<&Template> {
        match self {
            JsonLine::Replica(replica) => Some(&replica.template),
            _ => None,
        }
    }

    #[inline]
    pub fn for_each_piece<'o>(&'o self, range: Range<usize>, mut visit: impl FnMut(Piece<'o>)) {
        match (self, self.base()) {
            (JsonLine::Replica(replica), base) => {
                replica.delta.for_each_part(range, |part| visit(Piece::of(part, base)))
            }
            (_, document) => visit(Piece::shared(document, range)),
        }
    }

    /// Returns the first `len` bytes, which for a replica are a copy.
    pub fn bytes(&self, len: usize) -> Cow<'_, [u8]> {
        if self.shared_template().is_none() {
            return self.base().text().as_bytes()[..len].into();
        }
        let mut bytes = Vec::with_capacity(len);
        self.for_each_piece(0..len, |piece| bytes.extend_from_slice(piece.bytes));
        bytes.into()
    }

    pub fn document(&self) -> Cow<'_, Arc<Document>> {
        let JsonLine::Replica(replica) = self else {
            return Cow::Borrowed(self.base());
        };
        let text = String::from_utf8(self.bytes(replica.len).into_owned()).or_report_bug();
        Cow::Owned(Document::with_index(text.into(), replica.index.clone()))
    }

    /// Returns the bytes that no other object shares.
    pub fn own_bytes(&self) -> usize {
        match self {
            JsonLine::Whole(_) | JsonLine::Template(_) => self.base().text().len(),
            JsonLine::Replica(replica) => replica.delta.memory_bytes() + replica.index.memory_bytes(),
            JsonLine::Evicted(remainder) => remainder.memory_bytes(),
        }
    }

    /// Counts a template in full, since no other object may use it.
    pub fn memory_bytes(&self) -> usize {
        let own = match self {
            JsonLine::Evicted(_) => return self.own_bytes(),
            JsonLine::Replica(_) => self.own_bytes(),
            _ => 0,
        };
        own + size_of::<Document>() + self.base().text().len() + self.base().index().memory_bytes()
    }
}

/// A document that others also hold would take memory twice.
fn is_worth_moving(document: &Arc<Document>) -> bool {
    document.text().len() < OWN_PAGES_BYTES_MIN && Arc::strong_count(document) == 1
}
