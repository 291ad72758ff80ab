//! Enforces `--prefix-quota-bytes` (`docs/decisions/shared-store.md`). Every member counts what each prefix holds,
//! in memory: once when it loads a state, and then with each change that it applies. The leader checks puts against
//! the counts before it proposes them.

mod account;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use kuorum_proto::Prefix;
use kuorum_proto::v1::session_response::Room;
use kuorum_proto::v1::{PrefixQuota, Txn};
use parking_lot::Mutex;

pub use self::account::Exceeded;
use self::account::{Account, WriteKind};
use crate::config::QuotaRule;
use crate::engine::{self, Read};
use crate::mvcc::{self, Bounds, Charge};

/// Values by the bytes of a prefix, with its trailing slash.
type ByPrefix<T> = BTreeMap<Vec<u8>, T>;

pub struct PrefixQuotas {
    limits: ByPrefix<u64>,
    /// The limit of each prefix that is one segment longer, unless that is in `limits`.
    wildcards: ByPrefix<u64>,
    /// The slashes in the longest prefix that can have a limit.
    slashes_max: usize,
    ledger: Mutex<Ledger>,
}

#[derive(Default)]
struct Ledger {
    accounts: ByPrefix<Account>,
    compact_revision: u64,
}

impl Ledger {
    fn account(&mut self, prefix: &[u8]) -> &mut Account {
        let account = self.accounts.entry(prefix.to_vec()).or_default();
        account.compact(self.compact_revision);
        account
    }
}

impl PrefixQuotas {
    pub fn new(rules: &[QuotaRule]) -> Self {
        let select = |is_wildcard| {
            let selected = rules.iter().filter(|rule| rule.is_wildcard == is_wildcard);
            selected.map(|rule| (rule.prefix.as_bytes().to_vec(), rule.bytes)).collect()
        };

        let slashes = |rule: &QuotaRule| rule.prefix.as_str().matches('/').count() + usize::from(rule.is_wildcard);
        let slashes_max = rules.iter().map(slashes).max().unwrap_or(0);
        Self {
            limits: select(false),
            wildcards: select(true),
            slashes_max,
            ledger: Mutex::default(),
        }
    }

    /// Returns each prefix of `key` that has a quota, with its limit.
    fn limits_of<'a>(&'a self, key: &'a [u8]) -> impl Iterator<Item = (&'a [u8], u64)> {
        let mut parent = &key[..0];
        memchr::memchr_iter(b'/', key).take(self.slashes_max).filter_map(move |slash| {
            let prefix = &key[..=slash];
            let inherited = self.wildcards.get(parent);
            parent = prefix;

            // A limit of 0 exempts a prefix from its parent's wildcard.
            let limit = *self.limits.get(prefix).or(inherited)?;
            (limit != 0).then_some((prefix, limit))
        })
    }

    /// Replaces the counts with those of a state. Nothing may be applied meanwhile.
    pub fn recount(&self, state: &dyn Read) -> engine::Result<()> {
        let mut counted = Ledger::default();
        let mut change_log = ByPrefix::<Vec<Charge>>::new();
        mvcc::charges(state, &Bounds::everything(), |key, charge| {
            for (prefix, _) in self.limits_of(key) {
                match charge.change_log {
                    0 => counted.account(prefix).add(charge),
                    _ => change_log.entry(prefix.to_vec()).or_default().push(charge),
                }
            }
        })?;

        // The scan is in key order, and an account needs the change log in the order in which compaction frees it.
        for (prefix, mut charges) in change_log {
            charges.sort_unstable_by_key(|charge| charge.revision);
            let account = counted.account(&prefix);
            charges.into_iter().for_each(|charge| account.add(charge));
        }

        // Entries in flight will still give back their reservations, so those are carried over.
        let mut ledger = self.ledger.lock();
        for (prefix, account) in &ledger.accounts {
            counted.account(prefix).reserved = account.reserved;
        }
        *ledger = counted;
        Ok(())
    }

    /// Counts the changes of a batch that is about to be written.
    ///
    /// # Errors
    /// If an account would go below zero. The next start counts them all again.
    pub fn record(&self, charges: &[(Bytes, Charge)], compact_revision: u64) -> engine::Result<()> {
        let mut ledger = self.ledger.lock();
        ledger.compact_revision = compact_revision;
        for (key, charge) in charges {
            for (prefix, _) in self.limits_of(key) {
                ledger.account(prefix).record(*charge)?;
            }
        }
        Ok(())
    }

    /// Returns the quota of exactly this prefix, if it has one.
    pub fn get(&self, prefix: &Prefix) -> Option<PrefixQuota> {
        let (prefix, limit) = self
            .limits_of(prefix.as_bytes())
            .find(|(other, _)| *other == prefix.as_bytes())?;
        Some(self.ledger.lock().account(prefix).report(limit))
    }

    /// Returns what is left for new objects under each quota that covers all keys with this prefix.
    pub fn rooms(&self, prefix: &[u8]) -> Vec<Room> {
        let room = |(prefix, limit)| self.ledger.lock().account(prefix).room(limit);
        self.limits_of(prefix).map(room).collect()
    }

    /// Returns the prefixes that have a quota, and have had keys since this member started.
    pub fn list(&self) -> Vec<(Prefix, PrefixQuota)> {
        let parse = |prefix: &Vec<u8>| std::str::from_utf8(prefix).ok()?.parse().ok();
        let prefixes: Vec<Prefix> = self.ledger.lock().accounts.keys().filter_map(parse).collect();
        prefixes
            .into_iter()
            .filter_map(|prefix| self.get(&prefix).map(|quota| (prefix, quota)))
            .collect()
    }
}

