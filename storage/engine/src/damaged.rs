//! Reads what is left of a damaged database.
//!
//! RocksDB ends an iteration at the first damaged block, and cannot read one table file by itself. Two databases are
//! therefore opened: the original, whose every successful read is current, and one that is assembled from the sound
//! files alone. The second may hold outdated rows, and tells which keys to look for in the first.

use std::fs;
use std::path::{Path, PathBuf};

use rocksdb::{DB, DBRawIterator, Options};

use crate::options::{self, db_error};
use crate::verify::{table_files, unlisted_table};
use crate::{Batch, Engine, Error, Result, location, verify};

/// Rows between these two may be missing. `None` stands for the start or the end of the database.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Gap {
    pub after: Option<Vec<u8>>,
    pub before: Option<Vec<u8>>,
}

/// What [`DamagedDatabase::copy_readable`] has left out.
#[derive(Debug, Default)]
pub struct Unreadable {
    pub gaps: Vec<Gap>,
    /// The keys in the gaps of which only an older row is left.
    pub keys: Vec<Vec<u8>>,
}

pub struct DamagedDatabase {
    directory: PathBuf,
    scratch: PathBuf,
    /// `None` if its list of files, the manifest, is damaged.
    original: Option<DB>,
    sound: DB,
    sound_files: Vec<String>,
}

impl DamagedDatabase {
    /// Opens the current database below `state`, and reads all of it. `scratch` must be on the same file system.
    /// The manifest is not used if `is_outdated` says so of the row at `position_key`, which every write changes.
    ///
    /// # Errors
    /// Failures of the file system.
    pub fn open(
        state: &Path,
        scratch: &Path,
        position_key: &[u8],
        is_outdated: impl FnOnce(Option<&[u8]>) -> Result<bool>,
    ) -> Result<Self> {
        let directory = location::current_directory(state)?;
        let original = match DB::open_for_read_only(&tolerant_options(), &directory, false) {
            Ok(db) if !is_manifest_torn(&db, position_key, is_outdated)? => Some(db),
            _ => None,
        };
        let files: Vec<String> = match &original {
            Some(original) => live_files(original)?.into_iter().map(|file| file.name).collect(),
            None => table_files(&directory)?,
        };

        let mut sound_files = Vec::new();
        for name in files {
            if is_sound(&directory, &name, scratch)? {
                sound_files.push(name);
            }
        }

        let sound = open_files(&directory, &sound_files, &scratch.join("sound"))?;
        Ok(Self {
            directory,
            scratch: scratch.to_path_buf(),
            original,
            sound,
            sound_files,
        })
    }

    /// Returns whether the manifest is readable. Without it, a row may be outdated.
    pub fn has_manifest(&self) -> bool {
        self.original.is_some()
    }

    /// Copies the latest state that involves no damaged file, which may be the empty one. Returns whether that is the
    /// current state.
    ///
    /// # Errors
    /// Storage failures.
    pub fn copy_last_sound_state(&self, target: &dyn Engine) -> Result<bool> {
        let Some(original) = &self.original else { return Ok(false) };
        let files = live_files(original)?;
        // Each file of level 0 holds the writes of one period. The deeper levels hold one state together.
        let first = match files.iter().rposition(|file| !self.sound_files.contains(&file.name)) {
            None => 0,
            Some(oldest_damaged) if files[oldest_damaged].level == 0 => oldest_damaged + 1,
            Some(_) => return Ok(false),
        };

        let names: Vec<String> = files.into_iter().skip(first).map(|file| file.name).collect();
        let earlier = open_files(&self.directory, &names, &self.scratch.join("earlier"))?;
        let mut rows = seek(&earlier, b"");
        copy_rows(&mut rows, target)?;
        rows.status().map_err(db_error("read the sound files"))?;
        Ok(first == 0)
    }

