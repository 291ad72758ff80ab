//! The objects of a simulated cluster. Pods are numbered and go to the nodes in turns, and a hundred nodes share a
//! namespace, which gives it the official limit of 3,000 Pods.

use anyhow::{Context as _, Result};
use bytes::Bytes;
use http::Method;
use memchr::memmem;
use serde_json::json;

use crate::load::client::Client;
use crate::load::protobuf::{self, MEDIA_TYPE};
use crate::load::run::{Run, create_namespace};
use crate::load::workloads::PodSpec;

const NODES_PER_NAMESPACE: u64 = 100;
/// The Pods of each node mount this many ConfigMaps and Secrets, which its kubelet watches by name.
const CONFIG_MAPS: u64 = 7;
const SECRETS: u64 = 6;
/// Every node receives every Service.
const SERVICES: u64 = 50;
const ALL_SERVICES: &str = "/api/v1/services?fieldSelector=spec.clusterIP%21%3DNone";
pub const ALL_PODS: &str = "/api/v1/pods";
pub const CONTAINERS: usize = 4;

pub struct Cluster {
    pub nodes: u64,
    /// The number of Pods at the start.
    pub pods: u64,
    /// Begins the names of nodes and namespaces.
    prefix: String,
    /// A Pod in protobuf, with placeholders as long as the numbers that replace them.
    template: Bytes,
}

impl Cluster {
    pub fn new(run: &Run) -> Result<Self> {
        let nodes = u64::from(run.args.nodes);
        let prefix = format!("{}-{}", run.args.namespace, run.tag);
        let spec = PodSpec {
            containers: CONTAINERS,
            image_tag: "1.0.0",
            config_map: "settings-<config>",
            secret: "keys-<secret>",
        };
        let mut pod = spec.pod("pod-<number>", "load", &format!("{prefix}-<nodeid>"));

        // A kubelet gets only the tokens that its Pods ask for.
        let token = json!({"name": "token", "projected": {"sources": [{"serviceAccountToken": {"path": "token"}}]}});
        pod["spec"]["volumes"]
            .as_array_mut()
            .context("a Pod without volumes")?
            .push(token);
        pod["spec"]["serviceAccountName"] = "default".into();

        let template = protobuf::encode(&pod)?;
        Ok(Cluster {
            nodes,
            pods: nodes * u64::from(run.args.pods_per_node),
            prefix,
            template,
        })
    }

    /// Creates the namespaces, the Services, the Pods and what those mount. Returns the resourceVersion after that.
    pub async fn populate(&self, run: &Run, clients: &[Client]) -> Result<u64> {
        run.populate("namespaces", clients, self.nodes.div_ceil(NODES_PER_NAMESPACE), async |client, n| {
            let namespace = self.namespace(n * NODES_PER_NAMESPACE);
            create_namespace(client, &namespace).await?;
            for (resource, name) in mounted() {
                let object = json!({"metadata": {"name": name}, "data": {"file": "a3Vv".repeat(256)}});
                client
                    .create_if_absent(&format!("/api/v1/namespaces/{namespace}/{resource}"), &object)
                    .await?;
            }
            Ok(())
        })
        .await?;

        run.populate("Services", clients, SERVICES, async |client, n| {
            let spec = json!({"selector": {"app": format!("app-{n}")}, "ports": [{"port": 443}]});
            let service = json!({"metadata": {"name": format!("service-{n}")}, "spec": spec});
            client.create_if_absent(&self.services(), &service).await
        })
        .await?;

        let writers: Vec<_> = clients
            .iter()
            .map(|client| client.clone().with_header("accept", MEDIA_TYPE))
            .collect();
        run.populate("Pods", &writers, self.pods, async |client, pod| {
            client
                .fetch(Method::POST, &self.pods_beside(pod), MEDIA_TYPE, self.manifest(pod))
                .await
                .map(drop)
        })
        .await?;

        let list = clients[0]
            .clone()
            .expect(Method::GET, &format!("{ALL_PODS}?limit=1"), Bytes::new(), &[200])
            .await?;
        Ok(list["metadata"]["resourceVersion"]
            .as_str()
            .context("a list without resourceVersion")?
            .parse()?)
    }

