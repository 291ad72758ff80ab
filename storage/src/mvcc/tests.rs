//! Tests of single commands, and the fixture that applies them without Raft.

use std::assert_matches;

use bytes::Bytes;
use kuorum_proto::release::BLOB_LEVEL;
use kuorum_proto::v1::{self, Event, KeyValue, command, event, op, txn_result};
use kuorum_storage_testing::MemoryEngine;
use proptest::prelude::*;
use prost::Message;

use super::*;
use crate::engine::{Engine, Read, RocksEngine};

mod blobs;
mod model;
mod scans;

/// A store without Raft that applies commands directly.
struct Fixture {
    engine: Box<dyn Engine>,
    state: MvccState,
    cache: KeyCache,
    events: Vec<TxnEvents>,
}

const CLIENT: Bytes = Bytes::from_static(b"0123456789abcdef");

impl Fixture {
    fn new(engine: Box<dyn Engine>) -> Self {
        let state = MvccState::load(engine.as_ref() as &dyn Read).unwrap();
        Self {
            engine,
            state,
            cache: KeyCache::default(),
            events: Vec::new(),
        }
    }

    fn memory() -> Self {
        Self::new(Box::new(MemoryEngine::new()))
    }

    fn apply(&mut self, time_ms: u64, bodies: Vec<command::Body>) -> Vec<CommandResult> {
        let mut applier = Applier::new(self.engine.as_ref(), &mut self.state, &mut self.cache);
        let command = |body| v1::Command { time_ms, wall_time_ms: time_ms, body: Some(body) };
        let applied = bodies.into_iter().map(|b| applier.apply(command(b)).unwrap()).collect();
        let (batch, events) = applier.finish(b"consensus");
        self.engine.write(batch).unwrap();
        self.events.extend(events);
        applied
    }

    fn txn(&mut self, txn: v1::Txn) -> txn_result::Outcome {
        let CommandResult::Txns(mut results) = self.apply(0, vec![batch(vec![txn])]).remove(0) else {
            panic!()
        };
        results.remove(0).outcome.unwrap()
    }

    fn range(&self, revision: u64) -> Result<Vec<KeyValue>> {
        let view = self.engine.view();
        let state = MvccState::load_counters(view.as_ref()).unwrap();
        let bounds = Bounds::everything();
        let mut range = RangeReader::new(view.as_ref(), &bounds, revision, state.revision, state.compact_revision)?;
        let mut items = Vec::new();
        while let Some(kv) = range.next_key()? {
            items.push(kv);
        }
        Ok(items)
    }

    fn change_log(&self, after: u64, with_previous: bool) -> Result<Vec<TxnEvents>> {
        let view = self.engine.view();
        let newest = self.state.revision;
        let compacted = self.state.compact_revision;
        let query = EventQuery { prefix: b"", after, up_to: u64::MAX, with_previous };
        let mut reader = ChangeLogReader::new(view.as_ref(), query, newest, compacted)?;
        let mut items = Vec::new();
        while let Some(txn) = reader.next_txn()? {
            items.push(txn);
        }
        Ok(items)
    }

    fn rows(&self) -> Vec<(Vec<u8>, Vec<u8>)> {
        let mut cursor = self.engine.cursor(b"", &[0xff; 64]).unwrap();
        let mut rows = Vec::new();
        while let Some((key, value)) = cursor.current().unwrap() {
            rows.push((key.to_vec(), value.to_vec()));
            cursor.advance().unwrap();
        }
        rows
    }

    fn raise_level(&mut self, level: u64) {
        self.apply(0, vec![command::Body::FeatureLevel(command::FeatureLevel { level })]);
    }

    fn blob_count(&self) -> usize {
        self.rows().iter().filter(|(key, _)| key.starts_with(b"v")).count()
    }
}

fn batch(txns: Vec<v1::Txn>) -> command::Body {
    let client = |txn: v1::Txn| command::ClientTxn { client_id: CLIENT, acked_below: 0, txn: Some(txn) };
    command::Body::Batch(command::Batch { txns: txns.into_iter().map(client).collect() })
}

fn put(key: &str, value: &str, ttl_seconds: u64) -> v1::Op {
    let put = op::Put {
        key: key.to_string().into(),
        value: value.to_string().into(),
        ttl_seconds,
    };
    v1::Op { op: Some(op::Op::Put(put)) }
}

fn large(seed: u8) -> String {
    format!("{seed:4}").repeat(BLOB_BYTES_MIN / 4)
}

fn delete(key: &str) -> v1::Op {
    v1::Op { op: Some(op::Op::Delete(key.to_string().into())) }
}

fn txn(seq: u64, compares: &[(&str, u64)], ops: Vec<v1::Op>) -> v1::Txn {
    let compare =
        |(key, mod_revision): &(&str, u64)| v1::Compare { key: key.to_string().into(), mod_revision: *mod_revision };
    v1::Txn { seq, compares: compares.iter().map(compare).collect(), ops }
}

fn committed(outcome: txn_result::Outcome) -> u64 {
    match outcome {
        txn_result::Outcome::Committed(revision) => revision,
        other => panic!("not committed: {other:?}"),
    }
}

