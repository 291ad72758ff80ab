//! The `fairness` scenario: one user floods the server with expensive requests while another, the victim, sends cheap
//! ones at a low rate.
//!
//! Both users are impersonated, which the kubeconfig's user must be allowed to do. The victim's latency is measured
//! first without the flood and then with it.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use anyhow::{Result, anyhow, ensure};
use bytes::Bytes;
use hdrhistogram::Histogram;
use http::Method;
use serde_json::json;

use super::args::VictimKind;
use super::client::Client;
use super::counters::Counters;
use super::flood::{self, Flood};
use super::kubeconfig::Target;
use super::pace::Pace;
use super::run::{Run, seed_name};

const VICTIM: &str = "kuorum-load-victim";
/// The victim's requests per second, unless `--rate` is set.
const VICTIM_RATE: f64 = 50.0;

/// The victim's measurements, with notes for the report.
pub struct FairnessResult {
    /// The measurements during the flood.
    pub counters: Counters,
    pub notes: Vec<String>,
}

/// Grants all users of the scenario access to the run's namespace.
pub async fn prepare(run: &Run, client: &mut Client) -> Result<()> {
    let subject = |name: &str| json!({"kind": "User", "apiGroup": "rbac.authorization.k8s.io", "name": name});
    let subjects: Vec<_> = flood::users(&run.args)
        .iter()
        .map(String::as_str)
        .chain([VICTIM])
        .map(subject)
        .collect();
    let binding = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "RoleBinding", "metadata": {"generateName": "kuorum-load-"},
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "cluster-admin"},
        "subjects": subjects,
    });

    let path = format!("/apis/rbac.authorization.k8s.io/v1/namespaces/{}/rolebindings", run.args.namespace);
    client
        .expect(Method::POST, &path, Bytes::from(binding.to_string()), &[201])
        .await?;
    flood::prepare(&run.args, client).await
}

pub async fn run(run: &Arc<Run>, target: &Target) -> Result<FairnessResult> {
    let victim = Client::connect(target).await?.as_user(VICTIM)?;
    let quiet = run_victim(run, victim.clone()).await?;
    ensure!(quiet.rejected == 0, "the victim was throttled before the flood began");

    let flood = Arc::new(Flood::default());
    let thread = std::thread::spawn({
        let run = run.clone();
        let target = target.clone();
        let flood = flood.clone();
        move || flood.send(&run, &target)
    });
    let flooded = run_victim(run, victim).await;
    flood.stop.store(true, Ordering::Relaxed);
    thread.join().map_err(|_| anyhow!("the flood panicked"))??;

    let flooded = flooded?;
    let notes = vec![
        format!("victim, quiet:       {}", format_latency(&quiet.counters.latency_us)),
        format!("victim, in a flood:  {}, {} rejected", format_latency(&flooded.counters.latency_us), flooded.rejected),
        format!(
            "flood: {} requests served, {} rejected",
            flood.served.load(Ordering::Relaxed),
            flood.rejected.load(Ordering::Relaxed)
        ),
    ];
    Ok(FairnessResult { counters: flooded.counters, notes })
}

fn format_latency(latency_us: &Histogram<u64>) -> String {
    let millis_at = |percentile| latency_us.value_at_percentile(percentile) as f64 / 1000.0;
    format!(
        "p50 {:.2} ms, p99 {:.2} ms, max {:.2} ms, {} requests",
        millis_at(50.0),
        millis_at(99.0),
        millis_at(100.0),
        latency_us.len()
    )
}

struct VictimStats {
    counters: Counters,
    rejected: u64,
}

/// Sends the victim's requests on schedule, each in its own task so that a slow request does not delay the next.
async fn run_victim(run: &Arc<Run>, client: Client) -> Result<VictimStats> {
    let rate = if run.args.rate > 0.0 { run.args.rate } else { VICTIM_RATE };
    let pace = Pace::new(run.args.requests, run.args.seconds, rate);
    let mut requests = Vec::new();
    while let Some(ticket) = pace.ticket().await {
        let mut client = client.clone();
        let (method, path, body) = request(run);
        requests.push(tokio::spawn(async move {
            let response = client.exchange(method, &path, flood::MERGE_PATCH, body).await;
            (ticket.due.elapsed(), response)
        }));
    }

    let mut stats = VictimStats { counters: Counters::default(), rejected: 0 };
    for request in requests {
        let (latency, response) = request.await?;
        match response {
            Ok((status, _)) if status.as_u16() == 429 => stats.rejected += 1,
            Ok((status, bytes)) if status.is_success() => stats.counters.count(latency, Ok(bytes)),
            Ok((status, _)) => stats.counters.count(latency, Err(anyhow::anyhow!("{status}"))),
            Err(error) => stats.counters.count(latency, Err(error)),
        }
        run.progress.inc(1);
    }
    Ok(stats)
}

/// Method, path and body of one of the victim's requests.
fn request(run: &Run) -> (Method, String, Bytes) {
    let object = run.objects.path(&seed_name(0));
    match run.args.victim {
        VictimKind::Get => (Method::GET, object, Bytes::new()),
        VictimKind::List => (Method::GET, format!("{}?limit={}", run.objects.collection, run.args.limit), Bytes::new()),
        VictimKind::Patch => (Method::PATCH, object, flood::annotation_patch()),
        VictimKind::Livez => (Method::GET, "/livez".to_owned(), Bytes::new()),
    }
}
