//! Reads the changes between two moments from a chain's segments, and checks that none is missing.

use bytes::Bytes;
use kuorum_proto::v1::Change;

use super::{Backup, Progress};
use crate::catalog::{self, Range};
use crate::error::{Error, Result};
use crate::frame;
use crate::moment::Moment;
use crate::name::{Content, Segment};

/// Returns each change of a span once, however its segments overlap.
pub(crate) struct Frames<'a> {
    backup: &'a Backup,
    range: Range,
    reached: Moment,
    end: Moment,
    /// The segment that is being read, and its remaining frames.
    open: Option<(Segment, Bytes)>,
    progress: Progress,
}

impl<'a> Frames<'a> {
    pub fn new(backup: &'a Backup, range: &Range, Segment { start, end }: Segment) -> Self {
        let total = range
            .segments
            .iter()
            .filter(|segment| segment.end > start && segment.start < end)
            .count() as u64;
        Self {
            backup,
            range: range.clone(),
            reached: start,
            end,
            open: None,
            progress: Progress { done: 0, total },
        }
    }

    /// Returns the end of the last frame.
    pub fn reached(&self) -> Moment {
        self.reached
    }

    pub fn progress(&self) -> Progress {
        self.progress
    }

    /// Returns the changes of the next frame.
    pub async fn next(&mut self) -> Result<Option<Vec<Change>>> {
        while self.reached < self.end {
            let open = match self.open.take().filter(|(segment, _)| segment.end > self.reached) {
                None => self.fetch().await?,
                open => open,
            };
            let Some((segment, mut rest)) = open else { break };
            let damaged = |problem| self.damaged(self.range.name(Content::Segment(segment)), problem, segment.end);
            let mut batch = frame::decode(&mut rest).map_err(damaged)?;
            if batch.after_revision > self.reached.revision {
                return Err(damaged("is damaged: a frame is missing"));
            }

            self.open = Some((segment, rest));
            if Moment::end_of(&batch) > self.reached {
                let after = std::mem::replace(&mut self.reached, Moment::end_of(&batch)).revision;
                batch
                    .changes
                    .retain(|change| after < change.revision && change.revision <= self.end.revision);
                return Ok(Some(batch.changes));
            }
        }
        Ok(None)
    }

    /// Reads the segment that continues the last frame, unless the span has no more changes.
    async fn fetch(&mut self) -> Result<Option<(Segment, Bytes)>> {
        let mut is_listed_again = false;
        loop {
            let segments = &self.range.segments;
            let next = segments.get(segments.partition_point(|segment| segment.end <= self.reached));
            if let Some(&segment) = next.filter(|segment| segment.start.revision <= self.reached.revision)
                && let Some(content) = self.backup.location.get(self.range.name(Content::Segment(segment))).await?
            {
                self.progress.done += 1;
                return Ok(Some((segment, content)));
            }

            if self.reached.revision >= self.end.revision {
                return Ok(None);
            }
            if std::mem::replace(&mut is_listed_again, true) {
                let file = format!("the segment after revision {}", self.reached.revision);
                return Err(self.damaged(file, "is missing", self.end));
            }

            // A running writer merges small segments, and deletes them.
            let chains = catalog::load(&self.backup.location).await?;
            let chain = chains.into_iter().find(|chain| chain.number == self.range.chain);
            self.range.segments = chain.map(|chain| chain.segments).unwrap_or_default();
        }
    }

    /// The good moments around damage that ends at `damage_end` are the last frame and the next base.
    fn damaged(&self, file: impl ToString, problem: &str, damage_end: Moment) -> Error {
        let next_base = self
            .range
            .bases
            .iter()
            .copied()
            .find(|base| base.revision >= damage_end.revision);
        let good = [self.reached].into_iter().chain(next_base);
        Error::damaged(file, problem, good.min_by_key(|moment| moment.revision.abs_diff(self.end.revision)))
    }
}

/// Changes in revision order.
pub struct Changes<'a, F> {
    frames: Frames<'a>,
    after: u64,
    filter: F,
}

impl<'a, F: Fn(&[u8]) -> bool> Changes<'a, F> {
    pub(super) fn new(frames: Frames<'a>, after: u64, filter: F) -> Self {
        Self { frames, after, filter }
    }

    /// Returns the next whole revisions, which may be none.
    ///
    /// # Errors
    /// If a segment is damaged or cannot be read.
    pub async fn next(&mut self) -> Result<Option<Vec<Change>>> {
        let Some(mut changes) = self.frames.next().await? else {
            return Ok(None);
        };
        changes.retain(|change| change.revision > self.after && (self.filter)(&change.key));
        Ok(Some(changes))
    }

    /// Returns the revision up to which all changes were returned.
    pub fn revision(&self) -> u64 {
        self.frames.reached.revision.min(self.frames.end.revision)
    }

    pub fn progress(&self) -> Progress {
        self.frames.progress
    }
}
