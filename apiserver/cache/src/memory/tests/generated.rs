//! The invariants, on generated clusters.

use std::collections::VecDeque;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use tokio::time::{Duration, Instant};

use super::super::policy::HEAP_PER_ESTIMATE_MAX;
use super::super::reserve::{Ledger, Ledgers, Limit, NAMESPACES, Purpose, Room, TURNS};
use super::{Held, Replay, UNIT};

const SEEDS: u64 = 2000;
const FULL: usize = 23 * UNIT;
const RESERVE: usize = 32 * UNIT / 10;
const BYSTANDER: &str = "shop";
/// What a kubelet's report adds, and what a Pod's replacement takes while the Pod is still there.
const SMALL: usize = 200;

/// A cluster under one of the two limits.
struct World {
    random: StdRng,
    limit: Limit,
    replay: Replay,
    ledgers: Ledgers,
    /// What the data really takes.
    data: usize,
    seed: u64,
}

impl World {
    /// The data leaves up to two reserves beside the reserve.
    fn new(seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let data = FULL - RESERVE - random.random_range(0..2 * RESERVE);
        let limit = *[Limit::Memory, Limit::Quota].choose(&mut random).unwrap();
        let ledgers = Ledgers { object_bytes: data, ..Ledgers::default() };
        let mut world = World { random, limit, replay: Replay::new(), ledgers, data, seed };
        world.add_data(BYSTANDER, 0, 1);
        world.measure(Held::default(), 0);
        world
    }

    fn ledger(&mut self) -> &mut Ledger {
        match self.limit {
            Limit::Memory => &mut self.ledgers.memory,
            Limit::Quota => &mut self.ledgers.quota,
        }
    }

    fn measure(&mut self, held: Held, taken: usize) {
        self.replay.readings.held = held;
        let decision = self.replay.step(25, self.data + taken, self.ledgers.object_bytes);
        assert!(!decision.closes(), "seed {}: closed", self.seed);
        self.ledgers.memory.set_room(decision.room);
    }

    fn add_data(&mut self, occupant: &str, bytes: isize, factor: isize) {
        self.data = self.data.strict_add_signed(bytes * factor);
        assert!(self.data < FULL, "seed {}: the room is gone", self.seed);
        self.ledgers.quota.set_room(Room { free: FULL - self.data, reserve: RESERVE });
        self.ledgers.record(occupant, bytes, bytes);
    }

    /// Takes readings while requests hold anything up to the limit, and have reserved up to `spare_max` more than that.
    fn tick(&mut self, spare_max: usize) {
        let mut some = |most: usize| {
            if self.random.random_bool(0.7) {
                self.random.random_range(0..=most)
            } else {
                0
            }
        };
        let (taken, clients, spare) = (some(5 * UNIT), some(2 * UNIT), some(spare_max));
        self.measure(Held { requests: taken + spare, clients }, taken + clients);
    }

    /// Returns whether the write is admitted. It really takes `factor` times its estimate.
    fn write(&mut self, occupant: &str, bytes: isize, factor: isize, purpose: Purpose) -> bool {
        let is_admitted = self.ledger().admits(occupant, bytes.max(0).cast_unsigned(), purpose);
        if is_admitted {
            self.add_data(occupant, bytes, factor);
        }
        is_admitted
    }

    /// The bystander replaces Pods in both orders, and its kubelets report. None of that may be refused.
    fn churn(&mut self) {
        let pod = self.random.random_range(1..RESERVE / 100).cast_signed();
        let small = SMALL.cast_signed();
        let writes =
            [(-pod, Purpose::Growth), (pod, Purpose::Growth), (small, Purpose::Growth), (small, Purpose::Upkeep)];
        for (bytes, purpose) in writes {
            assert!(self.write(BYSTANDER, bytes, 1, purpose), "seed {}: the bystander is refused", self.seed);
        }
        self.write(BYSTANDER, -2 * small, 1, Purpose::Growth);
    }
}

