//! What a front-end keeps to explain an incident.

use std::sync::OnceLock;

use kuorum_diagnostics::{Accounts, WebhookLatencies};
use kuorum_platform::problems::ProblemLog;
use parking_lot::Mutex;

#[derive(Default)]
pub struct Diagnostics {
    pub accounts: Accounts,
    pub webhooks: WebhookLatencies,
    /// The problems of this front-end that a periodic check has found.
    pub problems: Mutex<ProblemLog>,
    /// Set once the port is known.
    pub identity: OnceLock<FrontEndIdentity>,
}

/// How reports name this front-end.
#[derive(Clone, Default)]
pub struct FrontEndIdentity {
    pub lease: String,
    pub address: String,
}
