//! Faults that outlast the product's timeouts. Each leaves a connected majority, which the front-ends' probes must
//! find.

use std::net::IpAddr;
use std::ops::Range;
use std::time::Duration;

use rand::RngExt;
use turmoil::Sim;

use super::{Faults, Link, Over, links};
use crate::report;
use crate::scenario::Plan;

const LASTS_SECONDS: Range<u64> = 25..70;
/// 1 Mbit/s.
const NARROW_BYTES_PER_SECOND: u32 = 125_000;
const ZONES: usize = 3;

impl Faults {
    /// Degrades a working cluster as the plan says.
    pub(super) fn degrade(&mut self, sim: &mut Sim) -> Result<(), Over> {
        let leader = self.wait_for_writes(sim)?;
        let follower = leader % self.members.len() + 1;
        let target = if self.rng.random() { leader } else { follower };
        let until = sim.elapsed() + Duration::from_secs(self.rng.random_range(LASTS_SECONDS));
        let plan = self.world.scenario.plan;
        report::event(&format!("fault, lasting {plan}"), format_args!("leader {leader}, target {target}, {until:?}"));

        let hosts = self.hosts(sim);
        let (members, front_ends) = hosts.split_at(self.members.len());
        let host = members[target - 1];

        match plan {
            Plan::IsolatedZone => {
                let (zone, others): (Vec<IpAddr>, Vec<IpAddr>) =
                    hosts.iter().partition(|other| [host, front_ends[0]].contains(other));
                self.cut(sim, links(&zone, &others), until);
            }
            Plan::FollowersOnly => self.cut(sim, vec![(front_ends[0], members[leader - 1])], until),
            Plan::PartialPartition => self.cut(sim, vec![(members[follower - 1], members[leader - 1])], until),
            Plan::OneWayPartition => {
                let others = if self.rng.random() { members } else { &hosts };
                self.cut_one_way(sim, host, others, until);
            }
            Plan::FlappingLinks => self.flap(sim, &links(&[host], &hosts), until)?,
            Plan::LongRoundTrips => self.separate_zones(sim, &hosts),
            Plan::NarrowLinks => self.world.connections.narrow(links(members, members), NARROW_BYTES_PER_SECOND),
            Plan::SlowDisk => {
                let latency = self.milliseconds(200, 700);
                self.members[target - 1].disk().set_latency(latency);
            }
            Plan::Crashes | Plan::RepeatedElection | Plan::RemovedMembers => unreachable!("{plan} does not last"),
        }
        self.run_until(sim, until)
    }

    fn flap(&mut self, sim: &mut Sim, links: &[Link], until: Duration) -> Result<(), Over> {
        while sim.elapsed() < until {
            let up_at = sim.elapsed() + self.milliseconds(200, 3000);
            self.cut(sim, links.to_vec(), up_at);
            let down_at = up_at + self.milliseconds(200, 3000);
            self.run_until(sim, down_at)?;
        }
        Ok(())
    }

    /// Spreads the hosts over zones with round trips of 100 to 300 ms, for the rest of the run.
    fn separate_zones(&mut self, sim: &Sim, hosts: &[IpAddr]) {
        let latency = self.milliseconds(50, 150);
        for (index, one) in hosts.iter().enumerate() {
            let others = hosts[..index]
                .iter()
                .enumerate()
                .filter(|(other, _)| other % ZONES != index % ZONES);
            others.for_each(|(_, other)| sim.set_link_latency(*one, *other, latency));
        }
    }
}
