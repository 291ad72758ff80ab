//! The budget for object versions that are no longer current, but that a paged list or a response still refers to.
//!
//! A snapshot shares its objects with the cache and costs nothing until they change. A version that is replaced is
//! charged to the newest snapshot that contains it, and passes to the next older one when that is released, so every
//! version is counted once (the dead lists of ZFS). Beyond the budget snapshots are aborted: first those that only wait
//! for a continue token, which the store can serve as well, then those of responses that are still being sent.
//!
//! Small responses, and changes of a resource without pins, do not take the ledger's lock.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Duration, Instant};

use crate::invariants::{Violation, check_account, debit};
use crate::object::{Object, scale_message_budget};
use crate::snapshot::{ResourceState, Snapshot};

/// The budget is half the size of the current objects, and at least this.
const BUDGET_BYTES_MIN: usize = 32 << 20;
/// A response whose objects have no more JSON than this needs no pin, because it is encoded at once.
pub const UNPINNED_BYTES_MAX: usize = 64 << 10;
/// Maximum snapshots retained for continue tokens, per resource. This bounds the tree nodes, which are not charged.
const RETAINED_MAX: usize = 1024;
/// A snapshot is retained for this long after its last page.
const RETAINED_AGE_MAX: Duration = Duration::from_secs(60);

/// Statistics on pinned memory, for metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PinnedStats {
    pub bytes: usize,
    /// Applies to `bytes` without the largest pin, so that a single list always completes.
    pub budget_bytes: usize,
    pub aborts: u64,
}

/// Charges a reader's memory to the budget until it is dropped.
pub struct Pinned(Arc<PinGuard>);

/// Lets the owner of a response check whether its [`Pinned`] memory must be released.
#[derive(Clone, Default)]
pub struct Abort(Weak<PinGuard>);

impl Pinned {
    pub fn abort(&self) -> Abort {
        Abort(Arc::downgrade(&self.0))
    }
}

impl Abort {
    /// Whether the pin was aborted and is still held.
    pub fn is_pending(&self) -> bool {
        self.0.upgrade().is_some_and(|reader| reader.aborted.load(Ordering::Relaxed))
    }
}

struct PinGuard {
    budget: Budget,
    key: PinKey,
    aborted: Arc<AtomicBool>,
}

impl Drop for PinGuard {
    fn drop(&mut self) {
        let mut ledger = self.budget.0.lock();
        // After an abort, the key may belong to a new entry.
        if !self.aborted.load(Ordering::Relaxed) {
            let released = ledger.release(self.key, |entry| entry.readers -= 1);
            // Freeing the objects takes too long to do it under the lock.
            drop(ledger);
            drop(released);
        }
    }
}

/// The budget of one store.
#[derive(Clone, Default)]
pub(crate) struct Budget(Arc<Mutex<Ledger>>);

/// One resource's access to the budget.
pub(crate) struct Account {
    budget: Budget,
    id: u64,
    /// Each of the account's entries holds a reference, so that they can be counted without the lock.
    entries: Arc<()>,
    current_bytes: Arc<AtomicUsize>,
}

#[derive(Default)]
struct Ledger {
    entries: BTreeMap<PinKey, PinEntry>,
    /// Invariant: it is the sum of the entries' bytes.
    pinned_bytes: usize,
    /// The JSON of the current objects of all accounts.
    current_bytes: Arc<AtomicUsize>,
    /// What the memory limit leaves.
    cap_bytes: Option<usize>,
    aborts: u64,
    last_account: u64,
}

/// Orders the snapshots of a resource from old to new.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct PinKey {
    account: u64,
    /// The snapshot contains the versions that were current at this revision.
    changed: u64,
    /// The address of its state, since a revision may be loaded from the store more than once.
    address: usize,
}

