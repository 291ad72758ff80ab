//! A backup in an object store.

use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt};

use super::Files;
use crate::error::{Error, Result};

pub struct Bucket {
    pub store: Arc<dyn ObjectStore>,
    pub prefix: String,
    pub url: String,
}

impl Bucket {
    fn path(&self, name: &str) -> Path {
        Path::from(format!("{}/{name}", self.prefix))
    }
}

fn if_exists<T>(result: object_store::Result<T>) -> object_store::Result<Option<T>> {
    match result {
        Err(object_store::Error::NotFound { .. }) => Ok(None),
        result => result.map(Some),
    }
}

#[async_trait]
impl Files for Bucket {
    async fn prepare(&self) -> Result<()> {
        Ok(())
    }

    async fn list(&self) -> Result<Vec<(String, u64)>> {
        let listing = self.store.list_with_delimiter(Some(&self.path(""))).await.map_err(Error::io("list", self))?;
        let file = |object: ObjectMeta| Some((object.location.filename()?.to_owned(), object.size));
        Ok(listing.objects.into_iter().filter_map(file).collect())
    }

    async fn get(&self, name: String) -> Result<Option<Bytes>> {
        let content = async { self.store.get(&self.path(&name)).await?.bytes().await };
        if_exists(content.await).map_err(Error::io("read from", self))
    }

    async fn put(&self, name: String, content: Bytes) -> Result<()> {
        self.store.put(&self.path(&name), content.into()).await.map(drop).map_err(Error::io("write to", self))
    }

    async fn delete(&self, names: Vec<String>) -> Result<()> {
        let paths: Vec<_> = names.iter().map(|name| Ok(self.path(name))).collect();
        let mut results = self.store.delete_stream(stream::iter(paths).boxed());
        while let Some(result) = results.next().await {
            if_exists(result).map_err(Error::io("delete from", self))?;
        }
        Ok(())
    }
}

impl fmt::Display for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.url)
    }
}
