//! One segment file: its allocation, reads, writes and fsyncs. This module does not interpret the bytes.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read as _};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use parking_lot::RwLock;

use super::name::SegmentName;
use crate::{Error, Result};

pub struct LogFile {
    pub number: u32,
    /// Distinguishes this segment's records from stale bytes in a recycled file.
    pub tag: u64,
    pub path: PathBuf,
    /// Open only for the last segment, because a log of large entries has more segments than a process may have files.
    file: RwLock<Option<File>>,
    pub size: u64,
}

impl LogFile {
    pub fn new(path: PathBuf, name: SegmentName) -> Result<Self> {
        let size = fs::metadata(&path).map_err(Error::io("stat", &path))?.len();
        Ok(Self {
            number: name.number,
            tag: name.tag(),
            path,
            file: RwLock::default(),
            size,
        })
    }

    /// Holds the file open until [`Self::close`]. A failed write-back is reported only to descriptors that were open.
    pub fn open_for_writing(&self) -> Result<()> {
        let file = OpenOptions::new().read(true).write(true).open(&self.path);
        *self.file.write() = Some(file.map_err(Error::io("open", &self.path))?);
        Ok(())
    }

    pub fn close(&self) {
        *self.file.write() = None;
    }

    /// Calls `call` with the open file, or else opens it for reading.
    fn with_file(&self, operation: &'static str, call: impl FnOnce(&File) -> io::Result<()>) -> Result<()> {
        let result = match &*self.file.read() {
            Some(file) => call(file),
            None => File::open(&self.path).and_then(|file| call(&file)),
        };
        result.map_err(Error::io(operation, &self.path))
    }

    pub fn write(&self, bytes: &[u8], offset: u64) -> Result<()> {
        #[cfg(test)]
        super::tests::fake_disk::written(&self.path, bytes, offset);
        self.with_file("write", |file| file.write_all_at(bytes, offset))
    }

    /// Returns when what was written is on the disk.
    pub fn sync(&self) -> Result<()> {
        #[cfg(test)]
        super::tests::fake_disk::sync(&self.path).map_err(Error::io("sync", &self.path))?;
        self.with_file("sync", File::sync_data)
    }

    pub fn read(&self, offset: u64, length: usize) -> Result<Bytes> {
        let mut bytes = vec![0; length];
        self.with_file("read", |file| file.read_exact_at(&mut bytes, offset))?;
        Ok(bytes.into())
    }
}

/// Creates a zero-filled file, and syncs it if `fsync` is set.
pub fn zero_fill(path: &Path, size: usize, fsync: bool) -> io::Result<()> {
    let mut file = File::create(path)?;
    io::copy(&mut io::repeat(0).take(size as u64), &mut file)?;
    if fsync { file.sync_all() } else { Ok(()) }
}

/// Creates a file that reads as zeros without writing them, and syncs it if `fsync` is set.
pub fn allocate(path: &Path, size: usize, fsync: bool) -> io::Result<()> {
    let file = File::create(path)?;
    kuorum_platform::preallocate(&file, size as u64)?;
    if fsync { file.sync_all() } else { Ok(()) }
}