#[derive(Default)]
struct PinEntry {
    /// `None` for memory that is not a snapshot.
    snapshot: Option<Snapshot>,
    /// A reference to [`Account::entries`].
    counted: Option<Arc<()>>,
    readers: usize,
    /// When the last page was served, if the snapshot is kept for a continue token.
    retained_since: Option<Instant>,
    aborted: Arc<AtomicBool>,
    /// The replaced versions that no newer snapshot contains.
    replaced: Vec<Version>,
    /// The size of `replaced`, plus the bytes that the entry never shared with the cache.
    bytes: usize,
}

/// What the ledger knows of an object version.
#[derive(Clone, Copy)]
struct Version {
    revision: u64,
    bytes: usize,
}

impl Budget {
    pub fn open_account(&self) -> Account {
        let mut ledger = self.0.lock();
        ledger.last_account += 1;
        Account {
            budget: self.clone(),
            id: ledger.last_account,
            entries: Arc::default(),
            current_bytes: ledger.current_bytes.clone(),
        }
    }

    /// Charges memory that one reader holds outside any snapshot.
    pub fn pin_bytes(&self, bytes: usize) -> Pinned {
        // An account of its own gives the pin a unique key, to which no replaced version is ever charged.
        let key = PinKey { account: self.open_account().id, ..PinKey::default() };
        let mut ledger = self.0.lock();
        let pinned = self.add_reader(key, ledger.insert(key, None, bytes));
        enforce(ledger);
        pinned
    }

    fn add_reader(&self, key: PinKey, entry: &mut PinEntry) -> Pinned {
        entry.readers += 1;
        Pinned(Arc::new(PinGuard { budget: self.clone(), key, aborted: entry.aborted.clone() }))
    }

    pub fn stats(&self) -> PinnedStats {
        let ledger = self.0.lock();
        PinnedStats {
            bytes: ledger.pinned_bytes,
            budget_bytes: ledger.budget_bytes(),
            aborts: ledger.aborts,
        }
    }

    pub fn check_invariants(&self) -> Result<(), Violation> {
        let ledger = self.0.lock();
        let counted = ledger.entries.values().map(|entry| entry.bytes).sum();
        check_account("pinned versions", ledger.pinned_bytes, counted)
    }

    pub fn cap(&self, bytes: usize) {
        let mut ledger = self.0.lock();
        ledger.cap_bytes = Some(bytes);
        enforce(ledger);
    }

    /// Aborts every entry that takes memory, also the largest.
    pub fn abort_all(&self) {
        abort(self.0.lock(), |ledger| Some(*ledger.entries.iter().find(|(_, entry)| entry.bytes > 0)?.0));
    }
}

impl Account {
    /// Charges what `snapshot` keeps alive beyond `current`, now and after later changes.
    pub fn pin(&self, snapshot: &Snapshot, current: &ResourceState) -> Pinned {
        self.with_entry(snapshot, current, |key, entry| self.budget.add_reader(key, entry))
    }

    /// Keeps `snapshot` for [`Account::retained`].
    pub fn retain(&self, snapshot: &Snapshot, current: &ResourceState) {
        self.with_entry(snapshot, current, |_, entry| {
            entry.retained_since = Some(Instant::now());
            if let Some(held) = &mut entry.snapshot {
                held.revision = held.revision.max(snapshot.revision);
            }
        });
        if self.entry_count() > RETAINED_MAX {
            self.release_expired();
        }
    }

    /// Whether a response that is being sent holds a snapshot.
    pub fn has_readers(&self) -> bool {
        let ledger = self.budget.0.lock();
        ledger.entries.range(account_keys(self.id)).any(|(_, entry)| entry.readers > 0)
    }

    fn entry_count(&self) -> usize {
        Arc::strong_count(&self.entries) - 1
    }

