//! The workload: all clients that use the cluster during faults and record its responses.

mod checker;
mod evictions;
mod expiry;
mod extra;
mod leases;
mod lists;
mod registers;
mod services;
mod stream;
mod watchers;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use http::Method;
use serde_json::json;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::api::Api;
use super::kinds::{EventObject, Kind, NAMESPACE, QuotaObject, RegisterObject, ServiceObject};
use super::observations::{Observations, parse_list};
use super::recorder::Recorder;
use super::timeline::WatchLog;
use watchers::Watcher;

pub use expiry::TTL as EVENT_TTL;
pub use extra::{Surroundings, Workload};

/// The number of leader election candidates.
const CANDIDATES: usize = 3;
const SERVICE_WORKERS: usize = 3;
/// The number of watchers of quotas, and of Events.
const TRANSACTION_WATCHERS: usize = 2;

/// The size of the workload.
#[derive(Clone, Copy, Debug)]
pub struct LoadSize {
    /// The number of register workers, each with one request in flight.
    pub workers: usize,
    /// The number of register watchers. Services get half as many, and each collection an informer besides.
    pub watchers: usize,
}

/// A running workload. A new one is started after each disaster.
pub struct Load {
    /// The revision at which the registers' timeline starts.
    start_revision: u64,
    api: Api,
    recorder: Arc<Recorder>,
    registers: Arc<Observations<RegisterObject>>,
    services: Arc<Observations<ServiceObject>>,
    events: Arc<expiry::CreatedEvents>,
    checker: std::thread::JoinHandle<checker::Written>,
    stop: watch::Sender<bool>,
    workers: Vec<JoinHandle<()>>,
    extra_workloads: Vec<JoinHandle<()>>,
    until: watch::Sender<Option<u64>>,
    register_watchers: Vec<JoinHandle<WatchLog>>,
    service_until: watch::Sender<Option<u64>>,
    service_watchers: Vec<JoinHandle<WatchLog>>,
    transactions: Option<(Watched<QuotaObject>, Watched<EventObject>)>,
}

/// A collection whose changes only its watchers observe.
struct Watched<K: Kind> {
    observations: Arc<Observations<K>>,
    until: watch::Sender<Option<u64>>,
    watchers: Vec<JoinHandle<WatchLog>>,
}

impl<K: Kind> Watched<K> {
    async fn start(api: &Api, recorder: &Arc<Recorder>, seed: &mut impl FnMut() -> u64) -> Result<Self> {
        let observations = Observations::begin(api, recorder.clone()).await?;
        let (until, ending) = watch::channel(None);
        Ok(Self {
            watchers: spawn_watchers(api, &observations, TRANSACTION_WATCHERS, &ending, seed),
            observations,
            until,
        })
    }

    async fn finish(self) -> Result<()> {
        let watched = join_watchers(&self.until, &self.observations, self.watchers).await?;
        let violations = self.observations.timeline().check_watchers(&watched);
        violations
            .into_iter()
            .for_each(|violation| self.observations.recorder.report_violation(violation));
        Ok(())
    }
}

/// The registers' values by name after the workload has stopped.
pub type Contents = BTreeMap<String, u32>;

impl Load {
    /// Starts the workload on a healthy cluster.
    ///
    /// # Errors
    /// If a setup request fails.
    pub async fn start(api: Api, recorder: Arc<Recorder>, size: LoadSize, epoch: u32, seed: u64) -> Result<Self> {
        let namespace = json!({"metadata": {"name": NAMESPACE}});
        api.retry(Method::POST, "/api/v1/namespaces", namespace.to_string()).await?;
        services::create_quotas(&api).await?;

        let registers = Observations::<RegisterObject>::begin(&api, recorder.clone()).await?;
        let services = Observations::<ServiceObject>::begin(&api, recorder.clone()).await?;
        let start_revision = registers.last_revision();
        let (histories, checker) = checker::start(recorder.clone());
        let (stop, stopped) = watch::channel(false);
        let (until, ending) = watch::channel(None);
        let (service_until, service_ending) = watch::channel(None);
        let mut seeds = (seed.rotate_left(20) + u64::from(epoch) * 1000)..;
        let mut seed = || seeds.next().unwrap_or_default();

        let register_watchers = spawn_watchers(&api, &registers, size.watchers, &ending, &mut seed);
        let service_watchers = spawn_watchers(&api, &services, size.watchers.div_ceil(2), &service_ending, &mut seed);
        let mut workers = Vec::new();
        let objects = registers::Registers::new(api.clone(), registers.clone(), epoch, size.workers, histories);
        for _ in 0..size.workers {
            workers.push(tokio::spawn(objects.clone().run(seed(), stopped.clone())));
        }

        workers.push(tokio::spawn(lists::run(api.clone(), registers.clone(), seed(), stopped.clone())));
        workers.push(tokio::spawn(lists::run(api.clone(), services.clone(), seed(), stopped.clone())));
        for _ in 0..SERVICE_WORKERS {
            workers.push(tokio::spawn(services::run(api.clone(), services.clone(), seed(), stopped.clone())));
        }

        workers.push(tokio::spawn(evictions::run(api.clone(), seed(), stopped.clone())));
        let leadership = Arc::new(leases::Leadership::default());
        for id in 0..CANDIDATES {
            let candidate = leases::run(api.clone(), recorder.clone(), leadership.clone(), id, stopped.clone());
            workers.push(tokio::spawn(candidate));
        }

        let events = Arc::new(expiry::CreatedEvents::default());
        workers.push(tokio::spawn(expiry::run(api.clone(), recorder.clone(), events.clone(), epoch, stopped)));
        Ok(Self {
            start_revision,
            api,
            recorder,
            registers,
            services,
            events,
            checker,
            stop,
            workers,
            extra_workloads: Vec::new(),
            until,
            register_watchers,
            service_until,
            service_watchers,
            transactions: None,
        })
    }

