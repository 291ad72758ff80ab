//! The contents of a list or map: shared between clones, copied on write, and parsed on first use.

use std::sync::{Arc, OnceLock};

use crate::model::lazy::Source;

/// The items of a list or the members of a map.
pub(super) trait Contents: Clone + Default + PartialEq + 'static {
    fn empty() -> &'static Self;
    fn is_empty(&self) -> bool;
    fn parse(source: &Source) -> Self;
}

/// `None` is empty, and needs no allocation.
#[derive(Clone, Default)]
pub(super) struct Shared<T>(Option<Arc<Node<T>>>);

#[derive(Clone)]
enum Node<T> {
    /// The contents, and beside them the members that are empty but not nil. See
    /// [`Value::as_sent`](super::Value::as_sent).
    Built(T, Option<Box<T>>),
    /// An unmodified part of a stored object. It is never empty.
    Stored(Source, OnceLock<T>),
}

impl<T: Contents> Shared<T> {
    pub const EMPTY: Self = Shared(None);

    pub fn built(contents: T) -> Self {
        Shared((!contents.is_empty()).then(|| Arc::new(Node::Built(contents, None))))
    }

    pub fn with_empty(contents: T, empty: T) -> Self {
        if empty.is_empty() {
            return Self::built(contents);
        }
        Shared(Some(Arc::new(Node::Built(contents, Some(Box::new(empty))))))
    }

    pub fn empty_members(&self) -> Option<&T> {
        if let Some(Node::Built(_, empty)) = self.0.as_deref() {
            empty.as_deref()
        } else {
            None
        }
    }

    /// Attaches the text from which the contents were parsed.
    pub fn with_source(self, source: Source) -> Self {
        Shared((!self.is_empty()).then(|| Arc::new(Node::Stored(source, self.into_inner().into()))))
    }

    pub fn stored(source: Source) -> Self {
        Shared(Some(Arc::new(Node::Stored(source, OnceLock::new()))))
    }

    #[inline]
    pub fn get(&self) -> &T {
        match self.0.as_deref() {
            None => T::empty(),
            Some(Node::Built(contents, _)) => contents,
            Some(Node::Stored(source, contents)) => contents.get_or_init(|| T::parse(source)),
        }
    }

    /// Returns contents that no other value shares. Their children stay shared.
    pub fn get_mut(&mut self) -> &mut T {
        if self.source().is_some() {
            // Parse before copying, so that the original and the copy have the same children.
            self.get();
        }
        Arc::make_mut(self.0.get_or_insert_with(|| Arc::new(Node::Built(T::default(), None)))).built()
    }

    pub fn into_inner(mut self) -> T {
        if self.0.is_none() {
            T::default()
        } else {
            std::mem::take(self.get_mut())
        }
    }

    /// Unlike the contents' own method, this parses nothing.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.source().is_none() && self.get().is_empty()
    }

    #[inline]
    pub fn source(&self) -> Option<&Source> {
        if let Some(Node::Stored(source, _)) = self.0.as_deref() {
            Some(source)
        } else {
            None
        }
    }

    pub fn is_shared_with(&self, other: &Self) -> bool {
        let (Some(a), Some(b)) = (&self.0, &other.0) else { return false };
        Arc::ptr_eq(a, b) || self.source().is_some_and(|source| Some(source) == other.source())
    }
}

impl<T: Contents> Node<T> {
    fn built(&mut self) -> &mut T {
        match self {
            Node::Built(contents, _) => contents,
            Node::Stored(source, contents) => {
                *self = Node::Built(contents.take().unwrap_or_else(|| T::parse(source)), None);
                self.built()
            }
        }
    }
}

impl<T: Contents> PartialEq for Shared<T> {
    fn eq(&self, other: &Self) -> bool {
        self.is_shared_with(other) || self.get() == other.get()
    }
}

impl<T: Contents> Eq for Shared<T> {}
