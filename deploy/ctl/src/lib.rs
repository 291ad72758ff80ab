//! `kuorum ctl`: administers the store through its `Cluster` service, with etcdctl's commands and output columns.

mod api;
mod backup;
pub mod census;
pub mod cli;
mod client;
mod cluster;
mod confirmation;
mod connection;
mod dial;
mod failure;
mod feature_level;
mod front_ends;
mod history;
mod kubeconfig;
mod kubernetes_version;
mod local;
mod member;
mod prefix;
mod prefix_service;
mod reencrypt;
mod snapshot;
mod status;
mod target;
mod top;
mod undo;
mod usage;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::{Args, Subcommand, ValueEnum};
use kuorum_go_syntax::List;
use kuorum_proto::v1::MemberAddRequest;
use kuorum_storage::config::parse_member_name;

use self::client::{Client, Targets};
use self::connection::ConnectionArgs;
pub use self::front_ends::{Confirmed, Mismatch, wait_for_keys};
pub use self::kubeconfig::KubeconfigArgs;
pub use self::local::{COPY_DIRECTORY, STORE_SOCKET};
pub use self::snapshot::MomentArgs;
pub use self::snapshot::inspection::{ClusterData, Survey};
use self::status::Width;

/// Arguments of `kuorum ctl`.
#[derive(Debug, Args)]
pub struct CtlArgs {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// Output format
    #[arg(short = 'w', long, value_enum, default_value_t = Output::Table, global = true)]
    write_out: Output,
    #[command(subcommand)]
    command: CtlCommand,
}

impl CtlArgs {
    /// Returns the certificates, the key and the revocation list with which the command would reach the store.
    pub fn tls_files(&self) -> Vec<PathBuf> {
        let target::Credentials { cacert, cert, key } = self.connection.credentials();
        let list = kuorum_tls::RevocationFile::beside(&cacert).needed_path();
        [cacert, cert, key].into_iter().chain(list).collect()
    }
}

/// The output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Output {
    /// Human-readable table.
    Table,
    /// Machine-readable JSON.
    Json,
}

#[derive(Debug, Subcommand)]
enum CtlCommand {
    /// Show the members' problems, and each member's role, version, size and lag
    Status {
        #[command(flatten)]
        members: AllMembers,
        /// Print the problems in full, and further columns: IDs, feature levels and Raft's progress
        #[arg(long)]
        wide: bool,
    },
    /// Check that each member responds and knows a leader
    Health(AllMembers),
    /// Show what is wrong with the cluster, its latest elections, and the clients that cost most
    ///
    /// The command asks all members, to which the front-ends report every 5 seconds. It needs no quorum.
    Top(top::TopArgs),
    /// Raise the log level of running members, until they restart
    Verbosity {
        #[command(flatten)]
        members: AllMembers,
        /// 4 logs at the level debug, and 6 at trace. 0 goes back to --log-level
        verbosity: u32,
    },
    /// Print a hash of all keys and versions at a revision. Consistent members have equal hashes
    Hashkv {
        #[command(flatten)]
        members: AllMembers,
        /// Revision to hash at; 0 means the lowest current revision among the members
        #[arg(long, default_value_t = 0)]
        rev: u64,
    },
    /// List, add, update, remove, replace or promote members
    #[command(subcommand)]
    Member(MemberCommand),
    /// Transfer leadership to another member
    MoveLeader {
        /// ID (hexadecimal) or name of the new leader
        member: String,
    },
    /// Discard the history of keys before a revision
    Compact {
        /// Oldest revision that remains readable
        revision: u64,
    },
    /// List or clear alarms
    #[command(subcommand)]
    Alarm(AlarmCommand),
    /// Show the cluster's feature level, or raise it after an upgrade
    #[command(subcommand)]
    FeatureLevel(feature_level::FeatureLevelCommand),
    /// Show the Kubernetes version that a cluster serves, or raise it
    KubernetesVersion(kubernetes_version::KubernetesVersionArgs),
    /// Save, restore or inspect snapshots
    #[command(subcommand)]
    Snapshot(snapshot::SnapshotCommand),
    /// Write, list or verify a continuous backup
    #[command(subcommand)]
    Backup(backup::BackupCommand),
    /// List, restore or drop the clusters that share the store
    #[command(subcommand)]
    Prefix(prefix::PrefixCommand),
    /// List what was deleted recently, with the commands that recover it
    ///
    /// Objects are grouped by time and namespace. The list omits what exists again, what controllers recreate, and
    /// what returns with a listed namespace, CRD or owner.
    Deleted(undo::deleted::DeletedArgs),
    /// List the revisions of an object, with their times, field managers and diffs
    History(undo::history::HistoryArgs),
    /// Bring back deleted objects or a namespace, through the Kubernetes API
    ///
    /// The command shows its plan and asks. Without --at or --revision, the objects return as they were just before
    /// the first of their deletions began. After an interruption, run the command again.
    Recover(undo::recover::RecoverArgs),
    /// Rewrite all encrypted objects with the current key, after a key rotation
    ///
    /// The command creates a StorageVersionMigration for each resource, and shows its progress. It then counts the
    /// stored values by their keys, and succeeds only if all have the first key in the file, and every front-end writes
    /// with that key. After an interruption, run the command again.
    Reencrypt(reencrypt::ReencryptArgs),
    /// Delete the Leases of front-ends that are gone for good, such as those of a lost machine
    ///
    /// Until it expires after an hour, such a Lease blocks the rotation of encryption keys. The command names the Leases
    /// and asks. It then waits 15 s, and deletes none if one of them is renewed.
    ForgetFrontEnds(front_ends::forget::ForgetArgs),
    /// Show which resources, namespaces and objects fill the store, and which are written most
    Usage(usage::UsageArgs),
}

