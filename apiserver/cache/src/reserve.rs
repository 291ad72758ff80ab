//! The rule for whose growth is refused when memory or the store's quota runs short.
//!
//! The last tenth of either is a *reserve*. Once it is touched, the largest occupant may not grow. As it is used up, the
//! size from which growth is refused falls in proportion, so a second runaway is stopped before it has taken the rest.

use std::fmt;
use std::sync::Arc;

/// What can run short.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limit {
    Memory,
    Quota,
}

/// What is left of a [`Limit`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Room {
    pub free: usize,
    pub reserve: usize,
}

impl Room {
    pub fn is_short(self) -> bool {
        self.free < self.reserve
    }

    /// Returns whether an occupant may have `bytes`, while the largest has `largest`.
    pub(crate) fn admits(self, bytes: usize, largest: usize) -> bool {
        // If even the largest is smaller than the reserve, it is not what fills the room.
        let scale = largest.max(self.reserve) as u128;
        // With half of the reserve left, occupants of up to half the scale are admitted.
        !self.is_short() || (bytes as u128 * self.reserve as u128) < scale * self.free as u128
    }
}

impl Default for Room {
    fn default() -> Self {
        Room { free: usize::MAX, reserve: 0 }
    }
}

/// A namespace, or a cluster-scoped resource, which counts like a namespace of its own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Occupant(pub(crate) Arc<str>);

impl Occupant {
    /// A resource goes by its key prefix, which no namespace resembles.
    pub(crate) fn name<'a>(prefix: &'a str, namespace: &'a str) -> &'a str {
        if namespace.is_empty() { prefix } else { namespace }
    }

    /// Returns `namespace` or `resource`, and the name as kubectl knows it.
    pub fn kind_and_name(&self) -> (&'static str, String) {
        match self.0.split('/').collect::<Vec<_>>()[..] {
            [_, _, "core", plural, _] => ("resource", plural.to_owned()),
            [_, _, group, plural, _] => ("resource", format!("{plural}.{group}")),
            _ => ("namespace", self.0.to_string()),
        }
    }
}

impl fmt::Display for Occupant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (kind, name) = self.kind_and_name();
        write!(f, "{kind} {name:?}")
    }
}

/// An occupant that may not grow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    pub occupant: Occupant,
    pub limit: Limit,
    pub bytes: usize,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let limit = match self.limit {
            Limit::Memory => "this front-end's memory",
            Limit::Quota => "the store's quota",
        };
        write!(
            f,
            "{limit} is nearly used up, and the rest is kept for those that take less than {}: delete some of its objects",
            self.occupant
        )
    }
}
