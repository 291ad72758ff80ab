//! The scheduler or the controller manager: it watches all Pods while it leads. Upstream: client-go's `LeaderElector`.

use std::time::Duration;

use anyhow::Result;
use http::Method;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

use super::cluster::ALL_PODS;
use super::phase::{Count, Operation};
use super::reflector::Reflector;
use super::rest::Rest;
use crate::load::lease::Lease;

const LEASE_DURATION: Duration = Duration::from_secs(15);
const RENEW_DEADLINE: Duration = Duration::from_secs(10);
const RETRY_PERIOD: Duration = Duration::from_secs(2);

pub struct Controller {
    pub rest: Rest,
    pub lease: Lease,
}

impl Controller {
    pub async fn run(mut self) {
        let mut version = Some(self.rest.transport.statistics.pod_version());
        loop {
            let pods = Reflector::new(&self.rest, ALL_PODS, version.take());
            tokio::select! {
                () = pods.run() => {}
                () = self.lead() => {}
            }

            // The process exits. The next one waits for the Lease to expire, and then lists.
            self.rest.transport.add(Count::LostElections, 1);
            self.rest = self.rest.new_process();
            let _outage = self.rest.transport.statistics.begin_outage();
            sleep(LEASE_DURATION).await;
            self.renew().await;
            self.rest.transport.add(Count::Relists, 1);
        }
    }

    async fn lead(&mut self) {
        while timeout(RENEW_DEADLINE, self.renew()).await.is_ok() {
            sleep(RETRY_PERIOD).await;
        }
    }

    async fn renew(&mut self) {
        let mut attempts = interval(RETRY_PERIOD);
        attempts.set_missed_tick_behavior(MissedTickBehavior::Skip);
        loop {
            attempts.tick().await;
            if self.update().await.is_ok() || self.read_and_update().await.is_ok() {
                return;
            }
        }
    }

    async fn read_and_update(&mut self) -> Result<()> {
        let response = self.rest.get(Operation::LeaderElection, &self.lease.path).await?;
        self.lease.set(&response);
        self.update().await
    }

    async fn update(&mut self) -> Result<()> {
        let lease = &mut self.lease;
        let response = self
            .rest
            .call(Operation::LeaderElection, Method::PUT, &lease.path, lease.renewed()?)
            .await?;
        lease.set(&response);
        Ok(())
    }
}
