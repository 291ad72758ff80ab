//! Public keys: parsing from PEM and JWK, conversion to JWK, and signature verification.

use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::encoding::{AsDer, PublicKeyX509Der};
use aws_lc_rs::error::KeyRejected;
use aws_lc_rs::signature::{self as sig, ParsedPublicKey, RsaPublicKeyComponents, UnparsedPublicKey};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use kuorum_certificates::MlDsa;
use kuorum_certificates::pem::sections;
use kuorum_schema::der;
use kuorum_schema::{Value, json};
use rustls_pki_types::pem::SectionKind;
use x509_parser::error::X509Error;
use x509_parser::prelude::{FromDer, SubjectPublicKeyInfo, X509Certificate};

use super::sign::SigningKey;

/// An invalid or unsupported key.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    #[error("data does not contain any valid RSA, ECDSA or ML-DSA public keys")]
    None,
    #[error("{0}")]
    Unusable(String),
    #[error(transparent)]
    Der(#[from] x509_parser::nom::Err<X509Error>),
    #[error(transparent)]
    PublicKey(#[from] X509Error),
    #[error("JWK {name:?}: {source}")]
    Jwk { name: String, source: base64::DecodeError },
    #[error("{algorithm} private key: {source}")]
    PrivateKey { algorithm: &'static str, source: KeyRejected },
}

/// A signature verification failure. The messages are those of go-jose.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum VerifyError {
    #[error("go-jose/go-jose: error in cryptographic primitive")]
    Signature,
    #[error("go-jose/go-jose: unknown/unsupported algorithm")]
    Algorithm,
}

/// A public key with its id.
#[derive(Clone)]
pub struct PublicKey {
    id: String,
    material: Material,
}

#[derive(Clone)]
enum Material {
    /// Modulus and exponent, big-endian without leading zeros.
    Rsa {
        n: Vec<u8>,
        e: Vec<u8>,
    },
    /// An uncompressed point.
    Ec {
        curve: Curve,
        point: Vec<u8>,
    },
    MlDsa {
        set: MlDsa,
        key: Vec<u8>,
    },
}

impl Material {
    /// Encodes the key as a DER SubjectPublicKeyInfo.
    fn to_spki(&self) -> Option<PublicKeyX509Der<'static>> {
        match self {
            Material::Rsa { n, e } => RsaPublicKeyComponents { n, e }.as_der().ok(),
            Material::Ec { curve, point } => ParsedPublicKey::new(curve.verification(), point).ok()?.as_der().ok(),
            Material::MlDsa { set, key } => ParsedPublicKey::new(set.verification(), key).ok()?.as_der().ok(),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Curve {
    P256,
    P384,
    P521,
}

impl Curve {
    pub(super) fn from_oid(oid: &[u8]) -> Option<Self> {
        match oid {
            der::OID_P256 => Some(Curve::P256),
            der::OID_P384 => Some(Curve::P384),
            der::OID_P521 => Some(Curve::P521),
            _ => None,
        }
    }

    fn verification(self) -> &'static sig::EcdsaVerificationAlgorithm {
        match self {
            Curve::P256 => &sig::ECDSA_P256_SHA256_FIXED,
            Curve::P384 => &sig::ECDSA_P384_SHA384_FIXED,
            Curve::P521 => &sig::ECDSA_P521_SHA512_FIXED,
        }
    }

    pub(super) fn signing(self) -> &'static sig::EcdsaSigningAlgorithm {
        match self {
            Curve::P256 => &sig::ECDSA_P256_SHA256_FIXED_SIGNING,
            Curve::P384 => &sig::ECDSA_P384_SHA384_FIXED_SIGNING,
            Curve::P521 => &sig::ECDSA_P521_SHA512_FIXED_SIGNING,
        }
    }

    pub(super) fn algorithm(self) -> &'static str {
        match self {
            Curve::P256 => "ES256",
            Curve::P384 => "ES384",
            Curve::P521 => "ES512",
        }
    }

    fn name(self) -> &'static str {
        match self {
            Curve::P256 => "P-256",
            Curve::P384 => "P-384",
            Curve::P521 => "P-521",
        }
    }

    /// Returns the size of a coordinate in bytes.
    fn bytes(self) -> usize {
        match self {
            Curve::P256 => 32,
            Curve::P384 => 48,
            Curve::P521 => 66,
        }
    }
}

/// The supported RSA key sizes, in bits.
const RSA_BITS: std::ops::RangeInclusive<usize> = 2048..=8192;

