//! Model-based tests with random transactions, and watchers with random selectors and start revisions. Each watcher's
//! stream must be complete, ordered and free of duplicates, and each snapshot must match the model, whenever the
//! resource is evicted and returns, lacks an encryption key, or ends. A watch may end early only for a missing key, and
//! must be right as far as it has come.

mod examples;

use std::assert_matches;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use kuorum_cache::watch::{Chunk, ChunkLimits, Filter, JsonLines, Scope, WatchError, WatchStart, Watcher};
use kuorum_cache::{
    Cache, CachePolicy, CommitOutcome, Evictable, Field, KeyTag, Object, Resource, ResourceSpec, Snapshot, StoreError,
    TransformerError, Txn, ValueTransformer, value,
};
use kuorum_cache_testing::InMemory;
use kuorum_schema::selector::shard::{self, HashRange, Shard, ShardKey, ShardSelector};
use proptest::prelude::*;
use tokio::time::Instant;

/// A test object with a one-character label and field.
#[derive(Clone, Debug, PartialEq)]
struct Thing {
    label: char,
    field: char,
    is_encrypted: bool,
}

impl Thing {
    fn on(field: char) -> Self {
        Thing { label: 'x', field, is_encrypted: false }
    }
}

const CIPHERTEXT_PREFIX: &[u8] = b"k8s:enc:model:";

/// The key of the encrypted things, which another front-end writes.
#[derive(Default)]
struct Key {
    is_missing: AtomicBool,
}

impl ValueTransformer for Key {
    fn encrypt(&self, _: &str, _: &[u8], _: &[u8]) -> Result<Option<Vec<u8>>, TransformerError> {
        Ok(None)
    }

    fn decrypt(&self, _: &str, _: &[u8], stored: &Bytes) -> Result<(Option<Vec<u8>>, KeyTag), TransformerError> {
        match stored.strip_prefix(CIPHERTEXT_PREFIX) {
            None => Ok((None, 0)),
            Some(_) if self.is_missing.load(Ordering::SeqCst) => Err("the key is missing".into()),
            Some(plaintext) => Ok((Some(plaintext.to_vec()), 1)),
        }
    }

    fn is_stale(&self, _: &str, _: KeyTag) -> bool {
        false
    }

    fn prepare(&self, _: &str, _: &Bytes, _: Duration) -> Option<BoxFuture<'static, ()>> {
        None
    }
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
    /// The resource ends under its watchers. It is loaded again, and then knows no earlier event.
    Restart,
    /// The watches end, and the cache stays, as when a schema changes.
    FinishWatches,
    LoseKey,
    ReturnKey,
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
    shard: Option<Shard>,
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

    fn scope(&self) -> Scope {
        Scope {
            namespace: self.namespace.clone(),
            name: self.name.clone(),
            field: self.field.map(|field| (0, field.to_string())),
            shard: self.shard.clone(),
        }
    }

    fn matches(&self, key: &str, thing: &Thing) -> bool {
        let (namespace, name) = key.split_once('/').unwrap();
        let hashed = |shard: &Shard| if shard.key() == ShardKey::Uid { key } else { namespace };
        self.shard
            .as_ref()
            .is_none_or(|shard| shard.contains(shard::hash(hashed(shard))))
            && self.namespace.as_deref().is_none_or(|n| n == namespace)
            && self.name.as_deref().is_none_or(|n| n == name)
            && self.field.is_none_or(|f| f == thing.field)
            && self.label.is_none_or(|l| l == thing.label)
    }
}

fn letter() -> impl Strategy<Value = char> {
    prop::sample::select(vec!['x', 'y', 'z'])
}

/// Similar texts have nearly the same FNV hash, so the ranges are bounded by the hashes of the model's own texts.
fn any_shard() -> impl Strategy<Value = Shard> {
    let range = prop::array::uniform2((0..3u8, 0..4u8));
    (prop::sample::select(&ShardKey::ALL[..]), prop::collection::vec(range, 1..3)).prop_map(|(key, ranges)| {
        let hash = |(ns, name)| match key {
            ShardKey::Uid => shard::hash(&format!("ns{ns}/o{name}")),
            ShardKey::Namespace => shard::hash(&format!("ns{ns}")),
        };
        let bounds = ranges.into_iter().map(|bounds| bounds.map(hash));
        let ranges = bounds.map(|[a, b]| HashRange { first: a.min(b), last: a.max(b) }).collect();
        Shard::new(&ShardSelector { key, ranges })
    })
}

