//! Makes faults happen to a cluster, and makes them good again.

use std::fs;
use std::io::Write;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use nix::sys::signal::Signal;
use tokio::runtime::Handle;

use super::cluster::{CLIENT_PORT, Cluster, PEER_PORT, host_of};
use super::faults::{Fault, Step, Target};
use super::network::{Host, Rule, SUITE};
use super::record::Record;
use super::relay::Relay;
use super::replace;

/// Everything stays down for a moment, so that others notice.
const DOWN_MIN: Duration = Duration::from_millis(100);
/// How far back a compaction reaches that a fault asks for: watchers are ahead of it.
const KEPT_REVISIONS: u64 = 500;
const RETRY: Duration = Duration::from_millis(200);

/// What faults work on.
#[derive(Clone)]
pub struct Injector {
    /// The cluster that is hurt.
    pub cluster: Arc<Cluster>,
    /// Where faults and findings are told.
    pub record: Arc<Record>,
    /// For relays.
    pub runtime: Handle,
}

/// A member or front-end that one fault has for itself.
struct Taken<'a> {
    cluster: &'a Cluster,
    name: String,
}

impl Drop for Taken<'_> {
    fn drop(&mut self) {
        self.cluster.give_back(&self.name);
    }
}

impl Injector {
    /// Has all faults of a step at the same time, and returns when all are made good.
    pub fn run(&self, step: &Step) {
        let alone = step.faults.len() == 1;
        std::thread::scope(|scope| {
            for fault in &step.faults {
                scope.spawn(move || {
                    if let Err(error) = self.inject(*fault, step.hold, alone) {
                        self.record.find(format!("{fault}: {error:#}"));
                    }
                });
            }
        });
    }

