//! Verifies every checksum of a database. RocksDB checks a block only when it reads it, and snapshots are copies of its
//! files, so a damaged block would otherwise spread to other members and to backups.

use std::collections::HashSet;
use std::fs;
use std::path::Path;

use rocksdb::{DB, ReadOptions};

use crate::durable::write_durably;
use crate::options::{self, db_error};
use crate::{Error, Result};

/// A file in a database's directory that makes the next start verify it.
const SUSPECT: &str = "CORRUPTION-FOUND";

/// Reads all table files of the database in `directory`, without changing it.
///
/// # Errors
/// [`Error::Corrupt`] if a checksum does not match.
pub fn verify(directory: &Path) -> Result<()> {
    let mut options = options::state_machine_options(options::block_cache());
    // An iterator skips overwritten and deleted rows by default, but a compaction will read them.
    options.set_max_sequential_skip_in_iterations(u64::MAX);
    let mut read = ReadOptions::default();
    #[expect(deprecated, reason = "the bindings have no `VerifyChecksum`")]
    read.set_ignore_range_deletions(true);
    read.fill_cache(false);

    let db = DB::open_for_read_only(&options, directory, false).map_err(db_error("verify"))?;
    let mut rows = db.raw_iterator_opt(read);
    rows.seek_to_first();
    while rows.valid() {
        rows.next();
    }
    rows.status().map_err(db_error("verify"))
}

/// Returns the name of a table file in the database's directory that its manifest does not list. RocksDB takes some
/// damage of a manifest for a torn write, and silently opens without the records that follow.
pub(super) fn unlisted_table(db: &DB) -> Result<Option<String>> {
    let listed = db.live_files().map_err(db_error("list table files"))?;
    let listed: HashSet<_> = listed.iter().map(|file| file.name.trim_start_matches('/')).collect();
    Ok(table_files(db.path())?.into_iter().find(|name| !listed.contains(name.as_str())))
}

pub(super) fn table_files(directory: &Path) -> Result<Vec<String>> {
    let entries = fs::read_dir(directory).map_err(Error::io("list", directory))?;
    let names = entries.flatten().filter_map(|entry| entry.file_name().into_string().ok());
    Ok(names.filter(|name| name.ends_with(".sst")).collect())
}

/// Records that corruption was found, so that a restart does not put the member back into service.
pub(super) fn mark_suspect(directory: &Path) {
    // The disk may be failing. Without the mark, the member stops again when it next reads the block.
    if let Err(error) = write_durably(&directory.join(SUSPECT), b"") {
        tracing::error!(%error, "the corruption was not recorded, so the next start will not verify the database");
    }
}

/// Verifies a database that is marked as suspect, and removes the mark if it is sound.
pub(super) fn verify_if_suspect(directory: &Path) -> Result<()> {
    let mark = directory.join(SUSPECT);
    if !mark.exists() {
        return Ok(());
    }
    tracing::warn!("corruption was found in {} before; verifying all of it", directory.display());
    verify(directory)?;
    fs::remove_file(&mark).map_err(Error::io("remove", &mark))
}