fn step() -> impl Strategy<Value = ModelStep> {
    let key = (0..3u8, 0..4u8).prop_map(|(ns, name)| format!("ns{ns}/o{name}"));
    let thing = (letter(), letter(), prop::bool::weighted(0.2)).prop_map(|(label, field, is_encrypted)| Thing {
        label,
        field,
        is_encrypted,
    });
    let thing = prop::option::weighted(0.7, thing);
    let writes =
        prop::collection::btree_map(key, thing, 1..4).prop_map(|ops| ModelStep::Write(ops.into_iter().collect()));

    let selection = (
        prop::option::of((0..3u8).prop_map(|n| format!("ns{n}"))),
        prop::option::weighted(0.3, (0..4u8).prop_map(|n| format!("o{n}"))),
        prop::option::weighted(0.3, letter()),
        prop::option::weighted(0.5, letter()),
        prop::sample::select(vec![LabelSource::Labels, LabelSource::Index, LabelSource::Body]),
        prop::option::weighted(0.3, any_shard()),
    )
        .prop_map(|(namespace, name, field, label, label_source, shard)| Selection {
            namespace,
            name,
            field,
            label,
            label_source,
            shard,
        });

    let steps = prop_oneof![
        8 => writes,
        2 => (selection, prop::option::of(prop_oneof![0..3u64, 0..40u64])).prop_map(|(s, back)| ModelStep::Watch(s, back)),
        4 => any::<prop::sample::Index>().prop_map(ModelStep::Read),
        1 => Just(ModelStep::List),
    ];
    prop_oneof![
        60 => steps,
        1 => Just(ModelStep::Restart),
        1 => Just(ModelStep::FinishWatches),
        2 => Just(ModelStep::Evict),
        2 => Just(ModelStep::Restore),
        3 => Just(ModelStep::LoseKey),
        2 => Just(ModelStep::ReturnKey),
    ]
}

/// `(type, key, revision)`
type ObservedEvent = (String, String, u64);

struct ModelWatcher {
    selection: Selection,
    watcher: Watcher,
    seen: Vec<ObservedEvent>,
    /// The complete stream that the model expects so far.
    expected: Vec<ObservedEvent>,
    /// Where the client would resume. `None` until the end of its initial events.
    position: Option<u64>,
    /// Whether the watch is to end after the `expected` events.
    is_finishing: bool,
    end: Option<WatchError>,
}

impl ModelWatcher {
    /// Reads all events or up to the end of the watch, and lets reads of the store run meanwhile.
    async fn catch_up(&mut self, events: usize) {
        // A paused clock does not advance while this loop yields.
        let started = std::time::Instant::now();
        while self.end.is_none() && (self.read(events) || self.watcher.synced_revision().is_none()) {
            assert!(started.elapsed() < Duration::from_secs(120), "the watcher does not catch up");
            tokio::task::yield_now().await;
        }
    }

    /// Returns whether there was a chunk, or the end.
    fn read(&mut self, events: usize) -> bool {
        let mut cx = Context::from_waker(Waker::noop());
        let polled = self.watcher.poll_chunk(&mut cx, &JsonLines, ChunkLimits { events, bytes: 400 });
        match &polled {
            Poll::Ready(Ok(chunk)) => self.receive(chunk),
            Poll::Ready(Err(end)) => self.end = Some(end.clone()),
            Poll::Pending => {
                if let Some(bookmark) = self.watcher.synced_revision() {
                    assert_eq!(self.seen, self.expected, "at a bookmark of {:?}", self.selection);
                    self.position = Some(bookmark);
                }
            }
        }
        polled.is_ready()
    }

