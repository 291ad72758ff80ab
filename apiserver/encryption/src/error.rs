//! Why a value cannot be encrypted or decrypted. Where Kubernetes has the same error, the message matches it.

use crate::cipher::CipherError;

/// A failure of a provider, or of its KMS plugin.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransformError {
    #[error(transparent)]
    Cipher(#[from] CipherError),
    #[error("the provider has no keys")]
    NoKeys,
    #[error("no matching prefix found")]
    NoMatchingPrefix,
    #[error("no matching key was found for the provided {0} transformer")]
    NoMatchingKey(&'static str),
    #[error("identity transformer tried to read encrypted data")]
    IdentityReadEncrypted,
    /// The errors of several providers that have tried to decrypt a value.
    #[error("[{}]", .0.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "))]
    Several(Vec<TransformError>),

    #[error(transparent)]
    Call(#[from] CallError),
    #[error(transparent)]
    Envelope(#[from] prost::DecodeError),
    /// A response of the plugin or a stored envelope fails validation.
    #[error("{0}")]
    Invalid(String),
    #[error("the plugin has not been polled yet")]
    NotPolled,
    #[error("kmsv2 Provider {provider} is not healthy, error: {source}")]
    Unhealthy { provider: String, source: Box<TransformError> },
    #[error("there is no seed yet")]
    NoSeed,
    #[error("encryptedDEKSource of KMS provider {0} expired because the plugin is unhealthy")]
    SeedExpired(String),
    #[error("failed to decrypt DEK, error: {0}")]
    Dek(#[source] CallError),
    #[error("failed to decrypt DEK, error: the plugin has not responded yet")]
    DekPending,
}

/// A failed call of a KMS plugin.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct CallError {
    pub message: String,
    /// Whether the plugin was unreachable or busy, which says nothing about the request.
    pub is_transient: bool,
}
