//! Limits the memory of the encodings that are cached beside objects.

use std::sync::atomic::{AtomicUsize, Ordering};

/// A number of bytes for the whole process.
pub(super) struct Budget {
    limit: AtomicUsize,
    /// What the memory limit leaves, whatever `limit` is.
    cap: AtomicUsize,
    used: AtomicUsize,
}

/// A part of a budget, which is returned when this is dropped.
pub(super) struct Reservation {
    budget: &'static Budget,
    bytes: usize,
}

impl Budget {
    pub const fn new(limit: usize) -> Self {
        Budget {
            limit: AtomicUsize::new(limit),
            cap: AtomicUsize::new(usize::MAX),
            used: AtomicUsize::new(0),
        }
    }

    pub fn raise_to(&self, limit: usize) {
        self.limit.fetch_max(limit, Ordering::Relaxed);
    }

    pub fn cap(&self, bytes: usize) {
        self.cap.store(bytes, Ordering::Relaxed);
    }

    /// Returns `None` if fewer bytes are left.
    pub fn reserve(&'static self, bytes: usize) -> Option<Reservation> {
        let limit = self.limit.load(Ordering::Relaxed).min(self.cap.load(Ordering::Relaxed));
        let add = |used: usize| Some(used + bytes).filter(|total| *total <= limit);
        self.used.try_update(Ordering::Relaxed, Ordering::Relaxed, add).ok()?;
        Some(Reservation { budget: self, bytes })
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.budget.used.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dropped_bytes_can_be_reserved_again() {
        static BUDGET: Budget = Budget::new(10);
        let first = BUDGET.reserve(6);
        assert!(first.is_some() && BUDGET.reserve(5).is_none() && BUDGET.reserve(4).is_some());
        drop(first);
        assert!(BUDGET.reserve(10).is_some());
    }

    #[test]
    fn the_limit_only_rises_up_to_the_cap() {
        static BUDGET: Budget = Budget::new(10);
        BUDGET.raise_to(20);
        BUDGET.raise_to(5);
        assert!(BUDGET.reserve(21).is_none() && BUDGET.reserve(20).is_some());
        BUDGET.cap(15);
        assert!(BUDGET.reserve(16).is_none() && BUDGET.reserve(15).is_some());
    }
}
