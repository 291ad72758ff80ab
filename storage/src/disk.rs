//! Watches the disk that a member's data is on. Before it is full, the leader takes no more puts (NOSPACE), while reads,
//! deletes, compaction and changes of membership go on: they need little, and some of them make space. When there is
//! space again, all goes on by itself.
//!
//! Somebody else may fill a disk to the last byte. For that there is the *ballast*: a file that is given up then, so that
//! the database can write what it has in memory.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use kuorum_raft::ports::DiskRoom;
use nix::fcntl::{FallocateFlags, fallocate};
use nix::sys::statvfs::statvfs;
use tokio_util::sync::CancellationToken;

use crate::data_dir::DataDir;
use crate::engine::{Error, prepare_spare};
use crate::housekeeping::ticks;
use crate::machine::Store;

/// How often the disk is looked at. At full speed a member writes some ten megabytes between two looks.
const INTERVAL: Duration = Duration::from_millis(250);
/// How long the rows of compacted history take to be deleted, usually.
const CLEANED_AFTER: Duration = Duration::from_secs(5);
/// The reserve is a fiftieth of the file system, within these bounds: enough for a compaction of the largest files, and
/// for what the other members' processes on the same disk write until they notice.
const RESERVE_BYTES_MIN: u64 = 32 << 20;
const RESERVE_BYTES_MAX: u64 = 256 << 20;
/// But never more than this part of a small one.
const RESERVE_PART_MAX: u64 = 8;
/// Two memtables, their tables on disk, and a file of the raft log.
const BALLAST_BYTES: u64 = 16 << 20;
const BALLAST: &str = "BALLAST";

/// What a file system has, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Space {
    pub free: u64,
    pub total: u64,
}

impl Space {
    /// Of the file system that `path` is on, for a process without privileges.
    ///
    /// # Errors
    /// A path that cannot be looked at.
    pub fn of(path: &Path) -> io::Result<Self> {
        let found = statvfs(path)?;
        let unit = found.fragment_size();
        Ok(Self { free: found.blocks_available() * unit, total: found.blocks() * unit })
    }

    /// What should stay free, if nobody has said.
    pub fn default_reserve(self) -> u64 {
        (self.total / 50).clamp(RESERVE_BYTES_MIN, RESERVE_BYTES_MAX).min(self.total / RESERVE_PART_MAX)
    }
}

/// Keeps a [`DiskRoom`] up to date.
pub struct DiskWatch {
    data_dir: PathBuf,
    raft_log: PathBuf,
    reserve_bytes: Option<u64>,
    room: Arc<DiskRoom>,
    store: Arc<Store>,
    prepare: bool,
    short: bool,
    /// The last compact revision, and since when.
    compacted: (u64, Instant),
    /// The compact revision up to which the database has given back its space.
    shrunk: u64,
}

impl DiskWatch {
    /// `reserve_bytes`: 0 for none, `None` for a part of the disk. `prepare`: whether to keep a ballast, and the log's
    /// next file.
    pub fn new(
        directory: &DataDir,
        reserve_bytes: Option<u64>,
        (room, store): (Arc<DiskRoom>, Arc<Store>),
        prepare: bool,
    ) -> Self {
        let (data_dir, raft_log) = (directory.root().to_owned(), directory.raft_log());
        Self {
            data_dir,
            raft_log,
            reserve_bytes,
            room,
            store,
            prepare,
            short: false,
            compacted: (0, Instant::now()),
            shrunk: 0,
        }
    }

