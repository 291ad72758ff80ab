//! The one way out of a front-end: webhooks, OIDC issuers, extension servers, kubelets and local plugins are all reached
//! from here. Owns connection pools, TLS, credentials, proxies, egress tunnels, limits and retries.

mod answers;
mod backoff;
mod client;
mod connector;
pub mod egress;
mod error;
mod exec;
mod konnectivity;
mod kubeconfig;
mod tls;
mod transport;
mod trust;
pub mod unix;

#[cfg(test)]
mod tests;

pub use answers::Answers;
pub use backoff::Backoff;
pub use client::{Client, Endpoint, redirect_target};
pub use connector::NOT_ALLOWED;
pub use error::{CallError, status_text};
pub use kubeconfig::{Kubeconfig, KubeconfigError, Users};
pub use tls::TrustError;
pub use transport::{Body, Protocols, Route};
pub use trust::Pem;
