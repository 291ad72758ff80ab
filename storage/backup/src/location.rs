//! Where a backup's files are: a directory or a bucket. Files are written whole and never changed, so both are alike.

mod bucket;
mod directory;

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;

pub use self::bucket::Clients;
use crate::error::Result;
use crate::name::Name;

#[async_trait]
pub(crate) trait Files: fmt::Display + Send + Sync {
    /// Makes the location ready for its only writer.
    async fn prepare(&self) -> Result<()>;
    /// Returns the names and sizes of all files.
    async fn list(&self) -> Result<Vec<(String, u64)>>;
    async fn get(&self, name: String) -> Result<Option<Bytes>>;
    /// Returns once the file is durable. No reader ever sees a part of it.
    async fn put(&self, name: String, content: Bytes) -> Result<()>;
    /// Ignores files that do not exist.
    async fn delete(&self, names: Vec<String>) -> Result<()>;
}

/// A directory or a bucket. Cheap to clone.
#[derive(Clone)]
pub struct Location(pub(crate) Arc<dyn Files>);

impl Location {
    pub fn directory(path: impl Into<PathBuf>) -> Self {
        Self(Arc::new(directory::Directory(path.into())))
    }

    /// The objects under `prefix`. Messages call them `url`.
    pub fn bucket(clients: Clients, prefix: &str, url: &str) -> Self {
        Self(Arc::new(bucket::Bucket::new(clients, prefix, url)))
    }

    /// Returns whether `path` is a directory that has a backup's files.
    pub fn is_backup(path: &Path) -> bool {
        let is_ours = |entry: std::fs::DirEntry| entry.file_name().to_str().and_then(Name::parse).is_some();
        path.read_dir().is_ok_and(|entries| entries.flatten().any(is_ours))
    }

    pub(crate) async fn get(&self, name: impl ToString) -> Result<Option<Bytes>> {
        self.0.get(name.to_string()).await
    }

    pub(crate) async fn put(&self, name: impl ToString, content: Bytes) -> Result<()> {
        self.0.put(name.to_string(), content).await
    }

    pub(crate) async fn delete(&self, names: &[impl ToString]) -> Result<()> {
        if names.is_empty() {
            Ok(())
        } else {
            self.0.delete(names.iter().map(ToString::to_string).collect()).await
        }
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
