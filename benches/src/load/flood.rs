//! The flood of the `fairness` scenario: expensive requests in a closed loop.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use anyhow::{Result, ensure};
use bytes::Bytes;
use futures_util::future::try_join_all;
use http::Method;
use serde_json::json;

use super::args::{Args, FloodKind};
use super::client::Client;
use super::kubeconfig::Target;
use super::run::{Run, seed_name};

const TABLE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json";
/// The length of the list over which the CEL rules iterate twice. Twelve such rules use most of a request's budget.
const CEL_ITEMS: u32 = 300;

/// Returns the users that send the flood. If the list is empty, the kubeconfig's own user sends it.
pub fn users(args: &Args) -> Vec<String> {
    (0..args.flood_users)
        .map(|number| format!("kuorum-load-flood-{number}"))
        .collect()
}

/// Creates the CRD that a flood of `cel` needs.
pub async fn prepare(args: &Args, client: &mut Client) -> Result<()> {
    if args.flood != FloodKind::Cel {
        return Ok(());
    }

    let rules: Vec<_> = (1..=12)
        .map(|n| json!({"rule": format!("self.all(a, self.all(b, a + b != -{n}))")}))
        .collect();
    let spec = json!({
        "type": "array", "maxItems": CEL_ITEMS, "items": {"type": "integer"}, "x-kubernetes-validations": rules,
    });
    let schema = json!({"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}});
    let crd = json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "sums.load.kuorum.test"},
        "spec": {
            "group": "load.kuorum.test", "scope": "Namespaced", "names": {"plural": "sums", "kind": "Sum"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}],
        },
    });

    let path = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
    client
        .expect(Method::POST, path, Bytes::from(crd.to_string()), &[201, 409])
        .await
        .map(drop)
}

#[derive(Default)]
pub struct Flood {
    pub stop: AtomicBool,
    pub served: AtomicU64,
    pub rejected: AtomicU64,
}

impl Flood {
    /// Sends requests until `stop` is set. The flood has its own runtime and connections, so that it adds no
    /// client-side latency to the victim.
    pub fn send(&self, run: &Run, target: &Target) -> Result<()> {
        let args = &run.args;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(async {
            let mut clients = Vec::new();
            for _ in 0..args.connections.min(args.concurrency) {
                clients.push(with_headers(Client::connect(target).await?, args.flood));
            }

            let mut users = users(args).into_iter().cycle();
            let mut flows = Vec::new();
            for client in clients.iter().cycle().take(args.concurrency as usize) {
                let client = users
                    .next()
                    .map_or_else(|| Ok(client.clone()), |user| client.clone().as_user(&user))?;
                flows.push(self.flow(run, client, flows.len() as u64));
            }
            try_join_all(flows).await.map(drop)
        })
    }

    /// Keeps one request in flight. A 429 does not slow it down.
    async fn flow(&self, run: &Run, mut client: Client, flow: u64) -> Result<()> {
        while !self.stop.load(Ordering::Relaxed) {
            let FloodRequest { method, path, content_type, body } = request(run, flow);
            let (status, _) = client.exchange(method.clone(), &path, content_type, body).await?;
            ensure!(status.is_success() || status.as_u16() == 429, "{method} of the flood: {status}");
            let counter = if status.is_success() { &self.served } else { &self.rejected };
            counter.fetch_add(1, Ordering::Relaxed);
        }
        Ok(())
    }
}

fn with_headers(client: Client, kind: FloodKind) -> Client {
    match kind {
        FloodKind::Tables => client.with_header("accept", TABLE),
        FloodKind::Protobuf => client.with_header("accept", "application/vnd.kubernetes.protobuf"),
        FloodKind::Yaml => client.with_header("accept", "application/yaml"),
        FloodKind::Gzip => client.with_header("accept-encoding", "gzip"),
        _ => client,
    }
}

struct FloodRequest {
    method: Method,
    path: String,
    content_type: &'static str,
    body: Bytes,
}

fn request(run: &Run, flow: u64) -> FloodRequest {
    let collection = &run.objects.collection;
    // Only the last term excludes an object, so all terms are evaluated and the response is small.
    let selected = |query: &str| {
        let terms: String = (0..2500).map(|number| format!("metadata.name!={number},")).collect();
        format!("{collection}?{query}fieldSelector={terms}metadata.namespace!={}", run.args.namespace)
    };

    let bodiless = |method, path| FloodRequest { method, path, content_type: "", body: Bytes::new() };
    match run.args.flood {
        FloodKind::Tables | FloodKind::Lists | FloodKind::Protobuf | FloodKind::Yaml | FloodKind::Gzip => {
            bodiless(Method::GET, collection.clone())
        }
        FloodKind::Selectors => bodiless(Method::GET, selected("")),
        FloodKind::Watches => bodiless(Method::GET, selected("watch=1&timeoutSeconds=1&")),
        FloodKind::DeleteCollection => bodiless(Method::DELETE, format!("{collection}?dryRun=All")),
        FloodKind::Patches => {
            // The first object is the victim's.
            let name = seed_name(1 + flow % run.args.objects.saturating_sub(1).max(1));
            FloodRequest {
                method: Method::PATCH,
                path: run.objects.path(&name),
                content_type: MERGE_PATCH,
                body: annotation_patch(),
            }
        }
        FloodKind::Cel => {
            let path = format!("/apis/load.kuorum.test/v1/namespaces/{}/sums?dryRun=All", run.args.namespace);
            let spec: Vec<_> = (0..CEL_ITEMS).collect();
            let sum =
                json!({"apiVersion": "load.kuorum.test/v1", "kind": "Sum", "metadata": {"name": "a"}, "spec": spec});
            FloodRequest {
                method: Method::POST,
                path,
                content_type: "application/json",
                body: Bytes::from(sum.to_string()),
            }
        }
    }
}

pub const MERGE_PATCH: &str = "application/merge-patch+json";

/// A merge patch that changes its object every time.
pub fn annotation_patch() -> Bytes {
    Bytes::from(json!({"metadata": {"annotations": {"n": rand::random::<u64>().to_string()}}}).to_string())
}
