//! Who owns whom: an index of every object that has owners, kept by the caches themselves, so that it is never behind
//! them. A fence that has brought them up to date has brought the index.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use kuorum_cache::{Object, Observer, Resource};
use parking_lot::Mutex;
use serde::Deserialize;

use crate::controllers::queue::Queue;

/// In the queue: every object is to be looked at.
pub const ALL: &str = "*";
/// In the queue: every object that has an owner is to be looked at.
pub const DEPENDENTS: &str = "+";

/// The part of `metadata` that says what becomes of an object.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Meta {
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
    /// Whether the owner must wait for the object when it is deleted in the foreground.
    pub block_owner_deletion: Option<bool>,
}

impl Meta {
    /// Reads an object's metadata; what is not there is empty.
    pub fn of(object: &Object) -> Self {
        #[derive(Default, Deserialize)]
        #[serde(default)]
        struct Whole {
            metadata: Meta,
        }
        serde_json::from_slice::<Whole>(object.json()).unwrap_or_default().metadata
    }
}

/// The index, and the queue for those whose owners or dependents have changed: whole store keys.
pub struct Owners {
    links: Mutex<Links>,
    queue: Arc<Queue>,
}

#[derive(Default)]
struct Links {
    /// The owners of each object that has any, by its store key.
    owners: HashMap<Arc<str>, Vec<Link>>,
    /// By the uid of the owner: the store keys of its dependents, and whether it must wait for each.
    dependents: HashMap<Box<str>, BTreeMap<Arc<str>, bool>>,
    /// Owners that wait for dependents to go: their store keys, by uid.
    waiting: HashMap<Box<str>, String>,
}

#[derive(PartialEq)]
struct Link {
    uid: Box<str>,
    blocks: bool,
}

impl Owners {
    pub fn new(queue: Arc<Queue>) -> Self {
        Owners { links: Mutex::default(), queue }
    }

    /// Keeps the index of one resource.
    pub fn follow(self: &Arc<Self>, resource: &Resource) -> Arc<dyn Observer> {
        Arc::new(Follower { owners: self.clone(), prefix: resource.spec().prefix.clone() })
    }

    /// Has every object looked at that has owners.
    pub fn enqueue_all(&self) {
        self.links.lock().owners.keys().for_each(|key| self.queue.add(key));
    }

    /// The dependents of an object, by store key, with whether it must wait for each.
    pub fn dependents(&self, uid: &str) -> Vec<(Arc<str>, bool)> {
        let links = self.links.lock();
        links.dependents.get(uid).into_iter().flatten().map(|(key, blocks)| (key.clone(), *blocks)).collect()
    }

    /// Has an owner looked at again when the last dependent is gone that it must wait for. Returns whether it did not
    /// wait before.
    pub fn wait(&self, uid: &str, key: &str) -> bool {
        self.links.lock().waiting.insert(uid.into(), key.to_owned()).is_none()
    }

    /// Forgets who waits: the next leader finds out by itself.
    pub fn forget_waiting(&self) {
        self.links.lock().waiting.clear();
    }
}

impl Links {
    /// Replaces the owners of an object. Returns whether they have changed, and the keys of owners that need not wait
    /// any longer.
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
        let free = |link: &&Link| !self.dependents.get(&link.uid).is_some_and(|all| all.values().any(|blocks| *blocks));
        let freed = before.iter().filter(free).filter_map(|link| self.waiting.get(&link.uid).cloned()).collect();
        if !owners.is_empty() {
            self.owners.insert(key.clone(), owners);
        }
        (true, freed)
    }
}

/// Keeps the index of one resource.
struct Follower {
    owners: Arc<Owners>,
    prefix: String,
}

impl Follower {
    fn key(&self, object: &Object) -> Arc<str> {
        [&self.prefix, object.key()].concat().into()
    }

    fn link(&self, key: &Arc<str>, object: Option<&Object>) {
        let references = object.filter(|object| object.owned()).map(|object| Meta::of(object).owner_references);
        let link =
            |owner: OwnerReference| Link { uid: owner.uid.into(), blocks: owner.block_owner_deletion == Some(true) };
        let links = references.into_iter().flatten().map(link).collect::<Vec<_>>();
        let has_owners = !links.is_empty();
        let (changed, freed) = self.owners.links.lock().set(key, links);
        freed.iter().for_each(|owner| self.owners.queue.add(owner));
        if changed && has_owners {
            self.owners.queue.add(key);
        }
    }
}

impl Observer for Follower {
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
        // Owners may have gone unseen. A kind that has just been defined has no objects that could wait for the collector.
        self.owners.queue.add(if objects.is_empty() { DEPENDENTS } else { ALL });
    }

    fn changed(&self, before: Option<&Arc<Object>>, after: Option<&Arc<Object>>) {
        let Some(object) = after.or(before) else { return };
        if before.is_some_and(|object| object.owned()) || after.is_some_and(|object| object.owned()) {
            self.link(&self.key(object), after.map(AsRef::as_ref));
        }
        match (before, after) {
            // It may wait for the collector, with another finalizer than before.
            (_, Some(object)) if object.deleting() => self.owners.queue.add(&self.key(object)),
            (Some(gone), None) if !self.owners.links.lock().dependents.is_empty() => {
                let uid = Meta::of(gone).uid;
                self.owners.links.lock().waiting.remove(&*uid);
                self.owners.dependents(&uid).iter().for_each(|(key, _)| self.owners.queue.add(key));
            }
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
    fn an_owner_is_free_when_nothing_blocks_it() {
        let mut index = Links::default();
        let (a, b): (Arc<str>, Arc<str>) = ("/pods/a".into(), "/pods/b".into());
        assert_eq!(index.set(&a, links(&[("rs", true), ("other", false)])), (true, vec![]));
        assert_eq!(index.set(&b, links(&[("rs", true)])), (true, vec![]));
        assert_eq!(index.set(&b, links(&[("rs", true)])), (false, vec![]));
        index.waiting.insert("rs".into(), "/replicasets/rs".to_owned());
        assert_eq!(index.set(&a, vec![]), (true, vec![]));
        // It stays, but no longer blocks.
        assert_eq!(index.set(&b, links(&[("rs", false)])), (true, vec!["/replicasets/rs".to_owned()]));
        index.set(&b, vec![]);
        assert!(index.owners.is_empty() && index.dependents.is_empty());
    }
}
