//! Max-in-flight limits, used when priority and fairness is disabled. Read-only and mutating requests have separate
//! limits, above which they get 429. Upstream: `WithMaxInFlightLimit`.
//!
//! Long-running requests are not counted. Administrators are never rejected, so that an overloaded server can be
//! repaired.

use kuorum_apiserver_http::request::info::RequestInfo;
use kuorum_schema::request::User;

use crate::priority::is_administrator;
use crate::request_counts::{CountGuard, RequestCounts};

/// The two limits and their current counts. A limit of 0 means unlimited.
pub struct InFlight {
    read_only_max: usize,
    mutating_max: usize,
    pub executing: RequestCounts,
}

/// An in-flight slot, released on drop.
pub struct Permit {
    /// `None` for a long-running request.
    _counted: Option<CountGuard>,
}

impl InFlight {
    pub fn new(read_only_max: usize, mutating_max: usize) -> Self {
        InFlight {
            read_only_max,
            mutating_max,
            executing: RequestCounts::default(),
        }
    }

    /// Takes a slot, or returns `None` at the limit.
    pub fn try_acquire(&self, user: &User, info: &RequestInfo<'_>) -> Option<Permit> {
        if info.is_long_running() {
            return Some(Permit { _counted: None });
        }

        let max = if info.is_read_only() {
            self.read_only_max
        } else {
            self.mutating_max
        };
        let counted = if max == 0 || is_administrator(user) {
            self.executing.enter(info)
        } else {
            self.executing.try_enter(info, max)?
        };
        Some(Permit { _counted: Some(counted) })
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
        assert_eq!(limits.executing.read_only.current(), 1);
        assert!(limits.try_acquire(&User::loopback(), &info).is_some());

        drop(first);
        assert!(limits.try_acquire(&user, &info).is_some());
        let watch = RequestInfo { verb: Verb::Watch, ..Default::default() };
        let _watch = limits.try_acquire(&user, &watch).unwrap();
        assert_eq!(limits.executing.read_only.current(), 0);
    }
}
