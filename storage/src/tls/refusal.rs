//! Why a member refuses a certificate, in the words of its log and of `kuorum check`.

use kuorum_certificates::VerificationError;
use rustls::CertificateError;

/// `name` is the certificate's common name.
#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    #[error(transparent)]
    Chain(#[from] VerificationError),
    #[error("certificate cannot be parsed")]
    Malformed,
    #[error("certificate {name:?} is marked as a CA, whatever its role: reissue it with basicConstraints=CA:FALSE")]
    IsCa { name: String },
    #[error(
        "certificate {name:?} has a CA with name constraints that cannot be enforced, such as directory names: reissue \
         it from a CA without them"
    )]
    ConstrainedCa { name: String },
    #[error("certificate {name:?} {reason}")]
    NotAllowed { name: String, reason: &'static str },
    #[error("certificate {name:?} is revoked")]
    Revoked { name: String },
}

impl From<Refusal> for rustls::Error {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Chain(error) => error.into(),
            Refusal::Malformed => CertificateError::BadEncoding.into(),
            other => rustls::Error::General(other.to_string()),
        }
    }
}
