//! The request scenarios and the workers that run them.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use bytes::Bytes;
use futures_util::future::try_join_all;
use hdrhistogram::Histogram;
use http::Method;
use indicatif::{ProgressBar, ProgressStyle};
use rand::RngExt as _;
use serde_json::json;

use super::args::{Args, Scenario};
use super::client::Client;
use super::kubeconfig::Target;
use super::meter::Meter;
use super::objects::Objects;
use super::pace::Pace;
use super::report::{Report, histogram, record};
use super::{fairness, fanout, kubelets, traffic};

/// A writer of `update-conflict` counts a failure after this many consecutive conflicts.
const CONFLICTS_MAX: u32 = 10_000;

/// Requests in flight while objects are prepared.
const POPULATE_CONCURRENCY: usize = 128;

/// The counters and latencies of one worker.
pub struct Tally {
    pub done: u64,
    pub failed: u64,
    pub conflicts: u64,
    pub bytes: u64,
    pub latency_us: Histogram<u64>,
    pub first_failure: Option<String>,
}

impl Default for Tally {
    fn default() -> Self {
        Tally { done: 0, failed: 0, conflicts: 0, bytes: 0, latency_us: histogram(), first_failure: None }
    }
}

impl Tally {
    /// Counts one finished request.
    pub fn count(&mut self, latency: Duration, result: Result<u64>) {
        match result {
            Ok(bytes) => {
                self.done += 1;
                self.bytes += bytes;
                record(&mut self.latency_us, latency);
            }
            Err(error) => {
                self.failed += 1;
                self.first_failure.get_or_insert_with(|| format!("{error:#}"));
            }
        }
    }

    pub fn merge(&mut self, other: Tally) {
        self.done += other.done;
        self.failed += other.failed;
        self.conflicts += other.conflicts;
        self.bytes += other.bytes;
        self.latency_us += other.latency_us;
        self.first_failure = self.first_failure.take().or(other.first_failure);
    }
}

/// The state shared by the workers of one run.
pub struct Run {
    pub args: Args,
    pub objects: Objects,
    /// Keeps this run's object names distinct from those of earlier runs in the same namespace.
    pub tag: String,
    pub progress: ProgressBar,
}

impl Run {
    /// Runs `step` for each number below `count`, many at a time, and stops at the first error.
    pub async fn populate(
        &self,
        what: &str,
        clients: &[Client],
        count: u64,
        step: impl AsyncFn(&mut Client, u64) -> Result<()>,
    ) -> Result<()> {
        self.progress.reset();
        self.progress.set_message(format!("preparing {what}"));
        let numbers = parking_lot::Mutex::new(0..count);
        let next = || numbers.lock().next();
        let worker = async |mut client: Client| {
            while let Some(n) = next() {
                step(&mut client, n).await?;
                self.progress.inc(1);
            }
            anyhow::Ok(())
        };
        try_join_all(clients.iter().cycle().take(POPULATE_CONCURRENCY).cloned().map(worker)).await.map(drop)
    }
}

/// The requests that the workers of [`drive`] send.
pub trait Requests: Send + Sync + 'static {
    /// Sends the n-th request and returns the response size in bytes.
    fn send(&self, client: &mut Client, n: u64, conflicts: &mut u64) -> impl Future<Output = Result<u64>> + Send;
}

impl Requests for Run {
    async fn send(&self, client: &mut Client, n: u64, conflicts: &mut u64) -> Result<u64> {
        send_nth(self, client, n, conflicts).await
    }
}

/// Prepares the server, runs the scenario and returns the report.
pub async fn run(args: Args, target: Target) -> Result<Report> {
    ensure!(!args.phases || args.scenario == Scenario::Kubelets, "only kubelets has --phases");
    let mut clients = Vec::new();
    let concurrency = if args.scenario == Scenario::CreateOneAtATime { 1 } else { args.concurrency };
    for _ in 0..args.connections.min(concurrency) {
        clients.push(Client::connect(&target).await?);
    }
    let progress = if args.quiet { ProgressBar::hidden() } else { ProgressBar::new_spinner() };
    progress.set_style(ProgressStyle::with_template("{spinner} {msg} {pos} ({per_sec}) {elapsed}")?);
    let tag = format!("{:08x}", rand::rng().random::<u32>());
    let run = Arc::new(Run { objects: Objects::new(&args), args, tag, progress });
    prepare(&run, &mut clients).await?;

    run.progress.set_position(0);
    run.progress.set_message(format!("{:?}", run.args.scenario));
    let mut meter = Meter::start(&run.args.pids)?;
    let mut notes = Vec::new();
    let tally = match run.args.scenario {
        Scenario::WatchFanOut => fanout::run(&run, &target, &clients, &mut meter).await?,
        Scenario::Kubelets => kubelets::run(&run, &target, &clients, &mut meter, &mut notes).await?,
        Scenario::Traffic => traffic::run(&run, &target, &clients, &mut meter).await?,
        Scenario::Fairness => {
            let result = fairness::run(&run, &target).await?;
            notes = result.notes;
            result.tally
        }
        _ => drive(&run, &clients, concurrency, &run).await?,
    };
    let measured = meter.stop()?;
    run.progress.finish_and_clear();
    let args = &run.args;
    let settings = json!({
        "concurrency": concurrency, "connections": clients.len(), "rate": args.rate, "kind": format!("{:?}", args.kind),
        "size": args.size, "objects": args.objects, "limit": args.limit, "watchers": args.watchers,
    });
    let unit = if args.scenario == Scenario::WatchFanOut { "events" } else { "requests" };
    Ok(Report { unit, notes, ..measured.report(format!("{:?}", args.scenario), tally, settings) })
}

