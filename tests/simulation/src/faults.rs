//! Injects the faults that the seed chooses, between the steps of the simulation, and ends them.

mod lasting;
mod reverts;

use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use tokio::sync::mpsc::UnboundedSender;
use turmoil::Sim;

use crate::member::Machine;
use crate::network::Link;
use crate::operator::Command;
use crate::process::Process;
use crate::report::{self, Check};
use crate::scenario::{Change, Plan};
use crate::world::World;

/// How long the faults of [`Plan::Crashes`] are injected.
const CRASHES_FOR: Duration = Duration::from_millis(2500);
/// How long a cluster without faults may take for a step of a plan.
const STEP_TIMEOUT: Duration = Duration::from_secs(30);

/// The run has ended: the cluster has converged, or a check has failed.
pub struct Over;

#[derive(Clone, Copy)]
enum Fault {
    Kill,
    Stop,
    PowerFailure,
    TotalPowerFailure,
    HungDisk,
    Isolate,
    Split,
    OneWay,
    BrokenLink,
    ResetConnections,
    RestartFrontEnd,
    MoveLeader,
    Compact,
}

/// The faults and their relative frequencies.
const WEIGHTS: [(Fault, u32); 13] = [
    (Fault::Kill, 3),
    (Fault::Stop, 2),
    (Fault::PowerFailure, 2),
    (Fault::TotalPowerFailure, 1),
    (Fault::HungDisk, 2),
    (Fault::Isolate, 3),
    (Fault::Split, 2),
    (Fault::OneWay, 2),
    (Fault::BrokenLink, 1),
    (Fault::ResetConnections, 2),
    (Fault::RestartFrontEnd, 2),
    (Fault::MoveLeader, 3),
    (Fault::Compact, 3),
];

/// The faults that hit a leader which has just proposed a membership.
const LEADER_CHANGES: [Fault; 4] = [Fault::Kill, Fault::PowerFailure, Fault::Isolate, Fault::MoveLeader];

/// What ends a fault.
enum Repair {
    Disk(usize),
    /// Delivers the held messages, as TCP does by retransmission.
    Release(Vec<Link>),
    /// Also resets the connections. turmoil never retransmits, so those that lost data would stall until a keepalive.
    Reconnect(Vec<Link>),
}

pub struct Faults {
    world: Arc<World>,
    rng: StdRng,
    members: Vec<Machine>,
    front_ends: Vec<Process>,
    operator: UnboundedSender<Command>,
    next_at: Duration,
    repairs: Vec<(Duration, Repair)>,
    has_begun_changes: bool,
}

impl Faults {
    pub fn new(
        world: Arc<World>,
        rng: StdRng,
        members: Vec<Machine>,
        front_ends: Vec<Process>,
        operator: UnboundedSender<Command>,
    ) -> Self {
        let next_at = Duration::ZERO;
        let repairs = Vec::new();
        Self {
            world,
            rng,
            members,
            front_ends,
            operator,
            next_at,
            repairs,
            has_begun_changes: false,
        }
    }

    /// Injects the plan's faults, ends them, and runs until the operator has checked the cluster.
    pub fn run(&mut self, sim: &mut Sim) -> Result<Infallible, Over> {
        match self.world.scenario.plan {
            Plan::Crashes => {
                while sim.elapsed() < CRASHES_FOR {
                    self.hurt(sim);
                    self.step(sim)?;
                }
            }
            Plan::RepeatedElection => self.repeat_election(sim)?,
            Plan::RemovedMembers => self.return_removed_members(sim)?,
            _ => self.degrade(sim)?,
        }

        self.heal(sim);
        loop {
            self.step(sim)?;
        }
    }

    /// Advances time by one tick.
    fn step(&mut self, sim: &mut Sim) -> Result<(), Over> {
        self.repair(sim, sim.elapsed());
        let scenario = &self.world.scenario;
        let is_due = scenario.plan == Plan::Crashes && sim.elapsed() >= scenario.changes_at;
        if is_due && !self.has_begun_changes && self.have_all_joined() {
            self.begin_changes(sim);
        }

        self.processes().for_each(|process| process.supervise(sim));
        let is_finished = sim.step().unwrap_or_else(|error| {
            report::violation(Check::Crash, error.to_string());
            true
        });

        report::set_now(sim.elapsed());
        if is_finished || report::has_violation(Check::Crash) {
            Err(Over)
        } else {
            Ok(())
        }
    }

    fn run_until(&mut self, sim: &mut Sim, end: Duration) -> Result<(), Over> {
        while sim.elapsed() < end {
            self.step(sim)?;
        }
        Ok(())
    }

