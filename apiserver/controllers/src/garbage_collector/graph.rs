//! The ownership graph: an index of every object that has owner references. Cache observers update it synchronously, so
//! a fence that brings the caches up to date also brings the graph up to date. Objects of extension API servers are
//! added as their watches report them.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::ops::Bound;
use std::sync::Arc;

use parking_lot::Mutex;

use super::finalizing::Finalizing;
use super::item::OwnerReference;
use crate::runtime::Queue;

/// Begins a key that stands for an owner's dependents from a certain one on.
const BATCH: &str = "dependents from ";
const BATCH_DEPENDENTS: usize = 512;

/// The ownership graph. It queues the keys of objects whose owners or dependents change.
pub struct OwnerGraph {
    links: Mutex<Links>,
    pub queue: Queue,
    pub finalizing: Finalizing,
}

/// An object that references an owner. Those that block the owner's deletion sort last.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Dependent {
    pub blocks: bool,
    pub key: Arc<str>,
}

/// How valid references have named an owner that is gone. Upstream: an entry of the `absentOwnerCache`.
pub struct DeletedOwner {
    /// The versions that were served at its deletion.
    pub api_versions: Vec<String>,
    pub kind: String,
    pub namespace: String,
    pub name: String,
}

#[derive(Default)]
struct Links {
    /// The references of each dependent, by its key. The order lets a resync go in steps.
    references: BTreeMap<Arc<str>, Vec<Link>>,
    /// The owners that have dependents, by their UID.
    owners: HashMap<Box<str>, Owner>,
    /// Those of them that are gone.
    deleted: HashMap<Box<str>, DeletedOwner>,
}

#[derive(PartialEq)]
struct Link {
    uid: Box<str>,
    blocks: bool,
    /// A hash of the whole reference, by which a corrected version, kind or name is noticed.
    digest: u32,
}

impl From<OwnerReference> for Link {
    fn from(reference: OwnerReference) -> Self {
        Link {
            digest: BuildHasherDefault::<DefaultHasher>::new().hash_one(&reference) as u32,
            blocks: reference.block_owner_deletion == Some(true),
            uid: reference.uid.into(),
        }
    }
}

#[derive(Default)]
struct Owner {
    dependents: BTreeSet<Dependent>,
    /// The owner's key, while its deletion in the foreground waits for them.
    waiting: Option<Box<str>>,
    /// Whether a dependent has been created since the owner began to wait, and has not been queued.
    has_latecomer: bool,
}

impl Owner {
    fn blocker(&self) -> Option<&Dependent> {
        self.dependents.last().filter(|dependent| dependent.blocks)
    }
}

impl OwnerGraph {
    pub fn new(queue: Queue) -> Self {
        OwnerGraph {
            links: Mutex::default(),
            finalizing: Finalizing::new(queue.clone()),
            queue,
        }
    }

    /// Records the references of the object at `key`, and queues the objects that a change affects.
    pub fn link(&self, key: &Arc<str>, references: Vec<OwnerReference>) {
        let new: Vec<Link> = references.into_iter().map(Link::from).collect();

        let mut links = self.links.lock();
        if links.references.get(key) == Some(&new) {
            return;
        }

        let is_due = !new.is_empty() && !links.defer_latecomer(key, &new);
        links.set(key, new).iter().for_each(|owner| self.queue.add(owner));
        if is_due {
            self.queue.add(key);
        }
    }

    /// Queues the dependents of an object that is gone.
    pub fn owner_deleted(&self, uid: &str) {
        self.unregister_waiting(uid);
        self.with_owner(uid, |owner| self.queue_dependents(uid, owner.dependents.iter()));
    }

    /// Queues the next batch of dependents, if `key` stands for one. Returns whether it does.
    pub fn queue_batch(&self, key: &str) -> bool {
        let batch = key.strip_prefix(BATCH).map(|batch| Vec::from_iter(batch.splitn(3, '\0')));
        let Some(&[blocks, first, uid]) = batch.as_deref() else {
            return false;
        };
        let first = Dependent { blocks: blocks == "true", key: first.into() };
        self.with_owner(uid, |owner| self.queue_dependents(uid, owner.dependents.range(first..)));
        true
    }

