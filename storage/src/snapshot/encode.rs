//! Writes snapshot files, as a stream of bytes.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use aws_lc_rs::digest::{self, SHA256};

use super::scratch::remove_temporary;
use super::{DatabaseFile, MAGIC, Origin, SnapshotInfo, database_files, prepare};
use crate::engine::{Error, Result};
use crate::machine::Store;

/// Yields the bytes of a snapshot file of a member's state.
pub struct SnapshotEncoder {
    directory: PathBuf,
    revision: u64,
    segments: VecDeque<Segment>,
    /// Hash of everything before the trailer.
    content_hash: digest::Context,
    /// Hash of the whole file.
    file_hash: digest::Context,
    is_trailer_queued: bool,
}

enum Segment {
    Bytes(io::Cursor<Vec<u8>>),
    /// A file that is opened when its turn comes, because a database may have more files than a process may open.
    Pending {
        path: PathBuf,
        size: u64,
    },
    File {
        file: File,
        remaining: u64,
        crc: crc32fast::Hasher,
    },
}

impl SnapshotEncoder {
    /// Takes a checkpoint below `directory`, which is removed when the encoder is dropped.
    ///
    /// # Errors
    /// Storage failures.
    pub fn new(store: &Store, directory: &Path) -> Result<Self> {
        static NUMBER: AtomicU64 = AtomicU64::new(0);
        let name = format!("save-{}-{}", std::process::id(), NUMBER.fetch_add(1, Ordering::Relaxed));
        let mut encoder = Self::owning(directory.join(name));
        store.checkpoint(&encoder.directory)?;
        let prepared =
            crate::engine::verify(&encoder.directory).and_then(|()| prepare(&encoder.directory, Origin::Member));
        let (info, format) = prepared.inspect_err(|error| store.stop_if_corrupt(error))?;
        encoder.plan(info, format)?;
        Ok(encoder)
    }

    /// Encodes the closed database that was built in `directory`, which is removed when the encoder is dropped.
    pub(super) fn of_database(directory: PathBuf) -> Result<(Self, SnapshotInfo)> {
        let mut encoder = Self::owning(directory);
        let (info, format) = prepare(&encoder.directory, Origin::Records)?;
        let info = encoder.plan(info, format)?;
        Ok((encoder, info))
    }

    fn owning(directory: PathBuf) -> Self {
        Self {
            directory,
            revision: 0,
            segments: VecDeque::new(),
            content_hash: digest::Context::new(&SHA256),
            file_hash: digest::Context::new(&SHA256),
            is_trailer_queued: false,
        }
    }

    /// Queues the header and the database's files. Returns the header.
    fn plan(&mut self, mut info: SnapshotInfo, format: u32) -> Result<SnapshotInfo> {
        let files = database_files(&self.directory)?;
        self.revision = info.revision;
        info.size_bytes = files.iter().map(|file| file.size).sum();

        let header = serde_json::to_vec(&info).map_err(|e| Error::Corrupt(e.to_string()))?;
        let mut start = MAGIC.to_vec();
        start.extend_from_slice(&format.to_le_bytes());
        start.extend_from_slice(&(header.len() as u32).to_le_bytes());
        start.extend_from_slice(&header);
        self.segments.push_back(Segment::Bytes(io::Cursor::new(start)));

        for DatabaseFile { name, path, size } in files {
            let mut head = vec![1];
            head.extend_from_slice(&(name.len() as u16).to_le_bytes());
            head.extend_from_slice(name.as_bytes());
            head.extend_from_slice(&size.to_le_bytes());
            self.segments.push_back(Segment::Bytes(io::Cursor::new(head)));
            self.segments.push_back(Segment::Pending { path, size });
        }

        self.segments.push_back(Segment::Bytes(io::Cursor::new(vec![0])));
        Ok(info)
    }

    /// The revision of the snapshot.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// The size of the whole file. Valid only before the first read.
    pub fn size_bytes(&self) -> u64 {
        let size = |segment: &Segment| match segment {
            Segment::Bytes(bytes) => bytes.get_ref().len() as u64,
            Segment::Pending { size, .. } | Segment::File { remaining: size, .. } => size + size_of::<u32>() as u64,
        };
        self.segments.iter().map(size).sum::<u64>() + SHA256.output_len() as u64
    }

    /// SHA-256 of all bytes read so far.
    pub fn digest(&self) -> Vec<u8> {
        self.file_hash.clone().finish().as_ref().to_vec()
    }
}

impl Read for SnapshotEncoder {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        loop {
            let length = match self.segments.front_mut() {
                None if self.is_trailer_queued => return Ok(0),
                None => {
                    self.is_trailer_queued = true;
                    let digest = self.content_hash.clone().finish().as_ref().to_vec();
                    self.segments.push_back(Segment::Bytes(io::Cursor::new(digest)));
                    continue;
                }
                Some(Segment::Pending { path, size }) => {
                    let file = File::open(path)?;
                    let remaining = *size;
                    self.segments[0] = Segment::File { file, remaining, crc: crc32fast::Hasher::new() };
                    continue;
                }
                Some(Segment::Bytes(bytes)) => bytes.read(out)?,
                Some(Segment::File { file, remaining, crc }) => {
                    let want = out.len().min(usize::try_from(*remaining).unwrap_or(usize::MAX));
                    let length = file.read(&mut out[..want])?;
                    if length == 0 && want != 0 {
                        return Err(io::ErrorKind::UnexpectedEof.into());
                    }

                    crc.update(&out[..length]);
                    *remaining -= length as u64;
                    length
                }
            };
            if length > 0 {
                self.content_hash.update(&out[..length]);
                self.file_hash.update(&out[..length]);
                return Ok(length);
            }

            if let Some(Segment::File { crc, .. }) = self.segments.pop_front() {
                let checksum = crc.finalize().to_le_bytes().to_vec();
                self.segments.push_front(Segment::Bytes(io::Cursor::new(checksum)));
            }
        }
    }
}

impl Drop for SnapshotEncoder {
    fn drop(&mut self) {
        remove_temporary(&self.directory);
    }
}
