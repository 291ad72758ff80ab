//! Lets a mock tell which process has connected to it, so that it can fail for one front-end and serve the others.
//!
//! All front-ends find a webhook at the same URL, and all would connect from 127.0.0.1. An `LD_PRELOAD` library puts
//! the process ID into the source address instead.

use std::net::IpAddr;
use std::path::PathBuf;

use anyhow::Result;
use tempfile::TempDir;

use crate::preload;

/// The compiled preload library.
pub struct CallerId {
    directory: TempDir,
}

impl CallerId {
    /// Builds the library.
    pub fn build() -> Result<Self> {
        let built = Self { directory: tempfile::tempdir()? };
        preload::compile(include_str!("caller_id.c"), &built.library())?;
        Ok(built)
    }

    /// Returns the path for `LD_PRELOAD`.
    pub fn library(&self) -> PathBuf {
        self.directory.path().join("caller_id.so")
    }
}

/// Returns the process that connects from `source`, provided that it has loaded the library.
pub(crate) fn process_at(source: IpAddr) -> Option<u32> {
    match source {
        IpAddr::V4(source) => Some(source.to_bits() & 0x00ff_ffff),
        IpAddr::V6(_) => None,
    }
}
