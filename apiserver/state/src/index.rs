//! Finds the objects of a namespace that have something in common, such as the EndpointSlices of a Service, without
//! reading the others. Upstream: an informer's `Indexer`.

use std::collections::BTreeSet;
use std::sync::Arc;

use kuorum_cache::{NotLoaded, Object, Observer, Resource};
use kuorum_kinds::metadata::object_meta;
use parking_lot::RwLock;

/// Returns the term under which an object is found, if any. It may depend on nothing but the object.
type TermFn = Box<dyn Fn(&Object) -> Option<String> + Send + Sync>;

/// An index of one resource. It is complete after a fence.
pub struct Index {
    resource: Resource,
    entries: Arc<Entries>,
}

struct Entries {
    term: TermFn,
    /// The [`prefix`] and the name of each object that has a term.
    set: RwLock<BTreeSet<Box<str>>>,
}

/// The length keeps a term that a client has chosen from passing for the start of another.
fn prefix(namespace: &str, term: &str) -> String {
    format!("{namespace}/{}/{term}", term.len())
}

impl Index {
    pub fn new(resource: Resource, term: impl Fn(&Object) -> Option<String> + Send + Sync + 'static) -> Self {
        let entries = Arc::new(Entries { term: Box::new(term), set: RwLock::default() });
        resource.observe(entries.clone());
        Index { resource, entries }
    }

    /// Returns the objects with this term, in the order of their names. They may lack their bodies. The index learns
    /// of a change first, so an object may still be in the version before the one that has the term.
    pub fn get(&self, namespace: &str, term: &str) -> Result<Vec<Arc<Object>>, NotLoaded> {
        let view = self.resource.view()?;
        let prefix = prefix(namespace, term);
        let set = self.entries.set.read();
        let entries = set.range(Box::from(prefix.as_str())..);
        let names = entries.map_while(|entry| entry.strip_prefix(&prefix));
        let objects = names.filter_map(|name| view.peek(namespace, name)).collect();

        // An unload since the first view would have emptied the index.
        self.resource.view().map(|_| objects)
    }
}

/// Returns the UID of the owner that controls an object, which may lack its body.
pub fn controller_uid(object: &Object) -> Option<String> {
    let partial = object.owned().then(|| object.partial())?;
    let mut owners = object_meta(&partial).owner_references().iter();
    Some(owners.find(|owner| owner.controller() == Some(true))?.uid().to_owned())
}

impl Entries {
    fn entry(&self, object: &Object) -> Option<Box<str>> {
        let term = (self.term)(object)?;
        Some((prefix(object.namespace(), &term) + object.name()).into())
    }
}

impl Observer for Entries {
    fn replaced(&self, objects: &[Arc<Object>]) {
        let fresh = objects.iter().filter_map(|object| self.entry(object)).collect();
        *self.set.write() = fresh;
    }

    fn unloaded(&self) {
        self.replaced(&[]);
    }

    fn changed(&self, before: Option<&Arc<Object>>, after: Option<&Arc<Object>>) {
        let before = before.and_then(|object| self.entry(object));
        let after = after.and_then(|object| self.entry(object));
        if before == after {
            return;
        }

        let mut set = self.set.write();
        if let Some(before) = before {
            set.remove(&before);
        }
        set.extend(after);
    }
}

#[cfg(test)]
mod tests {
    use kuorum_cache_testing::LoneResource;
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[tokio::test]
    async fn the_index_finds_what_a_walk_finds_through_changes_and_a_reload() {
        const TERMS: [&str; 4] = ["", "x", "x1", "x/1"];
        let term = |object: &Object| TERMS.get(object.revision() as usize % 5).map(|term| (*term).to_owned());
        let things = LoneResource::namespaced();
        let index = Index::new(things.resource(), term);
        let mut random = StdRng::seed_from_u64(0);

        for step in 0..300 {
            let namespace = if random.random_bool(0.7) { "a" } else { "ab" };
            let name = random.random_range(0..20).to_string();
            if random.random_bool(0.7) {
                things.put(namespace, &name).await;
            } else {
                things.delete(namespace, &name).await;
            }
            if step == 150 {
                things.reload();
            }

            let all = things.view().unwrap().snapshot();
            for wanted in TERMS {
                let walked = all
                    .iter()
                    .filter(|object| object.namespace() == "a" && term(object).as_deref() == Some(wanted));
                let found = index.get("a", wanted).unwrap();
                assert!(found.iter().map(|object| object.key()).eq(walked.map(|object| object.key())), "step {step}");
            }
            assert_eq!(index.entries.set.read().len(), all.iter().filter_map(|object| term(object)).count());
        }
    }
}
