//! Deletes and writes the keys of one cluster in ordinary transactions, behind a key that marks it as incomplete.
//!
//! Front-ends do not serve a marked cluster. Every transaction requires the mark to be this run's, so a second run
//! takes over from one that was interrupted or still runs. The notice that ends the prefix's history comes and goes
//! with the mark; see [`PrefixEnds`].

use std::sync::Arc;

use bytes::Bytes;
use kuorum_proto::Prefix;
use kuorum_proto::prefix::{INCOMPLETE_KEY, RESTORED_KEY};
use kuorum_proto::v1::txn_result::{Outcome, rejected};
use kuorum_proto::v1::{Compare, Op, PrefixProgress, Record, Txn, op};
use tokio::sync::mpsc;
use tonic::{Code, Status};

use super::scan::{self, PrefixInfo, is_owns_nested_key};
use crate::consensus::{Limits, Reply, Submission, TxnReply};
use crate::machine::Store;
use crate::mvcc::{self, Bounds, CLIENT_ID_BYTES, PrefixEnds, TXN_OPS_MAX};
use crate::service::StoreService;

/// Maximum bytes that one transaction deletes. Each value is copied into the change log, which delays other clusters.
const DELETE_BYTES_MAX: usize = 1 << 20;

pub(super) struct Rewrite {
    service: StoreService,
    info: Arc<PrefixInfo>,
    client_id: Bytes,
    seq: u64,
    mark_key: Bytes,
    /// The mod revision of the mark, once this run has written it.
    marked_at: Option<u64>,
}

impl Rewrite {
    pub fn new(service: StoreService, info: PrefixInfo) -> Self {
        let client_id = Bytes::copy_from_slice(&rand::random::<[u8; CLIENT_ID_BYTES]>());
        let mark_key = info.prefix.key(INCOMPLETE_KEY);
        let info = Arc::new(info);
        Self { service, mark_key, info, client_id, seq: 0, marked_at: None }
    }

    /// Deletes the cluster and its mark. Only the returned progress has a revision.
    pub async fn drop_cluster(mut self, report: impl Fn(PrefixProgress)) -> Result<PrefixProgress, Status> {
        self.mark(Limits::None).await?;
        let (keys, mut last) = self.delete_most(report).await?;
        let keys = keys + last.iter().filter(|key| !is_owns_nested_key(&self.info.prefix, key)).count() as u64;
        last.extend([self.mark_key.clone(), self.notice_key()]);
        let revision = self.commit(last.into_iter().map(delete).collect()).await?;
        tracing::info!(prefix = %self.info.prefix, keys, revision, "dropped a cluster");
        Ok(PrefixProgress { keys, revision })
    }

    /// Marks the cluster as incomplete, and deletes all its other keys.
    pub async fn clear(&mut self) -> Result<(), Status> {
        // Unlike a drop, a restore must not begin in a store that would reject its puts.
        let marked = self.mark(Limits::Store).await;
        marked.map_err(|error| {
            if error.code() == Code::ResourceExhausted {
                store_is_full()
            } else {
                error
            }
        })?;
        let (_, last) = self.delete_most(drop).await?;
        self.commit(last.into_iter().map(delete).collect()).await.map(drop)
    }

    /// Writes the records in one transaction.
    pub async fn put(&mut self, records: Vec<Record>) -> Result<(), Status> {
        let is_stray = |record: &&Record| !self.info.owns(&record.key) || record.key == self.mark_key;
        if let Some(stray) = records.iter().find(is_stray) {
            let key = stray.key.escape_ascii();
            let prefix = &self.info.prefix;
            return Err(Status::invalid_argument(format!("the key {key} does not belong to the cluster {prefix}")));
        }

        let ops = records
            .into_iter()
            .map(|record| put(record.key, record.value, record.ttl_seconds));
        self.commit(ops.collect()).await.map(drop)
    }

    /// Replaces the mark with the key that ends the watches from earlier revisions. Returns its revision.
    pub async fn finish(mut self) -> Result<u64, Status> {
        let restored = put(self.info.prefix.key(RESTORED_KEY), Bytes::new(), 0);
        let revision = self
            .commit(vec![delete(self.mark_key.clone()), delete(self.notice_key()), restored])
            .await?;
        tracing::info!(prefix = %self.info.prefix, revision, "restored a cluster");
        Ok(revision)
    }

