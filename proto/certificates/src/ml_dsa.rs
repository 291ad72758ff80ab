//! The parameter sets of ML-DSA (FIPS 204), the post-quantum signature algorithm.

use aws_lc_rs::signature::{self as sig, PqdsaSigningAlgorithm, PqdsaVerificationAlgorithm};

/// The prefix of their object identifiers, which name a key and a signature algorithm alike.
const OID: &[u8] = &[0x60, 0x86, 0x48, 0x01, 0x65, 0x03, 0x04, 0x03];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MlDsa {
    Set44,
    Set65,
    Set87,
}

impl MlDsa {
    /// Takes the content of a DER object identifier.
    pub fn from_oid(oid: &[u8]) -> Option<Self> {
        Some(match oid.strip_prefix(OID)? {
            [17] => MlDsa::Set44,
            [18] => MlDsa::Set65,
            [19] => MlDsa::Set87,
            _ => return None,
        })
    }

    pub fn from_name(name: &str) -> Option<Self> {
        [MlDsa::Set44, MlDsa::Set65, MlDsa::Set87]
            .into_iter()
            .find(|set| set.name() == name)
    }

    /// The standard's name, which is also the `alg` of a token.
    pub fn name(self) -> &'static str {
        match self {
            MlDsa::Set44 => "ML-DSA-44",
            MlDsa::Set65 => "ML-DSA-65",
            MlDsa::Set87 => "ML-DSA-87",
        }
    }

    pub fn signing(self) -> &'static PqdsaSigningAlgorithm {
        match self {
            MlDsa::Set44 => &sig::ML_DSA_44_SIGNING,
            MlDsa::Set65 => &sig::ML_DSA_65_SIGNING,
            MlDsa::Set87 => &sig::ML_DSA_87_SIGNING,
        }
    }

    pub fn verification(self) -> &'static PqdsaVerificationAlgorithm {
        match self {
            MlDsa::Set44 => &sig::ML_DSA_44,
            MlDsa::Set65 => &sig::ML_DSA_65,
            MlDsa::Set87 => &sig::ML_DSA_87,
        }
    }
}
