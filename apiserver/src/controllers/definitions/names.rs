//! The names of all definitions, wanted and accepted: two kinds of one group do not share any.
//!
//! Of two definitions that want the same name the older one gets it, whichever front-end looks at them, and in whatever
//! order: the younger one waits until the names of the older one are decided.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use kuorum_cache::{Object, Observer};
use kuorum_kinds::custom::conditions;
use kuorum_kinds::value::{get, items, text};
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::controllers::queue::Queue;

/// Follows the definitions, and adds those to a queue that are to be looked at.
pub struct Names {
    groups: Mutex<Groups>,
    queue: Arc<Queue>,
}

/// By group, then by the name of the definition.
type Groups = HashMap<String, BTreeMap<String, Entry>>;

struct Entry {
    /// The store's revision at which the definition was made.
    created: u64,
    /// `spec.names`
    wanted: Value,
    /// `{"status": {"acceptedNames": …}}`
    accepted: Value,
    /// Its names were looked at.
    decided: bool,
    /// If no other definition had any name, there would be nothing to be said of it.
    settled: bool,
}

/// Where a definition is.
#[derive(Debug, PartialEq, Eq)]
pub enum Place {
    Settled,
    /// There may be something to be said of it.
    Next,
    /// An older definition wants one of its names, and was not looked at yet.
    BehindAnOlderOne,
}

/// A definition without its versions, which are most of it.
#[derive(Deserialize)]
struct Brief {
    /// Its managed fields can be nested deeper than serde_json reads.
    metadata: Box<serde_json::value::RawValue>,
    spec: BriefSpec,
    #[serde(default)]
    status: Value,
}

#[derive(Deserialize)]
struct BriefSpec {
    group: Value,
    names: Value,
}

impl Entry {
    fn read(object: &Object) -> Option<Entry> {
        let brief: Brief = serde_json::from_slice(object.json()).ok()?;
        let wanted = brief.spec.names;
        let spec = json!({"group": brief.spec.group, "names": wanted});
        let metadata = kuorum_schema::codec::parse(brief.metadata.get().as_bytes()).ok()?;
        let crd = json!({"metadata": metadata, "spec": spec, "status": brief.status});
        Some(Entry {
            created: object.create_revision(),
            decided: object.deleting() || conditions::is_decided(&crd),
            settled: object.deleting() || conditions::next(&crd, std::iter::empty(), "").is_none(),
            accepted: json!({"status": {"acceptedNames": get(&crd, "status.acceptedNames")}}),
            wanted,
        })
    }

    /// Whether two definitions want a name in common, as a resource or as a kind.
    fn rivals(&self, other: &Entry) -> bool {
        let resources = |names: &Value| -> Vec<String> {
            let short = items(names, "shortNames").iter().filter_map(Value::as_str);
            [text(names, "plural"), text(names, "singular")].into_iter().chain(short).map(str::to_owned).collect()
        };
        let kinds = |names: &Value| ["kind", "listKind"].map(|key| text(names, key).to_owned()).to_vec();
        let shares = |names: &dyn Fn(&Value) -> Vec<String>| {
            let theirs: HashSet<String> = names(&other.wanted).into_iter().collect();
            names(&self.wanted).iter().any(|name| !name.is_empty() && theirs.contains(name))
        };
        shares(&resources) || shares(&kinds)
    }
}

impl Names {
    pub fn new(queue: Arc<Queue>) -> Self {
        Names { groups: Mutex::default(), queue }
    }

    pub fn place(&self, name: &str) -> Place {
        let groups = self.groups.lock();
        let Some(group) = groups.get(group_of(name)) else { return Place::Settled };
        let Some(entry) = group.get(name).filter(|entry| !entry.settled) else { return Place::Settled };
        let older = |other: &&Entry| other.created < entry.created && !other.decided;
        match group.values().filter(older).any(|other| other.rivals(entry)) {
            true => Place::BehindAnOlderOne,
            false => Place::Next,
        }
    }

    /// The names that the definitions of the group have, as [`conditions::next`] wants them.
    pub fn accepted_in_group(&self, name: &str) -> Vec<Value> {
        let groups = self.groups.lock();
        let group = groups.get(group_of(name)).into_iter().flat_map(BTreeMap::values);
        group.map(|entry| entry.accepted.clone()).collect()
    }

