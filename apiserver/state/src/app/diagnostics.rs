//! What a front-end keeps to explain an incident.

use std::sync::OnceLock;

use kuorum_diagnostics::{Accounts, ProblemCounts, SlowCalls};
use kuorum_encryption::census::Count;
use kuorum_platform::problems::ProblemLog;
use parking_lot::Mutex;
use tokio::time::Instant;

#[derive(Default)]
pub struct Diagnostics {
    pub accounts: Accounts,
    pub slow_calls: SlowCalls,
    /// The problems of this front-end that a periodic check has found.
    pub problems: Mutex<ProblemLog>,
    /// What the last scrape has counted, and when.
    pub problem_counts: tokio::sync::Mutex<Option<(Instant, ProblemCounts)>>,
    /// The stored values that the encryption keys cannot read, although no cache may have noticed.
    pub lacking_keys: Mutex<Vec<Count>>,
    /// Set once the port is known.
    pub identity: OnceLock<FrontEndIdentity>,
}

/// How reports name this front-end.
#[derive(Clone, Default)]
pub struct FrontEndIdentity {
    pub lease: String,
    pub address: String,
}
