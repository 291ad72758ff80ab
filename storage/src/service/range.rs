//! `Range` and `History`: reads of any size, streamed in chunks from a blocking thread. A slow client blocks only its
//! own thread, and the number of such threads is bounded.
//!
//! The call `History` returns past events from the change log. Elsewhere in this file, a history is one sequence of
//! revisions, which a restore replaces with a new one.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::Stream;
use kuorum_proto::v1::{Event, EventBatch, HistoryIdentity, HistoryRequest, KeyValue, RangeRequest, RangeResponse};
use kuorum_raft::threads::{blocking_send, spawn_blocking};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::StoreService;
use super::status::{from_engine, from_join, from_mvcc, from_read};
use crate::mvcc::{self, Bounds, EventQuery, KEY_BYTES_MAX, PrefixEnds, RangeEntry};
use crate::tenant::PrefixRestriction;

/// A message is sent once its keys and values reach this size. It is copied several times and should fit in the CPU
/// cache.
pub(super) const CHUNK_BYTES_MAX: usize = 128 << 10;
/// Maximum keys per message, which small values reach first.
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
    // The end is exclusive, so a range that includes the longest key needs one more byte.
    if request.start.len() > KEY_BYTES_MAX || request.end.len() > KEY_BYTES_MAX + 1 {
        return Err(Status::invalid_argument("key is too large"));
    }

    if request.linearizable {
        service.fences.read().await.map_err(from_read)?;
    }
    let history = service.history.admit(request.position.as_ref(), restriction).await?;
    wait_for_revision(&service, request.revision).await;
    let ends = service.prefix_ends(restriction).await?;
    stream(service, restriction, move |service, sender| read_range(service, &request, history, &ends, sender)).await
}

/// Fails a read that starts within a prefix whose history was ended after `revision`. One that only passes over such a
/// prefix must leave out its keys.
pub(super) fn check_not_ended(ends: &PrefixEnds, start: &[u8], revision: u64) -> Result<(), Status> {
    if !ends.hides(start, revision) {
        return Ok(());
    }
    Err(Status::out_of_range(if ends.is_unfinished(start) {
        "a restore or a drop of this prefix is unfinished; see `kuorum ctl prefix list`".to_owned()
    } else {
        format!("revision {revision} is from before this prefix was dropped or restored")
    }))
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
        let chunk_sender = sender.clone();
        let outcome = spawn_blocking(move || read(&service, &chunk_sender)).await;

        // A tenant keeps its turn until its client has taken the last chunk, because only the number of turns limits
        // the memory of such chunks.
        let tenants_turn = if is_confined {
            Some(turn)
        } else {
            drop(turn);
            None
        };
        if let Err(status) = outcome.map_err(from_join).flatten() {
            let _ = sender.send(Err(status)).await;
        } else if is_confined {
            // A tenant's channel holds one message, so it has room only when it is empty.
            let _ = sender.reserve().await;
        }
        drop(tenants_turn);
    });
    Ok(Box::pin(ReceiverStream::new(receiver)))
}

fn read_range(
    service: &StoreService,
    request: &RangeRequest,
    admitted: HistoryIdentity,
    ends: &PrefixEnds,
    sender: &Sender<RangeResponse>,
) -> Result<(), Status> {
    let mut chunks = RangeChunks::new(request, sender);
    let bounds = Bounds::new(&request.start, &request.end);
    let visit = |revision, entry: RangeEntry<'_>| {
        if ends.hides(&request.start, revision) {
            Ok(false)
        } else if ends.hides(entry.key(), revision) {
            Ok(true)
        } else {
            chunks.add(revision, entry)
        }
    };
    let revision = service.store.range(&bounds, request.revision, visit).map_err(from_mvcc)?;
    check_not_ended(ends, &request.start, revision)?;

    // The last message names the history of the keys, which is known only if it is the same before and after the read.
    let history = service.history.identity_of(service.store.history_row().map_err(from_engine)?);
    if history.conflicts_with(&admitted) {
        return Err(Status::unavailable("a new history began during the read"));
    }

    chunks.finish(RangeResponse {
        revision,
        history: Some(history),
        // A front-end's load starts with such a read, and it serves watches before it has a session.
        skips: request.linearizable.then(|| Arc::unwrap_or_clone(service.store.skips())),
        ended_revision: ends.revision(&request.start),
        ..RangeResponse::default()
    });
    Ok(())
}

