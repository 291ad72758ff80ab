//! Reads the keys at one moment in key order: the last change of each key is collected, and then merged with the base.
//! A restore thus writes every key once and in order, which spares RocksDB nearly all of its compactions.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use bytes::Bytes;
use kuorum_proto::Record;
use kuorum_proto::v1::Change;
use prost::Message;

use super::{Backup, BaseReader, Frames, Progress};
use crate::catalog::Point;
use crate::error::{Error, Result};
use crate::frame;
use crate::moment::Moment;
use crate::name::Segment;

/// The keys at one moment.
pub struct State<'a, F> {
    frames: Frames<'a>,
    base: BaseReader<'a>,
    /// What remains of the base's current part.
    part: std::vec::IntoIter<Change>,
    changed: Changed,
    directory: PathBuf,
    /// The time of the last change, from which times to live count. It is the same however the moment was named.
    time_ms: u64,
    filter: F,
}

impl Point {
    /// Returns the last base at or before the point.
    pub(crate) fn base(&self) -> Moment {
        *self
            .range
            .bases
            .iter()
            .rfind(|base| base.revision <= self.moment.revision)
            .unwrap_or(&self.range.first)
    }
}

impl<'a, F: Fn(&[u8]) -> bool> State<'a, F> {
    pub(super) async fn open(backup: &'a Backup, point: &Point, filter: F, directory: PathBuf) -> Result<Self> {
        let span = Segment {
            start: point.base(),
            end: Moment { time_ms: 0, ..point.moment },
        };

        let file = tempfile::tempfile_in(&directory).map_err(Error::io("create a file in", directory.display()))?;
        Ok(Self {
            frames: Frames::new(backup, &point.range, span),
            base: BaseReader::open(backup, &point.range, span.start).await?,
            part: Default::default(),
            changed: Changed { slots: BTreeMap::new(), file, file_bytes: 0 },
            directory,
            time_ms: span.start.time_ms,
            filter,
        })
    }

    pub fn progress(&self) -> Progress {
        let frames = self.frames.progress();
        let base = self.base.progress();
        Progress {
            done: frames.done + base.done,
            total: frames.total + base.total,
        }
    }

    /// Returns the next keys. There are none while the segments are being read.
    ///
    /// # Errors
    /// If a file is damaged or cannot be read.
    pub async fn next(&mut self) -> Result<Option<Vec<Record>>> {
        if let Some(changes) = self.frames.next().await? {
            self.time_ms = changes.last().map_or(self.time_ms, |last| last.time_ms);
            for change in changes.into_iter().filter(|change| (self.filter)(&change.key)) {
                self.changed
                    .insert(change)
                    .map_err(Error::io("write a temporary file in", self.directory.display()))?;
            }
            return Ok(Some(Vec::new()));
        }

        let mut records = Vec::new();
        let mut bytes = 0;
        while bytes < frame::FULL_BYTES {
            let Some(change) = self.next_key().await? else {
                return Ok(if bytes > 0 { Some(records) } else { None });
            };
            bytes += change.key.len() + change.value.len();
            if !change.is_delete() && (self.filter)(&change.key) {
                records.push(change.into_record(self.time_ms));
            }
        }
        Ok(Some(records))
    }

    /// Returns the last change of the next key.
    async fn next_key(&mut self) -> Result<Option<Change>> {
        while self.part.as_slice().is_empty()
            && let Some(part) = self.base.next().await?
        {
            self.part = part.into_iter();
        }

        match (self.part.as_slice().first(), self.changed.slots.keys().next()) {
            (Some(unchanged), Some(changed)) if unchanged.key < *changed => return Ok(self.part.next()),
            (_, None) => return Ok(self.part.next()),
            (Some(replaced), Some(changed)) if replaced.key == *changed => drop(self.part.next()),
            _ => {}
        }

        self.changed
            .pop_first()
            .map_err(Error::io("read a temporary file in", self.directory.display()))
    }
}

/// The last change of each key. Only the keys are in memory, and the file has no name.
struct Changed {
    slots: BTreeMap<Bytes, Slot>,
    file: File,
    file_bytes: u64,
}

#[derive(Default)]
struct Slot {
    offset: u64,
    length: u32,
    capacity: u32,
}

impl Changed {
    /// Overwrites the key's earlier change if it fits, so that the file grows with the keys and not with the changes.
    fn insert(&mut self, change: Change) -> io::Result<()> {
        let encoded = change.encode_to_vec();
        let slot = self.slots.entry(change.key).or_default();
        slot.length = encoded.len() as u32;
        if slot.length > slot.capacity {
            slot.offset = self.file_bytes;
            slot.capacity = slot.length + slot.length / 8;
            self.file_bytes += u64::from(slot.capacity);
        }
        self.file.write_all_at(&encoded, slot.offset)
    }

    fn pop_first(&mut self) -> io::Result<Option<Change>> {
        let Some((_, slot)) = self.slots.pop_first() else { return Ok(None) };
        let mut encoded = vec![0; slot.length as usize];
        self.file.read_exact_at(&mut encoded, slot.offset)?;
        Ok(Some(Change::decode(Bytes::from(encoded))?))
    }
}
