//! Reads the keys of a base, and checks that none is missing.

use bytes::Bytes;
use kuorum_proto::v1::Change;

use super::{Backup, Progress};
use crate::catalog::Range;
use crate::error::{Error, Result};
use crate::frame;
use crate::manifest::{self, BaseManifest};
use crate::moment::Moment;
use crate::name::{Content, Name};

pub(crate) struct BaseReader<'a> {
    backup: &'a Backup,
    chain: u32,
    base: Moment,
    expected: BaseManifest,
    read: BaseManifest,
    last_key: Bytes,
}

impl<'a> BaseReader<'a> {
    pub async fn open(backup: &'a Backup, range: &Range, base: Moment) -> Result<Self> {
        let reader = Self {
            backup,
            chain: range.chain,
            base,
            expected: BaseManifest::default(),
            read: BaseManifest::default(),
            last_key: Bytes::new(),
        };

        match manifest::read(&backup.location, reader.name(Content::Base(base))).await {
            Ok(expected) => Ok(Self { expected, ..reader }),
            Err(Error::Damaged { problem, .. }) => Err(reader.damaged(Content::Base(base), &problem)),
            Err(error) => Err(error),
        }
    }

    pub fn progress(&self) -> Progress {
        Progress {
            done: self.read.parts.into(),
            total: self.expected.parts.into(),
        }
    }

    /// Returns the keys of the next part, in order.
    pub async fn next(&mut self) -> Result<Option<Vec<Change>>> {
        if self.read.parts == self.expected.parts {
            return match self.read.keys == self.expected.keys {
                true => Ok(None),
                false => Err(self.damaged(Content::Base(self.base), "is damaged: its parts have other keys")),
            };
        }

        let part = Content::Part(self.base, self.read.parts);
        let content = self.backup.location.get(self.name(part)).await?.ok_or("is missing");
        let batch = content.and_then(|mut content| frame::decode(&mut content));
        let batch = batch.map_err(|problem| self.damaged(part, problem))?;

        let is_out_of_order = batch.changes.first().is_some_and(|first| first.key <= self.last_key);
        if Moment::end_of(&batch) != self.base || is_out_of_order {
            return Err(self.damaged(part, "has the content of another file"));
        }

        self.last_key = batch.changes.last().map_or_else(Bytes::new, |last| last.key.clone());
        self.read.parts += 1;
        self.read.keys += batch.changes.len() as u64;
        Ok(Some(batch.changes))
    }

    fn name(&self, content: Content) -> Name {
        Name { chain: self.chain, content }
    }

    /// The good moments around a damaged base are the other bases, and the ends of other ranges.
    fn damaged(&self, content: Content, problem: &str) -> Error {
        let ranges = self.backup.ranges().iter();
        let ends = ranges
            .clone()
            .filter(|range| !range.bases.contains(&self.base))
            .map(|range| &range.last);
        let good = ranges
            .flat_map(|range| &range.bases)
            .chain(ends)
            .filter(|moment| **moment != self.base);
        let nearest = good.min_by_key(|moment| moment.time_ms.abs_diff(self.base.time_ms));
        Error::damaged(self.name(content), problem, nearest.copied())
    }
}