    /// Queues one batch, and behind it a key for the rest. The keys of all of a large Job's Pods would take a sixth as
    /// much memory as the Pods, just when their deletion is meant to free some.
    fn queue_dependents<'a>(&self, uid: &str, mut dependents: impl Iterator<Item = &'a Dependent>) {
        let batch = dependents.by_ref().take(BATCH_DEPENDENTS);
        batch.for_each(|dependent| self.queue.add(&dependent.key));
        if let Some(Dependent { blocks, key }) = dependents.next() {
            self.queue.add(&format!("{BATCH}{blocks}\0{key}\0{uid}"));
        }
    }

    /// Remembers the deletion of an owner until its last dependent is gone.
    pub fn record_deletion(&self, uid: &str, describe: impl FnOnce() -> Option<DeletedOwner>) {
        let mut links = self.links.lock();
        if links.owners.contains_key(uid)
            && let Some(deleted) = describe()
        {
            links.deleted.insert(uid.into(), deleted);
        }
    }

    pub fn forget_deletion(&self, uid: &str) {
        self.links.lock().deleted.remove(uid);
    }

    pub fn has_deletions(&self) -> bool {
        !self.links.lock().deleted.is_empty()
    }

    /// Whether this front-end has seen the deletion of exactly the object that a dependent in `namespace` references.
    pub fn was_deleted(&self, reference: &OwnerReference, namespace: &str) -> bool {
        let is_referenced = |deleted: &DeletedOwner| {
            deleted.api_versions.contains(&reference.api_version)
                && reference.has_kind(&deleted.kind)
                && (deleted.namespace.is_empty() || deleted.namespace == namespace)
                && deleted.name == reference.name
        };
        self.links.lock().deleted.get(&*reference.uid).is_some_and(is_referenced)
    }

    pub fn is_empty(&self) -> bool {
        self.links.lock().references.is_empty()
    }

    /// Returns the keys with this prefix of the objects that have owners.
    pub fn owned_in(&self, prefix: &str) -> Vec<Arc<str>> {
        let links = self.links.lock();
        links
            .keys_from(prefix)
            .take_while(|key| key.starts_with(prefix))
            .cloned()
            .collect()
    }

    pub fn dependents(&self, uid: &str) -> Vec<Dependent> {
        self.with_owner(uid, |owner| owner.dependents.iter().cloned().collect())
            .unwrap_or_default()
    }

    /// Returns a dependent that blocks the deletion of an owner. The owner is queued when none is left, and again when
    /// it has no dependents at all. The first call queues its dependents.
    pub fn register_waiting(&self, uid: &str, key: &str) -> Option<Dependent> {
        self.with_owner(uid, |owner| {
            if owner.waiting.replace(key.into()).is_none() {
                self.queue_dependents(uid, owner.dependents.iter());
            }
            owner.blocker().cloned()
        })?
    }

    pub fn unregister_waiting(&self, uid: &str) {
        self.with_owner(uid, |owner| owner.waiting = None);
    }

    /// Queues one batch of all dependents, from the key `start` on. Returns the key at which the next batch begins.
    pub fn resync(&self, start: &str) -> Option<String> {
        let mut links = self.links.lock();
        // The waiting owners register anew, because a restore may have undone their deletion.
        if start.is_empty() {
            links.owners.values_mut().for_each(|owner| owner.waiting = None);
            self.queue.add_waiting();
        }

        let mut keys = links.keys_from(start);
        keys.by_ref().take(BATCH_DEPENDENTS).for_each(|key| self.queue.add(key));
        keys.next().map(|key| key.to_string())
    }

    /// Returns `None` if no object references the UID.
    fn with_owner<T>(&self, uid: &str, action: impl FnOnce(&mut Owner) -> T) -> Option<T> {
        self.links.lock().owners.get_mut(uid).map(action)
    }
}

