//! A bad DaemonSet. Its agents list all Pods in a loop: a third each at once, in pages, and as a streaming list.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::cluster::ALL_PODS;
use super::phase::{Count, Operation};
use super::rest::Rest;
use crate::load::events::{INITIAL_EVENTS, watch_path};

/// An agent waits for up to this long at its start and after a failure.
const DELAY_MAX: Duration = Duration::from_secs(2);

pub async fn run(rest: Rest, agents: usize) {
    let ways = [Operation::AgentList, Operation::AgentPagedList, Operation::AgentStreamingList];
    let agents: JoinSet<()> = ways
        .into_iter()
        .cycle()
        .take(agents)
        .map(|way| agent(rest.new_process(), way))
        .collect();
    agents.join_all().await;
}

async fn agent(rest: Rest, way: Operation) {
    loop {
        sleep(DELAY_MAX.mul_f64(rand::random())).await;
        while let Ok(bytes) = list(&rest, way).await {
            rest.transport.add(Count::CompletedLists, 1);
            rest.transport.add(Count::CompletedListBytes, bytes);
        }
    }
}

async fn list(rest: &Rest, way: Operation) -> Result<u64> {
    let began = Instant::now();
    let result = match way {
        Operation::AgentStreamingList => stream_list(rest).await,
        Operation::AgentPagedList => rest.list_in_pages(ALL_PODS, "").await.map(|list| list.bytes),
        _ => rest.list(ALL_PODS, "0").await.map(|list| list.bytes),
    };
    rest.transport.statistics.record(way, began, result.as_ref().copied());
    result
}

async fn stream_list(rest: &Rest) -> Result<u64> {
    let path = watch_path(ALL_PODS, INITIAL_EVENTS, rand::random_range(300..600));
    let mut events = rest.watch(&path).await?;
    let mut bytes = 0;
    loop {
        let event = events.next().await.inspect_err(|error| rest.count_status(error))?;
        let event = event.context("the watch ended during its initial events")?;
        if event.is_bookmark {
            return Ok(bytes);
        }
        bytes += event.bytes;
        rest.transport.add(Count::ListBytes, event.bytes);
    }
}
