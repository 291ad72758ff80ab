//! Continue tokens for paginated lists, in kube-apiserver's encoding.

use base64::Engine;
use base64::alphabet::URL_SAFE;
use base64::engine::general_purpose::{GeneralPurpose, NO_PAD};
use kuorum_schema::bug::OrReportBug;
use kuorum_schema::codec;
use serde::{Deserialize, Serialize};

const VERSION: &str = "meta.k8s.io/v1";
/// Go's `RawURLEncoding`.
const BASE64: GeneralPurpose = GeneralPurpose::new(&URL_SAFE, NO_PAD.with_decode_allow_trailing_bits(true));

/// A decoded token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContinueToken {
    /// The revision of all pages. `None` reads each page at the latest revision, as in the token returned with a 410.
    pub revision: Option<u64>,
    /// The first key of the page, relative to the list's prefix.
    pub start: String,
}

#[derive(Serialize, Deserialize)]
struct EncodedToken {
    #[serde(default, rename = "v")]
    version: String,
    #[serde(default, rename = "rv")]
    revision: i64,
    #[serde(default, rename = "start")]
    start: String,
}

impl ContinueToken {
    /// Creates the token for the page after the key `last`, which is relative to the list's prefix.
    pub fn after(last: &str, revision: Option<u64>) -> Self {
        ContinueToken { revision, start: format!("{last}\0") }
    }

    pub fn encode(&self) -> String {
        let revision = self.revision.map_or(-1, |revision| i64::try_from(revision).unwrap_or(i64::MAX));
        let wire = EncodedToken {
            version: VERSION.to_owned(),
            revision,
            start: self.start.clone(),
        };
        BASE64.encode(serde_json::to_vec(&wire).or_report_bug())
    }

    /// Decodes a token. The error is the text that follows `invalid continue token: `. Upstream: `DecodeContinue`.
    pub fn decode(text: &str) -> Result<Self, String> {
        let invalid = |reason: &str| format!("continue key is not valid: {reason}");
        let json = BASE64
            .decode(text)
            .map_err(|_| invalid(&kuorum_schema::messages::illegal_base64(first_illegal(text))))?;
        let wire: EncodedToken = match serde_json::from_slice(&json) {
            Ok(wire) => wire,
            Err(error) => {
                let reason = codec::type_meta(&json)
                    .err()
                    .map_or_else(|| error.to_string(), |e| e.to_string());
                return Err(invalid(&reason));
            }
        };
        if wire.version != VERSION {
            return Err(invalid(&format!("server does not recognize this encoded version {}", wire.version)));
        }

        if wire.revision == 0 {
            return Err(invalid(&format!("incorrect encoded start resourceVersion (version {VERSION})")));
        }
        if wire.start.is_empty() {
            return Err(invalid(&format!("encoded start key empty (version {VERSION})")));
        }

        // Reject path traversal, which could escape the list's prefix.
        let path = wire.start.strip_prefix('/').unwrap_or(&wire.start);
        if !path.is_empty() && path.split('/').any(|part| part.is_empty() || part == "." || part == "..") {
            return Err(invalid(&wire.start));
        }

        Ok(ContinueToken {
            revision: u64::try_from(wire.revision).ok(),
            start: path.to_owned(),
        })
    }
}

/// Returns the position that Go's base64 decoder reports.
fn first_illegal(text: &str) -> usize {
    let legal = |b: u8| b.is_ascii_alphanumeric() || b == b'-' || b == b'_';
    text.bytes().position(|b| !legal(b)).unwrap_or(text.len().saturating_sub(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encoding_matches_kube_apiserver() {
        let token = ContinueToken::after("default/web-0", Some(42));
        let text = token.encode();
        let json = BASE64.decode(&text).unwrap();
        assert_eq!(String::from_utf8(json).unwrap(), r#"{"v":"meta.k8s.io/v1","rv":42,"start":"default/web-0\u0000"}"#);
        assert_eq!(ContinueToken::decode(&text), Ok(token));
        let latest = ContinueToken::after("a", None);
        assert_eq!(ContinueToken::decode(&latest.encode()), Ok(latest));
    }

    #[test]
    fn invalid_tokens_are_rejected() {
        let error_for = |json: &str| ContinueToken::decode(&BASE64.encode(json)).unwrap_err();
        let prefix = "continue key is not valid: ";
        assert_eq!(ContinueToken::decode("!!").unwrap_err(), format!("{prefix}illegal base64 data at input byte 0"));
        assert!(ContinueToken::decode("eyJ2I").unwrap_err().ends_with("at input byte 4"));
        assert!(
            ContinueToken::decode("ey")
                .unwrap_err()
                .ends_with("unexpected end of JSON input")
        );
        assert!(error_for(r#"{"v":"v2","rv":1,"start":"a"}"#).ends_with("does not recognize this encoded version v2"));
        assert!(
            error_for(r#"{"v":"meta.k8s.io/v1","rv":0,"start":"a"}"#)
                .contains("incorrect encoded start resourceVersion")
        );
        assert!(error_for(r#"{"v":"meta.k8s.io/v1","rv":1}"#).contains("encoded start key empty"));

        for start in ["../secrets", "a/../b", "a//b", "a/", "."] {
            let json = format!(r#"{{"v":"meta.k8s.io/v1","rv":1,"start":"{start}"}}"#);
            assert_eq!(error_for(&json), format!("{prefix}{start}"));
        }
    }
}
