//! The program of a front-end: the production cache, with clients, watchers and a probe in place of the HTTP server.

mod clients;
mod informer;
mod probe;
mod watcher;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use futures_util::future::join_all;
use kuorum_cache::watch::Scope;
use kuorum_cache::{Cache, CachePolicy, Config, Evictable, Resource, ResourceSpec, Snapshot, Violation};
use tokio::time::Instant;
use turmoil::Sim;

use self::clients::{Client, LEASES};
use self::watcher::Watcher;
use crate::encryption::Cipher;
use crate::observations::REGISTERS;
use crate::process::Process;
use crate::scenario::Plan;
use crate::world::World;
use crate::{defects, network, report};

const CLIENTS: usize = 2;
/// The number of the front-end that evicts the bodies of the registers.
const EVICTING: usize = 2;
const PAUSE_MAX: Duration = Duration::from_millis(100);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A running front-end.
#[derive(Clone)]
pub struct FrontEnd {
    pub world: Arc<World>,
    pub name: String,
    pub cache: Cache,
    pub registers: Resource,
    cipher: Arc<Cipher>,
}

pub fn register(sim: &mut Sim, world: &Arc<World>, number: usize) -> Process {
    let world = world.clone();
    // The watcher's client outlives the front-end, and resumes after a restart.
    let position = Arc::new(AtomicU64::new(0));
    Process::new(sim, name(number), move |_| run(world.clone(), number, position.clone()))
}

fn name(number: usize) -> String {
    format!("front-end-{number}")
}

async fn run(world: Arc<World>, number: usize, position: Arc<AtomicU64>) {
    let reach = |step| world.unfinished.lock().insert(number, step);
    reach("loading its cache");
    let front_end = FrontEnd::start(world.clone(), number).await;
    if world.scenario.plan != Plan::Crashes {
        tokio::spawn(front_end.clone().probe(number));
    }

    // A rollback loses writes by design, so the observations begin after it.
    if world.scenario.plan == Plan::RepeatedElection {
        world.healed.cancelled().await;
    }

    let watcher = Watcher { front_end: front_end.clone(), position };
    tokio::spawn(watcher.clone().run());
    tokio::spawn(front_end.clone().inform());
    if world.scenario.loses_keys {
        tokio::spawn(front_end.clone().lose_and_return_key());
    }
    if number == EVICTING {
        tokio::spawn(front_end.clone().evict_and_restore());
    }

    reach("finishing requests");
    join_all((0..CLIENTS).map(|_| Client::new(front_end.clone()).run())).await;
    reach("writing, reading and listing");
    let revision = Client::new(front_end).use_everything().await;
    reach("waiting for watch events");
    while watcher.position() < revision {
        tokio::time::sleep(POLL_INTERVAL).await;
    }

    world.unfinished.lock().remove(&number);
    std::future::pending().await
}

impl FrontEnd {
    async fn start(world: Arc<World>, number: usize) -> Self {
        let mut members: Vec<String> = (1..=world.scenario.members).map(network::client_url).collect();
        members.rotate_left(number % world.scenario.members);
        let shared = world.clone();
        let connect = move |url| {
            let defect = shared.defect;
            let connecting = network::channel(shared.connections.clone(), url);
            async move { defects::intercept(defect, connecting.await?).await }
        };

        let cache = Cache::connect(Config::new(members, connect));
        let cipher = Arc::new(Cipher::default());
        if world.scenario.loses_keys {
            cipher.set_lacks_key(rand::random());
            cache.set_transformer(cipher.clone());
        }

        let [registers, _] = [REGISTERS, LEASES].map(|prefix| {
            let spec = ResourceSpec { prefix: prefix.into(), namespaced: false, fields: Vec::new() };
            let evicts = prefix == REGISTERS && number == EVICTING;
            cache.register_with(
                spec,
                if evicts {
                    CachePolicy::IfRoom(Evictable::Bodies)
                } else {
                    CachePolicy::Always
                },
            )
        });

        cache.start();
        cache.wait_ready().await;
        registers.loaded().await;
        Self { world, name: name(number), cache, registers, cipher }
    }

    /// Runs until the cluster is healed, and ends with the key in place.
    async fn lose_and_return_key(self) {
        loop {
            tokio::time::sleep_until(self.deadline()).await;
            self.cipher.set_lacks_key(false);
            self.cache.retry_unreadable();

            tokio::time::sleep_until(self.deadline()).await;
            if self.world.healed.is_cancelled() {
                return;
            }
            self.cipher.set_lacks_key(true);
            report::event("cache, key lost", self.cache.revision());
        }
    }

    async fn evict_and_restore(self) {
        loop {
            tokio::time::sleep_until(self.deadline()).await;
            self.registers.evict().await;
            report::event("cache, eviction", self.cache.revision());

            tokio::time::sleep_until(self.deadline()).await;
            self.cache.restore_what_fits().await;
        }
    }

    fn check_invariants(&self) {
        if let Err(violation) = self.cache.check_invariants() {
            report::violation(report::Check::Revisions, format!("{}: {violation}", self.name));
        }
        if Violation::reported() > 0 {
            report::violation(report::Check::Revisions, "a cache has logged a broken invariant");
        }
    }

    /// Adds a snapshot to the observations, and returns whether all its objects could be read.
    async fn observe_list(&self, snapshot: &Snapshot) -> bool {
        self.check_invariants();
        if !self.registers.is_complete(snapshot, &Scope::default()) {
            return false;
        }

        let objects = self
            .registers
            .load_bodies(snapshot, snapshot.iter().cloned().collect(), self.deadline())
            .await;
        objects
            .map(|objects| {
                self.world
                    .observations
                    .lock()
                    .observe_list(&self.name, snapshot.revision(), &objects)
            })
            .is_ok()
    }

    /// Returns a deadline that may or may not outlast an election.
    fn deadline(&self) -> Instant {
        Instant::now() + Duration::from_millis(rand::random_range(100..1500)) * self.world.scenario.slowness
    }

    async fn pause(&self) {
        tokio::time::sleep(rand::random_range(Duration::ZERO..PAUSE_MAX) * self.world.scenario.slowness).await;
    }
}
