//! `ctl snapshot save`: chooses the source of a snapshot, and reports the result.

mod destination;
mod directory;
mod download;

use std::path::{Path, PathBuf};

use anyhow::{Result, anyhow};
use clap::Args;
use kuorum_diagnostics::format_bytes;
use kuorum_proto::Prefix;
use kuorum_proto::v1::{LocalLog, LogId};
use kuorum_storage::snapshot::Loss;
use serde_json::{Value, json};

use self::destination::Destination;
use super::loss;
use crate::client::Client;
use crate::cluster::print_json;
use crate::{ConnectionArgs, Output};

#[derive(Debug, Args)]
pub struct SaveArgs {
    /// Snapshot file to write
    file: PathBuf,
    /// Replace the file whatever it holds, and not only an earlier snapshot that the new one supersedes
    #[arg(long)]
    overwrite: bool,
    /// If there is no quorum, save the state and log of the most advanced member in --endpoints. They lack the writes
    /// that did not reach that member
    #[arg(long, conflicts_with_all = ["require_quorum", "data_dir", "etcd_prefix"])]
    allow_no_quorum: bool,
    /// Fail if there is no quorum, which is the default
    #[arg(long)]
    require_quorum: bool,
    /// Read the data directory of a stopped member instead of connecting. It is not changed. If this is repeated, the
    /// most advanced member is saved
    #[arg(long, value_name = "DIR", conflicts_with = "require_quorum")]
    data_dir: Vec<PathBuf>,
    /// Ignore a damaged Raft log in --data-dir, and lose the writes that only the log has
    #[arg(long, requires = "data_dir")]
    skip_log: bool,
    /// Save what is readable of a damaged database in --data-dir. If anything is lost, the command writes the snapshot,
    /// lists the lost keys, and fails
    #[arg(long, requires = "data_dir")]
    skip_damaged: bool,
    /// Save only the cluster with this prefix
    #[arg(long, value_name = "PREFIX", conflicts_with = "data_dir")]
    etcd_prefix: Option<Prefix>,
}

/// Where a snapshot was taken.
enum Origin {
    Endpoint(String),
    DataDir(String),
}

/// The result of a save.
struct Saved {
    source: Origin,
    size: u64,
    revision: u64,
    /// Without a quorum: how far the member's log reached.
    local_log: Option<LocalLog>,
    /// What a damaged data directory did not give back.
    loss: Option<Loss>,
}

pub async fn run(args: &SaveArgs, connection: &ConnectionArgs, out: Output) -> Result<()> {
    let saved = if args.data_dir.is_empty() {
        save_running(args, &Client::new(connection)?).await?
    } else {
        directory::save(args)?
    };
    print_result(&args.file, &saved, out);
    saved.loss.map_or(Ok(()), |lost| Err(anyhow!(loss::summary(&lost))))
}

async fn save_running(args: &SaveArgs, client: &Client) -> Result<Saved> {
    let destination = Destination::inspect(&args.file, args.overwrite)?;
    let require_quorum = args.require_quorum || !args.allow_no_quorum;
    let attempt = async || match &args.etcd_prefix {
        Some(prefix) => download::save_cluster(client, prefix, &destination).await,
        None => download::save_store(client, require_quorum, &destination).await,
    };
    client.retrying(attempt).await
}

fn print_result(file: &Path, saved: &Saved, out: Output) {
    let (key, source) = match &saved.source {
        Origin::Endpoint(url) => ("endpoint", url),
        Origin::DataDir(path) => ("data_dir", path),
    };
    let revision = format!(" at revision {}", saved.revision);

    let last_entry = saved.local_log.and_then(|log| log.last);
    if let Some(LogId { term, index, .. }) = last_entry {
        eprintln!(
            "Warning: no quorum confirmed this snapshot. It holds one member's own state and log{revision}, from \
             {source}, and lacks any writes that did not reach that member. The log ends at term {term}, index {index}."
        );
    }

    match out {
        Output::Table => {
            println!("Snapshot saved at {} ({}, from {source}){revision}", file.display(), format_bytes(saved.size));
            saved.loss.iter().for_each(loss::print);
        }
        Output::Json => {
            let mut result = json!({
                "file": file, "size": saved.size, "revision": saved.revision,
                "quorum": saved.local_log.is_none(),
                "replayed_entries": saved.local_log.map_or(0, |log| log.replayed_entries),
                "last_entry": last_entry.map(|id| json!({"term": id.term, "leader": id.node_id, "index": id.index})),
            });
            result[key] = Value::from(source.as_str());
            if let Some(lost) = &saved.loss {
                result["lost"] = loss::to_json(lost);
            }
            print_json(&result);
        }
    }
}
