//! The sizes of RocksDB's buffers and levels, which follow the size of the data. None of them is part of the disk
//! format. See `docs/decisions/storage.md`.

use std::sync::atomic::{AtomicU64, Ordering};

/// Below this much data, memory matters more than compactions, which have little to rewrite.
const LARGE_BYTES_MIN: u64 = 512 << 20;
/// Memtables stop growing here, because a Raft snapshot pauses the state machine while it flushes one.
const LARGE_BYTES_MAX: u64 = 1 << 30;
/// Pods shrink to about one part in this many. Data that shrinks less, such as encrypted Secrets or Helm's releases,
/// gives compactions as much to rewrite at a smaller size.
const COMPRESSION_RATIO: u64 = 16;
const MEMTABLE_PART: u64 = 32;
/// A large database is compacted in large steps, whose output must fit on the disk.
const FREE_SPACE_PART: u64 = 4;

/// Process-wide, like the block cache.
static SHARED_MEMORY_LIMIT: AtomicU64 = AtomicU64::new(u64::MAX);

/// Announces that a front-end runs in this process, within this memory limit. The buffers then grow no further than for
/// as much data, because the front-end may have filled the memory by the time that they do.
pub fn share_memory_limit(bytes: u64) {
    SHARED_MEMORY_LIMIT.store(bytes, Ordering::Relaxed);
}

/// Sizes in bytes, ordered from small to large.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Sizes {
    pub memtable: u64,
    /// How many flushed files are merged at once. Objects compress well, so with RocksDB's default of 4, a merge
    /// rewrites much more than it adds.
    pub files_per_merge: i32,
    /// Flushed files span all keys, so every merge of them rewrites this whole level. They are also merged once they
    /// have its size.
    pub base_level: u64,
    /// A file of the base level.
    pub file: u64,
    /// The unit of compression. Objects resemble each other, so larger blocks are cheaper to write and to scan, but a
    /// lookup decompresses a whole one.
    pub block: u64,
    /// Front-ends cache the current objects, so this mainly serves updates, which read the previous value.
    pub block_cache: u64,
}

impl Sizes {
    /// A member with 16,000 objects should use about 20 MB.
    pub const SMALL: Self = Self {
        memtable: 3 << 20,
        files_per_merge: 16,
        base_level: 8 << 20,
        file: 2 << 20,
        block: 16 << 10,
        block_cache: 2 << 20,
    };

    fn of(data_bytes: u64) -> Self {
        if data_bytes < LARGE_BYTES_MIN {
            return Self::SMALL;
        }

        let data = 1 << data_bytes.min(LARGE_BYTES_MAX).ilog2();
        Self {
            memtable: data / MEMTABLE_PART,
            files_per_merge: 24,
            base_level: data / COMPRESSION_RATIO,
            file: data / 64,
            block: 64 << 10,
            block_cache: data / 64,
        }
    }

    /// Returns the sizes to use next. They shrink only once the data has halved, because the change log grows and
    /// shrinks all the time.
    pub fn adjusted(self, data_bytes: u64, file_bytes: u64, free_disk_bytes: u64) -> Self {
        let bytes = data_bytes.max(LARGE_BYTES_MIN.min(COMPRESSION_RATIO * file_bytes.min(data_bytes)));
        let bytes = bytes.min(free_disk_bytes / FREE_SPACE_PART);
        let sizes = self.clamp(Self::of(bytes), Self::of(2 * bytes));
        let sizes = sizes.min(Self::of(SHARED_MEMORY_LIMIT.load(Ordering::Relaxed)));
        if sizes.memtable == Self::SMALL.memtable {
            return Self::SMALL;
        }

        // The base level holds about the rows of 32 memtables, however well they compress.
        let ratio = (data_bytes / file_bytes.max(1)).clamp(2, COMPRESSION_RATIO).next_power_of_two();
        let base_level = MEMTABLE_PART * sizes.memtable / ratio;
        Self {
            base_level: self.base_level.clamp(base_level, 2 * base_level),
            ..sizes
        }
    }

    /// Returns the arguments of RocksDB's `SetOptions`.
    pub fn mutable_options(self) -> [(&'static str, String); 6] {
        [
            ("write_buffer_size", self.memtable.to_string()),
            ("level0_file_num_compaction_trigger", self.files_per_merge.to_string()),
            ("max_bytes_for_level_base", self.base_level.to_string()),
            ("target_file_size_base", self.file.to_string()),
            // RocksDB derives this default only when it opens a database.
            ("max_compaction_bytes", (25 * self.file).to_string()),
            ("block_based_table_factory", format!("{{block_size={}}}", self.block)),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_grow_with_the_data_and_shrink_once_it_has_halved() {
        let mut sizes = Sizes::SMALL;
        let memtables = [0, 511, 512, 300, 1500, 100_000, 512, 511, 255].map(|mebibytes| {
            sizes = sizes.adjusted(mebibytes << 20, 0, u64::MAX);
            sizes.memtable >> 20
        });
        assert_eq!(memtables, [3, 3, 16, 16, 32, 32, 32, 16, 3]);
    }

    #[test]
    fn data_that_does_not_compress_gets_large_sizes_earlier() {
        let memtable = |data: u64, files: u64| Sizes::SMALL.adjusted(data << 20, files << 20, u64::MAX).memtable >> 20;
        assert_eq!([memtable(31, 31), memtable(32, 32), memtable(500, 500), memtable(500, 30)], [3, 16, 16, 3]);
        assert_eq!(memtable(10, 500), 3, "the files hold deleted rows");
    }

    #[test]
    fn the_base_level_grows_as_the_data_compresses_less() {
        let mut sizes = Sizes::SMALL;
        let levels = [30, 150, 600, 150, 30].map(|files: u64| {
            sizes = sizes.adjusted(600 << 20, files << 20, u64::MAX);
            sizes.base_level >> 20
        });
        assert_eq!(levels, [32, 128, 256, 256, 64]);
    }

    #[test]
    fn a_nearly_full_disk_gets_the_small_sizes() {
        assert_eq!(Sizes::of(u64::MAX).adjusted(u64::MAX, 0, 1000 << 20), Sizes::SMALL);
    }
}
