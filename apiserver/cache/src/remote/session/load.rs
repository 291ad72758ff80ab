//! Fills the caches from the store at one revision. No events are applied meanwhile.

use std::time::Duration;

use kuorum_proto::prefix::REGISTRY;
use kuorum_proto::v1;

use super::listing::{Listing, LoadError, Reader};
use super::{Session, SessionEnd};
use crate::inner::StoreInner;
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
        let (resources, mut listing) = self.list_what_fits(self.reader(client), position).await?;
        if listing.is_incomplete {
            return Err(self.suspend());
        }

        let Listing { revision, history, restored_at, .. } = listing;
        // The member should have refused such a position, but the caches must never go back in time.
        if revision < self.revision() {
            let message = format!("the member is at revision {revision}, behind this front-end's {}", self.revision());
            return Err(SessionEnd::OtherHistory(message));
        }

        let store = self.store()?;
        // Continue tokens from before a restore expire before the objects are replaced.
        store.context.progress.compact(history.first_revision.max(restored_at));
        let is_restored = self.position.history().is_some() && restored_at > self.revision();
        let total = listing.objects();
        for resource in resources {
            resource.replace(listing.take(&resource), revision);
        }

        for resource in store.resources().into_iter().filter(Resource::is_uncached) {
            resource.start_uncached(revision);
        }

        store.context.progress.advance(revision);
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

    /// A reload holds both versions of each object that has changed. If they do not fit even without bodies, it starts
    /// again without the largest resource.
    async fn list_what_fits(
        &self,
        reader: Reader,
        position: Option<v1::Position>,
    ) -> Result<(Vec<Resource>, Listing), SessionEnd> {
        let reloading = self.store()?.reloading.clone();
        let _reloading = reloading.lock().await;

        loop {
            let mut resources = self.store()?.resources();
            let total = resources.len();

            // The others are loaded in the background, if at all.
            resources.retain(|resource| resource.is_cached() || self.is_needed_at_once(resource));
            let is_everything = resources.len() == total;

            let mut listing = Listing::default();
            match self
                .list(&reader, &resources, is_everything, position.clone(), &mut listing)
                .await
            {
                Ok(()) => return Ok((resources, listing)),
                Err(LoadError::Status(status)) => return Err(status.into()),
                Err(LoadError::TooLarge) => drop_largest(&resources, listing),
            }
        }
    }

    fn is_needed_at_once(&self, resource: &Resource) -> bool {
        let is_deferred = self.store.upgrade().is_none_or(|store| store.is_deferred(resource));
        resource.is_loading() && resource.policy() == CachePolicy::Always && !is_deferred
    }

    /// The first range fixes the revision. It has either all keys, or only the cluster's state, and then a range for
    /// each resource follows.
    async fn list(
        &self,
        reader: &Reader,
        resources: &[Resource],
        is_everything: bool,
        position: Option<v1::Position>,
        listing: &mut Listing,
    ) -> Result<(), LoadError> {
        let can_shrink = resources.iter().any(Resource::may_be_dropped);
        let fits = |store: &StoreInner, bytes| !can_shrink || store.context.memory.has_room_for(bytes);
        let first = self.keyspace.range(if is_everything { REGISTRY } else { PREFIX_STATE });
        let first = v1::RangeRequest { linearizable: true, position, ..first };
        reader.read(vec![first], resources, listing, fits).await?;

        // A store at revision 0 is empty, and a request for that revision would get the current one.
        if !is_everything && listing.revision > 0 {
            let ranges = self.ranges(resources, listing.revision, Some(start_of(listing.history)));
            reader.read(ranges, resources, listing, fits).await?;
        }
        Ok(())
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
            store: self.store.clone(),
            keyspace: self.keyspace.clone(),
            contact: self.contact.clone(),
            idle_timeout: IDLE_TIMEOUT,
        }
    }
}

/// Frees the memory of a listing that does not fit, and of the resource that takes most with it.
fn drop_largest(resources: &[Resource], listing: Listing) {
    let candidates = resources.iter().filter(|resource| resource.may_be_dropped());
    if let Some(largest) = candidates.max_by_key(|resource| resource.cached_bytes() + listing.bytes_of(resource)) {
        largest.drop_objects();
    }
}
