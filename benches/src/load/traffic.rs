//! The `traffic` scenario: one of the requests that kubelets, controllers and kubectl send.
//!
//! Rows share the objects in the run's namespace. Before it is measured, a row creates those that it needs and that an
//! earlier row has not left.

mod fixtures;
mod watchers;

use std::collections::VecDeque;
use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use http::Method;
use memchr::memmem;
use parking_lot::Mutex;
use serde_json::json;

use super::client::Client;
use super::counters::Counters;
use super::kubeconfig::Target;
use super::lease::Lease;
use super::meter::Meter;
use super::protobuf::MEDIA_TYPE;
use super::row::Row;
use super::run::{Requests, Run, drive};
use super::workloads::{FIRST_IMAGE, patch_pod_status};
use fixtures::{APPS, CUSTOM_RESOURCES, DEPLOYMENTS, FIRST_TAG, Fixtures, INFORMER_PODS, NODES, PODS};

pub async fn run(run: &Arc<Run>, target: &Target, clients: &[Client], meter: &mut Meter) -> Result<Counters> {
    let (row, count) = (run.args.row.context("traffic needs --row")?, run.args.requests);
    ensure!(count > 0, "traffic needs --requests");
    let fixtures = Fixtures::new(&run.args.namespace);
    fixtures.prepare(run, clients, row).await?;
    let watchers = watchers::start(target, &mut clients[0].clone(), &fixtures, row, count).await?;
    let clients: Vec<_> = clients.iter().cloned().map(|client| row.with_headers(client)).collect();
    let mut leases = VecDeque::new();
    if matches!(row, Row::RenewLease | Row::GetLease) {
        for n in 0..run.args.concurrency {
            let holder = format!("holder-{}-{n}", run.tag);
            leases.push_back(Lease::create(&mut clients[0].clone(), &run.args.namespace, &holder).await?);
        }
    }
    let traffic = Arc::new(Traffic { row, count, fixtures, salt: rand::random(), leases: Mutex::new(leases) });

    meter.restart()?;
    let counters = drive(run, &clients, run.args.concurrency, &traffic).await?;
    if counters.failed == 0 {
        watchers::finish(watchers).await?;
    }
    Ok(counters)
}

struct Traffic {
    row: Row,
    count: u64,
    fixtures: Fixtures,
    /// Makes this run's writes differ from those of earlier runs, so that each is a change.
    salt: u32,
    /// The Leases that no worker is using.
    leases: Mutex<VecDeque<Lease>>,
}

impl Requests for Traffic {
    async fn send(&self, client: &mut Client, n: u64, _conflicts: &mut u64) -> Result<u64> {
        let fixtures = &self.fixtures;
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
                let request = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": {}});
                fixtures::post(client, &fixtures.core("serviceaccounts/default/token"), &request).await
            }
            Row::CreateService => {
                let service =
                    json!({"metadata": {"name": format!("service-{tag}")}, "spec": {"ports": [{"port": 443}]}});
                fixtures::post(client, &fixtures.core("services"), &service).await
            }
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
        let mut lease = self.leases.lock().pop_front().context("each worker has a Lease")?;
        let result = if self.row == Row::GetLease { client.get(&lease.path).await } else { lease.renew(client).await };
        self.leases.lock().push_back(lease);
        result
    }
}

/// Reads a Pod and writes it back with another image tag. Tags have one length, so the protobuf stays valid.
async fn update_image(client: &mut Client, pod: &str, tag: &str) -> Result<u64> {
    let mut body = client.fetch(Method::GET, pod, "", Bytes::new()).await?.to_vec();
    let start = memmem::find(&body, FIRST_IMAGE.as_bytes()).context("a Pod has another image")? + FIRST_IMAGE.len();
    body.get_mut(start..start + tag.len()).context("a Pod has a short image tag")?.copy_from_slice(tag.as_bytes());
    Ok(client.fetch(Method::PUT, pod, MEDIA_TYPE, body.into()).await?.len() as u64)
}
