//! Issues and verifies service account tokens.
//!
//! A token is valid if its signature and times are valid and the objects that it is bound to exist with the same UID.
//! These are looked up in the front-end's cache. A miss is retried after a fence, so that a token works even if its
//! object was just created through another front-end.

mod bound;
mod claims;
pub mod external;
mod issuer;
pub mod keys;
pub mod legacy;
mod names;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use kuorum_cache::Object;
use kuorum_diagnostics::steps::Step;
use kuorum_schema::request::Cause;
use kuorum_schema::request::Dependency::TokenSigner;

pub use bound::NODE_NAME;
pub use claims::{BoundTo, Claims, Reference, TokenSpec};
pub use issuer::{EXTENDED_EXPIRATION_SECONDS, Issuer, WARN_AFTER_SECONDS};
pub use names::{group_names, split_username, user_name};

use super::objects::{Kind, Objects};
use super::{Authenticated, AuthnError, AuthnResult};
use crate::jwt::Jwt;
use external::ExternalSigner;
use keys::Keys;

/// The issuer of legacy, Secret-based tokens.
pub const LEGACY_ISSUER: &str = "kubernetes/serviceaccount";

/// A use of a legacy token, to be recorded in a label on its Secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LegacyTokenUse {
    pub namespace: String,
    pub name: String,
    pub uid: String,
}

/// Verifies service-account tokens.
pub struct Verifier {
    /// The accepted issuers. New tokens use the first.
    pub issuers: Vec<String>,
    pub keys: Arc<Keys>,
    /// The external signer that provides the keys, if there is one.
    pub signer: Option<Arc<ExternalSigner>>,
    /// The API audiences.
    pub audiences: Vec<String>,
    /// Whether the Secret and service account of a legacy token must exist (`--service-account-lookup`).
    pub lookup: bool,
    pub objects: Arc<Objects>,
    /// Receives the uses of legacy tokens whose last-used label is out of date.
    pub legacy_uses: Option<tokio::sync::mpsc::Sender<LegacyTokenUse>>,
}

/// A verified token and the objects that its validity depends on.
pub struct Verified {
    pub authenticated: Authenticated,
    /// The result can be cached while these objects are unchanged.
    pub dependencies: ObjectDependencies,
}

/// The object revisions that an authentication result depends on.
#[derive(Clone, Default)]
pub struct ObjectDependencies(Vec<Dependency>);

/// Names an object instead of holding it, so that a cached token does not keep a deleted Pod in memory.
#[derive(Clone)]
struct Dependency {
    kind: Kind,
    namespace: Box<str>,
    name: Box<str>,
    revision: u64,
}

impl ObjectDependencies {
    fn add(&mut self, kind: Kind, object: &Object) {
        self.0.push(Dependency {
            kind,
            namespace: object.namespace().into(),
            name: object.name().into(),
            revision: object.revision(),
        });
    }

    /// Whether all the objects are unchanged.
    pub fn is_current(&self, objects: &Objects) -> bool {
        self.0.iter().all(|dependency| {
            let current = objects.get(dependency.kind, &dependency.namespace, &dependency.name);
            current.is_some_and(|object| object.revision() == dependency.revision)
        })
    }
}

