//! How much each namespace and each cluster-scoped resource takes, in memory and in the store.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::memory::cached_bytes;
use crate::object::Object;
use crate::reserve::{Limit, Occupant, Refusal, Room};

/// How many occupants are named to the operator.
const NAMES_MAX: usize = 5;
/// One that has less than this part of the largest is not named. If it is refused, that is because of the others.
const BLAMED_PART: usize = 20;
/// The heap wavers, so an occupant is named for this long after its last refusal.
const NAMED_FOR: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(crate) struct Occupancy(Mutex<Tallies>);

#[derive(Default)]
struct Tallies {
    cached: Tally,
    stored: Tally,
    last_refusal: Option<(Refusal, Instant)>,
}

impl Tallies {
    fn of(&self, limit: Limit) -> &Tally {
        match limit {
            Limit::Memory => &self.cached,
            Limit::Quota => &self.stored,
        }
    }
}

impl Occupancy {
    /// Records that the `added` versions have replaced the `removed` ones in the resource with this prefix.
    pub fn record<'a>(
        &self,
        prefix: &str,
        weight: usize,
        removed: impl Iterator<Item = &'a Arc<Object>>,
        added: impl Iterator<Item = &'a Arc<Object>>,
    ) {
        let mut changes = added
            .map(|object| (object, 1))
            .chain(removed.map(|object| (object, -1)))
            .peekable();
        while let Some(&(first, _)) = changes.peek() {
            // A load has the objects of a namespace in a row, and an update both of its versions.
            let (mut cached, mut stored) = (0, 0);
            while let Some((object, sign)) = changes.next_if(|(object, _)| object.namespace() == first.namespace()) {
                cached += sign * (weight * cached_bytes([object].into_iter())).cast_signed();
                stored += sign * (object.json_len() + prefix.len() + object.key().len()).cast_signed();
            }

            let name = Occupant::name(prefix, first.namespace());
            let mut tallies = self.0.lock();
            tallies.cached.add(name, cached);
            tallies.stored.add(name, stored);
        }
    }

    /// Returns the estimated memory of all occupants.
    pub fn cached_bytes(&self) -> usize {
        self.0.lock().cached.total
    }

    /// Checks that an object's namespace, or else its resource, may grow by `added_bytes`.
    pub fn check(
        &self,
        limit: Limit,
        room: Room,
        prefix: &str,
        namespace: &str,
        added_bytes: usize,
    ) -> Result<(), Refusal> {
        let name = Occupant::name(prefix, namespace);
        let mut tallies = self.0.lock();
        let tally = tallies.of(limit);
        let bytes = tally.by_name.get(name).copied().unwrap_or(0);
        if room.admits(bytes + added_bytes, tally.largest()) {
            return Ok(());
        }

        let refusal = Refusal { occupant: Occupant(name.into()), limit, bytes };
        if bytes >= tally.largest() / BLAMED_PART {
            tallies.last_refusal = Some((refusal.clone(), Instant::now()));
        }
        Err(refusal)
    }

    /// Returns the largest occupants that may not grow now, or else the one that has just been refused.
    pub fn refusals(&self, limit: Limit, room: Room) -> Vec<Refusal> {
        let tallies = self.0.lock();
        let tally = tallies.of(limit);
        let is_to_blame = |bytes: usize| bytes >= tally.largest() / BLAMED_PART;
        let largest = tally.by_size.iter().rev().take(NAMES_MAX);
        let refused: Vec<_> = largest
            .take_while(|(bytes, _)| is_to_blame(*bytes) && !room.admits(*bytes, tally.largest()))
            .map(|(bytes, name)| Refusal { occupant: Occupant(name.clone()), limit, bytes: *bytes })
            .collect();

        match &tallies.last_refusal {
            Some((last, at)) if refused.is_empty() && last.limit == limit && at.elapsed() < NAMED_FOR => {
                vec![last.clone()]
            }
            _ => refused,
        }
    }
}

/// The bytes of each occupant that has any.
#[derive(Default)]
struct Tally {
    by_name: BTreeMap<Arc<str>, usize>,
    by_size: BTreeSet<(usize, Arc<str>)>,
    total: usize,
}

impl Tally {
    fn add(&mut self, name: &str, bytes: isize) {
        if bytes == 0 {
            return;
        }

        self.total = self.total.saturating_add_signed(bytes);
        let (name, before) = self.by_name.remove_entry(name).unwrap_or_else(|| (name.into(), 0));
        self.by_size.remove(&(before, name.clone()));
        let after = before.saturating_add_signed(bytes);
        if after > 0 {
            self.by_size.insert((after, name.clone()));
            self.by_name.insert(name, after);
        }
    }

    fn largest(&self) -> usize {
        self.by_size.last().map_or(0, |(bytes, _)| *bytes)
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    const CAPACITY: usize = 1_000_000;
    const RESERVE: usize = CAPACITY / 10;

    /// Grows a namespace in steps until it is refused, and returns what is then free.
    fn run_away(occupancy: &Occupancy, namespace: &str, step: usize, steps_max: usize) -> usize {
        let free = || CAPACITY - occupancy.0.lock().stored.total;
        for _ in 0..steps_max {
            let room = Room { free: free(), reserve: RESERVE };
            if occupancy.check(Limit::Quota, room, "", namespace, step).is_err() {
                break;
            }
            occupancy.0.lock().stored.add(namespace, step.cast_signed());
        }
        free()
    }

    #[test]
    fn a_runaway_leaves_the_reserve_to_others_and_a_second_one_a_part_of_it() {
        for seed in 0..50 {
            let mut rng = StdRng::seed_from_u64(seed);
            let occupancy = Occupancy::default();
            for number in 0..rng.random_range(0..6) {
                run_away(&occupancy, &format!("team-{number}"), rng.random_range(1..100_000), 1);
            }

            let step = rng.random_range(50..500);
            let free = run_away(&occupancy, "first", step, usize::MAX);
            assert!((RESERVE - step..RESERVE).contains(&free), "seed {seed}: {free}");
            let named = occupancy.refusals(Limit::Quota, Room { free, reserve: RESERVE });
            assert_eq!(Vec::from_iter(named.iter().map(|each| each.occupant.to_string())), [r#"namespace "first""#]);

            let free = run_away(&occupancy, "second", step, usize::MAX);
            assert!((RESERVE / 12..RESERVE / 4).contains(&free), "seed {seed}: {free}");
            assert_eq!(run_away(&occupancy, "new", 1000, 1), free - 1000);
        }
    }

    #[test]
    fn nobody_is_singled_out_if_all_are_small() {
        let room = Room { free: RESERVE / 2, reserve: RESERVE };
        assert!(room.admits(RESERVE / 4, RESERVE / 4));
        assert!(!Room { free: 0, ..room }.admits(1, RESERVE / 4));
    }

    #[test]
    fn a_cluster_scoped_resource_is_named_as_kubectl_does() {
        let name = |prefix| Occupant(Occupant::name(prefix, "").into()).to_string();
        assert_eq!(name("/registry/core/nodes/"), r#"resource "nodes""#);
        assert_eq!(name("/registry/example.com/disks/"), r#"resource "disks.example.com""#);
    }
}
