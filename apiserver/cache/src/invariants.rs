//! What must hold in the caches, and how a violation is reported. The checks also run in release builds, and none
//! panics, because a faulty member would otherwise stop all front-ends at once.
//!
//! | invariant | checked by | after a violation |
//! |---|---|---|
//! | The revision only grows, and no event arrives after it has passed. | the session | The caches are reloaded. |
//! | A range is in key order, and no object is newer than it. | `remote::validation` | The read is retried. |
//! | Past events are in order, and in the requested range. | `remote::validation` | The read is retried. |
//! | Watchers get events in the order of revisions. | the hub | The resource's watches end. |
//! | No memory account is below zero. | [`debit`] | The account is zero. |
//!
//! An object's revision only grows because of the first two: a resource applies only events that are newer than its
//! state. The checks that visit every object are in [`Cache::check_invariants`](crate::Cache::check_invariants).

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use kuorum_platform::log_throttle::Throttle;

/// Clients can repeat a read that a faulty member answers, and must not flood the log that way.
static LOG: Throttle = Throttle::new(Duration::from_secs(1));
static REPORTED: AtomicU64 = AtomicU64::new(0);

/// A broken invariant, which shows a bug in this front-end or in a member.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    #[error("an event of revision {revision} follows revision {previous}")]
    EventOrder { revision: u64, previous: u64 },
    #[error("data up to revision {newest} contains revision {revision}")]
    FutureRevision { revision: u64, newest: u64 },
    #[error("a range at revision {expected} has a chunk at revision {revision}")]
    RangeRevision { revision: u64, expected: u64 },
    #[error("the key {0:?} is out of order, or outside its range")]
    KeyOrder(String),
    #[error("{bytes} bytes are released from the account of {account}, which has {balance}")]
    NegativeAccount { account: &'static str, balance: usize, bytes: usize },
    #[error("the account of {account} has {balance} bytes, but a recount finds {counted}")]
    WrongAccount { account: &'static str, balance: usize, counted: usize },
    #[error("the index by {0} differs from the objects")]
    WrongIndex(&'static str),
}

impl Violation {
    /// Returns how many violations the caches of this process have reported while running.
    pub fn reported() -> u64 {
        REPORTED.load(Ordering::Relaxed)
    }

    #[cold]
    pub(crate) fn report(&self) {
        let total = REPORTED.fetch_add(1, Ordering::Relaxed) + 1;
        if LOG.admit().is_some() {
            tracing::error!(violation = %self, total, "an invariant of the cache is broken; please report this bug");
        }
    }
}

/// Checks that the `revisions` of some events are greater than `after`, and never decrease. They may repeat, because
/// the changes of a transaction share a revision below feature level 3.
pub(crate) fn check_event_order(revisions: impl Iterator<Item = u64>, after: u64) -> Result<(), Violation> {
    let mut previous = after;
    for revision in revisions {
        if revision <= after || revision < previous {
            return Err(Violation::EventOrder { revision, previous });
        }
        previous = revision;
    }
    Ok(())
}

pub(crate) fn check_not_newer(revision: u64, newest: u64) -> Result<(), Violation> {
    if revision > newest {
        return Err(Violation::FutureRevision { revision, newest });
    }
    Ok(())
}

pub(crate) fn check_account(account: &'static str, balance: usize, counted: usize) -> Result<(), Violation> {
    if balance != counted {
        return Err(Violation::WrongAccount { account, balance, counted });
    }
    Ok(())
}

/// Returns `balance` without `bytes`. An account that has less is reported, and becomes zero.
#[must_use]
pub(crate) fn debit(account: &'static str, balance: usize, bytes: usize) -> usize {
    if bytes > balance {
        Violation::NegativeAccount { account, balance, bytes }.report();
        return 0;
    }
    balance - bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn revisions_may_repeat_and_skip_but_not_decrease() {
        let check = |revisions: &[u64]| check_event_order(revisions.iter().copied(), 4);
        assert_eq!(check(&[]), Ok(()));
        assert_eq!(check(&[5, 5, 9]), Ok(()));
        assert_eq!(check(&[4]), Err(Violation::EventOrder { revision: 4, previous: 4 }));
        assert_eq!(check(&[7, 6]), Err(Violation::EventOrder { revision: 6, previous: 7 }));
    }

    #[test]
    fn an_account_that_would_be_negative_is_reported() {
        assert_eq!(debit("tests", 5, 3), 2);

        let reported = Violation::reported();
        assert_eq!(debit("tests", 5, 6), 0);
        assert!(Violation::reported() > reported);
    }
}
