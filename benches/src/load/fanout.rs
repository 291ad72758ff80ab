//! The `watch-fan-out` scenario: measures how long each created object takes to reach each of many watches.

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

use super::counters::Counters;
use super::run::Run;

/// Events that a watch has not received this long after the last create count as failures.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);

/// The send time of each created object, by name.
type SendTimes = Arc<Mutex<HashMap<String, Instant>>>;

/// Opens the watches, creates objects at the run's pace, and waits until every watch has received every object.
pub async fn run(run: &Arc<Run>, target: &Target, clients: &[Client], meter: &mut Meter) -> Result<Counters> {
    let mut first = clients[0].clone();
    let list = first
        .expect(Method::GET, &format!("{}?limit=1", run.objects.collection), Bytes::new(), &[200])
        .await?;
    let version = list["metadata"]["resourceVersion"]
        .as_str()
        .context("a list without resourceVersion")?;

    let sent: SendTimes = Arc::default();
    let (total, expected) = tokio::sync::watch::channel(u64::MAX);

    let mut watches = Vec::new();
    let mut client = Client::connect(target).await?;
    for i in 0..run.args.watchers {
        if i > 0 && i % run.args.watchers_per_connection == 0 {
            client = Client::connect(target).await?;
        }
        let watch = open(run, &mut client, version).await?;
        watches.push(tokio::spawn(follow(run.clone(), client.clone(), watch, sent.clone(), expected.clone())));
    }

    meter.restart()?;
    let pace = Arc::new(Pace::new(run.args.requests, run.args.seconds, run.args.rate));
    let creators: Vec<_> = (0..run.args.concurrency as usize)
        .map(|i| {
            let run = run.clone();
            let pace = pace.clone();
            let sent = sent.clone();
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
    let mut counters = Counters::default();
    for watch in watches {
        counters.merge(watch.await?);
    }
    Ok(counters)
}

async fn open(run: &Run, client: &mut Client, version: &str) -> Result<Watch> {
    Watch::open(client, &format!("{}?watch=1&resourceVersion={version}&timeoutSeconds=600", run.objects.collection))
        .await
}

/// Reads one watch until it has received `expected` objects. That number is set when the creates end.
async fn follow(
    run: Arc<Run>,
    mut client: Client,
    mut watch: Watch,
    sent: SendTimes,
    mut expected: tokio::sync::watch::Receiver<u64>,
) -> Counters {
    let mut counters = Counters::default();

    let mut deadline = None;
    while counters.done < *expected.borrow_and_update() {
        let added = tokio::select! {
            biased;
            added = watch.next_added() => added,
            _ = expected.changed() => { deadline = Some(tokio::time::Instant::now() + DRAIN_TIMEOUT); continue }
            () = async { match deadline { Some(at) => tokio::time::sleep_until(at).await, None => std::future::pending().await } } => break,
        };
        let Some(added) = added else {
            // kube-apiserver closes a watch that lags during a burst. Resume it, as an informer would.
            let Some(version) = watch.version() else { break };
            let Ok(resumed) = open(&run, &mut client, version).await else {
                break;
            };
            watch = resumed;
            continue;
        };

        if let Some(started) = lock(&sent).get(&added.name) {
            run.progress.inc(1);
            counters.count(started.elapsed(), Ok(added.bytes));
        }
    }

    let expected = *expected.borrow();
    if expected != u64::MAX && counters.done < expected {
        counters.failed += expected - counters.done;
        counters.first_failure = Some(format!("a watch ended after {} of {expected} events", counters.done));
    }
    counters
}

fn lock(sent: &SendTimes) -> std::sync::MutexGuard<'_, HashMap<String, Instant>> {
    sent.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}
