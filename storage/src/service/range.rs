//! `Range` and `History`: reads of any size, streamed in chunks from a blocking thread. A slow client blocks only its
//! own thread, and the number of such threads is bounded.

use std::pin::Pin;
use std::time::Duration;

use futures_util::Stream;
use kuorum_proto::v1::{Event, EventBatch, HistoryIdentity, HistoryRequest, KeyValue, RangeRequest, RangeResponse};
use kuorum_raft::threads::{blocking_send, spawn_blocking};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::StoreService;
use super::status::{from_engine, from_join, from_mvcc, from_read};
use crate::mvcc::{self, Bounds, EventQuery, KEY_BYTES_MAX, RangeEntry};
use crate::tenant::PrefixRestriction;

/// Maximum bytes of keys and values per message. A message is copied several times and should fit in the CPU cache.
pub(super) const CHUNK_BYTES_MAX: usize = 128 << 10;
/// Keys of one message, for small values.
const CHUNK_KEYS_MAX: usize = 4_096;
/// Outgoing messages buffered per stream.
const CHUNKS_AHEAD: usize = 8;
/// How long a read waits for a revision that this member has not applied yet. Another member may be slightly ahead.
const FUTURE_WAIT: Duration = Duration::from_secs(3);

pub(super) type Responses<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

pub(super) async fn serve_range(
    service: StoreService,
    restriction: &PrefixRestriction,
    request: RangeRequest,
) -> Result<Responses<RangeResponse>, Status> {
    restriction.check_range(&request)?;
    if request.start.len() > KEY_BYTES_MAX || request.end.len() > KEY_BYTES_MAX + 1 {
        return Err(Status::invalid_argument("key is too large"));
    }

    if request.linearizable {
        service.fences.read().await.map_err(from_read)?;
    }
    let history = service.history.admit(request.position.as_ref(), restriction).await?;
    wait_for_revision(&service, request.revision).await;
    stream(service, restriction, move |service, sender| read_range(service, &request, history, sender)).await
}

pub(super) type Sender<T> = mpsc::Sender<Result<T, Status>>;

/// Waits for the caller's turn, runs `read` on a blocking thread, and returns what it sends.
pub(super) async fn stream<T: Send + 'static>(
    service: StoreService,
    restriction: &PrefixRestriction,
    read: impl FnOnce(&StoreService, &Sender<T>) -> Result<(), Status> + Send + 'static,
) -> Result<Responses<T>, Status> {
    let is_confined = restriction.tenant().is_some();
    let reads = restriction.tenant().map_or(&service.reads, |tenant| &tenant.reads).clone();
    let turn = reads
        .acquire_owned()
        .await
        .map_err(|_| Status::unavailable("this member is shutting down"))?;

    let (sender, receiver) = restriction.channel(CHUNKS_AHEAD);
    kuorum_raft::threads::spawn(async move {
        let last = sender.clone();
        let read = spawn_blocking(move || read(&service, &sender)).await;

        // Any other caller's turn ends here. A tenant's lasts until its client has taken the last chunk, because only
        // the number of turns limits the memory of such chunks. Its channel holds one, so room means that it is empty.
        let tenants_turn = is_confined.then_some(turn);
        if let Err(status) = read.map_err(from_join).flatten() {
            let _ = last.send(Err(status)).await;
        } else if tenants_turn.is_some() {
            let _ = last.reserve().await;
        }
        drop(tenants_turn);
    });
    Ok(Box::pin(ReceiverStream::new(receiver)))
}

fn read_range(
    service: &StoreService,
    request: &RangeRequest,
    admitted: HistoryIdentity,
    sender: &Sender<RangeResponse>,
) -> Result<(), Status> {
    let limit = if request.limit == 0 { u64::MAX } else { request.limit };
    let mut chunk: Vec<KeyValue> = Vec::new();
    let mut bytes = 0;
    let mut count = 0u64;
    let mut total_bytes = 0u64;
    let mut disconnected = false;
    let visit = |revision, entry: RangeEntry<'_>| -> mvcc::Result<bool> {
        count += 1;
        total_bytes += entry.data_bytes() as u64;

        // Without `bytes_max`, the read goes on past the limit, because the response counts all keys of the range.
        let is_last = request.bytes_max > 0 && (total_bytes >= request.bytes_max || count == limit);
        if request.count_only || count > limit {
            return Ok(!is_last);
        }

        bytes += entry.data_bytes();
        chunk.push(entry.load()?);
        if bytes >= CHUNK_BYTES_MAX || chunk.len() >= CHUNK_KEYS_MAX {
            bytes = 0;
            let kvs = std::mem::take(&mut chunk);
            disconnected = blocking_send(sender, Ok(RangeResponse { revision, kvs, ..Default::default() })).is_err();
        }
        Ok(!disconnected && !is_last)
    };

    let bounds = Bounds::new(&request.start, &request.end);
    let revision = service.store.range(&bounds, request.revision, visit).map_err(from_mvcc)?;
    let history = service.history.identity_of(service.store.history_row().map_err(from_engine)?);
    if history.conflicts_with(&admitted) {
        return Err(Status::unavailable("a new history began during the read"));
    }

    let last = RangeResponse {
        revision,
        kvs: chunk,
        count,
        more: count > limit,
        bytes: total_bytes,
        history: Some(history),
    };
    let _ = blocking_send(sender, Ok(last));
    Ok(())
}

pub(super) async fn serve_past_events(
    service: StoreService,
    restriction: &PrefixRestriction,
    request: HistoryRequest,
) -> Result<Responses<EventBatch>, Status> {
    restriction.check_key(&request.prefix)?;
    service.history.admit(request.position.as_ref(), restriction).await?;
    wait_for_revision(&service, request.up_to_revision).await;

    let newest = service.store.hub().current_progress().revision;
    if request.up_to_revision > newest {
        let message = format!("revision {} is in the future (current revision is {newest})", request.up_to_revision);
        return Err(Status::unavailable(message));
    }
    stream(service, restriction, move |service, sender| read_past_events(service, &request, sender)).await
}

fn read_past_events(
    service: &StoreService,
    request: &HistoryRequest,
    sender: &Sender<EventBatch>,
) -> Result<(), Status> {
    let mut after = request.after_revision;
    let mut room = if request.bytes_max == 0 { u64::MAX } else { request.bytes_max };
    while after < request.up_to_revision && room > 0 {
        // Each chunk uses a new view. A compaction in between causes an error, never a gap.
        let query = EventQuery::new(&request.prefix, after, request.up_to_revision).with_previous();
        let chunk_bytes = room.min(CHUNK_BYTES_MAX as u64) as usize;
        let (txns, reached) = service.store.change_log(query, chunk_bytes).map_err(from_mvcc)?;

        let events: Vec<_> = txns.into_iter().flat_map(|txn| txn.events).collect();
        room = room.saturating_sub(events.iter().map(Event::data_bytes).sum());
        if !events.is_empty() && blocking_send(sender, Ok(EventBatch { events })).is_err() {
            return Ok(());
        }
        after = reached;
    }
    Ok(())
}

/// Waits briefly for `revision` to be applied. If it is not, the read itself reports the error.
pub(super) async fn wait_for_revision(service: &StoreService, revision: u64) {
    let mut progress = service.store.hub().progress();
    let _ = tokio::time::timeout(FUTURE_WAIT, progress.wait_for(|p| p.revision >= revision)).await;
}
