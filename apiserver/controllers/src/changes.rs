//! Tells a controller which objects of a namespace have changed since it last asked, so that what it derives from them
//! costs what has changed, and not what exists. A namespace that nobody follows costs nothing.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Weak};

use kuorum_cache::{Namespaces, NotLoaded, Object, Observer, Resource, Snapshot, SnapshotCursor};
use parking_lot::Mutex;

/// A feed may hold this many changes, or as many as there were objects at its start. Beyond that, to start again is
/// no more work than to read them, and a feed that nobody reads cannot grow without bound.
const CHANGES_MIN: usize = 1024;

/// The source of one resource's feeds.
pub struct Changes {
    resource: Resource,
    feeds: Arc<Feeds>,
}

/// One reader's place in the changes of one namespace.
#[derive(Default)]
pub struct Feed(Option<Arc<Mutex<Pending>>>);

/// The objects that a reader must look at again.
pub struct Update {
    /// Whether these are all objects, so that the reader must forget what it has derived.
    pub is_complete: bool,
    all: Option<SnapshotCursor>,
    keys: HashSet<Box<str>>,
    snapshot: Snapshot,
}

struct Pending {
    /// `None` once changes have been missed.
    changed: Option<HashSet<Box<str>>>,
    changes_max: usize,
}

/// By the prefix of the keys that they follow.
#[derive(Default)]
struct Feeds(Mutex<HashMap<String, Vec<Weak<Mutex<Pending>>>>>);

impl Changes {
    /// This must come before the controller's watches, so that an attempt finds the change that has queued it.
    pub fn follow(resource: Resource) -> Self {
        let feeds = Arc::new(Feeds::default());
        resource.add_event_handler(feeds.clone());
        Changes { resource, feeds }
    }

    pub fn resource(&self) -> &Resource {
        &self.resource
    }

    /// Returns what has happened in `namespaces` since the last call with this feed, at least up to the last fence. A
    /// reader that does not apply the whole update must drop the feed.
    pub fn read(&self, namespaces: Namespaces<'_>, feed: &mut Feed) -> Result<Update, NotLoaded> {
        let view = self.resource.view()?;
        let keys = feed
            .0
            .as_ref()
            .and_then(|pending| pending.lock().changed.as_mut().map(std::mem::take));
        if keys.is_none() {
            let changes_max = view.snapshot().cursor(namespaces, "").remaining().max(CHANGES_MIN);
            let pending = Arc::new(Mutex::new(Pending { changed: Some(HashSet::new()), changes_max }));
            self.feeds.add(namespaces, &pending);
            feed.0 = Some(pending);
        }

        // The feed gets each change that this snapshot lacks. The view above may be of objects that have been replaced.
        let snapshot = self.resource.view().inspect_err(|_| feed.0 = None)?.snapshot();
        Ok(Update {
            is_complete: keys.is_none(),
            all: keys.is_none().then(|| snapshot.cursor(namespaces, "")),
            keys: keys.unwrap_or_default(),
            snapshot,
        })
    }
}

impl Update {
    /// Has the reader also look at objects that have not changed.
    pub fn add_keys(&mut self, keys: impl Iterator<Item = Box<str>>) {
        self.keys.extend(keys);
    }

    /// Returns the keys, each with its object unless that is gone.
    pub fn objects(self) -> impl Iterator<Item = (Box<str>, Option<Arc<Object>>)> {
        let Update { all: mut cursor, keys, snapshot, .. } = self;
        let all = std::iter::from_fn(move || cursor.as_mut()?.next_object().cloned());
        let changed = keys.into_iter().map(move |key| {
            let object = snapshot.get(&key).cloned();
            (key, object)
        });
        all.map(|object| (object.key().into(), Some(object))).chain(changed)
    }
}

impl Feeds {
    fn add(&self, namespaces: Namespaces<'_>, pending: &Arc<Mutex<Pending>>) {
        let mut feeds = self.0.lock();
        // This is as rare as the map's own growth, and keeps namespaces that are gone from adding up.
        if feeds.len() == feeds.capacity() {
            feeds.retain(|_, feeds| feeds.iter().any(|feed| feed.strong_count() > 0));
            let remaining = feeds.len();
            feeds.reserve(remaining);
        }
        let feeds = feeds.entry(namespaces.key_prefix()).or_default();
        feeds.retain(|feed| feed.strong_count() > 0);
        feeds.push(Arc::downgrade(pending));
    }
}

impl Observer for Feeds {
    fn replaced(&self, _: &[Arc<Object>]) {
        let all = std::mem::take(&mut *self.0.lock());
        for feed in all.values().flatten().filter_map(Weak::upgrade) {
            feed.lock().changed = None;
        }
    }

    fn replaced_more(&self, objects: &[Arc<Object>]) {
        self.replaced(objects);
    }

    /// Each feed starts again, which fails until the objects are back.
    fn unloaded(&self) {
        self.replaced(&[]);
    }

    fn changed(&self, before: Option<&Arc<Object>>, after: Option<&Arc<Object>>) {
        let Some(object) = after.or(before) else { return };
        let feeds = self.0.lock();
        let following = [object.key().trim_suffix(object.name()), ""]
            .into_iter()
            .filter_map(|prefix| feeds.get(prefix));
        for feed in following.flatten().filter_map(Weak::upgrade) {
            let Pending { changed, changes_max } = &mut *feed.lock();
            changed.take_if(|changed| changed.len() >= *changes_max);
            if let Some(changed) = changed {
                changed.insert(object.key().into());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use kuorum_cache_testing::LoneResource;
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;
    use crate::caches;

    #[tokio::test]
    async fn a_reader_keeps_up_through_bursts_and_reloads_and_rarely_reads_everything() {
        let things = LoneResource::namespaced();
        let changes = Changes::follow(things.resource());
        let mut random = StdRng::seed_from_u64(0);
        let (mut feed, mut known) = (Feed::default(), BTreeMap::new());

        for round in 0..30 {
            let (is_burst, is_reloaded) = (round == 10, round == 20);
            for number in 0..if is_burst { 3 * CHANGES_MIN } else { 20 } {
                let name = if is_burst { number } else { random.random_range(0..40) };
                let name = name.to_string();
                let namespace = if random.random_bool(0.7) { "a" } else { "b" };
                if random.random_bool(0.7) {
                    things.put_json(namespace, &name, r#"{"metadata":{"uid":"u"}}"#).await;
                } else {
                    things.delete(namespace, &name).await;
                }
            }
            if is_reloaded {
                things.reload();
            }

            let update = changes.read(Namespaces::Only("a"), &mut feed).unwrap();
            assert_eq!(update.is_complete, round == 0 || is_burst || is_reloaded, "round {round}");
            if update.is_complete {
                known.clear();
            }
            for (key, object) in update.objects() {
                known.remove(&key);
                known.extend(object.map(|object| (key, object.revision())));
            }
            let actual = caches::objects_in(&things, Namespaces::Only("a"))
                .unwrap()
                .map(|object| (object.key().into(), object.revision()));
            assert_eq!(known, BTreeMap::from_iter(actual), "round {round}");
        }
    }
}