#[test]
fn nothing_keeps_an_applied_log_entry_in_memory() {
    let mut fixture = Fixture::memory();
    let mut ops = vec![put("/kept", "value", 0), put("/deleted", "value", 0), put("/expired", "value", 1)];
    ops.extend((0..100).map(|number| delete(&format!("/absent/{number}"))));

    let txns =
        vec![txn(1, &[("/absent", 0)], ops), txn(2, &[], vec![delete("/deleted")]), txn(3, &[("/kept", 0)], vec![])];
    let keys = vec![command::ExpiredKey {
        key: "/expired".into(),
        mod_revision: fixture.state.revision + 1,
    }];

    let mut results = Vec::new();
    for (time_ms, body) in [(0, batch(txns)), (1000, command::Body::Expire(command::Expire { keys }))] {
        let entry = Bytes::from(v1::Command { body: Some(body), ..Default::default() }.encode_to_vec());
        let body = v1::Command::decode(entry.clone()).unwrap().body.unwrap();
        assert!(!entry.is_unique());
        results.extend(fixture.apply(time_ms, vec![body]));
        assert!(entry.is_unique());
    }

    let CommandResult::Txns(txns) = &results[0] else {
        panic!("{results:?}")
    };
    assert_matches!(&txns[2].outcome, Some(txn_result::Outcome::Failed(failed)) if failed.current.is_some());
    assert_eq!(Vec::from_iter(fixture.events.iter().map(|revision| revision.events.capacity())), [3, 1, 1]);
}

#[test]
fn a_transaction_is_all_or_nothing_and_takes_one_revision() {
    let mut fixture = Fixture::memory();
    let first = committed(fixture.txn(txn(1, &[("a", 0)], vec![put("a", "1", 0), put("b", "1", 0)])));
    assert_eq!(first, 2, "the empty store is at revision 1");

    match fixture.txn(txn(2, &[("b", u64::MAX), ("a", 0)], vec![put("c", "1", 0)])) {
        txn_result::Outcome::Failed(failed) => {
            assert_eq!((failed.index, failed.revision), (1, 2));
            assert_eq!(failed.current.unwrap().mod_revision, 2);
        }
        other => panic!("{other:?}"),
    }
    assert_eq!(committed(fixture.txn(txn(3, &[], vec![delete("nothing")]))), 2, "nothing changed, no revision");
    assert_eq!(committed(fixture.txn(txn(4, &[("a", 2)], vec![put("a", "2", 0), delete("b")]))), 3);

    let now = fixture.range(3).unwrap();
    assert_eq!(now.len(), 1);
    assert_eq!((now[0].create_revision, now[0].mod_revision, now[0].version), (2, 3, 2));
    assert_eq!(fixture.range(2).unwrap().len(), 2);
    assert_eq!(fixture.events.len(), 2);
    assert_eq!(fixture.events[1].events.len(), 2);
}

#[test]
fn retry_returns_first_result_without_second_effect() {
    let mut fixture = Fixture::memory();
    let create = txn(7, &[("a", 0)], vec![put("a", "1", 0)]);
    assert_eq!(committed(fixture.txn(create.clone())), 2);
    assert_eq!(committed(fixture.txn(create.clone())), 2);
    fixture.txn(txn(8, &[], vec![delete("a")]));
    assert_eq!(committed(fixture.txn(create)), 2, "even when it could be applied again");
    assert_eq!(fixture.range(3).unwrap(), vec![]);

    let stale = command::ClientTxn {
        client_id: CLIENT,
        acked_below: 9,
        txn: Some(txn(8, &[], vec![])),
    };
    let body = command::Body::Batch(command::Batch { txns: vec![stale] });
    let CommandResult::Txns(results) = fixture.apply(0, vec![body]).remove(0) else {
        panic!()
    };
    assert_matches!(results[0].outcome, Some(txn_result::Outcome::Rejected(_)), "{results:?}");
}

#[test]
fn malformed_transactions_are_rejected_without_effect() {
    let mut fixture = Fixture::memory();
    let long = "k".repeat(KEY_BYTES_MAX + 1);
    let bad = [
        vec![put("a", "1", 0), put("a", "2", 0)],
        vec![put("", "1", 0)],
        vec![put(&long, "1", 0)],
        vec![v1::Op { op: None }],
        (0..=TXN_OPS_MAX).map(|i| put(&i.to_string(), "", 0)).collect(),
    ];

    for (seq, ops) in bad.into_iter().enumerate() {
        let outcome = fixture.txn(txn(seq as u64, &[], ops));
        assert_matches!(outcome, txn_result::Outcome::Rejected(_));
    }
    assert_eq!(
        fixture
            .apply(0, vec![command::Body::Batch(command::Batch { txns: vec![command::ClientTxn::default()] })])
            .len(),
        1
    );
    assert_eq!(fixture.state.revision, 1);
}

