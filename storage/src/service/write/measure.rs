//! Checks transactions before they are proposed, so that no member spends memory on an invalid one.
//!
//! A transaction of a few bytes can make every member read large values: a compare returns one, and a put or a delete
//! copies one into the change log. The cost of a confined front-end's transaction therefore includes those values.

use std::collections::HashSet;

use bytes::Bytes;
use kuorum_proto::v1::Txn;
use kuorum_proto::v1::txn_result::rejected::Code;
use prost::Message;

use crate::consensus::cost;
use crate::engine::Read;
use crate::machine::Store;
use crate::mvcc::{self, KEY_BYTES_MAX, PrefixEnds, Space, validate_txn};
use crate::tenant::PrefixRestriction;

/// Maximum size of a confined transaction, and so of the events of its revision: the largest value, and small ones.
const TXN_BYTES_MAX: usize = 8 << 20;
/// Maximum cost of a confined transaction, which may replace one of the largest values with another.
const TXN_COST_MAX: usize = 16 << 20;
/// The cost after which a stream lets the tenant's other streams take their turn.
const TURN_COST: usize = 1 << 20;
/// The cost of a turn itself. Each entry rewrites the rows of its clients, which hold their unacknowledged results.
const CLIENT_ROW_COST: usize = 32 << 10;
/// The cost of a later expiry. All prefixes share one queue of those, of which the leader proposes 256 at a time,
/// behind the entries in flight. With this cost an entry has fewer than 64 puts with a TTL, unless it is one
/// transaction.
const EXPIRY_COST: usize = 16 << 10;
/// The cost of a result that waits for its client.
const REJECTION_COST: usize = 2 << 10;

pub(super) struct Rejection {
    pub code: Code,
    pub message: String,
}

impl Rejection {
    pub fn new(code: Code, message: &str) -> Self {
        Self { code, message: message.to_owned() }
    }
}

pub(super) struct Measured {
    pub seq: u64,
    pub cost: usize,
    pub txn: Result<Txn, Rejection>,
}

/// Checks what needs no read of the store, and adds what [`PrefixRestriction::claim_nested`] requires.
pub(super) fn validate(txn: &mut Txn, restriction: &PrefixRestriction) -> Result<(), Rejection> {
    let permitted = restriction.check_txn(txn).and_then(|()| restriction.claim_nested(txn));
    permitted.map_err(|denied| Rejection::new(Code::Unknown, denied.message()))?;
    match validate_txn(txn, Space::Available) {
        Some((code, message)) => Err(Rejection::new(code, message)),
        None if txn.compares.iter().any(|compare| compare.key.len() > KEY_BYTES_MAX) => {
            Err(Rejection::new(Code::TooLarge, "the key of a compare is too large"))
        }
        None => Ok(()),
    }
}

/// Checks and measures the next transactions of a confined front-end, as many as make one turn.
pub(super) fn measure_some(
    store: &Store,
    restriction: &PrefixRestriction,
    txns: &mut impl Iterator<Item = Txn>,
) -> mvcc::Result<Vec<Measured>> {
    let ends = store.prefix_ends();
    store.read(|view| {
        let mut measured = Vec::new();
        let mut spent = 0;
        while spent < TURN_COST
            && let Some(mut txn) = txns.next()
        {
            let seq = txn.seq;
            let checked = validate(&mut txn, restriction).and_then(|()| check_not_unfinished(&txn, &ends));
            let mut txn_cost = cost(&txn);
            if measured.is_empty() {
                txn_cost += CLIENT_ROW_COST;
            }
            if checked.is_ok() {
                txn_cost = add_stored_bytes(view, &txn, txn_cost)?;
            }

            match checked.and_then(|()| detach(&txn, txn_cost)) {
                Ok(txn) => {
                    txn_cost += expiry_cost(&txn);
                    measured.push(Measured { seq, cost: txn_cost, txn: Ok(txn) });
                }
                // Only the result of a rejected transaction stays in memory. Measuring it still uses up the turn.
                Err(rejection) => measured.push(Measured { seq, cost: REJECTION_COST, txn: Err(rejection) }),
            }
            spent += txn_cost;
        }
        Ok(measured)
    })
}

/// After an interrupted drop, a failed compare would return the former tenant's value, and deleting the mark would put
/// all that is left into service.
fn check_not_unfinished(txn: &Txn, ends: &PrefixEnds) -> Result<(), Rejection> {
    if txn.keys().any(|key| ends.is_unfinished(key)) {
        return Err(Rejection::new(Code::Overloaded, "a restore or a drop of this prefix is unfinished"));
    }
    Ok(())
}

fn expiry_cost(txn: &Txn) -> usize {
    EXPIRY_COST * txn.puts().filter(|put| put.ttl_seconds != 0).count()
}

/// Adds the sizes of the values that the transaction's keys have now. Stops once the cost is above the limit.
fn add_stored_bytes(view: &dyn Read, txn: &Txn, mut cost: usize) -> mvcc::Result<usize> {
    let mut seen = HashSet::new();
    for user_key in txn.keys().filter(|key| seen.insert(*key)) {
        if cost > TXN_COST_MAX {
            break;
        }
        cost += mvcc::stat(view, user_key)?.map_or(0, |(_, size)| size);
    }
    Ok(cost)
}

/// Returns a copy of a transaction that is within the limits. The original keeps its whole message in memory.
fn detach(txn: &Txn, cost: usize) -> Result<Txn, Rejection> {
    if txn.encoded_len() > TXN_BYTES_MAX || cost > TXN_COST_MAX {
        return Err(Rejection::new(Code::TooLarge, "the values that one transaction reads and writes are too large"));
    }
    Txn::decode(Bytes::from(txn.encode_to_vec())).map_err(|error| Rejection::new(Code::Unknown, &error.to_string()))
}