impl Links {
    fn keys_from(&self, start: &str) -> impl Iterator<Item = &Arc<str>> + use<'_> {
        let bounds = (Bound::Included(start), Bound::Unbounded);
        self.references.range::<str, _>(bounds).map(|(key, _)| key)
    }

    /// Records and returns whether a new dependent's only owner is already blocked by other dependents. As upstream,
    /// the new dependent stays until one of those is gone.
    fn defer_latecomer(&mut self, key: &str, links: &[Link]) -> bool {
        let [link] = links else { return false };
        let Some(owner) = self.owners.get_mut(&link.uid) else {
            return false;
        };

        let is_late = owner.waiting.is_some() && owner.blocker().is_some() && !self.references.contains_key(key);
        owner.has_latecomer |= is_late;
        is_late
    }

    /// Replaces an object's references. Returns the keys of the waiting owners that may go on.
    fn set(&mut self, key: &Arc<str>, links: Vec<Link>) -> Vec<Box<str>> {
        let dependent = |link: &Link| Dependent { blocks: link.blocks, key: key.clone() };

        let before = self.references.remove(key).unwrap_or_default();
        for link in &before {
            if let Some(owner) = self.owners.get_mut(&link.uid) {
                owner.dependents.remove(&dependent(link));
            }
        }

        for link in &links {
            self.owners
                .entry(link.uid.clone())
                .or_default()
                .dependents
                .insert(dependent(link));
        }

        if !links.is_empty() {
            self.references.insert(key.clone(), links);
        }

        before.iter().filter_map(|link| self.release(link)).collect()
    }

    /// Forgets an owner that has lost its last dependent. Returns its key if it has waited for the `removed` link.
    fn release(&mut self, removed: &Link) -> Option<Box<str>> {
        let owner = self.owners.get_mut(&removed.uid)?;
        if owner.dependents.is_empty() {
            self.deleted.remove(&removed.uid);
            return self.owners.remove(&removed.uid)?.waiting;
        }
        // The owner will register anew, which queues its dependents.
        if std::mem::take(&mut owner.has_latecomer) {
            return owner.waiting.take();
        }
        if removed.blocks && owner.blocker().is_none() {
            return owner.waiting.clone();
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(graph: &OwnerGraph, key: &str, owners: &[(&str, bool)]) -> Vec<Box<str>> {
        let links = owners
            .iter()
            .map(|(uid, blocks)| Link { uid: (*uid).into(), blocks: *blocks, digest: 0 });
        graph.links.lock().set(&key.into(), links.collect())
    }

    #[test]
    fn an_owner_is_queued_when_no_dependent_blocks_it_and_when_none_is_left() {
        let graph = OwnerGraph::new(Queue::new("test"));
        set(&graph, "a", &[("rs", true), ("other", false)]);
        set(&graph, "b", &[("rs", true)]);
        set(&graph, "c", &[("rs", false)]);
        assert_eq!(graph.register_waiting("rs", "key").unwrap().key, "b".into());

        assert_eq!(set(&graph, "a", &[]), []);
        assert_eq!(set(&graph, "b", &[("rs", false)]), ["key".into()]);
        assert_eq!(set(&graph, "c", &[]), []);
        assert_eq!(set(&graph, "b", &[]), ["key".into()]);
        assert!(graph.is_empty() && graph.links.lock().owners.is_empty());
    }

    #[tokio::test]
    async fn a_resync_queues_each_dependent_in_bounded_steps() {
        let queue = Queue::new("test");
        let _open = queue.open();
        let graph = OwnerGraph::new(queue.clone());
        for number in 0..=BATCH_DEPENDENTS {
            set(&graph, &format!("pods/{number}"), &[("job", true)]);
        }
        set(&graph, "jobs/a", &[("cron", true)]);
        set(&graph, "secrets/a", &[("job", true)]);

        let rest = graph.resync("").unwrap();
        assert_eq!(queue.backlog(), BATCH_DEPENDENTS);
        assert_eq!(graph.resync(&rest), None);
        assert_eq!(queue.backlog(), BATCH_DEPENDENTS + 3);
        assert_eq!(graph.owned_in("jobs/"), ["jobs/a".into()]);
    }

    #[test]
    fn a_deletion_counts_only_for_exact_references_and_while_there_are_any() {
        let graph = OwnerGraph::new(Queue::new("test"));
        set(&graph, "a", &[("uid", true)]);
        graph.record_deletion("uid", || {
            let api_versions = vec!["a.io/v1".to_owned()];
            Some(DeletedOwner {
                api_versions,
                kind: "Widget".into(),
                namespace: "shop".into(),
                name: "w".into(),
            })
        });
        set(&graph, "a", &[("uid", false)]);

        for (api_version, kind, namespace, name, expected) in [
            ("a.io/v1", "Widget", "shop", "w", true),
            ("a.io/v1", "widget", "shop", "w", true),
            ("a.io/v1", "WIDGET", "shop", "w", false),
            ("a.io/v2", "Widget", "shop", "w", false),
            ("a.io/v1", "Widget", "", "w", false),
            ("a.io/v1", "Widget", "shop", "other", false),
        ] {
            let reference = OwnerReference {
                api_version: api_version.into(),
                kind: kind.into(),
                name: name.into(),
                uid: "uid".into(),
                block_owner_deletion: None,
            };
            assert_eq!(graph.was_deleted(&reference, namespace), expected, "{reference} in {namespace:?}");
        }

        set(&graph, "a", &[]);
        assert!(!graph.has_deletions());
    }
}
