//! Compares a file's keys with those of a front-end, and with those that the stored values need.

use anyhow::{Result, ensure};
use kuorum_ctl::Mismatch;
use kuorum_ctl::census::{RESTORE_KEY, describe};
use kuorum_ctl::cli::terminal::printable;
use kuorum_encryption::census::{Census, Count, State};
use kuorum_encryption::config::ResourcePattern;
use kuorum_encryption::{Difference, Keyring};

/// Finds a key that only one of a front-end and the file has.
pub fn reads(own: &Keyring, file: &Keyring) -> Option<Mismatch> {
    // This comes first, because giving the file to that front-end would lose the key.
    if let Some(Difference { resources, key }) = file.missing_key(own) {
        return Some(Mismatch::Ahead(format!("reads {resources} with {key}, which this file lacks")));
    }
    let Difference { resources, key } = own.missing_key(file)?;
    Some(Mismatch::Behind(format!("cannot read {resources} with {key}")))
}

pub fn reads_and_writes(own: &Keyring, file: &Keyring) -> Option<Mismatch> {
    reads(own, file).or_else(|| {
        let Difference { resources, key } = own.other_write_key(file)?;
        Some(Mismatch::Behind(format!("still stores {resources} with {key}")))
    })
}

/// Like [`reads_and_writes`], but the front-end may have further keys, so that several can be removed in a row.
pub fn has_loaded(own: &Keyring, file: &Keyring) -> Option<Mismatch> {
    if own.missing_key(file).is_none() && own.other_write_key(file).is_none() {
        return None;
    }
    reads_and_writes(own, file)
}

pub fn all_readable(stored: &Census) -> Result<()> {
    let unreadable = stored.counts.iter().filter(|count| count.state == State::Unreadable);
    let objects: u64 = unreadable.map(|count| count.objects).sum();
    ensure!(objects == 0, "{objects} stored objects cannot be read. {RESTORE_KEY}");
    Ok(())
}

/// Fails if a stored value names a key that `keyring` lacks.
pub fn none_needs_another_key(stored: &Census, keyring: &Keyring) -> Result<()> {
    let is_lost = |count: &&Count| !keyring.has_provider(&ResourcePattern::parse(&count.resource), &count.provider);
    let line = |count: &Count| format!("{}: {}", printable(&count.resource), describe(count, keyring));
    let lost = Vec::from_iter(stored.counts.iter().filter(is_lost).map(line));
    ensure!(lost.is_empty(), "{}. Run `kuorum ctl reencrypt` first", lost.join("; "));
    Ok(())
}
