//! `ctl prefix`: lists, restores and drops the Kubernetes clusters that share the store, one at a time.

mod restore;

use anyhow::{Context, Result, anyhow, bail};
use clap::Subcommand;
use kuorum_proto::Prefix;
use kuorum_proto::v1::prefixes_client::PrefixesClient;
use kuorum_proto::v1::{ListPrefixesRequest, PrefixProgress, PrefixRequest, PrefixUsage, StatusResponse};
use kuorum_storage::MESSAGE_BYTES_MAX;
use serde_json::json;
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::client::{Client, rpc_error};
use super::cluster::{fetch_statuses, print_json};
use super::confirmation::Confirmation;
use super::snapshot::progress_bar;
use super::status::format_bytes;
use super::{Output, history};
use crate::table::Table;

#[derive(Debug, Subcommand)]
pub(super) enum PrefixCommand {
    /// List the clusters in the store, with their sizes and connected front-ends
    List,
    /// Restore one cluster from a snapshot into the running store
    ///
    /// The cluster's front-ends must be stopped. Its objects get new resourceVersions, and its clients list them again.
    /// The other clusters keep running. After an interruption, run the command again.
    Restore(restore::RestoreArgs),
    /// Delete all objects of one cluster
    ///
    /// The cluster's front-ends must be stopped. After an interruption, run the command again.
    Drop {
        /// The --etcd-prefix of the cluster's front-ends
        prefix: Prefix,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

/// Asks before the objects of `cluster` are deleted.
async fn confirm_deletion(confirmation: Confirmation, cluster: &PrefixUsage) -> Result<()> {
    let size = format_bytes(cluster.bytes);
    confirmation.ask(&format!("deletes the cluster {} ({} keys, {size})", cluster.prefix, cluster.keys)).await
}

/// The clusters in the store, and a connection to the leader that has listed them.
struct Overview {
    leader: PrefixService,
    clusters: Vec<PrefixUsage>,
}

/// A connection to the `Prefixes` service of one member. Its calls have no timeout, because they read whole clusters.
pub(super) struct PrefixService {
    pub endpoint: String,
    pub client: PrefixesClient<Channel>,
}

impl PrefixService {
    pub async fn connect(client: &Client, endpoint: String) -> Result<Self> {
        let channel = client.channel(&endpoint, None).await?;
        Ok(Self { endpoint, client: PrefixesClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX) })
    }

    pub fn error(&self, status: Status) -> anyhow::Error {
        match status.code() {
            Code::Unimplemented => {
                anyhow!("{}: this member must be upgraded for commands on one prefix", self.endpoint)
            }
            _ => rpc_error(&self.endpoint, status),
        }
    }
}

impl Overview {
    async fn fetch(client: &Client) -> Result<Self> {
        let mut leader = PrefixService::connect(client, client.leader().await?.0).await?;
        let listed = leader.client.list(ListPrefixesRequest {}).await.map_err(|status| leader.error(status))?;
        Ok(Self { leader, clusters: listed.into_inner().prefixes })
    }

    fn find(&self, prefix: &Prefix) -> Option<&PrefixUsage> {
        self.clusters.iter().find(|cluster| cluster.prefix == prefix.to_string())
    }
}

/// Runs `ctl prefix`.
pub(super) async fn run(command: PrefixCommand, client: &Client, out: Output) -> Result<()> {
    match command {
        PrefixCommand::List => list(client, out).await,
        PrefixCommand::Restore(args) => {
            // A signal must not leave the unpacked snapshot behind.
            let interrupted = crate::signals::shutdown()?;
            let restored = interrupted.run_until_cancelled(restore::run(args, client, out)).await;
            restored.context("interrupted. The restore may be unfinished: run the command again")?
        }
        PrefixCommand::Drop { prefix, confirmation } => drop_cluster(client, &prefix, confirmation, out).await,
    }
}

async fn list(client: &Client, out: Output) -> Result<()> {
    let clusters = Overview::fetch(client).await?.clusters;
    let statuses = member_statuses(client).await?;
    let (mut table, mut entries) = (Table::new(["PREFIX", "KEYS", "SIZE", "FRONT-ENDS", "STATE"]), Vec::new());
    for PrefixUsage { prefix, keys, bytes, incomplete } in clusters {
        let front_ends = front_ends(&statuses, &prefix.parse::<Prefix>().map_err(anyhow::Error::msg)?).len();
        let state = if incomplete { "incomplete" } else { "complete" };
        entries.push(json!({"prefix": prefix, "keys": keys, "bytes": bytes, "frontEnds": front_ends, "state": state}));
        table.row([prefix, keys.to_string(), format_bytes(bytes), front_ends.to_string(), state.to_owned()]);
    }
    match out {
        Output::Table => print!("{table}"),
        Output::Json => print_json(&json!(entries)),
    }
    Ok(())
}

async fn drop_cluster(client: &Client, prefix: &Prefix, confirmation: Confirmation, out: Output) -> Result<()> {
    let overview = Overview::fetch(client).await?;
    let cluster = overview.find(prefix).with_context(|| format!("no cluster has the prefix {prefix}"))?;
    let statuses = member_statuses(client).await?;
    check_no_front_ends(&statuses, prefix)?;
    if statuses.iter().flat_map(|status| &status.alarms).any(|alarm| alarm.ends_with(":NOSPACE")) {
        eprintln!(
            "Warning: a full store cannot mark the cluster as incomplete. If the drop is interrupted, do not start the \
             cluster's front-ends."
        );
    }
    confirm_deletion(confirmation, cluster).await?;
    let (bar, mut leader) = (progress_bar(cluster.keys)?, overview.leader);
    let dropping = async {
        let mut reports = leader.client.remove(PrefixRequest { prefix: prefix.to_string() }).await?.into_inner();
        loop {
            match reports.message().await?.ok_or_else(|| Status::unavailable("the member has stopped"))? {
                PrefixProgress { keys, revision: 0 } => bar.set_position(keys),
                done => return Ok::<_, Status>(done),
            }
        }
    };
    let dropped = dropping.await;
    drop(bar);
    let PrefixProgress { keys, revision } = dropped.map_err(|status| unfinished("drop", &leader, status))?;
    match out {
        Output::Table => println!("Dropped the cluster {prefix} ({keys} keys) at revision {revision}"),
        Output::Json => print_json(&json!({"prefix": prefix.to_string(), "keys": keys, "revision": revision})),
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
    let (statuses, failures) = fetch_statuses(client, true).await?;
    history::check_same(&statuses)?;
    for (_, failure) in failures {
        eprintln!("Warning: the front-ends of one member are unknown: {failure}");
    }
    Ok(statuses.into_iter().map(|(_, status)| status).collect())
}

/// Returns the certificate names of the connected front-ends that have this prefix.
fn front_ends<'a>(statuses: &'a [StatusResponse], prefix: &Prefix) -> Vec<&'a str> {
    let connected = statuses.iter().flat_map(|status| &status.front_ends);
    // Members of earlier releases report no prefix.
    let own = connected.filter(|front_end| {
        front_end.prefix == prefix.as_str() || (front_end.prefix.is_empty() && prefix.is_default())
    });
    own.map(|front_end| front_end.name.as_str()).collect()
}

fn check_no_front_ends(statuses: &[StatusResponse], prefix: &Prefix) -> Result<()> {
    match &front_ends(statuses, prefix)[..] {
        [] => Ok(()),
        names => bail!("the cluster {prefix} has connected front-ends ({}): stop them first", names.join(", ")),
    }
}
