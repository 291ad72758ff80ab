//! Checks that a TLS Secret's certificate and private key match, with the error messages of Go's `tls.X509KeyPair`.
//!
//! Only public parts are compared. A private key that does not embed its public part is assumed to match.

use kuorum_certificates::MlDsa;
use kuorum_certificates::pem::{self, Block};
use kuorum_schema::der::{self, INTEGER, OCTET_STRING, OID, SEQUENCE, bits, element};

/// Tags of the optional fields of a certificate (version) and of an EC key (curve, public point).
const CONTEXT_TAG_0: u8 = 0xa0;
const CONTEXT_TAG_1: u8 = 0xa1;

#[derive(Clone, Copy, PartialEq)]
enum Algorithm {
    Rsa,
    Elliptic,
    Ed25519,
    MlDsa(MlDsa),
}

/// A key's algorithm and, if the encoding includes it, its public part.
struct Key<'a> {
    algorithm: Algorithm,
    public: Option<&'a [u8]>,
}

/// Checks that the PEM private `key` matches the first certificate in `certificates`.
pub fn check(certificates: &str, key: &str) -> Result<(), String> {
    let certificate = first_certificate(certificates)?;
    let key = first_key(key)?;
    let public = public_key(&certificate.bytes)?;
    let private = private_key(&key.bytes).ok_or("tls: failed to parse private key")?;
    if public.algorithm != private.algorithm {
        return Err("tls: private key type does not match public key type".to_owned());
    }
    if private.public.is_some() && private.public != public.public {
        return Err("tls: private key does not match public key".to_owned());
    }
    Ok(())
}

fn first_certificate(text: &str) -> Result<Block, String> {
    let (mut matching, skipped): (Vec<Block>, Vec<Block>) =
        pem::blocks(text).into_iter().partition(|block| block.label == "CERTIFICATE");
    if !matching.is_empty() {
        return Ok(matching.swap_remove(0));
    }

    Err(match labels(&skipped).as_slice() {
        [] => "tls: failed to find any PEM data in certificate input".to_owned(),
        [only] if only.ends_with("PRIVATE KEY") => "tls: failed to find certificate PEM data in certificate input, but did find a private key; PEM inputs may have been switched".to_owned(),
        others => format!(
            "tls: failed to find \"CERTIFICATE\" PEM block in certificate input after skipping PEM blocks of the following types: [{}]",
            others.join(" ")
        ),
    })
}

fn first_key(text: &str) -> Result<Block, String> {
    let is_key = |block: &Block| block.label == "PRIVATE KEY" || block.label.ends_with(" PRIVATE KEY");
    let (mut matching, skipped): (Vec<Block>, Vec<Block>) = pem::blocks(text).into_iter().partition(is_key);
    if !matching.is_empty() {
        return Ok(matching.swap_remove(0));
    }

    Err(match labels(&skipped).as_slice() {
        [] => "tls: failed to find any PEM data in key input".to_owned(),
        ["CERTIFICATE"] => "tls: found a certificate rather than a key in the PEM for the private key".to_owned(),
        others => format!(
            "tls: failed to find PEM block with type ending in \"PRIVATE KEY\" in key input after skipping PEM blocks of the following types: [{}]",
            others.join(" ")
        ),
    })
}

fn labels(blocks: &[Block]) -> Vec<&str> {
    blocks.iter().map(|block| block.label.as_str()).collect()
}

fn algorithm(identifier: &[u8]) -> Option<Algorithm> {
    let (id, _) = element(identifier, OID)?;
    match id {
        der::OID_RSA => Some(Algorithm::Rsa),
        der::OID_EC => Some(Algorithm::Elliptic),
        der::OID_ED25519 => Some(Algorithm::Ed25519),
        other => MlDsa::from_oid(other).map(Algorithm::MlDsa),
    }
}

fn public_key(certificate: &[u8]) -> Result<Key<'_>, &'static str> {
    const MALFORMED: &str = "x509: malformed certificate";
    let (identifier, key) = public_key_info(certificate).ok_or(MALFORMED)?;
    let algorithm = algorithm(identifier).ok_or("tls: unknown public key algorithm")?;
    let public = match algorithm {
        Algorithm::Rsa => rsa_modulus(key).ok_or(MALFORMED)?,
        _ => key,
    };
    Ok(Key { algorithm, public: Some(public) })
}

/// Returns the algorithm identifier and the key of a certificate's `SubjectPublicKeyInfo`.
fn public_key_info(certificate: &[u8]) -> Option<(&[u8], &[u8])> {
    let (outer, _) = element(certificate, SEQUENCE)?;
    let (content, _) = element(outer, SEQUENCE)?;
    let mut rest = element(content, CONTEXT_TAG_0).map_or(content, |(_, rest)| rest);
    // Skip the serial number, signature algorithm, issuer, validity and subject.
    for tag in [INTEGER, SEQUENCE, SEQUENCE, SEQUENCE, SEQUENCE] {
        rest = element(rest, tag)?.1;
    }

    let (info, _) = element(rest, SEQUENCE)?;
    let (identifier, rest) = element(info, SEQUENCE)?;
    Some((identifier, bits(rest)?))
}

fn rsa_modulus(public_key: &[u8]) -> Option<&[u8]> {
    let (fields, _) = element(public_key, SEQUENCE)?;
    let (modulus, _exponent) = element(fields, INTEGER)?;
    Some(modulus)
}

