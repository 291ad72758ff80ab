//! Webhooks that this server calls: where they are (a kubeconfig file), how they are called, how often again.
//!
//! Shared by token review, subject access review and audit.

mod answers;
mod backoff;
mod client;
mod connector;
mod exec;
mod kubeconfig;
mod tls;
mod trust;

#[cfg(test)]
pub mod test_server;
#[cfg(test)]
mod tests;

pub use answers::Answers;
pub use backoff::Backoff;
pub use client::{CallError, Client};
pub use kubeconfig::{Kubeconfig, KubeconfigError};
pub use tls::TrustError;
