//! Certificate verification errors. The messages are Go's, so that operators can search for them.

use std::fmt;

use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// The reason why a certificate is not trusted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum VerificationError {
    #[error("x509: malformed certificate: {0}")]
    Malformed(String),
    #[error("x509: unhandled critical extension")]
    CriticalExtension,
    #[error("x509: certificate has expired or is not yet valid: current time {} is after {}", Rfc3339Time(*now), Rfc3339Time(*not_after))]
    Expired { now: i64, not_after: i64 },
    #[error("x509: certificate has expired or is not yet valid: current time {} is before {}", Rfc3339Time(*now), Rfc3339Time(*not_before))]
    NotYetValid { now: i64, not_before: i64 },
    /// The signer's certificate is not a CA certificate.
    #[error("x509: invalid signature: parent certificate cannot sign this kind of certificate")]
    NotACa,
    #[error("x509: cannot verify signature: insecure algorithm {0}")]
    InsecureAlgorithm(&'static str),
    #[error("x509: cannot verify signature: algorithm unimplemented")]
    UnknownAlgorithm,
    #[error("x509: cannot verify signature: the RSA key has {bits} bits, and this algorithm needs {min} to {max}")]
    RsaKeySize { bits: usize, min: usize, max: usize },
    #[error("x509: signature does not match the key of the signer")]
    BadSignature,
    #[error("x509: too many intermediates for path length constraint")]
    PathTooLong,
    #[error("x509: a root or intermediate certificate is not authorized to sign for this name: {0}")]
    NameConstraint(String),
    #[error("x509: certificate specifies an incompatible key usage")]
    IncompatibleUsage,
    #[error("x509: no valid chains built: the certificate policies are invalid")]
    InvalidPolicies,
    #[error("x509: {0}")]
    WrongName(String),
    #[error("x509: signature check attempts limit reached while verifying certificate chain")]
    TooManySignatures,
    #[error("x509: certificate signed by unknown authority{}", HintSuffix(hint))]
    UnknownAuthority {
        /// The error from the first candidate CA with a matching name, and that CA's subject.
        hint: Option<Box<(VerificationError, String)>>,
    },
}

/// Formats a Unix time as RFC 3339.
#[derive(Debug)]
pub struct Rfc3339Time(pub i64);

impl fmt::Display for Rfc3339Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match OffsetDateTime::from_unix_timestamp(self.0)
            .ok()
            .and_then(|at| at.format(&Rfc3339).ok())
        {
            Some(text) => f.write_str(&text),
            None => write!(f, "{} s since 1970", self.0),
        }
    }
}

struct HintSuffix<'a>(&'a Option<Box<(VerificationError, String)>>);

impl fmt::Display for HintSuffix<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(hint) = self.0 else { return Ok(()) };
        let (cause, ca) = hint.as_ref();
        let cause = cause.to_string();
        write!(f, " (possibly because of {cause:?} while trying to verify candidate authority certificate {ca:?})")
    }
}
