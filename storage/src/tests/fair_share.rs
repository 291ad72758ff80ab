//! The backlog of one tenant does not delay the writes of another.

use std::sync::Arc;

use bytes::Bytes;
use kuorum_proto::v1::txn_result::Outcome;
use kuorum_proto::v1::{Txn, TxnResult};
use kuorum_storage_testing::{Client, put};
use tokio::sync::mpsc;

use super::embedded;
use crate::config::Config;
use crate::consensus::{Limits, Proposer, Quota, Reply, Submission, TxnReply, WriteGate, cost};

/// On one thread, everything is queued before the proposer runs, so the order does not depend on timing.
#[tokio::test(start_paused = true)]
async fn a_write_passes_the_backlog_of_another_tenant() {
    let directory = tempfile::tempdir().unwrap();
    let store = embedded::start(directory.path()).await.unwrap();
    Client::new(vec![store.channel()])
        .commit(vec![], vec![put("/has-leader", "")])
        .await
        .unwrap();

    let node = store.member.node.clone();
    let state = store.member.store.clone();
    let quota = Arc::new(Quota::new(node.clone(), state.clone(), &Config::defaults()));
    let gate = WriteGate::default();
    gate.open();
    let proposer = Proposer::start(node, state.clone(), store.member.member_id(), quota, gate);

    let mut seq = 0;
    let mut submit = |flow: &'static str, bytes| {
        seq += 1;
        let txn = Txn {
            seq,
            compares: vec![],
            ops: vec![put(&format!("{flow}{seq}"), vec![0; bytes])],
        };

        let (replies, reply) = mpsc::unbounded_channel();
        let client_id = Bytes::from(vec![seq as u8; 16]);
        let cost = cost(&txn);
        let submission = Submission::new(client_id, 0, txn, Limits::All, Reply::new(replies, None));
        assert!(proposer.submit(submission.for_tenant(flow.into(), cost)));
        reply
    };

    let revision = |reply| match reply {
        Some((TxnReply::Result(TxnResult { outcome: Some(Outcome::Committed(revision)), .. }), _)) => revision,
        _ => panic!("not committed"),
    };

    // A small write has the turn of four tiny ones, and is ahead of every large one.
    for (count, bytes, ahead) in [(1000, 0, 4), (10, 200_000, 0)] {
        let start = state.hub().current_progress().revision;
        let backlog: Vec<_> = (0..count).map(|_| submit("/busy/", bytes)).collect();
        assert_eq!(revision(submit("/quiet/", 3_500).recv().await), start + ahead + 1);
        for mut reply in backlog {
            revision(reply.recv().await);
        }
    }

    drop(proposer);
    store.shutdown().await;
}