    pub fn pods_of(&self, node: u64) -> String {
        format!("{ALL_PODS}?fieldSelector=spec.nodeName%3D{}", self.node_name(node))
    }

    /// Returns a collection for each object that the Pods of a node mount.
    pub fn mounts(&self, node: u64) -> impl Iterator<Item = String> {
        let namespace = self.namespace(node);
        mounted().map(move |(resource, name)| {
            format!("/api/v1/namespaces/{namespace}/{resource}?fieldSelector=metadata.name%3D{name}")
        })
    }

    /// Returns the collections that a kubelet watches beside its Pods and their mounts.
    pub fn kubelet_watches(&self, node: u64) -> [String; 4] {
        [
            self.only_node(node),
            ALL_SERVICES.to_owned(),
            "/apis/storage.k8s.io/v1/csidrivers".to_owned(),
            "/apis/node.k8s.io/v1/runtimeclasses".to_owned(),
        ]
    }

    pub fn proxy_watches(&self, node: u64) -> [String; 4] {
        [
            self.only_node(node),
            format!("{ALL_SERVICES}&labelSelector=%21service.kubernetes.io%2Fservice-proxy-name"),
            "/apis/discovery.k8s.io/v1/endpointslices?labelSelector=%21service.kubernetes.io%2Fheadless".to_owned(),
            "/apis/networking.k8s.io/v1/servicecidrs".to_owned(),
        ]
    }

    fn only_node(&self, node: u64) -> String {
        format!("/api/v1/nodes?fieldSelector=metadata.name%3D{}", self.node_name(node))
    }

    pub fn service(&self, n: u64) -> String {
        format!("{}/service-{}", self.services(), n % SERVICES)
    }

    fn services(&self) -> String {
        format!("/api/v1/namespaces/{}/services", self.namespace(0))
    }

    /// Returns the path of the TokenRequests for the Pods of a node.
    pub fn token(&self, node: u64) -> String {
        format!("/api/v1/namespaces/{}/serviceaccounts/default/token", self.namespace(node))
    }

    /// Returns a name that no other run uses.
    pub fn name(&self, suffix: &str) -> String {
        format!("{}-{suffix}", self.prefix)
    }

    /// Returns a Pod in protobuf.
    pub fn manifest(&self, pod: u64) -> Bytes {
        let node = pod % self.nodes;
        let turn = pod / self.nodes;
        let mut body = self.template.to_vec();
        let numbers =
            [("<number>", pod), ("<nodeid>", node), ("<config>", turn % CONFIG_MAPS), ("<secret>", turn % SECRETS)];
        for (placeholder, number) in numbers {
            for start in memmem::find_iter(&self.template, placeholder) {
                body[start..][..placeholder.len()].copy_from_slice(format!("{:08}", number % 100_000_000).as_bytes());
            }
        }
        body.into()
    }

    pub fn node_name(&self, node: u64) -> String {
        format!("{}-{node:08}", self.prefix)
    }

    pub fn pod(&self, pod: u64) -> String {
        format!("{}/{}", self.pods_beside(pod), pod_name(pod))
    }

    /// Returns the path of the Pods in the namespace of `pod`.
    pub fn pods_beside(&self, pod: u64) -> String {
        format!("/api/v1/namespaces/{}/pods", self.namespace(pod % self.nodes))
    }

    pub fn namespace(&self, node: u64) -> String {
        format!("{}-{}", self.prefix, node / NODES_PER_NAMESPACE)
    }
}

pub fn pod_name(pod: u64) -> String {
    format!("pod-{pod:08}")
}

/// The resource and name of each object that the Pods of a namespace mount.
fn mounted() -> impl Iterator<Item = (&'static str, String)> {
    let config_maps = (0..CONFIG_MAPS).map(|n| ("configmaps", format!("settings-{n:08}")));
    config_maps.chain((0..SECRETS).map(|n| ("secrets", format!("keys-{n:08}"))))
}