impl PublicKey {
    pub(super) fn rsa(n: &[u8], e: &[u8]) -> Result<Self, KeyError> {
        let trim = |b: &[u8]| b.iter().copied().skip_while(|b| *b == 0).collect::<Vec<u8>>();
        let n = trim(n);
        let e = trim(e);
        let bits = n.first().map_or(0, |first| n.len() * 8 - first.leading_zeros() as usize);
        if !RSA_BITS.contains(&bits) {
            let low = RSA_BITS.start();
            let high = RSA_BITS.end();
            return Err(KeyError::Unusable(format!("RSA key has {bits} bits, {low} to {high} are needed")));
        }
        Self::with_id(Material::Rsa { n, e })
    }

    pub(super) fn ec(curve: Curve, point: &[u8]) -> Result<Self, KeyError> {
        if point.first() != Some(&4) || point.len() != 1 + 2 * curve.bytes() {
            return Err(KeyError::Unusable(format!("not an uncompressed point of {}", curve.name())));
        }
        Self::with_id(Material::Ec { curve, point: point.to_vec() })
    }

    pub(super) fn ml_dsa(set: MlDsa, key: &[u8]) -> Result<Self, KeyError> {
        Self::with_id(Material::MlDsa { set, key: key.to_vec() })
    }

    /// Derives the key ID as kube-apiserver does, from the SHA-256 of the key's DER. Upstream: `keyIDFromPublicKey`.
    fn with_id(material: Material) -> Result<Self, KeyError> {
        let info = material
            .to_spki()
            .ok_or_else(|| KeyError::Unusable("invalid public key".to_owned()))?;
        let id = super::base64url(digest(&SHA256, info.as_ref()).as_ref());
        Ok(PublicKey { id, material })
    }

    /// Converts a parsed SubjectPublicKeyInfo.
    fn from_spki(info: &SubjectPublicKeyInfo<'_>) -> Result<Self, KeyError> {
        use x509_parser::public_key::PublicKey as Parsed;
        let unusable = |reason: &str| KeyError::Unusable(reason.to_owned());
        match info.parsed()? {
            Parsed::RSA(rsa) => Self::rsa(rsa.modulus, rsa.exponent),
            Parsed::EC(point) => {
                let oid = info.algorithm.parameters.as_ref().and_then(|p| p.as_oid().ok());
                let curve = oid.and_then(|oid| Curve::from_oid(oid.as_bytes()));
                Self::ec(curve.ok_or_else(|| unusable("unknown curve, must be P-256, P-384 or P-521"))?, point.data())
            }
            _ if let Some(set) = MlDsa::from_oid(info.algorithm.algorithm.as_bytes()) => {
                Self::ml_dsa(set, &info.subject_public_key.data)
            }
            _ => Err(unusable("not an RSA, ECDSA or ML-DSA key")),
        }
    }

    /// Parses a DER SubjectPublicKeyInfo and assigns it the given ID.
    pub fn from_der(der: &[u8], id: &str) -> Result<Self, KeyError> {
        let (_, info) = SubjectPublicKeyInfo::from_der(der)?;
        Ok(PublicKey { id: id.to_owned(), ..Self::from_spki(&info)? })
    }

    /// Parses a JWK. Returns `Ok(None)` if it is not a signing key of a supported type.
    pub fn from_jwk(jwk: &Value) -> Result<Option<Self>, KeyError> {
        if jwk["use"].as_str().is_some_and(|u| u != "sig") {
            return Ok(None);
        }

        let part = |name: &str| {
            let text = jwk[name]
                .as_str()
                .ok_or_else(|| KeyError::Unusable(format!("JWK has no {name:?}")))?;
            let text = text.trim_end_matches('=');
            URL_SAFE_NO_PAD
                .decode(text)
                .map_err(|source| KeyError::Jwk { name: name.to_owned(), source })
        };

        let mut key = match jwk["kty"].as_str() {
            Some("RSA") => Self::rsa(&part("n")?, &part("e")?)?,
            Some("EC") => {
                let curve = match jwk["crv"].as_str() {
                    Some("P-256") => Curve::P256,
                    Some("P-384") => Curve::P384,
                    Some("P-521") => Curve::P521,
                    _ => return Ok(None),
                };

                let mut point = vec![4];
                for coordinate in [part("x")?, part("y")?] {
                    let missing = curve.bytes().saturating_sub(coordinate.len());
                    point.extend(std::iter::repeat_n(0, missing));
                    point.extend(coordinate);
                }
                Self::ec(curve, &point)?
            }
            Some("AKP") if let Some(set) = jwk["alg"].as_str().and_then(MlDsa::from_name) => {
                Self::ml_dsa(set, &part("pub")?)?
            }
            _ => return Ok(None),
        };

        if let Some(id) = jwk["kid"].as_str() {
            key.id = id.to_owned();
        }
        Ok(Some(key))
    }

