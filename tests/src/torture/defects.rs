//! The suite's self-test: deliberate defects, each paired with the check that must detect it.
//!
//! The binary is unmodified. Defects are injected around it: by a proxy that tampers with the store protocol, by
//! rolling back a disk, or by restoring the wrong snapshot.

mod faulty_proxy;

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use http::Method;
use serde_json::json;
use tokio::runtime::Runtime;

use super::api::Api;
use super::cluster::{Cluster, ClusterSize};
use super::disasters::IdleCluster;
use super::inject::RECOVERY_TIMEOUT;
use super::kinds::NAMESPACE;
use super::load::{Load, LoadSize, Workload};
use super::recorder::{Counter, Recorder};
use super::{disks, membership, progress};
use crate::hung_disk::SyncFault;
use faulty_proxy::{FaultyProxy, Tampering};

/// A deliberate defect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Defect {
    /// A proxy tampers with the traffic between front-ends and a member.
    Proxy(Tampering),
    /// Writes are acknowledged before they are synced, and then the power fails.
    Unsynced,
    /// A member grants its vote before persisting it.
    ForgottenVote,
    /// A snapshot lacks the most recent write.
    ShortSnapshot,
    /// A restored cluster reuses revisions that clients have already seen.
    ReusedRevision,
    /// One member's data differs from that of the others.
    DivergedMember,
    /// A member keeps data that a reverted majority has lost, and its log does not show that.
    UnnoticedDivergence,
}

/// Each defect's name, the defect, and a substring of the violation that it must cause. The first entry is the control,
/// which must cause no violation.
pub const ALL: [(&str, Defect, &str); 22] = [
    ("none", Defect::Proxy(Tampering::None), ""),
    ("stale-read", Defect::Proxy(Tampering::StaleRead), "no order of the requests"),
    ("lost-event", Defect::Proxy(Tampering::LostEvent), "missed revision"),
    ("stale-initial-events", Defect::Proxy(Tampering::StaleRead), "the initial events are of revision"),
    ("gap-after-initial-events", Defect::Proxy(Tampering::LostEvent), "the informer of configmaps missed revision"),
    ("hidden-guard", Defect::Proxy(Tampering::Hidden("/registry/core/limitranges/")), "has escaped its LimitRange"),
    ("hidden-pods", Defect::Proxy(Tampering::Hidden("/registry/core/pods/selected-a/")), "lacks"),
    ("lost-history", Defect::Proxy(Tampering::LostHistory), "missed revision"),
    ("told-too-early", Defect::Proxy(Tampering::FenceAhead), "an invariant of the cache is broken"),
    ("no-compare", Defect::Proxy(Tampering::NoCompare), "no order of the requests"),
    ("forgotten-write", Defect::Proxy(Tampering::DroppedWrite), ""),
    ("past-is-now", Defect::Proxy(Tampering::IgnoreRevision), "differences"),
    ("early-expiry", Defect::Proxy(Tampering::EarlyExpiry), "was gone after"),
    ("written-twice", Defect::Proxy(Tampering::DuplicateWrite), "no order of the requests"),
    ("silent-watch", Defect::Proxy(Tampering::SilentSession), "is open, and has lacked"),
    ("ready-without-writes", Defect::Proxy(Tampering::SwallowedWrites), "is ready, but has committed no write"),
    ("unsynced", Defect::Unsynced, ""),
    ("forgotten-vote", Defect::ForgottenVote, "has lost its vote"),
    ("short-snapshot", Defect::ShortSnapshot, "when it is restored"),
    ("reused-revision", Defect::ReusedRevision, "was already acknowledged"),
    ("other-contents", Defect::DivergedMember, "differ"),
    ("diverged-log", Defect::UnnoticedDivergence, "the members differ"),
];

