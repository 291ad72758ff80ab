//! Model-based tests with random transactions, and watchers with random selectors and start revisions. Each watcher's
//! stream must be complete, ordered and free of duplicates, and each snapshot must match the model, whenever the
//! resource is evicted and returns.

use std::assert_matches;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use kuorum_cache::watch::{ChunkLimits, Filter, JsonLines, Scope, WatchError, WatchStart, Watcher};
use kuorum_cache::{
    CachePolicy, CommitOutcome, Evictable, Field, Object, Resource, ResourceSpec, Snapshot, SnapshotError, Store, Txn,
    value,
};
use kuorum_cache_testing::InMemory;
use proptest::prelude::*;
use tokio::time::Instant;

/// A test object with a one-character label and field.
#[derive(Clone, Debug, PartialEq)]
struct Thing {
    label: char,
    field: char,
}

#[derive(Clone, Debug)]
enum ModelStep {
    /// One transaction of several puts (`Some`) and deletes.
    Write(Vec<(String, Option<Thing>)>),
    /// A new watcher: selection, and how many revisions back it begins (`None`: with the state).
    Watch(Selection, Option<u64>),
    /// One watcher reads a few events.
    Read(prop::sample::Index),
    /// A list is taken and compared, and retained for later.
    List,
    /// The cache is loaded again, and then knows no earlier event.
    Restart,
    Evict,
    /// The bodies begin to return, while further steps follow.
    Restore,
}

#[derive(Clone, Debug, Default)]
struct Selection {
    namespace: Option<String>,
    name: Option<String>,
    field: Option<char>,
    label: Option<char>,
    label_source: LabelSource,
}

/// How a watcher's filter finds the label.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
enum LabelSource {
    #[default]
    Labels,
    Index,
    Body,
}

impl Selection {
    fn filter(&self) -> Option<Filter> {
        let label = self.label?.to_string();
        let reads_bodies = self.label_source == LabelSource::Body;
        let required_label = (self.label_source == LabelSource::Index).then(|| Box::new(("l".into(), label.clone())));
        let accepts = Arc::new(move |object: &Object| match reads_bodies {
            true => object.value()["metadata"]["labels"]["l"] == label.as_str(),
            false => object.labels().get("l") == Some(&label),
        });
        Some(Filter { accepts, reads_bodies, required_label })
    }

    fn matches(&self, key: &str, thing: &Thing) -> bool {
        let (namespace, name) = key.split_once('/').unwrap();
        self.namespace.as_deref().is_none_or(|n| n == namespace)
            && self.name.as_deref().is_none_or(|n| n == name)
            && self.field.is_none_or(|f| f == thing.field)
            && self.label.is_none_or(|l| l == thing.label)
    }
}

fn letter() -> impl Strategy<Value = char> {
    prop::sample::select(vec!['x', 'y', 'z'])
}

fn step() -> impl Strategy<Value = ModelStep> {
    let key = (0..3u8, 0..4u8).prop_map(|(ns, name)| format!("ns{ns}/o{name}"));
    let thing = prop::option::weighted(0.7, (letter(), letter()).prop_map(|(label, field)| Thing { label, field }));
    let writes =
        prop::collection::btree_map(key, thing, 1..4).prop_map(|ops| ModelStep::Write(ops.into_iter().collect()));

    let selection = (
        prop::option::of((0..3u8).prop_map(|n| format!("ns{n}"))),
        prop::option::weighted(0.3, (0..4u8).prop_map(|n| format!("o{n}"))),
        prop::option::weighted(0.3, letter()),
        prop::option::weighted(0.5, letter()),
        prop::sample::select(vec![LabelSource::Labels, LabelSource::Index, LabelSource::Body]),
    )
        .prop_map(|(namespace, name, field, label, label_source)| Selection {
            namespace,
            name,
            field,
            label,
            label_source,
        });

    let steps = prop_oneof![
        8 => writes,
        2 => (selection, prop::option::of(0..40u64)).prop_map(|(s, back)| ModelStep::Watch(s, back)),
        4 => any::<prop::sample::Index>().prop_map(ModelStep::Read),
        1 => Just(ModelStep::List),
    ];
    prop_oneof![60 => steps, 1 => Just(ModelStep::Restart), 2 => Just(ModelStep::Evict), 2 => Just(ModelStep::Restore)]
}

