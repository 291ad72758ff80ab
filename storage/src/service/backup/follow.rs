//! `Follow`: streams every change to a backup, and receives its progress.

use std::time::Duration;

use kuorum_proto::v1::follow_request::Request as Step;
use kuorum_proto::v1::{Change, ChangeBatch, Fingerprint, FollowRequest, Position};
use kuorum_raft::threads::spawn_blocking;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::Now;
use super::registry::Registration;
use crate::service::StoreService;
use crate::service::range::{Responses, Sender};
use crate::service::status::{from_join, from_mvcc, from_read};
use crate::service::store::corrupt_status;
use crate::service::subscriber::{Delivery, Subscriber};
use crate::timing::wall_clock_ms;

/// How long changes accumulate, so that a backup costs a few large messages instead of one per log entry. The ring of
/// the watch hub must outlast this at the highest write rate.
const BATCH_DELAY: Duration = Duration::from_millis(10);
/// How long the store is idle before the backup is told that it has everything.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// Outgoing messages buffered per stream. A backup that does not read falls behind without affecting others.
const MESSAGES_AHEAD: usize = 4;

pub(super) async fn serve(
    service: StoreService,
    mut requests: Streaming<FollowRequest>,
) -> Result<Responses<ChangeBatch>, Status> {
    let Some(FollowRequest { request: Some(Step::Open(open)) }) = requests.message().await? else {
        return Err(Status::invalid_argument("the first message must be open"));
    };

    require_leader(&service)?;
    let registration = service.backups.connect(open.name)?;
    let history = service.history.admit_reader(open.position.as_ref()).await?;
    let progress = service.store.hub().current_progress();
    let is_new = open.position.is_none();
    let mut position = open
        .position
        .unwrap_or(Position { revision: progress.revision, ..Position::default() });
    position.history = Some(history);

    if position.revision < progress.compact_revision {
        let wanted = position.revision;
        let compacted = progress.compact_revision;
        return Err(Status::out_of_range(format!("it needs revision {wanted}, and the oldest is {compacted}")));
    }

    if position.fingerprints.is_empty() {
        let store = service.store.clone();
        let revision = position.revision;
        position.fingerprints = spawn_blocking(move || super::fingerprint_at(&store, revision))
            .await
            .map_err(from_join)?;
    }

    let (sender, receiver) = mpsc::channel(MESSAGES_AHEAD);
    let subscriber = Subscriber::new(&service.node, service.store.clone(), Default::default(), position.revision);
    let mut feed = Feed {
        service: service.clone(),
        subscriber,
        position,
        sender: sender.clone(),
    };
    if is_new {
        feed.send(progress.revision, wall_clock_ms(), Vec::new()).await?;
    }

    kuorum_raft::threads::spawn(async move {
        let ended = tokio::select! {
            ended = feed.run() => ended,
            ended = receive_progress(requests, registration) => ended,
            () = service.stop.cancelled() => Err(Status::unavailable("this member is shutting down")),
            () = service.corruption_detected() => Err(corrupt_status()),
        };
        if let Err(status) = ended {
            let _ = sender.send(Err(status)).await;
        }
    });
    Ok(Box::pin(ReceiverStream::new(receiver)))
}

/// The times in the stream must all be the leader's.
fn require_leader(service: &StoreService) -> Result<(), Status> {
    if service.node.is_leader() {
        Ok(())
    } else {
        Err(Status::unavailable("this member is not the leader"))
    }
}

async fn receive_progress(mut requests: Streaming<FollowRequest>, registration: Registration) -> Result<(), Status> {
    while let Some(message) = requests.message().await? {
        let Some(Step::DurableTimeMs(time_ms)) = message.request else {
            return Err(Status::invalid_argument("only progress may follow"));
        };
        registration.report(Duration::from_millis(wall_clock_ms().saturating_sub(time_ms)));
    }
    Ok(())
}

struct Feed {
    service: StoreService,
    subscriber: Subscriber,
    /// Where the last batch ended.
    position: Position,
    sender: Sender<ChangeBatch>,
}

impl Feed {
    async fn run(&mut self) -> Result<(), Status> {
        loop {
            require_leader(&self.service)?;
            if let Some(delivery) = self.subscriber.next().await.map_err(from_mvcc)? {
                self.send_changes(delivery).await?;
            } else if timeout(HEARTBEAT_INTERVAL, self.subscriber.changed()).await.is_ok() {
                sleep(BATCH_DELAY).await;
            } else {
                self.send_heartbeat().await?;
            }
        }
    }

    async fn send_changes(&mut self, Delivery { events, txn_ends, up_to }: Delivery) -> Result<(), Status> {
        let now = Now::of(&self.service.store);
        if let Some(last) = events.last() {
            self.position.fingerprints = vec![Fingerprint::new(last.revision, &last.key, &last.value)];
        }

        let changes = events.into_iter().map(|event| Change {
            key: event.key,
            value: event.value,
            revision: event.revision,
            create_revision: event.create_revision,
            version: event.version,
            // Below feature level 2, the store does not record when a change was made.
            time_ms: if event.time_ms == 0 { now.wall_ms } else { event.time_ms },
            expires_at_ms: now.expires_at_ms(event.expires_ms),
            is_partial: txn_ends.binary_search(&event.revision).is_err(),
        });

        let changes: Vec<Change> = changes.collect();
        self.send(up_to, changes.last().map_or(now.wall_ms, |last| last.time_ms), changes)
            .await
    }

    /// The fence keeps a leader that is cut off from claiming that nothing has changed.
    async fn send_heartbeat(&mut self) -> Result<(), Status> {
        let time_ms = wall_clock_ms();
        match self.service.fences.read().await.map_err(from_read)? {
            revision if revision == self.position.revision => self.send(revision, time_ms, Vec::new()).await,
            _ => Ok(()),
        }
    }

    async fn send(&mut self, revision: u64, time_ms: u64, changes: Vec<Change>) -> Result<(), Status> {
        let after_revision = std::mem::replace(&mut self.position.revision, revision);
        // A history that began without an id gets one later.
        let history = self.service.history.identity();
        let earlier = self.position.history.replace(history);
        if earlier.is_some_and(|earlier| earlier.conflicts_with(&history)) {
            return Err(Status::unavailable("a new history has begun"));
        }

        let batch = ChangeBatch {
            after_revision,
            position: Some(self.position.clone()),
            time_ms,
            changes,
        };
        self.sender
            .send(Ok(batch))
            .await
            .map_err(|_| Status::cancelled("the backup has disconnected"))
    }
}
