//! An index of the requested and accepted names of all CRDs, which must be unique within a group.
//!
//! If two CRDs request the same name, the older one gets it, regardless of which front-end syncs them and in what
//! order: the newer one waits until the older one's names are decided.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use kuorum_cache::{Object, Observer};
use kuorum_kinds::custom::conditions;
use kuorum_schema::api::apiextensions_v1::{
    CustomResourceDefinition, CustomResourceDefinitionNames, CustomResourceDefinitionSpec,
    CustomResourceDefinitionStatus,
};
use kuorum_schema::value::ToValue;
use kuorum_schema::{Value, object};
use parking_lot::Mutex;

use crate::runtime::Queue;

/// Observes CRDs and queues those for which a name may have become available.
pub struct NameIndex {
    groups: Mutex<Groups>,
    queue: Queue,
}

/// Keyed by group, then by CRD name.
type Groups = HashMap<String, BTreeMap<String, Entry>>;

struct Entry {
    /// The revision at which the CRD was created.
    created: u64,
    /// The CRD's `spec.names`.
    requested: Value,
    /// The accepted names, in the form `{"status": {"acceptedNames": …}}`.
    accepted: Value,
    /// Whether the names have been accepted or rejected.
    decided: bool,
    /// Whether the status would need no update if no other CRD held any name.
    settled: bool,
}

/// Whether a CRD needs a sync.
#[derive(Debug, PartialEq, Eq)]
pub enum SyncState {
    Settled,
    /// The status may need an update.
    Ready,
    /// An older CRD requests one of the same names and has not been synced yet.
    BlockedByOlder,
}

impl Entry {
    fn of(object: &Object) -> Entry {
        let value = object.value();
        let stored = CustomResourceDefinition::of(&value);
        let requested = stored.spec().names().to_value();

        // The versions make up most of a CRD, and have no part in its names.
        let crd = object!(CustomResourceDefinition {
            METADATA: stored.metadata(),
            SPEC: CustomResourceDefinitionSpec { GROUP: stored.spec().group(), NAMES: requested },
            STATUS: stored.status(),
        });

        let accepted = CustomResourceDefinition::of(&crd).status().accepted_names();
        Entry {
            created: object.create_revision(),
            decided: object.deleting() || conditions::has_names_accepted_condition(&crd),
            settled: object.deleting() || conditions::next_status(&crd, std::iter::empty(), "").is_none(),
            accepted: object!(CustomResourceDefinition {
                STATUS: CustomResourceDefinitionStatus { ACCEPTED_NAMES: accepted }
            }),
            requested,
        }
    }

    /// Whether two CRDs request a common resource name or kind name.
    fn conflicts_with(&self, other: &Entry) -> bool {
        let resources = |names: &CustomResourceDefinitionNames| -> Vec<String> {
            let short = names.short_names().iter();
            [names.plural(), names.singular()]
                .into_iter()
                .chain(short)
                .map(str::to_owned)
                .collect()
        };

        let kinds = |names: &CustomResourceDefinitionNames| vec![names.kind().to_owned(), names.list_kind().to_owned()];
        let shares = |names: &dyn Fn(&CustomResourceDefinitionNames) -> Vec<String>| {
            let theirs: HashSet<String> =
                names(CustomResourceDefinitionNames::of(&other.requested)).into_iter().collect();
            names(CustomResourceDefinitionNames::of(&self.requested))
                .iter()
                .any(|name| !name.is_empty() && theirs.contains(name))
        };
        shares(&resources) || shares(&kinds)
    }
}

impl NameIndex {
    pub fn new(queue: Queue) -> Self {
        NameIndex { groups: Mutex::default(), queue }
    }

    pub fn sync_state(&self, name: &str) -> SyncState {
        let groups = self.groups.lock();
        let Some(group) = groups.get(group_of(name)) else {
            return SyncState::Settled;
        };
        let Some(entry) = group.get(name).filter(|entry| !entry.settled) else {
            return SyncState::Settled;
        };

        let older = |other: &&Entry| other.created < entry.created && !other.decided;
        match group.values().filter(older).any(|other| other.conflicts_with(entry)) {
            true => SyncState::BlockedByOlder,
            false => SyncState::Ready,
        }
    }

    /// Returns the accepted names of the CRDs in the same group, in the form that [`conditions::next_status`] takes.
    pub fn accepted_in_group(&self, name: &str) -> Vec<Value> {
        let groups = self.groups.lock();
        let group = groups.get(group_of(name)).into_iter().flat_map(BTreeMap::values);
        group.map(|entry| entry.accepted.clone()).collect()
    }