/// `(type, key, revision)`
type ObservedEvent = (String, String, u64);

struct ModelWatcher {
    selection: Selection,
    watcher: Watcher,
    seen: Vec<ObservedEvent>,
    /// The complete stream that the model expects so far.
    expected: Vec<ObservedEvent>,
}

impl ModelWatcher {
    /// Reads all events, and lets reads of the store run meanwhile.
    async fn catch_up(&mut self, events: usize) {
        // A paused clock does not advance while this loop yields.
        let started = std::time::Instant::now();
        while self.read(events) || self.watcher.synced_revision().is_none() {
            assert!(started.elapsed() < Duration::from_secs(120), "the watcher does not catch up");
            tokio::task::yield_now().await;
        }
    }

    fn read(&mut self, events: usize) -> bool {
        let mut cx = Context::from_waker(Waker::noop());
        match self.watcher.poll_chunk(&mut cx, &JsonLines, ChunkLimits { events, bytes: 400 }) {
            Poll::Pending => false,
            Poll::Ready(chunk) => {
                let chunk = chunk.expect("no watcher expires here");
                for line in chunk.bytes.split(|b| *b == b'\n').filter(|line| !line.is_empty()) {
                    let event: kuorum_schema::Value = serde_json::from_slice(line).unwrap();
                    let meta = &event["object"]["metadata"];
                    let text = |v: &kuorum_schema::Value| v.as_str().unwrap().to_owned();
                    let key = format!("{}/{}", text(&meta["namespace"]), text(&meta["name"]));
                    self.seen
                        .push((text(&event["type"]), key, text(&meta["resourceVersion"]).parse().unwrap()));
                }
                true
            }
        }
    }
}

#[derive(Default)]
struct Model {
    shares_revisions: bool,
    revision: u64,
    current: BTreeMap<String, (Thing, u64)>,
    /// `(revision, key, before, after)`
    log: Vec<(u64, String, Option<Thing>, Option<Thing>)>,
    lists: Vec<(u64, BTreeMap<String, u64>)>,
}

impl Model {
    fn versions(&self) -> BTreeMap<String, u64> {
        self.current
            .iter()
            .map(|(key, (_, revision))| (key.clone(), *revision))
            .collect()
    }

    fn expected(
        &self,
        selection: &Selection,
        entry: &(u64, String, Option<Thing>, Option<Thing>),
    ) -> Option<ObservedEvent> {
        let (revision, key, before, after) = entry;
        let hit = |thing: &Option<Thing>| thing.as_ref().is_some_and(|thing| selection.matches(key, thing));
        let kind = match (hit(before), hit(after)) {
            (false, false) => return None,
            (false, true) => "ADDED",
            (true, true) => "MODIFIED",
            (true, false) => "DELETED",
        };
        Some((kind.to_owned(), key.clone(), *revision))
    }
}

