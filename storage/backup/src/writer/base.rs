//! Writes a base, while the session goes on writing segments.

use std::time::Duration;

use kuorum_proto::v1::{BaseRequest, ChangeBatch};
use prost::Message;
use tokio::time::Instant;

use super::Event;
use super::session::{READ_TIMEOUT, Session, ended, within};
use crate::error::{Result, blocking};
use crate::frame;
use crate::manifest::{self, BaseManifest};
use crate::moment::Moment;
use crate::name::Content;

const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

impl Session<'_> {
    pub(super) async fn write_base(&self) -> Result<()> {
        let started = Instant::now();
        self.writer.is_writing_base.set(true);
        let mut client = self.client.clone();
        let mut stream = within(READ_TIMEOUT, client.base(BaseRequest {})).await?.into_inner();
        let mut part = within(READ_TIMEOUT, stream.message()).await?.ok_or_else(ended)?;
        let moment = Moment::end_of(&part);
        let mut written = BaseManifest::default();
        let mut bytes = part.encoded_len();
        let mut reported = Instant::now();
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
        let _ = self
            .durable
            .subscribe()
            .wait_for(|durable| durable.revision >= moment.revision)
            .await;

        manifest::write(&self.writer.location, self.name(Content::Base(moment)), &written).await?;
        self.is_restorable.set(true);
        self.report_restorable(self.durable());
        self.writer.is_writing_base.set(false);
        self.writer.is_base_requested.set(false);
        self.writer.base_due.set(Some(started + self.writer.options.base_interval));
        (self.writer.report)(Event::Base { moment, keys: written.keys });
        Ok(())
    }

    async fn write_part(&self, part: ChangeBatch, written: &mut BaseManifest) -> Result<()> {
        let name = self.name(Content::Part(Moment::end_of(&part), written.parts));
        written.parts += 1;
        written.keys += part.changes.len() as u64;

        let frame = blocking(move || frame::encode(&part)).await;
        self.writer.location.put(name, frame).await
    }
}
