//! Runs the chosen scenario, and has the requests of those that need no module of their own.

use std::sync::Arc;

use anyhow::{Result, bail, ensure};
use bytes::Bytes;
use http::Method;
use indicatif::{ProgressBar, ProgressStyle};
use rand::RngExt as _;
use serde_json::json;

use super::args::{Args, Scenario};
use super::client::Client;
use super::kubeconfig::Target;
use super::meter::Meter;
use super::objects::Objects;
use super::report::Report;
use super::run::{Requests, Run, create_namespace, drive, seed_name};
use super::{fairness, fanout, kubelets, traffic};

/// A writer of `update-conflict` counts a failure after this many consecutive conflicts.
const CONFLICTS_MAX: u32 = 10_000;

impl Requests for Run {
    async fn send(&self, client: &mut Client, n: u64, conflicts: &mut u64) -> Result<u64> {
        send_nth(self, client, n, conflicts).await
    }
}

/// Prepares the server, runs the scenario and returns the report.
pub async fn run(args: Args, target: Target) -> Result<Report> {
    ensure!(!args.phases || args.scenario == Scenario::Kubelets, "only kubelets has --phases");
    ensure!(!args.kube_proxy || args.scenario == Scenario::Kubelets, "only kubelets has --kube-proxy");
    ensure!(!args.production || args.scenario == Scenario::Traffic, "only traffic has --production");
    ensure!(
        !args.poisson || (args.scenario == Scenario::Traffic && args.rate > 0.0),
        "--poisson needs traffic at a --rate"
    );

    let mut clients = Vec::new();
    let concurrency = if args.scenario == Scenario::CreateOneAtATime {
        1
    } else {
        args.concurrency
    };
    for _ in 0..args.connections.min(concurrency) {
        clients.push(Client::connect(&target).await?);
    }

    let progress = if args.quiet {
        ProgressBar::hidden()
    } else {
        ProgressBar::new_spinner()
    };
    progress.set_style(ProgressStyle::with_template("{spinner} {msg} {pos} ({per_sec}) {elapsed}")?);

    let tag = format!("{:08x}", rand::rng().random::<u32>());
    let run = Arc::new(Run { objects: Objects::new(&args), args, tag, progress });
    prepare(&run, &mut clients).await?;

    run.progress.set_position(0);
    run.progress.set_message(format!("{:?}", run.args.scenario));
    let mut meter = Meter::start(&run.args.pids)?;
    let mut notes = Vec::new();
    let counters = match run.args.scenario {
        Scenario::WatchFanOut => fanout::run(&run, &target, &clients, &mut meter).await?,
        Scenario::Kubelets => kubelets::run(&run, &target, &clients, &mut meter, &mut notes).await?,
        Scenario::Traffic => traffic::run(&run, &target, &clients, &mut meter).await?,
        Scenario::Fairness => {
            let result = fairness::run(&run, &target).await?;
            notes = result.notes;
            result.counters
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

    let unit = if args.scenario == Scenario::WatchFanOut {
        "events"
    } else {
        "requests"
    };
    Ok(Report {
        unit,
        notes,
        ..measured.report(format!("{:?}", args.scenario), counters, settings)
    })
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
        client
            .expect(Method::POST, &run.objects.collection, body, &[201, 409])
            .await
            .map(drop)
    })
    .await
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
    let path = run
        .objects
        .path(&seed_name(rand::rng().random_range(0..run.args.objects.max(1))));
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
