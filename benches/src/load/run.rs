//! What all scenarios share: the state of a run, the preparation of objects, and the paced workers.

use std::sync::Arc;

use anyhow::Result;
use futures_util::future::try_join_all;
use indicatif::ProgressBar;
use serde_json::json;

use super::args::Args;
use super::client::Client;
use super::counters::Counters;
use super::objects::Objects;
use super::pace::Pace;

/// Requests in flight while objects are prepared.
const POPULATE_CONCURRENCY: usize = 128;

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

        try_join_all(clients.iter().cycle().take(POPULATE_CONCURRENCY).cloned().map(worker))
            .await
            .map(drop)
    }
}

/// The requests that the workers of [`drive`] send.
pub trait Requests: Send + Sync + 'static {
    /// Sends the n-th request and returns the response size in bytes.
    fn send(&self, client: &mut Client, n: u64, conflicts: &mut u64) -> impl Future<Output = Result<u64>> + Send;
}

/// Creates a namespace and its default ServiceAccount, without which kube-apiserver admits no Pod. No controller may be
/// running to create that.
pub async fn create_namespace(client: &mut Client, name: &str) -> Result<()> {
    client
        .create_if_absent("/api/v1/namespaces", &json!({"metadata": {"name": name}}))
        .await?;
    let accounts = format!("/api/v1/namespaces/{name}/serviceaccounts");
    client
        .create_if_absent(&accounts, &json!({"metadata": {"name": "default"}}))
        .await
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
) -> Result<Counters> {
    let pace = Pace::new(run.args.requests, run.args.seconds, run.args.rate);
    let pace = Arc::new(if run.args.poisson { pace.poisson() } else { pace });
    let workers: Vec<_> = (0..concurrency as usize)
        .map(|i| {
            let run = run.clone();
            let pace = pace.clone();
            let mut client = clients[i % clients.len()].clone();
            let requests = requests.clone();
            tokio::spawn(async move {
                let mut counters = Counters::default();
                while let Some(ticket) = pace.ticket().await {
                    let result = requests.send(&mut client, ticket.number, &mut counters.conflicts).await;
                    counters.count(ticket.due.elapsed(), result);
                    run.progress.inc(1);
                }
                counters
            })
        })
        .collect();

    let mut total = Counters::default();
    for worker in workers {
        total.merge(worker.await?);
    }
    Ok(total)
}