fn packed(key: &str, thing: &Thing) -> bytes::Bytes {
    let (namespace, name) = key.split_once('/').unwrap();
    let Thing { label, field } = thing;
    let json = format!(
        r#"{{"metadata":{{"name":"{name}","namespace":"{namespace}","labels":{{"l":"{label}"}}}},"spec":{{"f":"{field}"}}}}"#
    );
    value::pack(json.as_bytes(), r#"{"metadata":{"#.len() as u32)
}

struct Fixture {
    store: Store,
    resource: Resource,
    model: Model,
    watchers: Vec<ModelWatcher>,
}

impl Fixture {
    fn new() -> Self {
        Self::with_policy(CachePolicy::Always)
    }

    fn with_policy(policy: CachePolicy) -> Self {
        let store = Store::memory();
        let field = Field::new("spec.nodeName", |object| object["spec"]["f"].as_str().unwrap_or("").to_owned());
        let spec = ResourceSpec {
            prefix: "/registry/g/things/".into(),
            namespaced: true,
            fields: vec![field],
        };

        let resource = store.register_with(spec, policy);
        store.start();
        Fixture {
            store,
            resource,
            model: Model::default(),
            watchers: Vec::new(),
        }
    }

    async fn step(&mut self, step: ModelStep) {
        match step {
            ModelStep::Write(ops) => self.write(ops).await,
            ModelStep::Watch(selection, back) => self.watch(selection, back).await,
            ModelStep::Read(which) if !self.watchers.is_empty() => {
                let which = which.index(self.watchers.len());
                self.watchers[which].read(2);
                tokio::task::yield_now().await;
            }
            ModelStep::Read(_) => {}
            ModelStep::Restart => {
                self.finish().await;
                self.watchers.clear();
                self.store.unregister(&self.resource.spec().prefix);
                self.resource = self.store.register_with(self.resource.spec().clone(), self.resource.policy());
            }
            ModelStep::Evict => self.resource.evict().await,
            ModelStep::Restore => {
                let resource = self.resource.clone();
                tokio::spawn(async move { resource.restore_bodies().await });
                tokio::task::yield_now().await;
            }
            ModelStep::List => {
                // The later pages of an uncached resource come from the store.
                if let Ok(snapshot) = self.resource.view().map(|view| view.snapshot()) {
                    assert_eq!(snapshot.revision(), self.model.revision);
                    self.resource.retain(&snapshot);
                }
                self.model.lists.push((self.model.revision, self.model.versions()));
            }
        }

        assert_eq!(self.store.check_invariants(), Ok(()));
    }

    async fn write(&mut self, ops: Vec<(String, Option<Thing>)>) {
        let mut txn = Txn::new();
        let mut entries = Vec::new();
        for (key, thing) in ops {
            let revision = self.model.revision + 1 + if self.model.shares_revisions { 0 } else { entries.len() as u64 };
            let (namespace, name) = key.split_once('/').unwrap();
            let store_key = self.resource.key(namespace, name);
            let before = self.model.current.remove(&key).map(|(thing, _)| thing);
            match &thing {
                Some(thing) => {
                    txn = txn.put(store_key, packed(&key, thing));
                    self.model.current.insert(key.clone(), (thing.clone(), revision));
                }
                None => txn = txn.delete(store_key),
            }

            if before.is_some() || thing.is_some() {
                entries.push((revision, key, before, thing));
            }
        }

        self.model.revision = entries.last().map_or(self.model.revision, |last| last.0);
        let outcome = self.store.commit(txn, deadline()).await.unwrap();
        assert_matches!(outcome, CommitOutcome::Committed(at) if at == self.model.revision);

        for watcher in &mut self.watchers {
            let model = &self.model;
            watcher
                .expected
                .extend(entries.iter().filter_map(|entry| model.expected(&watcher.selection, entry)));
        }
        self.model.log.extend(entries);
    }

    async fn watch(&mut self, selection: Selection, back: Option<u64>) {
        let start = back.map(|back| self.model.revision.saturating_sub(back));
        let scope = Scope {
            namespace: selection.namespace.clone(),
            name: selection.name.clone(),
            field: selection.field.map(|field| (0, field.to_string())),
        };

        let expected = match start {
            None => {
                let selected = self
                    .model
                    .current
                    .iter()
                    .filter(|(key, (thing, _))| selection.matches(key, thing));
                selected
                    .map(|(key, (_, revision))| ("ADDED".to_owned(), key.clone(), *revision))
                    .collect()
            }
            Some(after) => {
                let later = self.model.log.iter().filter(|entry| entry.0 > after);
                later.filter_map(|entry| self.model.expected(&selection, entry)).collect()
            }
        };

        let start = start.map_or(WatchStart::State, WatchStart::After);
        let watcher = self.resource.watch(start, scope, selection.filter(), deadline()).await.unwrap();
        self.watchers
            .push(ModelWatcher { selection, watcher, seen: Vec::new(), expected });
    }

    /// Returns the revision in the body of each object.
    async fn versions(&self, snapshot: &Snapshot) -> BTreeMap<String, u64> {
        let objects = self
            .resource
            .load_bodies(snapshot, snapshot.iter().cloned().collect(), deadline())
            .await;
        let revision = |object: &Object| object.value()["metadata"]["resourceVersion"].as_str()?.parse().ok();
        objects
            .unwrap()
            .iter()
            .map(|object| (object.key().to_owned(), revision(object).unwrap()))
            .collect()
    }

    async fn finish(&mut self) {
        assert_eq!(self.store.check_invariants(), Ok(()));

        for (key, revision) in self.model.versions() {
            let (namespace, name) = key.split_once('/').unwrap();
            let object = self.resource.read(namespace, name, deadline()).await.unwrap().unwrap();
            assert!(object.has_body() && object.revision() == revision, "{object:?}");
        }

        self.model.lists.push((self.model.revision, self.model.versions()));
        for (revision, expected) in &self.model.lists {
            let snapshot = self.resource.snapshot_at(*revision, deadline()).await.unwrap();
            assert_eq!(&self.versions(&snapshot).await, expected);
        }

        for watcher in &mut self.watchers {
            watcher.catch_up(3).await;
            assert_eq!(watcher.seen, watcher.expected, "{:?}", watcher.selection);
            assert_eq!(watcher.watcher.synced_revision(), Some(self.model.revision));
        }
    }
}

fn deadline() -> Instant {
    Instant::now() + Duration::from_secs(10)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, failure_persistence: None, ..ProptestConfig::default() })]
    #[test]
    fn every_stream_is_complete_and_ordered(
        steps in prop::collection::vec(step(), 1..120),
        evictable in prop_oneof![3 => Just(Evictable::Bodies), 1 => Just(Evictable::Everything)],
        shares_revisions: bool,
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        runtime.block_on(async {
            let mut fixture = Fixture::with_policy(CachePolicy::IfRoom(evictable));
            if shares_revisions {
                fixture.model.shares_revisions = true;
                fixture.store.memory_backend().unwrap().share_revisions();
            }
            for step in steps {
                fixture.step(step).await;
            }
            fixture.finish().await;
        });
    }
}

