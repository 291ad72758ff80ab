//! Temporary directories for the commands that read or write snapshots.

use std::fs::{self, DirBuilder, File};
use std::io::Write;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use crate::engine::{Error, Result};

const NAME_PREFIX: &str = ".kuorum-snapshot-";
/// A file in the directory that its process keeps locked. It gets content only once it is locked, so a directory in
/// which it is empty or missing may still be in use.
const LOCK: &str = ".in-use";

/// A temporary directory that only its owner can read, because it holds Secrets.
pub struct Scratch {
    path: PathBuf,
    lock: Option<File>,
}

impl Scratch {
    /// Creates the directory, and removes those that killed processes have left in `parent`.
    pub fn create(parent: &Path) -> Result<Self> {
        remove_abandoned(parent);
        let path = parent.join(format!("{NAME_PREFIX}{:016x}", rand::random::<u64>()));
        DirBuilder::new()
            .mode(0o700)
            .create(&path)
            .map_err(Error::io("create", &path))?;

        let lock = lock(&path).inspect_err(|error| tracing::debug!(%error, "{} is not locked", path.display()));
        Ok(Self { path, lock: lock.ok() })
    }

    /// Creates the directory on the file system that has, or will have, `target`, so that files can be renamed to it.
    /// An existing directory may be a mount point, so it is used itself.
    pub fn beside(target: &Path) -> Result<Self> {
        Self::create(target.ancestors().find(|path| path.is_dir()).unwrap_or(Path::new(".")))
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Creates a subdirectory.
    pub fn subdirectory(&self, name: &str) -> Result<PathBuf> {
        let path = self.path.join(name);
        fs::create_dir(&path).map_err(Error::io("create", &path))?;
        Ok(path)
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        // NFS cannot remove a directory that has an open file.
        drop(self.lock.take());
        remove_temporary(&self.path);
    }
}

fn lock(directory: &Path) -> std::io::Result<File> {
    let mut file = File::create_new(directory.join(LOCK))?;
    file.lock()?;
    writeln!(file, "{}", std::process::id())?;
    Ok(file)
}

fn remove_abandoned(parent: &Path) {
    let Ok(entries) = fs::read_dir(parent) else { return };
    for entry in entries.flatten() {
        if entry.file_name().as_encoded_bytes().starts_with(NAME_PREFIX.as_bytes())
            && entry.file_type().is_ok_and(|kind| kind.is_dir())
            && is_abandoned(&entry.path())
        {
            remove_temporary(&entry.path());
        }
    }
}

fn is_abandoned(directory: &Path) -> bool {
    let path = directory.join(LOCK);
    let was_locked = path.symlink_metadata().is_ok_and(|file| file.is_file() && file.len() > 0);
    was_locked && File::open(path).is_ok_and(|file| file.try_lock_shared().is_ok())
}

/// Removes a temporary directory, unless it is gone already. It may hold a copy of all data, so a failure is logged.
pub(super) fn remove_temporary(directory: &Path) {
    if let Err(error) = fs::remove_dir_all(directory)
        && error.kind() != std::io::ErrorKind::NotFound
    {
        tracing::warn!(%error, "the temporary directory {} was not removed", directory.display());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_directory_of_a_killed_process_is_removed() {
        let parent = tempfile::tempdir().unwrap();
        let in_use = Scratch::create(parent.path()).unwrap();
        let [killed, starting] = ["killed", "starting"].map(|name| parent.path().join(format!("{NAME_PREFIX}{name}")));
        for (directory, lock) in [(&killed, "1\n"), (&starting, "")] {
            fs::create_dir(directory).unwrap();
            fs::write(directory.join(LOCK), lock).unwrap();
        }

        drop(Scratch::create(parent.path()).unwrap());
        assert!(!killed.exists());
        assert!(in_use.path().exists() && starting.exists());
    }
}
