//! The JSON files of a backup.

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};
use crate::identity::Identity;
use crate::location::Location;

#[derive(Debug, Serialize, Deserialize)]
pub struct ChainManifest {
    /// Why the chain does not continue the previous one. The first chain has none.
    #[serde(deserialize_with = "Option::deserialize")]
    pub gap: Option<String>,
    /// Release 0.2.0 recorded none, and a cluster of release 0.1 may have no ID yet.
    pub identity: Option<Identity>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct BaseManifest {
    pub parts: u32,
    pub keys: u64,
}

pub async fn write(location: &Location, name: impl ToString + Copy, manifest: &impl Serialize) -> Result<()> {
    let json = serde_json::to_vec(manifest).map_err(Error::io("encode", name))?;
    location.put(name, Bytes::from(json)).await
}

pub async fn read<T: DeserializeOwned>(location: &Location, name: impl ToString + Copy) -> Result<T> {
    let json = location
        .get(name)
        .await?
        .ok_or_else(|| Error::damaged(name, "is missing", None))?;
    serde_json::from_slice(&json).map_err(|error| Error::damaged(name, format!("is damaged: {error}"), None))
}
