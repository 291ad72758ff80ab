//! Faults that outlast the product's timeouts. Each runs alone and leaves a connected majority, so progress is checked.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use http::Method;
use rand::distr::{Alphanumeric, SampleString};

use super::{Injector, cut_between};
use crate::hung_disk::SyncFault;
use crate::torture::cluster::host_of;
use crate::torture::faults::Degradation;
use crate::torture::network::Rule;
use crate::torture::progress::{self, PROBES};
use crate::torture::relay::Shape;

/// The front-end whose links are cut.
const FRONT_END: &str = "apiserver-1";
const FRONT_END_NUMBER: usize = 1;
/// 1 Mbit/s, with a round trip of 10 ms.
const NARROW: Shape = Shape {
    delay: Duration::from_millis(5),
    time_per_byte: Duration::from_micros(8),
};
/// In base64 this takes 7 s on a narrow link, which is longer than any timeout between members.
const LARGE_VALUE_BYTES: usize = 650_000;
const SLOW_FSYNC: Duration = Duration::from_millis(500);

impl Injector {
    /// Degrades the member `name` for `hold`.
    pub(super) fn degrade(&self, degradation: Degradation, name: &str, hold: Duration) -> Result<()> {
        let cluster = &*self.cluster;
        let member = [host_of(name)];
        let observe = || self.observe(degradation, hold);
        match degradation {
            Degradation::IsolatedZone => {
                let zone = [host_of(name), host_of(FRONT_END)];
                let others = Vec::from_iter(self.other_hosts(name).into_iter().filter(|host| !zone.contains(host)));
                self.with_rules(&cut_between(&zone, &others), observe)
            }
            Degradation::FollowersOnly => self.with_rules(&cut_between(&member, &[host_of(FRONT_END)]), observe),
            Degradation::PartialPartition => {
                let other = cluster
                    .voters()
                    .into_iter()
                    .find(|other| other != name)
                    .context("no other member")?;
                self.with_rules(&cut_between(&member, &[host_of(&other)]), observe)
            }
            Degradation::OneWay { is_inbound: true } => self.with_rules(&self.drop_inbound(name), observe),
            Degradation::OneWay { is_inbound: false } => self.with_rules(&self.drop_outbound(name), observe),
            Degradation::FlappingLinks => std::thread::scope(|scope| {
                let flapping = scope.spawn(|| self.flap(&cut_between(&member, &self.other_hosts(name)), hold));
                observe().and(flapping.join().ok().context("the flapping panicked")?)
            }),
            Degradation::RoundTrip(ms) => {
                let shape = Shape::delayed(Duration::from_millis(ms.into()) / 2);
                self.with_relays(name, &cluster.front_ends(), shape, observe)
            }
            Degradation::NarrowLinks => self.with_relays(name, &[], NARROW, || {
                // Compression would shrink a regular value to nothing.
                let large = progress::probe(&Alphanumeric.sample_string(&mut rand::rng(), LARGE_VALUE_BYTES));
                let api = self.api.clone();
                self.runtime
                    .spawn(async move { api.send(0, Method::POST, PROBES, large).await });
                observe()
            }),
            Degradation::SlowDisk => cluster.with_sync_fault(&[name.to_owned()], SyncFault::Slow(SLOW_FSYNC), observe),
        }?;

        self.runtime
            .block_on(self.api.retry(Method::DELETE, PROBES, String::new()))
            .map(drop)
    }

    fn observe(&self, degradation: Degradation, hold: Duration) -> Result<()> {
        let cut_off = (degradation == Degradation::IsolatedZone).then_some(FRONT_END_NUMBER);
        self.runtime.block_on(progress::check(&self.api, cut_off, hold))
    }

    fn flap(&self, rules: &[Rule], hold: Duration) -> Result<()> {
        let end = Instant::now() + hold;
        let period = || Duration::from_millis(rand::random_range(200..3000));
        while Instant::now() < end {
            self.hold_rules(rules, period())?;
            std::thread::sleep(period());
        }
        Ok(())
    }
}
