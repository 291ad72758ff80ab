//! The free space of a file system.

use std::io;
use std::path::Path;
use std::time::Duration;

use nix::sys::statvfs::statvfs;

/// The interval at which the log and the database retry a write while the disk is full.
pub(crate) const FULL_DISK_RETRY: Duration = Duration::from_millis(200);

/// Free and total bytes and inodes of a file system.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FsUsage {
    pub free: u64,
    pub total: u64,
    /// `None` if the file system has no limit, such as btrfs.
    pub free_inodes: Option<u64>,
    pub total_inodes: u64,
}

impl FsUsage {
    /// Measures the file system of `path`, as available to an unprivileged process.
    ///
    /// # Errors
    /// If `statvfs` fails.
    #[allow(clippy::useless_conversion, reason = "block and inode counts have 32 bits on macOS")]
    pub fn measure(path: &Path) -> io::Result<Self> {
        let stats = statvfs(path)?;
        let unit = stats.fragment_size();
        let total_inodes = u64::from(stats.files());
        Ok(Self {
            free: u64::from(stats.blocks_available()) * unit,
            total: u64::from(stats.blocks()) * unit,
            free_inodes: (total_inodes > 0).then(|| u64::from(stats.files_available())),
            total_inodes,
        })
    }
}
