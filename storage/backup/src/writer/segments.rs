//! Turns the stream of changes into segments. Each frame is first a segment of its own, which makes it durable at once.
//! Consecutive ones are then merged, so that a week of backups has thousands of files and not a million.

use std::time::Duration;

use bytes::Bytes;
use kuorum_proto::v1::ChangeBatch;
use prost::Message;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use tonic::Streaming;

use super::Event;
use super::session::{SILENCE_MAX, Session, ended, within};
use crate::error::{Result, blocking};
use crate::frame;
use crate::moment::Moment;
use crate::name::{Content, Name, Segment};

/// Segments are merged when they reach either limit.
const MERGE_FILES: usize = if cfg!(test) { 3 } else { 512 };
const MERGE_BYTES: usize = 8 << 20;

/// Consecutive segments, with their content.
type Unmerged = Vec<(Segment, Bytes)>;

impl Session<'_> {
    /// Receives, writes and merges at the same time. What was received is written even if the stream has failed, since
    /// the cluster may be gone for good.
    pub(super) async fn write_segments(&self, stream: Streaming<ChangeBatch>, stop: &CancellationToken) -> Result<()> {
        let (frames, received) = mpsc::channel(1);
        let (to_merge, unmerged) = mpsc::channel(1);
        let receiving = receive(stream, self.writer.options.segment_interval, frames, stop);
        let (ended, written, ()) = tokio::join!(receiving, self.write(received, to_merge), self.merge(unmerged));
        written.and(ended)
    }

    async fn write(&self, mut received: mpsc::Receiver<ChangeBatch>, to_merge: mpsc::Sender<Unmerged>) -> Result<()> {
        let mut unmerged = Unmerged::new();
        while let Some(mut batch) = received.recv().await {
            let start = self.durable();
            // The store is idle, and the leader's clock was set back. Other writers must still see that this one runs.
            if Moment::end_of(&batch) <= start {
                batch.time_ms = start.time_ms.saturating_add(1);
            }

            let segment = Segment { start, end: Moment::end_of(&batch) };
            let frame = blocking(move || frame::encode(&batch)).await;
            self.writer
                .location
                .put(self.name(Content::Segment(segment)), frame.clone())
                .await?;
            self.advance(segment.end);
            unmerged.push((segment, frame));

            let bytes: usize = unmerged.iter().map(|(_, frame)| frame.len()).sum();
            if unmerged.len() >= MERGE_FILES || bytes >= MERGE_BYTES {
                // If merging is behind, the segments stay as they are.
                let _ = to_merge.try_send(std::mem::take(&mut unmerged));
            }
        }
        Ok(())
    }

    /// Deletes segments one merge after their own, so that a listing in between has either them or their replacement.
    async fn merge(&self, mut unmerged: mpsc::Receiver<Unmerged>) {
        let location = &self.writer.location;
        let mut replaced: Vec<Name> = Vec::new();
        while let Some(segments) = unmerged.recv().await {
            let [(first, _), .., (last, _)] = &segments[..] else { continue };
            let merged = self.name(Content::Segment(Segment { start: first.start, end: last.end }));
            let content = segments.iter().map(|(_, frame)| &frame[..]).collect::<Vec<_>>().concat();
            if let Err(error) = location.delete(&std::mem::take(&mut replaced)).await {
                self.writer.report_rarely(Event::NotDeleted { error: error.to_string() });
            }

            match location.put(merged, content.into()).await {
                Ok(()) => {
                    replaced = segments
                        .iter()
                        .map(|(segment, _)| self.name(Content::Segment(*segment)))
                        .collect()
                }
                Err(error) => self.writer.report_rarely(Event::Retrying { error: error.to_string() }),
            }
        }
    }
}

/// Joins the leader's batches into frames, until the stream fails, `stop` is cancelled or nobody takes them.
async fn receive(
    mut stream: Streaming<ChangeBatch>,
    interval: Duration,
    frames: mpsc::Sender<ChangeBatch>,
    stop: &CancellationToken,
) -> Result<()> {
    let mut pending = None::<ChangeBatch>;
    let mut bytes = 0;
    let mut due = Instant::now();
    let outcome = loop {
        let is_full = bytes >= frame::FULL_BYTES;
        let turn = async {
            if !is_full {
                sleep_until(due).await;
            }
            frames.reserve().await
        };

        tokio::select! {
            biased;
            () = stop.cancelled() => break Ok(()),
            () = frames.closed() => break Ok(()),
            Ok(permit) = turn, if pending.is_some() => {
                permit.send(pending.take().unwrap_or_default());
                bytes = 0;
            }
            message = within(SILENCE_MAX, stream.message()), if !is_full => {
                let mut batch = match message.and_then(|batch| batch.ok_or_else(ended)) {
                    Ok(batch) => batch,
                    Err(status) => break Err(status.into()),
                };
                bytes += batch.encoded_len();
                match pending.take() {
                    Some(mut earlier) => {
                        earlier.changes.append(&mut batch.changes);
                        batch.after_revision = earlier.after_revision;
                        batch.changes = earlier.changes;
                    }
                    // The store has been idle since the previous frame.
                    None if batch.changes.is_empty() => due = Instant::now().max(due + interval),
                    None => due = Instant::now() + interval,
                }
                pending = Some(batch);
            }
        }
    };

    if let Some(batch) = pending {
        let _ = frames.send(batch).await;
    }
    outcome
}
