//! Reloads certificates, keys and configuration when their files change. Every server follows its files through
//! [`WatchedFiles`], so the same rules hold for all of them:
//!
//! - Contents are compared, because a copy may keep a file's time and length.
//! - Content that fails to load leaves the last good content in force, and shows in [`failures`].
//! - No request reads a file, so a disk that hangs stops only the reloads.
//!
//! [`Reloading`] is the usual way to use it: a value that a thread keeps current.

mod contents;
mod scan;
mod status;
#[cfg(test)]
mod tests;
mod value;
mod watch;

pub use contents::{Contents, ReadError};
pub use status::failures;
pub use value::{Reloading, SharedValues};
pub use watch::{ReloadError, WatchedFiles};
