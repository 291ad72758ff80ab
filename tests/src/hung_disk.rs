//! Makes `fsync` and `fdatasync` of a process hang, lag or lie, with an `LD_PRELOAD` library. The servers need no
//! support for it.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use tempfile::TempDir;

use crate::preload;

/// What the syncs of a process do.
#[derive(Clone, Copy, Debug)]
pub enum SyncFault {
    /// They block.
    Hung,
    /// They begin after this time.
    Slow(Duration),
    /// They succeed at once, and write nothing.
    Lying,
}

/// The compiled preload library. Dropping it resumes every process.
pub struct HungDisks {
    directory: TempDir,
}

impl HungDisks {
    /// Builds the library.
    ///
    /// # Errors
    /// If there is no C compiler or compilation fails.
    pub fn build() -> Result<Self> {
        let disks = Self {
            directory: tempfile::Builder::new().prefix("kuorum-hung-disks-").tempdir()?,
        };
        preload::compile(include_str!("hung_disk.c"), &disks.library())?;
        Ok(disks)
    }

    /// Returns the environment of a process whose disk can hang.
    pub fn env(&self) -> [(&'static str, String); 2] {
        let library = self.library();
        let directory = self.directory.path();
        [("LD_PRELOAD", library.display().to_string()), ("HUNG_DISKS", directory.display().to_string())]
    }

    /// Gives `server` that environment, and keeps the libraries that it preloads already.
    pub fn attach(&self, server: &mut Command) {
        let others = server
            .get_envs()
            .find(|(name, _)| *name == "LD_PRELOAD")
            .and_then(|(_, value)| value);
        let all = format!("{} {}", self.library().display(), others.unwrap_or_default().display());
        server.envs(self.env()).env("LD_PRELOAD", all);
    }

    /// Blocks the syncs of process `pid` from now on.
    ///
    /// # Errors
    /// If the marker file cannot be created.
    pub fn hang(&self, pid: u32) -> Result<()> {
        self.impair(pid, SyncFault::Hung)
    }

    /// Changes the syncs of process `pid`, until it is resumed.
    ///
    /// # Errors
    /// If the marker file cannot be created.
    pub fn impair(&self, pid: u32, fault: SyncFault) -> Result<()> {
        let marked = match fault {
            SyncFault::Hung => fs::write(self.marker(pid), ""),
            SyncFault::Slow(delay) => symlink(format!("ms={}", delay.as_millis()), self.marker(pid)),
            SyncFault::Lying => symlink("ms=-1", self.marker(pid)),
        };
        marked.with_context(|| format!("impair the disk of process {pid}"))
    }

    /// Lets the blocked syncs of process `pid` complete.
    ///
    /// # Errors
    /// If its disk does not hang.
    pub fn resume(&self, pid: u32) -> Result<()> {
        fs::remove_file(self.marker(pid)).with_context(|| format!("resume the disk of process {pid}"))
    }

    fn library(&self) -> PathBuf {
        self.directory.path().join("hung_disk.so")
    }

    fn marker(&self, pid: u32) -> PathBuf {
        self.directory.path().join(pid.to_string())
    }
}