    async fn mark(&mut self, limits: Limits) -> Result<(), Status> {
        let kept = self.info.nested.iter().filter(|nested| !self.info.owns(nested.as_bytes()));
        let notice = put(self.notice_key(), PrefixEnds::notice_value(kept), 0);
        let mark = put(self.mark_key.clone(), Bytes::new(), 0);
        let revision = self.commit_within(limits, vec![notice, mark]).await?;
        self.marked_at = Some(revision);
        Ok(())
    }

    fn notice_key(&self) -> Bytes {
        PrefixEnds::notice_key(&self.info.prefix)
    }

    /// Deletes all keys except those that identify the cluster, so that a second run finds it. Returns how many were
    /// deleted, and the remaining ones without the mark.
    async fn delete_most(&mut self, report: impl Fn(PrefixProgress)) -> Result<(u64, Vec<Bytes>), Status> {
        let mut deleted = 0;
        let mut last = Vec::new();
        let mut start = self.info.prefix.as_bytes().to_vec();

        loop {
            let info = self.info.clone();
            let mut keys = scan::read(&self.service, move |store| next_keys(store, &info, &start)).await?;
            let Some(highest) = keys.last() else { return Ok((deleted, last)) };
            start = [highest, &b"\0"[..]].concat();
            keys.retain(|key| *key != self.mark_key);
            last.extend(keys.extract_if(.., |key| Prefix::identified_by(key).as_ref() == Some(&self.info.prefix)));
            deleted += keys.len() as u64;
            self.commit(keys.into_iter().map(delete).collect()).await?;
            report(PrefixProgress { keys: deleted, revision: 0 });
        }
    }

    async fn commit(&mut self, ops: Vec<Op>) -> Result<u64, Status> {
        self.commit_within(Limits::Store, ops).await
    }

    async fn commit_within(&mut self, limits: Limits, ops: Vec<Op>) -> Result<u64, Status> {
        self.seq += 1;
        let is_own_mark = self
            .marked_at
            .map(|mod_revision| Compare { key: self.mark_key.clone(), mod_revision });
        let txn = Txn {
            seq: self.seq,
            compares: is_own_mark.into_iter().collect(),
            ops,
        };

        let (reply, mut replies) = mpsc::unbounded_channel();
        let reply = Reply::new(reply, None);
        self.service
            .proposer
            .submit(Submission::new(self.client_id.clone(), self.seq, txn, limits, reply));

        let Some((TxnReply::Result(result), _)) = replies.recv().await else {
            return Err(Status::unavailable("this member is not the leader"));
        };

        match result.outcome {
            Some(Outcome::Committed(revision)) => Ok(revision),
            Some(Outcome::Rejected(rejection)) => Err(match rejection.code() {
                rejected::Code::NoSpace => Status::resource_exhausted(rejection.message),
                rejected::Code::TooLarge | rejected::Code::Unknown => Status::invalid_argument(rejection.message),
                _ => Status::unavailable(rejection.message),
            }),
            _ => Err(Status::aborted("another restore or drop of this prefix has taken over")),
        }
    }
}

/// Returns the error of a restore that has not begun.
pub(super) fn store_is_full() -> Status {
    Status::failed_precondition("the store is full, so nothing was changed: make room first, see `kuorum ctl usage`")
}

/// Returns as many of the cluster's keys from `start` on as one transaction may delete.
fn next_keys(store: &Store, info: &PrefixInfo, start: &[u8]) -> mvcc::Result<Vec<Bytes>> {
    let mut keys = Vec::new();
    let mut bytes = 0;
    store.scan_keys(&Bounds::new(start, &info.prefix.end()), |key, value_bytes| {
        if info.owns(key) {
            keys.push(Bytes::copy_from_slice(key));
            bytes += key.len() + value_bytes;
        }
        keys.len() < TXN_OPS_MAX && bytes < DELETE_BYTES_MAX
    })?;
    Ok(keys)
}

fn put(key: Bytes, value: Bytes, ttl_seconds: u64) -> Op {
    Op { op: Some(op::Op::Put(op::Put { key, value, ttl_seconds })) }
}

fn delete(key: Bytes) -> Op {
    Op { op: Some(op::Op::Delete(key)) }
}