    /// The server that is meant, and nobody else's; none when another fault has it.
    fn take(&self, target: Target) -> Option<Taken<'_>> {
        let leader = self.cluster.leader();
        let candidates = match target {
            Target::Leader => leader.into_iter().collect(),
            Target::Follower => {
                self.cluster.voters().into_iter().filter(|name| Some(name) != leader.as_ref()).collect()
            }
            Target::AllMembers => return None,
            Target::FrontEnd(number) => vec![format!("apiserver-{number}")],
        };
        let name = candidates.into_iter().find(|name| self.cluster.take(name))?;
        Some(Taken { cluster: &self.cluster, name })
    }

    fn take_members(&self) -> Vec<Taken<'_>> {
        let free = self.cluster.voters().into_iter().filter(|name| self.cluster.take(name));
        free.map(|name| Taken { cluster: &self.cluster, name }).collect()
    }

    fn inject(&self, fault: Fault, hold: Duration, alone: bool) -> Result<()> {
        let cluster = &*self.cluster;
        match fault {
            Fault::Kill(Target::AllMembers) => {
                let all = self.take_members();
                self.tell(fault, "all members", hold);
                all.iter().try_for_each(|member| cluster.kill(&member.name))?;
                std::thread::sleep(hold.min(Duration::from_secs(2)));
                all.iter().try_for_each(|member| cluster.start_node(&member.name))
            }
            Fault::Restart(Target::AllMembers) => {
                let all = self.take_members();
                self.tell(fault, "all members", hold);
                all.iter().try_for_each(|member| cluster.stop(&member.name))?;
                all.iter().try_for_each(|member| cluster.start_node(&member.name))
            }
            Fault::Kill(Target::Leader) if alone => self.kill_leader(fault, hold),
            Fault::Kill(target) => self.with(fault, target, hold, |name| {
                cluster.kill(name)?;
                std::thread::sleep(hold.max(DOWN_MIN));
                cluster.start_node(name)
            }),
            Fault::Freeze(target) => self.with(fault, target, hold, |name| {
                cluster.signal(name, Signal::SIGSTOP)?;
                std::thread::sleep(hold);
                cluster.signal(name, Signal::SIGCONT)
            }),
            Fault::Restart(target) => self.with(fault, target, hold, |name| {
                cluster.stop(name)?;
                std::thread::sleep(DOWN_MIN);
                cluster.start_node(name)
            }),
            Fault::Rolling => self.roll(fault),
            Fault::Alone(target) => self.with(fault, target, hold, |name| {
                let mut rules = self.hears_nobody(name);
                rules.extend(self.nobody_hears(name));
                self.hurt(&rules, hold)
            }),
            Fault::Deaf(target) => self.with(fault, target, hold, |name| self.hurt(&self.hears_nobody(name), hold)),
            Fault::Mute(target) => self.with(fault, target, hold, |name| self.hurt(&self.nobody_hears(name), hold)),
            Fault::Bridge => {
                self.tell(fault, "the members", hold);
                let members = cluster.voters();
                // The last one reaches both halves, of which one has the leader.
                let (left, right) = members[..members.len() - 1].split_at(members.len() / 2);
                let pairs = left.iter().flat_map(|one| right.iter().map(move |other| (host_of(one), host_of(other))));
                let rules = pairs
                    .flat_map(|(one, other)| [Rule::Cut { from: one, to: other }, Rule::Cut { from: other, to: one }]);
                self.hurt(&rules.collect::<Vec<_>>(), hold)
            }
            Fault::Loss(target, percent) => {
                self.with(fault, target, hold, |name| self.hurt(&[Rule::Lose { host: host_of(name), percent }], hold))
            }
            Fault::Far(target, ms) => {
                self.with(fault, target, hold, |name| self.far(name, Duration::from_millis(ms.into()), hold))
            }
            Fault::FullDisk(target) => self.with(fault, target, hold, |name| self.fill_disk(name, hold)),
            Fault::Clock(target, seconds) => self.with(fault, target, hold, |name| {
                let clocks = cluster.clocks.as_ref().map_err(|error| anyhow::anyhow!("{error:#}"))?;
                clocks.set(name, seconds.into())?;
                std::thread::sleep(hold);
                clocks.set(name, 0)
            }),
            Fault::Replace(target) => self.with(fault, target, hold, |name| replace::lost_volume(cluster, name, hold)),
            Fault::Visit => {
                self.tell(fault, &cluster.visitor(), hold);
                replace::visit(cluster, hold)
            }
            Fault::Save => {
                self.tell(fault, "a member", hold);
                let file = cluster.dir().join("saved.db").display().to_string();
                self.insist("save a snapshot", || cluster.ctl(&["snapshot", "save", &file]))?;
                cluster.ctl(&["snapshot", "status", &file]).map(drop)
            }
            Fault::Restore => bail!("is done between two loads"),
            Fault::Compact => {
                self.tell(fault, "all members", hold);
                self.insist("compact", || {
                    let revisions = cluster.status().into_iter().filter_map(|answer| answer["revision"].as_u64());
                    let revision = revisions.max().context("no member answers")?.saturating_sub(KEPT_REVISIONS).max(1);
                    cluster.ctl(&["compact", &revision.to_string()])
                })
            }
            Fault::MoveLeader => {
                self.tell(fault, "the leader", hold);
                self.insist("transfer leadership", || {
                    let leader = cluster.leader().context("no leader")?;
                    let heir = cluster.voters().into_iter().find(|name| *name != leader).context("no other member")?;
                    cluster.ctl(&["move-leader", &heir])
                })
            }
        }
    }

    /// Kills the leader of a cluster that is well, and measures how long nothing is written. It comes back only when the
    /// others have another one.
    fn kill_leader(&self, fault: Fault, hold: Duration) -> Result<()> {
        self.cluster.converge(RECOVERY)?;
        self.with(fault, Target::Leader, hold, |name| {
            self.record.leader_died();
            self.cluster.kill(name)?;
            std::thread::sleep(hold.max(DOWN_MIN));
            self.insist("write without the old leader", || {
                ensure!(!self.record.is_without_writes(), "no write is acknowledged");
                Ok(())
            })?;
            self.cluster.start_node(name)
        })
    }

    /// Has the target for this fault alone, unless another fault has it already.
    fn with(&self, fault: Fault, target: Target, hold: Duration, hurt: impl FnOnce(&str) -> Result<()>) -> Result<()> {
        let Some(taken) = self.take(target) else {
            self.record.tell(format!("{fault}: left out, something else happens to it, or there is none"));
            return Ok(());
        };
        self.tell(fault, &taken.name, hold);
        hurt(&taken.name)
    }

    fn tell(&self, fault: Fault, whom: &str, hold: Duration) {
        self.record.happened(fault.kind());
        self.record.tell(format!("{fault} ({whom}), {:.1} s", hold.as_secs_f64()));
    }

    fn others(&self, name: &str) -> Vec<Host> {
        let all = self.cluster.voters().into_iter().chain(self.cluster.front_ends()).chain([self.cluster.visitor()]);
        all.filter(|other| other != name).map(|other| host_of(&other)).collect()
    }

    fn hears_nobody(&self, name: &str) -> Vec<Rule> {
        self.others(name).into_iter().map(|from| Rule::Cut { from, to: host_of(name) }).collect()
    }

    fn nobody_hears(&self, name: &str) -> Vec<Rule> {
        self.others(name).into_iter().map(|to| Rule::Cut { from: host_of(name), to }).collect()
    }

    fn hurt(&self, rules: &[Rule], hold: Duration) -> Result<()> {
        self.cluster.network.hurt(rules)?;
        std::thread::sleep(hold);
        self.cluster.network.heal(rules)
    }

    /// Everything between a member and the others takes a detour that is slow.
    fn far(&self, name: &str, delay: Duration, hold: Duration) -> Result<()> {
        let (network, far) = (&self.cluster.network, host_of(name));
        let (mut relays, mut rules) = (Vec::new(), Vec::new());
        let mut detour = |from: Host, to: Host, port: u16| -> Result<()> {
            let target: SocketAddr = format!("{}:{port}", network.address(to)).parse()?;
            let relay = self.runtime.block_on(Relay::start(&network.address(SUITE), target, delay))?;
            rules.push(Rule::Detour { from, to, port, relay: relay.port });
            relays.push(relay);
            Ok(())
        };
        for other in self.cluster.voters().iter().filter(|other| *other != name) {
            detour(host_of(other), far, PEER_PORT)?;
            detour(far, host_of(other), PEER_PORT)?;
        }
        for front_end in self.cluster.front_ends() {
            detour(host_of(&front_end), far, CLIENT_PORT)?;
        }
        self.hurt(&rules, hold)
    }

    /// Leaves no byte free on a member's disk, and then makes space again.
    fn fill_disk(&self, name: &str, hold: Duration) -> Result<()> {
        let ballast = self.cluster.disk(name).join("ballast");
        let began = Instant::now();
        let piece = vec![0_u8; 1 << 20];
        let mut file = fs::File::create(&ballast)?;
        // As the member goes on to write, so does this, until the time is over.
        while began.elapsed() < hold {
            if file.write_all(&piece).is_err() {
                std::thread::sleep(Duration::from_millis(20));
            }
        }
        drop(file);
        fs::remove_file(ballast)?;
        Ok(())
    }

    /// One server after another, each when the one before is back: nobody may notice.
    fn roll(&self, fault: Fault) -> Result<()> {
        let cluster = &*self.cluster;
        self.tell(fault, "all members, all front-ends", Duration::ZERO);
        cluster.converge(RECOVERY)?;
        self.record.set_orderly(true);
        let rolled = (|| -> Result<()> {
            for name in cluster.voters().into_iter().chain(cluster.front_ends()) {
                cluster.stop(&name).with_context(|| name.clone())?;
                cluster.start_node(&name)?;
                cluster.converge(RECOVERY).with_context(|| format!("after the restart of {name}"))?;
            }
            Ok(())
        })();
        self.record.set_orderly(false);
        rolled
    }

    /// Tries until the other faults of the step let it happen.
    fn insist<T>(&self, what: &str, mut call: impl FnMut() -> Result<T>) -> Result<()> {
        let began = Instant::now();
        loop {
            match call() {
                Ok(_) => return Ok(()),
                Err(error) => {
                    ensure!(began.elapsed() < PATIENCE, "cannot {what} for {PATIENCE:?}: {error:#}");
                    std::thread::sleep(RETRY);
                }
            }
        }
    }
}

/// Everything must be well this long after the last fault.
pub const RECOVERY: Duration = Duration::from_secs(30);
/// The longest fault, and what it takes to recover from it.
const PATIENCE: Duration = Duration::from_secs(90);
