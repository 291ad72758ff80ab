//! All outbound connections of a front-end: to webhooks, OIDC issuers, extension API servers, kubelets and local
//! plugins. This crate owns connection pools, TLS, credentials, proxies, egress tunnels, limits and retries.
//!
//! Modules are listed in dependency order: none uses a module of a later group, and there are no cycles.

// Errors and responses.
mod document;
mod error;
mod redirect;

// Certificates and credentials.
mod exec;
mod kubeconfig;
mod token_file;
mod trust;

// Sockets and tunnels.
pub mod egress;
mod konnectivity;
mod route;
mod stream;
mod tcp;
pub mod unix;

// Proxies, pools and calls.
mod client;
mod connector;
mod proxy;
mod queue;
mod transport;

#[cfg(test)]
mod tests;

pub use client::{Client, Endpoint};
pub use error::{CallError, status_text};
pub use kubeconfig::{HostCredentials, Kubeconfig, KubeconfigError};
pub use kuorum_tls::{KeyPair, LoadError, Pem};
pub use redirect::redirect_target;
pub use route::{Protocols, Route};
pub use transport::{Body, LongRunning};
pub use trust::TrustError;
