//! The ownership graph: an index of every object that has owner references. Cache observers update it synchronously, so
//! a fence that brings the caches up to date also brings the graph up to date. Objects of extension API servers are
//! added as their watches report them.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use kuorum_cache::{Object, Observer, Resource};
use parking_lot::Mutex;
use serde::Deserialize;
use tokio::sync::Notify;

use crate::queue::Queue;

/// The queue key that requests a resync of all objects.
pub const ALL: &str = "*";
/// The queue key that requests a resync of all objects that have owners.
pub const DEPENDENTS: &str = "+";
/// kube-controller-manager collects no Events, so those that are not cached are not worth reading.
pub const EVENTS: &str = "/registry/core/events/";

/// The `metadata` fields that garbage collection needs.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct GcMetadata {
    pub uid: String,
    pub owner_references: Vec<OwnerReference>,
    pub finalizers: Vec<String>,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(rename_all = "camelCase", default)]
pub struct OwnerReference {
    pub api_version: String,
    pub kind: String,
    pub name: String,
    pub uid: String,
    /// Whether foreground deletion of the owner waits for this object.
    pub block_owner_deletion: Option<bool>,
}

impl OwnerReference {
    pub fn group_version(&self) -> (&str, &str) {
        self.api_version.split_once('/').unwrap_or(("", &self.api_version))
    }
}

impl GcMetadata {
    /// Decodes an object's metadata. Absent fields are empty.
    pub fn from_object(object: &Object) -> Self {
        serde_json::from_str(object.document().member("metadata").unwrap_or_default()).unwrap_or_default()
    }

    pub fn from_json(json: &[u8]) -> Self {
        #[derive(Default, Deserialize)]
        #[serde(default)]
        struct Envelope {
            metadata: GcMetadata,
        }
        serde_json::from_slice::<Envelope>(json).unwrap_or_default().metadata
    }
}

/// The ownership graph. It queues the store keys of objects whose owners or dependents change.
pub struct OwnerGraph {
    links: Mutex<Links>,
    queue: Arc<Queue>,
    /// Notified when an object may have disappeared.
    pub deletions: Notify,
}

#[derive(Default)]
struct Links {
    /// The owners of each dependent, by the dependent's store key.
    owners: HashMap<Arc<str>, Vec<Link>>,
    /// By owner UID: the store keys of its dependents, and whether each blocks its deletion.
    dependents: HashMap<Box<str>, BTreeMap<Arc<str>, bool>>,
    /// The store keys, by UID, of owners in foreground deletion that wait for dependents.
    waiting: HashMap<Box<str>, String>,
    /// The namespaces, by UID, of deleted owners that still have dependents. Upstream: `absentOwnerCache`.
    deleted: HashMap<Box<str>, Box<str>>,
}

#[derive(PartialEq)]
struct Link {
    uid: Box<str>,
    blocks: bool,
}

impl OwnerGraph {
    pub fn new(queue: Arc<Queue>) -> Self {
        OwnerGraph { links: Mutex::default(), queue, deletions: Notify::new() }
    }

    /// Returns an observer that indexes one resource.
    pub fn observer_for(self: &Arc<Self>, resource: &Resource) -> Arc<dyn Observer> {
        Arc::new(GraphObserver { owners: self.clone(), prefix: resource.spec().prefix.clone() })
    }

    pub fn enqueue(&self, key: &str) {
        self.queue.add(key);
    }

    /// Records the owners of the object at `key`, and queues the objects that a change affects.
    pub fn link(&self, key: &Arc<str>, owners: Vec<OwnerReference>) {
        let link =
            |owner: OwnerReference| Link { uid: owner.uid.into(), blocks: owner.block_owner_deletion == Some(true) };
        let has_owners = !owners.is_empty();
        let links = owners.into_iter().map(link).collect();
        let (changed, unblocked) = self.links.lock().set(key, links);
        unblocked.iter().for_each(|owner| self.queue.add(owner));
        if changed && has_owners {
            self.queue.add(key);
        }
    }

