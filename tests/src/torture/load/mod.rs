//! The load: everything that uses the cluster while it is hurt, and remembers what it was told.

mod expiry;
mod judge;
mod leases;
mod lists;
mod registers;
mod services;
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
use super::history::{History, listed};
use super::kinds::{Kind, NAMESPACE, RegisterObject, ServiceObject};
use super::record::Record;
use super::timeline::Watched;
use watchers::Watcher;

pub use expiry::TTL as EVENT_TTL;

/// Candidates for the lease.
const CANDIDATES: usize = 3;
const SERVICE_WORKERS: usize = 3;

/// How much of it there is.
#[derive(Clone, Copy, Debug)]
pub struct Size {
    /// Workers on registers, each with one request at a time.
    pub workers: usize,
    /// Watchers of the registers; Services have half as many.
    pub watchers: usize,
}

/// Everything that is at work between a start and a stop. After a restore there is another one.
pub struct Load {
    /// The revision from which the registers are known.
    began: u64,
    api: Api,
    record: Arc<Record>,
    registers: Arc<History<RegisterObject>>,
    services: Arc<History<ServiceObject>>,
    events: Arc<expiry::Made>,
    judge: std::thread::JoinHandle<judge::Written>,
    stop: watch::Sender<bool>,
    workers: Vec<JoinHandle<()>>,
    until: watch::Sender<Option<u64>>,
    register_watchers: Vec<JoinHandle<Watched>>,
    service_until: watch::Sender<Option<u64>>,
    service_watchers: Vec<JoinHandle<Watched>>,
}

/// What the collections held when the load had stopped: name to value.
pub type Contents = BTreeMap<String, u32>;

impl Load {
    /// Starts it on a cluster that is well.
    ///
    /// # Errors
    /// What the load needs is refused.
    pub async fn start(api: Api, record: Arc<Record>, size: Size, epoch: u32, seed: u64) -> Result<Self> {
        let namespace = json!({"metadata": {"name": NAMESPACE}});
        api.insist(Method::POST, "/api/v1/namespaces", namespace.to_string()).await?;
        services::limit(&api).await?;
        let registers = History::<RegisterObject>::begin(&api, record.clone()).await?;
        let services = History::<ServiceObject>::begin(&api, record.clone()).await?;
        let began = registers.last();
        let (judged, judge) = judge::start(record.clone());
        let (stop, stopped) = watch::channel(false);
        let (until, ending) = watch::channel(None);
        let (service_until, service_ending) = watch::channel(None);
        let mut seeds = (seed.rotate_left(20) + u64::from(epoch) * 1000)..;
        let mut seed = || seeds.next().unwrap_or_default();

        let register_watchers = follow(&api, &registers, size.watchers, &ending, &mut seed);
        let service_watchers = follow(&api, &services, size.watchers.div_ceil(2), &service_ending, &mut seed);
        let mut workers = Vec::new();
        let objects = registers::Registers::new(api.clone(), registers.clone(), epoch, size.workers, judged);
        for _ in 0..size.workers {
            workers.push(tokio::spawn(objects.clone().work(seed(), stopped.clone())));
        }
        workers.push(tokio::spawn(lists::work(api.clone(), registers.clone(), seed(), stopped.clone())));
        workers.push(tokio::spawn(lists::work(api.clone(), services.clone(), seed(), stopped.clone())));
        for _ in 0..SERVICE_WORKERS {
            workers.push(tokio::spawn(services::work(api.clone(), services.clone(), seed(), stopped.clone())));
        }
        let leadership = Arc::new(leases::Leadership::default());
        for id in 0..CANDIDATES {
            let candidate = leases::work(api.clone(), record.clone(), leadership.clone(), id, stopped.clone());
            workers.push(tokio::spawn(candidate));
        }
        let events = Arc::new(expiry::Made::default());
        workers.push(tokio::spawn(expiry::work(api.clone(), record.clone(), events.clone(), epoch, stopped)));
        Ok(Self {
            began,
            api,
            record,
            registers,
            services,
            events,
            judge,
            stop,
            workers,
            until,
            register_watchers,
            service_until,
            service_watchers,
        })
    }

    /// Adds a watcher that asks for everything since the load began.
    pub fn watch_the_past(&mut self, runtime: &tokio::runtime::Runtime, seed: u64) {
        let watcher =
            Watcher::new(self.api.clone(), self.registers.clone(), "a late watcher".to_owned(), self.began, seed);
        self.register_watchers.push(runtime.spawn(watcher.run(self.until.subscribe())));
    }

    /// Stops it on a cluster that is well again, and judges everything; returns the registers that are left.
    ///
    /// # Errors
    /// The cluster does not answer.
    pub async fn finish(self) -> Result<Contents> {
        self.stop.send_replace(true);
        for worker in self.workers {
            worker.await.context("a worker panicked")?;
        }
        // A request whose answer was lost may still be on its way.
        tokio::time::sleep(Duration::from_millis(500)).await;
        let mut contents = Contents::new();
        for way in 0..self.api.ways() {
            let answer = self.api.insist_at(Some(way), Method::GET, RegisterObject::PATH, String::new()).await?;
            let last = listed::<RegisterObject>(&format!("the last list of server {way}"), &answer)?;
            contents = last.items.iter().map(|(name, _, value)| (name.clone(), *value)).collect();
            self.registers.list(last);
        }
        let registers = gather(&self.until, &self.registers, self.register_watchers).await?;
        self.registers.judge(&registers);
        let services = gather(&self.service_until, &self.services, self.service_watchers).await?;
        self.services.judge(&services);
        services::judge(&self.services);
        services::settle(&self.api, &self.services).await?;
        expiry::settle(&self.api, &self.record, &self.events).await?;
        let written = tokio::task::spawn_blocking(|| self.judge.join()).await?.ok().context("the judge panicked")?;
        if let Some(finding) = judge::invented(&self.registers.timeline(), &written) {
            self.record.find(finding);
        }
        Ok(contents)
    }
}

fn follow<K: Kind>(
    api: &Api,
    history: &Arc<History<K>>,
    number: usize,
    ending: &watch::Receiver<Option<u64>>,
    seed: &mut impl FnMut() -> u64,
) -> Vec<JoinHandle<Watched>> {
    let from = history.last();
    let collection = K::PATH.rsplit('/').next().unwrap_or_default();
    let watcher = |id: usize| {
        let who = format!("watcher {} of {collection}", id + 1);
        Watcher::new(api.clone(), history.clone(), who, from, seed()).run(ending.clone())
    };
    (0..number).map(watcher).map(tokio::spawn).collect()
}

/// Lets watchers come to the end of the collection's history.
async fn gather<K: Kind>(
    until: &watch::Sender<Option<u64>>,
    history: &History<K>,
    watchers: Vec<JoinHandle<Watched>>,
) -> Result<Vec<Watched>> {
    until.send_replace(Some(history.last()));
    let mut watched = Vec::new();
    for watcher in watchers {
        watched.push(watcher.await.context("a watcher panicked")?);
    }
    Ok(watched)
}