    fn wait(&mut self, sim: &mut Sim, what: &str, is_reached: impl Fn(&Self) -> bool) -> Result<(), Over> {
        let deadline = sim.elapsed() + STEP_TIMEOUT;
        while !is_reached(self) {
            if sim.elapsed() > deadline {
                report::violation(Check::Progress, format!("waited {STEP_TIMEOUT:?} in vain until {what}"));
                return Err(Over);
            }
            self.step(sim)?;
        }
        Ok(())
    }

    /// Waits until all members have joined, and the probes have been through a few more rounds. Returns the leader.
    fn wait_for_writes(&mut self, sim: &mut Sim) -> Result<usize, Over> {
        let target = self.world.probes.lock().len() + 2 * self.front_ends.len();
        self.wait(sim, "writes are committed", |faults| {
            faults.have_all_joined() && faults.world.probes.lock().len() >= target
        })?;
        Ok(self.world.consensus.lock().leader().expect("a leader has committed the writes"))
    }

    /// Ends all faults.
    fn heal(&mut self, sim: &mut Sim) {
        tracing::info!(target: "simulation", "healing");
        self.repair(sim, Duration::MAX);
        self.world.connections.widen();
        self.members.iter().for_each(|member| member.disk().set_latency(Duration::ZERO));
        self.processes()
            .filter(|process| process.down_until != Duration::MAX)
            .for_each(|process| {
                process.down_until = Duration::ZERO;
            });
        self.world.healed.cancel();
    }

    fn processes(&mut self) -> impl Iterator<Item = &mut Process> {
        self.members
            .iter_mut()
            .map(|member| &mut member.process)
            .chain(&mut self.front_ends)
    }

    fn hurt(&mut self, sim: &mut Sim) {
        let (leader, membership_changed) = {
            let mut consensus = self.world.consensus.lock();
            (consensus.leader(), std::mem::take(&mut consensus.membership_changed))
        };
        if let Some(leader) = leader
            && membership_changed
            && self.rng.random_ratio(1, 3)
        {
            report::count("fault, aimed at a change of membership", 1);
            let fault = LEADER_CHANGES[self.rng.random_range(0..LEADER_CHANGES.len())];
            self.inject(sim, fault, leader);
        }

        if leader.is_none() && !self.world.scenario.hurt_bootstrap {
            self.next_at = sim.elapsed() + self.milliseconds(50, 200);
        } else if sim.elapsed() >= self.next_at {
            self.next_at = sim.elapsed() + self.milliseconds(20, 450);
            let (fault, _) = *WEIGHTS
                .choose_weighted(&mut self.rng, |(_, weight)| *weight)
                .expect("weights are valid");
            let member = match leader {
                Some(leader) if self.rng.random::<bool>() => leader,
                _ => self.any_member(),
            };
            self.inject(sim, fault, member);
        }
    }

    fn inject(&mut self, sim: &mut Sim, fault: Fault, member: usize) {
        // A member takes three election timeouts to notice a hung disk.
        let until = sim.elapsed() + self.milliseconds(10, if matches!(fault, Fault::HungDisk) { 2000 } else { 700 });
        let record = |name: &str| report::event(&format!("fault, {name}"), format_args!("{member} until {until:?}"));
        let host = sim.lookup(self.members[member - 1].process.host.as_str());
        let others: Vec<IpAddr> = self.hosts(sim).into_iter().filter(|other| *other != host).collect();

        match fault {
            Fault::Kill => {
                record("kill");
                self.members[member - 1].process.kill(sim, until);
            }
            Fault::Stop => {
                record("graceful stop");
                self.members[member - 1].process.terminate(until);
            }
            Fault::PowerFailure => {
                record("power failure");
                self.cut_power(sim, member, until);
            }
            Fault::TotalPowerFailure => {
                record("power failure of all members");
                (1..=self.members.len()).for_each(|member| self.cut_power(sim, member, until));
            }
            Fault::HungDisk => {
                record("hung fsync");
                self.members[member - 1].disk().set_hung(true);
                self.repairs.push((until, Repair::Disk(member)));
            }
            Fault::Isolate => {
                record("isolation from the other members");
                self.cut(sim, links(&[host], &others[..self.members.len() - 1]), until);
            }
            Fault::Split => {
                record("partition");
                let (mut near, far): (Vec<IpAddr>, Vec<IpAddr>) = others.iter().partition(|_| self.rng.random());
                near.push(host);
                self.cut(sim, links(&near, &far), until);
            }
            Fault::OneWay => {
                record("one-way partition");
                self.cut_one_way(sim, host, &others, until);
            }
            Fault::BrokenLink => {
                record("broken link");
                let other = others[self.rng.random_range(0..others.len())];
                self.cut(sim, vec![(host, other)], until);
            }
            Fault::ResetConnections => {
                record("reset connections");
                others.iter().for_each(|other| self.world.connections.reset(host, *other));
            }
            Fault::RestartFrontEnd => {
                let index = self.rng.random_range(0..self.front_ends.len());
                report::event("fault, front-end restart", format_args!("{} until {until:?}", index + 1));
                self.front_ends[index].kill(sim, until);
            }
            Fault::MoveLeader => {
                let target = self.any_member();
                self.command(Command::MoveLeader(self.id(target)));
            }
            Fault::Compact => {
                let revision = self.world.observations.lock().last_revision();
                let kept = self.rng.random_range(0..5);
                self.command(Command::Compact(revision.saturating_sub(kept)));
            }
        }
    }

