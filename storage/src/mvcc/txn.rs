//! The rules for a client's transaction, which need no access to the engine.

use std::collections::HashSet;

use bytes::Bytes;
use kuorum_proto::v1::txn_result::rejected::Code;
use kuorum_proto::v1::{self, op};

use super::row::Meta;
use super::{KEY_BYTES_MAX, TXN_OPS_MAX, VALUE_BYTES_MAX};

/// As the mod revision of a compare, it requires that the key does not exist.
const MOD_REVISION_ABSENT: u64 = 0;
/// As the mod revision of a compare, it requires that the key exists, at any revision.
const MOD_REVISION_EXISTS: u64 = u64::MAX;

/// Whether the alarm NOSPACE rejects puts. CORRUPT rejects none, because only the alarmed members stop serving.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Space {
    Available,
    Exceeded,
}

/// Returns the reason to reject a transaction before evaluating it, if any. All members must agree on it, so a new
/// rule belongs before the proposal instead.
pub fn validate_txn(txn: &v1::Txn, space: Space) -> Option<(Code, &'static str)> {
    if txn.ops.len() > TXN_OPS_MAX || txn.compares.len() > TXN_OPS_MAX {
        return Some((Code::TooLarge, "too many operations in one transaction"));
    }

    let mut keys = HashSet::with_capacity(txn.ops.len());
    for op in &txn.ops {
        let key = match &op.op {
            Some(op::Op::Put(put)) => {
                if space == Space::Exceeded {
                    return Some((Code::NoSpace, "database space exceeded"));
                }
                if put.value.len() > VALUE_BYTES_MAX {
                    return Some((Code::TooLarge, "value is too large"));
                }
                &put.key
            }
            Some(op::Op::Delete(key)) => key,
            None => return Some((Code::Unknown, "unknown operation or field: upgrade the store")),
        };
        if key.is_empty() || key.len() > KEY_BYTES_MAX {
            return Some((Code::TooLarge, "key is empty or too large"));
        }

        if !keys.insert(key) {
            return Some((Code::Unknown, "a key appears twice in one transaction"));
        }
    }
    None
}

/// Returns the keys that a transaction changes, except those that it creates. A bloom filter answers for these.
pub(super) fn replaced_keys(txn: &v1::Txn) -> impl Iterator<Item = &Bytes> {
    let changed = txn.ops.iter().take(TXN_OPS_MAX).flat_map(|op| &op.op).map(|op| match op {
        op::Op::Put(put) => &put.key,
        op::Op::Delete(key) => key,
    });
    let is_created = |key: &Bytes| {
        let mut compares = txn.compares.iter().take(TXN_OPS_MAX);
        compares.any(|compare| compare.mod_revision == MOD_REVISION_ABSENT && compare.key == key)
    };
    changed.filter(move |key| !is_created(key))
}

/// Returns whether a compare holds for a key with the metadata `current`, which is `None` for an absent key.
pub(super) fn holds(compare: &v1::Compare, current: Option<Meta>) -> bool {
    let mod_revision = current.map_or(MOD_REVISION_ABSENT, |meta| meta.mod_revision);
    match compare.mod_revision {
        MOD_REVISION_EXISTS => mod_revision != MOD_REVISION_ABSENT,
        required => mod_revision == required,
    }
}