/// The room for the puts of one entry. Drop it once the entry has been applied, or has failed.
pub struct Reservation {
    quotas: Arc<PrefixQuotas>,
    reserved: ByPrefix<u64>,
}

impl Reservation {
    pub fn new(quotas: Arc<PrefixQuotas>) -> Self {
        Self { quotas, reserved: ByPrefix::new() }
    }

    /// Reserves room for all puts of a transaction, or for none. Each counts as a new object, because the value that it
    /// replaces is known only when it is applied.
    pub fn add(&mut self, txn: &Txn) -> Result<(), Exceeded> {
        let mut needs = BTreeMap::<(&[u8], u64), u64>::new();
        for put in txn.puts() {
            let bytes = Charge::new(&put.key, 0, None, Some(put.value.len())).added;
            self.quotas
                .limits_of(&put.key)
                .for_each(|quota| *needs.entry(quota).or_default() += bytes);
        }

        let kind = write_kind(txn);
        let mut ledger = self.quotas.ledger.lock();
        for (&(prefix, limit), &bytes) in &needs {
            ledger.account(prefix).check(prefix, limit, bytes, kind)?;
        }

        for ((prefix, _), bytes) in needs {
            ledger.account(prefix).reserved += bytes;
            *self.reserved.entry(prefix.to_vec()).or_default() += bytes;
        }
        Ok(())
    }
}

fn write_kind(txn: &Txn) -> WriteKind {
    if txn.puts_event() {
        return WriteKind::Event;
    }

    let absent = txn.compares.iter().filter(|compare| compare.mod_revision == 0);
    let absent: BTreeSet<_> = absent.map(|compare| &compare.key).collect();
    if txn.puts().any(|put| absent.contains(&put.key)) {
        WriteKind::Create
    } else {
        WriteKind::Update
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let mut ledger = self.quotas.ledger.lock();
        for (prefix, bytes) in &self.reserved {
            ledger.account(prefix).reserved -= bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use kuorum_storage_testing::{compare, put};

    use super::*;

    fn quotas(rules: &[&str]) -> Arc<PrefixQuotas> {
        Arc::new(PrefixQuotas::new(&Vec::from_iter(rules.iter().map(|rule| rule.parse().unwrap()))))
    }

    #[test]
    fn a_key_counts_for_each_prefix_that_contains_it() {
        let quotas = quotas(&["/*=1", "/free=0", "/t=2", "/t/*=3"]);
        let limits = |key: &'static str| {
            Vec::from_iter(
                quotas
                    .limits_of(key.as_bytes())
                    .map(|(at, limit)| format!("{}{limit}", at.escape_ascii())),
            )
        };
        assert_eq!(limits("/a/b/c"), ["/a/1"]);
        assert_eq!(limits("/t/b/c"), ["/t/2", "/t/b/3"]);
        assert_eq!(limits("/freer/b"), ["/freer/1"]);
        assert_eq!([limits("/free/b"), limits("/a"), limits("a/b")].concat(), [""; 0]);
    }

    #[test]
    fn puts_in_flight_count_and_updates_have_more_room_than_creates() {
        let quotas = quotas(&["/a=10000"]);
        let txn = |expected, bytes| Txn {
            seq: 0,
            compares: vec![compare("/a/x", expected)],
            ops: vec![put("/a/x", vec![0; bytes])],
        };

        let mut first = Reservation::new(quotas.clone());
        let mut second = Reservation::new(quotas);
        first.add(&txn(0, 8_500)).unwrap();
        assert_matches!(second.add(&txn(0, 500)), Err(Exceeded::Objects { .. }));
        second.add(&txn(7, 500)).unwrap();
        assert_matches!(second.add(&txn(7, 1_000)), Err(Exceeded::Objects { .. }));
        drop(first);
        second.add(&txn(0, 8_000)).unwrap();
    }
}
