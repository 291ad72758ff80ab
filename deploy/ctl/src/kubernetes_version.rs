//! `ctl kubernetes-version`: shows and raises the Kubernetes version that a cluster serves.

use anyhow::{Context, Result, anyhow, ensure};
use clap::{Args, Subcommand};
use kuorum_cache::kubernetes_version::{self, ClusterVersion};
use kuorum_proto::Prefix;
use kuorum_proto::kubernetes_version::{VERSION_GUARD_KEY, VERSION_KEY};
use kuorum_proto::v1::kubernetes_version_client::KubernetesVersionClient;
use kuorum_proto::v1::store_client::StoreClient;
use kuorum_proto::v1::{KeyValue, RaiseKubernetesVersionRequest, RangeRequest, StatusRequest};
use kuorum_schema::features::Release;
use serde_json::json;
use tonic::transport::Channel;

use super::client::{Client, rpc_error};
use super::cluster::print_json;
use super::failure::StreamTimeout;
use super::{ConnectionArgs, Output};

/// Every cluster has this Namespace, and it cannot be deleted.
const NAMESPACE_KEY: &str = "core/namespaces/default";
/// The range of keys with the identity Leases, which front-ends renew while they run.
const IDENTITY_LEASES: [&str; 2] =
    ["coordination.k8s.io/leases/kube-system/apiserver-", "coordination.k8s.io/leases/kube-system/apiserver."];

#[derive(Debug, Args)]
pub(super) struct KubernetesVersionArgs {
    /// The --etcd-prefix of the cluster's front-ends
    #[arg(long, value_name = "PREFIX", default_value = "/registry", global = true)]
    etcd_prefix: Prefix,
    #[command(subcommand)]
    command: Command,
}

#[derive(Clone, Copy, Debug, Subcommand)]
enum Command {
    /// Show the cluster's Kubernetes version, and what prevents a raise
    Show,
    /// Raise the version by one release. Only a restore lowers it again
    ///
    /// Each front-end serves the new version from its next start, and a further raise is refused until all do.
    Raise {
        /// The new version, such as 1.37. Name it, so that a repeated command changes nothing. Defaults to the next one
        #[arg(id = "kubernetes_version", value_name = "VERSION", value_parser = kubernetes_version::parse_flag)]
        version: Option<Release>,
    },
}

/// One cluster in the store, as its leader has it.
struct Cluster {
    prefix: Prefix,
    endpoint: String,
    leader: Channel,
    timeout: StreamTimeout,
}

/// Runs `ctl kubernetes-version`.
pub(super) async fn run(args: KubernetesVersionArgs, connection: &ConnectionArgs, out: Output) -> Result<()> {
    let client = &Client::new(connection)?;
    let mut command = args.command;
    let attempt = async || {
        let (endpoint, _) = client.leader().await?;
        let leader = client.channel(&endpoint, Some(connection.command_timeout)).await?;
        let cluster = Cluster {
            prefix: args.etcd_prefix.clone(),
            endpoint,
            leader,
            timeout: client.stream_timeout,
        };
        match &mut command {
            Command::Show => show(&cluster, client, out).await,
            Command::Raise { version } => raise(&cluster, version, client, out).await,
        }
    };
    client.retrying(attempt).await
}

async fn show(cluster: &Cluster, client: &Client, out: Output) -> Result<()> {
    let version = cluster.version().await?.0.release;
    let next = version.next();
    let latest = Release::LATEST;
    let obstacles = if version < latest {
        cluster.obstacles(client, version, next).await?
    } else {
        Vec::new()
    };

    match out {
        Output::Json => print_json(&json!({
            "kubernetesVersion": version.to_string(), "latestKubernetesVersion": latest.to_string(), "obstacles": obstacles,
        })),
        Output::Table if version == latest => println!("The cluster serves Kubernetes {version}."),
        Output::Table if obstacles.is_empty() => {
            println!("The cluster serves Kubernetes {version}, and can be raised to {next}.")
        }
        Output::Table => {
            println!(
                "The cluster serves Kubernetes {version}, and cannot be raised to {next}: {}",
                obstacles.join("; ")
            );
        }
    }
    Ok(())
}

