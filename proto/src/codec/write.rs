//! Decodes a `WriteRequest` in bounded memory. An empty list item has two bytes on the wire and up to a hundred in
//! memory, so each list is first decoded as a `Vec<()>`, which counts the items and allocates nothing.

use prost::Message;
use prost::bytes::Bytes;
use tonic::Status;

use super::{invalid, is_complete};
use crate::v1::{Op, Position, Txn, WriteRequest};

/// Maximum operations, and maximum compares, per transaction.
pub const TXN_OPS_MAX: usize = 512;
/// Maximum transactions, and maximum fingerprints, per message. A front-end sends up to 1,024 and 32.
const TXNS_MAX: usize = 4_096;
/// Maximum operations and compares per message. A front-end's message of 1 MiB has no room for so many keys.
const KEYS_MAX: usize = 65_536;

#[derive(Message)]
struct RequestCounts {
    #[prost(message, repeated, tag = "3")]
    txns: Vec<()>,
    #[prost(message, required, tag = "25")]
    position: PositionCounts,
}

#[derive(Message)]
struct PositionCounts {
    #[prost(message, repeated, tag = "3")]
    fingerprints: Vec<()>,
}

#[derive(Message)]
struct TxnCounts {
    #[prost(uint64, tag = "1")]
    seq: u64,
    #[prost(message, repeated, tag = "2")]
    compares: Vec<()>,
    #[prost(message, repeated, tag = "3")]
    ops: Vec<()>,
}

/// A `WriteRequest` whose transactions are left encoded.
#[derive(Message)]
struct Envelope {
    #[prost(bytes = "bytes", tag = "1")]
    client_id: Bytes,
    #[prost(uint64, tag = "2")]
    acked_below: u64,
    #[prost(bytes = "bytes", repeated, tag = "3")]
    txns: Vec<Bytes>,
    #[prost(message, optional, tag = "25")]
    position: Option<Position>,
}

pub(crate) fn decode(received: Bytes) -> Result<WriteRequest, Status> {
    let counts = RequestCounts::decode(&received[..]).map_err(invalid)?;
    if counts.txns.len().max(counts.position.fingerprints.len()) > TXNS_MAX {
        return Err(Status::out_of_range(format!("a message has more than {TXNS_MAX} transactions or fingerprints")));
    }

    let Envelope { client_id, acked_below, txns: encoded, position } = Envelope::decode(received).map_err(invalid)?;
    let mut txns = Vec::with_capacity(encoded.len());
    let mut keys = 0;
    for encoded in encoded {
        let txn = decode_txn(encoded)?;
        keys += txn.compares.len() + txn.ops.len();
        if keys > KEYS_MAX {
            return Err(Status::out_of_range(format!("a message has more than {KEYS_MAX} operations and compares")));
        }
        txns.push(txn);
    }
    Ok(WriteRequest { client_id, acked_below, txns, position })
}

/// A transaction that is too long, or would lose a field, is replaced with one that every release rejects for that
/// reason. The other transactions of the message are not affected.
fn decode_txn(encoded: Bytes) -> Result<Txn, Status> {
    let TxnCounts { seq, compares, ops } = TxnCounts::decode(&encoded[..]).map_err(invalid)?;
    let unknown_ops = |count| Txn { seq, ops: vec![Op { op: None }; count], ..Txn::default() };
    if compares.len().max(ops.len()) > TXN_OPS_MAX {
        return Ok(unknown_ops(TXN_OPS_MAX + 1));
    }
    let txn = Txn::decode(encoded.clone()).map_err(invalid)?;
    Ok(if is_complete(&txn, &encoded) { txn } else { unknown_ops(1) })
}
