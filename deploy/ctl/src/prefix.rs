//! `ctl prefix`: lists, restores and drops the Kubernetes clusters that share the store, one at a time.

mod drop;
mod restore;

use std::collections::BTreeSet;

use crate::cli::signals;
use crate::cli::table::Table;
use crate::cli::terminal::printable;
use anyhow::{Context, Result, anyhow, bail};
use clap::Subcommand;
use kuorum_diagnostics::format_bytes;
use kuorum_proto::Prefix;
use kuorum_proto::v1::{ListPrefixesRequest, PrefixQuota, PrefixUsage, StatusResponse};
use serde_json::json;
use tonic::{Code, Status};

use super::client::{Client, Targets};
use super::cluster::{fetch_statuses, print_json};
use super::confirmation::Confirmation;
use super::prefix_service::PrefixService;
use super::snapshot::progress_bar;
use super::{Output, history};

/// Maximum prefixes in a message.
const NAMES_MAX: usize = 5;

#[derive(Debug, Subcommand)]
pub(super) enum PrefixCommand {
    /// List the clusters in the store, with their sizes, quotas and connected front-ends
    List,
    /// Restore one cluster from a snapshot into the running store
    ///
    /// The cluster's front-ends must be stopped. Its objects get new resourceVersions, and its clients list them again.
    /// The other clusters keep running. After an interruption, run the command again.
    Restore(restore::RestoreArgs),
    /// Delete all objects of one cluster
    ///
    /// The cluster's front-ends must be stopped. After an interruption, run the command again.
    Drop(drop::DropArgs),
}

/// Describes a cluster that is about to be deleted.
fn describe(cluster: &PrefixUsage) -> String {
    format!("the cluster {} ({} keys, {})", cluster.prefix, cluster.keys, format_bytes(cluster.bytes))
}

/// Continues the description of a cluster with the nested ones that are deleted with it.
fn describe_nested(nested: &[&PrefixUsage]) -> String {
    let names = name_some(nested.iter().map(|cluster| &cluster.prefix), nested.len() as u64);
    if nested.is_empty() {
        String::new()
    } else {
        format!(", with the nested clusters {names}")
    }
}

/// Lists the first of `prefixes`, which a tenant may have chosen.
pub(super) fn name_some<'a>(prefixes: impl IntoIterator<Item = &'a String>, count: u64) -> String {
    let names: Vec<_> = prefixes.into_iter().take(NAMES_MAX).map(|prefix| printable(prefix)).collect();
    names.join(", ") + if count > names.len() as u64 { " and more" } else { "" }
}

/// The clusters in the store, and a connection to the leader that has listed them.
struct Overview {
    leader: PrefixService,
    clusters: Vec<PrefixUsage>,
}

impl Overview {
    async fn fetch(client: &Client) -> Result<Self> {
        let attempt = async || {
            let mut leader = PrefixService::connect(client, client.leader().await?.0).await?;
            let listed = leader.timeout.limit(leader.client.list(ListPrefixesRequest {})).await.flatten();
            let clusters = listed.map_err(|status| leader.error(status))?.into_inner().prefixes;
            Ok(Self { leader, clusters })
        };
        client.retrying(attempt).await
    }

    fn prefixes(&self) -> BTreeSet<Prefix> {
        self.clusters.iter().filter_map(|cluster| cluster.prefix.parse().ok()).collect()
    }

    fn find(&self, prefix: &Prefix) -> Option<&PrefixUsage> {
        self.clusters.iter().find(|cluster| cluster.prefix == prefix.to_string())
    }

    fn nested(&self, prefix: &Prefix) -> Vec<&PrefixUsage> {
        let own = self.find(prefix);
        self.clusters
            .iter()
            .filter(|other| Some(*other) != own && prefix.contains(other.prefix.as_bytes()))
            .collect()
    }

    /// Returns whether the clusters that are nested in `prefix` are deleted with it.
    fn owns_nested(&self, prefix: &Prefix) -> bool {
        self.find(prefix).is_some_and(|cluster| cluster.owns_nested)
    }
}

