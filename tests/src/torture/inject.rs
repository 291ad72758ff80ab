//! Injects faults into a cluster and reverts them.

mod lasting;

use std::fs;
use std::io::Write;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use nix::sys::signal::Signal;
use tokio::runtime::Handle;

use super::api::Api;
use super::cluster::{CLIENT_PORT, Cluster, host_of};
use super::faults::{Fault, FaultStep, Target};
use super::network::{Host, Rule, SUITE};
use super::recorder::Recorder;
use super::relay::{Relay, Shape};
use super::{membership, retry};
use crate::hung_disk::SyncFault;

/// The minimum downtime of a node, so that its peers notice.
const DOWN_MIN: Duration = Duration::from_millis(100);
/// The number of revisions that an injected compaction keeps, so that watchers stay ahead of it.
const KEPT_REVISIONS: u64 = 500;
/// The pauses between kills of the leader. The short ones interrupt membership changes; the long one lets them finish.
const KILL_PAUSES_MS: [u64; 5] = [20, 300, 50, 600, 2000];
/// The later ones hit a member that replays its log or installs a snapshot.
const POWER_LOSSES: usize = 4;
/// Stretches each sequence of syncs, so that a random moment falls between any two of them.
const FSYNC_BEFORE_POWER_LOSS: SyncFault = SyncFault::Slow(Duration::from_millis(20));

/// Injects faults into one cluster.
#[derive(Clone)]
pub struct Injector {
    /// The cluster under test.
    pub cluster: Arc<Cluster>,
    /// Receives the injected faults and any violations.
    pub recorder: Arc<Recorder>,
    /// Runs the relays and the checks of progress.
    pub runtime: Handle,
    /// The client of those checks.
    pub api: Api,
}

/// A guard that gives one fault exclusive use of a member or front-end.
struct NodeClaim<'a> {
    cluster: &'a Cluster,
    name: String,
}

impl Drop for NodeClaim<'_> {
    fn drop(&mut self) {
        self.cluster.release(&self.name);
    }
}

/// The time for which a node is down or unreachable.
struct Outage<'a> {
    recorder: &'a Recorder,
    kind: &'static str,
    /// Whether the pause in writes is measured, which requires that the leader of a healthy cluster is hit.
    is_measured: bool,
}

impl Outage<'_> {
    /// Calls `begin` and waits for `hold`. A measured outage also lasts until writes have resumed without the node.
    fn run(&self, hold: Duration, begin: impl FnOnce() -> Result<()>) -> Result<()> {
        let recorder = self.recorder;
        if self.is_measured {
            // Think time would count as a pause.
            recorder.set_think_time(Duration::ZERO);
            std::thread::sleep(DOWN_MIN);
            recorder.failover_times().begin(self.kind, recorder.now());
        }

        begin()?;
        recorder.failover_times().fault_in_effect(recorder.now());
        std::thread::sleep(hold);
        retry("write without the old leader", || {
            ensure!(!recorder.failover_times().is_pending(), "no write is acknowledged");
            Ok(())
        })
    }
}

impl Injector {
    /// Injects all faults of a step concurrently and returns once all have been reverted.
    pub fn run(&self, step: &FaultStep) {
        let alone = step.faults.len() == 1;
        std::thread::scope(|scope| {
            for fault in &step.faults {
                scope.spawn(move || {
                    if let Err(error) = self.inject(*fault, step.hold, alone) {
                        self.recorder.report_violation(format!("{fault}: {error:#}"));
                    }
                });
            }
        });
    }

