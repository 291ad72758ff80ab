//! Converts ECDSA private keys from PKCS #8 to SEC 1, the encoding that kubeadm and client-go write.

use aws_lc_rs::encoding::{AsDer, EcPrivateKeyRfc5915Der};
use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_ASN1_SIGNING, ECDSA_P384_SHA384_ASN1_SIGNING, ECDSA_P521_SHA512_ASN1_SIGNING, EcdsaKeyPair,
};
use rustls_pki_types::PrivateKeyDer;

use crate::pem;

/// Returns a `PRIVATE KEY` block as an `EC PRIVATE KEY` block, or `None` if it is not an ECDSA key in PKCS #8.
pub fn to_sec1(key_pem: &str) -> Option<String> {
    let PrivateKeyDer::Pkcs8(pkcs8) = pem::private_key(key_pem.as_bytes())? else {
        return None;
    };

    let curves = [&ECDSA_P256_SHA256_ASN1_SIGNING, &ECDSA_P384_SHA384_ASN1_SIGNING, &ECDSA_P521_SHA512_ASN1_SIGNING];
    let pair = curves
        .into_iter()
        .find_map(|curve| EcdsaKeyPair::from_pkcs8(curve, pkcs8.secret_pkcs8_der()).ok())?;

    let sec1: EcPrivateKeyRfc5915Der<'_> = pair.private_key().as_der().ok()?;
    Some(pem::encode("EC PRIVATE KEY", sec1.as_ref()))
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};

    use super::*;

    #[test]
    fn the_converted_key_is_the_same_and_names_its_curve() {
        let curves = [
            (&ECDSA_P256_SHA256_ASN1_SIGNING, b"\x2a\x86\x48\xce\x3d\x03\x01\x07".as_slice()),
            (&ECDSA_P384_SHA384_ASN1_SIGNING, b"\x2b\x81\x04\x00\x22"),
            (&ECDSA_P521_SHA512_ASN1_SIGNING, b"\x2b\x81\x04\x00\x23"),
        ];

        for (curve, oid) in curves {
            let original = EcdsaKeyPair::generate(curve).unwrap();
            let converted = to_sec1(&pem::encode("PRIVATE KEY", original.to_pkcs8v1().unwrap().as_ref())).unwrap();

            let block = pem::blocks(&converted).remove(0);
            assert_eq!(block.label, "EC PRIVATE KEY");
            assert!(block.bytes.windows(oid.len()).any(|bytes| bytes == oid), "Go needs the curve's name");

            let parsed = EcdsaKeyPair::from_private_key_der(curve, &block.bytes).unwrap();
            assert_eq!(parsed.public_key().as_ref(), original.public_key().as_ref());
            assert_eq!(to_sec1(&converted), None);
        }
    }

    #[test]
    fn other_keys_are_not_converted() {
        let ed25519 = Ed25519KeyPair::generate().unwrap().to_pkcs8v1().unwrap();
        assert_eq!(to_sec1(&pem::encode("PRIVATE KEY", ed25519.as_ref())), None);
        assert_eq!(to_sec1("no key"), None);
    }
}
