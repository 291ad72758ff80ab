//! Connections to and from a member, and who may call what over them.

pub mod access;
mod coalesce;
pub mod connect;
pub mod listen;
pub mod platform;

/// Room for the largest HTTP/2 frame and the overhead of its TLS records. With rustls' default, it would take several
/// system calls, each of which wakes the receiver.
const TLS_BUFFER_BYTES: usize = kuorum_proto::TRANSFER_BYTES as usize + (2 << 10);