/// Sets a missing `target`, so that a retry has the same one.
async fn raise(cluster: &Cluster, target: &mut Option<Release>, client: &Client, out: Output) -> Result<()> {
    let (stored, mod_revision) = cluster.version().await?;
    let previous = stored.release;
    let is_implicit = target.is_none();
    let version = *target.get_or_insert(previous.next());
    ensure!(version >= previous, "the cluster serves Kubernetes {previous}, and cannot be lowered to {version}");

    if version > previous {
        let refusal = |why: String| anyhow!("cannot raise the cluster from Kubernetes {previous} to {version}: {why}");
        if let Some(warning) = stored.check_step(version).map_err(refusal)? {
            eprintln!("Warning: {warning}");
        }
        let obstacles = cluster.obstacles(client, previous, version).await?.join("; ");
        ensure!(obstacles.is_empty(), refusal(obstacles));

        // Stopped front-ends are no obstacle, so a repeated command would raise again and again.
        let may_be_repeated = is_implicit && mod_revision != 0 && !stored.is_inferred;
        if may_be_repeated && !cluster.has_front_end_run_since(mod_revision).await? {
            return Err(refusal(format!("no front-end has served {previous} yet. Start one, or name the version")));
        }
        cluster.write(version, mod_revision).await?;
    }

    match out {
        Output::Json => print_json(
            &json!({"previousKubernetesVersion": previous.to_string(), "kubernetesVersion": version.to_string()}),
        ),
        Output::Table if version == previous => println!("The cluster serves Kubernetes {version} already."),
        Output::Table => {
            println!(
                "Raised the Kubernetes version from {previous} to {version}. Restart the front-ends, one at a time."
            );
        }
    }
    Ok(())
}

impl Cluster {
    /// Returns the version, and the revision of its key or 0.
    async fn version(&self) -> Result<(ClusterVersion, u64)> {
        let namespace = self.get(NAMESPACE_KEY).await?;
        namespace.with_context(|| format!("no cluster has the prefix {} (see --etcd-prefix)", self.prefix))?;
        let Some(key) = self.get(VERSION_KEY).await? else {
            return Ok((ClusterVersion::parse(None)?, 0));
        };
        let (_, json) = kuorum_cache::value::unpack(&key.value)?;
        Ok((ClusterVersion::parse(Some(&serde_json::from_slice(json)?))?, key.mod_revision))
    }

    async fn has_front_end_run_since(&self, revision: u64) -> Result<bool> {
        let [start, end] = IDENTITY_LEASES.map(|key| self.prefix.key(key));
        let leases = self.range(RangeRequest { start, end, ..RangeRequest::default() }).await?;
        Ok(leases.iter().any(|lease| lease.mod_revision > revision))
    }

    async fn get(&self, key: &str) -> Result<Option<KeyValue>> {
        Ok(self
            .range(RangeRequest { start: self.prefix.key(key), ..RangeRequest::default() })
            .await?
            .pop())
    }

    /// Reads a range that fits into one message.
    async fn range(&self, request: RangeRequest) -> Result<Vec<KeyValue>> {
        let error = |status| rpc_error(&self.endpoint, status);
        let request = RangeRequest { linearizable: true, ..request };
        let mut responses = StoreClient::new(self.leader.clone())
            .range(request)
            .await
            .map_err(error)?
            .into_inner();

        Ok(self
            .timeout
            .next(&mut responses)
            .await
            .map_err(error)?
            .map(|response| response.kvs)
            .unwrap_or_default())
    }

    async fn obstacles(&self, client: &Client, current: Release, version: Release) -> Result<Vec<String>> {
        let members = client.member_states(StatusRequest::default()).await?;
        Ok(kubernetes_version::obstacles(&members, self.prefix.as_str(), current, version))
    }

    async fn write(&self, version: Release, mod_revision: u64) -> Result<()> {
        let request = RaiseKubernetesVersionRequest {
            prefix: self.prefix.to_string(),
            mod_revision,
            version: kubernetes_version::stored_value(VERSION_KEY, version),
            guard: kubernetes_version::stored_value(VERSION_GUARD_KEY, version),
            admission_epoch: kubernetes_version::admission_epoch_value(),
        };
        let response = KubernetesVersionClient::new(self.leader.clone()).raise(request).await;
        response.map(drop).map_err(|status| rpc_error(&self.endpoint, status))
    }
}
