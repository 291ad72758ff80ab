//! gRPC messages and services, generated from `proto/*.proto` at build time, with what both ends of a call must compute
//! alike: the codec, the metadata, key prefixes, and the comparison of histories.

pub mod channel;
pub mod clock;
pub mod codec;
mod command_result;
pub mod compression;
pub mod error;
mod event;
pub mod forwarding;
mod history;
pub mod kubernetes_version;
pub mod prefix;
mod record;
pub mod release;
mod skips;
mod txn;
mod usage;

pub use command_result::CommandResult;
pub use prefix::Prefix;
pub use v1::Record;

/// The protobuf package `kuorum.v1`, which holds all messages and services.
pub mod v1 {
    #![allow(clippy::all, missing_docs)]
    tonic::include_proto!("kuorum.v1");
}

/// Bytes per read or write system call on connections to a member. By default rustls reads 4 KiB at a time and HTTP/2
/// writes each 16 KiB frame separately.
pub const TRANSFER_BYTES: u32 = 128 << 10;

/// An HTTP/2 frame of this size shows that bulk data is moving, behind which other messages may wait.
pub const BULK_FRAME_BYTES: usize = 16 << 10;

/// A member's largest message: a transaction with a few objects of the largest size, or a chunk of events that holds
/// one.
pub const MESSAGE_BYTES_MAX: usize = 64 << 20;

/// A front-end's largest report. A usual one has a few kilobytes.
pub const REPORT_BYTES_MAX: usize = 512 << 10;

/// How long a member keeps a report, and so how long a front-end that has vanished is reported as missing.
pub const REPORT_LIFETIME: std::time::Duration = std::time::Duration::from_secs(300);

/// The default of a member's `--max-request-bytes`, as in etcd. It is also the lowest value.
pub const DEFAULT_REQUEST_BYTES_MAX: u64 = 1536 << 10;
