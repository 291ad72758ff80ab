//! Counts the stored values by their encryption keys, for the commands that change keys, and to notice a missing one.
//!
//! The caches cannot tell. They keep the plaintext of a value whose key has left the configuration, and have nothing
//! of a resource that this front-end does not know.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kuorum_cache::StoreError;
use kuorum_encryption::Encryption;
use kuorum_encryption::census::{Census, Count, State, resource_name};
use tokio::time::{Instant, sleep, timeout};

use crate::app::App;

const BATCH_TIMEOUT: Duration = Duration::from_secs(30);
/// A page ends after this time, so that no request times out in a large store.
const PAGE_DURATION: Duration = Duration::from_secs(5);
const PAGE_COUNTS_MAX: usize = 10_000;
const RETRY_PAUSE: Duration = Duration::from_secs(5);
/// How often values without a key are counted again, since they may have been deleted or replaced.
const RECOUNT_INTERVAL: Duration = Duration::from_secs(60);

/// The resources whose values are read.
enum Scope {
    All,
    /// Those that no cache loads, and so checks.
    Unregistered,
    Named(BTreeSet<String>),
}

impl Scope {
    fn includes(&self, app: &App, prefix: &str) -> bool {
        resource_name(prefix).is_some_and(|name| match self {
            Scope::All => true,
            Scope::Unregistered => app.cache.resource(prefix).is_none(),
            Scope::Named(names) => names.contains(&name),
        })
    }
}

/// Counts the values from the store key `from` on, for a few seconds. Also returns the key at which to continue.
///
/// # Errors
/// A transient error if the store does not respond.
pub async fn page(app: &App, from: Bytes) -> Result<(Census, Option<Bytes>), StoreError> {
    if let Some(encryption) = app.encryption.get() {
        encryption.refresh_write_keys().await;
    }

    let resources = {
        let served = app.kinds.load();
        let kinds = served.registry.stored().chain(served.registry.all_built_in_stored());
        kinds.filter_map(|kind| resource_name(&kind.storage_prefix)).collect()
    };
    let mut census = Census { resources, counts: Vec::new() };

    let end = Instant::now() + PAGE_DURATION;
    let mut next = count_batch(app, &Scope::All, &from, &mut census).await?;
    while let Some(from) = next.clone()
        && Instant::now() < end
        && census.counts.len() < PAGE_COUNTS_MAX
    {
        next = count_batch(app, &Scope::All, &from, &mut census).await?;
    }
    Ok((census, next))
}

/// Keeps [`Diagnostics::lacking_keys`](crate::app::diagnostics::Diagnostics::lacking_keys) current. It reads the whole
/// store only after a key has left the configuration.
pub async fn watch_lacking_keys(app: Arc<App>, encryption: Arc<Encryption>) {
    let mut losses = encryption.losses();
    let mut losses_checked = 0;
    let mut scope = Scope::Unregistered;
    app.cache.wait_ready().await;

    loop {
        let losses_now = *losses.borrow_and_update();
        if losses_now != losses_checked {
            losses_checked = losses_now;
            scope = Scope::All;
        }

        let lacking = match unreadable(&app, &scope).await {
            Ok(lacking) => lacking,
            Err(error) => {
                tracing::debug!(%error, "cannot count the stored values by their keys; retrying");
                sleep(RETRY_PAUSE).await;
                continue;
            }
        };
        scope = Scope::Named(lacking.iter().map(|count| count.resource.clone()).collect());
        *app.diagnostics.lacking_keys.lock() = lacking;

        // Any reload may bring a key back. `encryption` owns the sender, so the wait cannot fail.
        let _ = timeout(RECOUNT_INTERVAL, losses.changed()).await;
    }
}

async fn unreadable(app: &App, scope: &Scope) -> Result<Vec<Count>, StoreError> {
    if matches!(scope, Scope::Named(names) if names.is_empty()) {
        return Ok(Vec::new());
    }

    let mut census = Census::default();
    let mut next = Some(Bytes::new());
    while let Some(from) = next {
        next = count_batch(app, scope, &from, &mut census).await?;
    }
    census.counts.retain(|count| count.state == State::Unreadable);
    Ok(census.counts)
}

/// Returns the key at which the next batch begins.
async fn count_batch(app: &App, scope: &Scope, from: &[u8], census: &mut Census) -> Result<Option<Bytes>, StoreError> {
    let deadline = Instant::now() + BATCH_TIMEOUT;
    let batch = app.cache.scan(from, |prefix| scope.includes(app, prefix), deadline).await?;

    let encryption = app.encryption.get().map(Arc::as_ref);
    for stored in &batch.values {
        census.record(encryption, &stored.prefix, &stored.key, &stored.value);
    }
    Ok(batch.next)
}
