//! The suite's own test: products that are wrong in a way that only here can be planted, each with the check that must
//! find it. A check that cannot fail proves nothing.
//!
//! The binary is the real one. What makes it wrong stands around it: a relay that speaks the store's protocol and lies, a
//! disk that forgets, an operator's tool that takes the wrong file.

mod disks;
mod liar;

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use http::Method;
use serde_json::json;
use tokio::runtime::Runtime;

use super::api::Api;
use super::cluster::{Cluster, Shape};
use super::inject::RECOVERY;
use super::kinds::{Kind, NAMESPACE, RegisterObject};
use super::load::{Load, Size};
use super::record::{Count, Record};
use super::{check_restored, replace};
use liar::{Liar, Lie};

/// A way in which a product is wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Defect {
    /// A member lies to front-ends.
    Lie(Lie),
    /// Writes are acknowledged before they are on the disk, and the power goes.
    Unsynced,
    /// A member's vote is not on its disk when it is told.
    ForgottenVote,
    /// A snapshot lacks what was written last.
    ShortSnapshot,
    /// A restored cluster gives out revisions that clients have seen.
    ReusedRevision,
    /// A member holds something else than the others.
    OtherContents,
}

/// What is planted, by name, and words of the finding that must come of it. The first one is no defect: nothing may be
/// found.
pub const ALL: [(&str, Defect, &str); 15] = [
    ("none", Defect::Lie(Lie::None), ""),
    ("stale-read", Defect::Lie(Lie::StaleRead), "no order of the requests"),
    ("lost-event", Defect::Lie(Lie::LostEvent), "was not told of"),
    ("lost-history", Defect::Lie(Lie::LostHistory), "was not told of"),
    ("told-too-early", Defect::Lie(Lie::Ahead), ""),
    ("no-compare", Defect::Lie(Lie::NoCompare), "no order of the requests"),
    ("forgotten-write", Defect::Lie(Lie::Forgotten), ""),
    ("past-is-now", Defect::Lie(Lie::PastIsNow), "differences"),
    ("early-expiry", Defect::Lie(Lie::EarlyExpiry), "was gone after"),
    ("written-twice", Defect::Lie(Lie::Twice), "no order of the requests"),
    ("unsynced", Defect::Unsynced, ""),
    ("forgotten-vote", Defect::ForgottenVote, "forgotten its vote"),
    ("short-snapshot", Defect::ShortSnapshot, "when it is restored"),
    ("reused-revision", Defect::ReusedRevision, "was given out"),
    ("other-contents", Defect::OtherContents, "differ"),
];

const SIZE: Size = Size { workers: 16, watchers: 4 };
/// A defect that shows at once shows within this time of load; others show when everything is judged.
const LOAD: Duration = Duration::from_secs(6);
/// A busy machine gets up to `LOAD_MAX` for this many operations, because some lies are told only now and then.
const OPERATIONS_MIN: u64 = 2000;
const LOAD_MAX: Duration = Duration::from_secs(30);
const SHORT_LOAD: Duration = Duration::from_millis(1500);

/// A cluster with a defect, its load, and what is found.
struct Bench {
    record: Arc<Record>,
    cluster: Arc<Cluster>,
    runtime: Runtime,
    api: Api,
}

/// Plants a defect and returns what the suite finds. It may stop at a finding with `words`.
///
/// # Errors
/// The suite itself fails.
pub fn plant(defect: Defect, words: &str, seed: u64) -> Result<Vec<String>> {
    match defect {
        Defect::Lie(lie) => lied_to(lie, words, seed),
        Defect::Unsynced => unsynced(seed),
        Defect::ForgottenVote => forgotten_vote(),
        Defect::ShortSnapshot => short_snapshot(seed),
        Defect::ReusedRevision => reused_revision(seed),
        Defect::OtherContents => other_contents(),
    }
}

impl Bench {
    fn start(members: u8, lie: Option<Lie>) -> Result<(Self, Vec<Liar>)> {
        let record = Arc::new(Record::default());
        let mut cluster = Cluster::new(Shape { members, front_ends: 2 }, record.clone())?;
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
        let mut liars = Vec::new();
        if let Some(lie) = lie {
            for member in cluster.voters() {
                let (at, target) = (cluster.network.address(super::network::SUITE), cluster.client_url(&member));
                let store = cluster.pki().join("store");
                liars.push(runtime.block_on(Liar::start(lie, &at, &member, &target, &store))?);
            }
            cluster.set_detour(liars.iter().map(|liar| liar.url.clone()).collect());
        }
        cluster.start()?;
        let api = Api::new(cluster.servers(), &cluster.pki())?;
        Ok((Self { record, cluster: Arc::new(cluster), runtime, api }, liars))
    }

    fn load(&self, seed: u64) -> Result<Load> {
        self.runtime.block_on(Load::start(self.api.clone(), self.record.clone(), SIZE, 0, seed))
    }

    /// Waits for a finding with these words, or until the load has run for long enough.
    fn watch(&self, words: &str) -> bool {
        let is_found = || self.record.findings().iter().any(|finding| finding.contains(words));
        let began = Instant::now();
        let limit = || if self.record.counted(Count::Checked) < OPERATIONS_MIN { LOAD_MAX } else { LOAD };
        while began.elapsed() < limit() && !is_found() {
            std::thread::sleep(Duration::from_millis(50));
        }
        is_found()
    }

