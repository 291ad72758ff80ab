//! Counters that several resources share.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// A limit that follows the shares. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct SharedLimit(Arc<AtomicUsize>);

impl SharedLimit {
    pub fn bytes(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    pub fn set(&self, bytes: usize) {
        self.0.store(bytes, Ordering::Relaxed);
    }
}

/// The sum of some [`Subtotal`]s. It cannot go below zero, because each takes back only what it has added.
#[derive(Clone, Default)]
pub(crate) struct Total(Arc<AtomicUsize>);

impl Total {
    pub fn bytes(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    pub fn subtotal(&self) -> Subtotal {
        Subtotal { total: self.clone(), bytes: AtomicUsize::new(0) }
    }
}

/// One holder's part of a [`Total`], until it is dropped.
pub(crate) struct Subtotal {
    total: Total,
    bytes: AtomicUsize,
}

impl Subtotal {
    pub fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    pub fn set(&self, bytes: usize) {
        let before = self.bytes.swap(bytes, Ordering::Relaxed);
        if before != bytes {
            // Adding the wrapped difference subtracts, if the subtotal has shrunk.
            self.total.0.fetch_add(bytes.wrapping_sub(before), Ordering::Relaxed);
        }
    }
}

impl Drop for Subtotal {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_total_follows_its_subtotals() {
        let total = Total::default();
        let first = total.subtotal();
        let second = total.subtotal();
        first.set(10);
        second.set(5);
        first.set(3);
        assert_eq!(total.bytes(), 8);

        drop(second);
        assert_eq!(total.bytes(), 3);
    }
}
