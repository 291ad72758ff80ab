//! The objects of a simulated cluster. Pods are numbered and go to the nodes in turns, and a hundred nodes share a
//! namespace, which gives it the official limit of 3,000 Pods.

use anyhow::Result;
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
        let (nodes, prefix) = (u64::from(run.args.nodes), format!("{}-{}", run.args.namespace, run.tag));
        let spec = PodSpec {
            containers: CONTAINERS,
            image_tag: "1.0.0",
            config_map: "settings-<config>",
            secret: "keys-<secret>",
        };
        let template = protobuf::encode(&spec.pod("pod-<number>", "load", &format!("{prefix}-<nodeid>")))?;
        Ok(Cluster { nodes, pods: nodes * u64::from(run.args.pods_per_node), prefix, template })
    }

    /// Creates the namespaces, their Pods and what those mount. Returns the size of a Pod in JSON.
    pub async fn populate(&self, run: &Run, clients: &[Client]) -> Result<u64> {
        run.populate("namespaces", clients, self.nodes.div_ceil(NODES_PER_NAMESPACE), async |client, n| {
            let namespace = self.namespace(n * NODES_PER_NAMESPACE);
            create_namespace(client, &namespace).await?;
            for (resource, name) in mounted() {
                let object = json!({"metadata": {"name": name}, "data": {"file": "a3Vv".repeat(256)}});
                client.create_if_absent(&format!("/api/v1/namespaces/{namespace}/{resource}"), &object).await?;
            }
            Ok(())
        })
        .await?;
        let writers: Vec<_> = clients.iter().map(|client| client.clone().with_header("accept", MEDIA_TYPE)).collect();
        run.populate("Pods", &writers, self.pods, async |client, pod| {
            client.fetch(Method::POST, &self.pods_beside(pod), MEDIA_TYPE, self.manifest(pod)).await.map(drop)
        })
        .await?;
        clients[0].clone().get(&self.pod(0)).await
    }

    /// Returns the 18 collections that a node's kubelet watches, its Pods first.
    pub fn watches(&self, node: u64) -> Vec<String> {
        let (name, namespace) = (self.node_name(node), self.namespace(node));
        let mut watches = vec![
            format!("/api/v1/pods?fieldSelector=spec.nodeName%3D{name}"),
            format!("/api/v1/nodes?fieldSelector=metadata.name%3D{name}"),
            "/api/v1/services?fieldSelector=spec.clusterIP%21%3DNone".to_owned(),
            "/apis/storage.k8s.io/v1/csidrivers".to_owned(),
            "/apis/node.k8s.io/v1/runtimeclasses".to_owned(),
        ];
        watches.extend(mounted().map(|(resource, name)| {
            format!("/api/v1/namespaces/{namespace}/{resource}?fieldSelector=metadata.name%3D{name}")
        }));
        watches
    }

    /// Returns a Pod in protobuf.
    pub fn manifest(&self, pod: u64) -> Bytes {
        let (node, turn) = (pod % self.nodes, pod / self.nodes);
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

    fn namespace(&self, node: u64) -> String {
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