#[derive(Clone, Copy, Debug, Args)]
struct AllMembers {
    /// Query every member of the cluster, not only those in --endpoints
    #[arg(long)]
    cluster: bool,
}

impl AllMembers {
    fn targets(&self) -> Targets {
        if self.cluster { Targets::WholeCluster } else { Targets::Endpoints }
    }
}

#[derive(Debug, Subcommand)]
enum MemberCommand {
    /// List the members
    List,
    /// Add a member, and print the flags to start it with
    Add {
        /// Name of the new member
        #[arg(value_parser = parse_member_name)]
        name: String,
        /// URLs at which other members reach the new member
        #[arg(long, value_name = "URL", value_parser = member::parse_urls, required = true)]
        peer_urls: Vec<List<String>>,
        /// URLs at which front-ends reach the new member
        #[arg(long, value_name = "URL", value_parser = member::parse_urls)]
        client_urls: Vec<List<String>>,
        /// Add the member as a learner, which does not vote until it is promoted
        #[arg(long)]
        learner: bool,
    },
    /// Change the URLs at which other members reach a member
    Update {
        /// ID (hexadecimal) or name of the member that moves
        member: String,
        /// New peer URLs, which the member must advertise from its next start
        #[arg(long, value_name = "URL", value_parser = member::parse_urls, required = true)]
        peer_urls: Vec<List<String>>,
    },
    /// Remove a member permanently. Its ID is never reused
    Remove {
        /// ID (hexadecimal) or name of the member to remove
        member: String,
    },
    /// Assign a new ID to a member that has lost its data, so that it can start with an empty data directory
    Replace {
        /// ID (hexadecimal) or name of the member to replace
        member: String,
    },
    /// Promote a learner to a voting member
    Promote {
        /// ID (hexadecimal) or name of the learner
        member: String,
    },
}

#[derive(Debug, Subcommand)]
enum AlarmCommand {
    /// List the active alarms
    List,
    /// Clear all alarms
    Disarm,
}

/// Runs `kuorum ctl`, on a runtime of its own.
pub fn run(args: CtlArgs) -> Result<()> {
    block_on(dispatch(args))
}

fn block_on<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    // `ctl` mostly waits for responses, so a single thread is enough.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.context("start the runtime")?.block_on(work)
}