const SIZE: LoadSize = LoadSize { workers: 16, watchers: 4 };
/// The workload duration. Some defects are detected within it, and the others by the final checks.
const LOAD: Duration = Duration::from_secs(6);
/// On a slow machine the workload runs for up to `LOAD_MAX` to reach this many operations, because some defects trigger
/// rarely.
const OPERATIONS_MIN: u64 = 2000;
const LOAD_MAX: Duration = Duration::from_secs(30);
const SHORT_LOAD: Duration = Duration::from_millis(1500);
/// Longer than the bounds of the checks of progress.
const STALL: Duration = Duration::from_secs(30);

/// A cluster with a defect, plus its client and recorder.
struct Fixture {
    recorder: Arc<Recorder>,
    cluster: Arc<Cluster>,
    runtime: Runtime,
    api: Api,
}

/// Plants a defect and returns the violations found. May stop early at a violation that contains `expected`.
///
/// # Errors
/// If the suite itself fails.
pub fn plant(defect: Defect, expected: &str, seed: u64) -> Result<Vec<String>> {
    match defect {
        Defect::Proxy(tampering @ (Tampering::SilentSession | Tampering::SwallowedWrites)) => stalled(tampering),
        Defect::Proxy(tampering) => tampered_proxy(tampering, expected, seed),
        Defect::Unsynced => unsynced(seed),
        Defect::ForgottenVote => forgotten_vote(),
        Defect::ShortSnapshot => short_snapshot(seed),
        Defect::ReusedRevision => reused_revision(seed),
        Defect::DivergedMember => diverged_member(),
        Defect::UnnoticedDivergence => unnoticed_divergence(),
    }
}

impl Fixture {
    fn start(members: u8, tampering: Option<Tampering>) -> Result<(Self, Vec<FaultyProxy>)> {
        let recorder = Arc::new(Recorder::default());
        let mut cluster = Cluster::new(ClusterSize { members, front_ends: 2 }, recorder.clone())?;
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()?;

        let mut proxies = Vec::new();
        if let Some(tampering) = tampering {
            for member in cluster.voters() {
                let address = cluster.network.address(super::network::SUITE);
                let target = cluster.client_url(&member);
                let store = cluster.pki().join("store");
                proxies.push(runtime.block_on(FaultyProxy::start(tampering, &address, &member, &target, &store))?);
            }
            cluster.set_proxy_urls(proxies.iter().map(|proxy| proxy.url.clone()).collect());
        }

        cluster.start()?;
        let api = Api::new(cluster.servers(), &cluster.pki(), recorder.clone())?;
        Ok((Self { recorder, cluster: Arc::new(cluster), runtime, api }, proxies))
    }

    fn load(&self, seed: u64) -> Result<Load> {
        self.runtime
            .block_on(Load::start(self.api.clone(), self.recorder.clone(), SIZE, 0, seed))
    }

    /// Waits for a violation that contains `expected`, or until the workload has run long enough.
    fn wait_for_violation(&self, expected: &str) -> bool {
        let is_found = || self.recorder.violations().iter().any(|violation| violation.contains(expected));
        let started = Instant::now();
        let limit = || {
            if self.recorder.counter_value(Counter::Checked) < OPERATIONS_MIN {
                LOAD_MAX
            } else {
                LOAD
            }
        };
        while started.elapsed() < limit() && !is_found() {
            std::thread::sleep(Duration::from_millis(50));
        }
        is_found()
    }

    /// Lets the workload run, and then restarts the front-ends, so that its history is only available from the store.
    fn restart_front_ends(&self) -> Result<()> {
        std::thread::sleep(SHORT_LOAD);
        for name in self.cluster.front_ends() {
            self.cluster.kill(&name)?;
            self.cluster.start_node(&name)?;
            self.cluster.wait_ready(&name)?;
        }
        Ok(())
    }

    /// Returns all violations, including that of a check which has ended with one.
    fn findings(&self, checked: Result<()>) -> Vec<String> {
        if let Err(error) = checked {
            self.recorder.report_violation(format!("{error:#}"));
        }
        self.recorder.violations()
    }