    fn learn(&self, name: &str, entry: Option<Entry>) {
        let mut groups = self.groups.lock();
        let group = groups.entry(group_of(name).to_owned()).or_default();
        let before = group.remove(name);
        let same = match (&before, &entry) {
            (Some(before), Some(now)) => before.accepted == now.accepted && before.decided == now.decided,
            _ => false,
        };
        if let Some(entry) = entry {
            group.insert(name.to_owned(), entry);
        }
        self.queue.add(name);
        if !same {
            // Who waits for a name may have it now.
            group.iter().filter(|(_, entry)| !entry.settled).for_each(|(waiting, _)| self.queue.add(waiting));
        }
        if group.is_empty() {
            groups.remove(group_of(name));
        }
    }
}

impl Observer for Names {
    fn replaced(&self, objects: &[Arc<Object>]) {
        // A worker that saw a half-filled index could accept a name that another CRD already has.
        let mut groups = Groups::new();
        for (name, entry) in objects.iter().filter_map(|object| Some((object.name(), Entry::read(object)?))) {
            groups.entry(group_of(name).to_owned()).or_default().insert(name.to_owned(), entry);
        }
        *self.groups.lock() = groups;
        objects.iter().for_each(|object| self.queue.add(object.name()));
    }

    fn changed(&self, before: Option<&Arc<Object>>, after: Option<&Arc<Object>>) {
        if let Some(object) = after.or(before) {
            self.learn(object.name(), after.and_then(|object| Entry::read(object)));
        }
    }
}

/// Definitions are named `<plural>.<group>`.
fn group_of(name: &str) -> &str {
    name.split_once('.').map_or("", |(_, group)| group)
}

#[cfg(test)]
mod tests {
    use kuorum_cache::{Resource, ResourceSpec, Store, Txn, value};
    use tokio::time::{Duration, Instant};

    use super::*;

    async fn write(store: &Store, resource: &Resource, plural: &str, kind: &str, status: Value) {
        let names = json!({"plural": plural, "singular": plural, "kind": kind, "listKind": format!("{kind}List")});
        let name = format!("{plural}.example.com");
        let crd =
            json!({"metadata": {"name": name}, "spec": {"group": "example.com", "names": names}, "status": status});
        let txn = Txn::new().put(resource.key("", &name), value::pack(crd.to_string().as_bytes(), 13));
        store.commit(txn, Instant::now() + Duration::from_secs(10)).await.unwrap();
    }

    #[tokio::test]
    async fn the_older_of_two_rivals_comes_first() {
        let store = Store::memory();
        let spec = ResourceSpec { prefix: "/registry/g/definitions/".into(), namespaced: false, fields: vec![] };
        let resource = store.register(spec);
        store.start();
        let queue = Arc::new(Queue::default());
        let _open = queue.open();
        let names = Arc::new(Names::new(queue.clone()));
        resource.follow(names.clone());
        for (plural, kind) in [("z", "Same"), ("a", "Same"), ("b", "Other")] {
            write(&store, &resource, plural, kind, json!({})).await;
        }
        let places = || ["z.example.com", "a.example.com", "b.example.com"].map(|name| names.place(name));
        assert_eq!(places(), [Place::Next, Place::BehindAnOlderOne, Place::Next]);
        for _ in 0..3 {
            queue.next().await;
        }
        // The older one has its names: the other one has another look, and finds them taken.
        let conditions =
            json!([{"type": "NamesAccepted", "status": "True"}, {"type": "Established", "status": "True"}]);
        let accepted = json!({"plural": "z", "singular": "z", "kind": "Same", "listKind": "SameList"});
        write(&store, &resource, "z", "Same", json!({"acceptedNames": accepted, "conditions": conditions})).await;
        assert_eq!(places(), [Place::Settled, Place::Next, Place::Next]);
        assert_eq!(queue.next().await, "a.example.com");
        assert!(
            names
                .accepted_in_group("a.example.com")
                .iter()
                .any(|other| text(other, "status.acceptedNames.kind") == "Same")
        );
    }
}
