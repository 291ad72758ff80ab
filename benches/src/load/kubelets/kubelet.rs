//! One simulated kubelet: its connection, its watches and its writes.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use http::Method;
use serde_json::json;
use tokio::sync::{Mutex, oneshot};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::cluster::CONTAINERS;
use super::statistics::Statistics;
use crate::load::client::Client;
use crate::load::kubeconfig::Target;
use crate::load::lease::Lease;
use crate::load::protobuf::{self, MEDIA_TYPE};
use crate::load::reflector::{Event, Reflector};
use crate::load::workloads::{now, patch_pod_status, patch_status};

/// client-go's backoff after a failed watch. It doubles, and a jitter adds up to as much again.
const BACKOFF_MIN: Duration = Duration::from_millis(800);
const BACKOFF_MAX: Duration = Duration::from_secs(30);
const SYNC_TIMEOUT: Duration = Duration::from_secs(120);

/// A connection that accepts protobuf, and that is opened again when it has closed.
pub struct Connection {
    target: Target,
    client: Mutex<Option<Client>>,
}

impl Connection {
    pub fn new(target: Target) -> Self {
        Connection { target, client: Mutex::default() }
    }

    pub async fn client(&self) -> Result<Client> {
        let mut current = self.client.lock().await;
        if let Some(client) = current.as_ref().filter(|client| !client.is_closed()) {
            return Ok(client.clone());
        }
        // Boxed, so that the handshake does not enlarge each of the many tasks that may need it.
        let client = Box::pin(Client::connect(&self.target)).await?;
        Ok(current.insert(client.with_header("accept", MEDIA_TYPE)).clone())
    }
}

pub struct Kubelet {
    node: String,
    connection: Arc<Connection>,
    /// The Lease, and when it was last renewed.
    lease: Mutex<(Lease, Option<Instant>)>,
    _informers: JoinSet<()>,
}

impl Kubelet {
    /// Registers the node, and returns when each of its `watches` has its initial objects.
    pub async fn start(name: &str, target: Target, watches: Vec<String>, statistics: &Arc<Statistics>) -> Result<Self> {
        let connection = Arc::new(Connection::new(target));
        let client = &mut connection.client().await?;
        let node = json!({
            "apiVersion": "v1", "kind": "Node", "metadata": {"name": name, "labels": {"kubernetes.io/hostname": name}},
            "status": {"capacity": {"cpu": "16", "memory": "64Gi", "pods": "110"}},
        });
        client.fetch(Method::POST, "/api/v1/nodes", MEDIA_TYPE, protobuf::encode(&node)?).await?;
        let lease = Mutex::new((Lease::create(client, "kube-node-lease", name).await?, None));

        let (mut informers, mut syncs) = (JoinSet::new(), Vec::new());
        for path in watches {
            let (synced, sync) = oneshot::channel();
            let (connection, statistics) = (connection.clone(), statistics.clone());
            let reflector = Reflector::new(&path, None);
            informers
                .spawn(Informer { reflector, connection, statistics, synced: Some(synced), down_since: None }.run());
            syncs.push(sync);
        }
        for sync in syncs {
            timeout(SYNC_TIMEOUT, sync).await.with_context(|| statistics.watch_failure())??;
        }
        Ok(Kubelet { node: format!("/api/v1/nodes/{name}"), connection, lease, _informers: informers })
    }

    pub async fn renew_lease(&self, statistics: &Statistics) -> Result<u64> {
        let (lease, renewed) = &mut *self.lease.lock().await;
        let bytes = lease.renew(&mut self.connection.client().await?).await?;
        if let Some(previous) = renewed.replace(Instant::now()) {
            statistics.lease_renewed(previous.elapsed());
        }
        Ok(bytes)
    }

    pub async fn patch_node_status(&self) -> Result<u64> {
        let ready = json!({"type": "Ready", "status": "True", "lastHeartbeatTime": now().to_rfc3339()});
        patch_status(&mut self.connection.client().await?, &self.node, json!({"conditions": [ready]})).await
    }

    pub async fn patch_pod_status(&self, pod: &str, change: u64) -> Result<u64> {
        patch_pod_status(&mut self.connection.client().await?, pod, CONTAINERS, change).await
    }
}

/// Keeps one watch open.
struct Informer {
    reflector: Reflector,
    connection: Arc<Connection>,
    statistics: Arc<Statistics>,
    /// Told when the initial objects have arrived for the first time.
    synced: Option<oneshot::Sender<()>>,
    /// Since when a failure has kept the informer from following its objects.
    down_since: Option<Instant>,
}

impl Informer {
    async fn run(mut self) {
        // client-go asks for 5 to 10 minutes. The first watch has only a part of that left, as in a cluster that has
        // been running for long, so that watches are reopened at their usual rate from the start.
        let (mut seconds, mut backoff) = (rand::random_range(5..=450), BACKOFF_MIN);
        loop {
            if let Err(error) = self.watch(seconds).await {
                self.statistics.watch_failed(&error, self.down_since.is_none());
                self.down_since.get_or_insert_with(Instant::now);
                sleep(backoff.mul_f64(rand::random_range(1.0..2.0))).await;
                backoff = BACKOFF_MAX.min(2 * backoff);
            } else {
                backoff = BACKOFF_MIN;
            }
            seconds = rand::random_range(300..600);
        }
    }

    async fn watch(&mut self, timeout_seconds: u32) -> Result<()> {
        Box::pin(async { self.reflector.watch(&mut self.connection.client().await?, timeout_seconds).await }).await?;
        loop {
            if self.reflector.is_synced() {
                self.mark_synced();
            }
            match self.reflector.next().await? {
                Some(Event::Object { name, .. }) => self.statistics.event_arrived(&name),
                Some(Event::Bookmark) => {}
                None => return Ok(()),
            }
        }
    }

    fn mark_synced(&mut self) {
        if let Some(since) = self.down_since.take() {
            self.statistics.watch_recovered(since.elapsed());
        }
        if let Some(synced) = self.synced.take() {
            let _ = synced.send(());
        }
    }
}
