//! `ctl snapshot`: saves, inspects and restores snapshots, and converts them from and to etcd's.

mod compression;
mod conversion;
mod etcd;
mod export;
mod import;
pub mod inspection;
mod loss;
mod moment;
mod report;
mod restore;
mod save;

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use clap::Subcommand;
use kuorum_diagnostics::format_bytes;
use kuorum_etcd::Source;
use kuorum_etcd::snapshot::Reader;
use kuorum_storage::snapshot;
use serde_json::json;

pub(super) use self::compression::ensure_uncompressed;
pub(super) use self::conversion::progress_bar;
pub(super) use self::etcd::is_etcd_file;
pub use self::moment::MomentArgs;
use super::cluster::print_json;
use super::{ConnectionArgs, Output};
use crate::cli::table::Table;

#[derive(Debug, Subcommand)]
pub(super) enum SnapshotCommand {
    /// Save a snapshot from a running member or a stopped data directory
    ///
    /// A running store needs a quorum, so that the snapshot holds every acknowledged write. An existing file is
    /// replaced only if it is an earlier snapshot of the same store or cluster, whose writes no restore or rollback has
    /// undone.
    Save(save::SaveArgs),
    /// Verify a snapshot file and print a summary of it
    Status {
        /// Snapshot file written by `snapshot save` or by etcd
        file: PathBuf,
    },
    /// Create the data directory for a member of a new cluster from a snapshot or a continuous backup
    ///
    /// Run this once for each member, with the same file, --initial-cluster and --initial-cluster-token. When the
    /// cluster starts, its revision is raised above all earlier ones, so that clients cannot resume a watch on history
    /// that the restore has replaced.
    ///
    /// The data of a cluster that ran on etcd is converted, and every key is accounted for in a report.
    Restore(restore::RestoreArgs),
    /// Convert the data of a cluster on etcd or kine to a snapshot file
    ///
    /// The source is only read. Use this to read a running etcd once for several members, and then run `snapshot
    /// restore` on the result for each of them.
    Import(import::ImportArgs),
    /// Convert a snapshot file to one that `etcdutl snapshot restore` takes
    ///
    /// kube-apiserver serves the same objects from the result, given the same --etcd-prefix and
    /// --encryption-provider-config.
    Export(export::ExportArgs),
}

pub(super) async fn run(command: SnapshotCommand, connection: &ConnectionArgs, out: Output) -> Result<()> {
    match command {
        SnapshotCommand::Save(args) => save::run(&args, connection, out).await,
        SnapshotCommand::Status { file } => status(&file, out).with_context(|| file.display().to_string()),
        SnapshotCommand::Restore(args) => restore::run(args, connection, out).await,
        SnapshotCommand::Import(args) => import::run(args, connection, out).await,
        SnapshotCommand::Export(args) => export::run(args, out).await,
    }
}

fn status(file: &Path, out: Output) -> Result<()> {
    let is_backup = super::backup::is_backup(&file.to_string_lossy());
    ensure!(!is_backup, "this is a continuous backup: use `kuorum ctl backup verify`");
    if !is_etcd_file(file)? {
        print_info(&snapshot::status(file)?, out);
        return Ok(());
    }

    let reader = Reader::open(file)?;
    let revision = reader.revision();
    let keys = reader.key_count();
    let size = file.metadata()?.len();
    let format = if reader.is_hash_verified() {
        "etcd snapshot"
    } else {
        "etcd database"
    };

    if !reader.is_hash_verified() {
        eprintln!("Warning: {} {}", file.display(), etcd::NO_HASH);
    }

    match out {
        Output::Table => {
            let mut table = Table::new(["FORMAT", "REVISION", "TOTAL KEYS", "TOTAL SIZE"]);
            table.row([format.to_owned(), revision.to_string(), keys.to_string(), format_bytes(size)]);
            println!("{table}`kuorum ctl snapshot restore --dry-run` shows what an import of this file would do.");
        }
        Output::Json => print_json(&json!({"format": format, "revision": revision, "keys": keys, "size_bytes": size})),
    }
    Ok(())
}

/// Prints etcdctl's snapshot columns and the revisions.
fn print_info(info: &snapshot::SnapshotInfo, out: Output) {
    match out {
        Output::Table => {
            let header = ["HASH", "REVISION", "COMPACT REVISION", "TOTAL KEYS", "TOTAL SIZE", "VERSION"];
            let mut table = Table::new(header);
            table.row([
                format!("{:016x}", info.hash),
                info.revision.to_string(),
                info.compact_revision.to_string(),
                info.keys.to_string(),
                format_bytes(info.size_bytes),
                info.version.clone(),
            ]);
            print!("{table}");
        }
        Output::Json => print_json(&json!(info)),
    }
}
