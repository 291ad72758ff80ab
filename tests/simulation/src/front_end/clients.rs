//! A client of a front-end: conditional and unconditional writes, deletes, transactions, linearizable reads and lists.

use std::collections::BTreeMap;

use kuorum_cache::{CommitOutcome, Expect, Object, StoreError, Txn};
use kuorum_checker::register::{Call, Outcome, Value};
use kuorum_proto::release::REVISION_PER_CHANGE_LEVEL;

use super::FrontEnd;
use crate::observations::encode;
use crate::report;

/// The key prefix of objects that expire. They make the leader propose commands of its own.
pub const LEASES: &str = "/registry/simulation/leases/";

/// Few keys, so that requests contend.
pub const KEYS: [&str; 3] = ["a", "b", "c"];
/// Objects beside the registers that are written together, and expire together.
const GROUPS: [[&str; 3]; 3] = [["d", "e", "f"], ["g", "h", "i"], ["j", "k", "l"]];

pub struct Client {
    front_end: FrontEnd,
    /// The value and revision that this client last saw for each key that existed.
    known: BTreeMap<&'static str, (Value, u64)>,
}

impl Client {
    pub fn new(front_end: FrontEnd) -> Self {
        Self { front_end, known: BTreeMap::new() }
    }

    /// Sends random requests until the cluster is healed.
    pub async fn run(mut self) {
        while !self.front_end.world.healed.is_cancelled() {
            let key = KEYS[rand::random_range(0..KEYS.len())];
            match rand::random_range(0..21) {
                0 => self.renew_lease(key).await,
                1 => self.list_at_old_revision().await,
                2 => _ = self.list().await,
                3 => self.write_group().await,
                4..10 => _ = self.read(key).await,
                _ => _ = self.write(key).await,
            }
            self.front_end.pause().await;
        }
    }

    /// Repeats a write, a read of each key and a list until they succeed. Returns the revision of the write.
    pub async fn use_everything(mut self) -> u64 {
        let revision = loop {
            match self.write(KEYS[0]).await {
                Some(revision) => break revision,
                None => self.front_end.pause().await,
            }
        };

        for key in KEYS {
            while !self.read(key).await {
                self.front_end.pause().await;
            }
        }

        while !self.list().await {
            self.front_end.pause().await;
        }
        revision
    }

    /// Returns whether the read succeeded.
    async fn read(&mut self, key: &'static str) -> bool {
        let request = self.front_end.world.observations.lock().begin(key, Call::Get);
        let deadline = self.front_end.deadline();
        let read = async {
            self.front_end.cache.fence(deadline).await?;
            self.front_end.registers.read("", key, deadline).await
        };
        let object = match read.await {
            Ok(object) => object,
            Err(error) => {
                self.front_end.world.observations.lock().fail(request, error);
                return false;
            }
        };

        let value = self.learn(key, object.as_deref());
        self.front_end
            .world
            .observations
            .lock()
            .end(request, value.map_or(Outcome::Missing, Outcome::Read));
        true
    }

    /// Returns the revision of the write if it succeeded.
    async fn write(&mut self, key: &'static str) -> Option<u64> {
        let (call, txn) = self.choose_write(key);
        let world = self.front_end.world.clone();
        let request = world.observations.lock().begin(key, call);

        match self.front_end.cache.commit(txn, self.front_end.deadline()).await {
            Ok(CommitOutcome::Committed(revision)) => {
                world.observations.lock().end(request, Outcome::Done);
                self.known.remove(key);
                if let Some(value) = call.value() {
                    world.observations.lock().observe(revision, key, value, None);
                    self.known.insert(key, (value, revision));
                }
                return Some(revision);
            }
            Ok(CommitOutcome::Conflict { current, .. }) => {
                self.learn(key, current.as_deref());
                let outcome = match call {
                    Call::Create(_) => Outcome::Exists,
                    Call::Patch(_) => Outcome::Missing,
                    _ => Outcome::Conflict,
                };
                world.observations.lock().end(request, outcome);
            }
            Err(StoreError::OutcomeUnknown(_)) => world.observations.lock().end(request, Outcome::Unknown),
            Err(error) => world.observations.lock().fail(request, error),
        }
        None
    }

    fn choose_write(&self, key: &'static str) -> (Call, Txn) {
        let to = self.front_end.world.observations.lock().new_value();
        let path = self.front_end.registers.key("", key);
        let object = encode(key, to);
        let Some(&(from, revision)) = self.known.get(key) else {
            return (Call::Create(to), Txn::create(path, object));
        };

        match rand::random_range(0..8) {
            0 => (Call::Delete(Some(from)), Txn::remove(path, revision)),
            1..4 => (Call::Replace { from, to }, Txn::update(path, revision, object)),
            // Only deduplication keeps a retry of this from being applied again.
            _ => (Call::Patch(to), Txn::new().expect(path.clone(), Expect::Exists).put(path, object)),
        }
    }

    fn learn(&mut self, key: &'static str, object: Option<&Object>) -> Option<Value> {
        self.known.remove(key);
        let object = object?;
        let value = self.front_end.world.observations.lock().observe_object(object);
        self.known.insert(key, (value, object.revision()));
        Some(value)
    }

    /// Returns whether the list succeeded.
    async fn list(&self) -> bool {
        let FrontEnd { cache, registers, .. } = &self.front_end;
        let is_current = cache.fence(self.front_end.deadline()).await.is_ok();
        // Even a stale cache must be right for its revision.
        let Ok(snapshot) = registers.view().map(|view| view.snapshot()) else {
            return false;
        };
        self.front_end.observe_list(&snapshot).await && is_current
    }

    async fn list_at_old_revision(&self) {
        let FrontEnd { cache, registers, .. } = &self.front_end;
        let revision = cache.revision().saturating_sub(rand::random_range(0..10)).max(1);
        if let Ok(snapshot) = registers.snapshot_at(revision, self.front_end.deadline()).await {
            self.front_end.observe_list(&snapshot).await;
        }
    }

    /// Changes several objects of the watched collection in one transaction, if each then gets its own revision.
    async fn write_group(&self) {
        let FrontEnd { world, cache, registers, .. } = &self.front_end;
        if cache.feature_level() < REVISION_PER_CHANGE_LEVEL {
            return;
        }

        let change = |txn: Txn, name| match rand::random_ratio(1, 4) {
            true => txn.delete(registers.key("", name)),
            false => txn.put_with_ttl(registers.key("", name), encode(name, world.observations.lock().new_value()), 1),
        };
        let txn = GROUPS[rand::random_range(0..GROUPS.len())].into_iter().fold(Txn::new(), change);
        if let Ok(CommitOutcome::Committed(revision)) = cache.commit(txn, self.front_end.deadline()).await {
            report::event("operation, write of several objects", revision);
        }
    }

    async fn renew_lease(&self, key: &str) {
        let txn = Txn::new().put_with_ttl([LEASES, key].concat(), encode(key, 0), 1);
        if self.front_end.cache.commit(txn, self.front_end.deadline()).await.is_ok() {
            report::event("operation, write that expires", key);
        }
    }
}
