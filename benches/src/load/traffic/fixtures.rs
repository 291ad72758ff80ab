//! The objects that the rows of `traffic` share: their paths, and the requests that create them.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use http::Method;
use serde_json::{Value, json};

use super::helm::Releases;
use crate::load::args::Args;
use crate::load::client::Client;
use crate::load::row::Row;
use crate::load::run::{Run, create_namespace};
use crate::load::workloads::{self, CUSTOM_GROUP, PodSpec, patch_pod_status};

pub const PODS: u64 = 2_000;
pub const NODES: u64 = 100;
/// The number of values of the Pods' label.
pub const APPS: u64 = 200;
/// The number of ReplicaSets that own the Pods of `--production`.
const TEMPLATES: u64 = 500;
pub const INFORMER_PODS: u64 = 6_000;
pub const DEPLOYMENTS: u64 = 200;
pub const CUSTOM_RESOURCES: u64 = 1_000;
/// The image tag of new objects.
pub const FIRST_TAG: &str = "00000000";
const ESTABLISH_TIMEOUT: Duration = Duration::from_secs(30);

pub struct Fixtures {
    namespace: String,
    /// Takes the objects beyond the numbers above, so that lists keep their size however many requests create objects.
    overflow: String,
    /// Holds the Pods of [`Row::Informer`].
    informer: String,
    is_production: bool,
    pub releases: Releases,
}

impl Fixtures {
    pub fn new(args: &Args) -> Self {
        let namespace = args.namespace.clone();
        let overflow = format!("{namespace}-overflow");
        let informer = format!("{namespace}-informer");
        let releases = Releases {
            secrets: format!("/api/v1/namespaces/{namespace}/secrets"),
            size: args.size,
        };

        Fixtures {
            namespace,
            overflow,
            informer,
            is_production: args.production,
            releases,
        }
    }

    /// Creates what `row` needs.
    pub async fn prepare(&self, run: &Run, clients: &[Client], row: Row) -> Result<()> {
        let client = &mut clients[0].clone();
        create_namespace(client, &self.overflow).await?;
        match row {
            Row::CreatePod
            | Row::RenewLease
            | Row::GetLease
            | Row::ApplyNewDeployment
            | Row::CreateEvent
            | Row::ReviewAccess
            | Row::CreateService => Ok(()),
            Row::RequestToken if !self.is_production => Ok(()),
            Row::HelmUpgrade | Row::HelmList => self.releases.prepare(run, clients).await,
            Row::PatchStatus => self.prepare_pods(run, clients, PODS).await,
            Row::DeletePod => self.prepare_running_pods(run, clients, run.args.requests.max(PODS)).await,
            Row::ApplyChangedDeployment | Row::ApplyUnchangedDeployment => {
                let apply = async |client: &mut Client, n| self.apply_deployment(client, n, FIRST_TAG).await.map(drop);
                run.populate("Deployments", clients, DEPLOYMENTS, apply).await
            }
            Row::ApplyNewCustom => self.define_custom_resources(client).await,
            Row::ApplyChangedCustom | Row::ListCustom | Row::ListCustomConverted => {
                self.prepare_custom_resources(run, clients).await
            }
            Row::Informer => self.prepare_informer_pods(run, clients).await,
            _ => self.prepare_running_pods(run, clients, PODS).await,
        }
    }

    async fn prepare_pods(&self, run: &Run, clients: &[Client], count: u64) -> Result<()> {
        if find(clients, &self.pod(count - 1)).await?.is_some() {
            return Ok(());
        }

        run.populate("Pods", clients, count, async |client, n| {
            let namespace = self.namespace_of(n, PODS);
            client.create_if_absent(&pods(namespace), &self.new_pod(namespace, n, 2)).await
        })
        .await
    }

    async fn prepare_running_pods(&self, run: &Run, clients: &[Client], count: u64) -> Result<()> {
        self.prepare_pods(run, clients, count).await?;
        if find(clients, &self.pod(count - 1))
            .await?
            .is_some_and(|pod| pod["status"]["phase"] == "Running")
        {
            return Ok(());
        }

        let start = async |client: &mut Client, n| patch_pod_status(client, &self.pod(n), 2, n).await.map(drop);
        run.populate("statuses", clients, count, start).await
    }

    /// These Pods have a third container in place of a status, which saves a write for each.
    async fn prepare_informer_pods(&self, run: &Run, clients: &[Client]) -> Result<()> {
        let collection = self.informer_pods();
        if find(clients, &format!("{collection}/pod-{}", INFORMER_PODS - 1))
            .await?
            .is_some()
        {
            return Ok(());
        }

        create_namespace(&mut clients[0].clone(), &self.informer).await?;
        let create = async |client: &mut Client, n| {
            client.create_if_absent(&collection, &self.new_pod(&self.informer, n, 3)).await
        };
        run.populate("Pods", clients, INFORMER_PODS, create).await
    }

    async fn prepare_custom_resources(&self, run: &Run, clients: &[Client]) -> Result<()> {
        self.define_custom_resources(&mut clients[0].clone()).await?;
        if find(clients, &format!("{}/pool-{}", self.custom_resources("v1"), CUSTOM_RESOURCES - 1))
            .await?
            .is_some()
        {
            return Ok(());
        }

        let apply = async |client: &mut Client, n| self.apply_custom(client, n, FIRST_TAG).await.map(drop);
        run.populate("custom resources", clients, CUSTOM_RESOURCES, apply).await
    }