    fn with_entry<T>(
        &self,
        snapshot: &Snapshot,
        current: &ResourceState,
        hold: impl FnOnce(PinKey, &mut PinEntry) -> T,
    ) -> T {
        let state = &snapshot.state;
        let key = PinKey {
            account: self.id,
            changed: state.changed,
            address: Arc::as_ptr(state).addr(),
        };

        // A new entry starts with the versions that the cache no longer has. Comparing the trees is slow, so it is done
        // outside the lock, and not at all for the current state or an existing entry.
        let is_current = std::ptr::eq(&**state, current);
        let bytes = if is_current || self.budget.0.lock().entries.contains_key(&key) {
            0
        } else {
            state.objects.bytes_not_in(&current.objects)
        };

        let mut ledger = self.budget.0.lock();
        let entry = ledger.insert(key, Some(snapshot), bytes);
        entry.counted.get_or_insert_with(|| self.entries.clone());

        let held = hold(key, entry);
        enforce(ledger);
        held
    }

    /// Returns a retained snapshot of the state at `revision`.
    pub fn retained(&self, revision: u64) -> Option<Snapshot> {
        let ledger = self.budget.0.lock();
        let (first, last) = account_keys(self.id).into_inner();
        let entries = ledger
            .entries
            .range(first..=PinKey { changed: revision, ..last })
            .rev()
            .map(|(_, entry)| entry);
        let mut snapshots = entries.filter_map(|entry| entry.retained_since.and(entry.snapshot.as_ref()));
        let snapshot = snapshots.find(|held| (held.state.changed..=held.revision).contains(&revision))?;
        Some(Snapshot { state: snapshot.state.clone(), revision })
    }

    /// Stops retaining snapshots that are too old, or too many.
    pub fn release_expired(&self) {
        self.retain_newest(RETAINED_MAX);
    }

    pub fn release_all(&self) {
        self.retain_newest(0);
    }

    /// Also aborts the responses that hold a snapshot.
    pub fn abort_all(&self) {
        abort(self.budget.0.lock(), |ledger| {
            let (newest, _) = ledger.entries.range(account_keys(self.id)).next_back()?;
            Some(*newest)
        });
    }

    fn retain_newest(&self, count: usize) {
        let mut ledger = self.budget.0.lock();
        let entries = ledger.entries.range(account_keys(self.id));
        let mut retained: Vec<_> = entries.filter_map(|(key, entry)| Some((entry.retained_since?, *key))).collect();
        retained.sort_unstable();

        // The oldest come first. Those that have expired are released, and further ones until `count` are left.
        let expired = retained.partition_point(|(since, _)| since.elapsed() >= RETAINED_AGE_MAX);
        let surplus = retained.len().saturating_sub(count);
        retained.truncate(expired.max(surplus));

        let release = |(_, key)| ledger.release(key, |entry| entry.retained_since = None);
        let released: Vec<PinEntry> = retained.into_iter().filter_map(release).collect();
        drop(ledger);
        drop(released);
    }

    /// Records that the `added` versions replaced the `removed` ones in the cache.
    pub fn record<'a>(
        &self,
        removed: impl Iterator<Item = &'a Arc<Object>> + Clone,
        added: impl Iterator<Item = &'a Arc<Object>>,
    ) {
        let added_bytes: usize = added.map(|object| object.json_len()).sum();
        let removed_bytes: usize = removed.clone().map(|object| object.json_len()).sum();

        // The update may run several times, so only `debit` reports a deficit.
        let update = |bytes: usize| (bytes + added_bytes).saturating_sub(removed_bytes);
        let before = self.current_bytes.update(Ordering::Relaxed, Ordering::Relaxed, update);
        let current_bytes = debit("current JSON", before + added_bytes, removed_bytes);
        scale_message_budget(current_bytes);

        if self.entry_count() > 0 {
            let mut ledger = self.budget.0.lock();
            let versions = removed.map(|object| Version { revision: object.revision(), bytes: object.memory_bytes() });
            ledger.charge_newest(account_keys(self.id), versions);
            enforce(ledger);
        }
    }
}

