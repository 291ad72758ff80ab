//! Temporary directories for the commands that read or write snapshots.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use crate::engine::{Error, Result};

/// A temporary directory that only its owner can read, because it holds Secrets.
pub struct Scratch(PathBuf);

impl Scratch {
    pub fn create(parent: &Path) -> Result<Self> {
        let path = parent.join(format!(".kuorum-snapshot-{:016x}", rand::random::<u64>()));
        DirBuilder::new()
            .mode(0o700)
            .create(&path)
            .map_err(Error::io("create", &path))?;
        Ok(Self(path))
    }

    /// Creates the directory on the file system that has, or will have, `target`, so that files can be renamed to it.
    /// An existing directory may be a mount point, so it is used itself.
    pub fn beside(target: &Path) -> Result<Self> {
        Self::create(target.ancestors().find(|path| path.is_dir()).unwrap_or(Path::new(".")))
    }

    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Creates a subdirectory.
    pub fn subdirectory(&self, name: &str) -> Result<PathBuf> {
        let path = self.0.join(name);
        fs::create_dir(&path).map_err(Error::io("create", &path))?;
        Ok(path)
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        remove_temporary(&self.0);
    }
}

/// Removes a temporary directory, unless it is gone already. It may hold a copy of all data, so a failure is logged.
pub(super) fn remove_temporary(directory: &Path) {
    if let Err(error) = fs::remove_dir_all(directory)
        && error.kind() != std::io::ErrorKind::NotFound
    {
        tracing::warn!(%error, "the temporary directory {} was not removed", directory.display());
    }
}