    /// Converts the key to a JWK.
    pub fn jwk(&self) -> Value {
        let text = super::base64url;
        match &self.material {
            Material::Rsa { n, e } => {
                json!({"use": "sig", "kty": "RSA", "kid": self.id, "alg": "RS256", "n": text(n), "e": text(e)})
            }
            Material::Ec { curve, point } => {
                let (x, y) = point[1..].split_at(curve.bytes());
                json!({
                    "use": "sig", "kty": "EC", "kid": self.id, "crv": curve.name(), "alg": curve.algorithm(),
                    "x": text(x), "y": text(y),
                })
            }
            Material::MlDsa { set, key } => {
                json!({"use": "sig", "kty": "AKP", "kid": self.id, "alg": set.name(), "pub": text(key)})
            }
        }
    }

    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns the algorithm that kube-apiserver uses to sign with such a key.
    pub fn algorithm(&self) -> &'static str {
        match &self.material {
            Material::Rsa { .. } => "RS256",
            Material::Ec { curve, .. } => curve.algorithm(),
            Material::MlDsa { set, .. } => set.name(),
        }
    }

    pub(super) fn verify(&self, algorithm: &str, message: &[u8], signature: &[u8]) -> Result<(), VerifyError> {
        let result = match &self.material {
            Material::Rsa { n, e } => {
                let parameters = match algorithm {
                    "RS256" => &sig::RSA_PKCS1_2048_8192_SHA256,
                    "RS384" => &sig::RSA_PKCS1_2048_8192_SHA384,
                    "RS512" => &sig::RSA_PKCS1_2048_8192_SHA512,
                    "PS256" => &sig::RSA_PSS_2048_8192_SHA256,
                    "PS384" => &sig::RSA_PSS_2048_8192_SHA384,
                    "PS512" => &sig::RSA_PSS_2048_8192_SHA512,
                    _ => return Err(VerifyError::Algorithm),
                };
                RsaPublicKeyComponents { n, e }.verify(parameters, message, signature)
            }
            _ if self.algorithm() != algorithm => return Err(VerifyError::Algorithm),
            Material::MlDsa { set, key } => UnparsedPublicKey::new(set.verification(), key).verify(message, signature),
            Material::Ec { curve, point } => {
                UnparsedPublicKey::new(curve.verification(), point).verify(message, signature)
            }
        };
        result.map_err(|_| VerifyError::Signature)
    }
}

/// Returns every public key in a PEM file, from public keys, certificates and private keys. A block that is unusable is
/// an error only if there is no other key. Upstream: `ParsePublicKeysPEM`.
pub fn keys_in_pem(pem: &[u8]) -> Result<Vec<PublicKey>, KeyError> {
    let mut keys = Vec::new();
    let mut failure = KeyError::None;
    for (kind, der) in sections(pem) {
        match key_in_section(kind, &der) {
            Ok(key) => keys.extend(key),
            Err(error) => {
                tracing::warn!(%error, "skipping a key in a PEM file");
                failure = error;
            }
        }
    }
    if keys.is_empty() { Err(failure) } else { Ok(keys) }
}

/// Returns the keys of the `PUBLIC KEY` blocks in a file.
pub fn public_keys_in_pem(pem: &[u8]) -> Vec<PublicKey> {
    let public = sections(pem).filter(|(kind, _)| *kind == SectionKind::PublicKey);
    public
        .filter_map(|(kind, der)| key_in_section(kind, &der).ok().flatten())
        .collect()
}

fn key_in_section(kind: SectionKind, der: &[u8]) -> Result<Option<PublicKey>, KeyError> {
    Ok(Some(match kind {
        SectionKind::PublicKey => PublicKey::from_spki(&SubjectPublicKeyInfo::from_der(der)?.1)?,
        SectionKind::Certificate => PublicKey::from_spki(X509Certificate::from_der(der)?.1.public_key())?,
        SectionKind::RsaPrivateKey | SectionKind::EcPrivateKey | SectionKind::PrivateKey => {
            SigningKey::from_der(kind, der)?.public().clone()
        }
        _ => return Ok(None),
    }))
}