#[test]
fn whoever_grows_is_refused_before_the_room_is_gone_and_nobody_else_is() {
    for seed in 0..SEEDS {
        let mut world = World::new(seed);
        let factor = match world.limit {
            Limit::Memory => *[1, 2, 4].choose(&mut world.random).unwrap(),
            Limit::Quota => 1,
        };
        let spread = *[1, 1, 2, 5, 30].choose(&mut world.random).unwrap();
        let leaks_namespaces = world.random.random_bool(0.25);
        let size_max = *[RESERVE / 400, RESERVE / 50].choose(&mut world.random).unwrap() / factor as usize;

        // It goes on after its first refusals, as a controller does.
        let (mut refusals, mut name) = (0, String::new());
        for round in 0.. {
            name = format!("ci-{}", if leaks_namespaces { round } else { round % spread });
            let bytes = world.random.random_range(size_max / 2..size_max).cast_signed();
            if leaks_namespaces {
                world.ledger().record_namespace(&name, true);
            }
            if !world.write(&name, bytes, factor, Purpose::Growth) {
                let culprit = world
                    .ledger()
                    .refuse(&name, bytes.cast_unsigned(), Instant::now())
                    .occupant
                    .to_string();
                assert!(
                    culprit.contains(if leaks_namespaces { "namespaces" } else { "ci-" }),
                    "seed {seed}: {culprit}"
                );
                refusals += 1;
            }
            if refusals > 2 * spread {
                break;
            }
            if round % 4 == 0 {
                // A reservation that is too large hides as much of the data that exceeds its estimate.
                world.tick(if factor == 1 { 20 * UNIT } else { RESERVE / 100 });
                world.churn();
            }
        }

        // The refused namespace can still record the state of what it has, but not without an end.
        world.measure(Held::default(), 0);
        let occupant = if leaks_namespaces { NAMESPACES } else { &name };
        assert!(world.write(occupant, SMALL.cast_signed(), 1, Purpose::Upkeep), "seed {seed}: no upkeep");
        while world.write(occupant, (RESERVE / 200).cast_signed(), 1, Purpose::Upkeep) {}
        world.measure(Held::default(), 0);
        world.churn();
    }
}

#[test]
fn requests_take_no_room_and_close_nothing() {
    for seed in 0..SEEDS {
        let mut world = World::new(seed);
        world.limit = Limit::Memory;
        // Below the threshold for evictions, the heap is taken at its word.
        let free = world.ledger().room().free.min(FULL - 18 * UNIT);
        for _ in 0..30 {
            world.tick(20 * UNIT);
            // Even a load that is not charged at all, lasts for minutes, and exceeds the limit.
            if world.random.random_bool(0.2) {
                world.replay.now += Duration::from_secs(100);
                world.measure(Held::default(), 20 * UNIT);
            }
            assert!(world.ledger().room().free >= free, "seed {seed}");
        }

        // With growth, they take no more than that could have.
        world.write(BYSTANDER, 1000, 1, Purpose::Growth);
        world.measure(Held::default(), 20 * UNIT);
        assert!(world.ledger().room().free >= free - 1000 * HEAP_PER_ESTIMATE_MAX, "seed {seed}");
    }
}

/// The front-ends learn of each other's writes only as they land.
#[test]
fn a_burst_through_three_front_ends_leaves_room_in_the_store() {
    for seed in 0..SEEDS {
        let mut world = World::new(seed);
        world.limit = Limit::Quota;
        let bytes = world.random.random_range(RESERVE / 100..RESERVE / 5);

        let mut in_flight: VecDeque<(usize, u32)> = VecDeque::new();
        loop {
            for front_end in 0..3 {
                let turns = world.ledger().room().turns_for(bytes);
                let taken = |in_flight: &VecDeque<(usize, u32)>| -> u32 {
                    in_flight
                        .iter()
                        .filter(|(of, _)| *of == front_end)
                        .map(|(_, turns)| turns)
                        .sum()
                };
                while taken(&in_flight) + turns <= TURNS && world.ledger().admits("ci", bytes, Purpose::Growth) {
                    in_flight.push_back((front_end, turns));
                }
            }
            if in_flight.pop_front().is_none() {
                break;
            }
            world.add_data("ci", bytes.cast_signed(), 1);
        }
    }
}
