//! The result of a guard (an authenticator, authorizer, admission plugin, webhook or policy) that this server could not
//! ask, or did not wait for.

use super::Cause;

/// The reason, within this server, why a guard made no decision. The client gets an error that it can retry. Unlike the
/// failure of a webhook or policy, it is not subject to a failure policy, because a client can provoke it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Undecided {
    /// A queue is full, or a cache is loading: 429.
    #[error("{reason}")]
    Busy { cause: Cause, reason: String, retry_after_seconds: u32 },
    /// Something that the guard reads is out of reach, such as the store: 503.
    #[error("{1}")]
    Unavailable(Cause, String),
    /// The request's own deadline has passed: 504.
    #[error("context deadline exceeded")]
    Deadline,
}

/// The error of a guard that has a failure policy. It has no `Display`, so that the only way to its message is
/// [`GuardError::into_failure`].
#[derive(Debug)]
pub enum GuardError<F = String> {
    /// The webhook or policy itself failed.
    Failed(F),
    Undecided(Undecided),
}

impl<F> GuardError<F> {
    /// Returns the failure to which the failure policy applies.
    pub fn into_failure(self) -> Result<F, Undecided> {
        match self {
            GuardError::Failed(failure) => Ok(failure),
            GuardError::Undecided(undecided) => Err(undecided),
        }
    }

    pub fn map<G>(self, convert: impl FnOnce(F) -> G) -> GuardError<G> {
        self.into_failure()
            .map_or_else(GuardError::Undecided, |failure| GuardError::Failed(convert(failure)))
    }
}

impl<F> From<Undecided> for GuardError<F> {
    fn from(undecided: Undecided) -> Self {
        GuardError::Undecided(undecided)
    }
}

impl<F: From<String>> From<String> for GuardError<F> {
    fn from(message: String) -> Self {
        GuardError::Failed(message.into())
    }
}
