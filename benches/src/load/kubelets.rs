//! The `kubelets` scenario: a cluster whose size and rates are in the proportions of Kubernetes' official limits. With
//! 5,000 nodes it has 150,000 Pods and 90,000 watches, and each second 500 Lease renewals, 300 status patches and 20 new
//! Pods. Beside the kubelets, a user reads Pods.
//!
//! Requests start on schedule, and their latency counts from then. The report's own figures are those of the writes.

mod cluster;
mod identity;
mod kubelet;
mod statistics;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use http::Method;
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::client::Client;
use super::counters::Counters;
use super::kubeconfig::Target;
use super::meter::Meter;
use super::protobuf::MEDIA_TYPE;
use super::run::Run;
use cluster::Cluster;
use identity::NodeCa;
use kubelet::{Connection, Kubelet};
use statistics::{Operation, Statistics};

/// How many kubelets start at a time.
const STARTS_MAX: usize = 16;
/// The time between lists of a namespace, and between lists of all Pods.
const NAMESPACE_LIST_INTERVAL: Duration = Duration::from_secs(5);
const CLUSTER_LIST_INTERVAL: Duration = Duration::from_secs(25);

pub async fn run(
    run: &Run,
    target: &Target,
    clients: &[Client],
    meter: &mut Meter,
    notes: &mut Vec<String>,
) -> Result<Counters> {
    let began = Instant::now();
    let ca = run.args.ca_cert.as_deref().zip(run.args.ca_key.as_deref());
    let ca = ca.map(|(cert, key)| NodeCa::read(cert, key)).transpose()?;
    let cluster = Cluster::new(run)?;
    let pod_bytes = cluster.populate(run, clients).await?;
    let populated = began.elapsed();

    let statistics = Arc::new(Statistics::default());
    run.progress.reset();
    run.progress.set_message("starting kubelets");
    let start = async |node| {
        let name = cluster.node_name(node);
        let target = ca.as_ref().map_or_else(|| Ok(target.clone()), |ca| target.with_identity(ca.issue(&name)?))?;
        let kubelet = Kubelet::start(&name, target, cluster.watches(node), &statistics).await;
        run.progress.inc(1);
        kubelet.with_context(|| format!("{name} did not start"))
    };
    let kubelets = stream::iter(0..cluster.nodes).map(start).buffered(STARTS_MAX).try_collect().await?;
    let started = began.elapsed() - populated;

    let load = Arc::new(Load { cluster, kubelets, user: Connection::new(target.clone()), statistics });
    load.statistics.end_phase();
    meter.restart()?;
    let _schedules = load.start(run.args.rate);
    if run.args.phases {
        let seconds = json!({"populate": populated.as_secs_f64(), "start": started.as_secs_f64()});
        println!("{}", json!({"pod_bytes": pod_bytes, "seconds": seconds}));
        while tokio::task::spawn_blocking(|| std::io::stdin().read_line(&mut String::new())).await?? > 0 {
            println!("{}", load.statistics.end_phase().json());
        }
    } else {
        sleep(Duration::try_from_secs_f64(run.args.seconds)?).await;
    }
    let phase = load.statistics.end_phase();
    notes.extend(phase.lines());
    Ok(phase.into_writes())
}

struct Load {
    cluster: Cluster,
    kubelets: Vec<Kubelet>,
    /// The connection of the kubeconfig's user, who creates and reads Pods.
    user: Connection,
    statistics: Arc<Statistics>,
}

impl Load {
    /// Sends requests until the result is dropped.
    fn start(self: &Arc<Self>, pods_per_second: f64) -> JoinSet<()> {
        let per_node = |seconds: f64| Duration::from_secs_f64(seconds / self.cluster.nodes as f64);
        let schedules = [
            (Operation::RenewLease, per_node(10.0)),
            (Operation::PatchPodStatus, per_node(5000.0 / 300.0)),
            (Operation::PatchNodeStatus, per_node(300.0)),
            (Operation::CreatePod, Duration::try_from_secs_f64(pods_per_second.recip()).unwrap_or(per_node(250.0))),
            (Operation::GetPod, per_node(100.0)),
            (Operation::ListNamespace, NAMESPACE_LIST_INTERVAL),
            (Operation::ListCluster, CLUSTER_LIST_INTERVAL),
        ];
        schedules.into_iter().map(|(operation, interval)| self.clone().repeat(operation, interval)).collect()
    }

    async fn repeat(self: Arc<Self>, operation: Operation, interval: Duration) {
        // The offset keeps the rare requests away from the boundaries of phases.
        let mut due = Instant::now() + interval / 5;
        for n in 0.. {
            sleep_until(due).await;
            let load = self.clone();
            tokio::spawn(async move {
                let result = timeout(operation.timeout(), load.send(operation, n)).await;
                load.statistics.count(operation, due.elapsed(), result.context("timeout").flatten());
            });
            due += interval;
        }
    }

    /// Sends the n-th request of an operation. The nodes take turns.
    async fn send(&self, operation: Operation, n: u64) -> Result<u64> {
        let (cluster, statistics) = (&self.cluster, &self.statistics);
        let (kubelet, pod) = (&self.kubelets[(n % cluster.nodes) as usize], n % cluster.pods);
        match operation {
            Operation::RenewLease => kubelet.renew_lease(statistics).await,
            Operation::PatchNodeStatus => kubelet.patch_node_status().await,
            Operation::PatchPodStatus => {
                let path = cluster.pod(pod);
                statistics.expect_event(cluster::pod_name(pod), kubelet.patch_pod_status(&path, n)).await
            }
            Operation::CreatePod => {
                statistics.expect_event(cluster::pod_name(cluster.pods + n), self.create_pod(n)).await
            }
            Operation::GetPod => self.user.client().await?.get(&cluster.pod(rand::random_range(0..cluster.pods))).await,
            Operation::ListNamespace => {
                let path = cluster.pods_beside(rand::random_range(0..cluster.pods));
                self.user.client().await?.get(&path).await
            }
            Operation::ListCluster => self.user.client().await?.get("/api/v1/pods").await,
        }
    }

    async fn create_pod(&self, n: u64) -> Result<u64> {
        let pod = self.cluster.pods + n;
        let (path, body) = (self.cluster.pods_beside(pod), self.cluster.manifest(pod));
        Ok(self.user.client().await?.fetch(Method::POST, &path, MEDIA_TYPE, body).await?.len() as u64)
    }
}