#[tokio::test]
async fn slow_watcher_catches_up_without_delaying_others() {
    let mut fixture = Fixture::new();
    fixture.watch(Selection::default(), None).await;
    let mut slow = fixture.watchers.pop().unwrap();
    slow.read(1);

    // More old versions than the ring may hold.
    let thing = Thing { label: 'x', field: 'y' };
    for _ in 0..20_000 {
        fixture.write(vec![("ns0/o0".into(), Some(thing.clone()))]).await;
    }

    slow.catch_up(1000).await;
    // A new watcher that starts before the ring reads everything from the store.
    fixture.watch(Selection::default(), Some(20_000)).await;
    let mut late = fixture.watchers.pop().unwrap();
    late.catch_up(1000).await;
    assert_eq!(late.seen.len(), 20_000);
    assert!(slow.seen == late.expected && late.seen == late.expected);
}

#[tokio::test]
async fn narrow_watchers_resume_from_before_the_ring() {
    let mut fixture = Fixture::new();
    let on = |field| Some(Thing { label: 'x', field });
    for (key, thing) in [("ns0/o1", on('x')), ("ns0/o2", on('z')), ("ns0/o1", on('z')), ("ns0/o2", None)] {
        fixture.write(vec![(key.into(), thing)]).await;
    }
    for _ in 0..20_000 {
        fixture.write(vec![("ns0/o0".into(), on('y'))]).await;
    }

    for field in ['x', 'z'] {
        fixture
            .watch(Selection { field: Some(field), ..Selection::default() }, Some(u64::MAX))
            .await;
    }

    let named = Selection {
        namespace: Some("ns0".into()),
        name: Some("o2".into()),
        ..Selection::default()
    };

    fixture.watch(named, Some(u64::MAX)).await;
    assert_eq!(
        fixture
            .watchers
            .iter()
            .map(|watcher| watcher.expected.len())
            .collect::<Vec<_>>(),
        [2, 3, 2]
    );
    fixture.finish().await;
}

