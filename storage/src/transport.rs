//! Connections to and from a member, and who may call what over them.

pub mod access;
mod coalesce;
pub mod connect;
pub mod listen;
pub mod peer_channels;
pub mod platform;
