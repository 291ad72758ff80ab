//! The encryption keys of the front-ends. Each has its own file, so that one can lack a key with which another writes.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;

use super::lock;

/// The only encrypted resource. No controller writes it, and no other workload reads it.
pub const ENCRYPTED: &str = "podtemplates";

/// The keys that a front-end has.
#[derive(Clone, Copy, Debug)]
pub enum Keys {
    /// It has both keys, and writes with the one that all have.
    Both,
    /// It has both keys, and writes with the one that others may lack.
    RareFirst,
    /// It cannot read what was written with the rare key.
    CommonOnly,
}

/// The `--encryption-provider-config` of each front-end.
pub struct KeyFiles {
    /// Is locked while all front-ends must keep their keys.
    files: Mutex<Vec<PathBuf>>,
}

impl KeyFiles {
    /// Creates the files with both keys.
    ///
    /// # Errors
    /// If one cannot be written.
    pub fn create(files: Vec<PathBuf>) -> io::Result<Self> {
        files.iter().try_for_each(|file| Keys::Both.write_to(file))?;
        Ok(Self { files: Mutex::new(files) })
    }

    /// Gives the first front-end some keys and the rest others, except during [`KeyFiles::while_complete`].
    ///
    /// # Errors
    /// If a file cannot be written.
    pub fn distribute(&self, first: Keys, rest: Keys) -> io::Result<()> {
        let Ok(files) = self.files.try_lock() else { return Ok(()) };
        first.write_to(&files[0])?;
        files[1..].iter().try_for_each(|file| rest.write_to(file))
    }

    /// Runs `action` with both keys on every front-end. One that lacks a key need not be ready.
    ///
    /// # Errors
    /// If a file cannot be written, or `action` fails.
    pub fn while_complete<T>(&self, action: impl FnOnce() -> anyhow::Result<T>) -> anyhow::Result<T> {
        let files = lock(&self.files);
        files.iter().try_for_each(|file| Keys::Both.write_to(file))?;
        action()
    }
}

impl Keys {
    /// Replaces the file atomically.
    fn write_to(self, file: &Path) -> io::Result<()> {
        let key = |name: &str| json!({"name": name, "secret": STANDARD.encode(format!("{name:-<32}"))});
        let keys = match self {
            Self::Both => vec![key("common"), key("rare")],
            Self::RareFirst => vec![key("rare"), key("common")],
            Self::CommonOnly => vec![key("common")],
        };
        let configuration = json!({
            "apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration",
            "resources": [{"resources": [ENCRYPTED], "providers": [{"aesgcm": {"keys": keys}}]}],
        });

        let temporary = file.with_extension("new");
        let mut output = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&temporary)?;
        output.write_all(configuration.to_string().as_bytes())?;
        fs::rename(temporary, file)
    }
}