    fn idle(&self) -> IdleCluster<'_> {
        IdleCluster {
            cluster: &self.cluster,
            api: &self.api,
            recorder: &self.recorder,
            runtime: &self.runtime,
        }
    }
}

fn tampered_proxy(tampering: Tampering, expected: &str, seed: u64) -> Result<Vec<String>> {
    let (fixture, proxies) = Fixture::start(1, Some(tampering))?;
    let mut load = fixture.load(seed)?;
    if matches!(tampering, Tampering::None | Tampering::Hidden(_)) {
        load.add_workloads(&fixture.runtime, Workload::value_variants(), &fixture.cluster.surroundings(), seed);
    }
    if tampering == Tampering::IgnoreRevision {
        fixture.restart_front_ends()?;
    }

    proxies.iter().for_each(FaultyProxy::arm);
    match tampering {
        Tampering::IgnoreRevision => fixture.runtime.block_on(load.list_first_revision(seed)),
        Tampering::LostHistory => {
            fixture.restart_front_ends()?;
            load.add_late_watcher(&fixture.runtime, seed);
        }
        _ => {}
    }

    // A front-end that notices the defect keeps reloading its caches, and the workload could then not finish.
    if !fixture.wait_for_violation(expected) && fixture.cluster.check_logs().is_ok() {
        fixture.runtime.block_on(load.finish())?;
    }
    Ok(fixture.findings(fixture.cluster.check_logs()))
}

fn stalled(tampering: Tampering) -> Result<Vec<String>> {
    let (fixture, proxies) = Fixture::start(1, Some(tampering))?;
    fixture
        .runtime
        .block_on(fixture.api.retry(Method::POST, progress::PROBES, progress::probe("")))?;
    proxies.iter().for_each(FaultyProxy::arm);
    Ok(fixture.findings(fixture.runtime.block_on(progress::check(&fixture.api, None, STALL))))
}

/// Cuts the power of members whose disks only claim to sync. Without such disks, it reverts them to copies instead.
fn unsynced(seed: u64) -> Result<Vec<String>> {
    let (fixture, _) = Fixture::start(3, None)?;
    let cluster = &fixture.cluster;
    let members = fixture.cluster.voters();
    let load = fixture.load(seed)?;
    std::thread::sleep(SHORT_LOAD);

    if cluster.power_loss.is_ok() {
        cluster.with_sync_fault(&members, SyncFault::Lying, || {
            std::thread::sleep(SHORT_LOAD);
            cluster.cut_power(&members)
        })?;
    } else {
        disks::save_copies(cluster, &members)?;
        std::thread::sleep(SHORT_LOAD);
        members.iter().try_for_each(|member| cluster.kill(member))?;
        members.iter().try_for_each(|member| disks::roll_back(cluster, member))?;
    }

    members.iter().try_for_each(|member| cluster.start_node(member))?;
    // A member that notices the loss refuses to start.
    let is_found = fixture.wait_for_violation("");
    let running = cluster.check_processes();
    if !is_found && running.is_ok() {
        fixture.runtime.block_on(load.finish())?;
    }
    Ok(fixture.findings(running))
}