    /// Queues the dependents of an object that is gone.
    pub fn owner_deleted(&self, uid: &str) {
        self.links.lock().waiting.remove(uid);
        self.deletions.notify_one();
        self.dependents(uid).iter().for_each(|(key, _)| self.queue.add(key));
    }

    /// Returns whether this front-end has seen the deletion of an object that could own one in `namespace`.
    pub fn was_deleted(&self, uid: &str, namespace: &str) -> bool {
        self.links.lock().deleted.get(uid).is_some_and(|its| its.is_empty() || **its == *namespace)
    }

    /// Queues every object that has owners.
    pub fn enqueue_all(&self) {
        self.links.lock().owners.keys().for_each(|key| self.queue.add(key));
    }

    /// Returns the store keys of the objects that have owners.
    pub fn owned(&self) -> Vec<Arc<str>> {
        self.links.lock().owners.keys().cloned().collect()
    }

    /// Returns the store keys of an owner's dependents, and whether each blocks its deletion.
    pub fn dependents(&self, uid: &str) -> Vec<(Arc<str>, bool)> {
        let links = self.links.lock();
        links.dependents.get(uid).into_iter().flatten().map(|(key, blocks)| (key.clone(), *blocks)).collect()
    }

    /// Registers an owner to be queued when its last blocking dependent is gone. Returns whether it is newly
    /// registered.
    pub fn register_waiting(&self, uid: &str, key: &str) -> bool {
        self.links.lock().waiting.insert(uid.into(), key.to_owned()).is_none()
    }

    /// Clears the waiting owners. A new leader rediscovers them during its resync.
    pub fn clear_waiting(&self) {
        self.links.lock().waiting.clear();
    }
}

impl Links {
    /// Replaces an object's owners. Returns whether they changed, and the keys of owners that are no longer blocked.
    fn set(&mut self, key: &Arc<str>, owners: Vec<Link>) -> (bool, Vec<String>) {
        let before = match owners.is_empty() {
            true => self.owners.remove(key).unwrap_or_default(),
            false if self.owners.get(key) == Some(&owners) => return (false, Vec::new()),
            false => self.owners.remove(key).unwrap_or_default(),
        };
        for link in &before {
            if let Some(dependents) = self.dependents.get_mut(&link.uid) {
                dependents.remove(key);
                if dependents.is_empty() {
                    self.dependents.remove(&link.uid);
                }
            }
        }
        for link in &owners {
            self.dependents.entry(link.uid.clone()).or_default().insert(key.clone(), link.blocks);
        }
        for link in before.iter().filter(|link| !self.dependents.contains_key(&link.uid)) {
            self.deleted.remove(&link.uid);
        }
        let is_unblocked =
            |link: &&Link| !self.dependents.get(&link.uid).is_some_and(|all| all.values().any(|blocks| *blocks));
        let unblocked =
            before.iter().filter(is_unblocked).filter_map(|link| self.waiting.get(&link.uid).cloned()).collect();
        if !owners.is_empty() {
            self.owners.insert(key.clone(), owners);
        }
        (true, unblocked)
    }

    /// Remembers the deletion of an owner until its last dependent is gone.
    fn record_deletion(&mut self, uid: &str, namespace: &str) {
        if self.dependents.contains_key(uid) {
            self.deleted.insert(uid.into(), namespace.into());
        }
    }
}

/// Updates the graph from the events of one resource.
struct GraphObserver {
    owners: Arc<OwnerGraph>,
    prefix: String,
}

impl GraphObserver {
    fn key(&self, object: &Object) -> Arc<str> {
        [&self.prefix, object.key()].concat().into()
    }

    fn link(&self, key: &Arc<str>, object: Option<&Object>) {
        let references =
            object.filter(|object| object.owned()).map(|object| GcMetadata::from_object(object).owner_references);
        self.owners.link(key, references.unwrap_or_default());
    }
}

