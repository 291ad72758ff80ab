//! Where certificates and keys come from.

use std::borrow::Cow;
use std::fmt;
use std::path::{Path, PathBuf};

use kuorum_platform::reloading::{Contents, ReadError};

/// PEM data, either inline in a configuration or in a file that may be rotated.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Pem {
    Text(Vec<u8>),
    File(PathBuf),
}

impl Pem {
    pub fn path(&self) -> Option<&Path> {
        match self {
            Pem::Text(_) => None,
            Pem::File(path) => Some(path),
        }
    }

    /// Returns the text, which for a file is among `contents`.
    pub(crate) fn text<'a>(&'a self, contents: &'a Contents) -> Result<Cow<'a, [u8]>, ReadError> {
        match self {
            Pem::Text(text) => Ok(Cow::Borrowed(text)),
            Pem::File(path) => contents.of(path).map(pem_text),
        }
    }
}

impl fmt::Display for Pem {
    /// Omits the text, which may be a private key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Pem::Text(_) => f.write_str("(inline)"),
            Pem::File(path) => write!(f, "{}", path.display()),
        }
    }
}

impl fmt::Debug for Pem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Returns the text of a PEM file, also if Notepad or PowerShell has saved it with a byte order mark, or as UTF-16.
pub fn pem_text(content: &[u8]) -> Cow<'_, [u8]> {
    match content {
        [0xef, 0xbb, 0xbf, text @ ..] => Cow::Borrowed(text),
        // PEM is ASCII, so one byte of each UTF-16 unit is zero.
        [0xff, 0xfe, units @ ..] | [0xfe, 0xff, units @ ..] => {
            units.iter().copied().filter(|byte| *byte != 0).collect()
        }
        text => Cow::Borrowed(text),
    }
}
