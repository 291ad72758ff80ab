//! Monitors free space on a member's data disk. Before the disk is full, the leader rejects puts (NOSPACE). Reads,
//! deletes, compaction and membership changes continue, because they need little space and some of them free it. Puts
//! resume automatically when space is available. Inodes count as space, and so does a write that has failed with
//! ENOSPC, since a file system may report space that it cannot give.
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
/// The inodes that stay free, for the files of a flush, a compaction and a snapshot.
const RESERVE_INODES: u64 = 128;
/// Size of the ballast file: enough to flush the two memtables of a small database and create a raft log segment.
const BALLAST_BYTES: u64 = 16 << 20;
const BALLAST: &str = "BALLAST";

/// Returns the reserve to use if `--disk-reserve-bytes` is not set.
fn default_reserve(space: FsUsage) -> u64 {
    (space.total / 50)
        .clamp(RESERVE_BYTES_MIN, RESERVE_BYTES_MAX)
        .min(space.total / RESERVE_PART_MAX)
}

/// Whether the monitor maintains the ballast file and a spare log segment.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Preallocation {
    Enabled,
    Disabled,
}

/// Keeps a [`DiskStatus`] up to date.
pub struct DiskMonitor {
    data_dir: PathBuf,
    raft_log: PathBuf,
    reserve_bytes: Option<u64>,
    status: Arc<DiskStatus>,
    store: Arc<Store>,
    preallocate: bool,
    /// Whether a missing ballast is to be created: at the start, and after space was short. At other times it is
    /// missing because `kubeadm reset` has emptied the directory, which must stay empty for the next `init` or `join`.
    ballast_is_due: bool,
    /// Whether the reserve is in use.
    low: bool,
    /// Whether that, or an ENOSPC, has raised the alarm.
    is_alarmed: bool,
    /// The last compact revision.
    compacted: u64,
    /// When that was first observed.
    compacted_at: Instant,
    /// The compact revision up to which disk space has been reclaimed.
    reclaimed: u64,
}

impl DiskMonitor {
    /// Creates a monitor. `reserve_bytes` is 0 to react only to ENOSPC, or `None` for the default.
    pub fn new(
        directory: &DataDir,
        reserve_bytes: Option<u64>,
        status: Arc<DiskStatus>,
        store: Arc<Store>,
        preallocation: Preallocation,
    ) -> Self {
        Self {
            data_dir: directory.root().to_owned(),
            raft_log: directory.raft_log(),
            reserve_bytes,
            status,
            store,
            preallocate: preallocation == Preallocation::Enabled && reserve_bytes != Some(0),
            ballast_is_due: true,
            low: false,
            is_alarmed: false,
            compacted: 0,
            compacted_at: Instant::now(),
            reclaimed: 0,
        }
    }

    /// Runs until `stop`.
    pub async fn run(mut self, stop: CancellationToken) {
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
        let has_failed = self.store.is_out_of_space();
        if self.reserve_bytes == Some(0) && !has_failed && !self.is_alarmed {
            self.store.tune(None);
            return Ok(());
        }

        let space = FsUsage::measure(&self.data_dir)?;
        // The database's buffers follow its size and the free space.
        self.store.tune(Some(space.free));

        let reserve = *self.reserve_bytes.get_or_insert_with(|| default_reserve(space));
        let was_low = self.low;
        // Space freed by deleting the ballast is for finishing pending writes, not for new puts.
        let released = if self.preallocate && was_low && !self.data_dir.join(BALLAST).exists() {
            BALLAST_BYTES
        } else {
            0
        };
        self.low = is_low(space.free.saturating_sub(released), reserve, was_low)
            || (reserve > 0 && lacks_inodes(space, was_low));

        // Preallocation may take a while, and is not attempted in these cases.
        if self.low || has_failed {
            self.report(true, space, reserve);
            self.reclaim_space(space.free);
        }

        let preallocated = if self.preallocate {
            self.preallocate(space, reserve, has_failed)
        } else {
            Ok(())
        };
        let is_rejected = preallocated
            .as_ref()
            .is_err_and(|error| error.kind() == io::ErrorKind::StorageFull);
        self.report(self.low || has_failed || is_rejected, space, reserve);
        preallocated
    }

