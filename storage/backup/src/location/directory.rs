//! A backup in a directory. `object_store`'s own file system neither syncs files nor keeps them private.

use std::fmt;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use async_trait::async_trait;
use bytes::Bytes;

use super::Files;
use crate::error::{Error, Result, blocking};

const TEMPORARY_PREFIX: &str = ".kuorum-backup-";

pub struct Directory(pub PathBuf);

impl Directory {
    /// Runs `work` with the directory's path on a blocking thread.
    async fn run<T: Send + 'static>(
        &self,
        operation: &'static str,
        work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> Result<T> {
        let path = self.0.clone();
        blocking(move || work(&path))
            .await
            .map_err(Error::io(operation, self.0.display()))
    }
}

fn if_exists<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

#[async_trait]
impl Files for Directory {
    async fn prepare(&self) -> Result<()> {
        self.run("create", |path| {
            if !path.is_dir() {
                DirBuilder::new().recursive(true).mode(0o700).create(path)?;
                File::open(path.join(".."))?.sync_all()?;
            }
            Ok(())
        })
        .await?;

        let names = self.list().await?.into_iter().map(|(name, _)| name);
        self.delete(names.filter(|name| name.starts_with(TEMPORARY_PREFIX)).collect())
            .await
    }

    async fn list(&self) -> Result<Vec<(String, u64)>> {
        self.run("list", |path| {
            let mut files = Vec::new();
            for entry in if_exists(fs::read_dir(path))?.into_iter().flatten() {
                let entry = entry?;
                if let (Ok(name), Some(metadata)) = (entry.file_name().into_string(), if_exists(entry.metadata())?) {
                    files.push((name, metadata.len()));
                }
            }
            Ok(files)
        })
        .await
    }

    async fn get(&self, name: String) -> Result<Option<Bytes>> {
        let path = self.0.join(name);
        let error = Error::io("read", path.display().to_string());
        let content = blocking(move || if_exists(fs::read(path))).await.map_err(error)?;
        Ok(content.map(Bytes::from))
    }

    async fn put(&self, name: String, content: Bytes) -> Result<()> {
        self.run("write to", move |path| {
            // Only its owner can read the file, and it is deleted after a failure.
            let mut file = tempfile::Builder::new()
                .prefix(TEMPORARY_PREFIX)
                .tempfile_in(path)
                .map_err(|e| e.kind())?;
            file.as_file_mut().write_all(&content)?;
            file.as_file().sync_all()?;
            file.persist(path.join(name))?;
            File::open(path)?.sync_all()
        })
        .await
    }

    async fn delete(&self, names: Vec<String>) -> Result<()> {
        self.run("delete from", move |path| {
            names
                .iter()
                .try_for_each(|name| if_exists(fs::remove_file(path.join(name))).map(drop))?;
            File::open(path)?.sync_all()
        })
        .await
    }
}

impl fmt::Display for Directory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.display().fmt(f)
    }
}
