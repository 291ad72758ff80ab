//! Tests of JWT keys, signing and verification.

use super::*;
use kuorum_schema::{Value, json};

/// Test-only keys of each type, generated with `openssl genpkey` and `openssl ecparam`.
const RSA: &str = include_str!("testdata/rsa.pem");
const RSA_PKCS1: &str = include_str!("testdata/rsa-pkcs1.pem");
const RSA_PUBLIC: &str = include_str!("testdata/rsa.pub");
const P256: &str = include_str!("testdata/p256.pem");
const P256_SEC1: &str = include_str!("testdata/p256-sec1.pem");
const P256_PUBLIC: &str = include_str!("testdata/p256.pub");
const P384: &str = include_str!("testdata/p384.pem");
const P384_PUBLIC: &str = include_str!("testdata/p384.pub");
const P521: &str = include_str!("testdata/p521.pem");
const P521_PUBLIC: &str = include_str!("testdata/p521.pub");

fn key(pem: &str) -> SigningKey {
    SigningKey::from_pem(pem.as_bytes()).unwrap()
}

fn public(pem: &str) -> PublicKey {
    keys_in_pem(pem.as_bytes()).unwrap().remove(0)
}

/// Builds a token with an arbitrary header and signature.
fn token(header: &Value, claims: &Value, signature: &[u8]) -> String {
    let text = |v: &Value| base64url(v.to_string().as_bytes());
    format!("{}.{}.{}", text(header), text(claims), base64url(signature))
}