impl Observer for GraphObserver {
    fn replaced(&self, objects: &[Arc<Object>]) {
        // Links that still hold are never removed, not even briefly: an owner that appeared to have no dependents would
        // lose its `orphan` finalizer, and the dependents would then be deleted.
        for object in objects.iter().filter(|object| object.owned() || object.deleting()) {
            self.changed(None, Some(object));
        }
        let owned: HashSet<&str> = objects.iter().filter(|object| object.owned()).map(|object| object.key()).collect();
        let is_gone = |key: &&Arc<str>| key.strip_prefix(&self.prefix).is_some_and(|key| !owned.contains(key));
        let gone: Vec<Arc<str>> = self.owners.links.lock().owners.keys().filter(is_gone).cloned().collect();
        gone.iter().for_each(|key| self.link(key, None));
        // A restore brings deleted owners back, with their UIDs.
        if !self.owners.links.lock().deleted.is_empty() {
            for object in objects {
                let uid = GcMetadata::from_object(object).uid;
                self.owners.links.lock().deleted.remove(uid.as_str());
            }
        }
        // Owner deletions may have been missed. A newly defined kind has no objects, so none of them can need
        // finalizing.
        self.owners.queue.add(if objects.is_empty() { DEPENDENTS } else { ALL });
        self.owners.deletions.notify_one();
    }

    fn changed(&self, before: Option<&Arc<Object>>, after: Option<&Arc<Object>>) {
        let Some(object) = after.or(before) else { return };
        if before.is_some_and(|object| object.owned()) || after.is_some_and(|object| object.owned()) {
            self.link(&self.key(object), after.map(AsRef::as_ref));
        }
        match (before, after) {
            _ if object.is_placeholder() && self.prefix == EVENTS => {}
            // A terminating object may have gained a finalizer that the collector handles.
            (_, Some(object)) if object.deleting() || object.is_placeholder() => {
                self.owners.queue.add(&self.key(object))
            }
            (Some(gone), None) if !self.owners.links.lock().dependents.is_empty() => {
                let uid = GcMetadata::from_object(gone).uid;
                self.owners.links.lock().record_deletion(&uid, gone.namespace());
                self.owners.owner_deleted(&uid);
            }
            (_, None) => self.owners.deletions.notify_one(),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn links(owners: &[(&str, bool)]) -> Vec<Link> {
        owners.iter().map(|(uid, blocks)| Link { uid: (*uid).into(), blocks: *blocks }).collect()
    }

    #[test]
    fn an_owner_is_queued_when_no_dependent_blocks_it() {
        let mut index = Links::default();
        let (a, b): (Arc<str>, Arc<str>) = ("/pods/a".into(), "/pods/b".into());
        assert_eq!(index.set(&a, links(&[("rs", true), ("other", false)])), (true, vec![]));
        assert_eq!(index.set(&b, links(&[("rs", true)])), (true, vec![]));
        assert_eq!(index.set(&b, links(&[("rs", true)])), (false, vec![]));
        index.waiting.insert("rs".into(), "/replicasets/rs".to_owned());
        assert_eq!(index.set(&a, vec![]), (true, vec![]));
        // The dependent remains but no longer blocks.
        assert_eq!(index.set(&b, links(&[("rs", false)])), (true, vec!["/replicasets/rs".to_owned()]));
        index.set(&b, vec![]);
        assert!(index.owners.is_empty() && index.dependents.is_empty());
    }

    #[test]
    fn a_deletion_is_remembered_only_while_the_owner_has_dependents() {
        let graph = OwnerGraph::new(Arc::new(Queue::new("test")));
        let key: Arc<str> = "/secrets/shop/a".into();
        graph.links.lock().set(&key, links(&[("owner", true)]));
        for uid in ["owner", "childless"] {
            graph.links.lock().record_deletion(uid, "shop");
        }
        graph.links.lock().set(&key, links(&[("owner", false)]));
        assert!(graph.was_deleted("owner", "shop"));
        assert!(!graph.was_deleted("owner", "") && !graph.was_deleted("owner", "other"));
        graph.links.lock().set(&key, vec![]);
        assert!(graph.links.lock().deleted.is_empty());
    }
}
