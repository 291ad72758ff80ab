//! Fuzzes JWT and key parsing. Only signed claims may verify, and a key must survive a JWK round trip.
#![no_main]

use std::sync::LazyLock;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use kuorum_auth::jwt::{self, Jwt, PublicKey, SigningKey};
use kuorum_certificates::pem;
use kuorum_fuzz::{KEYS, add_generated_seeds};
use kuorum_schema::{Value, json};
use libfuzzer_sys::fuzz_target;

/// Separates the parts of a token before Base64 encoding, so that mutations reach the JSON.
const SEPARATOR: u8 = 0;

static SIGNERS: LazyLock<[SigningKey; 4]> =
    LazyLock::new(|| KEYS.map(|key| SigningKey::from_pem(key.as_bytes()).expect("the test keys are valid")));

fuzz_target!(init: seeds(), |input| run(input));

fn claims() -> Value {
    json!({"iss": "https://issuer.example", "sub": "alice", "aud": ["a", "b"], "exp": 1_900_000_000.5})
}

fn seeds() {
    let of_key = |(signer, key): (&SigningKey, &str)| {
        let token = signer.sign(&claims()).expect("the test keys can sign");
        let parts: Vec<_> = token.split('.').flat_map(|part| URL_SAFE_NO_PAD.decode(part)).collect();
        let (_, der) = pem::sections(key.as_bytes()).next().expect("the test keys are PEM");
        [parts.join(&SEPARATOR), token.into(), signer.public().jwk().to_string().into(), der, key.into()]
    };
    add_generated_seeds("jwt", SIGNERS.iter().zip(KEYS).flat_map(of_key));
}

fn run(input: &[u8]) {
    let parts: Vec<String> = input.splitn(3, |byte| *byte == SEPARATOR).map(jwt::base64url).collect();
    check_token(&parts.join("."));
    check_token(&String::from_utf8_lossy(input));

    let mut keys = jwt::keys_in_pem(input).unwrap_or_default();
    for label in ["PRIVATE KEY", "EC PRIVATE KEY", "RSA PRIVATE KEY", "PUBLIC KEY", "RSA PUBLIC KEY"] {
        let text = format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", STANDARD.encode(input));
        keys.extend(jwt::keys_in_pem(text.as_bytes()).unwrap_or_default());
    }

    if let Ok(json) = serde_json::from_slice::<Value>(input) {
        keys.extend(PublicKey::from_jwk(&json).ok().flatten());
        assert!(jwt::numeric_date(&json).is_err() || json.is_number() || json.is_null());
    }
    for key in keys {
        let again = PublicKey::from_jwk(&key.jwk()).expect("a printed JWK can be read");
        assert_eq!(again.map(|again| again.jwk()), Some(key.jwk()));
    }
}

fn check_token(text: &str) {
    let Some(token) = Jwt::parse(text) else { return };
    let issuer = token.unverified_issuer();
    for key in SIGNERS.iter().map(SigningKey::public) {
        if let Ok(payload) = token.verify(key) {
            assert_eq!(payload, claims().to_string().as_bytes(), "forged claims");
            assert_eq!((token.algorithm(), token.key_id()), (key.algorithm(), Some(key.id())), "forged header");
            assert_eq!(issuer.as_deref(), claims()["iss"].as_str());
        }
    }
}
