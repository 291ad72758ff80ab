//! One simulated kubelet: its watches, and its writes with their retries.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use bytes::Bytes;
use futures_util::future::join_all;
use http::Method;
use serde_json::json;
use tokio::sync::Mutex;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::cluster::{CONTAINERS, Cluster, pod_name};
use super::failure::Failure;
use super::heartbeat::Heartbeat;
use super::phase::Operation;
use super::reflector::{Reflector, Update};
use super::rest::Rest;
use crate::load::lease::Lease;
use crate::load::protobuf::{self, MEDIA_TYPE};
use crate::load::workloads::{now, pod_status};

/// The least timeout of the watches of Secrets and ConfigMaps.
const MOUNT_TIMEOUT_SECONDS: u64 = 1800;
/// The time after which statuses and Events are sent again.
const RETRY_PERIOD: Duration = Duration::from_secs(10);
const NODE_STATUS_ATTEMPTS: u32 = 5;
const EVENT_ATTEMPTS: u32 = 12;
/// The backoff of a volume that fails to mount.
const TOKEN_BACKOFF_MIN: Duration = Duration::from_millis(500);
const TOKEN_BACKOFF_MAX: Duration = Duration::from_secs(122);

pub struct Kubelet {
    /// The number of the node, and also of its first Pod, which Events and tokens refer to.
    node: u64,
    pod_uid: String,
    cluster: Arc<Cluster>,
    rest: Rest,
    /// A kubelet sends one Pod's status at a time.
    status_manager: Mutex<()>,
    pub informers: JoinSet<()>,
}

impl Kubelet {
    /// Registers the node, and returns when each of its watches and those of its kube-proxy has its initial objects.
    pub async fn start(cluster: Arc<Cluster>, node: u64, rest: Rest, proxy: Option<Rest>) -> Result<(Self, Heartbeat)> {
        let name = cluster.node_name(node);
        let client = &mut rest.transport.connection().await?;
        let object = json!({
            "apiVersion": "v1", "kind": "Node", "metadata": {"name": name, "labels": {"kubernetes.io/hostname": name}},
            "status": {"capacity": {"cpu": "16", "memory": "64Gi", "pods": "110"}},
        });
        client
            .fetch(Method::POST, "/api/v1/nodes", MEDIA_TYPE, protobuf::encode(&object)?)
            .await?;
        let lease = Lease::create(client, "kube-node-lease", &name).await?;

        let follow = |path: String| Reflector::new(&rest, &path, None);
        let mut pods = follow(cluster.pods_of(node));
        let mut others = Vec::from(cluster.kubelet_watches(node).map(follow));
        others.extend(
            cluster
                .mounts(node)
                .map(|path| follow(path).with_timeout(MOUNT_TIMEOUT_SECONDS)),
        );

        if let Some(proxy) = proxy {
            proxy.transport.connection().await?;
            others.extend(cluster.proxy_watches(node).map(|path| Reflector::new(&proxy, &path, None)));
        }

        join_all(others.iter_mut().chain([&mut pods]).map(Reflector::next)).await;
        let mut informers: JoinSet<()> = others.into_iter().map(Reflector::run).collect();
        informers.spawn(follow_pods(rest.clone(), node, pods));

        let pod_uid = protobuf::metadata(&rest.get(Operation::GetOwnPod, &cluster.pod(node)).await?)?.uid;
        let heartbeat = Heartbeat { node, rest: rest.clone(), lease };
        Ok((
            Kubelet {
                node,
                pod_uid,
                cluster,
                rest,
                status_manager: Mutex::default(),
                informers,
            },
            heartbeat,
        ))
    }

    /// Upstream: `updateNodeStatus`.
    pub async fn update_node_status(&self) {
        loop {
            for attempt in 0..NODE_STATUS_ATTEMPTS {
                if self.patch_node_status(attempt).await.is_ok() {
                    return;
                }
            }
            sleep(RETRY_PERIOD).await;
        }
    }

    async fn patch_node_status(&self, attempt: u32) -> Result<Bytes> {
        let node = format!("/api/v1/nodes/{}", self.cluster.node_name(self.node));
        if attempt > 0 {
            self.rest.get(Operation::GetAfterFailure, &node).await?;
        }

        let ready = json!({"type": "Ready", "status": "True", "lastHeartbeatTime": now().to_rfc3339()});
        let patch = json!({"status": {"conditions": [ready]}}).to_string();
        self.rest
            .call(Operation::PatchNodeStatus, Method::PATCH, &format!("{node}/status"), patch.into())
            .await
    }

    pub async fn update_pod_status(&self, pod: u64) {
        while self.patch_pod_status(pod).await.is_err() {
            sleep(RETRY_PERIOD).await;
        }
    }

    /// Upstream: the status manager's `syncPod`.
    async fn patch_pod_status(&self, pod: u64) -> Result<()> {
        let _turn = self.status_manager.lock().await;
        let path = self.cluster.pod(pod);
        self.rest.get(Operation::GetOwnPod, &path).await?;

        let path = format!("{path}/status");
        let patch = pod_status(CONTAINERS, rand::random());
        let write = self.rest.call(Operation::PatchPodStatus, Method::PATCH, &path, patch);
        self.rest
            .transport
            .statistics
            .expect_event(self.node, pod_name(pod), write)
            .await
    }

    /// Drops an Event that the server rejects. Upstream: `recordToSink`.
    pub async fn record_event(&self, n: u64) {
        for _ in 0..EVENT_ATTEMPTS {
            match self.create_event(n).await {
                Err(error) if !matches!(Failure::of(&error), Failure::Status(_)) => sleep(RETRY_PERIOD).await,
                _ => return,
            }
        }
    }

    async fn create_event(&self, n: u64) -> Result<Bytes> {
        let pod = pod_name(self.node);
        let namespace = self.cluster.namespace(self.node);
        let time = now().to_rfc3339();
        let event = protobuf::encode(&json!({
            "apiVersion": "v1", "kind": "Event", "metadata": {"name": format!("{pod}.{n:016x}")},
            "involvedObject": {"apiVersion": "v1", "kind": "Pod", "namespace": namespace, "name": pod, "uid": self.pod_uid},
            "type": "Normal", "reason": "Started", "message": "Started container server",
            "source": {"component": "kubelet", "host": self.cluster.node_name(self.node)},
            "count": 1, "firstTimestamp": time, "lastTimestamp": time,
        }))?;
        let path = format!("/api/v1/namespaces/{namespace}/events");
        self.rest.call(Operation::CreateEvent, Method::POST, &path, event).await
    }

    pub async fn mount_token(&self) {
        let mut backoff = TOKEN_BACKOFF_MIN;
        while self.request_token().await.is_err() {
            sleep(backoff).await;
            backoff = TOKEN_BACKOFF_MAX.min(2 * backoff);
        }
    }

    async fn request_token(&self) -> Result<Bytes> {
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "name": pod_name(self.node), "uid": self.pod_uid});
        let request = protobuf::encode(&json!({
            "apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest",
            "spec": {"expirationSeconds": 3607, "boundObjectRef": pod},
        }))?;
        self.rest
            .call(Operation::RequestToken, Method::POST, &self.cluster.token(self.node), request)
            .await
    }
}

async fn follow_pods(rest: Rest, node: u64, mut pods: Reflector) {
    let statistics = &rest.transport.statistics;
    loop {
        match pods.next().await {
            Update::Changed(name) => statistics.pods_arrived(node, |pod| pod == name),
            Update::Listed => statistics.pods_arrived(node, |_| true),
        }
    }
}
