//! Issues service account tokens, signed with a local key or by an external signer.

use std::sync::Arc;

use kuorum_diagnostics::steps::Step;
use kuorum_schema::json;
use kuorum_schema::request::Dependency;

use super::external::{ExternalSigner, SignerError};
use super::{LEGACY_ISSUER, Reference, TokenSpec, user_name};
use crate::jwt::SigningKey;

/// A pod token requested with exactly this lifetime is extended, and its uses after this time are counted as stale.
pub const WARN_AFTER_SECONDS: i64 = 60 * 60 + 7;
/// The lifetime of an extended token.
pub const EXTENDED_EXPIRATION_SECONDS: i64 = 365 * 24 * 60 * 60;

/// The issuer name and the signer of new tokens.
pub struct Issuer {
    name: String,
    signer: Signer,
}

enum Signer {
    Local(SigningKey),
    External(Arc<ExternalSigner>),
}

impl Issuer {
    pub fn new(name: String, key: SigningKey) -> Self {
        Issuer { name, signer: Signer::Local(key) }
    }

    pub fn external(name: String, signer: Arc<ExternalSigner>) -> Self {
        Issuer { name, signer: Signer::External(signer) }
    }

    /// Issues a bound token.
    pub async fn token(&self, spec: &TokenSpec) -> Result<String, SignerError> {
        let claims = spec.claims(&self.name);
        match &self.signer {
            Signer::Local(key) => key
                .sign(&claims)
                .ok_or_else(|| SignerError::InvalidResponse("the system random number generator failed".to_owned())),
            Signer::External(signer) => {
                let _step = Step::Call(Dependency::TokenSigner).begin();
                signer.sign(&claims).await
            }
        }
    }

    /// Issues a non-expiring legacy token for a Secret. Returns `None` with an external signer, or if the random number
    /// generator fails.
    pub fn secret_token(&self, namespace: &str, account: &Reference, secret: &str) -> Option<String> {
        let Signer::Local(key) = &self.signer else { return None };
        key.sign(&json!({
            "iss": LEGACY_ISSUER,
            "kubernetes.io/serviceaccount/namespace": namespace,
            "kubernetes.io/serviceaccount/secret.name": secret,
            "kubernetes.io/serviceaccount/service-account.name": account.name,
            "kubernetes.io/serviceaccount/service-account.uid": account.uid,
            "sub": user_name(namespace, &account.name),
        }))
    }

    /// Returns the external signer, if one is used.
    pub fn external_signer(&self) -> Option<&Arc<ExternalSigner>> {
        match &self.signer {
            Signer::Local(_) => None,
            Signer::External(signer) => Some(signer),
        }
    }
}
