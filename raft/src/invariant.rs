//! The error with which a member stops when its own state breaks an invariant.
//!
//! Invariants are checked in every build, before the write that would store the broken state. They concern only what
//! the member has computed itself. Requests and peers' messages are validated where they arrive, and refused.

use std::io;

/// A broken invariant. Like any storage error, it is fatal.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the invariant \"{invariant}\" is broken: {values}")]
pub struct Violation {
    invariant: &'static str,
    values: String,
}

impl Violation {
    /// `invariant` says what should hold, and `values` what was found instead.
    #[cold]
    pub fn new(invariant: &'static str, values: String) -> Self {
        Self { invariant, values }
    }
}

impl From<Violation> for io::Error {
    fn from(violation: Violation) -> Self {
        Self::other(violation)
    }
}

/// Checks that the number `name` does not decrease.
///
/// # Errors
/// If `after` is below `before`.
pub fn check_growth(name: &str, before: u64, after: u64) -> Result<(), Violation> {
    if after < before {
        return Err(Violation::new("progress is never undone", format!("{name} would go from {before} to {after}")));
    }
    Ok(())
}

/// Checks that the entry `index` continues a log that ends at `last`. A log without an end may begin anywhere.
///
/// # Errors
/// If the entry would leave a gap, or overwrite another.
pub fn check_contiguous(last: Option<u64>, index: u64) -> Result<(), Violation> {
    match last {
        Some(last) if last.checked_add(1) != Some(index) => {
            Err(Violation::new("the log is contiguous", format!("entry {index} would follow entry {last}")))
        }
        _ => Ok(()),
    }
}

/// Returns the balance of the account `name` without `amount`.
///
/// # Errors
/// If the account holds less than that.
pub fn debit(name: &str, balance: u64, amount: u64) -> Result<u64, Violation> {
    let overdrawn = || Violation::new("accounts never go below zero", format!("{name} would be {balance} - {amount}"));
    balance.checked_sub(amount).ok_or_else(overdrawn)
}
