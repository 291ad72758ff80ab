//! Informers of all Pods that have fallen behind. Each ends when it has caught up, and fails if that took a list.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use tokio::time::sleep;

use super::cluster::ALL_PODS;
use super::phase::Operation;
use super::reflector::{Reflector, Update};
use super::rest::Rest;

/// Stops reading after the first event.
pub async fn pause(rest: Rest, duration: Duration) {
    let mut pods = Reflector::new(&rest, ALL_PODS, Some(rest.transport.statistics.pod_version()));
    pods.next().await;
    sleep(duration).await;
    catch_up(&rest, pods, Operation::CatchUpAfterPause).await;
}

pub async fn resume(rest: Rest, version: u64) {
    catch_up(&rest, Reflector::new(&rest, ALL_PODS, Some(version)), Operation::CatchUpFromVersion).await;
}

async fn catch_up(rest: &Rest, pods: Reflector, operation: Operation) {
    let began = Instant::now();
    let statistics = &rest.transport.statistics;
    let result = read_until(pods, statistics.pod_version()).await;
    statistics.record(operation, began, result.as_ref().map(|()| 0));
}

async fn read_until(mut pods: Reflector, version: u64) -> Result<()> {
    while pods.version.parse::<u64>()? < version {
        ensure!(matches!(pods.next().await, Update::Changed(_)), "it had to list again");
    }
    Ok(())
}
