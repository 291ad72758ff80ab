//! The requests of the kubelets and of a user. They start on schedule, whether or not earlier ones have completed.

use std::sync::Arc;
use std::time::{Duration, Instant};

use http::Method;
use serde_json::json;
use tokio::time::interval_at;

use super::cluster::{ALL_PODS, Cluster, pod_name};
use super::kubelet::Kubelet;
use super::phase::Operation;
use super::rest::Rest;

pub struct Schedule {
    pub cluster: Arc<Cluster>,
    pub kubelets: Vec<Kubelet>,
    pub user: Rest,
}

impl Schedule {
    pub async fn run_kubelets(self: Arc<Self>) {
        tokio::join!(
            self.repeat(self.scaled(300.0), |this, n| async move {
                this.kubelet(n).update_pod_status(n % this.cluster.pods).await;
            }),
            self.repeat(
                self.scaled(5000.0 / 300.0),
                |this, n| async move { this.kubelet(n).update_node_status().await }
            ),
            self.repeat(self.scaled(50.0), |this, n| async move { this.kubelet(n).record_event(n).await }),
            // Each Pod needs a token at its start, and then every 48 minutes.
            self.repeat(self.scaled(70.0), |this, n| async move { this.kubelet(n).mount_token().await }),
        );
    }

    /// The user does not repeat what fails, and failures are recorded where they happen.
    pub async fn run_user(self: Arc<Self>, pods_per_second: f64) {
        let creations = Duration::try_from_secs_f64(pods_per_second.recip()).unwrap_or(self.scaled(20.0));
        tokio::join!(
            self.repeat(creations, Self::create_pod),
            self.repeat(Duration::from_secs(10), Self::patch_service),
            self.repeat(self.scaled(50.0), |this, _| async move {
                let _ = this.user.get(Operation::GetPod, &this.cluster.pod(this.any_pod())).await;
            }),
            self.repeat(Duration::from_secs(5), |this, _| async move {
                this.list(Operation::ListNamespace, &this.cluster.pods_beside(this.any_pod()))
                    .await;
            }),
            self.repeat(Duration::from_secs(25), |this, _| async move {
                this.list(Operation::ListCluster, ALL_PODS).await;
            }),
        );
    }

    /// Returns the interval of what happens `per_second` with 5,000 nodes.
    fn scaled(&self, per_second: f64) -> Duration {
        Duration::from_secs_f64(5000.0 / per_second / self.cluster.nodes as f64)
    }

    async fn repeat<F>(self: &Arc<Self>, interval: Duration, send: impl Fn(Arc<Self>, u64) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        // The offset keeps the rare requests away from the boundaries of phases.
        let mut ticks = interval_at((Instant::now() + interval / 5).into(), interval);
        for n in 0..u64::MAX {
            ticks.tick().await;
            tokio::spawn(send(self.clone(), n));
        }
    }

    /// The nodes take turns.
    fn kubelet(&self, n: u64) -> &Kubelet {
        &self.kubelets[(n % self.cluster.nodes) as usize]
    }

    fn any_pod(&self) -> u64 {
        rand::random_range(0..self.cluster.pods)
    }

    async fn create_pod(self: Arc<Self>, n: u64) {
        let cluster = &self.cluster;
        let pod = self.cluster.pods + n;
        let path = cluster.pods_beside(pod);
        let write = self.user.call(Operation::CreatePod, Method::POST, &path, cluster.manifest(pod));
        let _ = self
            .user
            .transport
            .statistics
            .expect_event(pod % cluster.nodes, pod_name(pod), write)
            .await;
    }

    async fn patch_service(self: Arc<Self>, n: u64) {
        let patch = json!({"metadata": {"annotations": {"change": n.to_string()}}}).to_string();
        let _ = self
            .user
            .call(Operation::PatchService, Method::PATCH, &self.cluster.service(n), patch.into())
            .await;
    }

    async fn list(&self, operation: Operation, collection: &str) {
        let began = Instant::now();
        let result = self.user.list(collection, "").await;
        self.user
            .transport
            .statistics
            .record(operation, began, result.as_ref().map(|list| list.bytes));
    }
}
