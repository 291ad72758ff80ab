//! Tests apply against a reference model that keeps a full map for every revision.

use std::collections::{BTreeMap, BTreeSet};

use kuorum_proto::release::{BASE_LEVEL, REVISION_PER_CHANGE_LEVEL, SUPPORTED_LEVEL};

use super::*;

/// One step of a random run. There are few keys and times, so that they collide.
#[derive(Debug, Clone)]
enum Step {
    Txns(Vec<TxnStep>),
    Expire,
    Compact(u8),
}

/// Compares and changes of one transaction.
type TxnStep = (Vec<(u8, CompareKind)>, Vec<Change>);

#[derive(Debug, Clone)]
enum CompareKind {
    Absent,
    Exists,
    Matching,
    Mismatching,
}

#[derive(Debug, Clone)]
enum Change {
    Put(u8, u8, u8),
    Delete(u8),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let compare_kind = prop_oneof![
        1 => Just(CompareKind::Absent),
        1 => Just(CompareKind::Exists),
        3 => Just(CompareKind::Matching),
        1 => Just(CompareKind::Mismatching),
    ];

    let change = prop_oneof![
        3 => (0..8u8, any::<u8>(), 0..3u8).prop_map(|(k, v, ttl)| Change::Put(k, v, ttl)),
        1 => (0..8u8).prop_map(Change::Delete),
    ];
    let one = (prop::collection::vec((0..8u8, compare_kind), 0..2), prop::collection::vec(change, 0..4));
    let step = prop_oneof![
        6 => prop::collection::vec(one, 1..5).prop_map(Step::Txns),
        1 => Just(Step::Expire),
        1 => (0..4u8).prop_map(Step::Compact),
    ];
    prop::collection::vec(step, 1..40)
}

/// Key to value, create revision, mod revision, version, expiry.
type Objects = BTreeMap<String, (String, u64, u64, u64, u64)>;

/// The state at every revision, each a whole map.
struct Model {
    states: Vec<Objects>,
    /// The last revision of each transaction.
    txn_ends: Vec<u64>,
    shares_revisions: bool,
    compacted: u64,
    time_ms: u64,
}

impl Model {
    fn latest(&self) -> &Objects {
        self.states.last().unwrap()
    }

    fn revision(&self) -> u64 {
        self.states.len() as u64 - 1
    }

    /// Applies one change of the transaction that began after revision `before`. `change` gets its revision.
    fn change(&mut self, before: u64, change: impl FnOnce(&mut Objects, u64)) {
        let is_first = self.revision() == before;
        if is_first || !self.shares_revisions {
            self.states.push(self.latest().clone());
        }

        let revision = self.revision();
        change(self.states.last_mut().unwrap(), revision);
        if !is_first {
            self.txn_ends.pop();
        }
        self.txn_ends.push(revision);
    }
}

fn key_name(key: u8) -> String {
    format!("/k\0{}", key / 2).repeat(1 + usize::from(key % 2))
}

