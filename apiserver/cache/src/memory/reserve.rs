//! Divides the last of the memory, or of the store's quota, among those who want to grow.
//!
//! That last part is the *reserve*. A *shortage* begins when it is touched, and from then on each namespace has an
//! account of its growth. The less is left, the less it may have grown. Its size does not matter.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};
use std::fmt;
use std::time::Duration;

use tokio::time::Instant;

/// The account of this resource also has the contents of the namespaces that are created during a shortage. Otherwise
/// each of them would bring an account of its own.
pub(crate) const NAMESPACES: &str = "/registry/core/namespaces/";
/// With upkeep, or in order to shrink, an account may have grown by this many times what is left.
const UPKEEP_FACTOR: u128 = 4;
const SHRINKING_FACTOR: u128 = 32;
/// A shortage ends when this many reserves are free. Until then, a namespace may take back what it has given up.
const RESERVES_AT_END: usize = 2;
/// An account that has grown by less than this part of the fastest is refused because of the others.
const BLAMED_PART: isize = 20;
/// How many occupants are named to the operator.
const NAMES_MAX: usize = 5;
/// The heap wavers, so an occupant is named for this long after its last refusal.
const NAMED_FOR: Duration = Duration::from_secs(60);
/// The puts in flight share so many turns, which stand for an eighth of what is left of the quota.
pub(crate) const TURNS: u32 = 512;

/// What can run short.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limit {
    Memory,
    Quota,
}

/// Why a write adds data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    Growth,
    /// It records the state of what exists, as a kubelet or a controller does.
    Upkeep,
    /// It can make its namespace shrink, as a deletion timestamp or a smaller number of replicas does.
    Shrinking,
}

/// What is left of a [`Limit`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Room {
    pub free: usize,
    pub reserve: usize,
}

impl Default for Room {
    fn default() -> Self {
        Room { free: usize::MAX, reserve: 0 }
    }
}

impl Room {
    /// Returns whether `bytes` can be added without touching the reserve.
    pub(crate) fn is_ample(self, bytes: usize) -> bool {
        self.free.checked_sub(bytes).is_some_and(|left| left >= self.reserve)
    }

    /// Returns whether an account that has `grown` may add `bytes`.
    fn admits(self, grown: isize, bytes: usize, purpose: Purpose) -> bool {
        let left = self.free.saturating_sub(bytes) as u128;
        // With the square, 100 runaways still leave a tenth of the reserve, and not a hundredth.
        let allowance = || match purpose {
            Purpose::Growth => left * left / self.reserve.max(1) as u128,
            Purpose::Upkeep => left * UPKEEP_FACTOR,
            Purpose::Shrinking => left * SHRINKING_FACTOR,
        };
        self.is_ample(bytes) || bytes.saturating_add_signed(grown) as u128 <= allowance()
    }

    /// Returns how many of the [`TURNS`] a put takes. No account knows of the puts in flight, so those of all front-ends
    /// must fit into what is left. If that is nothing, the store rejects them.
    pub(crate) fn turns_for(self, put_bytes: usize) -> u32 {
        let turns = (put_bytes * 8 * TURNS as usize).checked_div(self.free).unwrap_or(0);
        turns.min(TURNS as usize) as u32
    }
}

/// A namespace, or a cluster-scoped resource, which counts like a namespace of its own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Occupant(String);

impl Occupant {
    /// A resource goes by its key prefix, which no namespace resembles.
    pub(crate) fn name<'a>(prefix: &'a str, namespace: &'a str) -> &'a str {
        if namespace.is_empty() { prefix } else { namespace }
    }

    /// Returns `namespace` or `resource`, and the name as kubectl knows it.
    pub fn kind_and_name(&self) -> (&'static str, String) {
        match self.0.split('/').collect::<Vec<_>>()[..] {
            [_, _, "core", plural, _] => ("resource", plural.to_owned()),
            [_, _, group, plural, _] => ("resource", format!("{plural}.{group}")),
            _ => ("namespace", self.0.clone()),
        }
    }
}

impl fmt::Display for Occupant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (kind, name) = self.kind_and_name();
        let contents = if self.0 == NAMESPACES {
            " (with the contents of new ones)"
        } else {
            ""
        };
        write!(f, "{kind} {name:?}{contents}")
    }
}

/// An occupant that has grown too much.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    pub occupant: Occupant,
    pub limit: Limit,
    /// Since the shortage began.
    pub grown_bytes: usize,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let limit = match self.limit {
            Limit::Memory => "this front-end's memory",
            Limit::Quota => "the store's quota",
        };
        write!(
            f,
            "{limit} is nearly used up, and {} has had its part of the rest: delete some of its objects",
            self.occupant
        )
    }
}

/// The room under one limit, and who has taken it.
pub(crate) struct Ledger {
    limit: Limit,
    room: Room,
    shortage: Option<Shortage>,
}

#[derive(Default)]
struct Shortage {
    accounts: HashMap<String, Account>,
    new_namespaces: HashSet<String>,
}

#[derive(Clone, Copy, Default)]
struct Account {
    grown: isize,
    /// The size of the write with which the refusals began.
    refused: Option<usize>,
    last_refusal: Option<Instant>,
}

impl Account {
    /// Whether even a smaller write is refused. That is not so if the write was merely too large.
    fn is_refused(self, room: Room) -> bool {
        let has_grown = |bytes: usize| bytes.cast_signed() <= self.grown || room.free == 0;
        (self.refused).is_some_and(|bytes| has_grown(bytes) && !room.admits(self.grown, bytes, Purpose::Growth))
    }
}

