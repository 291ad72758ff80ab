//! A watcher that follows all objects through one front-end and resumes when its stream ends. It checks that events
//! arrive in order, without duplicates or gaps.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use futures_util::TryStreamExt;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::ResourceExt;
use kube::api::{Api, WatchEvent, WatchParams};
use tokio::sync::watch;

use super::ledger::{Ledger, is_root_ca_config_map, revision_of, value_of};
use crate::wait::TIMEOUT;

/// A stream that is idle for this long is reopened, because its server may have died without closing it.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);
const BACKOFF: Duration = Duration::from_millis(50);

#[derive(Default)]
struct ReceivedEvents {
    /// Revision and value of each put.
    puts: Vec<(u64, u64)>,
    deleted: bool,
}

pub(super) async fn run(
    index: usize,
    api: Api<ConfigMap>,
    from: String,
    ledger: Arc<Ledger>,
    stop: watch::Receiver<bool>,
) -> Result<()> {
    let mut last: u64 = from.parse()?;
    let mut received: BTreeMap<String, ReceivedEvents> = BTreeMap::new();
    let mut stopped_at = None;

    loop {
        if *stop.borrow() {
            // Events for acknowledged writes may still be in flight.
            let missing = missing(&ledger, &received);
            if missing.is_empty() {
                return Ok(());
            }

            let since = *stopped_at.get_or_insert_with(Instant::now);
            ensure!(
                since.elapsed() < TIMEOUT,
                "watcher {index} has not seen {} acknowledged writes, at {last}: {:?}",
                missing.len(),
                &missing[..missing.len().min(5)]
            );
        }

        let parameters = WatchParams::default().timeout(60);
        let Ok(Ok(stream)) = tokio::time::timeout(IDLE_TIMEOUT, api.watch(&parameters, &last.to_string())).await else {
            tokio::time::sleep(BACKOFF).await;
            continue;
        };

        let mut stream = std::pin::pin!(stream);
        // An error or the end of the stream means that the server went away. Resume from the same revision.
        while let Ok(Ok(Some(event))) = tokio::time::timeout(IDLE_TIMEOUT, stream.try_next()).await {
            let object = match &event {
                WatchEvent::Added(object) | WatchEvent::Modified(object) | WatchEvent::Deleted(object) => object,
                WatchEvent::Bookmark(bookmark) => {
                    let revision: u64 = bookmark.metadata.resource_version.parse()?;
                    ensure!(revision >= last, "watcher {index}: a bookmark of {revision} after {last}");
                    last = revision;
                    continue;
                }
                // The store keeps minutes of history, and no outage in these tests is that long.
                WatchEvent::Error(status) if status.code == 410 => {
                    bail!("watcher {index}: {} at {last}", status.message)
                }
                WatchEvent::Error(_) => break,
            };

            let revision = revision_of(object)?;
            let name = object.name_any();
            ensure!(revision > last, "watcher {index}: {name} at {revision} came after {last}");
            last = revision;

            if is_root_ca_config_map(&name) {
                continue;
            }

            let entry = received.entry(name.clone()).or_default();
            match event {
                WatchEvent::Added(_) => {
                    ensure!(entry.puts.is_empty(), "watcher {index}: {name} was added twice");
                    entry.puts.push((revision, value_of(object)?));
                }
                WatchEvent::Modified(_) => {
                    ensure!(!entry.puts.is_empty() && !entry.deleted, "watcher {index}: {name} was never added");
                    entry.puts.push((revision, value_of(object)?));
                }
                _ => {
                    ensure!(!entry.deleted, "watcher {index}: {name} was deleted twice");
                    entry.deleted = true;
                }
            }

            if *stop.borrow() && missing(&ledger, &received).is_empty() {
                return Ok(());
            }
        }
    }
}

/// Returns the acknowledged writes whose events have not arrived.
fn missing(ledger: &Ledger, received: &BTreeMap<String, ReceivedEvents>) -> Vec<String> {
    let empty = ReceivedEvents::default();
    let mut missing = Vec::new();
    for (name, (puts, deleted)) in ledger.expected_events() {
        let received = received.get(&name).unwrap_or(&empty);
        for put in puts {
            if received.puts.binary_search(&put).is_err() {
                missing.push(format!("{name} at {}", put.0));
            }
        }

        if deleted && !received.deleted {
            missing.push(format!("{name} deleted"));
        }
    }
    missing
}
