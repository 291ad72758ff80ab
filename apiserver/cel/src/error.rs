//! The error of an evaluation.

/// An evaluation error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// An error with cel-go's message.
    #[error("{0}")]
    Evaluation(String),
    /// No overload fits the runtime types of the arguments. It has cel-go's message.
    #[error("{0}")]
    NoOverload(String),
    #[error("operation cancelled: actual cost limit exceeded")]
    OverBudget,
}

impl Error {
    pub(crate) fn new(reason: impl Into<String>) -> Self {
        Error::Evaluation(reason.into())
    }

    pub(crate) fn no_overload() -> Self {
        Error::NoOverload("no such overload".to_owned())
    }
}
