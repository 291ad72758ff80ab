//! A backup in an object store.

mod failure;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt};

use self::failure::Failure;
use super::Files;
use crate::error::{Error, Result};

/// Two clients of one bucket.
pub struct Clients {
    /// Sends checksums, which Object Lock requires, and deletes in bulk.
    pub full: Arc<dyn ObjectStore>,
    /// Does neither, for the servers that reject them.
    pub basic: Arc<dyn ObjectStore>,
}

pub struct Bucket {
    clients: Clients,
    prefix: String,
    url: String,
    /// Whether the last write has succeeded with the basic client only.
    rejects_checksums: AtomicBool,
    /// The same for deletions.
    rejects_bulk_deletes: AtomicBool,
}

impl Bucket {
    pub fn new(clients: Clients, prefix: &str, url: &str) -> Self {
        Self {
            clients,
            prefix: prefix.trim_matches('/').into(),
            url: url.into(),
            rejects_checksums: false.into(),
            rejects_bulk_deletes: false.into(),
        }
    }

    fn path(&self, name: &str) -> Path {
        Path::from(format!("{}/{name}", self.prefix))
    }

    fn error<E: Into<Failure>>(&self, operation: &'static str) -> impl FnOnce(E) -> Error {
        move |error| error.into().into_error(operation, &self.url)
    }
}

fn if_exists<T>(result: object_store::Result<T>) -> object_store::Result<Option<T>> {
    match result {
        Err(object_store::Error::NotFound { .. }) => Ok(None),
        result => result.map(Some),
    }
}

/// How a client sends its deletions.
#[derive(Clone, Copy)]
enum Deletion {
    Bulk,
    OneByOne,
}

async fn delete_all(client: &Arc<dyn ObjectStore>, paths: Vec<Path>, deletion: Deletion) -> object_store::Result<()> {
    let mut results = client.delete_stream(stream::iter(paths.into_iter().map(Ok)).boxed());
    while let Some(result) = results.next().await {
        // A 404 for a bulk request does not mean that the files are gone.
        let deleted = match deletion {
            Deletion::Bulk => result.map(Some),
            Deletion::OneByOne => if_exists(result),
        };
        deleted?;
    }
    Ok(())
}

/// Sends the `full` request, or the `basic` one if the server rejects that or is known to.
async fn with_fallback(
    is_rejected: &AtomicBool,
    full: impl Future<Output = object_store::Result<()>>,
    basic: impl Future<Output = object_store::Result<()>>,
) -> Result<(), Failure> {
    if !is_rejected.load(Ordering::Relaxed) {
        match full.await.map_err(Failure::from) {
            Err(failure) if failure.may_be_unsupported() => {}
            result => return result,
        }
    }

    let result = basic.await;
    is_rejected.store(result.is_ok(), Ordering::Relaxed);
    Ok(result?)
}

#[async_trait]
impl Files for Bucket {
    async fn prepare(&self) -> Result<()> {
        Ok(())
    }

    async fn list(&self) -> Result<Vec<(String, u64)>> {
        let listing = self
            .clients
            .full
            .list_with_delimiter(Some(&self.path("")))
            .await
            .map_err(self.error("list"))?;
        let file = |object: ObjectMeta| Some((object.location.filename()?.to_owned(), object.size));
        Ok(listing.objects.into_iter().filter_map(file).collect())
    }

    async fn get(&self, name: String) -> Result<Option<Bytes>> {
        let content = async { self.clients.full.get(&self.path(&name)).await?.bytes().await };
        if_exists(content.await).map_err(self.error("read from"))
    }

    async fn put(&self, name: String, content: Bytes) -> Result<()> {
        let path = self.path(&name);
        let full = async { self.clients.full.put(&path, content.clone().into()).await.map(drop) };
        let basic = async { self.clients.basic.put(&path, content.clone().into()).await.map(drop) };
        with_fallback(&self.rejects_checksums, full, basic)
            .await
            .map_err(self.error("write to"))
    }

    async fn delete(&self, names: Vec<String>) -> Result<()> {
        let paths: Vec<Path> = names.iter().map(|name| self.path(name)).collect();
        let full = delete_all(&self.clients.full, paths.clone(), Deletion::Bulk);
        let basic = delete_all(&self.clients.basic, paths, Deletion::OneByOne);
        with_fallback(&self.rejects_bulk_deletes, full, basic)
            .await
            .map_err(self.error("delete from"))
    }
}

impl fmt::Display for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.url)
    }
}
