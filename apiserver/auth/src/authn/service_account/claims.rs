//! The claims of service account tokens.

use kuorum_schema::{Value, json};
use serde::Deserialize;

use super::names::user_name;
use crate::jwt::{numeric_date, one_or_many};

/// The claims of a bound or legacy token. Absent strings are empty.
#[derive(Clone, Debug, Default, Deserialize)]
pub struct Claims {
    #[serde(rename = "iss", default)]
    pub issuer: String,
    #[serde(rename = "sub", default)]
    pub subject: String,
    #[serde(rename = "aud", default, deserialize_with = "one_or_many")]
    pub audiences: Vec<String>,
    #[serde(rename = "exp", default, deserialize_with = "numeric_date")]
    pub expires: Option<i64>,
    #[serde(rename = "nbf", default, deserialize_with = "numeric_date")]
    pub not_before: Option<i64>,
    #[serde(rename = "iat", default, deserialize_with = "numeric_date")]
    pub issued: Option<i64>,
    #[serde(rename = "jti", default)]
    pub id: String,
    #[serde(rename = "kubernetes.io", default)]
    pub kubernetes: PrivateClaims,
    #[serde(rename = "kubernetes.io/serviceaccount/namespace", default)]
    pub legacy_namespace: String,
    #[serde(rename = "kubernetes.io/serviceaccount/secret.name", default)]
    pub legacy_secret: String,
    #[serde(rename = "kubernetes.io/serviceaccount/service-account.name", default)]
    pub legacy_name: String,
    #[serde(rename = "kubernetes.io/serviceaccount/service-account.uid", default)]
    pub legacy_uid: String,
}

/// The private claims of bound tokens.
#[derive(Clone, Debug, Default, Deserialize)]
pub struct PrivateClaims {
    #[serde(default)]
    pub namespace: String,
    #[serde(rename = "serviceaccount", default)]
    pub service_account: Reference,
    pub pod: Option<Reference>,
    pub secret: Option<Reference>,
    pub node: Option<Reference>,
    #[serde(rename = "warnafter", default, deserialize_with = "numeric_date")]
    pub warn_after: Option<i64>,
}

/// A reference to an object by name and UID.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq)]
pub struct Reference {
    #[serde(default)]
    pub name: String,
    #[serde(default)]
    pub uid: String,
}

impl Reference {
    fn to_json(&self) -> Value {
        match self.uid.as_str() {
            "" => json!({"name": self.name}),
            uid => json!({"name": self.name, "uid": uid}),
        }
    }
}

/// The object that a token is bound to, in addition to its service account.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum BoundTo {
    #[default]
    Nothing,
    /// A pod, and its node if it is scheduled.
    Pod(Reference, Option<Reference>),
    Secret(Reference),
    Node(Reference),
}

/// The parameters of a new token.
#[derive(Clone, Debug, Default)]
pub struct TokenSpec {
    pub namespace: String,
    pub service_account: Reference,
    pub bound_to: BoundTo,
    pub audiences: Vec<String>,
    /// The issue time, as a Unix time.
    pub now: i64,
    pub expiration_seconds: i64,
    /// The number of seconds after which a use of the token counts as stale.
    pub warn_after_seconds: Option<i64>,
    /// The `jti` claim, which identifies the token in audit logs.
    pub id: String,
}

impl TokenSpec {
    /// Builds the claims, with keys sorted as Go serializes maps.
    pub fn claims(&self, issuer: &str) -> Value {
        let mut private = json!({"namespace": self.namespace, "serviceaccount": self.service_account.to_json()});
        match &self.bound_to {
            BoundTo::Nothing => {}
            BoundTo::Pod(pod, node) => {
                private["pod"] = pod.to_json();
                if let Some(node) = node {
                    private["node"] = node.to_json();
                }
            }
            BoundTo::Secret(secret) => private["secret"] = secret.to_json(),
            BoundTo::Node(node) => private["node"] = node.to_json(),
        }

        if let Some(seconds) = self.warn_after_seconds {
            private["warnafter"] = self.now.saturating_add(seconds).into();
        }

        json!({
            "aud": self.audiences, "exp": self.now.saturating_add(self.expiration_seconds), "iat": self.now,
            "iss": issuer, "jti": self.id, "kubernetes.io": private, "nbf": self.now,
            "sub": user_name(&self.namespace, &self.service_account.name),
        })
    }
}
