//! RocksDB tuning. Every buffer is sized explicitly, and a database opens with [`Sizes::SMALL`].

use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{LazyLock, OnceLock};

use nix::sys::resource::{Resource, getrlimit};
use rocksdb::{BlockBasedOptions, Cache, DBCompressionType, LogLevel, Options, WriteBufferManager};

use crate::Error;
use crate::sizes::Sizes;

/// Number of memtables: one active and one being flushed.
const WRITE_BUFFERS: i32 = 2;
/// Writes slow down, and then stop, at this many flushed files. Both are well above [`Sizes::files_per_merge`].
const SLOWDOWN_FILES: i32 = 40;
const STOP_FILES: i32 = 56;
/// A compaction rewrites whole files. Each level below the base has larger ones, so that they stay few.
const FILE_GROWTH: i32 = 8;
/// Buffer size for each file that a flush or compaction reads or writes.
const FILE_BUFFER_BYTES: usize = 256 << 10;
/// Bounds of the files that one database holds open. Table readers beyond that are opened again when needed. RocksDB
/// raises smaller values to the lower bound.
const OPEN_FILES: RangeInclusive<u64> = 20..=256;
/// A database may use one part in this many of the process's file descriptors. A second one is open while a snapshot is
/// saved or installed, and connections need the rest.
const OPEN_FILES_PART: u64 = 4;
/// Flushes and compactions at one time, per process: members are usually one of several processes on a machine.
const BACKGROUND_JOBS: i32 = 2;
/// Maximum size of RocksDB's info log, which receives only warnings.
const INFO_LOG_BYTES: usize = 1 << 20;
/// The MANIFEST records every flush and compaction, and each start and checkpoint replays it. RocksDB rewrites it at
/// this size, or at six times the size of its list of live files if that is more.
const MANIFEST_BYTES: usize = 512 << 10;
/// Bits per key of the bloom filters: 1 % false positives, so a compare with "absent" rarely touches a block.
const BLOOM_BITS_PER_KEY: f64 = 10.0;

static BUFFER_BYTES_MAX: AtomicUsize = AtomicUsize::new(buffer_bytes(Sizes::SMALL));
/// Counts the memory of all memtables of the process. Its limit is never reached.
static MEMTABLES: LazyLock<WriteBufferManager> =
    LazyLock::new(|| WriteBufferManager::new_write_buffer_manager(1 << 50, false));

/// Returns the options for the state machine's database, which has no WAL and is read by key and by range.
pub(super) fn state_machine_options(cache: &Cache) -> Options {
    let mut options = Options::default();
    options.create_if_missing(true);
    options.set_max_background_jobs(BACKGROUND_JOBS);
    options.set_max_open_files(open_files_max());

    // Each shard rounds its share up, so the default of 64 shards would exceed a small limit.
    options.set_table_cache_num_shard_bits(0);
    options.set_write_buffer_size(Sizes::SMALL.memtable as usize);
    options.set_max_write_buffer_number(WRITE_BUFFERS);
    options.set_write_buffer_manager(&MEMTABLES);
    options.set_memtable_prefix_bloom_ratio(0.05);
    options.set_memtable_whole_key_filtering(true);
    options.set_arena_block_size(256 << 10);
    options.set_allow_concurrent_memtable_write(false); // one writer
    options.set_compaction_readahead_size(FILE_BUFFER_BYTES);
    options.set_writable_file_max_buffer_size(FILE_BUFFER_BYTES as u64);
    options.set_paranoid_checks(true);
    options.set_keep_log_file_num(2);
    options.set_max_log_file_size(INFO_LOG_BYTES);
    options.set_max_manifest_file_size(MANIFEST_BYTES);
    options.set_manifest_preallocation_size(MANIFEST_BYTES);
    options.set_log_level(LogLevel::Warn);
    options.set_stats_dump_period_sec(0);
    options.set_stats_persist_period_sec(0);
    options.set_skip_stats_update_on_db_open(true);
    options.set_max_file_opening_threads(1);
    options.set_level_zero_file_num_compaction_trigger(Sizes::SMALL.files_per_merge);
    options.set_level_zero_slowdown_writes_trigger(SLOWDOWN_FILES);
    options.set_level_zero_stop_writes_trigger(STOP_FILES);
    options.set_level_compaction_dynamic_level_bytes(true);
    options.set_max_bytes_for_level_base(Sizes::SMALL.base_level);
    options.set_target_file_size_base(Sizes::SMALL.file);
    options.set_target_file_size_multiplier(FILE_GROWTH);
    options.set_compression_type(DBCompressionType::Lz4);

    let mut table = BlockBasedOptions::default();
    table.set_block_cache(cache);
    table.set_block_size(Sizes::SMALL.block as usize);

    // Indexes and filters stay in memory with their open files, at a few bytes per row. Those of large files would not
    // fit in the block cache, and every create would read them again.
    table.set_cache_index_and_filter_blocks(false);
    table.set_format_version(5);
    table.set_bloom_filter(BLOOM_BITS_PER_KEY, false);
    options.set_block_based_table_factory(&table);
    options
}

fn open_files_max() -> i32 {
    let limit = getrlimit(Resource::RLIMIT_NOFILE).map_or(u64::MAX, |(soft, _)| soft);
    (limit / OPEN_FILES_PART).clamp(*OPEN_FILES.start(), *OPEN_FILES.end()) as i32
}

/// Returns the process-wide block cache. Sharing it keeps memory independent of the number of databases.
pub(super) fn block_cache() -> &'static Cache {
    static CACHE: OnceLock<Cache> = OnceLock::new();
    CACHE.get_or_init(|| Cache::new_lru_cache(Sizes::SMALL.block_cache as usize))
}

/// Adopts new sizes for what the process shares.
pub(super) fn resize_buffers(sizes: Sizes) {
    block_cache().clone().set_capacity(sizes.block_cache as usize);
    BUFFER_BYTES_MAX.store(buffer_bytes(sizes), Ordering::Relaxed);
}

const fn buffer_bytes(sizes: Sizes) -> usize {
    WRITE_BUFFERS as usize * sizes.memtable as usize + sizes.block_cache as usize
}

/// Returns how much more memory the memtables and the block cache take when they are full.
pub fn spare_buffer_bytes() -> usize {
    let used = MEMTABLES.get_usage() + block_cache().get_usage();
    BUFFER_BYTES_MAX.load(Ordering::Relaxed).saturating_sub(used)
}

/// Returns a function that maps a RocksDB error, adding the operation's name.
pub(super) fn db_error(operation: &'static str) -> impl FnOnce(rocksdb::Error) -> Error {
    move |e| match is_data_loss(&e) {
        true => Error::Corrupt(format!("{operation}: {}", e.into_string())),
        false => Error::Database { operation, message: e.into_string() },
    }
}

/// Detects a wrong checksum, a bad sector or a missing table file. RocksDB reports `errno` only in the error text.
fn is_data_loss(error: &rocksdb::Error) -> bool {
    let has = |text| error.as_ref().contains(text);
    match error.kind() {
        rocksdb::ErrorKind::Corruption => true,
        rocksdb::ErrorKind::IOError => has(".sst") && (has("Input/output error") || has("No such file or directory")),
        _ => false,
    }
}