async fn dispatch(args: CtlArgs) -> Result<()> {
    let out = args.write_out;
    let command = match args.command {
        // Snapshot commands can run offline, so they create their own client if they need one.
        CtlCommand::Snapshot(command) => return snapshot::run(command, &args.connection, out).await,
        CtlCommand::Backup(command) => return backup::run(command, &args.connection, out).await,
        CtlCommand::Deleted(deleted) => return undo::deleted::run(deleted, &args.connection, out).await,
        CtlCommand::History(history) => return undo::history::run(history, &args.connection, out).await,
        CtlCommand::Recover(recover) => return undo::recover::run(recover, &args.connection, out).await,
        CtlCommand::Reencrypt(reencrypt) => return reencrypt::run(reencrypt, &args.connection, out).await,
        CtlCommand::ForgetFrontEnds(forget) => return front_ends::forget::run(forget, &args.connection, out).await,
        command => command,
    };

    let client = Client::new(&args.connection)?;
    if matches!(&command, CtlCommand::Member(command) if !matches!(command, MemberCommand::List)) {
        client.target.check_has_peers()?;
    }

    match command {
        CtlCommand::Status { members, wide } => {
            let width = if wide { Width::Wide } else { Width::Narrow };
            status::status(&client, members.targets(), width, out).await
        }
        CtlCommand::Health(members) => cluster::health(&client, members.targets(), out).await,
        CtlCommand::Top(args) => top::run(&args, &client, out).await,
        CtlCommand::Verbosity { members, verbosity } => {
            cluster::set_verbosity(&client, members.targets(), verbosity, out).await
        }
        CtlCommand::Hashkv { members, rev } => cluster::hashkv(&client, members.targets(), rev, out).await,
        CtlCommand::Member(MemberCommand::List) => member::list(&client, out).await,
        CtlCommand::Member(MemberCommand::Add { name, peer_urls, client_urls, learner }) => {
            let peer_urls = List::concat(&peer_urls);
            let client_urls = List::concat(&client_urls);
            member::add(&client, MemberAddRequest { name, peer_urls, client_urls, learner }, out).await
        }
        CtlCommand::Member(MemberCommand::Update { member, peer_urls }) => {
            member::update(&client, &member, List::concat(&peer_urls), out).await
        }
        CtlCommand::Member(MemberCommand::Remove { member }) => member::remove(&client, &member, out).await,
        CtlCommand::Member(MemberCommand::Replace { member }) => member::replace(&client, &member, out).await,
        CtlCommand::Member(MemberCommand::Promote { member }) => member::promote(&client, &member, out).await,
        CtlCommand::MoveLeader { member } => {
            client
                .retrying(async || cluster::move_leader(&client, &member, out).await)
                .await
        }
        CtlCommand::Compact { revision } => {
            client.retrying(async || cluster::compact(&client, revision, out).await).await
        }
        CtlCommand::Alarm(command) => {
            let disarm = matches!(command, AlarmCommand::Disarm);
            client.retrying(async || cluster::alarms(&client, disarm, out).await).await
        }
        CtlCommand::FeatureLevel(command) => {
            client.retrying(async || feature_level::run(command, &client, out).await).await
        }
        CtlCommand::KubernetesVersion(version) => kubernetes_version::run(version, &args.connection, out).await,
        CtlCommand::Prefix(command) => prefix::run(command, &client, out).await,
        CtlCommand::Usage(args) => client.retrying(async || usage::run(&args, &client, out).await).await,
        CtlCommand::Snapshot(_)
        | CtlCommand::Deleted(_)
        | CtlCommand::History(_)
        | CtlCommand::Recover(_)
        | CtlCommand::Reencrypt(_)
        | CtlCommand::ForgetFrontEnds(_)
        | CtlCommand::Backup(_) => Ok(()),
    }
}

/// Parses one of Go's durations, such as `500ms` or `1m30s`. A bare number is in seconds.
fn parse_duration(text: &str) -> Result<Duration, String> {
    let unit = if text.parse::<f64>().is_ok() { "s" } else { "" };
    kuorum_go_syntax::parse_duration(&format!("{text}{unit}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_parsed() {
        for (text, ms) in [("500ms", 500), ("5s", 5000), ("2m", 120_000), ("1.5s", 1500), ("3", 3000)] {
            assert_eq!(parse_duration(text).unwrap(), Duration::from_millis(ms), "{text}");
        }
        for (bad, expected) in [
            ("", "invalid duration"),
            ("s", "invalid duration"),
            ("5x", "unknown unit"),
            ("-1s", "invalid duration"),
            ("1e999s", "unknown unit"),
        ] {
            let error = parse_duration(bad).unwrap_err();
            assert!(error.contains(expected), "{bad}: {error}");
        }
    }
}