    fn update(&self, name: &str, entry: Option<Entry>) {
        let mut groups = self.groups.lock();
        let group = groups.entry(group_of(name).to_owned()).or_default();
        let before = group.remove(name);
        let same = match (&before, &entry) {
            (Some(before), Some(after)) => before.accepted == after.accepted && before.decided == after.decided,
            _ => false,
        };
        if let Some(entry) = entry {
            group.insert(name.to_owned(), entry);
        }

        if !same {
            // A name may have become available to a CRD that is waiting for it.
            group
                .iter()
                .filter(|(_, entry)| !entry.settled)
                .for_each(|(waiting, _)| self.queue.add(waiting));
        }

        if group.is_empty() {
            groups.remove(group_of(name));
        }
    }
}

impl Observer for NameIndex {
    fn replaced(&self, objects: &[Arc<Object>]) {
        // A worker that saw a half-filled index could accept a name that another CRD already has.
        let mut groups = Groups::new();
        for (name, entry) in objects.iter().map(|object| (object.name(), Entry::of(object))) {
            groups
                .entry(group_of(name).to_owned())
                .or_default()
                .insert(name.to_owned(), entry);
        }
        *self.groups.lock() = groups;
    }

    /// Only the controller reads the index, and it pauses meanwhile.
    fn unloaded(&self) {
        self.replaced(&[]);
    }

    fn changed(&self, before: Option<&Arc<Object>>, after: Option<&Arc<Object>>) {
        if let Some(object) = after.or(before) {
            self.update(object.name(), after.map(|object| Entry::of(object)));
        }
    }
}

/// Returns the group from a CRD name, which is `<plural>.<group>`.
fn group_of(name: &str) -> &str {
    name.split_once('.').map_or("", |(_, group)| group)
}

#[cfg(test)]
mod tests {
    use kuorum_cache_testing::InMemory;
    use kuorum_schema::json;

    use kuorum_cache::{Cache, Resource, ResourceSpec, Txn, value};
    use tokio::time::{Duration, Instant};

    use super::*;

    async fn write(cache: &Cache, resource: &Resource, plural: &str, kind: &str, status: Value) {
        let names = json!({"plural": plural, "singular": plural, "kind": kind, "listKind": format!("{kind}List")});
        let name = format!("{plural}.example.com");
        let crd =
            json!({"metadata": {"name": name}, "spec": {"group": "example.com", "names": names}, "status": status});
        let txn = Txn::new().put(resource.key("", &name), value::pack(crd.to_string().as_bytes(), 13));
        cache.commit(txn, Instant::now() + Duration::from_secs(10)).await.unwrap();
    }

    #[tokio::test]
    async fn the_older_of_two_conflicting_crds_is_synced_first() {
        let cache = Cache::memory();
        let spec = ResourceSpec {
            prefix: "/registry/g/definitions/".into(),
            namespaced: false,
            fields: vec![],
        };
        let resource = cache.register(spec);
        cache.start();

        let queue = Queue::new("crd");
        let _open = queue.open();
        let names = Arc::new(NameIndex::new(queue.clone()));
        resource.add_event_handler(names.clone());
        for (plural, kind) in [("z", "Same"), ("a", "Same"), ("b", "Other")] {
            write(&cache, &resource, plural, kind, json!({})).await;
        }

        let states = || ["z.example.com", "a.example.com", "b.example.com"].map(|name| names.sync_state(name));
        assert_eq!(states(), [SyncState::Ready, SyncState::BlockedByOlder, SyncState::Ready]);

        for _ in 0..3 {
            queue.finish(queue.next().await, Ok(crate::runtime::Action::Done));
        }

        // Once the older CRD has its names, the newer one is queued again and finds them taken.
        let conditions =
            json!([{"type": "NamesAccepted", "status": "True"}, {"type": "Established", "status": "True"}]);
        let accepted = json!({"plural": "z", "singular": "z", "kind": "Same", "listKind": "SameList"});
        write(&cache, &resource, "z", "Same", json!({"acceptedNames": accepted, "conditions": conditions})).await;
        assert_eq!(states(), [SyncState::Settled, SyncState::Ready, SyncState::Ready]);
        assert_eq!(&*queue.next().await, "a.example.com");
        assert!(
            names
                .accepted_in_group("a.example.com")
                .iter()
                .any(|other| other["status"]["acceptedNames"]["kind"].as_str().unwrap_or_default() == "Same")
        );
    }
}
