//! X.509 verification that matches Go's `crypto/x509`, so that certificates that work with kube-apiserver work here.
//!
//! [`Roots::verify`] builds a chain from a certificate to a trusted CA, and [`tls`] plugs it into rustls. It accepts
//! certificates that WebPKI verifiers reject but clusters commonly use: version 1 certificates, CA or self-signed leaf
//! certificates that are in the bundle, and P-521 keys. Everything else is checked as strictly: the validity of every
//! certificate, key usages, path lengths, name and policy constraints, and critical extensions. MD5, SHA-1 and RSA keys
//! below 2048 bits are rejected. [`verify_request`] checks the signature of a certificate signing request.
//!
//! Modules are listed in dependency order: none uses a module of a later group, and there are no cycles.

// Encodings, algorithms and extensions.
mod error;
pub mod expiry;
mod host_name;
mod ml_dsa;
mod names;
pub mod pem;
mod policies;
mod sec1;
mod signature;
mod subject_key;

// TLS settings.
pub mod ciphers;
mod provider;

// Certificates, bundles and requests.
mod certificate;
mod identity;
mod request;
mod revocation;
mod roots;

// Verification.
mod chain;
mod path;
pub mod tls;

pub use certificate::{Purpose, Summary, check_syntax, summarize};
pub use error::{Rfc3339Time, VerificationError};
pub use identity::{Identity, IdentityError, identity};
pub use ml_dsa::MlDsa;
pub use path::VerifiedPath;
pub use provider::{provider, select_groups};
pub use request::{RequestError, request_key, verify_request};
pub use revocation::{Crl, Fingerprint, RevocationList, RevocationListError, Serial};
pub use roots::{BundleError, Roots};
pub use sec1::to_sec1;
pub use subject_key::{KeyError, SubjectKey};