impl Verifier {
    /// Authenticates a service account token for one of the `requested` audiences. Returns `Ok(None)` for other tokens.
    pub async fn authenticate(&self, token: &str, requested: &[String], now: i64) -> AuthnResult<Verified> {
        let Some(jwt) = Jwt::parse(token) else { return Ok(None) };
        let Some(issuer) = jwt.unverified_issuer() else { return Ok(None) };
        let legacy = issuer == LEGACY_ISSUER;
        if !legacy && !self.issuers.contains(&issuer) {
            return Ok(None);
        }

        if let (Some(signer), Some(id)) = (&self.signer, jwt.key_id()) {
            let _step = Step::Call(TokenSigner).begin();
            signer.ensure_key(id).await;
        }

        let claims: Claims = self.verify_claims(&jwt)?;
        // The issuer used above was read before the signature was verified.
        if claims.issuer != issuer {
            return Err(AuthnError::invalid(format!("token issuer {:?} is invalid", claims.issuer)));
        }

        let mut annotations = Vec::new();
        let audiences = self.intersect_audiences(&claims, requested, &mut annotations)?;
        let mut dependencies = ObjectDependencies::default();
        let user = if legacy {
            legacy::validate(self, token, &claims, now, &mut dependencies, &mut annotations).await?
        } else {
            bound::validate(self, &claims, now, &mut dependencies, &mut annotations).await?
        };

        let user = Arc::new(user.authenticated());
        let warning = legacy::warning(&annotations);
        let authenticated = Authenticated {
            user,
            audiences,
            annotations,
            warning,
            expires: claims.expires,
        };
        Ok(Some(Verified { authenticated, dependencies }))
    }

    /// Verifies the signature and returns the claims.
    fn verify_claims(&self, jwt: &Jwt<'_>) -> Result<Claims, AuthnError> {
        let all = self.keys.all();
        let mut keys = all
            .iter()
            .map(|key| &key.key)
            .filter(|key| jwt.matches_key_id(key.id()))
            .peekable();
        if keys.peek().is_none() {
            return Err(AuthnError::Invalid(
                self.cause_of_unknown_key(),
                "invalid signature, no keys found".to_owned(),
            ));
        }

        let mut errors: Vec<String> = Vec::new();
        for key in keys {
            match jwt.verify(key) {
                Ok(payload) => {
                    return serde_json::from_slice(payload)
                        .map_err(|_| AuthnError::invalid("token has malformed claims"));
                }
                Err(error) => {
                    let text = error.to_string();
                    if !errors.contains(&text) {
                        errors.push(text);
                    }
                }
            }
        }
        Err(AuthnError::Invalid(Cause::ServiceAccountKey, kuorum_schema::messages::aggregate(&errors)))
    }

    fn cause_of_unknown_key(&self) -> Cause {
        if self.signer.is_some() {
            TokenSigner.into()
        } else {
            Cause::ServiceAccountKey
        }
    }

    /// Intersects the token's audiences with the requested ones. A token without audiences is valid only for the API
    /// audiences.
    fn intersect_audiences(
        &self,
        claims: &Claims,
        requested: &[String],
        annotations: &mut Vec<(&'static str, String)>,
    ) -> Result<Vec<String>, AuthnError> {
        let token_audiences = if claims.audiences.is_empty() {
            annotations.push(("authentication.k8s.io/legacy-token", claims.subject.clone()));
            &self.audiences
        } else {
            &claims.audiences
        };
        let common: Vec<String> = token_audiences.iter().filter(|a| requested.contains(a)).cloned().collect();

        if common.is_empty() && !self.audiences.is_empty() {
            let token_audiences = quoted(token_audiences);
            let requested = quoted(requested);
            return Err(AuthnError::invalid(format!(
                "token audiences {token_audiences} is invalid for the target audiences {requested}"
            )));
        }
        Ok(common)
    }

    /// Looks up an object. If it is missing from the cache or `stale`, the lookup is repeated after a fence.
    async fn look_up(
        &self,
        kind: Kind,
        namespace: &str,
        name: &str,
        stale: impl Fn(&Object) -> bool,
    ) -> Result<Option<Arc<Object>>, AuthnError> {
        if let Some(object) = self.objects.get(kind, namespace, name).filter(|o| !stale(o)) {
            return Ok(Some(object));
        }
        self.objects.ready().await?;
        self.objects.fence().await?;
        Ok(self.objects.read(kind, namespace, name).await?)
    }
}

/// Formats a list as Go's `%q` does.
fn quoted(list: &[String]) -> String {
    let items: Vec<String> = list.iter().map(|item| format!("{item:?}")).collect();
    format!("[{}]", items.join(" "))
}