    /// Runs until `stop`.
    pub async fn run(mut self, stop: CancellationToken) {
        if self.reserve_bytes == Some(0) {
            return;
        }
        let mut ticks = ticks(INTERVAL);
        let mut failed = false;
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                _ = ticks.tick() => {}
            }
            let looked = tokio::task::spawn_blocking(move || {
                let looked = self.look();
                (self, looked)
            });
            let Ok((this, looked)) = looked.await else { return };
            self = this;
            if let Err(error) = &looked
                && !failed
            {
                tracing::warn!("disk space check failed; retrying: {error}");
            }
            failed = looked.is_err();
        }
    }

    fn look(&mut self) -> io::Result<()> {
        let space = Space::of(&self.data_dir)?;
        let reserve = *self.reserve_bytes.get_or_insert_with(|| space.default_reserve());
        let before = self.short;
        // What the ballast has given up is for the database to finish its writes, not for new puts.
        let lent = if self.prepare && before && !self.data_dir.join(BALLAST).exists() { BALLAST_BYTES } else { 0 };
        self.short = is_short(space.free.saturating_sub(lent), reserve, before);
        self.room.set(self.short, space.free, reserve);
        let (directory, free) = (self.data_dir.display(), space.free);
        match (before, self.short) {
            (false, true) => tracing::error!(
                free,
                reserve,
                "the disk of {directory} is full but for its reserve: no puts here (NOSPACE) until there is space"
            ),
            (true, false) => tracing::info!(free, reserve, "the disk of {directory} has space again: puts are taken"),
            _ => {}
        }
        if self.short {
            self.shrink(free);
        }
        if self.prepare {
            self.prepare(space, reserve)?;
        }
        Ok(())
    }

    /// After a compaction of history there may be space in the database's files. They are written anew for it, so this
    /// must fit.
    fn shrink(&mut self, free: u64) {
        let compacted = self.store.hub().now().compact_revision;
        if compacted != self.compacted.0 {
            self.compacted = (compacted, Instant::now());
        }
        let cleaned = self.compacted.1.elapsed() > CLEANED_AFTER;
        if compacted > self.shrunk && cleaned && free > self.store.size_bytes() {
            self.shrunk = compacted;
            let store = self.store.clone();
            tokio::task::spawn_blocking(move || store.shrink());
        }
    }

    /// Gives the ballast up when the disk is about to be full, and makes it again when there is space.
    fn prepare(&self, space: Space, reserve: u64) -> io::Result<()> {
        let ballast = self.data_dir.join(BALLAST);
        if space.free < BALLAST_BYTES / 2 {
            return give_up(&ballast);
        }
        if self.short || space.free < reserve + 2 * BALLAST_BYTES {
            return Ok(());
        }
        if !ballast.exists() {
            make_ballast(&ballast)?;
        }
        prepare_spare(&self.raft_log).map_err(|error| match error {
            Error::Io { source, .. } => source,
            error => io::Error::other(error),
        })
    }
}

/// What was short is so until there is clearly more than the reserve, so that a disk at the limit does not go back and
/// forth.
fn is_short(free: u64, reserve: u64, before: bool) -> bool {
    free < if before { reserve + reserve / 4 } else { reserve }
}

/// Gives the ballast in `data_dir` up when there is too little space for a start: a database writes when it is opened.
pub fn make_way(data_dir: &Path) {
    // Whatever is wrong with the directory, the start will say it.
    if Space::of(data_dir).is_ok_and(|space| space.free < BALLAST_BYTES / 2) {
        let _ = give_up(&data_dir.join(BALLAST));
    }
}

fn give_up(ballast: &Path) -> io::Result<()> {
    if ballast.exists() {
        tracing::warn!(
            "disk is nearly full; deleting the ballast file ({BALLAST_BYTES} bytes) so that RocksDB can write"
        );
        fs::remove_file(ballast)?;
    }
    Ok(())
}

fn make_ballast(path: &Path) -> io::Result<()> {
    let file = File::create(path)?;
    match fallocate(&file, FallocateFlags::empty(), 0, BALLAST_BYTES as i64) {
        Ok(()) => Ok(()),
        Err(error) => {
            drop(file);
            fs::remove_file(path)?;
            match error {
                // There is no ballast on a file system that cannot promise space; an empty file would be tried again.
                nix::Error::EOPNOTSUPP => File::create(path).map(drop),
                error => Err(error.into()),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reserve_suits_the_disk() {
        let mib = |mib: u64| mib << 20;
        for (total, reserve) in [(64, 8), (100, 12), (1024, 32), (4096, 81), (1 << 20, 256)] {
            let space = Space { free: 0, total: mib(total) };
            assert_eq!(space.default_reserve() >> 20, reserve, "{total} MiB");
        }
        let here = Space::of(Path::new("/")).unwrap();
        assert!(here.total > 0 && here.free <= here.total);
    }

    #[test]
    fn a_disk_at_the_limit_does_not_go_back_and_forth() {
        assert!(!is_short(100, 100, false));
        assert!(is_short(99, 100, false));
        assert!(is_short(110, 100, true));
        assert!(!is_short(125, 100, true));
    }

    #[test]
    fn the_ballast_takes_its_space() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(BALLAST);
        make_ballast(&path).unwrap();
        let length = fs::metadata(&path).unwrap().len();
        assert!(length == BALLAST_BYTES || length == 0, "{length}");
    }
}
