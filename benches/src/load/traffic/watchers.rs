//! The watches of `traffic`. Each counts its events, so that a server cannot save time by losing some.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use http::Method;
use tokio::task::JoinSet;

use super::fixtures::{Fixtures, NODES};
use super::senders::Senders;
use crate::load::client::Client;
use crate::load::events::{Events, INITIAL_EVENTS, watch_path};
use crate::load::row::Row;

const WATCHERS_OF_ALL: usize = 10;
const TIMEOUT_SECONDS: u64 = 3600;
/// How long after the last write all events must have arrived.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);

/// Opens the watches that see the `count` writes of `row`, each on its own connection.
pub async fn start(
    senders: &Senders,
    client: &mut Client,
    fixtures: &Fixtures,
    row: Row,
    count: u64,
) -> Result<JoinSet<Result<()>>> {
    let mut watchers = JoinSet::new();
    let watches: Vec<(String, u64)> = match row {
        Row::PatchStatusWatched => vec![(fixtures.core("pods"), count); WATCHERS_OF_ALL],
        // The writes go to the nodes in turns.
        Row::PatchStatusWatchedByNode => (0..NODES)
            .map(|node| (fixtures.pods_of_node(node), count.saturating_sub(node).div_ceil(NODES)))
            .collect(),
        _ => return Ok(watchers),
    };

    let list = client
        .expect(Method::GET, &fixtures.core("pods?limit=1"), Bytes::new(), &[200])
        .await?;
    let version = list["metadata"]["resourceVersion"]
        .as_str()
        .context("a list without resourceVersion")?;

    for (number, (path, events)) in (0..).zip(watches) {
        let node = if row == Row::PatchStatusWatchedByNode {
            senders.node(&fixtures.node(number)).await?
        } else {
            None
        };
        let mut client = match node {
            Some(node) => node,
            None => senders.controller().await?,
        };

        let mut watch = open(&mut client, &path, &format!("resourceVersion={version}")).await?;
        let mut version = version.to_owned();
        watchers.spawn(async move {
            let mut missing = events;
            while missing > 0 {
                match watch.next().await? {
                    Some(event) => {
                        missing -= u64::from(!event.is_bookmark);
                        version = event.metadata.resource_version;
                    }
                    // kube-apiserver ends a watch that it cannot feed in time, and an informer then resumes.
                    None => watch = open(&mut client, &path, &format!("resourceVersion={version}")).await?,
                }
            }
            Ok(())
        });
    }
    Ok(watchers)
}

/// Waits until each watch has received its events.
pub async fn finish(watchers: JoinSet<Result<()>>) -> Result<()> {
    tokio::time::timeout(DRAIN_TIMEOUT, watchers.join_all())
        .await
        .context("events are missing")?
        .into_iter()
        .collect()
}

/// Starts an informer and ends it once it has its `expected` objects. Returns their size in bytes.
pub async fn sync(client: &mut Client, collection: &str, expected: u64) -> Result<u64> {
    let mut watch = open(client, collection, INITIAL_EVENTS).await?;
    let mut objects = 0;
    let mut total = 0;
    loop {
        let event = watch.next().await?.context("a watch ended during its initial events")?;
        if event.is_bookmark {
            break;
        }
        objects += 1;
        total += event.bytes;
    }

    ensure!(objects == expected, "{collection} has {objects} objects, not {expected}");
    Ok(total)
}

async fn open(client: &mut Client, collection: &str, start: &str) -> Result<Events> {
    let path = watch_path(collection, start, TIMEOUT_SECONDS);
    let response = client.send(Method::GET, &path, "", Bytes::new()).await?;
    ensure!(response.status() == 200, "GET {path}: {}", response.status());
    Ok(Events::new(response.into_body()))
}
