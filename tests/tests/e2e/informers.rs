//! The building blocks of controllers: protobuf informers that survive compaction, and leader election with a Lease.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use k8s_openapi::jiff::Timestamp;
use kube::api::{Api, DeleteParams, ObjectMeta, Patch, PatchParams, PostParams};
use kube::{Client, ResourceExt};
use kuorum_tests::cluster::Cluster;
use kuorum_tests::dev::{self, Dev};
use kuorum_tests::informer::Informer;
use kuorum_tests::{lock_machine, wait};
use serde_json::json;

/// The timeout for operations that normally take milliseconds.
const TIMEOUT: Duration = Duration::from_secs(60);

fn config_map(name: &str) -> ConfigMap {
    let metadata = ObjectMeta { name: Some(name.to_owned()), ..Default::default() };
    ConfigMap {
        metadata,
        data: Some([("a".to_owned(), "1".to_owned())].into()),
        ..Default::default()
    }
}

/// Creates, patches and deletes ConfigMaps for an informer to follow.
async fn write(api: &Api<ConfigMap>, round: usize) -> Result<()> {
    for i in 0..20 {
        let name = format!("cm-{round}-{i}");
        api.create(&PostParams::default(), &config_map(&name)).await?;
        let patch = Patch::Merge(json!({"data": {"a": round.to_string()}}));
        match i % 3 {
            0 => drop(api.delete(&name, &DeleteParams::default()).await?),
            1 => drop(api.patch(&name, &PatchParams::default(), &patch).await?),
            _ => {}
        }
    }

    // Marks the end of the round.
    api.create(&PostParams::default(), &config_map(&format!("end-{round}"))).await?;
    Ok(())
}

/// Checks that the informer's cache matches the server.
async fn check_in_sync(informer: &Informer, api: &Api<ConfigMap>) -> Result<()> {
    let listed = api.list(&Default::default()).await?;
    let listed: std::collections::BTreeMap<_, _> = listed
        .items
        .into_iter()
        .map(|cm| (cm.name_any(), cm.data.unwrap_or_default()))
        .collect();
    ensure!(listed == informer.objects, "the server has {listed:?}, the informer {:?}", informer.objects);
    Ok(())
}

#[test]
fn protobuf_informer_relists_after_compaction() -> Result<()> {
    let _machine = lock_machine();
    let cluster = Cluster::start(1, 1)?;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()?;

    let client = runtime.block_on(dev::client(&cluster.kubeconfig()))?;
    let api: Api<ConfigMap> = Api::default_namespaced(client.clone());
    let mut informer = runtime.block_on(async {
        write(&api, 0).await?;
        let mut informer = Informer::start(client, "default").await?;
        check_in_sync(&informer, &api).await?;

        let followed = informer.watch_until(|cache| cache.objects.contains_key("end-1"));
        let (written, followed) =
            tokio::time::timeout(TIMEOUT, async { tokio::join!(write(&api, 1), followed) }).await?;
        written.and(followed)?;
        check_in_sync(&informer, &api).await?;
        ensure!(informer.lists == 1, "expected no relist, but the informer listed {} times", informer.lists);
        anyhow::Ok(informer)
    })?;

    // While the informer is disconnected, compact the events that it missed and restart the front-end to clear its
    // watch cache.
    runtime.block_on(write(&api, 2))?;

    let revision = cluster.ctl(&["status"])?[0]["Status"]["revision"]
        .as_u64()
        .context("revision")?;
    cluster.ctl(&["compact", &revision.to_string()])?;
    cluster.crash("apiserver-1")?.start()?;
    wait::until("the load balancer to use the new front-end", || {
        Ok(runtime.block_on(api.get_opt("end-2")).ok().flatten())
    })?;
    runtime.block_on(async {
        tokio::time::timeout(TIMEOUT, informer.watch_until(|cache| cache.objects.contains_key("end-2"))).await??;
        check_in_sync(&informer, &api).await
    })?;
    ensure!(informer.lists == 2, "expected one relist, but the informer listed {} times", informer.lists);
    cluster.check_logs()
}

