//! JSON Web Tokens in compact form, with RSA and ECDSA keys.
//!
//! The key determines which algorithms are accepted, never the token's header alone. `none` and the HMAC algorithms are
//! not implemented.

mod key;
mod sign;

#[cfg(test)]
mod tests;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Deserializer};

pub use key::{KeyError, PublicKey, VerifyError, keys_in_pem, public_keys_in_pem};
pub use sign::SigningKey;

/// Longer tokens are not parsed. HTTP headers cannot be much longer anyway.
pub const TOKEN_BYTES_MAX: usize = 128 * 1024;

/// A parsed but unverified token.
pub struct Jwt<'a> {
    /// The signing input: the encoded header and payload.
    signed: &'a str,
    header: Header,
    payload: Vec<u8>,
    signature: Vec<u8>,
}

#[derive(Deserialize)]
struct Header {
    alg: String,
    #[serde(default)]
    kid: Option<String>,
    /// Critical extensions. None is supported, so a token that has any is rejected.
    #[serde(default)]
    crit: Option<kuorum_schema::Value>,
}

impl<'a> Jwt<'a> {
    /// Parses a compact token. Returns `None` if it is not a JWT.
    pub fn parse(token: &'a str) -> Option<Self> {
        if token.len() > TOKEN_BYTES_MAX {
            return None;
        }

        let (signed, signature) = token.rsplit_once('.')?;
        let (header, payload) = signed.split_once('.')?;
        if payload.contains('.') {
            return None;
        }

        let decode = |part: &str| URL_SAFE_NO_PAD.decode(part).ok();
        let header: Header = serde_json::from_slice(&decode(header)?).ok()?;
        if header.crit.is_some() {
            return None;
        }

        Some(Jwt {
            signed,
            header,
            payload: decode(payload)?,
            signature: decode(signature)?,
        })
    }

    pub fn algorithm(&self) -> &str {
        &self.header.alg
    }

    /// Returns the `kid` header.
    pub fn key_id(&self) -> Option<&str> {
        self.header.kid.as_deref().filter(|k| !k.is_empty())
    }

    /// Returns the unverified `iss` claim. Use it only to choose a verifier.
    pub fn unverified_issuer(&self) -> Option<String> {
        #[derive(Deserialize)]
        struct Issuer {
            iss: String,
        }
        serde_json::from_slice::<Issuer>(&self.payload).ok().map(|i| i.iss)
    }

    /// Verifies the signature with `key` and returns the payload.
    pub fn verify(&self, key: &PublicKey) -> Result<&[u8], VerifyError> {
        key.verify(&self.header.alg, self.signed.as_bytes(), &self.signature)?;
        Ok(&self.payload)
    }

    /// Whether a key is a candidate for verification: its ID equals `kid`, or the token has no `kid`.
    pub fn matches_key_id(&self, key_id: &str) -> bool {
        self.key_id().is_none_or(|kid| kid == key_id)
    }
}

/// Deserializes a NumericDate, which may have a fraction, into Unix seconds.
pub fn numeric_date<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<i64>, D::Error> {
    let value = Option::<f64>::deserialize(deserializer)?;
    match value {
        // Larger floats cannot represent whole seconds.
        Some(v) if v.is_finite() && v.abs() < 9.0e15 => Ok(Some(v as i64)),
        Some(_) => Err(serde::de::Error::custom("not a date")),
        None => Ok(None),
    }
}

/// Deserializes `aud`, which is a string or a list of strings.
pub fn one_or_many<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum OneOrMany {
        One(String),
        Many(Vec<String>),
        None(()),
    }

    Ok(match OneOrMany::deserialize(deserializer)? {
        OneOrMany::One(one) => vec![one],
        OneOrMany::Many(many) => many,
        OneOrMany::None(()) => Vec::new(),
    })
}

/// The allowed clock skew, in seconds.
pub const LEEWAY_SECONDS: i64 = 60;

/// The reason why a token is not valid at this time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeError {
    Expired,
    NotValidYet,
    IssuedInTheFuture,
}

/// Checks that a token is valid at `now`. Absent claims are not checked.
pub fn check_times(
    now: i64,
    expires: Option<i64>,
    not_before: Option<i64>,
    issued: Option<i64>,
) -> Result<(), TimeError> {
    if not_before.is_some_and(|at| now.saturating_add(LEEWAY_SECONDS) < at) {
        return Err(TimeError::NotValidYet);
    }
    if expires.is_some_and(|at| has_passed(at, now.saturating_sub(LEEWAY_SECONDS))) {
        return Err(TimeError::Expired);
    }
    if issued.is_some_and(|at| now.saturating_add(LEEWAY_SECONDS) < at) {
        return Err(TimeError::IssuedInTheFuture);
    }
    Ok(())
}

/// Whether the Unix time `at` is in the past. `now` is rounded down to a second, whose start has thus passed.
pub fn has_passed(at: i64, now: i64) -> bool {
    at <= now
}

/// Encodes bytes as unpadded base64url.
pub fn base64url(bytes: &[u8]) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}
