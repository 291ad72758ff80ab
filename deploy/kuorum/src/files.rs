//! Writes keys, certificates and kubeconfigs, and creates their directories.

use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use kuorum_platform::files::{AtomicFile, MODE_SECRET, write_atomic};

/// Like [`write_atomic`], but preserves the replaced file's owner, group and group read permission, so that a server
/// can reload a file that root has renewed. A secret stays unreadable to other users.
pub fn write_keeping_access(path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    const GROUP_READ: u32 = 0o040;
    let Ok(old) = fs::metadata(path) else {
        return write_atomic(path, content, mode);
    };

    let mut file = AtomicFile::create(path, mode)?;
    match fchown(file.as_file(), Some(old.uid()), Some(old.gid())) {
        Ok(()) => file
            .as_file()
            .set_permissions(fs::Permissions::from_mode(mode | (old.mode() & GROUP_READ)))?,
        // Only root can change a file's owner.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {}
        Err(error) => return Err(error),
    }

    file.write_all(content)?;
    file.commit()
}

/// Copies a file that is about to be replaced into `dir`, with a number after its name, and tells the user.
pub fn keep_copy(path: &Path, dir: &Path) -> Result<()> {
    let copy = numbered_copy(path, dir).with_context(|| format!("copy {} to {}", path.display(), dir.display()))?;
    eprintln!("kept the previous {} as {}", path.display(), copy.display());
    Ok(())
}

/// Returns the copy, which may be from an earlier call.
fn numbered_copy(path: &Path, dir: &Path) -> io::Result<PathBuf> {
    let content = fs::read(path)?;
    let mut number = 0_u64;
    create_private_dir(dir)?;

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

/// Creates `dir` and its parents with mode 0700. Existing directories are unchanged.
pub fn create_private_dir(dir: &Path) -> io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_renewed_secret_keeps_its_group_but_not_access_for_others() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("key");
        write_keeping_access(&path, b"one", MODE_SECRET).unwrap();
        for (before, after) in [(0o600, 0o600), (0o640, 0o640), (0o666, 0o640)] {
            fs::set_permissions(&path, fs::Permissions::from_mode(before)).unwrap();
            write_keeping_access(&path, b"two", MODE_SECRET).unwrap();
            assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, after);
        }
    }
}
