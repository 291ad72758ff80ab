//! The `traffic` scenario: one of the requests that kubelets, controllers and kubectl send.
//!
//! Rows share the objects in the run's namespace. Before it is measured, a row creates those that it needs and that an
//! earlier row has not left.

mod fixtures;
mod helm;
mod senders;
mod watchers;

use std::collections::VecDeque;
use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use futures_util::future::try_join_all;
use http::Method;
use memchr::memmem;
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::client::Client;
use super::counters::Counters;
use super::kubeconfig::Target;
use super::lease::Lease;
use super::meter::Meter;
use super::protobuf::{self, MEDIA_TYPE};
use super::row::Row;
use super::run::{Requests, Run, drive};
use super::workloads::{self, FIRST_IMAGE, patch_pod_status};
use fixtures::{APPS, CUSTOM_RESOURCES, DEPLOYMENTS, FIRST_TAG, Fixtures, INFORMER_PODS, NODES, PODS};
use senders::Senders;

pub async fn run(run: &Arc<Run>, target: &Target, clients: &[Client], meter: &mut Meter) -> Result<Counters> {
    let row = run.args.row.context("traffic needs --row")?;
    let count = run.args.requests;
    ensure!(count > 0, "traffic needs --requests");
    let fixtures = Fixtures::new(&run.args);
    let administrator = &mut clients[0].clone();
    fixtures.prepare(run, clients, row).await?;

    let senders = Senders::new(&run.args, row, target, administrator).await?;
    let watchers = watchers::start(&senders, administrator, &fixtures, row, count).await?;
    let clients = try_join_all(clients.iter().map(|_| senders.controller())).await?;
    let mut nodes = Vec::new();
    if row.is_from_node() {
        for node in 0..NODES {
            nodes.extend(senders.node(&fixtures.node(node)).await?);
        }
    }

    let leases = match row {
        Row::RenewLease | Row::GetLease => create_leases(run, &senders, &clients[0]).await?,
        _ => VecDeque::new(),
    };

    let token_requests = if row == Row::RequestToken {
        fixtures.token_requests(administrator).await?
    } else {
        Vec::new()
    };
    let salt = rand::random();
    let leases = Mutex::new(leases);
    let traffic = Arc::new(Traffic { row, count, fixtures, salt, nodes, token_requests, leases });

    meter.restart()?;
    let counters = drive(run, &clients, run.args.concurrency, &traffic).await?;
    if counters.failed == 0 {
        watchers::finish(watchers).await?;
    }
    Ok(counters)
}

/// Creates a Lease for each worker. A node may renew only its own.
async fn create_leases(run: &Run, senders: &Senders, client: &Client) -> Result<VecDeque<(Lease, Option<Client>)>> {
    let mut leases = VecDeque::new();
    for n in 0..run.args.concurrency {
        let holder = format!("holder-{}-{n}", run.tag);
        let node = senders.node(&holder).await?;
        let namespace = if node.is_some() { "kube-node-lease" } else { &run.args.namespace };
        leases
            .push_back((Lease::create(&mut node.as_ref().unwrap_or(client).clone(), namespace, &holder).await?, node));
    }
    Ok(leases)
}

struct Traffic {
    row: Row,
    count: u64,
    fixtures: Fixtures,
    /// Makes this run's writes differ from those of earlier runs, so that each is a change.
    salt: u32,
    /// The connection of each node, if nodes send the requests.
    nodes: Vec<Client>,
    /// The body of each node's TokenRequest.
    token_requests: Vec<Value>,
    /// The Leases that no worker is using, with the connections of their nodes.
    leases: Mutex<VecDeque<(Lease, Option<Client>)>>,
}