    /// Unlike a killed process, a machine without power neither closes nor refuses connections.
    fn cut_power(&mut self, sim: &mut Sim, member: usize, until: Duration) {
        let others = self.hosts(sim);
        let machine = &mut self.members[member - 1];
        let links = links(&[sim.lookup(machine.process.host.as_str())], &others);
        links.iter().for_each(|(from, to)| sim.partition_oneway(*from, *to));
        machine.process.kill(sim, until);
        machine.disk().lose_power();
        links.iter().for_each(|(from, to)| sim.hold(*from, *to));
        self.repair_lossy(links, until);
    }

    /// Cuts links in both directions, either holding or dropping their messages.
    fn cut(&mut self, sim: &Sim, links: Vec<Link>, until: Duration) {
        if self.rng.random() {
            report::count("fault, with held messages", 1);
            links.iter().for_each(|(one, other)| sim.hold(*one, *other));
            self.repairs.push((until, Repair::Release(links)));
        } else {
            links.iter().for_each(|(one, other)| sim.partition(*one, *other));
            self.repair_lossy(links, until);
        }
    }

    fn cut_one_way(&mut self, sim: &Sim, host: IpAddr, others: &[IpAddr], until: Duration) {
        let links = if self.rng.random() {
            links(&[host], others)
        } else {
            links(others, &[host])
        };
        links.iter().for_each(|(from, to)| sim.partition_oneway(*from, *to));
        self.repair_lossy(links, until);
    }

    /// Sometimes leaves the stalled connections for the keepalives to find, which takes seconds.
    fn repair_lossy(&mut self, links: Vec<Link>, at: Duration) {
        let repair = if self.rng.random_ratio(1, 32) {
            Repair::Release(links)
        } else {
            Repair::Reconnect(links)
        };
        self.repairs.push((at, repair));
    }

    fn repair(&mut self, sim: &Sim, now: Duration) {
        for (_, repair) in self.repairs.extract_if(.., |(at, _)| *at <= now) {
            match repair {
                Repair::Disk(member) => self.members[member - 1].disk().set_hung(false),
                Repair::Release(links) => links.into_iter().for_each(|(one, other)| sim.release(one, other)),
                Repair::Reconnect(links) => links.into_iter().for_each(|(one, other)| {
                    sim.release(one, other);
                    self.world.connections.reset(one, other);
                }),
            }
        }
    }

    fn have_all_joined(&self) -> bool {
        self.members[..self.world.scenario.members]
            .iter()
            .all(|member| member.disk().has_joined())
    }

    fn begin_changes(&mut self, sim: &mut Sim) {
        let world = self.world.clone();
        self.has_begun_changes = true;
        for &change in &world.scenario.changes {
            let member = match change {
                Change::Add(member) => {
                    report::event("fault, member added", member);
                    self.members[member - 1].process.down_until = Duration::ZERO;
                    member
                }
                Change::Remove(member) => {
                    report::event("fault, member removed", member);
                    member
                }
                Change::Replace(member) => {
                    report::event("fault, disk lost and member replaced", member);
                    self.members[member - 1].wipe(sim);
                    member
                }
            };
            self.command(Command::Change(change, self.id(member)));
        }
    }

    fn command(&self, command: Command) {
        self.operator.send(command).expect("the operator runs until the end");
    }

    /// Returns a member's id, or 0 if it has never started.
    fn id(&self, member: usize) -> u64 {
        self.world.consensus.lock().ids.get(&member).copied().unwrap_or_default()
    }

    /// Returns the addresses of the members, followed by those of the front-ends.
    fn hosts(&mut self, sim: &Sim) -> Vec<IpAddr> {
        self.processes().map(|process| sim.lookup(process.host.as_str())).collect()
    }

    fn any_member(&mut self) -> usize {
        self.rng.random_range(1..=self.members.len())
    }

    fn milliseconds(&mut self, min: u64, max: u64) -> Duration {
        Duration::from_millis(self.rng.random_range(min..=max))
    }
}

fn links(from: &[IpAddr], to: &[IpAddr]) -> Vec<Link> {
    from.iter()
        .flat_map(|from| to.iter().map(move |to| (*from, *to)))
        .filter(|(from, to)| from != to)
        .collect()
}
