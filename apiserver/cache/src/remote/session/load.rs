//! Fills the caches from the store at one revision. No events are applied meanwhile.

use std::time::Duration;

use kuorum_proto::prefix::REGISTRY;
use kuorum_proto::v1;

use super::listing::{Listing, Reader};
use super::{Session, SessionEnd};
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
        let request = v1::RangeRequest { start: self.keyspace.incomplete_key.clone(), ..v1::RangeRequest::default() };
        match client.range(request).await?.into_inner().message().await? {
            Some(found) if !found.kvs.is_empty() => Err(SessionEnd::Incomplete),
            _ => Ok(()),
        }
    }

    /// Loads the caches from the history that they hold, or at the start from the one that the members agree on.
    pub(super) async fn reload(&mut self, client: &mut ReadClient) -> Result<(), SessionEnd> {
        let position = match self.position.with_fingerprints() {
            Some(position) => Some(position),
            None => self.lineage.first(&self.members).await.map_err(SessionEnd::OtherHistory)?.map(start_of),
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
        let (resources, mut listing) = self.list(self.reader(client), position).await?;
        if listing.is_incomplete {
            return Err(self.suspend());
        }
        let Listing { revision, history, restored_at, .. } = listing;
        // A member of the previous release does not check positions.
        if revision < self.revision() {
            let message = format!("the member is at revision {revision}, behind this front-end's {}", self.revision());
            return Err(SessionEnd::OtherHistory(message));
        }
        let store = self.store.upgrade().ok_or(SessionEnd::Dropped)?;
        // Continue tokens from before a restore expire before the objects are replaced.
        store.context.progress.compact(history.first_revision.max(restored_at));
        let is_restored = self.position.history().is_some() && restored_at > self.revision();
        let total = listing.objects();
        for resource in resources {
            resource.replace(listing.take(&resource), revision);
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

    /// Reads the registered resources, except for deferred ones that have never been loaded.
    async fn list(
        &self,
        reader: Reader,
        position: Option<v1::Position>,
    ) -> Result<(Vec<Resource>, Listing), SessionEnd> {
        let (resources, deferred): (Vec<_>, Vec<_>) = {
            let store = self.store.upgrade().ok_or(SessionEnd::Dropped)?;
            store.resources().into_iter().partition(|resource| !store.is_deferred(resource))
        };
        let first = self.keyspace.range(if deferred.is_empty() { REGISTRY } else { PREFIX_STATE });
        let mut listing = Listing::default();
        reader.read(vec![v1::RangeRequest { linearizable: true, position, ..first }], &resources, &mut listing).await?;
        // A store at revision 0 is empty, and a request for that revision would get the current one.
        if !deferred.is_empty() && listing.revision > 0 {
            let ranges = self.ranges(&resources, listing.revision, Some(start_of(listing.history)));
            reader.read(ranges, &resources, &mut listing).await?;
        }
        Ok((resources, listing))
    }

    /// Reloads the resources that are marked for it. A list at the current revision lines up with the next event.
    pub(super) async fn reload_marked(&self, reader: &Reader) -> Result<(), SessionEnd> {
        let mut resources = self.store.upgrade().ok_or(SessionEnd::Dropped)?.resources();
        resources.retain(|resource| resource.is_loaded() && resource.take_needs_load());
        for resource in resources {
            // After a background load, a resource is ahead of the session for a moment.
            let revision = resource.snapshot().revision();
            let (only, mut listing) = (std::slice::from_ref(&resource), Listing::default());
            reader.read(self.ranges(only, revision, self.position.history_only()), only, &mut listing).await?;
            resource.replace(listing.take(&resource), listing.revision);
        }
        Ok(())
    }

    fn ranges(&self, resources: &[Resource], revision: u64, position: Option<v1::Position>) -> Vec<v1::RangeRequest> {
        let ranges = resources.iter().map(|resource| self.keyspace.range(&resource.spec().prefix));
        ranges.map(|range| v1::RangeRequest { revision, position: position.clone(), ..range }).collect()
    }

    pub(super) fn reader(&self, client: &ReadClient) -> Reader {
        let (store, keyspace) = (self.store.clone(), self.keyspace.clone());
        Reader { client: client.clone(), store, keyspace, contact: self.contact.clone(), idle_timeout: IDLE_TIMEOUT }
    }
}
