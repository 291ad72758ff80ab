//! Finds the revocation list of a CA, and keeps it current.

use std::path::{Path, PathBuf};

use kuorum_certificates::RevocationList;
use kuorum_platform::reloading::{Contents, Reloading, WatchedFiles};

use crate::files::LoadError;

/// The file of a revocation list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RevocationFile {
    path: PathBuf,
    /// Whether it may be missing at the start. It is then in force as soon as it appears.
    is_optional: bool,
}

impl RevocationFile {
    /// Returns the file that a flag has `named`, or else `NAME.crl` beside the CA file `NAME.crt`.
    pub fn select(named: Option<&Path>, ca: Option<&Path>) -> Option<Self> {
        named.map(Self::named).or_else(|| ca.map(Self::beside))
    }

    pub fn named(path: &Path) -> Self {
        Self { path: path.to_owned(), is_optional: false }
    }

    pub fn beside(ca: &Path) -> Self {
        Self { path: ca.with_extension("crl"), is_optional: true }
    }

    /// Returns the path if a start would read it.
    pub fn needed_path(self) -> Option<PathBuf> {
        let is_absent = self.is_optional && !self.path.try_exists().unwrap_or(true);
        (!is_absent).then_some(self.path)
    }

    pub fn watch(&self) -> WatchedFiles {
        WatchedFiles::new("revocation list", [&self.path])
    }

    /// Returns the list with which to start.
    pub fn parse_initial(&self, contents: &Contents) -> Result<RevocationList, LoadError> {
        if self.is_optional && contents.is_missing() {
            return Ok(RevocationList::default());
        }
        self.parse(contents)
    }

    /// Loads the list, and follows its file. Deleting the file does not take a revocation back.
    pub fn load(self) -> Result<Reloading<RevocationList>, LoadError> {
        Reloading::load(self.watch(), move |contents, current| match current {
            None => self.parse_initial(contents),
            Some(_) => self.parse(contents),
        })
    }

    fn parse(&self, contents: &Contents) -> Result<RevocationList, LoadError> {
        RevocationList::parse(contents.single()?)
            .map_err(|reason| LoadError::RevocationList { path: self.path.clone(), reason })
    }
}
