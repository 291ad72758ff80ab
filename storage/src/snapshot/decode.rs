//! Reads and verifies snapshot files.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;

use aws_lc_rs::digest::{self, SHA256};
use kuorum_proto::release::SUPPORTED_LEVEL;

use super::{MAGIC, SnapshotInfo, etcd_padding};
use crate::engine::{Error, Result};

/// A file's format is the feature level of its state, so that a release below that level rejects the file.
const FORMAT: u32 = SUPPORTED_LEVEL as u32;
/// Maximum accepted header size.
const HEADER_BYTES_MAX: u32 = 1 << 20;
const BUFFER_BYTES: usize = 256 << 10;

/// Reads a snapshot file, checking every checksum. With a directory, its files are written there.
pub(super) fn unpack(path: &Path, into: Option<&Path>) -> Result<SnapshotInfo> {
    let file = File::open(path).map_err(Error::io("open", path))?;
    let mut source = SnapshotReader {
        input: BufReader::with_capacity(BUFFER_BYTES, file),
        hash: digest::Context::new(&SHA256),
        offset: 0,
        path,
    };
    let info = source.read_header()?;

    let mut buffer = vec![0; BUFFER_BYTES];
    while source.bytes(1)? == [1] {
        source.unpack_file(into, &mut buffer)?;
    }

    source.verify_hash()?;
    source.verify_etcd_trailer()?;
    Ok(info)
}

struct SnapshotReader<'a> {
    input: BufReader<File>,
    hash: digest::Context,
    offset: u64,
    path: &'a Path,
}

impl SnapshotReader<'_> {
    fn read_header(&mut self) -> Result<SnapshotInfo> {
        if self.bytes(8)? != MAGIC {
            return Err(Error::Corrupt(format!("{} is not a kuorum snapshot", self.path.display())));
        }

        let format = self.u32()?;
        if format > FORMAT {
            return Err(Error::NewerFormat { found: format, supported: FORMAT });
        }

        let length = self.u32()?;
        if length > HEADER_BYTES_MAX {
            return Err(self.corrupt("header"));
        }

        let header = self.bytes(length as usize)?;
        serde_json::from_slice(&header).map_err(|_| self.corrupt("header"))
    }

    /// Verifies one file of the database. With a directory, the file is written there.
    fn unpack_file(&mut self, into: Option<&Path>, buffer: &mut [u8]) -> Result<()> {
        let length = u16::from_le_bytes(self.bytes(2)?.try_into().unwrap_or_default());
        let name = String::from_utf8(self.bytes(length.into())?).map_err(|_| self.corrupt("file name"))?;
        if name.is_empty() || name.contains('/') || name.starts_with('.') {
            return Err(self.corrupt("file name"));
        }

        let mut remaining = u64::from_le_bytes(self.bytes(8)?.try_into().unwrap_or_default());
        let mut target = match into.map(|directory| directory.join(&name)) {
            Some(path) => Some((File::create(&path).map_err(Error::io("create", &path))?, path)),
            None => None,
        };

        let mut crc = crc32fast::Hasher::new();
        while remaining > 0 {
            let length = remaining.min(buffer.len() as u64) as usize;
            let chunk = &mut buffer[..length];
            self.fill(chunk)?;
            crc.update(chunk);
            remaining -= chunk.len() as u64;
            if let Some((file, path)) = &mut target {
                io::Write::write_all(file, chunk).map_err(Error::io("write", path))?;
            }
        }

        if self.bytes(4)? != crc.finalize().to_le_bytes() {
            return Err(self.corrupt(&name));
        }
        if let Some((file, path)) = target {
            file.sync_all().map_err(Error::io("sync", &path))?;
        }
        Ok(())
    }

    fn fill(&mut self, out: &mut [u8]) -> Result<()> {
        match self.input.read_exact(out) {
            Ok(()) => {
                self.hash.update(&*out);
                self.offset += out.len() as u64;
                Ok(())
            }
            Err(e) if e.kind() == io::ErrorKind::UnexpectedEof => Err(self.corrupt("end")),
            Err(e) => Err(Error::io("read", self.path)(e)),
        }
    }

    fn bytes(&mut self, length: usize) -> Result<Vec<u8>> {
        let mut out = vec![0; length];
        self.fill(&mut out)?;
        Ok(out)
    }

    fn u32(&mut self) -> Result<u32> {
        Ok(u32::from_le_bytes(self.bytes(4)?.try_into().unwrap_or_default()))
    }

    /// Reads a hash of everything before it.
    fn verify_hash(&mut self) -> Result<()> {
        let expected = self.hash.clone().finish().as_ref().to_vec();
        if self.bytes(expected.len())? == expected {
            Ok(())
        } else {
            Err(self.corrupt("checksum"))
        }
    }

    fn verify_etcd_trailer(&mut self) -> Result<()> {
        if !self.is_at_end()? {
            self.bytes(etcd_padding(self.offset))?;
            self.verify_hash()?;
        }
        if self.is_at_end()? { Ok(()) } else { Err(self.corrupt("end")) }
    }

    fn is_at_end(&mut self) -> Result<bool> {
        Ok(self.input.fill_buf().map_err(Error::io("read", self.path))?.is_empty())
    }

    fn corrupt(&self, section: &str) -> Error {
        Error::Corrupt(format!("snapshot {} is damaged or truncated: invalid {section}", self.path.display()))
    }
}

/// Verifies a snapshot file and returns its header.
///
/// # Errors
/// If the file is corrupt, truncated or of a newer format.
pub fn status(file: &Path) -> Result<SnapshotInfo> {
    unpack(file, None)
}