fn run(steps: &[Step], level: u64, fixture: &mut Fixture) -> Model {
    fixture.raise_level(level);
    let states = vec![Objects::new(); 2];
    let shares_revisions = level < REVISION_PER_CHANGE_LEVEL;
    let mut model = Model {
        states,
        txn_ends: Vec::new(),
        shares_revisions,
        compacted: 0,
        time_ms: 0,
    };

    let mut seq = 0;
    for step in steps {
        model.time_ms += 700;
        match step {
            Step::Txns(txns) => {
                let mut requests = Vec::new();
                let mut expected = Vec::new();
                for (compares, changes) in txns {
                    seq += 1;
                    run_txn(seq, compares, changes, &mut model, &mut requests, &mut expected);
                }

                let CommandResult::Txns(results) = fixture.apply(model.time_ms, vec![batch(requests)]).remove(0) else {
                    panic!()
                };

                let got: Vec<_> = results
                    .into_iter()
                    .map(|r| match r.outcome.unwrap() {
                        txn_result::Outcome::Committed(revision) => Some(revision),
                        txn_result::Outcome::Failed(_) => None,
                        other => panic!("{other:?}"),
                    })
                    .collect();
                assert_eq!(got, expected);
            }
            Step::Expire => {
                let due = |o: &(String, u64, u64, u64, u64)| o.4 != 0 && o.4 <= model.time_ms;
                let keys: Vec<_> = model
                    .latest()
                    .iter()
                    .filter(|(_, o)| due(o))
                    .map(|(k, o)| (k.clone(), o.2))
                    .collect();

                let before = model.revision();
                for (key, _) in &keys {
                    model.change(before, |objects, _| drop(objects.remove(key)));
                }

                let keys = keys
                    .into_iter()
                    .map(|(key, mod_revision)| command::ExpiredKey { key: key.into(), mod_revision });
                fixture.apply(model.time_ms, vec![command::Body::Expire(command::Expire { keys: keys.collect() })]);
            }
            Step::Compact(back) => {
                let revision = model.revision().saturating_sub(u64::from(*back));
                fixture.apply(model.time_ms, vec![command::Body::Compact(command::Compact { revision })]);
                model.compacted = model.compacted.max(revision);
                while clean(fixture.engine.as_ref(), fixture.state.compact_revision).unwrap() {}
            }
        }
    }
    model
}

fn run_txn(
    seq: u64,
    compares: &[(u8, CompareKind)],
    changes: &[Change],
    model: &mut Model,
    requests: &mut Vec<v1::Txn>,
    expected: &mut Vec<Option<u64>>,
) {
    let mut request = v1::Txn { seq, ..Default::default() };
    let mut holds = true;
    for (key, compare_kind) in compares {
        let current_revision = model.latest().get(&key_name(*key)).map_or(0, |o| o.2);
        let mod_revision = match compare_kind {
            CompareKind::Absent => 0,
            CompareKind::Exists => u64::MAX,
            CompareKind::Matching => current_revision,
            CompareKind::Mismatching => current_revision + 1,
        };
        holds &= if mod_revision == u64::MAX {
            current_revision != 0
        } else {
            current_revision == mod_revision
        };
        request.compares.push(v1::Compare { key: key_name(*key).into(), mod_revision });
    }

    let before = model.revision();
    let mut seen = BTreeSet::new();
    for change in changes {
        let (Change::Put(key, ..) | Change::Delete(key)) = change;
        let name = key_name(*key);
        if !seen.insert(*key) {
            continue;
        }

        match change {
            Change::Put(_, value, ttl) => {
                let value = if value % 8 == 0 { large(*value) } else { value.to_string() };
                request.ops.push(put(&name, &value, u64::from(*ttl)));
                let expires = if *ttl == 0 { 0 } else { model.time_ms + u64::from(*ttl) * 1000 };
                if holds {
                    model.change(before, |objects, revision| {
                        let (create, version) = objects.get(&name).map_or((revision, 0), |o| (o.1, o.3));
                        objects.insert(name, (value, create, revision, version + 1, expires));
                    });
                }
            }
            Change::Delete(_) => {
                request.ops.push(delete(&name));
                if holds && model.latest().contains_key(&name) {
                    model.change(before, |objects, _| drop(objects.remove(&name)));
                }
            }
        }
    }

    requests.push(request);
    expected.push(holds.then(|| model.revision()));
}

fn objects(kvs: Vec<KeyValue>) -> Vec<(String, String, u64, u64, u64)> {
    let text = |b: Bytes| String::from_utf8(b.to_vec()).unwrap();
    kvs.into_iter()
        .map(|kv| (text(kv.key), text(kv.value), kv.create_revision, kv.mod_revision, kv.version))
        .collect()
}

/// Returns the model's changes at `revision`.
fn model_events(model: &Model, revision: u64) -> BTreeMap<String, Option<String>> {
    let before = &model.states[revision as usize - 1];
    let after = &model.states[revision as usize];
    let mut events = BTreeMap::new();
    for (key, object) in after {
        if object.2 == revision {
            events.insert(key.clone(), Some(object.0.clone()));
        }
    }

    for key in before.keys().filter(|k| !after.contains_key(*k)) {
        events.insert(key.clone(), None);
    }
    events
}