    /// Resolves `target` to a node and claims it. Returns `None` if another fault holds it.
    fn claim(&self, target: Target) -> Option<NodeClaim<'_>> {
        let leader = self.cluster.leader();
        let candidates = match target {
            Target::Leader => leader.into_iter().collect(),
            Target::Follower => self
                .cluster
                .voters()
                .into_iter()
                .filter(|name| Some(name) != leader.as_ref())
                .collect(),
            Target::AllMembers => return None,
            Target::FrontEnd(number) => vec![format!("apiserver-{number}")],
        };
        let name = candidates.into_iter().find(|name| self.cluster.claim(name))?;
        Some(NodeClaim { cluster: &self.cluster, name })
    }

    fn claim_members(&self) -> Vec<NodeClaim<'_>> {
        let free = self.cluster.voters().into_iter().filter(|name| self.cluster.claim(name));
        free.map(|name| NodeClaim { cluster: &self.cluster, name }).collect()
    }

    fn inject(&self, fault: Fault, hold: Duration, alone: bool) -> Result<()> {
        let cluster = &*self.cluster;
        let is_measured = alone && fault.is_failover();
        if is_measured || matches!(fault, Fault::Lasting(..)) {
            cluster.converge(RECOVERY_TIMEOUT)?;
        }

        let outage = Outage { recorder: &self.recorder, kind: fault.kind(), is_measured };
        match fault {
            Fault::Kill(Target::AllMembers) => {
                let all = self.claim_members();
                self.log_fault(fault, "all members", hold);
                all.iter().try_for_each(|member| cluster.kill(&member.name))?;
                std::thread::sleep(hold.min(Duration::from_secs(2)));
                all.iter().try_for_each(|member| cluster.start_node(&member.name))
            }
            Fault::Restart(Target::AllMembers) => {
                let all = self.claim_members();
                self.log_fault(fault, "all members", hold);
                all.iter().try_for_each(|member| cluster.stop(&member.name))?;
                all.iter().try_for_each(|member| cluster.start_node(&member.name))
            }
            Fault::Kill(target) => self.with_target(fault, target, hold, |name| {
                outage.run(hold.max(DOWN_MIN), || cluster.kill(name))?;
                cluster.start_node(name)
            }),
            Fault::Freeze(target) => self.with_target(fault, target, hold, |name| {
                outage.run(hold, || cluster.signal(name, Signal::SIGSTOP))?;
                cluster.signal(name, Signal::SIGCONT)
            }),
            Fault::Restart(target) => self.with_target(fault, target, hold, |name| {
                outage.run(DOWN_MIN, || cluster.stop(name))?;
                cluster.start_node(name)
            }),
            Fault::RollingRestart => self.cluster.keys.while_complete(|| self.rolling_restart(fault)),
            Fault::Partition(target) => self.with_target(fault, target, hold, |name| {
                let rules = [self.drop_inbound(name), self.drop_outbound(name)].concat();
                outage.run(hold, || cluster.network.add_rules(&rules))?;
                cluster.network.remove_rules(&rules)
            }),
            Fault::DropInbound(target) => {
                self.with_target(fault, target, hold, |name| self.hold_rules(&self.drop_inbound(name), hold))
            }
            Fault::DropOutbound(target) => {
                self.with_target(fault, target, hold, |name| self.hold_rules(&self.drop_outbound(name), hold))
            }
            Fault::Bridge => {
                self.log_fault(fault, "the members", hold);
                let members = Vec::from_iter(cluster.voters().iter().map(|name| host_of(name)));
                // The last member stays connected to both halves.
                let (left, right) = members[..members.len() - 1].split_at(members.len() / 2);
                self.hold_rules(&cut_between(left, right), hold)
            }
            Fault::Loss(target, percent) => self.with_target(fault, target, hold, |name| {
                self.hold_rules(&[Rule::Lose { host: host_of(name), percent }], hold)
            }),
            Fault::Delay(target, ms) => self.with_target(fault, target, hold, |name| {
                let shape = Shape::delayed(Duration::from_millis(ms.into()));
                self.with_relays(name, &cluster.front_ends(), shape, sleep_for(hold))
            }),
            Fault::FullDisk(target) => self.with_target(fault, target, hold, |name| self.fill_disk(name, hold)),
            Fault::HungFsync(target) => self.with_target(fault, target, hold, |name| {
                cluster.with_sync_fault(&[name.to_owned()], SyncFault::Hung, sleep_for(hold))
            }),
            Fault::PowerLoss(Target::AllMembers) => {
                let all = self.claim_members();
                self.log_fault(fault, "all members", hold);
                self.lose_power(&Vec::from_iter(all.iter().map(|member| member.name.clone())), DOWN_MIN)
            }
            Fault::PowerLoss(target) => {
                self.with_target(fault, target, hold, |name| self.lose_power(&[name.to_owned()], hold))
            }
            Fault::Lasting(degradation, target) => {
                self.with_target(fault, target, hold, |name| self.degrade(degradation, name, hold))
            }
            Fault::Clock(target, seconds) => self.with_target(fault, target, hold, |name| {
                let clocks = cluster.clocks.as_ref().map_err(|error| anyhow::anyhow!("{error:#}"))?;
                clocks.set(name, seconds.into())?;
                std::thread::sleep(hold);
                clocks.set(name, 0)
            }),
            Fault::Replace(target) => {
                self.with_target(fault, target, hold, |name| membership::replace_after_volume_loss(cluster, name, hold))
            }
            Fault::AddRemoveMember => {
                self.log_fault(fault, &cluster.spare_member(), hold);
                membership::add_and_remove_member(cluster, hold)
            }
            Fault::AddRemoveDuringElections => {
                self.log_fault(fault, &cluster.spare_member(), hold);
                self.while_killing_leaders(|| membership::add_and_remove_member(cluster, hold))
            }
            Fault::MistakenRemoval => {
                cluster.converge(RECOVERY_TIMEOUT)?;
                self.log_fault(fault, "a minority is killed", hold);
                membership::remove_wrong_member(cluster, hold)
            }
            Fault::ChangeAddress(target) => {
                self.with_target(fault, target, hold, |name| membership::change_address(cluster, name))
            }
            Fault::SaveSnapshot => {
                self.log_fault(fault, "a member", hold);
                let file = cluster.dir().join("saved.db").display().to_string();
                // The file may be from before a disaster, and another fault may have taken the quorum.
                let save = ["snapshot", "save", &file, "--overwrite", "--allow-no-quorum"];
                retry("save a snapshot", || cluster.ctl(&save))?;
                cluster.ctl(&["snapshot", "status", &file]).map(drop)
            }
            Fault::Disaster(_) => bail!("a disaster must run between two workloads"),
            Fault::Compact => {
                self.log_fault(fault, "all members", hold);
                retry("compact", || {
                    let revisions = cluster.status().into_iter().filter_map(|status| status["revision"].as_u64());
                    let revision = revisions
                        .max()
                        .context("no member responds")?
                        .saturating_sub(KEPT_REVISIONS)
                        .max(1);
                    cluster.ctl(&["compact", &revision.to_string()]).map(drop)
                })
            }
            Fault::MoveLeader => {
                self.log_fault(fault, "the leader", hold);
                retry("transfer leadership", || {
                    let leader = cluster.leader().context("no leader")?;
                    let transferee = cluster
                        .voters()
                        .into_iter()
                        .find(|name| *name != leader)
                        .context("no other member")?;
                    cluster.ctl(&["move-leader", &transferee]).map(drop)
                })
            }
        }
    }

    /// Runs `action` while each leader is killed soon after its election, and restarted at once.
    fn while_killing_leaders(&self, action: impl FnOnce() -> Result<()> + Send) -> Result<()> {
        std::thread::scope(|scope| {
            let action = scope.spawn(action);
            for pause_ms in KILL_PAUSES_MS.into_iter().cycle() {
                std::thread::sleep(Duration::from_millis(pause_ms));
                if action.is_finished() {
                    break;
                }

                if let Some(leader) = self.claim(Target::Leader) {
                    self.cluster.kill(&leader.name)?;
                    self.cluster.start_node(&leader.name)?;
                }
            }
            action.join().ok().context("the membership change panicked")?
        })
    }

    /// Claims `target` and runs `action` on it. Skips the fault if another fault holds the target.
    fn with_target(
        &self,
        fault: Fault,
        target: Target,
        hold: Duration,
        action: impl FnOnce(&str) -> Result<()>,
    ) -> Result<()> {
        let Some(claimed) = self.claim(target) else {
            self.recorder
                .log(format!("{fault}: skipped, the target is held by another fault or does not exist"));
            return Ok(());
        };
        self.log_fault(fault, &claimed.name, hold);
        action(&claimed.name)
    }

    fn log_fault(&self, fault: Fault, node: &str, hold: Duration) {
        self.recorder.record_fault(fault.kind());
        self.recorder.log(format!("{fault} ({node}), {:.1} s", hold.as_secs_f64()));
    }

    fn other_hosts(&self, name: &str) -> Vec<Host> {
        let all = self
            .cluster
            .voters()
            .into_iter()
            .chain(self.cluster.front_ends())
            .chain([self.cluster.spare_member()]);
        all.filter(|other| other != name).map(|other| host_of(&other)).collect()
    }

    fn drop_inbound(&self, name: &str) -> Vec<Rule> {
        self.other_hosts(name)
            .into_iter()
            .map(|from| Rule::Cut { from, to: host_of(name) })
            .collect()
    }

    fn drop_outbound(&self, name: &str) -> Vec<Rule> {
        self.other_hosts(name)
            .into_iter()
            .map(|to| Rule::Cut { from: host_of(name), to })
            .collect()
    }

    fn hold_rules(&self, rules: &[Rule], hold: Duration) -> Result<()> {
        self.with_rules(rules, sleep_for(hold))
    }

    fn with_rules(&self, rules: &[Rule], action: impl FnOnce() -> Result<()>) -> Result<()> {
        self.cluster.network.add_rules(rules)?;
        let result = action();
        self.cluster.network.remove_rules(rules).and(result)
    }

    /// Routes a member's traffic with the other members and with `front_ends` through relays, during `action`.
    fn with_relays(
        &self,
        name: &str,
        front_ends: &[String],
        shape: Shape,
        action: impl FnOnce() -> Result<()>,
    ) -> Result<()> {
        let network = &self.cluster.network;
        let host = host_of(name);
        let mut relays = Vec::new();
        let mut rules = Vec::new();
        let mut redirect = |from: Host, to: Host, port: u16| -> Result<()> {
            let target: SocketAddr = format!("{}:{port}", network.address(to)).parse()?;
            let relay = self.runtime.block_on(Relay::start(&network.address(SUITE), target, shape))?;
            rules.push(Rule::Redirect { from, to, port, relay: relay.port });
            relays.push(relay);
            Ok(())
        };

        for other in self.cluster.voters().iter().filter(|other| *other != name) {
            redirect(host_of(other), host, self.cluster.peer_port(name))?;
            redirect(host, host_of(other), self.cluster.peer_port(other))?;
        }

        for front_end in front_ends {
            redirect(host_of(front_end), host, CLIENT_PORT)?;
        }
        self.with_rules(&rules, action)
    }

    /// The first outage lasts for `down`, so that a member can fall behind the leader's log.
    fn lose_power(&self, names: &[String], down: Duration) -> Result<()> {
        for round in 0..POWER_LOSSES {
            self.cluster.with_sync_fault(names, FSYNC_BEFORE_POWER_LOSS, || {
                std::thread::sleep(Duration::from_millis(rand::random_range(50..1500)));
                self.cluster.cut_power(names)
            })?;
            std::thread::sleep(if round == 0 { down } else { Duration::ZERO });
            names.iter().try_for_each(|name| self.cluster.start_node(name))?;
        }
        Ok(())
    }

    /// Fills a member's disk completely for `hold`, then frees the space.
    fn fill_disk(&self, name: &str, hold: Duration) -> Result<()> {
        let ballast = self.cluster.disk(name).join("ballast");
        let started = Instant::now();
        let chunk = vec![0_u8; 1 << 20];
        let mut file = fs::File::create(&ballast)?;
        // Keep writing until the time is up, to consume any space that the member frees.
        while started.elapsed() < hold {
            if file.write_all(&chunk).is_err() {
                std::thread::sleep(Duration::from_millis(20));
            }
        }

        drop(file);
        fs::remove_file(ballast)?;
        Ok(())
    }

    /// Restarts each server in turn and waits for recovery in between. Clients must not notice.
    fn rolling_restart(&self, fault: Fault) -> Result<()> {
        let cluster = &*self.cluster;
        self.log_fault(fault, "all members, all front-ends", Duration::ZERO);
        cluster.converge(RECOVERY_TIMEOUT)?;
        self.recorder.while_graceful(|| {
            for name in cluster.voters().into_iter().chain(cluster.front_ends()) {
                cluster.stop(&name).with_context(|| name.clone())?;
                cluster.start_node(&name)?;
                cluster
                    .converge(RECOVERY_TIMEOUT)
                    .with_context(|| format!("after the restart of {name}"))?;
            }
            Ok(())
        })
    }
}

/// Returns the rules that drop all packets between two groups of hosts.
fn cut_between(left: &[Host], right: &[Host]) -> Vec<Rule> {
    let pairs = left.iter().flat_map(|one| right.iter().map(move |other| (*one, *other)));
    pairs
        .flat_map(|(one, other)| [Rule::Cut { from: one, to: other }, Rule::Cut { from: other, to: one }])
        .collect()
}

fn sleep_for(hold: Duration) -> impl FnOnce() -> Result<()> {
    move || {
        std::thread::sleep(hold);
        Ok(())
    }
}

/// The cluster must be healthy within this time after the last fault.
pub const RECOVERY_TIMEOUT: Duration = Duration::from_secs(30);
