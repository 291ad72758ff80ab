//! Writes bases and applies the retention, while the session goes on writing segments.

use std::time::Duration;

use kuorum_proto::v1::{BaseRequest, ChangeBatch};
use prost::Message;
use tokio::time::{Instant, sleep, sleep_until};

use super::Event;
use super::session::{Session, ended, within};
use crate::error::{Result, blocking};
use crate::frame;
use crate::manifest::{self, BaseManifest};
use crate::moment::Moment;
use crate::name::Content;

/// Bounds of the pause between two listings of the files.
const CLEAN_INTERVAL_MIN: Duration = Duration::from_secs(1);
const CLEAN_INTERVAL_MAX: Duration = Duration::from_secs(600);
/// A base may have to wait for other reads of the leader.
const READ_TIMEOUT: Duration = Duration::from_secs(120);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

impl Session<'_> {
    /// Never ends. A failure here does not keep changes from being written.
    pub(super) async fn maintain(&self) -> Result<()> {
        loop {
            let pause = self.maintain_once().await.unwrap_or_else(|error| {
                self.writer.delay_base_after(&error);
                (self.writer.report)(Event::Retrying { error: error.to_string() });
                Duration::ZERO
            });
            sleep(pause.min(self.writer.options.retention).clamp(CLEAN_INTERVAL_MIN, CLEAN_INTERVAL_MAX)).await;
        }
    }

    /// Cleans, and writes a base if one is due. Returns the time until that is needed again.
    async fn maintain_once(&self) -> Result<Duration> {
        let time_ms = self.durable().time_ms;
        let base = self.usable_base(&self.writer.clean(time_ms).await?);
        self.is_restorable.set(base.is_some());
        let base = base.filter(|_| !self.writer.is_base_requested.get());
        // After the clock was set back, the next base must not wait until it has caught up.
        let age = base.map_or(Duration::MAX, |base| Duration::from_millis(base.time_ms.abs_diff(time_ms)));
        let remaining = self.writer.options.base_interval.saturating_sub(age);
        if remaining.is_zero() {
            sleep_until(self.writer.base_not_before.get()).await;
            self.write_base().await?;
        }
        Ok(remaining)
    }

    async fn write_base(&self) -> Result<()> {
        let mut client = self.client.clone();
        let mut stream = within(READ_TIMEOUT, client.base(BaseRequest {})).await?.into_inner();
        let mut part = within(READ_TIMEOUT, stream.message()).await?.ok_or_else(ended)?;
        let (moment, mut written) = (Moment::end_of(&part), BaseManifest::default());
        let (mut bytes, mut reported) = (part.encoded_len(), Instant::now());
        let mut is_complete = part.changes.is_empty();
        while !is_complete {
            let mut batch = within(READ_TIMEOUT, stream.message()).await?.ok_or_else(ended)?;
            is_complete = batch.changes.is_empty();
            bytes += batch.encoded_len();
            if bytes > frame::FULL_BYTES && !is_complete {
                bytes = batch.encoded_len();
                self.write_part(std::mem::replace(&mut part, batch), &mut written).await?;
            } else {
                part.changes.append(&mut batch.changes);
            }
            if reported.elapsed() >= PROGRESS_INTERVAL {
                reported = Instant::now();
                (self.writer.report)(Event::BaseProgress { keys: written.keys });
            }
        }
        self.write_part(part, &mut written).await?;
        // The next session checks only the last segment against the store, so a base must not be ahead of it.
        let _ = self.durable.subscribe().wait_for(|durable| durable.revision >= moment.revision).await;
        manifest::write(&self.writer.location, self.name(Content::Base(moment)), &written).await?;
        self.is_restorable.set(true);
        self.writer.is_base_requested.set(false);
        (self.writer.report)(Event::Base { moment, keys: written.keys });
        Ok(())
    }

    async fn write_part(&self, part: ChangeBatch, written: &mut BaseManifest) -> Result<()> {
        let name = self.name(Content::Part(Moment::end_of(&part), written.parts));
        written.parts += 1;
        written.keys += part.changes.len() as u64;
        self.writer.location.put(name, blocking(move || frame::encode(&part)).await).await
    }
}
