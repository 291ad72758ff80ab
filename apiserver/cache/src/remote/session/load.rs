//! Fills the caches from the store: all of them at one revision, or single resources that were registered later.

use std::collections::HashMap;
use std::sync::Arc;

use kuorum_proto::prefix::REGISTRY;
use kuorum_proto::v1;
use kuorum_proto::v1::store_client::StoreClient;
use tonic::transport::Channel;

use super::{Session, SessionEnd};
use crate::key::resource_prefix;
use crate::object::Object;
use crate::remote::position::start_of;
use crate::remote::read::decode_object;

impl Session {
    /// Spares a suspended front-end a load of all objects while the cluster is still incomplete.
    pub(super) async fn check_resumable(&self, client: &mut StoreClient<Channel>) -> Result<(), SessionEnd> {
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
    pub(super) async fn reload(&mut self, client: &mut StoreClient<Channel>) -> Result<(), SessionEnd> {
        let position = match self.position.with_fingerprints() {
            Some(position) => Some(position),
            None => self.lineage.first(&self.members).await.map_err(SessionEnd::OtherHistory)?.map(start_of),
        };
        self.load(client, position).await
    }

    /// Lists all objects at one revision and replaces the cache contents, which ends all watches.
    pub(super) async fn load(
        &mut self,
        client: &mut StoreClient<Channel>,
        position: Option<v1::Position>,
    ) -> Result<(), SessionEnd> {
        let request = v1::RangeRequest { linearizable: true, position, ..self.keyspace.range(REGISTRY) };
        let resources = self.store.upgrade().ok_or(SessionEnd::Dropped)?.resources();
        let mut chunks = client.range(request).await?.into_inner();
        let (mut revision, mut history) = (0, v1::HistoryIdentity::default());
        let mut newest: Option<v1::KeyValue> = None;
        let mut objects: HashMap<String, Vec<Arc<Object>>> = HashMap::new();
        let mut restored_at = 0;
        while let Some(mut chunk) = chunks.message().await? {
            let store = self.store.upgrade().ok_or(SessionEnd::Dropped)?;
            (revision, history) = (chunk.revision, chunk.history.unwrap_or_default());
            newest = chunk.kvs.iter().chain(&newest).max_by_key(|kv| kv.mod_revision).cloned();
            let find = |key: &[u8]| chunk.kvs.iter().find(|kv| kv.key == key);
            if find(&self.keyspace.incomplete_key).is_some() {
                return Err(self.suspend());
            }
            restored_at = find(&self.keyspace.restored_key).map_or(restored_at, |kv| kv.mod_revision);
            self.keyspace.map_kvs(&mut chunk.kvs);
            store.context.prepare_kvs(&chunk.kvs).await;
            for kv in &chunk.kvs {
                let Some(prefix) = resource_prefix(&kv.key) else { continue };
                let Some(resource) = store.resource_for_key(&kv.key) else { continue };
                let Some(object) = decode_object(&resource, kv) else { continue };
                match objects.get_mut(prefix) {
                    Some(decoded) => decoded.push(object),
                    None => drop(objects.insert(prefix.to_owned(), vec![object])),
                }
            }
        }
        // A member of the previous release does not check positions.
        if revision < self.revision() {
            let message = format!("the member is at revision {revision}, behind this front-end's {}", self.revision());
            return Err(SessionEnd::OtherHistory(message));
        }
        let store = self.store.upgrade().ok_or(SessionEnd::Dropped)?;
        // Continue tokens from before a restore expire before the objects are replaced.
        store.context.progress.compact(history.first_revision.max(restored_at));
        let is_restored = self.position.history().is_some() && restored_at > self.revision();
        let total: usize = objects.values().map(Vec::len).sum();
        // Resources registered since then are loaded by `load_registered`.
        for resource in resources {
            let mut loaded = objects.remove(&resource.spec().prefix).unwrap_or_default();
            loaded.shrink_to_fit();
            resource.replace(loaded, revision);
        }
        store.context.progress.advance(revision);
        if self.position.conflicts_with(Some(history)) || is_restored {
            self.writer.fail_pending();
            self.fences.fail_waiting();
        }
        self.position.reset(history, revision, newest.as_ref());
        self.loaded = true;
        self.writer.resume();
        tracing::info!(objects = total, revision, "caches loaded from the store");
        Ok(())
    }

    /// Loads resources that were registered after the initial load. No events are applied meanwhile, so a list at the
    /// current revision lines up exactly with the next event.
    pub(super) async fn load_registered(&self, client: &mut StoreClient<Channel>) -> Result<(), SessionEnd> {
        let mut resources = self.store.upgrade().ok_or(SessionEnd::Dropped)?.resources();
        resources.retain(|resource| resource.take_needs_load());
        for resource in resources {
            let request = v1::RangeRequest {
                revision: self.revision(),
                position: self.position.history_only(),
                ..self.keyspace.range(&resource.spec().prefix)
            };
            let mut chunks = client.range(request).await?.into_inner();
            let (mut revision, mut objects) = (0, Vec::new());
            while let Some(mut chunk) = chunks.message().await? {
                revision = chunk.revision;
                self.keyspace.map_kvs(&mut chunk.kvs);
                self.store.upgrade().ok_or(SessionEnd::Dropped)?.context.prepare_kvs(&chunk.kvs).await;
                objects.extend(chunk.kvs.iter().filter_map(|kv| decode_object(&resource, kv)));
            }
            tracing::debug!(prefix = resource.spec().prefix, objects = objects.len(), revision, "loaded a resource");
            resource.replace(objects, revision);
        }
        Ok(())
    }
}
