//! Keeps copies of keys, certificates and kubeconfigs that are about to be replaced.

use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, chown};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
pub use kuorum_platform::files::create_private_dir;
use kuorum_platform::files::{AtomicFile, MODE_SECRET};

/// Copies a file that is about to be replaced into `dir`, with a number after its name, and tells the user.
/// Returns the copy.
pub fn keep_copy(path: &Path, dir: &Path) -> Result<PathBuf> {
    let copy = numbered_copy(path, dir).with_context(|| format!("copy {} to {}", path.display(), dir.display()))?;
    eprintln!("kept the previous {} as {}", path.display(), copy.display());
    Ok(copy)
}

/// Returns the copy, which may be from an earlier call.
fn numbered_copy(path: &Path, dir: &Path) -> io::Result<PathBuf> {
    let content = fs::read(path)?;
    let mut number = 0_u64;
    if !dir.exists() {
        create_private_dir(dir)?;
        // If root has made the first copy, the file's owner must still be able to make the next.
        let file = path.metadata()?;
        let _is_not_root = chown(dir, Some(file.uid()), Some(file.gid()));
    }

    loop {
        number += 1;
        let copy = dir.join(format!("{}.{number}", path.file_name().unwrap_or_default().display()));
        if fs::read(&copy).is_ok_and(|kept| kept == content) {
            return Ok(copy);
        }
        if copy.symlink_metadata().is_err() {
            let mut file = AtomicFile::create(&copy, MODE_SECRET)?;
            file.write_all(&content)?;
            return file.commit_new().map(|()| copy);
        }
    }
}
