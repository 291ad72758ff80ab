//! The version and feature level that a process announces in the metadata of its gRPC requests and responses. Metadata
//! belongs to one stream, so an announcement ends with the process that made it.

use std::fmt;
use std::sync::Arc;

use tonic::metadata::{MetadataMap, MetadataValue};

/// The feature level of a cluster whose level was never raised, and of a process that announces none.
pub const BASE_LEVEL: u64 = 1;
/// The highest feature level that this build supports. `docs/operations/upgrades.md` lists what each level adds.
pub const SUPPORTED_LEVEL: u64 = 4;
/// The committed level from which the changes of a transaction have consecutive revisions. Below it, they share one.
pub const REVISION_PER_CHANGE_LEVEL: u64 = 3;
/// The committed level from which large values are stored in rows of their own.
pub const BLOB_LEVEL: u64 = 3;
/// The committed level from which a store skips revisions when it starts, and records each skip.
pub const SKIP_LEVEL: u64 = 4;
/// The version of this build.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

const BASE_VERSION: &str = "0.1.0";
const LEVEL_KEY: &str = "kuorum-feature-level";
const VERSION_KEY: &str = "kuorum-version";
/// An announced version appears in logs and in the status, so its length is limited.
const VERSION_BYTES_MAX: usize = 64;

/// What a member or a front-end runs. Cheap to clone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Release {
    /// The highest feature level that it supports.
    pub level: u64,
    pub version: Arc<str>,
}

impl Release {
    /// The release of this build.
    pub fn current() -> Self {
        Self::new(SUPPORTED_LEVEL, VERSION)
    }

    /// A release as a message reports it. An unset level counts as [`BASE_LEVEL`].
    pub fn new(level: u64, version: &str) -> Self {
        Self { level: level.max(BASE_LEVEL), version: version.into() }
    }

    /// Reads the announcement of the other end.
    pub fn from_metadata(metadata: &MetadataMap) -> Self {
        let text = |key| metadata.get(key).and_then(|value| value.to_str().ok());
        let Some(level) = text(LEVEL_KEY).and_then(|level| level.parse().ok()) else {
            return Self::new(BASE_LEVEL, BASE_VERSION);
        };

        Self::new(
            level,
            text(VERSION_KEY)
                .filter(|version| version.len() <= VERSION_BYTES_MAX)
                .unwrap_or("unknown"),
        )
    }

    /// Announces this release to the other end.
    pub fn announce(&self, metadata: &mut MetadataMap) {
        metadata.insert(LEVEL_KEY, MetadataValue::from(self.level));
        if let Ok(version) = MetadataValue::try_from(&*self.version) {
            metadata.insert(VERSION_KEY, version);
        }
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "kuorum {} (feature level {})", self.version, self.level)
    }
}
