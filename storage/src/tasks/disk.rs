//! Monitors free space on a member's data disk. Before the disk is full, the leader rejects puts (NOSPACE). Reads,
//! deletes, compaction and membership changes continue, because they need little space and some of them free it. Puts
//! resume automatically when space is available.
//!
//! Another process may still fill the disk completely. A ballast file is deleted in that case, so that RocksDB can
//! flush its memtables.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use kuorum_raft::ports::DiskStatus;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::engine::data_dir::DataDir;
use crate::engine::{Error, FsUsage, prepare_spare};
use crate::machine::Store;
use crate::timing::ticks;

/// Interval between checks. At full speed a member writes about ten megabytes in this time.
const INTERVAL: Duration = Duration::from_millis(250);
/// Typical time until the compacted rows are deleted.
const CLEANED_AFTER: Duration = Duration::from_secs(5);
/// Bounds of the default reserve, which is 2 % of the file system. It covers a compaction of the largest files, and the
/// writes of other members on the same disk until their next check.
const RESERVE_BYTES_MIN: u64 = 32 << 20;
const RESERVE_BYTES_MAX: u64 = 256 << 20;
/// On a small file system the reserve is capped at one part in this many.
const RESERVE_PART_MAX: u64 = 8;
/// Size of the ballast file: enough to flush the two memtables of a small database and create a raft log segment.
const BALLAST_BYTES: u64 = 16 << 20;
const BALLAST: &str = "BALLAST";

/// Returns the reserve to use if `--disk-reserve-bytes` is not set.
fn default_reserve(space: FsUsage) -> u64 {
    (space.total / 50).clamp(RESERVE_BYTES_MIN, RESERVE_BYTES_MAX).min(space.total / RESERVE_PART_MAX)
}

/// Keeps a [`DiskStatus`] up to date.
pub struct DiskMonitor {
    data_dir: PathBuf,
    raft_log: PathBuf,
    reserve_bytes: Option<u64>,
    status: Arc<DiskStatus>,
    store: Arc<Store>,
    preallocate: bool,
    /// Whether a missing ballast is to be created: at the start, and after space was short. At other times it is missing
    /// because `kubeadm reset` has emptied the directory, which must stay empty for the next `init` or `join`.
    ballast_is_due: bool,
    low: bool,
    /// The last compact revision and when it was first observed.
    compacted: (u64, Instant),
    /// The compact revision up to which disk space has been reclaimed.
    reclaimed: u64,
}

impl DiskMonitor {
    /// Creates a monitor. `reserve_bytes` is 0 to disable it, or `None` for the default. With `preallocate`, it
    /// maintains the ballast file and a spare log segment.
    pub fn new(
        directory: &DataDir,
        reserve_bytes: Option<u64>,
        (status, store): (Arc<DiskStatus>, Arc<Store>),
        preallocate: bool,
    ) -> Self {
        let (data_dir, raft_log) = (directory.root().to_owned(), directory.raft_log());
        Self {
            data_dir,
            raft_log,
            reserve_bytes,
            status,
            store,
            preallocate,
            ballast_is_due: true,
            low: false,
            compacted: (0, Instant::now()),
            reclaimed: 0,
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
            let result = kuorum_raft::threads::spawn_blocking(move || {
                let result = self.check();
                (self, result)
            });
            let Ok((this, result)) = result.await else { return };
            self = this;
            if let Err(error) = &result
                && !failed
            {
                tracing::warn!("disk space check failed; retrying: {error}");
            }
            failed = result.is_err();
        }
    }

    fn check(&mut self) -> io::Result<()> {
        let space = FsUsage::measure(&self.data_dir)?;
        let reserve = *self.reserve_bytes.get_or_insert_with(|| default_reserve(space));
        let was_low = self.low;
        // Space freed by deleting the ballast is for finishing pending writes, not for new puts.
        let released =
            if self.preallocate && was_low && !self.data_dir.join(BALLAST).exists() { BALLAST_BYTES } else { 0 };
        self.low = is_low(space.free.saturating_sub(released), reserve, was_low);
        self.status.set(self.low, space.free, reserve);
        let (directory, free) = (self.data_dir.display(), space.free);
        match (was_low, self.low) {
            (false, true) => tracing::error!(
                free,
                reserve,
                "free space on the disk of {directory} is below the reserve: rejecting puts (NOSPACE)"
            ),
            (true, false) => {
                tracing::info!(free, reserve, "the disk of {directory} has space again: accepting writes again")
            }
            _ => {}
        }
        if self.low {
            self.reclaim_space(free);
        }
        if self.preallocate {
            self.preallocate(space, reserve)?;
        }
        Ok(())
    }

