//! Joins writes and the sum of their charges into one transaction. The module does no I/O.

use std::collections::{BTreeMap, HashSet};

use bytes::Bytes;
use kuorum_cache::{CommitOutcome, Txn};
use kuorum_proto::codec::TXN_OPS_MAX;
use kuorum_proto::v1;
use kuorum_schema::Value;
use prost::Message;

use super::{Known, SharedObjects, Version, Write};

/// The size of the store's own batches. A larger write goes alone.
const BATCH_BYTES_MAX: usize = 1 << 20;

/// The result of [`Batch::add`].
pub enum Added {
    Yes,
    /// The write belongs in the next batch.
    NoRoom(Write),
    /// The write's charge does not fit, or another write of the batch has one of its keys.
    Refused(Write),
}

pub struct Batch {
    pub writes: Vec<Write>,
    /// The keys that the writes change.
    pub keys: HashSet<Bytes>,
    /// The writes' preconditions. Those that they share, such as the namespace's, occur once.
    compares: Vec<v1::Compare>,
    /// The shared objects, with the charges so far.
    shared: SharedObjects,
    /// The original values of those that are charged, by index.
    originals: BTreeMap<usize, Value>,
    /// The encoded size of the writes' operations.
    bytes: usize,
}

impl Batch {
    pub fn new(shared: SharedObjects) -> Self {
        Batch {
            writes: Vec::new(),
            keys: HashSet::new(),
            compares: Vec::new(),
            shared,
            originals: BTreeMap::new(),
            bytes: 0,
        }
    }

    pub fn add(&mut self, write: Write) -> Added {
        if write.keys().any(|key| self.keys.contains(key)) {
            return Added::Refused(write);
        }
        let Ok(changes) = write.charge.apply(&self.shared.values) else {
            return Added::Refused(write);
        };

        let compares: Vec<_> = write
            .compares
            .iter()
            .filter(|new| !self.compares.contains(new))
            .cloned()
            .collect();

        // Each charged object adds one precondition and one operation. The store limits both lists separately.
        let newly_charged = changes.iter().filter(|(index, _)| !self.originals.contains_key(index));
        let charged = self.originals.len() + newly_charged.count();
        let compare_count = charged + self.compares.len() + compares.len();
        let op_count = charged + self.keys.len() + write.ops.len();
        let bytes = self.bytes + write.ops.iter().map(Message::encoded_len).sum::<usize>();
        let is_too_large = compare_count.max(op_count) > TXN_OPS_MAX || bytes > BATCH_BYTES_MAX;

        // An empty batch takes any write.
        if let Some(first) = self.writes.first()
            && (first.goes_alone || write.goes_alone || is_too_large)
        {
            return Added::NoRoom(write);
        }

        for (index, value) in changes {
            let before = std::mem::replace(&mut self.shared.values[index], value);
            self.originals.entry(index).or_insert(before);
        }

        self.bytes = bytes;
        self.compares.extend(compares);
        self.keys.extend(write.keys().cloned());
        self.writes.push(write);
        Added::Yes
    }

    /// Returns the transaction, unless there is no write. It ends with the shared objects and then the requests'
    /// objects. Each of those makes a change, so their revisions can be counted back from the last one.
    pub fn transaction(&mut self) -> Option<Txn> {
        let charge = &self.writes.first()?.charge;
        // A write's last operation changes its object. The earlier ones claim something for it, such as a node port.
        let parts = || self.writes.iter().filter_map(|write| write.ops.split_last());
        let claims = parts().flat_map(|(_, claims)| claims).cloned().collect();
        let mut txn = Txn::from_parts(self.compares.clone(), claims);
        for (index, before) in &self.originals {
            let Version { key, revision } = self.shared.versions[*index].clone();
            let charged = charge.encode(before, &mut self.shared.values[*index]);
            txn = txn.and(Txn::update(key, revision, charged));
        }

        let objects = parts().map(|(object, _)| object.clone()).collect();
        Some(txn.and(Txn::from_parts(Vec::new(), objects)))
    }

    /// Answers the writes of a transaction whose last change has `revision`, and returns the shared objects that it has
    /// written, by key. `step` is the distance between the revisions of two changes.
    pub(super) fn complete(mut self, revision: u64, step: u64) -> Vec<(String, Known)> {
        // The store reports only the last revision, so the changes are visited in reverse order.
        let mut revisions = (0..).map(|later: u64| revision.saturating_sub(later * step));
        for (write, revision) in self.writes.into_iter().rev().zip(&mut revisions) {
            let _ = write.done.send(Ok(CommitOutcome::Committed(revision)));
        }

        let written = |(index, revision): (&usize, u64)| {
            let key = self.shared.versions[*index].key.clone();
            let value = self.shared.values[*index].take();
            (key, Known { revision, value })
        };
        self.originals.keys().rev().zip(revisions).map(written).collect()
    }

    /// Returns the transaction's precondition at `index`, if it belongs to writes.
    pub fn compare(&self, index: usize) -> Option<&v1::Compare> {
        self.compares.get(index)
    }

    /// Returns the key of the transaction's precondition at `index`, if it belongs to a shared object.
    pub fn shared_key(&self, index: usize) -> Option<&String> {
        let index = self.originals.keys().nth(index.checked_sub(self.compares.len())?)?;
        Some(&self.shared.versions[*index].key)
    }
}

impl Write {
    /// Returns the keys that the write changes.
    pub(super) fn keys(&self) -> impl Iterator<Item = &Bytes> {
        self.ops.iter().filter_map(|op| op.op.as_ref()).map(|op| match op {
            v1::op::Op::Put(put) => &put.key,
            v1::op::Op::Delete(key) => key,
        })
    }
}