/// Aborts entries until the budget holds.
fn enforce(ledger: MutexGuard<'_, Ledger>) {
    abort(ledger, Ledger::next_to_abort);
}

/// Aborts the entries that `next` chooses, and frees their objects after releasing the lock.
fn abort(mut ledger: MutexGuard<'_, Ledger>, next: impl Fn(&Ledger) -> Option<PinKey>) {
    let mut aborted = Vec::new();
    while let Some(entry) = next(&ledger).and_then(|key| ledger.remove(key)) {
        entry.aborted.store(true, Ordering::Relaxed);
        ledger.aborts += 1;
        aborted.push(entry);
    }

    drop(ledger);
    drop(aborted);
}

fn account_keys(account: u64) -> RangeInclusive<PinKey> {
    PinKey { account, ..PinKey::default() }..=PinKey { account, changed: u64::MAX, address: usize::MAX }
}

impl Ledger {
    fn budget_bytes(&self) -> usize {
        let wanted = BUDGET_BYTES_MIN.max(self.current_bytes.load(Ordering::Relaxed) / 2);
        wanted.min(self.cap_bytes.unwrap_or(usize::MAX))
    }

    /// The entry at `key`; a new one is charged `bytes`.
    fn insert(&mut self, key: PinKey, snapshot: Option<&Snapshot>, bytes: usize) -> &mut PinEntry {
        self.entries.entry(key).or_insert_with(|| {
            self.pinned_bytes += bytes;
            PinEntry { snapshot: snapshot.cloned(), bytes, ..PinEntry::default() }
        })
    }

    /// Charges the newest entry among `keys` with those of `versions` that its snapshot contains.
    fn charge_newest(&mut self, keys: RangeInclusive<PinKey>, versions: impl Iterator<Item = Version>) {
        let Some((key, entry)) = self.entries.range_mut(keys).next_back() else {
            return;
        };
        for version in versions.filter(|version| version.revision <= key.changed) {
            entry.replaced.push(version);
            entry.bytes += version.bytes;
            self.pinned_bytes += version.bytes;
        }
    }

    /// Releases one holder, and returns the entry if it was the last.
    fn release(&mut self, key: PinKey, drop_holder: impl FnOnce(&mut PinEntry)) -> Option<PinEntry> {
        let entry = self.entries.get_mut(&key)?;
        drop_holder(entry);
        if entry.readers > 0 || entry.retained_since.is_some() {
            None
        } else {
            self.remove(key)
        }
    }

    fn remove(&mut self, key: PinKey) -> Option<PinEntry> {
        let entry = self.entries.remove(&key)?;
        self.pinned_bytes = debit("pinned versions", self.pinned_bytes, entry.bytes);
        // An older snapshot may contain the same replaced versions, and now pays for them.
        self.charge_newest(*account_keys(key.account).start()..=key, entry.replaced.iter().copied());
        Some(entry)
    }

    fn next_to_abort(&self) -> Option<PinKey> {
        let excess = self.pinned_bytes.checked_sub(self.budget_bytes())?;
        // The largest pin is exempt from the budget, so that a single list always completes.
        if self.entries.values().any(|entry| entry.bytes >= excess) {
            return None;
        }

        // Snapshots without a reader go first, and among them the largest. Of equal entries, `max_by_key` returns the
        // last, which is the oldest here.
        let charged = self.entries.iter().rev().filter(|(_, entry)| entry.bytes > 0);
        charged
            .max_by_key(|(_, entry)| (entry.readers == 0, entry.bytes))
            .map(|(key, _)| *key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recount_finds_a_wrong_sum() {
        let budget = Budget::default();
        let _pinned = budget.pin_bytes(10);
        assert_eq!(budget.check_invariants(), Ok(()));

        budget.0.lock().pinned_bytes += 1;
        let expected = Violation::WrongAccount { account: "pinned versions", balance: 11, counted: 10 };
        assert_eq!(budget.check_invariants(), Err(expected));
    }
}
