//! `ctl backup`: writes, lists and verifies continuous backups.

mod run;
mod s3;

use std::path::Path;

use anyhow::{Result, ensure};
use clap::{Args, Subcommand};
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use kuorum_backup::{Backup, Location, Point, Progress, Range, When, format_time};
use kuorum_diagnostics::format_bytes;
use serde_json::{Value, json};

use super::cluster::print_json;
use super::{ConnectionArgs, Output};
use crate::cli::table::Table;

#[derive(Debug, Subcommand)]
pub(super) enum BackupCommand {
    /// Write every change of the store to a directory or bucket, until stopped
    ///
    /// The command follows leader changes, and resumes where the files end. It only reads from the store, so give it
    /// the certificate store/backup.crt. A bucket needs AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and takes
    /// AWS_REGION, AWS_ENDPOINT_URL, AWS_SESSION_TOKEN, AWS_CA_BUNDLE and AWS_ALLOW_HTTP.
    Run(run::RunArgs),
    /// List the ranges of moments that `snapshot restore` can restore
    List {
        /// Directory, or s3://BUCKET/PREFIX
        location: String,
    },
    /// Read all files of a backup, and check that its changes lead from each base to the next
    Verify {
        /// Directory, or s3://BUCKET/PREFIX
        location: String,
    },
}

#[derive(Clone, Copy, Debug, Args)]
pub(super) struct ChainArgs {
    /// Chain to read, as `backup list` numbers them, if the backup has several clusters or histories of that moment
    #[arg(long, value_name = "N")]
    pub chain: Option<u32>,
}

pub(super) async fn run(command: BackupCommand, connection: &ConnectionArgs, out: Output) -> Result<()> {
    match command {
        BackupCommand::Run(args) => run::run(args, connection, out).await,
        BackupCommand::List { location } => open(&location).await.map(|backup| list(&backup, out)),
        BackupCommand::Verify { location } => verify(&open(&location).await?, out).await,
    }
}

/// Returns whether `text` names a continuous backup, and not a snapshot or an etcd.
pub(super) fn is_backup(text: &str) -> bool {
    text.starts_with(s3::SCHEME) || Location::is_backup(Path::new(text))
}

fn locate(text: &str) -> Result<Location> {
    if text.starts_with(s3::SCHEME) {
        return s3::locate(text, |name| std::env::var(name).ok().filter(|value| !value.is_empty()));
    }
    ensure!(!text.is_empty() && !text.contains("://"), "a backup is in a directory or at s3://BUCKET/PREFIX");
    Ok(Location::directory(text))
}

/// Opens the backup in a directory or at an `s3://` URL.
async fn open(location: &str) -> Result<Backup> {
    Ok(Backup::open(locate(location)?).await?)
}

/// Opens a backup, and finds a moment in it.
pub(super) async fn open_at(location: &str, ChainArgs { chain }: ChainArgs, when: When) -> Result<(Backup, Point)> {
    let backup = match (open(location).await?, chain) {
        (backup, Some(chain)) => backup.choose(chain)?,
        (backup, None) => backup,
    };
    let point = backup.resolve(when).await?;
    if backup.has_several_clusters() {
        let Range { chain, identity, .. } = point.range;
        eprintln!(
            "Warning: the backup has several clusters. Reading chain {chain}, of the cluster {}.",
            identity.cluster
        );
    }
    Ok((backup, point))
}

/// Returns a function that shows progress on a terminal, until it is dropped.
pub(super) fn progress_bar() -> Result<impl Fn(Progress)> {
    let style = ProgressStyle::with_template("{wide_bar} {human_pos}/{human_len} files, {elapsed}")?;
    let bar = ProgressBar::new(0).with_style(style).with_finish(ProgressFinish::AndClear);
    Ok(move |Progress { done, total }| {
        bar.set_length(total);
        bar.set_position(done);
    })
}

fn range_json(range: &Range) -> Value {
    json!({
        "chain": range.chain, "cluster": range.identity.cluster, "history": range.identity.history,
        "first": range.first, "last": range.last, "bases": range.bases,
        "gap": range.gap, "unreachable": range.unreachable,
    })
}

fn list(backup: &Backup, out: Output) {
    if out == Output::Json {
        let ranges: Vec<Value> = backup.ranges().iter().map(range_json).collect();
        return print_json(&json!({"ranges": ranges, "size_bytes": backup.size_bytes()}));
    }

    let mut table = Table::new([
        "FROM",
        "TO",
        "FIRST REVISION",
        "LAST REVISION",
        "BASES",
        "CHAIN",
        "CLUSTER",
        "HISTORY",
        "GAP BEFORE",
    ]);

    for Range { first, last, bases, chain, identity, gap, .. } in backup.ranges() {
        table.row([
            format_time(first.time_ms),
            format_time(last.time_ms),
            first.revision.to_string(),
            last.revision.to_string(),
            bases.len().to_string(),
            chain.to_string(),
            identity.cluster.to_string(),
            identity.history.to_string(),
            gap.clone().unwrap_or_default(),
        ]);
    }

    println!("{table}The backup takes {}.", format_bytes(backup.size_bytes()));
    for range in backup.ranges() {
        if let Err(error) = range.check_complete() {
            println!("Warning: chain {} is cut short: {error}.", range.chain);
        }
    }
}

async fn verify(backup: &Backup, out: Output) -> Result<()> {
    let mut table = Table::new(["FROM", "TO", "BASES", "KEYS IN BASES", "CHANGES", "CHAIN", "CLUSTER", "RESULT"]);
    let mut ranges = Vec::new();
    let mut all_problems = Vec::new();

    for range in backup.ranges() {
        let verified = backup.verify(range, progress_bar()?).await;
        let problems: Vec<String> = verified.problems.iter().map(ToString::to_string).collect();
        table.row([
            format_time(range.first.time_ms),
            format_time(range.last.time_ms),
            range.bases.len().to_string(),
            verified.keys.to_string(),
            verified.changes.to_string(),
            range.chain.to_string(),
            range.identity.cluster.to_string(),
            if problems.is_empty() { "ok" } else { "FAILED" }.to_owned(),
        ]);

        let mut json = range_json(range);
        json["keys"] = verified.keys.into();
        json["changes"] = verified.changes.into();
        json["problems"] = json!(problems);
        ranges.push(json);
        all_problems.extend(problems);
    }

    match out {
        Output::Table => print!("{table}{}", all_problems.iter().map(|line| format!("{line}\n")).collect::<String>()),
        Output::Json => print_json(&json!({"ok": all_problems.is_empty(), "ranges": ranges})),
    }

    ensure!(
        all_problems.is_empty(),
        "the backup is not intact. If its last range has failed, restart `kuorum ctl backup run` with --new-base"
    );
    Ok(())
}
