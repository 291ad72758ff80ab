//! Authenticators, which derive a [`User`] from credentials.
//!
//! There is one module per kind of credential. Each authenticator returns a user, an error, or `None` for credentials
//! of another kind. [`tokens::TokenChain`] runs them in kube-apiserver's order.

pub mod bootstrap;
pub mod cache;
mod csv;
pub mod objects;
pub mod oidc;
pub mod service_account;
pub mod static_tokens;
pub mod tokens;
pub mod webhook_tokens;

use std::sync::Arc;

use kuorum_platform::clock::unix_now;
use kuorum_schema::request::user::User;
use kuorum_schema::request::{Cause, Dependency, GuardError, Undecided};

/// The result of a successful authentication.
#[derive(Clone, Debug)]
pub struct Authenticated {
    pub user: Arc<User>,
    /// The requested audiences for which the credentials are valid.
    pub audiences: Vec<String>,
    /// Annotations for the audit log.
    pub annotations: Vec<(&'static str, String)>,
    /// A warning for every response.
    pub warning: Option<&'static str>,
    /// When the credentials expire, as a Unix time.
    pub expires: Option<i64>,
}

impl Authenticated {
    /// Returns the result for credentials that have no audiences.
    pub fn new(user: User) -> Self {
        Authenticated {
            user: Arc::new(user),
            audiences: Vec::new(),
            annotations: Vec::new(),
            warning: None,
            expires: None,
        }
    }
}

/// The reason why credentials were not accepted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AuthnError {
    /// The credentials are invalid. The message appears in a TokenReview, but never in the client's 401.
    #[error("{1}")]
    Invalid(Cause, String),
    #[error(transparent)]
    Undecided(#[from] Undecided),
}

impl AuthnError {
    pub fn invalid(reason: impl Into<String>) -> Self {
        AuthnError::Invalid(Cause::Credentials, reason.into())
    }

    /// As in kube-apiserver, a token is invalid while its webhook or issuer fails.
    fn of_guard(guard: Dependency, error: GuardError) -> Self {
        match error.into_failure() {
            Ok(failure) => AuthnError::Invalid(guard.into(), failure),
            Err(undecided) => undecided.into(),
        }
    }
}

/// The result of one authenticator. `Ok(None)` means that the credentials are of another kind.
pub type AuthnResult<T = Authenticated> = Result<Option<T>, AuthnError>;

/// The user extra key that identifies the credential.
pub const CREDENTIAL_ID: &str = "authentication.kubernetes.io/credential-id";

/// Compares two secrets in a time that does not depend on where they differ.
fn constant_time_eq(a: &[u8], b: &[u8]) -> bool {
    a.len() == b.len() && a.iter().zip(b).fold(0, |d, (x, y)| d | (x ^ y)) == 0
}
