//! The audit ID: the client's `Audit-Id` header, or a generated one. It appears in the response and in logs.

use http::{HeaderMap, HeaderName, HeaderValue};

pub static AUDIT_ID: HeaderName = HeaderName::from_static("audit-id");

/// Longer IDs are truncated, as in kube-apiserver.
const AUDIT_ID_BYTES_MAX: usize = 64;

/// Returns the audit ID of a request.
pub fn audit_id(headers: &HeaderMap) -> HeaderValue {
    if let Some(given) = headers.get(&AUDIT_ID).filter(|v| !v.is_empty()) {
        let bytes = given.as_bytes();
        if let Ok(value) = HeaderValue::from_bytes(&bytes[..bytes.len().min(AUDIT_ID_BYTES_MAX)]) {
            return value;
        }
    }

    // The thread-local generator avoids a system call per request.
    let id = uuid::Builder::from_random_bytes(rand::random()).into_uuid();
    let mut text = [0; uuid::fmt::Hyphenated::LENGTH];
    let text: &str = id.as_hyphenated().encode_lower(&mut text);
    HeaderValue::from_bytes(text.as_bytes()).unwrap_or_else(|_| HeaderValue::from_static(""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_kept_truncated_or_generated() {
        let mut headers = HeaderMap::new();
        assert_eq!(audit_id(&headers).len(), 36);
        headers.insert(&AUDIT_ID, HeaderValue::from_static("mine"));
        assert_eq!(audit_id(&headers), "mine");
        headers.insert(&AUDIT_ID, HeaderValue::from_bytes(&[b'x'; 100]).unwrap());
        assert_eq!(audit_id(&headers).len(), 64);
    }
}
