//! Reads and writes the file of an EncryptionConfiguration, without losing anything that it holds.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use kuorum_encryption::KeyFile;
use kuorum_platform::files::{AtomicFile, MODE_SECRET, parent_of};

use crate::documents::read_bounded;
use crate::files::keep_copy;
use crate::pki::layout::replaced_dir;

/// A file as it was read.
pub struct Loaded {
    path: PathBuf,
    pub text: Vec<u8>,
    pub keys: KeyFile,
}

/// Excludes other commands until the result is dropped, since the later of two edits would drop the other's key. It
/// locks the directory, because the file gets replaced.
pub fn lock(path: &Path) -> Result<File> {
    let directory = parent_of(&path.canonicalize().unwrap_or_else(|_| path.to_owned()));
    let lock = File::open(&directory).with_context(|| format!("open {}", directory.display()))?;
    // Some network file systems cannot lock a directory.
    let _ = lock.lock();
    Ok(lock)
}

pub fn load(path: &Path) -> Result<Loaded> {
    let text = read_bounded(path)?;
    let keys = KeyFile::parse(&text).with_context(|| path.display().to_string())?;
    Ok(Loaded { path: path.to_owned(), text, keys })
}

/// Writes a file that must not exist yet.
pub fn create(path: &Path, text: &[u8]) -> Result<()> {
    let write = || {
        let mut file = AtomicFile::create(path, MODE_SECRET)?;
        file.write_all(text)?;
        file.commit_new()
    };
    write().with_context(|| format!("create {}", path.display()))
}

impl Loaded {
    /// Keeps the file as it is now, and returns the copy.
    pub fn keep_copy(&self) -> Result<PathBuf> {
        keep_copy(&self.path, &replaced_dir(&self.path))
    }

    /// Writes `edited` in place of the file, unless that has the same effect.
    pub fn replace(&self, edited: &KeyFile) -> Result<()> {
        let path = &self.path;
        let own_text = self.keys.text();
        if edited.text() == own_text {
            return Ok(());
        }

        // An editor takes no lock, and a rotation may have waited for long.
        ensure!(read_bounded(path)? == self.text, "{} has changed meanwhile: run this again", path.display());
        // Comments are lost, and one may hold a retired key.
        if self.text != own_text.as_bytes() {
            self.keep_copy()?;
        }
        kuorum_platform::files::replace(path, edited.text().as_bytes(), MODE_SECRET)
            .with_context(|| format!("write {}", path.display()))
    }
}
