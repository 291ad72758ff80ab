//! The JSON files of a backup.

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};
use crate::location::Location;
use crate::name::Name;

#[derive(Debug, Serialize, Deserialize)]
pub struct ChainManifest {
    /// Why the chain does not continue the previous one. The first chain has none.
    #[serde(deserialize_with = "Option::deserialize")]
    pub gap: Option<String>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct BaseManifest {
    pub parts: u32,
    pub keys: u64,
}

pub async fn write(location: &Location, name: Name, manifest: &impl Serialize) -> Result<()> {
    let json = serde_json::to_vec(manifest).map_err(Error::io("encode", name))?;
    location.put(name, Bytes::from(json)).await
}

pub async fn read<T: DeserializeOwned>(location: &Location, name: Name) -> Result<T> {
    let json = location.get(name).await?.ok_or_else(|| Error::damaged(name, "is missing", None))?;
    serde_json::from_slice(&json).map_err(|error| Error::damaged(name, format!("is damaged: {error}"), None))
}
