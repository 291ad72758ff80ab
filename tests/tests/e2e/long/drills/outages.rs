//! Generated outages. A case breaks one dependency in one way, for one server or for all, under a high or a low rate
//! of requests. The invariant is the same for all of them:
//!
//! - Once clients have failed for a minute, the verdict is not healthy, and a problem names what is broken.
//! - Nothing else is blamed. If only one server is affected, that one is named, and no other.
//! - Within two minutes of the repair, the verdict is healthy again.
//!
//! A case mostly waits, so independent cases share a cluster for a round, and many rounds run at once.

mod case;
mod certificates;
mod client;
mod dependencies;
mod faults;
mod judge;
mod mock;
mod outage;
mod report;
mod round;
mod setup;

use std::num::NonZero;
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::Instant;

use anyhow::{Result, ensure};

pub use self::case::Case;
use self::round::Machine;
use super::number;

/// More would saturate the cores. Mocks and members are then truly slow, and the verdict rightly says so.
const CLUSTERS_PER_CORE: u64 = 5;

/// Runs all `cases`, also after one has failed.
pub fn run(cases: Vec<Case>) -> Result<()> {
    let started = Instant::now();
    let count = cases.len();
    let machine = Machine::prepare()?;
    let rounds = Mutex::new(into_rounds(cases).into_iter());
    let next_round = || rounds.lock().unwrap_or_else(PoisonError::into_inner).next();
    let play_rounds = || Vec::from_iter(std::iter::from_fn(next_round).flat_map(|cases| round::play(&machine, &cases)));

    let cores = thread::available_parallelism().map_or(1, NonZero::get);
    let clusters = number("KUORUM_CLUSTERS")?.unwrap_or(CLUSTERS_PER_CORE * cores as u64);
    let failed: Vec<Case> = thread::scope(|scope| {
        let players: Vec<_> = (0..clusters).map(|_| scope.spawn(play_rounds)).collect();
        players
            .into_iter()
            .flat_map(|player| player.join().expect("a round does not panic"))
            .collect()
    });

    println!("{} of {count} outages have passed after {:.0?}", count - failed.len(), started.elapsed());
    let names: Vec<String> = failed.iter().map(Case::to_string).collect();
    ensure!(names.is_empty(), "these outages have failed: {}", names.join(","));
    Ok(())
}

/// Puts each case into the first round in which it disturbs no other.
fn into_rounds(cases: Vec<Case>) -> Vec<Vec<Case>> {
    let mut rounds: Vec<Vec<Case>> = Vec::new();
    for case in cases {
        let is_independent = |other: &Case| case.dependency.is_independent_of(other.dependency);
        match rounds.iter_mut().find(|round| round.iter().all(is_independent)) {
            Some(round) => round.push(case),
            None => rounds.push(vec![case]),
        }
    }
    rounds
}