fn check(model: &Model, fixture: &Fixture) {
    audit(fixture.engine.view().as_ref()).unwrap();
    assert_eq!(fixture.state.revision, model.revision());
    assert_eq!(fixture.state.live_keys as usize, model.latest().len());

    for revision in 1..=model.revision() {
        match fixture.range(revision) {
            Err(Error::Compacted { .. }) => assert!(revision < model.compacted),
            result => {
                assert!(revision >= model.compacted);
                let expected: Vec<_> = model.states[revision as usize]
                    .iter()
                    .map(|(k, o)| (k.clone(), o.0.clone(), o.1, o.2, o.3))
                    .collect();
                assert_eq!(objects(result.unwrap()), expected, "at revision {revision}");
            }
        }
    }

    let text = |b: &Bytes| String::from_utf8(b.to_vec()).unwrap();
    let after = model.compacted.max(1);
    let logged = fixture.change_log(after, true).unwrap();
    let txn_ends = model.txn_ends.iter().copied().filter(|end| *end > after);
    assert_eq!(Vec::from_iter(logged.iter().map(|txn| txn.revision)), Vec::from_iter(txn_ends));

    for revision in after + 1..=model.revision() {
        let events = logged
            .iter()
            .flat_map(|txn| &txn.events)
            .filter(|event| event.revision == revision);
        let summarize = |e: &Event| (text(&e.key), (e.kind() == event::Kind::Put).then(|| text(&e.value)));
        assert_eq!(events.clone().map(summarize).collect::<BTreeMap<_, _>>(), model_events(model, revision));

        for event in events {
            let before = model.states[revision as usize - 1].get(&text(&event.key));
            assert_eq!(event.prev_revision, before.map_or(0, |o| o.2));
            assert_eq!(text(&event.prev_value), before.map_or(String::new(), |o| o.0.clone()));
        }
    }

    // Published events must equal the change log read from disk.
    let mut published: Vec<_> = fixture.events.iter().filter(|txn| txn.revision > after).cloned().collect();
    published
        .iter_mut()
        .for_each(|txn| txn.events.retain(|event| event.revision > after));
    assert_eq!(fixture.change_log(after, false).unwrap(), published);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 192, ..Default::default() })]

    #[test]
    fn every_readable_revision_matches_the_model(steps in steps(), level in BASE_LEVEL..=SUPPORTED_LEVEL) {
        let mut fixture = Fixture::memory();
        let model = run(&steps, level, &mut fixture);
        check(&model, &fixture);
        let versions = model.states[model.compacted as usize..].iter().flatten();
        let blobs = versions.filter(|(_, object)| object.0.len() >= BLOB_BYTES_MIN && level >= BLOB_LEVEL);
        prop_assert_eq!(fixture.blob_count(), BTreeSet::from_iter(blobs.map(|(key, object)| (key, object.2))).len());
        // A restart finds the same counters.
        let reloaded = MvccState::load(fixture.engine.as_ref() as &dyn Read).unwrap();
        prop_assert_eq!(reloaded.encode(), fixture.state.encode());
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 12, ..Default::default() })]

    #[test]
    fn equal_logs_give_equal_bytes_on_different_engines(steps in steps(), level in BASE_LEVEL..=SUPPORTED_LEVEL) {
        let directory = tempfile::tempdir().unwrap();
        let mut memory = Fixture::memory();
        let mut rocks = Fixture::new(Box::new(RocksEngine::open(directory.path()).unwrap()));
        run(&steps, level, &mut memory);
        let model = run(&steps, level, &mut rocks);
        check(&model, &rocks);
        prop_assert_eq!(memory.rows(), rocks.rows());
        let hash = |b: &Fixture| hash_at(b.engine.view().as_ref(), b.state.revision, b.state.revision, b.state.compact_revision).unwrap();
        prop_assert_eq!(hash(&memory), hash(&rocks));
    }
}
