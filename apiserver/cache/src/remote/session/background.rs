//! Loads single resources while the session goes on applying events and acknowledging fences.
//!
//! A task reads the resource at its member's current revision and builds the indexes. The session keeps the resource's
//! events meanwhile, and applies the newer ones before any reader sees the resource. A load outlives a session, because
//! the next one continues with the next event.

use std::sync::Weak;
use std::time::Duration;

use futures_util::future::select_all;
use kuorum_proto::error::failure_reason;
use kuorum_proto::v1;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;

use super::listing::{Listing, LoadError, Reader};
use crate::inner::CacheInner;
use crate::policy::{CachePolicy, Evictable};
use crate::resource::{DecodedValue, Resource};

/// With this many bytes of events kept for one load, the session waits for that load. A memory limit lowers it.
const BACKLOG_BYTES_MAX: usize = 256 << 20;
/// More objects take too long to index on a worker.
const INDEXED_ON_WORKER_MAX: usize = 256;
/// After this silence of its member, a load starts again on that of the current session.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// Only a load shows whether an unloaded resource fits. The pause before the next attempt is at least this long, and
/// this many times as long as the last, which bounds the share of the time that attempts take.
const UNLOADED_PAUSE_MIN: Duration = Duration::from_secs(5);
const UNLOADED_PAUSE_FACTOR: u32 = 3;

#[derive(Default)]
pub(super) struct BackgroundLoads {
    /// At most one for each cause.
    running: Vec<Load>,
    /// The evicted resources that may fit again.
    evicted: Vec<Resource>,
    /// The unloaded resources that are due for another attempt.
    unloaded: Vec<Resource>,
    /// Since when resources are unloaded without an attempt to load them.
    paused_since: Option<Instant>,
    /// How long the last round of such attempts has taken.
    attempts_duration: Duration,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Cause {
    Registered,
    Deferred,
    Evicted,
    Unloaded,
}

struct Load {
    resource: Resource,
    cause: Cause,
    started: Instant,
    task: AbortOnDropHandle<Outcome>,
    backlog: Vec<v1::Event>,
    backlog_bytes: usize,
    backlog_bytes_max: usize,
}

enum Outcome {
    Staged,
    /// The objects of an evicted resource, and their revision. The session publishes them, because it feeds their hub.
    Listed {
        values: Vec<DecodedValue>,
        revision: u64,
    },
    /// With the memory that the objects took when the load gave up.
    TooLarge(usize),
    Failed,
}

impl BackgroundLoads {
    /// Starts the loads that are due. `reader` must read from the session's member.
    pub fn start(&mut self, cache: &CacheInner, reader: &Reader, position: Option<v1::Position>) {
        for cause in [Cause::Registered, Cause::Deferred, Cause::Evicted, Cause::Unloaded] {
            let resource = match cause {
                _ if self.running.iter().any(|load| load.cause == cause) => None,
                Cause::Registered => cache.next_registered(),
                Cause::Deferred => cache.next_deferred(),
                Cause::Evicted => self.evicted.pop().filter(Resource::is_uncached),
                Cause::Unloaded => self.unloaded.pop().filter(Resource::is_unloaded),
            };
            let Some(resource) = resource else { continue };

            let range = v1::RangeRequest {
                position: position.clone(),
                ..reader.keyspace.range(&resource.spec().prefix)
            };

            let reader = Reader { idle_timeout: IDLE_TIMEOUT, ..reader.clone() };
            let task = tokio::spawn(load(reader, range, resource.clone(), cache.context.progress.revision()));
            self.running.push(Load {
                resource,
                cause,
                started: Instant::now(),
                task: AbortOnDropHandle::new(task),
                backlog: Vec::new(),
                backlog_bytes: 0,
                backlog_bytes_max: BACKLOG_BYTES_MAX.min(cache.context.memory.shares().transient()),
            });
        }
    }

    /// Has the next calls of [`BackgroundLoads::start`] load the evicted resources that fit again.
    pub fn reconsider_evicted(&mut self, cache: &CacheInner) {
        self.evicted = cache.resources();
        self.evicted.retain(|resource| {
            resource.is_uncached() && resource.policy() == CachePolicy::IfRoom(Evictable::Everything)
        });
    }

    /// Returns whether the next calls of [`BackgroundLoads::start`] try to load the unloaded resources again.
    pub fn reconsider_unloaded(&mut self, cache: &CacheInner) -> bool {
        // Two loads at once could fail where each would succeed, and one may be about to unload its resource.
        if !cache.context.unloads.is_closed() || !self.running.is_empty() {
            return false;
        }

        let paused_since = *self.paused_since.get_or_insert_with(Instant::now);
        if paused_since.elapsed() < UNLOADED_PAUSE_MIN.max(UNLOADED_PAUSE_FACTOR * self.attempts_duration) {
            return false;
        }

        self.unloaded = cache.unloaded();
        self.paused_since = None;
        self.attempts_duration = Duration::ZERO;
        true
    }