/// A candidate in client-go-style leader election. The candidate that renews the Lease leads, and another takes over
/// once the Lease has been unchanged for its duration. Time is counted in rounds, so a busy machine cannot make a
/// leader miss its renewal.
struct Candidate {
    id: &'static str,
    leases: Api<Lease>,
    /// The last observed record and the round in which it was first observed.
    observed: Option<(LeaseSpec, i32)>,
}

const LEASE: &str = "elected";
/// The duration of the Lease, in rounds.
const LEASE_ROUNDS: i32 = 5;

impl Candidate {
    fn new(id: &'static str, client: Client) -> Self {
        Candidate { id, leases: Api::default_namespaced(client), observed: None }
    }

    /// Tries to acquire or renew the Lease.
    async fn try_acquire_or_renew(&mut self, round: i32) -> Result<bool> {
        let now = MicroTime(Timestamp::now());
        let mut lease = match self.leases.get_opt(LEASE).await? {
            Some(lease) => lease,
            None => Lease {
                metadata: ObjectMeta { name: Some(LEASE.to_owned()), ..Default::default() },
                spec: None,
            },
        };
        let spec = lease.spec.clone().unwrap_or_default();
        if self.observed.as_ref().is_none_or(|(observed, _)| *observed != spec) {
            self.observed = Some((spec.clone(), round));
        }

        let holder = spec.holder_identity.as_deref().unwrap_or_default();
        let fresh = self.observed.as_ref().is_some_and(|(_, since)| round - since < LEASE_ROUNDS);
        if !holder.is_empty() && holder != self.id && fresh {
            return Ok(false);
        }

        let changes = holder != self.id;
        lease.spec = Some(LeaseSpec {
            holder_identity: Some(self.id.to_owned()),
            lease_duration_seconds: Some(LEASE_ROUNDS),
            acquire_time: if changes { Some(now.clone()) } else { spec.acquire_time },
            lease_transitions: Some(spec.lease_transitions.unwrap_or(0) + i32::from(changes && !holder.is_empty())),
            renew_time: Some(now),
            ..Default::default()
        });

        let written = match &lease.metadata.resource_version {
            Some(_) => self.leases.replace(LEASE, &PostParams::default(), &lease).await,
            None => self.leases.create(&PostParams::default(), &lease).await,
        };
        match written {
            Ok(_) => Ok(true),
            Err(kube::Error::Api(status)) if status.is_conflict() || status.is_already_exists() => Ok(false),
            Err(error) => Err(error.into()),
        }
    }
}

#[test]
fn lease_elects_a_single_leader() -> Result<()> {
    let _machine = lock_machine();
    let mut server = Dev::start::<&str>(&[])?;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()?;

    runtime.block_on(async {
        let client = dev::client(&server.kubeconfig()).await?;
        let mut running = Vec::from(["a", "b", "c"].map(|id| Candidate::new(id, client.clone())));
        let mut rounds = 0..;

        // Stop each leader in turn until no candidate is left.
        for transitions in 0..3 {
            let mut elected = None;
            // Run long enough for the previous leader's Lease to expire, and for the new leader's too if its renewals
            // were ignored.
            for round in rounds.by_ref().take(3 * LEASE_ROUNDS as usize) {
                let attempts = try_join_all(running.iter_mut().map(|candidate| candidate.try_acquire_or_renew(round)));
                let leads = tokio::time::timeout(TIMEOUT, attempts).await??;
                let leaders: Vec<usize> = (0..leads.len()).filter(|&index| leads[index]).collect();
                elected = elected.or(leaders.first().copied());
                ensure!(leaders == elected.as_slice(), "round {round}: {leaders:?} lead, {elected:?} was elected");
            }

            let leader = running.remove(elected.context("nobody was elected")?);
            let spec = leader.leases.get(LEASE).await?.spec.unwrap_or_default();
            ensure!(spec.holder_identity.as_deref() == Some(leader.id), "{} leads, and {spec:?}", leader.id);
            ensure!(spec.lease_transitions == Some(transitions), "{spec:?}");
        }
        anyhow::Ok(())
    })?;
    server.check_alive()
}