    /// Copies every row that can be read.
    ///
    /// # Errors
    /// Failures of `target`.
    pub fn copy_readable(&self, target: &dyn Engine) -> Result<Unreadable> {
        let mut unreadable = Unreadable::default();
        let db = self.original.as_ref().unwrap_or(&self.sound);
        let mut rows = Some(seek(db, b""));
        let mut after = None;

        while let Some(mut readable) = rows {
            after = copy_rows(&mut readable, target)?.or(after);
            if readable.status().is_ok() {
                break;
            }

            let resume = first_readable(&successor(after.as_deref()), |key| seek(db, key).status().is_ok());
            rows = resume.map(|key| seek(db, &key));
            let before = rows.as_ref().and_then(|rows| rows.key()).map(<[u8]>::to_vec);
            let gap = Gap { after: after.clone(), before };
            self.copy_within(db, &gap, target, &mut unreadable.keys)?;
            unreadable.gaps.push(gap);
        }
        Ok(unreadable)
    }

    /// Copies the rows of a gap that are in other files. A lookup avoids a damaged block that lacks its key.
    fn copy_within(&self, db: &DB, gap: &Gap, target: &dyn Engine, lost: &mut Vec<Vec<u8>>) -> Result<()> {
        let mut rows = seek(&self.sound, &successor(gap.after.as_deref()));
        while let Some(key) = rows
            .key()
            .filter(|key| gap.before.as_deref().is_none_or(|before| *key < before))
        {
            match db.get(key) {
                Ok(Some(row)) => put(target, key, &row)?,
                Ok(None) => {}
                Err(_) => lost.push(key.to_vec()),
            }
            rows.next();
        }
        Ok(())
    }

    /// Checks that it is known whether the row exists.
    ///
    /// # Errors
    /// If it may be in a damaged block.
    pub fn check(&self, key: &[u8]) -> Result<()> {
        self.original
            .as_ref()
            .map_or(Ok(()), |db| db.get(key).map(drop).map_err(db_error("read")))
    }
}

/// Returns options with which a database opens although table files are damaged or missing.
fn tolerant_options() -> Options {
    let mut options = options::state_machine_options(options::block_cache());
    options.set_paranoid_checks(false);
    options
}

struct TableFile {
    name: String,
    level: i32,
}

/// Returns the table files. RocksDB lists them from the newest data to the oldest.
fn live_files(db: &DB) -> Result<Vec<TableFile>> {
    let files = db.live_files().map_err(db_error("list table files"))?;
    Ok(files
        .into_iter()
        .map(|file| TableFile {
            name: file.name.trim_start_matches('/').to_owned(),
            level: file.level,
        })
        .collect())
}

/// Returns whether RocksDB has opened the database without a part of its manifest.
fn is_manifest_torn(db: &DB, key: &[u8], is_outdated: impl FnOnce(Option<&[u8]>) -> Result<bool>) -> Result<bool> {
    match db.get(key) {
        Ok(row) => is_outdated(row.as_deref()),
        // The row is in a damaged file, or in one that a compaction has replaced since.
        Err(_) => Ok(unlisted_table(db)?.is_some()),
    }
}

/// Returns whether a table file exists and can be read whole. A failure in `scratch` must not pass for damage.
fn is_sound(source: &Path, name: &str, scratch: &Path) -> Result<bool> {
    if !source.join(name).exists() {
        return Ok(false);
    }

    let alone = scratch.join(name);
    assemble(source, &[name.to_owned()], &alone)?;
    let is_sound = alone.join(name).exists() && verify(&alone).is_ok();
    fs::remove_dir_all(&alone).map_err(Error::io("remove", &alone))?;
    Ok(is_sound)
}

fn open_files(source: &Path, names: &[String], target: &Path) -> Result<DB> {
    assemble(source, names, target)?;
    if let Some(name) = names.iter().find(|name| !target.join(name).exists()) {
        return Err(Error::Corrupt(format!("the table file {name} has become unreadable")));
    }

    DB::open_for_read_only(&tolerant_options(), target, false).map_err(db_error("open the sound files"))
}