    fn receive(&mut self, chunk: &Chunk) {
        for line in chunk.bytes.split(|b| *b == b'\n').filter(|line| !line.is_empty()) {
            let event: kuorum_schema::Value = serde_json::from_slice(line).unwrap();
            let meta = &event["object"]["metadata"];
            let text = |v: &kuorum_schema::Value| v.as_str().unwrap().to_owned();
            let key = format!("{}/{}", text(&meta["namespace"]), text(&meta["name"]));
            let event = (text(&event["type"]), key, text(&meta["resourceVersion"]).parse().unwrap());
            assert_eq!(Some(&event), self.expected.get(self.seen.len()), "{:?}", self.selection);
            self.seen.push(event);
        }

        if let Some(revision) = chunk.initial_end {
            let next = self.expected.get(self.seen.len());
            assert!(next.is_none_or(|next| next.2 > revision), "the initial events lack {next:?}");
        }
        self.position = chunk.initial_end.or(self.position.map(|position| position.max(chunk.revision)));
    }
}

#[derive(Default)]
struct Model {
    shares_revisions: bool,
    has_lost_key: bool,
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

fn packed(key: &str, thing: &Thing) -> Bytes {
    let (namespace, name) = key.split_once('/').unwrap();
    let Thing { label, field, is_encrypted } = thing;
    let json = format!(
        r#"{{"metadata":{{"name":"{name}","namespace":"{namespace}","uid":"{key}","labels":{{"l":"{label}"}}}},"spec":{{"f":"{field}"}}}}"#
    );
    let value = value::pack(json.as_bytes(), r#"{"metadata":{"#.len() as u32);
    if *is_encrypted {
        [CIPHERTEXT_PREFIX, &value].concat().into()
    } else {
        value
    }
}

struct Fixture {
    cache: Cache,
    resource: Resource,
    key: Arc<Key>,
    model: Model,
    watchers: Vec<ModelWatcher>,
}

impl Fixture {
    fn new() -> Self {
        Self::with_policy(CachePolicy::Always)
    }

    fn with_policy(policy: CachePolicy) -> Self {
        let cache = Cache::memory();
        let key = Arc::new(Key::default());
        cache.set_transformer(key.clone());
        let field = Field::new("spec.nodeName", |object| object["spec"]["f"].as_str().unwrap_or("").to_owned());
        let spec = ResourceSpec {
            prefix: "/registry/g/things/".into(),
            namespaced: true,
            fields: vec![field],
        };

        let resource = cache.register_with(spec, policy);
        cache.start();
        Fixture {
            cache,
            resource,
            key,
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
                self.resume_if_ended(which).await;
                tokio::task::yield_now().await;
            }
            ModelStep::Read(_) => {}
            ModelStep::Restart => {
                self.cache.unregister(&self.resource.spec().prefix);
                self.watchers.iter_mut().for_each(|watcher| watcher.is_finishing = true);
                self.resource = self.cache.register_with(self.resource.spec().clone(), self.resource.policy());
            }
            ModelStep::FinishWatches => {
                self.cache.finish_watches(&self.resource.spec().prefix);
                self.watchers.iter_mut().for_each(|watcher| watcher.is_finishing = true);
            }
            ModelStep::LoseKey => {
                self.key.is_missing.store(true, Ordering::SeqCst);
                self.model.has_lost_key = true;
            }
            ModelStep::ReturnKey => self.return_key(),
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
                self.check_lists_in_memory();
                self.check_reads().await;
            }
        }

        assert_eq!(self.cache.check_invariants(), Ok(()));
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
        let outcome = self.cache.commit(txn, deadline()).await.unwrap();
        assert_matches!(outcome, CommitOutcome::Committed(at) if at == self.model.revision);

        for watcher in self.watchers.iter_mut().filter(|watcher| !watcher.is_finishing) {
            let model = &self.model;
            watcher
                .expected
                .extend(entries.iter().filter_map(|entry| model.expected(&watcher.selection, entry)));
        }
        self.model.log.extend(entries);
    }

    async fn watch(&mut self, selection: Selection, back: Option<u64>) {
        self.watch_from(selection, back.map(|back| self.model.revision.saturating_sub(back)))
            .await;
    }

