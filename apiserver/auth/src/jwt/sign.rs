//! Private keys: parsing from PEM, and token signing.

use aws_lc_rs::error::KeyRejected;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{self as sig, EcdsaKeyPair, KeyPair, PqdsaKeyPair, RsaKeyPair};
use kuorum_certificates::MlDsa;
use kuorum_certificates::pem::sections;
use kuorum_schema::{Value, der, json};
use rustls_pki_types::pem::SectionKind;

use super::key::{Curve, KeyError, PublicKey};

/// The tag of the `parameters [0]` field of an EC private key.
const CONTEXT_0: u8 = 0xa0;

/// A private key with its public half.
pub struct SigningKey {
    public: PublicKey,
    material: Material,
}

enum Material {
    Rsa(Box<RsaKeyPair>),
    Ec(Box<EcdsaKeyPair>),
    MlDsa(Box<PqdsaKeyPair>),
}

impl SigningKey {
    /// Parses the first private key in a PEM file: RSA (2048 to 8192 bits), ECDSA (P-256, P-384, P-521) or ML-DSA,
    /// in PKCS#8, PKCS#1 or SEC 1 format.
    pub fn from_pem(pem: &[u8]) -> Result<Self, KeyError> {
        for (kind, der) in sections(pem) {
            if matches!(kind, SectionKind::RsaPrivateKey | SectionKind::EcPrivateKey | SectionKind::PrivateKey) {
                return Self::from_der(kind, &der);
            }
        }
        Err(KeyError::Unusable("data does not contain a valid RSA, ECDSA or ML-DSA private key".to_owned()))
    }

    pub(super) fn from_der(kind: SectionKind, bytes: &[u8]) -> Result<Self, KeyError> {
        match kind {
            SectionKind::RsaPrivateKey => Self::rsa(RsaKeyPair::from_der(bytes)),
            SectionKind::EcPrivateKey => Self::ec(sec1_parameters(bytes).unwrap_or_default(), bytes),
            SectionKind::PrivateKey => match pkcs8_algorithm(bytes) {
                Some((der::OID_RSA, _)) => Self::rsa(RsaKeyPair::from_pkcs8(bytes)),
                Some((der::OID_EC, parameters)) => Self::ec(parameters, bytes),
                Some((oid, _)) if let Some(set) = MlDsa::from_oid(oid) => Self::ml_dsa(set, bytes),
                Some(_) => Err(KeyError::Unusable("not an RSA, ECDSA or ML-DSA key".to_owned())),
                None => Err(KeyError::Unusable("malformed PKCS#8 private key".to_owned())),
            },
            _ => Err(KeyError::Unusable("not a private key".to_owned())),
        }
    }

    fn rsa(pair: Result<RsaKeyPair, KeyRejected>) -> Result<Self, KeyError> {
        let pair = pair.map_err(|source| KeyError::PrivateKey { algorithm: "RSA", source })?;
        let public = sig::RsaPublicKeyComponents::<Vec<u8>>::from(pair.public_key());
        Ok(SigningKey {
            public: PublicKey::rsa(&public.n, &public.e)?,
            material: Material::Rsa(Box::new(pair)),
        })
    }

    /// Parses a PKCS#8 or SEC 1 key. As in Go, its `parameters` must name a curve instead of describing one.
    fn ec(parameters: &[u8], bytes: &[u8]) -> Result<Self, KeyError> {
        let curve = der::element(parameters, der::OID)
            .and_then(|(oid, _)| Curve::from_oid(oid))
            .ok_or_else(|| {
                KeyError::Unusable("unknown curve of an EC private key, must be P-256, P-384 or P-521".to_owned())
            })?;
        let pair = EcdsaKeyPair::from_private_key_der(curve.signing(), bytes)
            .map_err(|source| KeyError::PrivateKey { algorithm: "EC", source })?;
        let public = PublicKey::ec(curve, pair.public_key().as_ref())?;
        Ok(SigningKey { public, material: Material::Ec(Box::new(pair)) })
    }

    fn ml_dsa(set: MlDsa, bytes: &[u8]) -> Result<Self, KeyError> {
        let pair = PqdsaKeyPair::from_pkcs8(set.signing(), bytes)
            .map_err(|source| KeyError::PrivateKey { algorithm: "ML-DSA", source })?;
        let public = PublicKey::ml_dsa(set, pair.public_key().as_ref())?;
        Ok(SigningKey { public, material: Material::MlDsa(Box::new(pair)) })
    }

    pub fn public(&self) -> &PublicKey {
        &self.public
    }

    /// Signs `claims` into a compact token. Returns `None` if the random number generator fails.
    pub fn sign(&self, claims: &Value) -> Option<String> {
        let header = json!({"alg": self.public.algorithm(), "kid": self.public.id()});
        let text = |v: &Value| super::base64url(v.to_string().as_bytes());
        let mut token = format!("{}.{}", text(&header), text(claims));
        let signature = match &self.material {
            Material::Rsa(pair) => {
                let mut out = vec![0; pair.public_modulus_len()];
                pair.sign(&sig::RSA_PKCS1_SHA256, &SystemRandom::new(), token.as_bytes(), &mut out)
                    .ok()?;
                out
            }
            Material::Ec(pair) => pair.sign(&SystemRandom::new(), token.as_bytes()).ok()?.as_ref().to_vec(),
            Material::MlDsa(pair) => {
                let mut out = vec![0; pair.algorithm().signature_len()];
                pair.sign(token.as_bytes(), &mut out).ok()?;
                out
            }
        };

        token.push('.');
        token.push_str(&super::base64url(&signature));
        Some(token)
    }
}

/// Returns the object identifier of a PKCS#8 key's algorithm, and its encoded parameters.
fn pkcs8_algorithm(key: &[u8]) -> Option<(&[u8], &[u8])> {
    let (fields, _) = der::element(key, der::SEQUENCE)?;
    let (_version, fields) = der::element(fields, der::INTEGER)?;
    der::element(der::element(fields, der::SEQUENCE)?.0, der::OID)
}

/// Returns the encoded parameters of a SEC 1 key.
fn sec1_parameters(key: &[u8]) -> Option<&[u8]> {
    let (fields, _) = der::element(key, der::SEQUENCE)?;
    let (_version, fields) = der::element(fields, der::INTEGER)?;
    let (_secret, fields) = der::element(fields, der::OCTET_STRING)?;
    Some(der::element(fields, CONTEXT_0)?.0)
}