impl Requests for Traffic {
    async fn send(&self, client: &mut Client, n: u64, _conflicts: &mut u64) -> Result<u64> {
        let fixtures = &self.fixtures;
        let node = (n % NODES) as usize;
        let mut own = self.nodes.get(node).cloned();
        let client = own.as_mut().unwrap_or(client);
        let change = self.salt.wrapping_add(n as u32);
        let tag = format!("{change:08x}");

        match self.row {
            Row::CreatePod => fixtures.create_pod(client, n).await,
            Row::PatchStatus | Row::PatchStatusWatched | Row::PatchStatusWatchedByNode => {
                patch_pod_status(client, &fixtures.pod(n % PODS), 2, change.into()).await
            }
            Row::UpdatePod => update_image(client, &fixtures.pod(n % PODS), &tag).await,
            // From the last one down, because the last one tells later rows whether all exist.
            Row::DeletePod => {
                let path = format!("{}?gracePeriodSeconds=0", fixtures.pod(self.count.max(PODS) - 1 - n));
                Ok(client.fetch(Method::DELETE, &path, "", Bytes::new()).await?.len() as u64)
            }
            Row::RenewLease | Row::GetLease => self.use_lease(client).await,
            Row::ApplyNewDeployment => fixtures.apply_deployment(client, n, FIRST_TAG).await,
            Row::ApplyChangedDeployment => fixtures.apply_deployment(client, n % DEPLOYMENTS, &tag).await,
            Row::ApplyUnchangedDeployment => fixtures.apply_deployment(client, n % DEPLOYMENTS, FIRST_TAG).await,
            Row::ApplyNewCustom => fixtures.apply_custom(client, n, FIRST_TAG).await,
            Row::ApplyChangedCustom => fixtures.apply_custom(client, n % CUSTOM_RESOURCES, &tag).await,
            Row::RequestToken => {
                fixtures::post(client, &fixtures.core("serviceaccounts/default/token"), &self.token_requests[node])
                    .await
            }
            Row::CreateService => {
                let service =
                    json!({"metadata": {"name": format!("service-{tag}")}, "spec": {"ports": [{"port": 443}]}});
                fixtures::post(client, &fixtures.core("services"), &service).await
            }
            Row::CreateEvent => post(client, &fixtures.core("events"), &fixtures.event(n % PODS, &tag)).await,
            Row::ReviewAccess => {
                let review = workloads::access_review(&fixtures.node(n % NODES));
                post(client, "/apis/authorization.k8s.io/v1/subjectaccessreviews", &review).await
            }
            Row::HelmUpgrade => fixtures.releases.upgrade(client, n).await,
            Row::HelmList => fixtures.releases.list(client).await,
            Row::GetPod => client.get(&fixtures.pod(n % PODS)).await,
            Row::List | Row::ListGzip | Row::ListJsonGzip | Row::ListTable | Row::ListMetadata => {
                client.get(&fixtures.core("pods")).await
            }
            Row::ListByLabel => client.get(&fixtures.pods_of_app(n % APPS)).await,
            Row::ListByNode => client.get(&fixtures.pods_of_node(n % NODES)).await,
            Row::ListCustom => client.get(&fixtures.custom_resources("v1")).await,
            Row::ListCustomConverted => client.get(&fixtures.custom_resources("v2")).await,
            Row::InformerByNode => watchers::sync(client, &fixtures.pods_of_node(n % NODES), PODS / NODES).await,
            Row::Informer => watchers::sync(client, &fixtures.informer_pods(), INFORMER_PODS).await,
        }
    }
}

impl Traffic {
    async fn use_lease(&self, client: &mut Client) -> Result<u64> {
        let (mut lease, mut node) = self.leases.lock().pop_front().context("each worker has a Lease")?;
        let client = node.as_mut().unwrap_or(client);
        let result = if self.row == Row::GetLease {
            client.get(&lease.path).await
        } else {
            lease.renew(client).await
        };
        self.leases.lock().push_back((lease, node));
        result
    }
}

/// Creates an object in protobuf.
async fn post(client: &mut Client, path: &str, object: &Value) -> Result<u64> {
    Ok(client
        .fetch(Method::POST, path, MEDIA_TYPE, protobuf::encode(object)?)
        .await?
        .len() as u64)
}

/// Reads a Pod and writes it back with another image tag. Tags have one length, so the protobuf stays valid.
async fn update_image(client: &mut Client, pod: &str, tag: &str) -> Result<u64> {
    let mut body = client.fetch(Method::GET, pod, "", Bytes::new()).await?.to_vec();
    let start = memmem::find(&body, FIRST_IMAGE.as_bytes()).context("a Pod has another image")? + FIRST_IMAGE.len();
    body.get_mut(start..start + tag.len())
        .context("a Pod has a short image tag")?
        .copy_from_slice(tag.as_bytes());
    Ok(client.fetch(Method::PUT, pod, MEDIA_TYPE, body.into()).await?.len() as u64)
}