    /// Adds a watcher, unless it would begin with a state that has an unreadable value.
    async fn watch_from(&mut self, selection: Selection, start: Option<u64>) {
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

        let origin = start.map_or(WatchStart::State, WatchStart::After);
        let watcher = match self
            .resource
            .watch(origin, selection.scope(), selection.filter(), deadline())
            .await
        {
            Err(WatchError::Store(StoreError::Unreadable { .. })) if start.is_none() && self.model.has_lost_key => {
                return;
            }
            started => started.unwrap(),
        };
        self.watchers.push(ModelWatcher {
            selection,
            watcher,
            seen: Vec::new(),
            expected,
            position: start,
            is_finishing: false,
            end: None,
        });
    }

    /// Checks why a watch has ended, and begins the next one where its client would.
    async fn resume_if_ended(&mut self, which: usize) {
        let Some(end) = self.watchers[which].end.clone() else { return };
        let ended = self.watchers.remove(which);
        match end {
            WatchError::Finished if ended.is_finishing => assert_eq!(ended.seen, ended.expected),
            WatchError::Closed | WatchError::Store(StoreError::Unreadable { .. }) if self.model.has_lost_key => {}
            end => panic!("{:?} has ended with {end:?}", ended.selection),
        }
        self.watch_from(ended.selection, ended.position).await;
    }

    fn return_key(&self) {
        self.key.is_missing.store(false, Ordering::SeqCst);
        self.cache.retry_unreadable();
    }

    /// No object is absent, whether or not it can be read.
    async fn check_reads(&self) {
        for (key, (thing, revision)) in &self.model.current {
            let (namespace, name) = key.split_once('/').unwrap();
            match self.resource.read(namespace, name, deadline()).await {
                Ok(Some(object)) => assert!(object.has_body() && object.revision() == *revision, "{object:?}"),
                Err(StoreError::Unreadable { .. })
                    if thing.is_encrypted && self.key.is_missing.load(Ordering::SeqCst) => {}
                other => panic!("{key} is read as {other:?}"),
            }
        }
    }

    /// A snapshot that passes for complete in a namespace has all of its objects.
    fn check_lists_in_memory(&self) {
        for (revision, versions) in &self.model.lists {
            let Some(snapshot) = self.resource.snapshot_in_memory(*revision).unwrap() else {
                continue;
            };
            for (key, version) in versions {
                let namespace = key.split_once('/').map(|(namespace, _)| namespace.to_owned());
                if self
                    .resource
                    .is_complete(&snapshot, &Selection { namespace, ..Selection::default() }.scope())
                {
                    assert_eq!(snapshot.get(key).map(|object| object.revision()), Some(*version), "{key}");
                }
            }
        }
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
        assert_eq!(self.cache.check_invariants(), Ok(()));

        self.return_key();
        self.check_reads().await;
        self.check_lists_in_memory();

        self.model.lists.push((self.model.revision, self.model.versions()));
        for (revision, expected) in &self.model.lists {
            let snapshot = self.resource.snapshot_at(*revision, deadline()).await.unwrap();
            assert_eq!(&self.versions(&snapshot).await, expected);
        }

        // With the key, every client gets to the current revision, even if it has to resume.
        let mut resumptions = 0;
        while let Some(last) = self.watchers.len().checked_sub(1) {
            let watcher = &mut self.watchers[last];
            watcher.catch_up(3).await;
            if watcher.end.is_some() {
                resumptions += 1;
                assert!(resumptions < 1000, "a watch ends again and again with {:?}", watcher.end);
                self.resume_if_ended(last).await;
            } else {
                assert_eq!(watcher.seen, watcher.expected, "{:?}", watcher.selection);
                assert_eq!(watcher.watcher.synced_revision(), Some(self.model.revision));
                self.watchers.pop();
            }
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
        loses_key: bool,
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        runtime.block_on(async {
            let mut fixture = Fixture::with_policy(CachePolicy::IfRoom(evictable));
            if shares_revisions {
                fixture.model.shares_revisions = true;
                fixture.cache.memory_backend().unwrap().share_revisions();
            }
            for step in steps.into_iter().filter(|step| loses_key || !matches!(step, ModelStep::LoseKey)) {
                fixture.step(step).await;
            }
            fixture.finish().await;
        });
    }
}