    /// Writes registers of its own, one after another, and remembers the newest revision.
    fn write(&self, number: u32) -> Result<()> {
        for value in 0..number {
            let object = json!({"metadata": {"name": format!("late-{value}")}, "data": {"value": value.to_string()}});
            let (floor, called) = (self.record.newest(), self.record.now());
            let answer =
                self.runtime.block_on(self.api.insist(Method::POST, RegisterObject::PATH, object.to_string()))?;
            let object: RegisterObject = serde_json::from_slice(&answer.body)?;
            self.record.acknowledged("a late write", object.metadata().revision(), floor, called);
        }
        Ok(())
    }
}

fn lied_to(lie: Lie, words: &str, seed: u64) -> Result<Vec<String>> {
    let (bench, liars) = Bench::start(1, Some(lie))?;
    let mut load = bench.load(seed)?;
    liars.iter().for_each(Liar::begin);
    if lie == Lie::LostHistory {
        std::thread::sleep(SHORT_LOAD);
        // Afterwards only the store knows the past.
        for name in bench.cluster.front_ends() {
            bench.cluster.kill(&name)?;
            bench.cluster.start_node(&name)?;
            bench.cluster.wait_ready(&name)?;
        }
        load.watch_the_past(&bench.runtime, seed);
    }
    if !bench.watch(words) {
        bench.runtime.block_on(load.finish())?;
    }
    Ok(bench.record.findings())
}

/// The power goes everywhere, and every disk lacks what was written in the last moments.
fn unsynced(seed: u64) -> Result<Vec<String>> {
    let (bench, _) = Bench::start(3, None)?;
    let (cluster, members) = (&bench.cluster, bench.cluster.voters());
    let load = bench.load(seed)?;
    std::thread::sleep(SHORT_LOAD);
    members.iter().try_for_each(|member| disks::remember(cluster, member).map(drop))?;
    std::thread::sleep(SHORT_LOAD);
    members.iter().try_for_each(|member| cluster.kill(member))?;
    members.iter().try_for_each(|member| disks::forget(cluster, member))?;
    members.iter().try_for_each(|member| cluster.start_node(member))?;
    if !bench.watch("") {
        bench.runtime.block_on(load.finish())?;
    }
    Ok(bench.record.findings())
}

/// A member votes, and its disk does not know of it.
fn forgotten_vote() -> Result<Vec<String>> {
    let (bench, _) = Bench::start(3, None)?;
    let cluster = &bench.cluster;
    let leader = cluster.leader().context("no leader")?;
    let voter = cluster.voters().into_iter().find(|name| *name != leader).context("no follower")?;
    disks::remember(cluster, &voter)?;
    cluster.kill(&leader)?;
    let elected = crate::wait::until("another leader", || Ok(cluster.leader().filter(|name| *name != leader)))?;
    for member in cluster.voters().iter().filter(|name| **name != leader) {
        cluster.kill(member)?;
    }
    disks::forget(cluster, &voter)?;
    cluster.start_node(&voter)?;
    bench.record.tell(format!("{elected} was elected, and {voter} does not remember"));
    crate::wait::until(format!("an answer of {voter}"), || Ok((!cluster.status().is_empty()).then_some(())))?;
    Ok(bench.record.findings())
}

/// The file was written before the last write that it should hold.
fn short_snapshot(seed: u64) -> Result<Vec<String>> {
    let (bench, _) = Bench::start(3, None)?;
    let load = bench.load(seed)?;
    std::thread::sleep(SHORT_LOAD);
    let mut contents = bench.runtime.block_on(load.finish())?;
    ensure!(bench.record.findings().is_empty(), "something else is wrong");
    let snapshot = replace::save(&bench.cluster, "short.db")?;
    bench.write(1)?;
    contents.insert("late-0".to_owned(), 0);
    replace::restore(&bench.cluster, 1, |_| snapshot.clone())?;
    bench.runtime.block_on(check_restored(&bench.api, &bench.record, &contents))?;
    Ok(bench.record.findings())
}

/// Old directories are put back as they are, in place of a restore.
fn reused_revision(seed: u64) -> Result<Vec<String>> {
    let (bench, _) = Bench::start(3, None)?;
    let (cluster, members) = (&bench.cluster, bench.cluster.voters());
    let load = bench.load(seed)?;
    std::thread::sleep(SHORT_LOAD);
    let contents = bench.runtime.block_on(load.finish())?;
    ensure!(bench.record.findings().is_empty(), "something else is wrong");
    members.iter().try_for_each(|member| disks::remember(cluster, member).map(drop))?;
    bench.write(100)?;
    replace::stop_all(cluster)?;
    members.iter().try_for_each(|member| disks::forget(cluster, member))?;
    replace::start_all(cluster)?;
    bench.runtime.block_on(check_restored(&bench.api, &bench.record, &contents))?;
    Ok(bench.record.findings())
}

/// One member has another value for an object.
fn other_contents() -> Result<Vec<String>> {
    let (bench, _) = Bench::start(3, None)?;
    let cluster = &bench.cluster;
    let namespace = json!({"metadata": {"name": NAMESPACE}}).to_string();
    bench.runtime.block_on(bench.api.insist(Method::POST, "/api/v1/namespaces", namespace))?;
    bench.write(1)?;
    cluster.converge(RECOVERY)?;
    cluster.stop("storage-3")?;
    disks::alter(cluster, "storage-3", "late-0")?;
    cluster.start_node("storage-3")?;
    if let Err(error) = cluster.converge(LOAD) {
        bench.record.find(format!("{error:#}"));
    }
    Ok(bench.record.findings())
}
