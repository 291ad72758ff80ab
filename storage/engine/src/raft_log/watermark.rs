//! The number of the last write that was acknowledged as durable, in a file that survives the process and is not
//! synced.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use super::super::{Error, Result};

pub struct Watermark {
    file: File,
    path: PathBuf,
}

impl Watermark {
    pub fn open(path: &Path) -> Result<Self> {
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false);
        let file = options.open(path).map_err(Error::io("open", path))?;
        Ok(Self { file, path: path.to_path_buf() })
    }

    /// `None` when nothing was acknowledged, or when a power cut left the file unreadable.
    pub fn read(&self) -> Result<Option<u64>> {
        let mut row = [0; 12];
        match self.file.read_exact_at(&mut row, 0) {
            Ok(()) => {}
            Err(e) if e.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
            Err(e) => return Err(Error::io("read", &self.path)(e)),
        }

        let (number, checksum) = row.split_at(8);
        let valid = crc32fast::hash(number).to_le_bytes() == checksum;
        Ok(valid.then(|| u64::from_le_bytes(number.try_into().unwrap_or_default())))
    }

    pub fn write(&self, number: u64) -> Result<()> {
        let mut row = [0; 12];
        row[..8].copy_from_slice(&number.to_le_bytes());
        let checksum = crc32fast::hash(&row[..8]);
        row[8..].copy_from_slice(&checksum.to_le_bytes());
        self.file.write_all_at(&row, 0).map_err(Error::io("write", &self.path))
    }
}
