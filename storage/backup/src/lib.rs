//! Continuous backups of the store (`docs/decisions/backup-and-undo.md`).
//!
//! A *base* holds all keys at one revision, and a *segment* the changes between two moments. A *chain* is the segments
//! of one history without a gap, with the bases that were taken meanwhile. `name` and `frame` define the files,
//! `location` stores them, and `catalog` derives the restorable ranges from their names. `identity` tells clusters
//! apart. [`Writer`] writes a backup and [`Backup`] reads one.

mod catalog;
mod error;
mod frame;
mod identity;
mod location;
mod manifest;
mod moment;
mod name;
mod reader;
mod restore;
mod retention;
#[cfg(test)]
mod tests;
mod verify;
mod writer;

pub use catalog::{Point, Range};
pub use error::{Error, Result};
pub use identity::{Id, Identity};
pub use kuorum_proto::v1::Change;
pub use kuorum_storage::wall_clock_ms as now_ms;
pub use location::{Clients, Location};
pub use moment::{Moment, When, format_time, parse_duration, parse_time};
pub use reader::{Backup, Changes, Progress, State};
pub use restore::Restored;
pub use tempfile::TempPath;
pub use verify::Verified;
pub use writer::{Event, Options, Writer};