/// Runs `ctl prefix`.
pub(super) async fn run(command: PrefixCommand, client: &Client, out: Output) -> Result<()> {
    match command {
        PrefixCommand::List => list(client, out).await,
        PrefixCommand::Restore(args) => {
            // A signal must not leave the unpacked snapshot behind.
            let interrupted = signals::shutdown()?;
            let restored = interrupted.run_until_cancelled(restore::run(args, client, out)).await;
            restored.context("interrupted. The restore may be unfinished: run the command again")?
        }
        PrefixCommand::Drop(args) => drop::run(args, client, out).await,
    }
}

async fn list(client: &Client, out: Output) -> Result<()> {
    let clusters = Overview::fetch(client).await?.clusters;
    let statuses = member_statuses(client).await?;
    let mut table = Table::new(["PREFIX", "KEYS", "SIZE", "FRONT-ENDS", "STATE", "QUOTA"]);
    let mut entries = Vec::new();

    for PrefixUsage { prefix, keys, bytes, incomplete, quota, .. } in clusters {
        let front_ends = front_ends(&statuses, &prefix.parse::<Prefix>().map_err(anyhow::Error::msg)?).len();
        let state = if incomplete { "incomplete" } else { "complete" };
        let mut entry =
            json!({"prefix": prefix, "keys": keys, "bytes": bytes, "frontEnds": front_ends, "state": state});
        let mut quota_text = "-".to_owned();
        if let Some(PrefixQuota { limit_bytes, object_bytes, history_bytes }) = quota {
            entry["quota"] =
                json!({"limitBytes": limit_bytes, "objectBytes": object_bytes, "historyBytes": history_bytes});
            let [objects, limit, history] = [object_bytes, limit_bytes, history_bytes].map(format_bytes);
            quota_text = format!("{objects} of {limit}, history {history}");
        }

        entries.push(entry);
        table.row([
            prefix,
            keys.to_string(),
            format_bytes(bytes),
            front_ends.to_string(),
            state.to_owned(),
            quota_text,
        ]);
    }

    match out {
        Output::Table => print!("{table}"),
        Output::Json => print_json(&json!(entries)),
    }
    Ok(())
}

/// Describes the failure of a restore or a drop, with advice unless the member has refused to begin it.
fn unfinished(operation: &str, leader: &PrefixService, status: Status) -> anyhow::Error {
    match status.code() {
        Code::AlreadyExists | Code::NotFound | Code::FailedPrecondition | Code::Aborted => leader.error(status),
        _ => anyhow!("{}. The {operation} may be unfinished: run the command again", leader.error(status)),
    }
}

/// Returns the status of all members that respond.
async fn member_statuses(client: &Client) -> Result<Vec<StatusResponse>> {
    let (statuses, failures) = fetch_statuses(client, Targets::WholeCluster).await?;
    history::check_same(&statuses)?;
    for (_, failure) in failures {
        eprintln!("Warning: the front-ends of one member are unknown: {failure}");
    }
    Ok(statuses.into_iter().map(|(_, status)| status).collect())
}

/// Returns the certificate names of the connected front-ends that have this prefix.
fn front_ends<'a>(statuses: &'a [StatusResponse], prefix: &Prefix) -> Vec<&'a str> {
    let connected = statuses.iter().flat_map(|status| &status.front_ends);
    let own = connected.filter(|front_end| front_end.prefix == prefix.as_str());
    own.map(|front_end| front_end.name.as_str()).collect()
}

fn check_no_front_ends(statuses: &[StatusResponse], prefix: &Prefix) -> Result<()> {
    match &front_ends(statuses, prefix)[..] {
        [] => Ok(()),
        names => bail!("the cluster {prefix} has connected front-ends ({}): stop them first", names.join(", ")),
    }
}

fn check_no_nested_front_ends(statuses: &[StatusResponse], prefix: &Prefix) -> Result<()> {
    let connected = statuses
        .iter()
        .flat_map(|status| &status.front_ends)
        .map(|front_end| &front_end.prefix);
    let mut nested = connected
        .filter(|other| prefix.contains(other.as_bytes()))
        .filter_map(|other| other.parse().ok());
    nested.try_for_each(|inner| check_no_front_ends(statuses, &inner))
}
