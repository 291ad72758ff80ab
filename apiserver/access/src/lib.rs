//! Controls access to a front-end with the TLS settings, authenticators and authorizers that its flags configure.

pub mod auth;
pub mod tls;