/// Rolls a member's disk back to before its last vote.
fn forgotten_vote() -> Result<Vec<String>> {
    let (fixture, _) = Fixture::start(3, None)?;
    let cluster = &fixture.cluster;
    let leader = cluster.leader().context("no leader")?;
    let voter = cluster
        .voters()
        .into_iter()
        .find(|name| *name != leader)
        .context("no follower")?;
    disks::save_copies(cluster, std::slice::from_ref(&voter))?;
    cluster.kill(&leader)?;

    // Members respond one after another, so the voter may have reported its old term beside the new leader.
    let elected = crate::wait::until(format!("{voter} to follow another leader"), || {
        let statuses = cluster.status();
        let own = statuses.iter().find(|status| status["member"]["name"] == voter.as_str());
        let followed = statuses
            .iter()
            .find(|status| own.is_some_and(|own| own["leader"] == status["member"]["ID"]));
        Ok(followed.and_then(|status| status["member"]["name"].as_str().map(str::to_owned)))
    })?;

    for member in cluster.voters().iter().filter(|name| **name != leader) {
        cluster.kill(member)?;
    }

    disks::roll_back(cluster, &voter)?;
    cluster.start_node(&voter)?;
    fixture
        .recorder
        .log(format!("{elected} was elected, and {voter} has lost its vote"));
    crate::wait::until(format!("a response from {voter}"), || Ok((!cluster.status().is_empty()).then_some(())))?;
    Ok(fixture.recorder.violations())
}

/// Restores a snapshot that was saved before the last write that it should contain.
fn short_snapshot(seed: u64) -> Result<Vec<String>> {
    let (fixture, _) = Fixture::start(3, None)?;
    let load = fixture.load(seed)?;
    std::thread::sleep(SHORT_LOAD);
    let mut contents = fixture.runtime.block_on(load.finish())?;
    ensure!(fixture.recorder.violations().is_empty(), "violations were found before the defect was planted");

    let snapshot = membership::save_snapshot(&fixture.cluster, "short.db")?;
    fixture.idle().create_registers(1)?;
    contents.insert("late-0".to_owned(), 0);
    fixture
        .cluster
        .voters()
        .iter()
        .try_for_each(|name| fixture.cluster.stop(name))?;
    membership::restore(&fixture.cluster, 1, &snapshot)?;
    fixture.cluster.forget_terms();
    fixture.cluster.converge(RECOVERY_TIMEOUT)?;
    fixture.idle().check_restored(&contents)?;
    Ok(fixture.recorder.violations())
}

/// Founds a new cluster instead of restoring a snapshot.
fn reused_revision(seed: u64) -> Result<Vec<String>> {
    let (fixture, _) = Fixture::start(3, None)?;
    let cluster = &fixture.cluster;
    let members = fixture.cluster.voters();
    let load = fixture.load(seed)?;
    std::thread::sleep(SHORT_LOAD);

    let contents = fixture.runtime.block_on(load.finish())?;
    ensure!(fixture.recorder.violations().is_empty(), "violations were found before the defect was planted");
    fixture.idle().create_registers(100)?;
    membership::stop_all(cluster)?;
    members
        .iter()
        .try_for_each(|member| std::fs::remove_dir_all(cluster.data(member)))?;
    membership::start_all(cluster)?;
    fixture.idle().check_restored(&contents)?;
    Ok(fixture.recorder.violations())
}

/// Corrupts one object on one member.
fn diverged_member() -> Result<Vec<String>> {
    let (fixture, _) = Fixture::start(3, None)?;
    let cluster = &fixture.cluster;
    let namespace = json!({"metadata": {"name": NAMESPACE}}).to_string();
    fixture
        .runtime
        .block_on(fixture.api.retry(Method::POST, "/api/v1/namespaces", namespace))?;
    fixture.idle().create_registers(1)?;
    cluster.converge(RECOVERY_TIMEOUT)?;
    cluster.stop("storage-3")?;
    disks::corrupt(cluster, "storage-3", "late-0")?;
    cluster.start_node("storage-3")?;
    Ok(fixture.findings(cluster.converge(LOAD).map(drop)))
}

/// Takes from the member that was not reverted the entries by which it could notice that it has diverged.
fn unnoticed_divergence() -> Result<Vec<String>> {
    let (fixture, _) = Fixture::start(3, None)?;
    disks::save_copies(&fixture.cluster, &["storage-3".to_owned()])?;
    Ok(fixture.findings(
        fixture
            .idle()
            .repeat_election(|name| disks::roll_back_log(&fixture.cluster, name)),
    ))
}