    /// Reclaims disk space after a compaction of the change log. This rewrites the database files, so it runs only if
    /// a copy fits.
    fn reclaim_space(&mut self, free: u64) {
        let compacted = self.store.hub().current_progress().compact_revision;
        if compacted != self.compacted.0 {
            self.compacted = (compacted, Instant::now());
        }
        let cleaned = self.compacted.1.elapsed() > CLEANED_AFTER;
        if compacted > self.reclaimed && cleaned && free > self.store.size_bytes() {
            self.reclaimed = compacted;
            let store = self.store.clone();
            kuorum_raft::threads::spawn_blocking(move || store.shrink());
        }
    }

    /// Deletes the ballast when the disk is almost full, and recreates it when space is available.
    fn preallocate(&mut self, space: FsUsage, reserve: u64) -> io::Result<()> {
        let ballast = self.data_dir.join(BALLAST);
        if self.low || space.free < reserve + 2 * BALLAST_BYTES {
            self.ballast_is_due = true;
            return if space.free < BALLAST_BYTES / 2 { release_ballast(&ballast) } else { Ok(()) };
        }
        if self.ballast_is_due && !ballast.exists() {
            create_ballast(&ballast)?;
        }
        self.ballast_is_due = false;
        prepare_spare(&self.raft_log).map_err(|error| match error {
            Error::Io { source, .. } => source,
            error => io::Error::other(error),
        })
    }
}

/// Returns whether space is low, with hysteresis so that the state does not flap at the threshold.
fn is_low(free: u64, reserve: u64, was_low: bool) -> bool {
    free < if was_low { reserve + reserve / 4 } else { reserve }
}

/// Deletes the ballast if there is too little space to start, because opening RocksDB writes to disk.
pub fn release_ballast_if_full(data_dir: &Path) {
    // Errors are ignored, because opening the directory reports them.
    if FsUsage::measure(data_dir).is_ok_and(|space| space.free < BALLAST_BYTES / 2) {
        let _ = release_ballast(&data_dir.join(BALLAST));
    }
}

fn release_ballast(ballast: &Path) -> io::Result<()> {
    if ballast.exists() {
        tracing::warn!(
            "disk is nearly full; deleting the ballast file ({BALLAST_BYTES} bytes) so that RocksDB can write"
        );
        fs::remove_file(ballast)?;
    }
    Ok(())
}

fn create_ballast(path: &Path) -> io::Result<()> {
    match kuorum_platform::preallocate(&File::create(path)?, BALLAST_BYTES) {
        Err(error) if error.kind() != io::ErrorKind::Unsupported => {
            fs::remove_file(path)?;
            Err(error)
        }
        // If the file system cannot preallocate, the empty file prevents further attempts.
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_reserve_scales_with_disk_size() {
        let mib = |mib: u64| mib << 20;
        for (total, reserve) in [(64, 8), (100, 12), (1024, 32), (4096, 81), (1 << 20, 256)] {
            let space = FsUsage { free: 0, total: mib(total) };
            assert_eq!(default_reserve(space) >> 20, reserve, "{total} MiB");
        }
        let here = FsUsage::measure(Path::new("/")).unwrap();
        assert!(here.total > 0 && here.free <= here.total);
    }

    #[test]
    fn low_space_threshold_has_hysteresis() {
        assert!(!is_low(100, 100, false));
        assert!(is_low(99, 100, false));
        assert!(is_low(110, 100, true));
        assert!(!is_low(125, 100, true));
    }

    #[test]
    fn ballast_allocates_its_full_size() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(BALLAST);
        create_ballast(&path).unwrap();
        let length = fs::metadata(&path).unwrap().len();
        assert!(length == BALLAST_BYTES || length == 0, "{length}");
    }
}
