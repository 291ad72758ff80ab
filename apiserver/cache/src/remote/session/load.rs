//! Fills the caches that heartbeats and leader elections need, at one revision. No events are applied meanwhile. The
//! other resources follow in the background, at the start and after a gap in the events alike.

use std::time::Duration;

use kuorum_proto::v1;
use tokio::time::Instant;

use super::listing::{Listing, LoadError, Reader};
use super::{Session, SessionEnd};
use crate::inner::CacheInner;
use crate::policy::CachePolicy;
use crate::remote::position::start_of;
use crate::remote::read_client::ReadClient;
use crate::resource::Resource;

/// The keys that tell of a restore or a drop.
const PREFIX_STATE: &str = "/registry/kuorum/prefix/state/";
/// Long enough for a member that first serves the loads of other front-ends.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);

impl Session {
    /// Spares a suspended front-end a load of all objects while the cluster is still incomplete.
    pub(super) async fn check_resumable(&self, client: &mut ReadClient) -> Result<(), SessionEnd> {
        if !self.writer.is_suspended() {
            return Ok(());
        }

        let request = v1::RangeRequest {
            start: self.keyspace.incomplete_key.clone(),
            ..v1::RangeRequest::default()
        };
        match client.range(request).await?.into_inner().message().await? {
            Some(found) if !found.kvs.is_empty() => Err(SessionEnd::Incomplete),
            _ => Ok(()),
        }
    }

    /// Loads the caches from the history that they hold, or at the start from the one that the members agree on.
    pub(super) async fn reload(&mut self, client: &mut ReadClient) -> Result<(), SessionEnd> {
        let position = match self.position.with_fingerprints() {
            Some(position) => Some(position),
            None => {
                let agreed = self.lineage.first(&self.members).await.map_err(SessionEnd::OtherHistory)?;
                agreed.map(start_of)
            }
        };
        self.load(client, position).await
    }

    /// Lists the objects at one revision and replaces the cache contents, which ends all watches.
    pub(super) async fn load(
        &mut self,
        client: &mut ReadClient,
        position: Option<v1::Position>,
    ) -> Result<(), SessionEnd> {
        self.background.cancel().await;
        let started = Instant::now();
        let reader = self.reader(client);
        let (resources, mut listing) = self.list_what_fits(reader, position).await?;
        let Listing { revision, history, restored_at, ended_at, .. } = listing;

        let cache = self.store()?;
        let is_restored = self.position.history().is_some() && restored_at.max(ended_at) > self.revision();
        let total = listing.objects();
        for resource in resources {
            resource.replace(listing.take(&resource), revision, &[], started);
        }

        for resource in cache.resources().into_iter().filter(Resource::is_uncached) {
            resource.start_uncached(revision);
        }

        cache.context.progress.advance(revision);
        if self.position.conflicts_with(Some(history)) || is_restored {
            self.writer.fail_pending();
            self.fences.fail_waiting();
        }

        self.position.reset(history, revision, listing.newest.as_ref());
        self.loaded = true;
        self.writer.resume();
        tracing::info!(objects = total, revision, "caches loaded from the store");
        Ok(())
    }

    /// A reload holds both versions of each object that has changed. If they do not fit, it starts again without the
    /// largest resource.
    async fn list_what_fits(
        &mut self,
        reader: Reader,
        position: Option<v1::Position>,
    ) -> Result<(Vec<Resource>, Listing), SessionEnd> {
        loop {
            // The first range fixes the revision.
            let mut listing = Listing::default();
            let state = v1::RangeRequest {
                linearizable: true,
                position: position.clone(),
                ..self.keyspace.range(PREFIX_STATE)
            };
            if let Err(LoadError::Status(status)) = reader.read(vec![state], &[], &mut listing, |_, _| true).await {
                return Err(status.into());
            }
            if listing.is_incomplete {
                return Err(self.suspend());
            }

            // The member should have refused such a position, but the caches must never go back in time.
            let (revision, own) = (listing.revision, self.revision());
            if revision < own {
                let message = format!("the member is at revision {revision}, behind this front-end's {own}");
                return Err(SessionEnd::OtherHistory(message));
            }

            // Watches and continue tokens from before a restore or a drop expire before any object is replaced.
            let expired = listing.history.first_revision.max(listing.restored_at).max(listing.ended_at);
            self.store()?.context.progress.compact(expired);
            *self.store()?.context.progress.skips.write() = listing.skips.take().unwrap_or_default();

            // Only now is the store known to work. Until then, the outdated caches were better than none.
            let resources = postpone_large_resources(&*self.store()?);
            match self.list(&reader, &resources, &mut listing).await {
                Ok(()) => return Ok((resources, listing)),
                Err(LoadError::Status(status)) => return Err(status.into()),
                Err(LoadError::TooLarge) => {
                    let size = |resource: &&Resource| resource.weighted_bytes(listing.bytes_of(resource));
                    resources.iter().max_by_key(size).inspect(|largest| largest.unload());
                }
            }
        }
    }

    async fn list(&self, reader: &Reader, resources: &[Resource], listing: &mut Listing) -> Result<(), LoadError> {
        // A store at revision 0 is empty, and a request for that revision would get the current one.
        if listing.revision == 0 {
            return Ok(());
        }

        let can_shrink = resources.iter().any(Resource::may_be_unloaded);
        let fits = |cache: &CacheInner, bytes| !can_shrink || cache.context.memory.has_room_for(bytes);
        let ranges = self.ranges(resources, listing.revision, Some(start_of(listing.history)));
        reader.read(ranges, resources, listing, fits).await
    }

    fn ranges(&self, resources: &[Resource], revision: u64, position: Option<v1::Position>) -> Vec<v1::RangeRequest> {
        let ranges = resources.iter().map(|resource| self.keyspace.range(&resource.spec().prefix));
        ranges
            .map(|range| v1::RangeRequest { revision, position: position.clone(), ..range })
            .collect()
    }

    pub(super) fn reader(&self, client: &ReadClient) -> Reader {
        Reader {
            client: client.clone(),
            cache: self.cache.clone(),
            keyspace: self.keyspace.clone(),
            contact: self.contact.clone(),
            idle_timeout: IDLE_TIMEOUT,
        }
    }
}

/// Leaves the resources that can be large to background loads, and returns the others.
fn postpone_large_resources(cache: &CacheInner) -> Vec<Resource> {
    let is_large = |resource: &Resource| resource.policy() != CachePolicy::Always || cache.is_loaded_last(resource);
    let (large, mut small): (Vec<_>, Vec<_>) = cache.resources().into_iter().partition(is_large);
    for resource in large.iter().filter(|resource| resource.contents().is_some()) {
        resource.load_again();
    }

    small.retain(|resource| !resource.is_unloaded());
    small
}
