//! A front-end's accounts: the live ones that requests are charged to, and the condensed ones of the last minutes.

use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasher, Hash, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use kuorum_platform::problems::Problem;
use kuorum_proto::v1::{Cost, Tally};
use parking_lot::{Mutex, RwLock};

use crate::failures::{Failure, Failures};
use crate::table::{Key, KeyParts, Table, cut};
use crate::tally::{self, fingerprint};
use crate::window::{Costs, Window};

/// When this many accounts have been opened, they are condensed before the tick ends.
const NEW_ACCOUNTS_MAX: usize = 1024;

/// Stands for the status code of a request whose client has gone, as in nginx.
pub const GIVEN_UP: u16 = 499;

/// What a request asks for, as far as it tells a repetition from other work.
#[derive(Clone, Copy)]
pub struct Target<'a> {
    fingerprint: u64,
    path: &'a str,
}

impl<'a> Target<'a> {
    /// Requests are identical if they have the same path and `circumstances`.
    pub fn new(path: &'a str, circumstances: impl Hash) -> Self {
        Target { fingerprint: fingerprint((path, circumstances)), path }
    }
}

/// The cost of a request up to the head of its response.
pub struct RequestCost<'a> {
    pub code: u16,
    pub written_bytes: u64,
    /// The size of the objects that it has tried to create, also in a store that is full.
    pub created_bytes: u64,
    pub namespace: &'a str,
    /// Set if frequent repetitions would be a fault of the client.
    pub target: Option<Target<'a>>,
}

/// The cost of one [`Key`] since the last harvest.
pub struct Account {
    key: Arc<Key>,
    /// These two grow with each event of a watch, and therefore take no lock.
    cpu_nanos: AtomicU64,
    sent_bytes: AtomicU64,
    /// Those whose [`LastReceiver`] this is.
    connections: AtomicU64,
    state: Mutex<AccountState>,
}

#[derive(Default)]
struct AccountState {
    cost: Cost,
    /// The open watches, by fingerprint.
    watches: HashMap<u64, Tally>,
}

impl Account {
    pub fn add_cpu(&self, time: Duration) {
        self.cpu_nanos.fetch_add(time.as_nanos() as u64, Ordering::Relaxed);
    }

    pub fn add_sent(&self, bytes: u64) {
        self.sent_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub fn add_request(&self, charge: &RequestCost<'_>) {
        let cost = &mut self.state.lock().cost;
        cost.requests += 1;
        cost.written_bytes += charge.written_bytes;

        if charge.code >= 400 {
            cost.failures += 1;
            *cost.codes.entry(charge.code.into()).or_default() += 1;
        }
        if let Some(target) = charge.target {
            tally::add(&mut cost.repeats, target.fingerprint, 1, || cut(target.path));
        }
        if charge.created_bytes > 0 {
            let namespace = charge.namespace;
            tally::add(&mut cost.namespaces, fingerprint(namespace), charge.created_bytes, || cut(namespace));
        }
    }

    pub fn open_watch(self: &Arc<Self>, Target { fingerprint, path }: Target<'_>) -> OpenWatch {
        let first = || Tally { fingerprint, text: cut(path), weight: 0 };
        self.state.lock().watches.entry(fingerprint).or_insert_with(first).weight += 1;
        OpenWatch { account: self.clone(), fingerprint }
    }

    /// Takes what has been charged.
    fn harvest(&self) -> Cost {
        Cost {
            cpu_micros: self.cpu_nanos.swap(0, Ordering::Relaxed) / 1000,
            sent_bytes: self.sent_bytes.swap(0, Ordering::Relaxed),
            ..std::mem::take(&mut self.state.lock().cost)
        }
    }

    fn open_watches(&self) -> Option<Cost> {
        let watches = &self.state.lock().watches;
        let most_repeated = watches.values().max_by_key(|tally| tally.weight)?;
        Some(Cost {
            open_watches: watches.values().map(|tally| tally.weight).sum(),
            repeats: vec![most_repeated.clone()],
            ..Cost::default()
        })
    }
}

/// Counts as an open watch until it is dropped.
pub struct OpenWatch {
    account: Arc<Account>,
    fingerprint: u64,
}

impl Drop for OpenWatch {
    fn drop(&mut self) {
        let watches = &mut self.account.state.lock().watches;
        match watches.get_mut(&self.fingerprint) {
            Some(tally) if tally.weight > 1 => tally.weight -= 1,
            _ => drop(watches.remove(&self.fingerprint)),
        }
    }
}

/// The account that has last given data to a connection. It pays for the connection's encryption and system calls,
/// which are most of the cost of a list or an event.
#[derive(Default)]
pub struct LastReceiver(Mutex<Option<Connection>>);

/// Counts as a connection of its account until it is dropped.
struct Connection(Arc<Account>);

impl Drop for Connection {
    fn drop(&mut self) {
        self.0.connections.fetch_sub(1, Ordering::Relaxed);
    }
}

impl LastReceiver {
    pub fn set(&self, account: &Arc<Account>) {
        let mut last = self.0.lock();
        if last.as_ref().is_none_or(|last| !Arc::ptr_eq(&last.0, account)) {
            account.connections.fetch_add(1, Ordering::Relaxed);
            *last = Some(Connection(account.clone()));
        }
    }

