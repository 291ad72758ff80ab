//! The wire, no logic: the messages and services of `proto/*.proto`, generated at build time.

/// Every message and service lives in one protobuf package.
pub mod v1 {
    #![allow(clippy::all, missing_docs)]
    tonic::include_proto!("kuorum.v1");
}

/// What the ends of a connection to a member move with one system call. Left alone, rustls reads 4 KiB at a time, and HTTP/2
/// writes frames of 16 KiB one by one.
pub const TRANSFER_BYTES: u32 = 128 << 10;