#[test]
fn keys_expire_unless_rewritten() {
    let mut fixture = Fixture::memory();
    let bodies = vec![batch(vec![txn(1, &[], vec![put("a", "1", 10)]), txn(2, &[], vec![put("b", "1", 10)])])];
    fixture.apply(1_000, bodies);

    let expire = |revision| {
        let keys = ["a", "b"].iter().zip([2, revision]);
        let keys = keys.map(|(key, mod_revision)| command::ExpiredKey { key: Bytes::from(*key), mod_revision });
        command::Body::Expire(command::Expire { keys: keys.collect() })
    };
    fixture.apply(10_999, vec![expire(3)]);
    assert_eq!(fixture.range(fixture.state.revision).unwrap().len(), 2, "not yet due");

    fixture.apply(11_000, vec![batch(vec![txn(3, &[], vec![put("b", "2", 10)])]), expire(3)]);
    let left = fixture.range(fixture.state.revision).unwrap();
    assert_eq!(left.iter().map(|kv| kv.key.clone()).collect::<Vec<_>>(), ["b"]);
    let (start, end) = key::expiry_range(0, u64::MAX - 1);
    let row = fixture.engine.first(&start, &end).unwrap().unwrap();
    assert_eq!(key::expiry_parts(&row.0), Some((21_000, b"b".as_slice())), "one index row, of the newest put");
}

#[test]
fn nospace_alarm_blocks_only_puts() {
    let mut fixture = Fixture::memory();
    fixture.txn(txn(1, &[], vec![put("a", "1", 0), put("b", "1", 0)]));
    let alarm = |active| command::SetAlarm {
        member_id: u64::from(active),
        kind: Alarm::NO_SPACE.into(),
        active,
    };
    fixture.apply(0, vec![command::Body::Alarm(alarm(true))]);
    let outcome = fixture.txn(txn(2, &[], vec![put("c", "1", 0)]));
    assert_matches!(outcome, txn_result::Outcome::Rejected(r) if r.code() == txn_result::rejected::Code::NoSpace);

    let used = fixture.state.used_bytes();
    assert_eq!(committed(fixture.txn(txn(3, &[], vec![delete("a")]))), 3);
    fixture.apply(0, vec![command::Body::Compact(command::Compact { revision: 3 })]);
    assert!(fixture.state.used_bytes() < used);
    assert_eq!(fixture.state.used_bytes(), 2, "key and value of b");

    let reloaded = MvccState::load(fixture.engine.as_ref() as &dyn Read).unwrap();
    assert_eq!(reloaded.alarms, fixture.state.alarms);
    fixture.apply(0, vec![command::Body::Alarm(alarm(false))]);
    assert_eq!(committed(fixture.txn(txn(2, &[], vec![put("c", "1", 0)]))), 4, "a rejected one may be tried again");
}

#[test]
fn compaction_among_skipped_revisions_frees_the_change_log_below_them() {
    let mut fixture = Fixture::memory();
    let write = |fixture: &mut Fixture, seq| committed(fixture.txn(txn(seq, &[], vec![put("/a", "value", 0)])));
    let before = write(&mut fixture, 1);
    let bytes_before = fixture.state.change_log_bytes;
    fixture.apply(0, vec![command::Body::RaiseRevision(command::RaiseRevision { revision: 1 << 50 })]);
    let after = write(&mut fixture, 2);
    assert_eq!(after, (1 << 50) + 1);
    assert_eq!(fixture.change_log(before, false).unwrap().len(), 1);

    write(&mut fixture, 3);
    let keep_bytes = fixture.state.change_log_bytes - bytes_before - 1;
    assert_eq!(compaction_target(fixture.engine.view().as_ref(), keep_bytes).unwrap(), after);

    fixture.apply(0, vec![command::Body::Compact(command::Compact { revision: 1 << 40 })]);
    assert_eq!(fixture.state.change_log_floor, bytes_before);
    assert_eq!(fixture.range(1 << 40).unwrap()[0].mod_revision, before);
}

#[test]
fn the_change_log_has_every_value_of_a_key_that_is_often_updated_and_recreated() {
    let mut fixture = Fixture::memory();
    for seq in 1..=40 {
        let op = if seq == 20 { delete("/a") } else { put("/a", &seq.to_string(), 0) };
        committed(fixture.txn(txn(seq, &[], vec![op])));
        assert_eq!(fixture.change_log(1, false).unwrap(), fixture.events);
    }
}

#[test]
fn an_audit_finds_any_lost_row() {
    for (row_key, expected) in [
        (key::current(b"a"), "live_keys is 1, and the rows add up to 0"),
        (key::undo(b"a", 3), "the size of the change log is"),
        (key::event(3, 0), "the number of events is 1, and the rows add up to 2"),
    ] {
        let mut fixture = Fixture::memory();
        fixture.txn(txn(1, &[], vec![put("a", "1", 0)]));
        fixture.txn(txn(2, &[], vec![put("a", "2", 0)]));
        audit(fixture.engine.view().as_ref()).unwrap();

        let mut loss = crate::engine::Batch::default();
        loss.delete(&row_key);
        fixture.engine.write(loss).unwrap();

        let error = audit(fixture.engine.view().as_ref()).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}