/// Collects the keys of a range into messages, and sends each one when it is full.
struct RangeChunks<'a> {
    request: &'a RangeRequest,
    sender: &'a Sender<RangeResponse>,
    /// Maximum keys to send.
    limit: u64,
    chunk: Vec<KeyValue>,
    chunk_bytes: usize,
    /// The keys that were read, including those that are only counted.
    total_keys: u64,
    /// The size of those keys and their values.
    total_bytes: u64,
}

impl<'a> RangeChunks<'a> {
    fn new(request: &'a RangeRequest, sender: &'a Sender<RangeResponse>) -> Self {
        Self {
            request,
            sender,
            limit: if request.limit == 0 { u64::MAX } else { request.limit },
            chunk: Vec::new(),
            chunk_bytes: 0,
            total_keys: 0,
            total_bytes: 0,
        }
    }

    /// Counts a key, and adds it to the response if that is to have it. Returns whether the read should go on.
    fn add(&mut self, revision: u64, entry: RangeEntry<'_>) -> mvcc::Result<bool> {
        self.total_keys += 1;
        self.total_bytes += entry.data_bytes() as u64;
        if self.request.count_only || self.total_keys > self.limit {
            return Ok(self.wants_more());
        }

        self.chunk_bytes += entry.data_bytes();
        self.chunk.push(entry.load()?);
        if self.chunk_bytes >= CHUNK_BYTES_MAX || self.chunk.len() >= CHUNK_KEYS_MAX {
            self.chunk_bytes = 0;
            let kvs = std::mem::take(&mut self.chunk);
            let response = RangeResponse { revision, kvs, ..Default::default() };
            let is_disconnected = blocking_send(self.sender, Ok(response)).is_err();
            if is_disconnected {
                return Ok(false);
            }
        }
        Ok(self.wants_more())
    }

    /// Without `bytes_max`, the read goes on past the limit, because the response counts all keys of the range. With
    /// it, the read stops at either limit, so the totals cover only a part of the range, and `more` is never set.
    fn wants_more(&self) -> bool {
        let bytes_max = self.request.bytes_max;
        bytes_max == 0 || (self.total_bytes < bytes_max && self.total_keys < self.limit)
    }

    /// Sends `last`, with the remaining keys and the totals.
    fn finish(self, last: RangeResponse) {
        let last = RangeResponse {
            kvs: self.chunk,
            count: self.total_keys,
            more: self.total_keys > self.limit,
            bytes: self.total_bytes,
            ..last
        };
        let _ = blocking_send(self.sender, Ok(last));
    }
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

    let ends = service.prefix_ends(restriction).await?;
    check_not_ended(&ends, &request.prefix, request.after_revision)?;
    stream(service, restriction, move |service, sender| read_past_events(service, &request, &ends, sender)).await
}

fn read_past_events(
    service: &StoreService,
    request: &HistoryRequest,
    ends: &PrefixEnds,
    sender: &Sender<EventBatch>,
) -> Result<(), Status> {
    let mut after = request.after_revision;
    let mut room = if request.bytes_max == 0 { u64::MAX } else { request.bytes_max };
    while after < request.up_to_revision && room > 0 {
        // Each chunk uses a new view. A compaction in between causes an error, never a gap.
        let query = EventQuery::new(&request.prefix, after, request.up_to_revision).with_previous();
        let chunk_bytes = room.min(CHUNK_BYTES_MAX as u64) as usize;
        let (txns, reached) = service.store.change_log(query, chunk_bytes).map_err(from_mvcc)?;

        let mut events: Vec<_> = txns.into_iter().flat_map(|txn| txn.events).collect();
        ends.remove_hidden(&mut events);
        room = room.saturating_sub(events.iter().map(Event::data_bytes).sum());
        if !events.is_empty() && blocking_send(sender, Ok(EventBatch { events })).is_err() {
            return Ok(());
        }
        after = reached;
    }
    Ok(())
}

/// Waits briefly for `revision` to be applied. The caller must still handle a revision in the future.
pub(super) async fn wait_for_revision(service: &StoreService, revision: u64) {
    let mut progress = service.store.hub().progress();
    let _ = tokio::time::timeout(FUTURE_WAIT, progress.wait_for(|p| p.revision >= revision)).await;
}
