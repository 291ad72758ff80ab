//! Rewrites the objects of one resource in key order, a batch at a time.

use std::ops::ControlFlow;
use std::sync::Arc;

use futures_util::future::join_all;
use kuorum_apiserver_state::app::App;
use kuorum_apiserver_state::loopback::Client;
use kuorum_cache::{Namespaces, Object, Resource, StoreError};
use kuorum_encryption::IDENTITY;
use kuorum_kinds::kind::Kind;
use kuorum_schema::json;
use tokio::time::Instant;

use super::NAME;
use crate::{caches, requests};

/// The number of concurrent writes.
const BATCH_SIZE: usize = 16;

/// Why a migration does not continue.
pub enum RewriteError {
    Transient(String),
    /// An object was rejected or cannot be read.
    Permanent(String),
    /// The resource cannot be migrated at all.
    Unsupported(String),
}

impl From<StoreError> for RewriteError {
    fn from(error: StoreError) -> Self {
        match error {
            StoreError::Unreadable { .. } => RewriteError::Permanent(error.to_string()),
            _ => RewriteError::Transient(error.to_string()),
        }
    }
}

/// How far a migration has come. It holds no snapshot, which would keep the replaced objects in memory.
#[derive(Default)]
pub struct Progress {
    /// The provider that encrypts the rewritten objects. Empty before the first batch.
    pub provider: String,
    /// The key of the last object of the last complete batch.
    done_until: String,
    /// Whether the second pass has begun. It finds the objects with an old key that the first has missed, because they
    /// could not be decrypted at the time, or were written behind it.
    is_second_pass: bool,
    pub remaining: usize,
    pub total: usize,
}

impl Progress {
    /// Rewrites the objects that are not newer than `checkpoint`, until `pause_at`. Returns whether none is left.
    pub async fn advance(
        &mut self,
        app: &App,
        client: &Client,
        kind: &Kind,
        checkpoint: u64,
        pause_at: Instant,
    ) -> Result<bool, RewriteError> {
        let resource = app.resource(kind).map_err(|error| RewriteError::Transient(error.to_string()))?;
        resource.wait_loaded(caches::deadline()).await?;

        // A newer object has an old key if its front-end had not reloaded the encryption configuration yet.
        let is_due = |object: &Object| object.revision() <= checkpoint || resource.is_stale(object);
        loop {
            let encryption = app
                .encryption
                .get()
                .and_then(|encryption| encryption.provider(&kind.storage_prefix));
            let provider = encryption.unwrap_or_else(|| IDENTITY.to_owned());

            // If the key changes meanwhile, the objects that were rewritten are due again.
            if provider != self.provider {
                if let Some(encryption) = app.encryption.get() {
                    let refreshed = encryption.refresh_key(&kind.storage_prefix).await;
                    refreshed.map_err(|error| RewriteError::Transient(error.to_string()))?;
                }
                *self = Progress::count(provider, &resource, is_due).await?;
            }

            let is_next = |object: &Object| {
                object.key() != self.done_until
                    && if self.is_second_pass {
                        resource.is_stale(object)
                    } else {
                        is_due(object)
                    }
            };

            let batch = resource.find(Namespaces::All, &self.done_until, BATCH_SIZE, is_next).await?;
            let Some(last) = batch.last() else {
                // Snapshots omit the objects that cannot be decrypted.
                resource.check_all_readable(Namespaces::All)?;
                if self.is_second_pass {
                    return Ok(true);
                }

                self.is_second_pass = true;
                self.done_until.clear();
                continue;
            };

            let results = join_all(batch.iter().map(|object| rewrite(client, kind, &resource, object))).await;
            results.into_iter().collect::<Result<(), _>>()?;
            self.done_until = last.key().to_owned();
            self.remaining = self.remaining.saturating_sub(batch.len());
            if Instant::now() >= pause_at {
                return Ok(false);
            }
        }
    }

    async fn count(
        provider: String,
        resource: &Resource,
        is_due: impl Fn(&Object) -> bool,
    ) -> Result<Self, StoreError> {
        let mut progress = Progress { provider, ..Progress::default() };
        let count = |object: &Arc<Object>| {
            progress.total += 1;
            progress.remaining += usize::from(is_due(object));
            ControlFlow::Continue(())
        };
        resource.for_each(Namespaces::All, "", count).await?;
        Ok(progress)
    }
}

/// Sends an empty patch, which is stored only if the object's encoding or encryption key has changed.
async fn rewrite(client: &Client, kind: &Kind, resource: &Resource, object: &Object) -> Result<(), RewriteError> {
    let path = format!("{}?fieldManager={NAME}", requests::object_path(kind, object));
    let Err(error) = client.patch(&path, &json!({})).await else {
        return Ok(());
    };

    let message = format!("{}: {}", object.key(), error.message);
    match error.code {
        // A 404 can also mean that the version is no longer served.
        404 if resource
            .read_metadata(object.namespace(), object.name(), caches::deadline())
            .await?
            .is_none() =>
        {
            Ok(())
        }
        // Retrying would not bring back a namespace whose finalizer was removed by force.
        404 if error.message == format!("namespaces {:?} not found", object.namespace()) => {
            Err(RewriteError::Permanent(format!("{message}; create that namespace again, or delete the object")))
        }
        404 | 409 | 429 | 500.. => Err(RewriteError::Transient(message)),
        _ => Err(RewriteError::Permanent(message)),
    }
}
