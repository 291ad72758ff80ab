//! Reads a group of files that belong together, such as a certificate and its key.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::{fs, io};

use nix::errno::Errno;

/// A file or directory that cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot read {}: {reason}", path.display())]
pub struct ReadError {
    path: PathBuf,
    reason: String,
    /// The process had no descriptor left, which says nothing about the file.
    lacked_descriptor: bool,
    is_missing: bool,
}

impl ReadError {
    pub(super) fn new(path: &Path, error: &io::Error) -> Self {
        let errno = error.raw_os_error().map(Errno::from_raw);
        ReadError {
            path: path.to_owned(),
            reason: error.to_string(),
            lacked_descriptor: matches!(errno, Some(Errno::EMFILE | Errno::ENFILE)),
            is_missing: error.kind() == io::ErrorKind::NotFound,
        }
    }
}

/// The contents of a group of files at one time. It has no `Debug`, because they may be keys.
#[derive(Clone, PartialEq, Eq)]
pub struct Contents(Result<BTreeMap<PathBuf, Vec<u8>>, ReadError>);

impl Contents {
    /// Returns all files by path, unless one of them cannot be read.
    pub fn all(&self) -> Result<&BTreeMap<PathBuf, Vec<u8>>, ReadError> {
        self.0.as_ref().map_err(ReadError::clone)
    }

    pub fn of(&self, path: &Path) -> Result<&[u8], ReadError> {
        let content = self.all()?.get(path).map(Vec::as_slice);
        content.ok_or_else(|| ReadError::new(path, &io::ErrorKind::NotFound.into()))
    }

    /// Returns whether one of the files does not exist.
    pub fn is_missing(&self) -> bool {
        self.0.as_ref().is_err_and(|error| error.is_missing)
    }

    pub(super) fn is_unknown(&self) -> bool {
        self.0.as_ref().is_err_and(|error| error.lacked_descriptor)
    }

    /// Returns the content of a group that has one file.
    pub fn single(&self) -> Result<&[u8], ReadError> {
        Ok(self.all()?.values().next().map(Vec::as_slice).unwrap_or_default())
    }
}

/// The files of a group.
pub(super) enum Source {
    Files(Vec<PathBuf>),
    Directory { path: PathBuf, extensions: &'static [&'static str] },
}

impl Source {
    /// Returns the path that stands for the group in logs and metrics.
    pub fn path(&self) -> &Path {
        match self {
            Source::Files(paths) => paths.first().map_or(Path::new(""), PathBuf::as_path),
            Source::Directory { path, .. } => path,
        }
    }

    /// A pipe, such as a shell's `<(…)`, has its content only once.
    pub fn can_change(&self) -> bool {
        let is_pipe = |path: &PathBuf| path.metadata().is_ok_and(|file| !file.is_file() && !file.is_dir());
        match self {
            Source::Files(paths) => !paths.is_empty() && !paths.iter().any(is_pipe),
            Source::Directory { .. } => true,
        }
    }

    pub fn read(&self) -> Contents {
        let read = |path: PathBuf| match fs::read(&path) {
            Ok(content) => Ok((path, content)),
            Err(error) => Err(ReadError::new(&path, &error)),
        };
        Contents(self.list().and_then(|paths| paths.into_iter().map(read).collect()))
    }

    fn list(&self) -> Result<BTreeSet<PathBuf>, ReadError> {
        match self {
            Source::Files(paths) => Ok(paths.iter().cloned().collect()),
            Source::Directory { path, extensions } => {
                list_directory(path, extensions).map_err(|error| ReadError::new(path, &error))
            }
        }
    }
}

/// Follows symbolic links, of which a mounted ConfigMap consists, and skips subdirectories.
fn list_directory(directory: &Path, extensions: &[&str]) -> io::Result<BTreeSet<PathBuf>> {
    let mut files = BTreeSet::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        let extension = path.extension().unwrap_or_default();
        if extensions.iter().any(|known| extension.eq_ignore_ascii_case(known)) && !path.is_dir() {
            files.insert(path);
        }
    }
    Ok(files)
}
