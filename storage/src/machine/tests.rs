//! Tests that the machine neither writes nor publishes a batch that breaks an invariant, and that commands break none.

use kuorum_proto::v1::{self, command};
use kuorum_storage_testing::{MemoryEngine, in_memory, put};
use prost::Message;

use super::*;
use crate::mvcc::{self, CLIENT_ID_BYTES};

const KEY: &str = "/a/key";

fn entry(index: u64, body: command::Body) -> LogEntry {
    let command = v1::Command { body: Some(body), ..Default::default() };
    LogEntry {
        id: ports::LogId { term: 1, node_id: 1, index },
        payload: Payload::Command(command.encode_to_vec().into()),
    }
}

fn write(index: u64, op: v1::Op) -> LogEntry {
    let txn = v1::Txn { seq: index, compares: Vec::new(), ops: vec![op] };
    let request = command::ClientTxn {
        client_id: vec![1; CLIENT_ID_BYTES].into(),
        acked_below: 0,
        txn: Some(txn),
    };
    entry(index, command::Body::Batch(command::Batch { txns: vec![request] }))
}

/// Returns a machine that has written [`KEY`] at revision 2, under a prefix with a quota.
fn machine() -> Machine {
    let (mut machine, _) = Machine::open(in_memory()).unwrap();
    let quotas = PrefixQuotas::new(&["/a=10000".parse().unwrap()]);
    machine.track_prefix_quotas(quotas).unwrap();
    machine.apply(&[write(1, put(KEY, "value"))]).unwrap();
    machine
}

#[track_caller]
fn assert_delete_stops(mut machine: Machine, expected: &str) {
    let delete = v1::Op { op: Some(v1::op::Op::Delete(KEY.into())) };
    let error = machine.apply(&[write(2, delete)]).unwrap_err().to_string();
    assert!(error.contains(expected), "{error}");

    let (stored, applied) = load(machine.engine.as_ref().as_ref()).unwrap();
    assert_eq!(stored.revision, 2);
    assert_eq!(applied.log_id.unwrap().index, 1);
    assert_eq!(machine.store.hub().current_progress().revision, 2);
}

#[test]
fn the_count_of_keys_does_not_go_below_zero() {
    let mut machine = machine();
    machine.state.live_keys = 0;
    assert_delete_stops(machine, "live_keys would be 0 - 1");
}

#[test]
fn the_size_of_the_objects_does_not_go_below_zero() {
    let mut machine = machine();
    machine.state.live_bytes = 10;
    assert_delete_stops(machine, "live_bytes would be 10 - 11");
}

#[test]
fn the_usage_of_a_tenant_does_not_go_below_zero() {
    let machine = machine();
    machine.store.prefix_quotas().unwrap().recount(&MemoryEngine::new()).unwrap();
    assert_delete_stops(machine, "the object bytes of a prefix would be 0 - ");
}

#[test]
fn the_compact_revision_does_not_pass_the_current_one() {
    let mut machine = machine();
    machine.state.compact_revision = 4;
    assert_delete_stops(machine, "compact revision 4 is above revision 3");
}

#[test]
fn commands_that_ask_for_a_violation_have_no_effect() {
    let mut machine = machine();
    let entries = [
        entry(2, command::Body::Compact(command::Compact { revision: 2 })),
        entry(3, command::Body::Compact(command::Compact { revision: 1 })),
        entry(4, command::Body::Compact(command::Compact { revision: u64::MAX })),
        entry(5, command::Body::RaiseRevision(command::RaiseRevision { revision: 0 })),
        entry(6, command::Body::SetHistory(command::SetHistory { id: 1, first_revision: 1 })),
        entry(7, command::Body::FeatureLevel(command::FeatureLevel { level: 0 })),
    ];
    machine.apply(&entries).unwrap();

    assert_eq!(machine.state.revision, 2);
    assert_eq!(machine.state.compact_revision, 2);
    mvcc::audit(machine.engine.view().as_ref()).unwrap();
}
