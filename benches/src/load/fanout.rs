//! Watch fan-out: many watches of one collection, and how long each created object takes to reach every one.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use bytes::Bytes;
use http::Method;

use super::client::Client;
use super::kubeconfig::Target;
use super::meter::Meter;
use super::pace::Pace;
use super::watch::Watch;

use super::scenario::{Run, Tally};

/// A watch that is behind by this long after the last create counts what it missed as failed.
const DRAIN: Duration = Duration::from_secs(30);

/// When each object of the run was sent.
type Sent = Arc<Mutex<HashMap<String, Instant>>>;

/// Opens the watches, creates objects at the pace of the run, waits until every watch has seen every object.
pub async fn run(run: &Arc<Run>, target: &Target, clients: &[Client], meter: &mut Meter) -> Result<Tally> {
    let mut first = clients[0].clone();
    let list = first.expect(Method::GET, &format!("{}?limit=1", run.objects.collection), Bytes::new(), &[200]).await?;
    let version = list["metadata"]["resourceVersion"].as_str().context("a list without resourceVersion")?;

    let sent: Sent = Arc::default();
    let (total, wanted) = tokio::sync::watch::channel(u64::MAX);

    let mut watches = Vec::new();
    let mut client = Client::connect(target).await?;
    for i in 0..run.args.watchers {
        if i > 0 && i % run.args.watchers_per_connection == 0 {
            client = Client::connect(target).await?;
        }
        let watch = open(run, &mut client, version).await?;
        watches.push(tokio::spawn(follow(run.clone(), client.clone(), watch, sent.clone(), wanted.clone())));
    }

    meter.restart()?;
    let pace = Arc::new(Pace::new(run.args.requests, run.args.seconds, run.args.rate));
    let creators: Vec<_> = (0..run.args.concurrency as usize)
        .map(|i| {
            let (run, pace, sent) = (run.clone(), pace.clone(), sent.clone());
            let mut client = clients[i % clients.len()].clone();
            tokio::spawn(async move {
                let mut created = 0;
                while let Some(ticket) = pace.ticket().await {
                    let name = format!("fan-{}-{}", run.tag, ticket.number);
                    let body = run.objects.manifest(&name);
                    lock(&sent).insert(name, Instant::now());
                    client.expect(Method::POST, &run.objects.collection, body, &[201]).await?;
                    created += 1;
                }
                anyhow::Ok(created)
            })
        })
        .collect();
    let mut created: u64 = 0;
    for creator in creators {
        created += creator.await??;
    }
    total.send_replace(created);
    let mut tally = Tally::default();
    for watch in watches {
        tally.merge(watch.await?);
    }
    Ok(tally)
}

async fn open(run: &Run, client: &mut Client, version: &str) -> Result<Watch> {
    Watch::open(client, &format!("{}?watch=1&resourceVersion={version}&timeoutSeconds=600", run.objects.collection))
        .await
}

/// Reads one watch until it has seen as many objects as `wanted` says, once that is known.
async fn follow(
    run: Arc<Run>,
    mut client: Client,
    mut watch: Watch,
    sent: Sent,
    mut wanted: tokio::sync::watch::Receiver<u64>,
) -> Tally {
    let mut tally = Tally::default();

    let mut deadline = None;
    while tally.done < *wanted.borrow_and_update() {
        let added = tokio::select! {
            biased;
            added = watch.added() => added,
            _ = wanted.changed() => { deadline = Some(tokio::time::Instant::now() + DRAIN); continue }
            () = async { match deadline { Some(at) => tokio::time::sleep_until(at).await, None => std::future::pending().await } } => break,
        };
        let Some(added) = added else {
            // kube-apiserver ends a watch that lags in a burst; an informer would resume it.
            let Some(version) = watch.version() else { break };
            let Ok(resumed) = open(&run, &mut client, version).await else { break };
            watch = resumed;
            continue;
        };
        if let Some(started) = lock(&sent).get(&added.name) {
            run.progress.inc(1);
            tally.count(started.elapsed(), Ok(added.bytes));
        }
    }
    let wanted = *wanted.borrow();
    if wanted != u64::MAX && tally.done < wanted {
        tally.failed += wanted - tally.done;
        tally.example = Some(format!("a watch ended after {} of {wanted} events", tally.done));
    }
    tally
}

fn lock(sent: &Sent) -> std::sync::MutexGuard<'_, HashMap<String, Instant>> {
    sent.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}