    /// Keeps the events of the resources that are being loaded.
    pub fn record(&mut self, events: &[v1::Event]) {
        for load in &mut self.running {
            let prefix = load.resource.spec().prefix.as_bytes();
            for event in events.iter().filter(|event| event.key.starts_with(prefix)) {
                load.backlog_bytes += size_of_val(event) + event.key.len() + event.value.len();
                load.backlog.push(event.clone());
            }
        }
    }

    pub fn has_room(&self) -> bool {
        self.running.iter().all(|load| load.backlog_bytes < load.backlog_bytes_max)
    }

    /// Waits for a load to end, and makes its resource readable if it has succeeded. Cancel safe.
    pub async fn finish_next(&mut self, cache: &Weak<CacheInner>) {
        if self.running.is_empty() {
            return std::future::pending().await;
        }

        let (outcome, index, _) = select_all(self.running.iter_mut().map(|load| &mut load.task)).await;
        let Load { resource, cause, started, backlog, .. } = self.running.swap_remove(index);
        if cause == Cause::Unloaded {
            self.attempts_duration += started.elapsed();
        }

        match outcome.unwrap_or(Outcome::Failed) {
            Outcome::Staged => resource.finish_load(&backlog),
            Outcome::Listed { values, revision } => {
                tracing::info!(prefix = resource.spec().prefix, "a resource fits into memory again");
                resource.replace(values, revision, &backlog, started);
            }
            Outcome::TooLarge(bytes) => match cache.upgrade() {
                Some(cache) if resource.is_loading() => cache.make_room_for(&resource, bytes),
                // A later attempt displaces no other resource, or two could take turns.
                _ => tracing::debug!(prefix = resource.spec().prefix, "a resource still does not fit"),
            },
            Outcome::Failed => {}
        }
    }

    /// Abandons the loads. When this returns, none of them changes its resource any more.
    pub async fn cancel(&mut self) {
        for load in self.running.drain(..) {
            load.task.abort();
            let _ = load.task.await;
            load.resource.abandon_load();
        }
    }
}

/// Loads the objects of a revision that is not older than `since`, where the backlog begins.
async fn load(reader: Reader, range: v1::RangeRequest, resource: Resource, since: u64) -> Outcome {
    let started = Instant::now();
    let prefix = &resource.spec().prefix;
    let mut listing = Listing::default();
    let listed = list(&reader, range, &resource, since, &mut listing).await;
    let bytes = listing.bytes_of(&resource);
    match listed {
        Ok(()) => {}
        Err(LoadError::TooLarge) => return Outcome::TooLarge(bytes),
        Err(LoadError::Status(status)) => {
            tracing::warn!(prefix, reason = %failure_reason(&status), "a resource failed to load; retrying");
            tokio::time::sleep(RETRY_PAUSE).await;
            return Outcome::Failed;
        }
    }

    let values = listing.take(&resource);
    let revision = listing.revision;
    if resource.is_loaded() {
        return Outcome::Listed { values, revision };
    }

    let objects = values.len();
    let stage = || resource.stage(values, revision, started);
    let staged = match Handle::current().runtime_flavor() {
        RuntimeFlavor::MultiThread if objects > INDEXED_ON_WORKER_MAX => tokio::task::block_in_place(stage),
        _ => stage(),
    };
    if staged.is_err() {
        return Outcome::TooLarge(bytes);
    }

    tracing::debug!(prefix, objects, revision, "loaded a resource");
    Outcome::Staged
}

async fn list(
    reader: &Reader,
    range: v1::RangeRequest,
    resource: &Resource,
    since: u64,
    listing: &mut Listing,
) -> Result<(), LoadError> {
    // The member counts such a resource first, so that it needs no memory at all unless it will stay.
    let is_disabled = resource.policy() == CachePolicy::Never(Evictable::Everything);
    if is_disabled || (resource.may_be_uncached() && !is_worth_caching(reader, resource).await?) {
        return Err(LoadError::TooLarge);
    }

    let fits = |cache: &CacheInner, bytes| cache.has_room_to_load(resource, bytes);
    reader.read(vec![range], std::slice::from_ref(resource), listing, fits).await?;
    if listing.revision < since {
        return Err(Status::unavailable("the member is behind this front-end").into());
    }
    Ok(())
}

async fn is_worth_caching(reader: &Reader, resource: &Resource) -> Result<bool, Status> {
    let room = reader.cache.upgrade().map_or(0, |cache| cache.room_for_return());
    let size = reader.count(&resource.spec().prefix, room + 1).await?;
    Ok(size.cached_bytes() < room as u64)
}
