//! Limits the memory of the encodings that are cached beside objects.

use std::sync::atomic::{AtomicUsize, Ordering};

/// A number of bytes for the whole process.
pub(super) struct Budget {
    limit: usize,
    used: AtomicUsize,
}

/// A part of a budget, which is returned when this is dropped.
pub(super) struct Reservation {
    budget: &'static Budget,
    bytes: usize,
}

impl Budget {
    pub const fn new(limit: usize) -> Self {
        Budget { limit, used: AtomicUsize::new(0) }
    }

    /// Returns `None` if fewer bytes are left.
    pub fn reserve(&'static self, bytes: usize) -> Option<Reservation> {
        let add = |used: usize| Some(used + bytes).filter(|total| *total <= self.limit);
        self.used.fetch_update(Ordering::Relaxed, Ordering::Relaxed, add).ok()?;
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
}
