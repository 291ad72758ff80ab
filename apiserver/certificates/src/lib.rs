//! Trust in X.509 certificates, as Go's `crypto/x509` decides it: what kube-apiserver takes, people have.
//!
//! [`Roots::verify`] finds the way from a certificate to an authority; [`tls`] hands it to rustls. It takes what the usual
//! verifiers of the web refuse and clusters are full of: certificates of version 1, certificates that are authorities or
//! sign themselves and are in the bundle, keys on P-521. Everything else is as strict: dates of every certificate,
//! usages, path lengths, constraints on names and policies, critical extensions, no MD5 and no SHA-1, no RSA key below
//! 2048 bits. [`verify_request`] checks the signature of a certificate signing request.

mod certificate;
mod chain;
mod identity;
mod names;
pub mod pem;
mod policies;
mod refusal;
mod request;
mod roots;
mod signature;
pub mod tls;

pub use certificate::check_syntax;
pub use chain::Purpose;
pub use identity::{Identity, IdentityError, identity};
pub use refusal::Refusal;
pub use request::{RequestError, verify_request};
pub use roots::{BundleError, Roots};