#[tokio::test]
async fn the_node_index_serves_only_the_current_snapshot() {
    let mut fixture = Fixture::new();
    let on = |field| Some(Thing { label: 'x', field });
    fixture
        .write(vec![("ns0/o0".into(), on('x')), ("ns0/o1".into(), on('y')), ("ns1/o0".into(), on('x'))])
        .await;
    let scope = Scope { field: Some((0, "x".into())), ..Scope::default() };
    let old = fixture.resource.view().unwrap().snapshot();
    assert_eq!(
        fixture
            .resource
            .view()
            .unwrap()
            .node_cursor(&old, &scope, "")
            .unwrap()
            .remaining(),
        2
    );

    fixture.write(vec![("ns0/o0".into(), on('y'))]).await;
    assert!(fixture.resource.view().unwrap().node_cursor(&old, &scope, "").is_none());
    assert_eq!(
        fixture
            .resource
            .view()
            .unwrap()
            .node_cursor(&fixture.resource.view().unwrap().snapshot(), &scope, "")
            .unwrap()
            .remaining(),
        1
    );
}

#[tokio::test]
async fn compacted_revisions_are_rejected() {
    let mut fixture = Fixture::new();
    let thing = Thing { label: 'x', field: 'y' };
    for _ in 0..20_000 {
        fixture.write(vec![("ns0/o0".into(), Some(thing.clone()))]).await;
    }

    fixture.store.memory_backend().unwrap().compact(100);
    let watch = |after| {
        fixture
            .resource
            .watch(WatchStart::After(after), Scope::default(), None, deadline())
    };
    assert_eq!(watch(99).await.err(), Some(WatchError::Expired { requested: 99, oldest: 100 }));
    assert!(watch(100).await.is_ok());
    assert_eq!(
        fixture.resource.snapshot_at(99, deadline()).await.err(),
        Some(SnapshotError::Compacted { requested: 99, oldest: 100 })
    );
    assert!(fixture.resource.snapshot_at(100, deadline()).await.is_ok());
    assert_eq!(
        fixture.resource.snapshot_at(20_001, deadline()).await.err(),
        Some(SnapshotError::Future { requested: 20_001, current: 20_000 })
    );
}

#[tokio::test]
async fn lagging_watcher_reuses_encoded_chunks() {
    let mut fixture = Fixture::new();
    let watch = || {
        fixture
            .resource
            .watch(WatchStart::After(fixture.store.revision()), Scope::default(), None, deadline())
    };

    let mut first = watch().await.unwrap();
    let mut second = watch().await.unwrap();
    let mut encoded = Vec::new();
    for _ in 0..3 {
        fixture
            .write(vec![("ns0/o0".into(), Some(Thing { label: 'x', field: 'y' }))])
            .await;
        encoded.push(first.chunk(&JsonLines, ChunkLimits::default()).await.unwrap());
    }

    for chunk in &encoded {
        assert_eq!(
            second.chunk(&JsonLines, ChunkLimits::default()).await.unwrap().bytes.as_ptr(),
            chunk.bytes.as_ptr()
        );
    }
}
