//! Reads past revisions from the store: a range at a revision, and the events of a range between two revisions.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use kuorum_proto::error::failure_reason;
use kuorum_proto::v1;
use tokio::time::Instant;
use tonic::Code;

use super::Remote;
use super::read_client::{ReadClient, read_client};
use super::validation::{RangeValidator, check_past_events, reject};
use crate::context::{PastEvents, PastKeys, RANGE_BYTES_MAX};
use crate::error::StoreError;
use crate::snapshot::SnapshotError;
use crate::watch::Revisions;

/// Maximum failed attempts for one read.
const ATTEMPTS_MAX: usize = 3;
/// How long a failed read waits for the session to notice the same failure and move.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// Ends a read that hangs while other bulk data keeps arriving.
const DURATION_MAX: Duration = Duration::from_secs(300);

impl Remote {
    pub(super) async fn past_range(
        &self,
        keys: Range<Bytes>,
        revision: u64,
        limit: usize,
    ) -> Result<PastKeys, SnapshotError> {
        let request = v1::RangeRequest {
            start: self.keyspace.stored(&keys.start),
            end: self.keyspace.stored(&keys.end),
            revision,
            limit: limit as u64,
            bytes_max: RANGE_BYTES_MAX as u64,
            position: self.position.history_only(),
            ..v1::RangeRequest::default()
        };
        let kvs = self.read(revision, |client| Box::pin(range(client, request.clone()))).await?;
        let mut past = PastKeys::new(kvs, limit);
        self.keyspace.map_kvs(&mut past.kvs);
        Ok(past)
    }

    pub(super) async fn past_events(
        &self,
        prefix: &str,
        after: u64,
        up_to: u64,
        bytes_max: usize,
    ) -> Result<PastEvents, SnapshotError> {
        let request = v1::HistoryRequest {
            prefix: self.keyspace.stored(prefix.as_bytes()),
            after_revision: after,
            up_to_revision: up_to,
            bytes_max: bytes_max as u64,
            position: self.position.history_only(),
        };
        let mut past = self
            .read(after, |client| Box::pin(read_events(client, request.clone())))
            .await?;
        self.keyspace.map_events(&mut past.events);
        Ok(past)
    }

    /// Runs a read on the session's member, and again on the next one if it fails or the session moves.
    async fn read<T>(
        &self,
        revision: u64,
        attempt: impl Fn(ReadClient) -> BoxFuture<'static, Result<T, tonic::Status>>,
    ) -> Result<T, SnapshotError> {
        // The store still has the revisions from before a restore of this cluster alone.
        let oldest = self.cache.upgrade().map_or(0, |cache| cache.context.progress.compacted());
        if revision < oldest {
            return Err(SnapshotError::Compacted { requested: revision, oldest });
        }

        let unavailable = |reason: &str| SnapshotError::Store(StoreError::Unavailable(reason.to_owned()));
        let mut session = self.members.session();
        let attempts = async {
            let mut failures = 0;
            loop {
                let entrance = session.borrow_and_update().clone();
                let on_session = async {
                    let Some(entrance) = entrance else {
                        return std::future::pending().await;
                    };
                    attempt(read_client(entrance.channel, &self.contact)).await
                };
                let outcome = tokio::select! {
                    biased;
                    outcome = on_session => outcome,
                    // `self` owns the sender, so this cannot fail.
                    _ = session.changed() => continue,
                };

                failures += 1;
                match outcome {
                    Err(status) if status.code() != Code::OutOfRange && failures < ATTEMPTS_MAX => {
                        let _ = tokio::time::timeout(RETRY_PAUSE, session.changed()).await;
                    }
                    outcome => return outcome,
                }
            }
        };

        let deadline = Instant::now() + DURATION_MAX;
        match self.contact.unless_silent(deadline, || None, Box::pin(attempts)).await {
            Some(Ok(result)) => Ok(result),
            Some(Err(status)) if status.code() == Code::OutOfRange => {
                // The session has not reported this compaction yet.
                Err(SnapshotError::Compacted { requested: revision, oldest: revision + 1 })
            }
            Some(Err(status)) => Err(unavailable(&failure_reason(&status))),
            None => Err(unavailable("no member is responding")),
        }
    }
}

async fn range(mut client: ReadClient, request: v1::RangeRequest) -> Result<Vec<v1::KeyValue>, tonic::Status> {
    let mut validator = RangeValidator::new(&request);
    let mut chunks = client.range(request).await?.into_inner();
    let mut kvs = Vec::new();
    let mut bytes = 0;
    // The member stops at the same size, so the stream is read to its end. The check bounds the memory if it does not.
    while let Some(chunk) = chunks.message().await?
        && bytes < RANGE_BYTES_MAX
    {
        validator.check(&chunk).map_err(reject)?;
        bytes += chunk.kvs.iter().map(v1::KeyValue::data_bytes).sum::<usize>();
        kvs.extend(chunk.kvs);
    }
    Ok(kvs)
}

async fn read_events(mut client: ReadClient, request: v1::HistoryRequest) -> Result<PastEvents, tonic::Status> {
    let requested = Revisions { after: request.after_revision, up_to: request.up_to_revision };
    let mut room = request.bytes_max;
    let mut batches = client.history(request).await?.into_inner();
    let mut events: Vec<v1::Event> = Vec::new();
    // As for a range, the stream is cancelled only if the member exceeds the limit.
    while let Some(batch) = batches.message().await?
        && room > 0
    {
        room = room.saturating_sub(batch.events.iter().map(v1::Event::data_bytes).sum());
        events.extend(batch.events);
    }

    check_past_events(&events, requested).map_err(reject)?;

    // If the limit was reached, later events may be missing.
    let reached = match events.last() {
        Some(last) if room == 0 => last.revision,
        _ => requested.up_to,
    };
    Ok(PastEvents { events, reached })
}