    /// Watches the collections of which one transaction changes several objects. That needs feature level 3.
    ///
    /// # Errors
    /// If they cannot be listed.
    pub async fn watch_transactions(mut self, seed: u64) -> Result<Self> {
        let mut seeds = seed..;
        let mut seed = || seeds.next().unwrap_or_default();
        let quotas = Watched::start(&self.api, &self.recorder, &mut seed).await?;
        self.transactions = Some((quotas, Watched::start(&self.api, &self.recorder, &mut seed).await?));
        Ok(self)
    }

    /// Adds workloads that have objects of their own. `seed` must differ from that of the cluster's earlier loads.
    pub fn add_workloads(
        &mut self,
        runtime: &tokio::runtime::Runtime,
        workloads: &[Workload],
        surroundings: &Surroundings,
        seed: u64,
    ) {
        for workload in workloads {
            let stop = self.stop.subscribe();
            let running = workload.run(self.api.clone(), self.recorder.clone(), surroundings.clone(), seed, stop);
            self.extra_workloads.push(runtime.spawn(running));
        }
    }

    /// Returns the observations of the registers, which are complete after [`Load::finish`].
    pub fn registers(&self) -> Arc<Observations<RegisterObject>> {
        self.registers.clone()
    }

    /// Adds a watcher that starts at the workload's first revision.
    pub fn add_late_watcher(&mut self, runtime: &tokio::runtime::Runtime, seed: u64) {
        let watcher = Watcher::new(
            self.api.clone(),
            self.registers.clone(),
            "a late watcher".to_owned(),
            self.start_revision,
            seed,
        );
        self.register_watchers.push(runtime.spawn(watcher.run(self.until.subscribe())));
    }

    /// Lists the registers at the workload's first revision.
    pub async fn list_first_revision(&self, seed: u64) {
        lists::run_at(&self.api, &self.registers, self.start_revision, seed).await;
    }

    /// Stops the workload on a recovered cluster, runs all checks and returns the remaining registers.
    ///
    /// # Errors
    /// If the cluster does not respond.
    pub async fn finish(self) -> Result<Contents> {
        self.stop.send_replace(true);
        for worker in self.workers {
            worker.await.context("a worker panicked")?;
        }

        // A request whose response was lost may still be in flight.
        tokio::time::sleep(Duration::from_millis(500)).await;
        let mut contents = Contents::new();
        for server in 0..self.api.server_count() {
            let response = self
                .api
                .retry_at(Some(server), Method::GET, RegisterObject::PATH, String::new())
                .await?;
            let last = parse_list::<RegisterObject>(&format!("the last list of server {server}"), &response)?;
            contents = last.items.iter().map(|(name, _, value)| (name.clone(), *value)).collect();
            self.registers.record_list(last);
        }

        let registers = join_watchers(&self.until, &self.registers, self.register_watchers).await?;
        self.registers.check(&registers);
        let services = join_watchers(&self.service_until, &self.services, self.service_watchers).await?;
        self.services.check(&services);
        if let Some((quotas, events)) = self.transactions {
            quotas.finish().await?;
            events.finish().await?;
        }

        services::check_allocations(&self.services);
        services::check_no_leaks(&self.api, &self.services).await?;
        expiry::check_expired(&self.api, &self.recorder, &self.events).await?;

        for workload in self.extra_workloads {
            workload.await.context("a workload panicked")?;
        }

        let written = tokio::task::spawn_blocking(|| self.checker.join())
            .await?
            .ok()
            .context("the checker panicked")?;
        if let Some(violation) = checker::find_unwritten_value(&self.registers.timeline(), &written) {
            self.recorder.report_violation(violation);
        }
        Ok(contents)
    }
}

fn spawn_watchers<K: Kind>(
    api: &Api,
    observations: &Arc<Observations<K>>,
    number: usize,
    ending: &watch::Receiver<Option<u64>>,
    seed: &mut impl FnMut() -> u64,
) -> Vec<JoinHandle<WatchLog>> {
    let from = observations.last_revision();
    let collection = K::PATH.rsplit('/').next().unwrap_or_default();
    let mut watcher =
        |name: &str| Watcher::new(api.clone(), observations.clone(), format!("{name} of {collection}"), from, seed());

    let mut watchers: Vec<_> = (1..=number).map(|id| watcher(&format!("watcher {id}"))).collect();
    watchers.push(watcher("the informer").into_informer());
    watchers
        .into_iter()
        .map(|watcher| tokio::spawn(watcher.run(ending.clone())))
        .collect()
}

/// Waits for the watchers to reach the end of the collection's timeline.
async fn join_watchers<K: Kind>(
    until: &watch::Sender<Option<u64>>,
    observations: &Observations<K>,
    watchers: Vec<JoinHandle<WatchLog>>,
) -> Result<Vec<WatchLog>> {
    until.send_replace(Some(observations.last_revision()));
    let mut watched = Vec::new();
    for watcher in watchers {
        watched.push(watcher.await.context("a watcher panicked")?);
    }
    Ok(watched)
}