/// Creates the namespace and the objects that the scenario reads.
async fn prepare(run: &Arc<Run>, clients: &mut [Client]) -> Result<()> {
    create_namespace(&mut clients[0], &run.args.namespace).await?;
    let needed = match run.args.scenario {
        Scenario::Get | Scenario::List | Scenario::ListPaged | Scenario::Mixed | Scenario::Fairness => run.args.objects,
        Scenario::UpdateConflict => 1,
        _ => 0,
    };
    if run.args.scenario == Scenario::Fairness {
        fairness::prepare(run, &mut clients[0]).await?;
    }
    run.populate("objects", clients, needed, async |client, n| {
        let body = run.objects.manifest(&seed_name(n));
        client.expect(Method::POST, &run.objects.collection, body, &[201, 409]).await.map(drop)
    })
    .await
}

/// Creates a namespace and its default ServiceAccount, without which kube-apiserver admits no Pod. No controller may be
/// running to create that.
pub async fn create_namespace(client: &mut Client, name: &str) -> Result<()> {
    client.create_if_absent("/api/v1/namespaces", &json!({"metadata": {"name": name}})).await?;
    let accounts = format!("/api/v1/namespaces/{name}/serviceaccounts");
    client.create_if_absent(&accounts, &json!({"metadata": {"name": "default"}})).await
}

/// The name of the n-th prepared object.
pub fn seed_name(n: u64) -> String {
    format!("seed-{n:06}")
}

/// Sends `requests` at the run's pace.
pub async fn drive(
    run: &Arc<Run>,
    clients: &[Client],
    concurrency: u32,
    requests: &Arc<impl Requests>,
) -> Result<Tally> {
    let pace = Arc::new(Pace::new(run.args.requests, run.args.seconds, run.args.rate));
    let workers: Vec<_> = (0..concurrency as usize)
        .map(|i| {
            let (run, pace, mut client) = (run.clone(), pace.clone(), clients[i % clients.len()].clone());
            let requests = requests.clone();
            tokio::spawn(async move {
                let mut tally = Tally::default();
                while let Some(ticket) = pace.ticket().await {
                    let result = requests.send(&mut client, ticket.number, &mut tally.conflicts).await;
                    tally.count(ticket.due.elapsed(), result);
                    run.progress.inc(1);
                }
                tally
            })
        })
        .collect();
    let mut total = Tally::default();
    for worker in workers {
        total.merge(worker.await?);
    }
    Ok(total)
}

/// Sends the n-th request of the run and returns the response size in bytes.
async fn send_nth(run: &Run, client: &mut Client, n: u64, conflicts: &mut u64) -> Result<u64> {
    let objects = &run.objects;
    let roll: u32 = rand::rng().random_range(0..100);
    match run.args.scenario {
        Scenario::Create | Scenario::CreateOneAtATime => create(run, client, n).await,
        Scenario::Get => get(run, client).await,
        Scenario::List => client.get(&objects.collection).await,
        Scenario::ListPaged => list_page(run, client).await,
        Scenario::UpdateConflict => update(run, client, n, conflicts).await,
        Scenario::Mixed => match roll {
            0..70 => get(run, client).await,
            70..85 => create(run, client, n).await,
            85..95 => {
                let path = objects.path(&seed_name(rand::rng().random_range(0..run.args.objects.max(1))));
                let patch = Bytes::from(json!({"metadata": {"annotations": {"n": n.to_string()}}}).to_string());
                send_expecting(client, Method::PATCH, &path, "application/merge-patch+json", patch, 200).await
            }
            _ => list_page(run, client).await,
        },
        Scenario::WatchFanOut | Scenario::Fairness | Scenario::Kubelets | Scenario::Traffic => {
            bail!("{:?} has workers of its own", run.args.scenario)
        }
    }
}

async fn create(run: &Run, client: &mut Client, n: u64) -> Result<u64> {
    let body = run.objects.manifest(&format!("run-{}-{n}", run.tag));
    send_expecting(client, Method::POST, &run.objects.collection, "application/json", body, 201).await
}

async fn get(run: &Run, client: &mut Client) -> Result<u64> {
    let path = run.objects.path(&seed_name(rand::rng().random_range(0..run.args.objects.max(1))));
    client.get(&path).await
}

async fn list_page(run: &Run, client: &mut Client) -> Result<u64> {
    let path = format!("{}?limit={}", run.objects.collection, run.args.limit);
    client.get(&path).await
}

/// Reads and updates the contended object, retrying on conflicts.
async fn update(run: &Run, client: &mut Client, n: u64, conflicts: &mut u64) -> Result<u64> {
    let path = run.objects.path(&seed_name(0));
    for _ in 0..CONFLICTS_MAX {
        let mut object = client.expect(Method::GET, &path, Bytes::new(), &[200]).await?;
        object["metadata"]["annotations"]["writer"] = json!(format!("{}-{n}", run.tag));
        let body = Bytes::from(object.to_string());
        match client.exchange(Method::PUT, &path, "application/json", body).await? {
            (status, bytes) if status.as_u16() == 200 => return Ok(bytes),
            (status, _) if status.as_u16() == 409 => *conflicts += 1,
            (status, _) => bail!("PUT {path}: {status}"),
        }
    }
    bail!("PUT {path}: {CONFLICTS_MAX} conflicts in a row")
}

/// Sends a request that must return status `want`, and returns the response size in bytes.
async fn send_expecting(
    client: &mut Client,
    method: Method,
    path: &str,
    content_type: &str,
    body: Bytes,
    want: u16,
) -> Result<u64> {
    let (status, bytes) = client.exchange(method.clone(), path, content_type, body).await?;
    if status.as_u16() != want {
        bail!("{method} {path}: {status}, expected {want}");
    }
    Ok(bytes)
}