    fn report(&mut self, is_alarmed: bool, space: FsUsage, reserve: u64) {
        let directory = self.data_dir.display();
        let FsUsage { free, free_inodes, .. } = space;
        self.status.set_free_inodes(free_inodes);

        // Without a reserve, the disk is measured only during an alarm.
        self.status
            .set(is_alarmed, if is_alarmed || reserve > 0 { free } else { u64::MAX }, reserve);

        match (std::mem::replace(&mut self.is_alarmed, is_alarmed), is_alarmed) {
            (false, true) => {
                let problem = if self.low {
                    "is below the reserve"
                } else {
                    "has not sufficed for a write"
                };
                tracing::error!(
                    free,
                    reserve,
                    free_inodes,
                    "free space on the disk of {directory} {problem}: rejecting puts (NOSPACE)"
                );
            }
            (true, false) => {
                tracing::info!(free, reserve, "the disk of {directory} has space again: accepting writes again")
            }
            _ => {}
        }
    }

    /// Reclaims disk space after a compaction of the change log. This rewrites the database files, so it runs only if
    /// a copy fits.
    fn reclaim_space(&mut self, free: u64) {
        let compacted = self.store.hub().current_progress().compact_revision;
        if compacted != self.compacted {
            self.compacted = compacted;
            self.compacted_at = Instant::now();
        }

        let cleaned = self.compacted_at.elapsed() > CLEANED_AFTER;
        if compacted > self.reclaimed && cleaned && free > self.store.size_bytes() {
            self.reclaimed = compacted;
            let store = self.store.clone();
            drop(kuorum_raft::threads::spawn_blocking(move || {
                if let Err(error) = store.shrink() {
                    tracing::warn!(%error, "failed to reclaim disk space");
                }
            }));
        }
    }

    /// Deletes the ballast when the disk is almost full or a write `has_failed`, and recreates it when space is
    /// available.
    fn preallocate(&mut self, space: FsUsage, reserve: u64, has_failed: bool) -> io::Result<()> {
        let ballast = self.data_dir.join(BALLAST);
        if self.low || has_failed || space.free < reserve + 2 * BALLAST_BYTES {
            self.ballast_is_due = true;
            return if has_failed || is_nearly_full(space) {
                release_ballast(&ballast)
            } else {
                Ok(())
            };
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

fn lacks_inodes(space: FsUsage, was_low: bool) -> bool {
    let reserve = RESERVE_INODES.min(space.total_inodes / RESERVE_PART_MAX);
    space.free_inodes.is_some_and(|free| is_low(free, reserve, was_low))
}

fn is_nearly_full(space: FsUsage) -> bool {
    space.free < BALLAST_BYTES / 2 || space.free_inodes == Some(0)
}

/// Deletes the ballast if there is too little space to start, because opening RocksDB writes to disk.
pub fn release_ballast_if_full(data_dir: &Path) {
    // Errors are ignored, because opening the directory reports them.
    if FsUsage::measure(data_dir).is_ok_and(is_nearly_full) {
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
            let space = FsUsage {
                free: 0,
                total: mib(total),
                free_inodes: None,
                total_inodes: 0,
            };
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
    fn inodes_have_a_reserve_where_they_are_limited() {
        for (free_inodes, total_inodes, expected) in [
            (None, 0, false),
            (Some(127), 1 << 20, true),
            (Some(128), 1 << 20, false),
            (Some(36), 300, true),
            (Some(37), 300, false),
        ] {
            let space = FsUsage { free: 1 << 30, total: 1 << 30, free_inodes, total_inodes };
            assert_eq!(lacks_inodes(space, false), expected, "{space:?}");
        }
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
