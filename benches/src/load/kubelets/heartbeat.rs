//! Renews the Lease of a node. Upstream: the controller in `component-helpers/apimachinery/lease`.

use std::time::{Duration, Instant};

use anyhow::Result;
use http::Method;
use tokio::time::sleep;

use super::failure::Failure;
use super::phase::Operation;
use super::rest::Rest;
use crate::load::lease::Lease;

pub const INTERVAL: Duration = Duration::from_secs(10);
const UPDATES_MAX: u32 = 5;
const BACKOFF_MIN: Duration = Duration::from_millis(200);
const BACKOFF_MAX: Duration = Duration::from_secs(7);

pub struct Heartbeat {
    pub node: u64,
    pub rest: Rest,
    pub lease: Lease,
}

impl Heartbeat {
    pub async fn run(mut self, first_delay: Duration) {
        sleep(first_delay).await;
        loop {
            if !self.retry_update().await {
                self.read().await;
                self.retry_update().await;
            }
            sleep(INTERVAL.mul_f64(rand::random_range(1.0..1.04))).await;
        }
    }

    /// Returns whether the Lease is renewed. Upstream: `retryUpdateLease`.
    async fn retry_update(&mut self) -> bool {
        for _ in 0..UPDATES_MAX {
            match self.update().await {
                Ok(()) => return true,
                Err(error) if Failure::of(&error) == Failure::Status(409) => self.read().await,
                Err(_) => {}
            }
        }
        false
    }

    async fn update(&mut self) -> Result<()> {
        let began = Instant::now();
        let lease = &mut self.lease;
        let response = self
            .rest
            .call(Operation::RenewLease, Method::PUT, &lease.path, lease.renewed()?)
            .await?;
        lease.set(&response);
        self.rest.transport.statistics.lease_renewed(self.node, began);
        Ok(())
    }

    /// Upstream: `backoffEnsureLease`.
    async fn read(&mut self) {
        let mut backoff = BACKOFF_MIN;
        loop {
            if let Ok(response) = self.rest.get(Operation::GetAfterFailure, &self.lease.path).await {
                return self.lease.set(&response);
            }
            sleep(backoff).await;
            backoff = BACKOFF_MAX.min(2 * backoff);
        }
    }
}
