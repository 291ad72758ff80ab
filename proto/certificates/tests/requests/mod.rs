//! Tests the signatures of certificate signing requests. The fixtures were generated with `openssl req`.

use kuorum_certificates::{RequestError, verify_request};
use rustls_pki_types::CertificateSigningRequestDer;
use rustls_pki_types::pem::PemObject;

/// Returns each request with the comment above it, which names its key and algorithm.
fn requests(file: &str) -> Vec<(&str, Vec<u8>)> {
    let entries = file.split("# ").skip(1).map(|entry| entry.split_once('\n').unwrap());
    let decode = |pem: &str| CertificateSigningRequestDer::from_pem_slice(pem.as_bytes()).unwrap().to_vec();
    entries.map(|(name, pem)| (name, decode(pem))).collect()
}

#[test]
fn signatures_are_verified() {
    let all = requests(include_str!("supported.pem"));
    assert_eq!(all.len(), 12);

    for (name, mut der) in all {
        assert_eq!(verify_request(&der), Ok(()), "{name}");
        *der.last_mut().unwrap() ^= 1;
        let expected = match name.split(' ').next() {
            Some("RSA") => RequestError::Rsa,
            Some("Ed25519") => RequestError::Ed25519,
            _ => RequestError::Ecdsa,
        };
        assert_eq!(verify_request(&der), Err(expected), "{name}");
    }
}

#[test]
fn a_signature_that_cannot_be_verified_is_rejected() {
    let all = requests(include_str!("unsupported.pem"));
    assert_eq!(all.len(), 7);
    for (name, der) in all {
        let (_, expected) = name.split_once(": ").unwrap();
        let error = verify_request(&der).unwrap_err().to_string();
        assert!(error.ends_with(expected), "{name}: {error}");
    }
}

#[test]
fn a_truncated_or_extended_request_is_malformed() {
    let (_, der) = requests(include_str!("supported.pem")).swap_remove(0);
    for length in 0..der.len() {
        assert_eq!(verify_request(&der[..length]), Err(RequestError::Malformed), "{length}");
    }
    assert_eq!(verify_request(&[der, vec![0]].concat()), Err(RequestError::Malformed));
}
