//! Max-in-flight limits, used when priority and fairness is disabled. Read-only and mutating requests have separate
//! limits, above which they get 429. Upstream: `WithMaxInFlightLimit`.
//!
//! Long-running requests are not counted. Administrators are never rejected, so that an overloaded server can be
//! repaired.

use std::sync::atomic::{AtomicUsize, Ordering};

use super::priority::is_administrator;
use crate::auth::User;
use crate::request::info::RequestInfo;

/// The two limits and their current counts. A limit of 0 means unlimited.
pub struct InFlight {
    read_only_max: usize,
    mutating_max: usize,
    current: RequestCounts,
}

/// Counts of read-only and mutating requests.
#[derive(Debug, Default)]
pub struct RequestCounts {
    read_only: AtomicUsize,
    mutating: AtomicUsize,
}

impl RequestCounts {
    pub fn counter(&self, read_only: bool) -> &AtomicUsize {
        if read_only { &self.read_only } else { &self.mutating }
    }

    /// Returns the read-only and mutating counts.
    pub fn counts(&self) -> (usize, usize) {
        (self.read_only.load(Ordering::Relaxed), self.mutating.load(Ordering::Relaxed))
    }
}

/// An in-flight slot, released on drop.
#[derive(Debug)]
pub struct Permit<'a>(Option<&'a AtomicUsize>);

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        if let Some(current) = self.0 {
            current.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

impl InFlight {
    pub fn new(read_only_max: usize, mutating_max: usize) -> Self {
        InFlight {
            read_only_max,
            mutating_max,
            current: RequestCounts::default(),
        }
    }

    /// Takes a slot, or returns `None` at the limit.
    pub fn try_acquire(&self, user: &User, info: &RequestInfo<'_>) -> Option<Permit<'_>> {
        if info.is_long_running() {
            return Some(Permit(None));
        }

        let max = if info.is_read_only() {
            self.read_only_max
        } else {
            self.mutating_max
        };
        let current = self.current.counter(info.is_read_only());
        let before = current.fetch_add(1, Ordering::Relaxed);
        let permit = Permit(Some(current));
        (max == 0 || before < max || is_administrator(user)).then_some(permit)
    }

    /// Returns the read-only and mutating requests in flight.
    pub fn counts(&self) -> (usize, usize) {
        self.current.counts()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kuorum_schema::Verb;

    #[test]
    fn rejects_above_the_limit_except_for_masters() {
        let limits = InFlight::new(1, 1);
        let info = RequestInfo { verb: Verb::Get, ..Default::default() };
        let user = User::anonymous();
        let first = limits.try_acquire(&user, &info).unwrap();
        assert!(limits.try_acquire(&user, &info).is_none());
        assert_eq!(limits.counts(), (1, 0));
        assert!(limits.try_acquire(&User::loopback(), &info).is_some());

        drop(first);
        assert!(limits.try_acquire(&user, &info).is_some());
        let watch = RequestInfo { verb: Verb::Watch, ..Default::default() };
        let _watch = limits.try_acquire(&user, &watch).unwrap();
        assert_eq!(limits.counts(), (0, 0));
    }
}