    pub fn add_cpu(&self, time: Duration) {
        if let Some(Connection(account)) = &*self.0.lock() {
            account.add_cpu(time);
        }
    }
}

/// All accounts of a front-end. Besides a bounded number, it keeps only those that a connection or a watch holds.
pub struct Accounts {
    hasher: RandomState,
    live: RwLock<Live>,
    /// The periods of the last minutes. The newest, which is in front, has not ended.
    periods: Mutex<VecDeque<Period>>,
    failures: Mutex<Failures>,
}

#[derive(Default)]
struct Live {
    by_hash: HashMap<u64, Arc<Account>>,
    /// How many accounts were in use at the last harvest.
    held: usize,
}

struct Period {
    started: Instant,
    table: Table,
}

impl Period {
    fn begin() -> Self {
        Period { started: Instant::now(), table: Table::default() }
    }
}

impl Default for Accounts {
    fn default() -> Self {
        Accounts {
            hasher: RandomState::new(),
            live: RwLock::default(),
            periods: Mutex::new([Period::begin()].into()),
            failures: Mutex::default(),
        }
    }
}

/// The costs of one front-end's clients.
pub struct Windows {
    pub minute: Costs,
    pub five_minutes: Costs,
}

impl Accounts {
    pub fn account(&self, parts: KeyParts<'_>) -> Arc<Account> {
        let hash = self.hasher.hash_one(parts);
        let live = self.live.read();
        if let Some(account) = live.by_hash.get(&hash) {
            return account.clone();
        }

        // A harvest visits the held accounts too, so it must become rarer as they grow.
        let is_full = live.by_hash.len() >= 2 * live.held + NEW_ACCOUNTS_MAX;
        drop(live);
        if is_full {
            self.harvest();
        }

        let account = Arc::new(Account {
            key: Arc::new(parts.into()),
            cpu_nanos: AtomicU64::new(0),
            sent_bytes: AtomicU64::new(0),
            connections: AtomicU64::new(0),
            state: Mutex::default(),
        });
        self.live.write().by_hash.entry(hash).or_insert(account).clone()
    }

    /// Adds the cause of a request that has been charged to `account`.
    pub fn add_failure(&self, account: &Account, failure: &Failure<'_>) {
        self.failures.lock().add(&account.key, failure);
    }

    /// Returns the user who holds most connections, and how many.
    pub fn most_connected(&self) -> Option<(String, u64)> {
        let live = self.live.read();
        let mut by_user = HashMap::<&str, u64>::new();
        for account in live.by_hash.values() {
            *by_user.entry(&account.key.user).or_default() += account.connections.load(Ordering::Relaxed);
        }
        let (user, count) = by_user.into_iter().max_by_key(|(_, count)| *count)?;
        Some((user.to_owned(), count))
    }

    /// Ends the current period, and also returns the causes of failures that last. Call it every [`TICK`](crate::TICK).
    pub fn tick(&self) -> (Windows, Vec<Problem>) {
        self.harvest();
        let failing = self.failures.lock().tick();
        let mut periods = self.periods.lock();
        periods.push_front(Period::begin());
        periods.truncate(1 + Window::FiveMinutes.ticks());

        drop(periods);
        (self.harvested_windows(), failing)
    }

    /// Returns the costs up to now.
    pub fn windows(&self) -> Windows {
        self.harvest();
        self.harvested_windows()
    }

    fn harvested_windows(&self) -> Windows {
        let watches = self.open_watches();
        Windows {
            minute: self.window(Window::Minute, &watches),
            five_minutes: self.window(Window::FiveMinutes, &watches),
        }
    }

    fn window(&self, window: Window, watches: &Table) -> Costs {
        let mut table = watches.clone();
        let mut duration = Duration::ZERO;
        for period in self.periods.lock().iter().take(1 + window.ticks()) {
            table.merge(&period.table);
            duration = period.started.elapsed();
        }
        Costs { duration, table: table.condense() }
    }

    fn open_watches(&self) -> Table {
        let accounts: Vec<_> = self.live.read().by_hash.values().cloned().collect();
        let rows = accounts
            .iter()
            .filter_map(|account| Some((account.key.clone(), account.open_watches()?)));
        Table::condensed(rows.collect())
    }

    /// Moves the costs of the live accounts to the current period.
    fn harvest(&self) {
        let mut table = Table::default();
        for account in self.close_unused() {
            let cost = account.harvest();
            if cost.requests > 0 {
                self.failures.lock().count_requests(&account.key, cost.requests);
            }
            if cost != Cost::default() {
                table.add(&account.key, &cost);
            }
        }

        if let Some(current) = self.periods.lock().front_mut() {
            table.merge(&current.table);
            current.table = table.condense();
        }
    }

    /// Forgets the accounts that nothing holds, which therefore get no more charges. Returns them and the others.
    fn close_unused(&self) -> Vec<Arc<Account>> {
        let mut live = self.live.write();
        let unused = live.by_hash.extract_if(|_, account| Arc::strong_count(account) == 1);
        let mut all: Vec<_> = unused.map(|(_, account)| account).collect();

        live.held = live.by_hash.len();
        all.extend(live.by_hash.values().cloned());
        all
    }
}

#[cfg(test)]
pub(crate) mod tests;