#[test]
fn signatures_verify_with_every_form_of_the_key() {
    let ml_dsa = rcgen::KeyPair::generate_for(&rcgen::PKCS_ML_DSA_65).unwrap();
    let (ml_dsa, ml_dsa_public) = (&*ml_dsa.serialize_pem(), &*ml_dsa.public_key_pem());
    for (private, other_form, public_pem, algorithm) in [
        (ml_dsa, ml_dsa, ml_dsa_public, "ML-DSA-65"),
        (RSA, RSA_PKCS1, RSA_PUBLIC, "RS256"),
        (P256, P256_SEC1, P256_PUBLIC, "ES256"),
        (P384, P384, P384_PUBLIC, "ES384"),
        (P521, P521, P521_PUBLIC, "ES512"),
    ] {
        let signing = key(private);
        assert_eq!(signing.public().algorithm(), algorithm);
        assert_eq!(signing.public().id(), key(other_form).public().id(), "{algorithm}");

        let text = signing.sign(&json!({"sub": "x"})).unwrap();
        let jwt = Jwt::parse(&text).unwrap();
        assert_eq!(jwt.algorithm(), algorithm);
        assert_eq!(jwt.key_id(), Some(signing.public().id()));
        let from_jwk = PublicKey::from_jwk(&signing.public().jwk()).unwrap().unwrap();
        assert_eq!(from_jwk.id(), signing.public().id());

        for verifier in [&public(public_pem), &public(private), &from_jwk] {
            assert_eq!(verifier.id(), signing.public().id(), "{algorithm}");
            assert_eq!(jwt.verify(verifier), Ok(&br#"{"sub":"x"}"#[..]), "{algorithm}");
        }

        // A modified payload does not verify.
        let (signed, signature) = text.rsplit_once('.').unwrap();
        let (header, _) = signed.split_once('.').unwrap();
        let forged = format!("{header}.{}.{signature}", base64url(br#"{"sub":"root"}"#));
        let forged = Jwt::parse(&forged).unwrap();
        assert_eq!(forged.verify(signing.public()), Err(VerifyError::Signature), "{algorithm}");
    }
}

#[test]
fn the_key_id_matches_kube_apiserver() {
    // The expected ID is base64url(sha256(DER)); compare `openssl pkey -pubin -outform DER | sha256sum`.
    let der = <rustls_pki_types::SubjectPublicKeyInfoDer<'_> as rustls_pki_types::pem::PemObject>::from_pem_slice(
        RSA_PUBLIC.as_bytes(),
    )
    .unwrap();
    let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, &der);
    assert_eq!(public(RSA_PUBLIC).id(), base64url(digest.as_ref()));
}

#[test]
fn only_the_keys_algorithms_are_accepted() {
    let claims = json!({"sub": "system:admin"});
    let rsa = public(RSA_PUBLIC);
    let p256 = public(P256_PUBLIC);

    // Algorithm confusion: an HMAC keyed with the public key, which anyone can compute.
    let secret = aws_lc_rs::hmac::Key::new(aws_lc_rs::hmac::HMAC_SHA256, RSA_PUBLIC.as_bytes());
    let header = json!({"alg": "HS256", "kid": rsa.id()});
    let unsigned = token(&header, &claims, b"");
    let signed = unsigned.trim_end_matches('.');
    let tag = aws_lc_rs::hmac::sign(&secret, signed.as_bytes());
    let confused = token(&header, &claims, tag.as_ref());
    assert_eq!(Jwt::parse(&confused).unwrap().verify(&rsa), Err(VerifyError::Algorithm));

    for algorithm in ["none", "None", "", "HS256", "HS512", "ES256", "EdDSA"] {
        let text = token(&json!({"alg": algorithm}), &claims, b"");
        assert_eq!(Jwt::parse(&text).unwrap().verify(&rsa), Err(VerifyError::Algorithm), "{algorithm}");
    }
    for algorithm in ["none", "RS256", "ES384", "HS256"] {
        let text = token(&json!({"alg": algorithm}), &claims, &[0; 64]);
        assert_eq!(Jwt::parse(&text).unwrap().verify(&p256), Err(VerifyError::Algorithm), "{algorithm}");
    }

    // All-zero signatures of valid and invalid lengths.
    for length in [0, 1, 63, 64, 65, 1000] {
        let text = token(&json!({"alg": "ES256"}), &claims, &vec![0; length]);
        assert_eq!(Jwt::parse(&text).unwrap().verify(&p256), Err(VerifyError::Signature), "{length}");
    }
}

#[test]
fn malformed_tokens_are_not_parsed() {
    let good = token(&json!({"alg": "ES256"}), &json!({}), b"x");
    assert!(Jwt::parse(&good).is_some());
    let critical = token(&json!({"alg": "ES256", "crit": ["exp"]}), &json!({}), b"x");
    let large = token(&json!({"alg": "ES256"}), &json!({"x": "y".repeat(TOKEN_BYTES_MAX)}), b"x");
    for bad in ["", ".", "..", "a.b.c", "a.b", &format!("{good}.x"), &good.replace('.', "=."), &critical, &large] {
        assert!(Jwt::parse(bad).is_none(), "{}", &bad[..bad.len().min(80)]);
    }
}

#[test]
fn times_have_a_minute_of_leeway() {
    let now = 1_000_000;
    for (expires, not_before, issued, expected) in [
        (None, None, None, Ok(())),
        (Some(now - 59), Some(now + 59), Some(now + 59), Ok(())),
        (Some(now - 60), None, None, Err(TimeError::Expired)),
        (None, Some(now + 61), None, Err(TimeError::NotValidYet)),
        (None, None, Some(now + 61), Err(TimeError::IssuedInTheFuture)),
        (Some(i64::MAX), Some(i64::MIN), Some(i64::MIN), Ok(())),
        (Some(i64::MIN), None, None, Err(TimeError::Expired)),
    ] {
        assert_eq!(check_times(now, expires, not_before, issued), expected);
    }
}

#[test]
fn concatenated_pem_blocks_are_both_parsed() {
    let file = format!("{}{P256}", RSA_PUBLIC.trim_end());
    assert_eq!(keys_in_pem(file.as_bytes()).unwrap().len(), 2);
}

#[test]
fn damaged_keys_beside_a_good_one_are_skipped() {
    let file = [P256.replace("MIG", "!"), P256.replace("MIG", "MIH"), RSA_PUBLIC.to_owned()].concat();
    assert_eq!(keys_in_pem(file.as_bytes()).unwrap().len(), 1);
}

#[test]
fn invalid_and_unsupported_keys_are_reported() {
    assert!(matches!(keys_in_pem(b"hello"), Err(KeyError::None)));
    let error = SigningKey::from_pem(RSA_PUBLIC.as_bytes()).map(drop).unwrap_err().to_string();
    assert!(error.contains("does not contain a valid RSA, ECDSA or ML-DSA private key"), "{error}");
    let truncated = P256.replace("MIG", "MIH");
    let error = SigningKey::from_pem(truncated.as_bytes()).map(drop).unwrap_err().to_string();
    assert!(error.contains("malformed PKCS#8"), "{error}");
    let error = PublicKey::from_jwk(&json!({"kty": "RSA", "n": "AQAB", "e": "AQAB"}))
        .map(drop)
        .unwrap_err()
        .to_string();
    assert!(error.contains("RSA key has 17 bits"), "a tiny modulus: {error}");
    assert!(PublicKey::from_jwk(&json!({"kty": "oct", "k": "c2VjcmV0"})).unwrap().is_none());
    assert!(PublicKey::from_jwk(&json!({"kty": "RSA", "use": "enc"})).unwrap().is_none());
}
