//! Writes that survive a power failure.

use std::fs;
use std::path::Path;

use kuorum_platform::files::{AtomicFile, MODE_SECRET, parent_of};

use crate::{Error, Result};

/// Atomically and durably replaces a file's content.
pub fn write_durably(path: &Path, content: &[u8]) -> Result<()> {
    AtomicFile::create(path, MODE_SECRET)
        .and_then(|file| file.commit_with(content))
        .map_err(Error::io("write", path))
}

/// Makes the creation or renaming of `path` durable.
pub fn sync_parent(path: &Path) -> Result<()> {
    sync(&parent_of(path))
}

pub fn sync(path: &Path) -> Result<()> {
    fs::File::open(path).and_then(|f| f.sync_all()).map_err(Error::io("sync", path))
}
