//! Applies the store's events to the caches: each transaction becomes visible in a resource as a whole.

mod decoding;

use std::collections::HashMap;

use kuorum_proto::v1;

use self::decoding::Decoding;
use crate::inner::CacheInner;
use crate::invariants::Violation;
use crate::key::resource_prefix;
use crate::observer::Change;
use crate::resource::{Contents, DecodedValue, Resource};
use crate::snapshot::ResourceState;
use crate::transform::Resolved;

impl CacheInner {
    /// Applies whole transactions in revision order. Only one task may call this.
    pub fn apply(&self, events: &[v1::Event]) {
        let Some(last) = events.last() else {
            return;
        };

        let mut by_resource: HashMap<&str, Vec<&v1::Event>> = HashMap::new();
        for event in events {
            if let Some(prefix) = resource_prefix(&event.key) {
                by_resource.entry(prefix).or_default().push(event);
            }
        }

        let _applying = self.applying.lock();
        for (_, events) in by_resource {
            if let Some(resource) = events.first().and_then(|event| self.resource_for_key(&event.key)) {
                resource.receive(&events);
            }
        }

        // Readers that wait for the revision must find its changes in all resources.
        self.context.progress.advance(last.revision);
        self.limit_recent_events();
    }

    /// Checks events whose revisions the caches have passed. A duplicate is harmless. An event that is new to its
    /// resource comes too late, because lists and bookmarks have claimed that revision without it.
    pub fn check_repeated(&self, events: &[v1::Event]) -> Result<(), Violation> {
        for event in events {
            let resource = self.resource_for_key(&event.key).filter(Resource::is_loaded);
            if resource.is_some_and(|resource| event.revision > resource.last_received()) {
                let previous = self.context.progress.revision();
                return Err(Violation::EventOrder { revision: event.revision, previous });
            }
        }
        Ok(())
    }
}

impl Resource {
    /// Returns the revision of the last event or load. The events of an uncached resource reach only its hub.
    fn last_received(&self) -> u64 {
        let published = self.shared.hub.recent(|recent| recent.newest());
        published.max(self.state_in_memory().changed)
    }

    /// A resource that is not loaded yet skips the events, because its load covers them.
    fn receive(&self, events: &[&v1::Event]) {
        // That load holds the lock while it builds indexes. Only this task can finish it, so the check needs no lock.
        if !self.is_loaded() {
            return;
        }

        let _writer = self.shared.writer.lock();
        if let Some(contents) = self.contents() {
            self.apply(&contents, events);
        } else if self.is_uncached() {
            self.relay(events);
        }
    }

    /// The caller holds the writer's lock.
    pub(crate) fn apply(&self, contents: &Contents, events: &[&v1::Event]) {
        let current = contents.state.load_full();
        let mut state = ResourceState::clone(&current);
        let mut changes = Vec::with_capacity(events.len());

        // A change cannot be delivered if its new or its previous value is unreadable.
        let mut has_gap = false;
        let mut resolved = Resolved::new();
        // A load reads at the member's revision, which can be ahead of the session. It then has some events already.
        let new = events.iter().filter(|event| event.revision > current.changed);
        let decoding = Decoding::start(self, new.map(|&event| event.clone()).collect());
        for (event, value) in decoding.events() {
            state.changed = event.revision;

            let Some(name) = self.relative_key(&event.key) else { continue };
            if (has_gap || current.omits_values) && contents.unreadable.get(name).is_some() {
                resolved.insert(name.into());
                has_gap = true;
            }

            let after = match value {
                Some(DecodedValue::Object(object)) => Some(object),
                Some(DecodedValue::Unreadable(unreadable)) => {
                    contents.unreadable.insert(*unreadable);
                    resolved.remove(name);
                    has_gap = true;
                    None
                }
                Some(DecodedValue::Foreign) => continue,
                None => None,
            };

            // Watchers need the body even if the cache does not keep it, so the change then carries the whole object.
            let whole = if self.drops_bodies() { after.clone() } else { None };
            let after = after.map(|object| self.kept_part(object));
            let before = match &after {
                Some(object) => state.insert(object.clone()),
                None => state.remove(name),
            };

            if before.is_some() || after.is_some() {
                changes.push(Change { revision: event.revision, before, after, whole });
            }
        }

        if has_gap {
            self.publish_gap(contents, state, &changes, &resolved);
        } else {
            self.publish(contents, state, changes);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::context::Context;
    use crate::watch::{ChunkLimits, JsonLines, Scope, WatchStart};
    use crate::{CachePolicy, ResourceSpec, value};

    pub(super) fn things() -> (Arc<Context>, Resource) {
        let context = Arc::new(Context::default());
        let spec = ResourceSpec {
            prefix: "/registry/core/things/".into(),
            namespaced: false,
            fields: Vec::new(),
        };
        let resource = Resource::new(spec, CachePolicy::Always, &context);
        resource.replace(Vec::new(), 0, &[], tokio::time::Instant::now());
        (context, resource)
    }

    pub(super) fn put(name: &str, revision: u64) -> v1::Event {
        let json = format!(r#"{{"metadata":{{"name":"{name}"}},"data":"{}"}}"#, "x".repeat(4000));
        v1::Event {
            kind: v1::event::Kind::Put.into(),
            key: format!("/registry/core/things/{name}").into(),
            value: value::pack(json.as_bytes(), r#"{"metadata":{"#.len() as u32),
            revision,
            ..Default::default()
        }
    }

    #[tokio::test]
    async fn bookmark_is_not_older_than_event_of_partially_applied_batch() {
        let (_context, resource) = things();
        let start = WatchStart::After(0);
        let revision = 1;
        let mut watcher = resource
            .watch(start, Scope::default(), None, tokio::time::Instant::now())
            .await
            .unwrap();

        resource.receive(&[&put("a", revision)]);
        watcher.chunk(&JsonLines, ChunkLimits::default()).await.unwrap();
        assert_eq!(watcher.synced_revision(), Some(revision));
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn a_batch_that_several_threads_decode_leaves_the_last_version_of_each_object() {
        let (_context, resource) = things();
        let events = Vec::from_iter((1..=1000).map(|revision| put(&(revision % 10).to_string(), revision)));
        resource.receive(&Vec::from_iter(&events));

        let view = resource.view().unwrap();
        for revision in 991..=1000 {
            assert_eq!(view.get_key(&(revision % 10).to_string()).unwrap().revision(), revision);
        }
    }
}
