//! What all TLS endpoints share: keys, CAs and revocation lists that follow their files, and the client's side of a
//! handshake.
//!
//! `kuorum-certificates` decides whom to trust, and `kuorum_platform::reloading` when to reload. This crate joins the
//! two.

mod client;
mod files;
mod pem;
mod revocable;
mod revocation;

pub use client::{GrpcClient, client_config};
pub use files::{KeyPair, LoadError, load_server_ca};
pub use pem::{Pem, pem_text};
pub use revocable::Revocable;
pub use revocation::RevocationFile;