/// Builds a database in `target` from table files. Their levels are lost, so only an iteration, which compares sequence
/// numbers, finds the newest row of a key.
///
/// RocksDB's repair writes the manifest. It changes no table file, but it moves one that it cannot read to a
/// subdirectory of `target` and still succeeds, so callers must check that their files are left.
fn assemble(source: &Path, names: &[String], target: &Path) -> Result<()> {
    fs::create_dir(target).map_err(Error::io("create", target))?;
    for name in names {
        let from = source.join(name);
        let to = target.join(name);
        fs::hard_link(&from, &to)
            .or_else(|_| fs::copy(&from, &to).map(drop))
            .map_err(Error::io("copy", &from))?;
    }
    DB::repair(&tolerant_options(), target).map_err(db_error("assemble table files"))
}

fn seek<'a>(db: &'a DB, key: &[u8]) -> DBRawIterator<'a> {
    let mut rows = db.raw_iterator();
    rows.seek(key);
    rows
}

/// Copies rows up to the end or the first error, and returns the last key.
fn copy_rows(rows: &mut DBRawIterator<'_>, target: &dyn Engine) -> Result<Option<Vec<u8>>> {
    let mut last = None;
    while let Some((key, row)) = rows.item() {
        put(target, key, row)?;
        last = Some(key.to_vec());
        rows.next();
    }
    Ok(last)
}

fn put(target: &dyn Engine, key: &[u8], row: &[u8]) -> Result<()> {
    let mut batch = Batch::default();
    batch.put(key, row);
    target.write(batch)
}

/// Returns the smallest key above `key`.
fn successor(key: Option<&[u8]>) -> Vec<u8> {
    key.map_or_else(Vec::new, |key| [key, &[0]].concat())
}

/// Returns the first key above `failed` at which reading can resume. Keys are tried in ascending order, because a
/// bisection could pass over the sound rows between two damaged blocks.
fn first_readable(failed: &[u8], is_readable: impl Fn(&[u8]) -> bool) -> Option<Vec<u8>> {
    let extend = |prefix: &[u8], above: Option<&u8>| {
        let bytes = (0..=u8::MAX).filter(|byte| above.is_none_or(|above| byte > above));
        bytes.map(|byte| [prefix, &[byte]].concat()).find(|key| is_readable(key))
    };
    let mut readable = (0..=failed.len())
        .rev()
        .find_map(|length| extend(&failed[..length], failed.get(length)))?;

    // The damage ends among the keys that start with the last failed attempt.
    while let Some((last, head)) = readable.split_last()
        && let Some(previous) = last.checked_sub(1).map(|byte| [head, &[byte]].concat())
        && !failed.starts_with(&previous)
        && let Some(earlier) = extend(&previous, None)
    {
        readable = earlier;
    }
    Some(readable)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reading_resumes_right_after_the_nearest_damage() {
        let resume = |failed: &str, damaged: &[(&str, &str)]| {
            let is_readable = |key: &[u8]| damaged.iter().all(|(a, b)| !(a.as_bytes()..=b.as_bytes()).contains(&key));
            first_readable(failed.as_bytes(), is_readable).map(|key| String::from_utf8(key).unwrap())
        };
        assert_eq!(resume("/a/1", &[("/a/1", "/a/17")]).unwrap(), "/a/17\0");
        assert_eq!(resume("/a/1", &[("/a/1", "/c/25")]).unwrap(), "/c/25\0");
        assert_eq!(resume("/a/1", &[("/a/1", "/a/3"), ("/a/5", "/z")]).unwrap(), "/a/3\0");
        assert_eq!(resume("", &[("", "k/x")]).unwrap(), "k/x\0");
        assert_eq!(first_readable(b"a", |_| false), None);
    }
}
