//! The file that `ctl snapshot save` writes, and the rule for what it may replace: nothing, an empty file, or a
//! snapshot that the new one supersedes.

use std::fmt::Display;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow};
use kuorum_platform::files::{AtomicFile, MODE_SECRET, remove_abandoned, resolve};
use kuorum_storage::engine;
use kuorum_storage::snapshot::{Earlier, Lineage, Subject};

pub struct Destination {
    path: PathBuf,
    protection: Protection,
}

enum Protection {
    /// The operator has given --overwrite.
    Waived,
    Vacant,
    Snapshot {
        earlier: Earlier,
        version: FileVersion,
    },
}

/// Tells whether a file was replaced or written.
#[derive(Clone, Copy, PartialEq, Eq)]
struct FileVersion {
    inode: u64,
    bytes: u64,
    modified_seconds: i64,
}

impl FileVersion {
    /// Returns `None` unless `path` is a file with content. [`AtomicFile`] rejects all that is no file.
    fn of(path: &Path) -> Option<Self> {
        let file = path.metadata().ok().filter(|file| file.is_file() && file.len() > 0)?;
        Some(Self {
            inode: file.ino(),
            bytes: file.len(),
            modified_seconds: file.mtime(),
        })
    }
}

impl Destination {
    /// Reads what `path` holds. Call this before the new snapshot takes its space, because that needs as much.
    pub fn inspect(path: &Path, overwrite: bool) -> Result<Self> {
        let protection = match FileVersion::of(path) {
            _ if overwrite => Protection::Waived,
            None => Protection::Vacant,
            Some(version) => Protection::Snapshot { earlier: read_earlier(path)?, version },
        };
        Ok(Self { path: path.to_owned(), protection })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Whether the new snapshot has to supersede one.
    pub fn has_earlier(&self) -> bool {
        matches!(self.protection, Protection::Snapshot { .. })
    }

    /// Fails unless a snapshot with this lineage may be written.
    pub fn admit(&self, new: &Lineage, subject: Subject<'_>) -> Result<()> {
        let Protection::Snapshot { earlier, .. } = &self.protection else {
            return Ok(());
        };
        earlier
            .check_superseded(new, subject)
            .map_err(|doubt| refusal(&self.path, doubt))
    }

    /// Fails unless a snapshot that supersedes none may be written.
    pub fn admit_unproven(&self, reason: &str) -> Result<()> {
        if self.has_earlier() {
            Err(refusal(&self.path, reason))
        } else {
            Ok(())
        }
    }

    /// Fails if another process has written the file since it was inspected.
    pub fn check_unchanged(&self) -> Result<()> {
        let inspected = match self.protection {
            Protection::Waived => return Ok(()),
            Protection::Vacant => None,
            Protection::Snapshot { version, .. } => Some(version),
        };
        if FileVersion::of(&self.path).is_some_and(|version| Some(version) != inspected) {
            return Err(refusal(&self.path, "another process has written it during the save"));
        }
        Ok(())
    }

    /// Starts the snapshot file, which holds the cluster's Secrets.
    pub fn create(&self) -> Result<AtomicFile> {
        remove_abandoned(&self.path);
        AtomicFile::create(&self.path, MODE_SECRET).with_context(|| format!("write {}", self.path.display()))
    }

    pub fn commit(&self, file: AtomicFile) -> Result<()> {
        self.check_unchanged()?;
        file.commit().with_context(|| format!("write {}", self.path.display()))
    }
}

fn read_earlier(path: &Path) -> Result<Earlier> {
    let target = resolve(path).with_context(|| format!("write {}", path.display()))?;
    Earlier::read(&target).map_err(|error| match error {
        engine::Error::Corrupt(problem) => refusal(path, problem),
        error => refusal(path, format!("it cannot be compared with the new snapshot: {error}")),
    })
}

fn refusal(path: &Path, reason: impl Display) -> anyhow::Error {
    anyhow!(
        "nothing was saved, because the snapshot may not supersede the existing {}: {reason}. Choose another name, or \
         replace the file with --overwrite",
        path.display()
    )
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::io::Write;

    use super::*;

    fn save(destination: &Destination) -> Result<()> {
        let mut file = destination.create()?;
        file.write_all(b"snapshot")?;
        destination.commit(file)
    }

    #[test]
    fn a_file_that_is_no_snapshot_is_replaced_only_if_it_is_empty_or_on_request() {
        let directory = tempfile::tempdir().unwrap();
        let path = &directory.path().join("file");
        fs::write(path, "the encryption keys").unwrap();
        let error = Destination::inspect(path, false).err().unwrap().to_string();
        assert!(error.contains("is not a kuorum snapshot") && error.ends_with("--overwrite"), "{error}");
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);

        for (content, overwrite) in [("the encryption keys", true), ("", false)] {
            fs::write(path, content).unwrap();
            save(&Destination::inspect(path, overwrite).unwrap()).unwrap();
            assert_eq!(fs::read(path).unwrap(), b"snapshot");
        }
    }

    #[test]
    fn a_file_that_appears_during_the_save_is_kept() {
        let directory = tempfile::tempdir().unwrap();
        let path = &directory.path().join("file");
        let destination = Destination::inspect(path, false).unwrap();
        fs::write(path, "other").unwrap();

        let error = save(&destination).unwrap_err().to_string();
        assert!(error.contains("another process has written it"), "{error}");
        assert_eq!(fs::read(path).unwrap(), b"other");
    }
}