impl Shortage {
    fn account_name<'a>(&self, occupant: &'a str) -> &'a str {
        if self.new_namespaces.contains(occupant) {
            NAMESPACES
        } else {
            occupant
        }
    }

    fn account(&mut self, name: &str) -> &mut Account {
        self.accounts.entry(name.to_owned()).or_default()
    }
}

impl Ledger {
    pub fn new(limit: Limit) -> Self {
        Ledger { limit, room: Room::default(), shortage: None }
    }

    pub fn room(&self) -> Room {
        self.room
    }

    pub fn set_room(&mut self, room: Room) {
        self.room = room;
        if room.free < room.reserve {
            self.shortage.get_or_insert_default();
        } else if room.free / RESERVES_AT_END >= room.reserve {
            self.shortage = None;
        }
    }

    /// Keeps the accounts until the room is known again.
    pub fn forget_room(&mut self) {
        self.room = Room::default();
    }

    pub fn record(&mut self, occupant: &str, bytes: isize) {
        if let Some(shortage) = &mut self.shortage {
            shortage.account(shortage.account_name(occupant)).grown += bytes;
        }
    }

    /// Notes that a namespace has been created or deleted.
    pub fn record_namespace(&mut self, name: &str, exists: bool) {
        let Some(shortage) = &mut self.shortage else { return };
        let account = shortage.accounts.remove(name).unwrap_or_default();
        if exists {
            // The events of different resources come in no particular order, so its first objects may be known already.
            shortage.account(NAMESPACES).grown += account.grown;
            shortage.new_namespaces.insert(name.to_owned());
        } else {
            shortage.new_namespaces.remove(name);
        }
    }

    pub fn admits(&self, occupant: &str, bytes: usize, purpose: Purpose) -> bool {
        let account = self
            .shortage
            .as_ref()
            .and_then(|each| each.accounts.get(each.account_name(occupant)));
        let account = account.copied().unwrap_or_default();
        let is_refused = purpose == Purpose::Growth && account.is_refused(self.room);
        bytes == 0 || (!is_refused && self.room.admits(account.grown, bytes, purpose))
    }

    /// Notes a write that is not admitted, and returns who is to blame for that.
    pub fn refuse(&mut self, occupant: &str, bytes: usize, now: Instant) -> Refusal {
        let shortage = self.shortage.get_or_insert_default();
        let own = shortage.account_name(occupant);
        let wanted = shortage.accounts.get(own).map_or(0, |account| account.grown) + bytes.cast_signed();

        let fastest = shortage.accounts.iter().max_by_key(|(name, account)| (account.grown, *name));
        let culprit = fastest.filter(|(_, account)| account.grown / BLAMED_PART > wanted.max(0));
        let name = culprit.map_or(own, |(name, _)| name).to_owned();
        let account = shortage.account(&name);
        if !account.is_refused(self.room) {
            account.refused = Some(bytes);
        }
        account.last_refusal = Some(now);
        refusal(self.limit, name, *account)
    }

    /// Returns the occupants that are refused or have just been, those first that have grown the most.
    pub fn refusals(&self, now: Instant) -> Vec<Refusal> {
        let is_recent = |account: &Account| account.last_refusal.is_some_and(|at| now < at + NAMED_FOR);
        let accounts = self.shortage.iter().flat_map(|shortage| &shortage.accounts);
        let mut refused: Vec<_> = accounts
            .filter(|(_, account)| account.is_refused(self.room) || is_recent(account))
            .collect();
        refused.sort_unstable_by_key(|(name, account)| (Reverse(account.grown), *name));

        let named = refused.into_iter().take(NAMES_MAX);
        named
            .map(|(name, account)| refusal(self.limit, name.clone(), *account))
            .collect()
    }
}

fn refusal(limit: Limit, name: String, account: Account) -> Refusal {
    Refusal {
        occupant: Occupant(name),
        limit,
        grown_bytes: account.grown.max(0).cast_unsigned(),
    }
}

/// The ledgers of both limits.
pub(crate) struct Ledgers {
    pub memory: Ledger,
    pub quota: Ledger,
    /// An estimate of the memory of all objects that have an account, with their indexes.
    pub object_bytes: usize,
}

impl Default for Ledgers {
    fn default() -> Self {
        Ledgers {
            memory: Ledger::new(Limit::Memory),
            quota: Ledger::new(Limit::Quota),
            object_bytes: 0,
        }
    }
}

impl Ledgers {
    /// Returns the room in memory and in the store.
    pub fn rooms(&self) -> (Room, Room) {
        (self.memory.room, self.quota.room)
    }

    pub fn revise_objects(&mut self, cached_bytes: isize) {
        self.object_bytes = self.object_bytes.saturating_add_signed(cached_bytes);
    }

    /// Records what a write has added in memory and in the store.
    pub fn record(&mut self, occupant: &str, cached_bytes: isize, stored_bytes: isize) {
        self.revise_objects(cached_bytes);
        // A fast writer could otherwise take the reserve between two measurements. The quota's room comes with the event.
        let room = self.memory.room;
        self.memory
            .set_room(Room { free: room.free.saturating_sub_signed(cached_bytes), ..room });
        self.memory.record(occupant, cached_bytes);
        self.quota.record(occupant, stored_bytes);
    }
}