    /// Creates the CRD and waits until both versions are served.
    async fn define_custom_resources(&self, client: &mut Client) -> Result<()> {
        let definitions = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
        client
            .create_if_absent(definitions, &workloads::custom_resource_definition())
            .await?;

        let deadline = Instant::now() + ESTABLISH_TIMEOUT;
        for version in ["v1", "v2"] {
            while let Err(error) = client.get(&format!("{}?limit=1", self.custom_resources(version))).await {
                ensure!(Instant::now() < deadline, "the CRD is not served: {error}");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
        Ok(())
    }

    pub async fn create_pod(&self, client: &mut Client, n: u64) -> Result<u64> {
        let namespace = self.namespace_of(n, PODS);
        post(client, &pods(namespace), &self.new_pod(namespace, n, 2)).await
    }

    pub async fn apply_deployment(&self, client: &mut Client, n: u64, tag: &str) -> Result<u64> {
        let name = format!("deployment-{n}");
        let path = format!("/apis/apps/v1/namespaces/{}/deployments/{name}", self.namespace);
        apply(client, &path, &spec(2, tag).deployment(&name)).await
    }

    pub async fn apply_custom(&self, client: &mut Client, n: u64, tag: &str) -> Result<u64> {
        let name = format!("pool-{n}");
        let namespace = self.namespace_of(n, CUSTOM_RESOURCES);
        let path = format!("/apis/{CUSTOM_GROUP}/v1/namespaces/{namespace}/pools/{name}");
        apply(client, &path, &workloads::custom_resource(&name, &format!("{tag}.test"))).await
    }

    /// Nodes are named after the namespace, so that a node has the Pods of one namespace only.
    fn new_pod(&self, namespace: &str, n: u64, containers: usize) -> Value {
        let app = format!("app-{}", n % APPS);
        let node = format!("{namespace}-{}", n % NODES);
        let mut pod = spec(containers, FIRST_TAG).pod(&format!("pod-{n}"), &app, &node);
        if self.is_production {
            workloads::make_replica(&mut pod, n % TEMPLATES);
        }
        pod
    }

    /// Returns the TokenRequest of each node. A kubelet may ask only for a token that is bound to one of its Pods.
    pub async fn token_requests(&self, client: &mut Client) -> Result<Vec<Value>> {
        let request = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": {}});
        let mut requests = vec![request; NODES as usize];
        if !self.is_production {
            return Ok(requests);
        }

        for (n, request) in (0..).zip(&mut requests) {
            let pod = find(std::slice::from_ref(client), &self.pod(n))
                .await?
                .context("a Pod is missing")?;
            let name = &pod["metadata"]["name"];
            let uid = &pod["metadata"]["uid"];
            request["spec"]["boundObjectRef"] = json!({"apiVersion": "v1", "kind": "Pod", "name": name, "uid": uid});
        }
        Ok(requests)
    }

    /// Returns an Event about the n-th Pod.
    pub fn event(&self, n: u64, tag: &str) -> Value {
        let pod = format!("pod-{n}");
        let now = workloads::now().to_rfc3339();
        json!({
            "apiVersion": "v1", "kind": "Event", "metadata": {"name": format!("{pod}.{tag}")},
            "involvedObject": {"apiVersion": "v1", "kind": "Pod", "namespace": self.namespace, "name": pod},
            "type": "Normal", "reason": "Pulled", "message": "The image is already present on this machine",
            "source": {"component": "kubelet", "host": self.node(n % NODES)},
            "firstTimestamp": now, "lastTimestamp": now, "count": 1,
        })
    }

    pub fn node(&self, node: u64) -> String {
        format!("{}-{node}", self.namespace)
    }

    /// Returns the path of a resource of the core group.
    pub fn core(&self, resource: &str) -> String {
        format!("/api/v1/namespaces/{}/{resource}", self.namespace)
    }

    pub fn pod(&self, n: u64) -> String {
        format!("{}/pod-{n}", pods(self.namespace_of(n, PODS)))
    }

    pub fn pods_of_app(&self, app: u64) -> String {
        self.core(&format!("pods?labelSelector=app%3Dapp-{app}"))
    }

    pub fn pods_of_node(&self, node: u64) -> String {
        format!("/api/v1/pods?fieldSelector=spec.nodeName%3D{}", self.node(node))
    }

    pub fn informer_pods(&self) -> String {
        pods(&self.informer)
    }

    pub fn custom_resources(&self, version: &str) -> String {
        format!("/apis/{CUSTOM_GROUP}/{version}/namespaces/{}/pools", self.namespace)
    }

    fn namespace_of(&self, n: u64, listed: u64) -> &str {
        if n < listed { &self.namespace } else { &self.overflow }
    }
}

fn pods(namespace: &str) -> String {
    format!("/api/v1/namespaces/{namespace}/pods")
}

fn spec(containers: usize, image_tag: &str) -> PodSpec<'_> {
    PodSpec {
        containers,
        image_tag,
        config_map: "settings",
        secret: "keys",
    }
}

async fn find(clients: &[Client], path: &str) -> Result<Option<Value>> {
    let response = clients[0].clone().expect(Method::GET, path, Bytes::new(), &[200, 404]).await?;
    Ok((response["kind"] != "Status").then_some(response))
}

pub async fn post(client: &mut Client, path: &str, object: &Value) -> Result<u64> {
    Ok(client
        .fetch(Method::POST, path, "application/json", object.to_string().into())
        .await?
        .len() as u64)
}

async fn apply(client: &mut Client, path: &str, object: &Value) -> Result<u64> {
    let path = format!("{path}?fieldManager=gitops");
    let body = object.to_string();
    Ok(client
        .fetch(Method::PATCH, &path, "application/apply-patch+yaml", body.into())
        .await?
        .len() as u64)
}