fn private_key(der: &[u8]) -> Option<Key<'_>> {
    let (fields, _) = element(der, SEQUENCE)?;
    let (_version, rest) = element(fields, INTEGER)?;
    // PKCS #8 names the algorithm and wraps the key. PKCS #1 and SEC 1 keys are unwrapped.
    let Some((identifier, rest)) = element(rest, SEQUENCE) else {
        return bare_key(rest);
    };

    let (wrapped, _) = element(rest, OCTET_STRING)?;
    match algorithm(identifier)? {
        algorithm @ (Algorithm::Ed25519 | Algorithm::MlDsa(_)) => Some(Key { algorithm, public: None }),
        _ => bare_key(element(element(wrapped, SEQUENCE)?.0, INTEGER)?.1),
    }
}

/// Parses the fields after the version. An RSA key starts with its modulus, an EC key with its private scalar.
fn bare_key(fields: &[u8]) -> Option<Key<'_>> {
    if let Some((modulus, _)) = element(fields, INTEGER) {
        return Some(Key { algorithm: Algorithm::Rsa, public: Some(modulus) });
    }
    let (_secret, rest) = element(fields, OCTET_STRING)?;
    let rest = element(rest, CONTEXT_TAG_0).map_or(rest, |(_, rest)| rest);
    let public = element(rest, CONTEXT_TAG_1).and_then(|(point, _)| bits(point));
    Some(Key { algorithm: Algorithm::Elliptic, public })
}

#[cfg(test)]
mod tests {
    use base64::{Engine, engine::general_purpose::STANDARD};

    use super::*;

    fn der(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
        let content = parts.concat();
        let mut out = vec![tag, u8::try_from(content.len()).unwrap()];
        out.extend(content);
        out
    }

    fn pem(label: &str, der: &[u8]) -> String {
        format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", STANDARD.encode(der))
    }

    fn certificate(id: &[u8], key: &[u8]) -> String {
        let empty = der(SEQUENCE, &[]);
        let info = der(SEQUENCE, &[&der(SEQUENCE, &[&der(OID, &[id])]), &der(der::BIT_STRING, &[&[0], key])]);
        let content = der(SEQUENCE, &[&der(INTEGER, &[&[1]]), &empty, &empty, &empty, &empty, &info]);
        pem("CERTIFICATE", &der(SEQUENCE, &[&content, &empty, &der(der::BIT_STRING, &[&[0]])]))
    }

    fn rsa_certificate(modulus: u8) -> String {
        certificate(der::OID_RSA, &der(SEQUENCE, &[&der(INTEGER, &[&[modulus]]), &der(INTEGER, &[&[3]])]))
    }

    fn rsa_key(modulus: u8) -> Vec<u8> {
        der(SEQUENCE, &[&der(INTEGER, &[&[0]]), &der(INTEGER, &[&[modulus]]), &der(INTEGER, &[&[3]])])
    }

    fn elliptic_key(point: u8) -> Vec<u8> {
        let public = der(CONTEXT_TAG_1, &[&der(der::BIT_STRING, &[&[0, point]])]);
        der(SEQUENCE, &[&der(INTEGER, &[&[1]]), &der(OCTET_STRING, &[&[9]]), &public])
    }

    fn wrapped(id: &[u8], key: &[u8]) -> Vec<u8> {
        let identifier = der(SEQUENCE, &[&der(OID, &[id])]);
        der(SEQUENCE, &[&der(INTEGER, &[&[0]]), &identifier, &der(OCTET_STRING, &[key])])
    }

    #[test]
    fn key_pairs_are_checked_like_go() {
        let rsa = rsa_certificate(7);
        let elliptic = certificate(der::OID_EC, &[5]);
        for (certificate, key, msg) in [
            (rsa.clone(), pem("RSA PRIVATE KEY", &rsa_key(7)), ""),
            (rsa.clone(), pem("PRIVATE KEY", &wrapped(der::OID_RSA, &rsa_key(7))), ""),
            (rsa.clone(), pem("PRIVATE KEY", &rsa_key(8)), "tls: private key does not match public key"),
            (rsa.clone(), pem("PRIVATE KEY", &elliptic_key(5)), "tls: private key type does not match public key type"),
            (elliptic.clone(), pem("EC PRIVATE KEY", &elliptic_key(5)), ""),
            (
                elliptic,
                pem("PRIVATE KEY", &wrapped(der::OID_EC, &elliptic_key(6))),
                "tls: private key does not match public key",
            ),
            (certificate(der::OID_ED25519, &[5]), pem("PRIVATE KEY", &wrapped(der::OID_ED25519, &[4, 1, 9])), ""),
            (certificate(&[1], &[5]), pem("PRIVATE KEY", &rsa_key(7)), "tls: unknown public key algorithm"),
            (pem("CERTIFICATE", &[1]), pem("PRIVATE KEY", &rsa_key(7)), "x509: malformed certificate"),
            (rsa.clone(), pem("PRIVATE KEY", &[1]), "tls: failed to parse private key"),
            (String::new(), String::new(), "tls: failed to find any PEM data in certificate input"),
            (rsa.clone(), "junk".to_owned(), "tls: failed to find any PEM data in key input"),
            (rsa.clone(), rsa, "tls: found a certificate rather than a key in the PEM for the private key"),
        ] {
            assert_eq!(check(&certificate, &key).err().unwrap_or_default(), msg);
        }
    }

    #[test]
    fn skipped_pem_block_types_are_reported() {
        let a = pem("A", &[1]);
        let b = pem("B", &[1]);
        assert!(
            check(&format!("{a}{b}"), "")
                .unwrap_err()
                .ends_with("of the following types: [A B]")
        );
        assert!(
            check(&pem("PRIVATE KEY", &[1]), "")
                .unwrap_err()
                .ends_with("PEM inputs may have been switched")
        );
        assert!(
            check(&rsa_certificate(7), &a)
                .unwrap_err()
                .ends_with("of the following types: [A]")
        );
    }
}
