//! `ctl snapshot save --data-dir`: saves the most advanced of some stopped members.

use std::io;
use std::path::Path;

use anyhow::{Context, Result, anyhow, ensure};
use kuorum_platform::files::{parent_of, resolve};
use kuorum_proto::v1::LocalLog;
use kuorum_storage::engine;
use kuorum_storage::snapshot::{LocalSnapshot, LogUse, Loss, Subject};

use super::{Destination, Origin, SaveArgs, Saved};

/// What a data directory has given.
struct Candidate<'a> {
    data_dir: &'a Path,
    snapshot: LocalSnapshot,
    loss: Option<Loss>,
}

pub fn save(args: &SaveArgs) -> Result<Saved> {
    // A damaged member would be ranked by writes that it has lost.
    let skips_data = args.skip_log || args.skip_damaged;
    ensure!(!skips_data || args.data_dir.len() == 1, "--skip-log and --skip-damaged take only one --data-dir");
    for data_dir in &args.data_dir {
        check_outside(&args.file, data_dir)?;
    }

    let destination = Destination::inspect(&args.file, args.overwrite)?;
    let mut file = destination.create()?;
    let Candidate { data_dir, mut snapshot, loss } = most_advanced(args, &parent_of(file.path()))?;
    if loss.is_some() {
        destination.admit_unproven("the new snapshot is incomplete")?;
    }
    if snapshot.is_corrupt {
        destination.admit_unproven("the member has the alarm CORRUPT")?;
        eprintln!("Warning: this member has the alarm CORRUPT. Prefer the directory of another member.");
    }
    destination.admit(&snapshot.lineage, Subject::Directory { last_entry: snapshot.last_entry })?;

    let size = io::copy(&mut snapshot, &mut file).with_context(|| format!("write {}", args.file.display()))?;
    destination.commit(file)?;
    Ok(Saved {
        source: Origin::DataDir(data_dir.display().to_string()),
        size,
        revision: snapshot.revision(),
        local_log: Some(LocalLog {
            last: Some(snapshot.last_entry.into()),
            replayed_entries: snapshot.replayed_entries,
        }),
        loss,
    })
}

fn check_outside(file: &Path, data_dir: &Path) -> Result<()> {
    let parent = resolve(file).and_then(|target| parent_of(&target).canonicalize());
    if let (Ok(data_dir), Ok(parent)) = (data_dir.canonicalize(), parent) {
        ensure!(!parent.starts_with(data_dir), "{} must be outside the data directory", file.display());
    }
    Ok(())
}

/// Orders the logs as an election does. The revision would not do, because the log of a deposed leader can hold writes
/// that were never committed.
fn most_advanced<'a>(args: &'a SaveArgs, temporary: &Path) -> Result<Candidate<'a>> {
    let rank = |candidate: &Candidate<'_>| (!candidate.snapshot.is_corrupt, candidate.snapshot.last_entry);
    let (first, others) = args.data_dir.split_first().context("--data-dir is required")?;
    let mut best = read(first, args, temporary)?;
    for data_dir in others {
        let other = read(data_dir, args, temporary)?;
        ensure!(
            other.snapshot.lineage.history == best.snapshot.lineage.history,
            "{} and {} are not of one store, or only one is from after a restore or a rollback",
            best.data_dir.display(),
            data_dir.display()
        );
        if rank(&other) > rank(&best) {
            best = other;
        }
    }
    Ok(best)
}

fn read<'a>(data_dir: &'a Path, args: &SaveArgs, temporary: &Path) -> Result<Candidate<'a>> {
    let log_use = if args.skip_log { LogUse::Skip } else { LogUse::Replay };
    let read = match args.skip_damaged {
        true => LocalSnapshot::salvage(data_dir, temporary, log_use),
        false => LocalSnapshot::of_directory(data_dir, temporary, log_use).map(|snapshot| (snapshot, None)),
    };

    let (snapshot, loss) = read.map_err(|error| anyhow!("{}: {error}{}", data_dir.display(), advice(&error, args)))?;
    Ok(Candidate { data_dir, snapshot, loss })
}

/// Returns what to try after a data directory could not be read, as the continuation of the error's message.
fn advice(error: &engine::Error, args: &SaveArgs) -> String {
    match error {
        engine::Error::InUse(_) => return ": stop the member, or omit --data-dir to save from it".into(),
        engine::Error::Corrupt(_) | engine::Error::Database { .. } | engine::Error::Io { .. } => {}
        _ => return String::new(),
    }

    let mut remedies = Vec::new();
    if !args.skip_damaged {
        remedies.push("--skip-damaged saves what is readable of a damaged database");
    }
    if !args.skip_log {
        remedies.push("--skip-log saves the state without a damaged Raft log");
    }

    if remedies.is_empty() {
        return String::new();
    }
    format!(". If no other copy of the data is left, {}", remedies.join(", and "))
}
