//! One run: builds the cluster, hurts it under load, heals it, and checks the results.

use std::sync::Arc;
use std::time::Duration;

use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::sync::mpsc;

use crate::defects::Defect;
use crate::faults::{Faults, Over};
use crate::process::Process;
use crate::report;
use crate::scenario::{Plan, Scenario};
use crate::world::World;
use crate::{front_end, member, operator};

/// A step of turmoil. Messages arrive between steps, while timers keep their milliseconds.
const TICK: Duration = Duration::from_millis(5);
/// Segments in flight per connection, and connections in a listener's backlog.
const TCP_CAPACITY: usize = 4096;

/// What decides a run besides its seed.
#[derive(Clone, Copy, clap::Args)]
pub struct Options {
    /// Inject these faults, instead of those that the seed chooses
    #[arg(long)]
    plan: Option<Plan>,
    /// Plant a defect that the checks must find
    #[arg(long)]
    defect: Option<Defect>,
}

impl Options {
    pub fn flags(self) -> impl Iterator<Item = String> {
        let plan = self.plan.map(|plan| format!("--plan={plan}"));
        plan.into_iter().chain(self.defect.map(|defect| format!("--defect={defect}")))
    }
}

pub fn run(seed: u64, Options { plan, defect }: Options) {
    let mut rng = StdRng::seed_from_u64(seed);
    let world = Arc::new(World::new(Scenario::choose(&mut rng, plan.or(defect.map(Defect::plan))), defect));
    tracing::info!(target: "simulation", "{:?}", world.scenario);

    let mut sim = turmoil::Builder::new()
        .rng_seed(seed)
        .tick_duration(TICK)
        .max_message_latency(world.scenario.latency_max)
        .tcp_capacity(TCP_CAPACITY)
        .enable_random_order()
        // The convergence check has the deadline.
        .simulation_duration(Duration::MAX)
        .build();

    let members = world
        .scenario
        .all_members()
        .map(|number| member::Machine::new(&mut sim, &world, number))
        .collect();

    let front_ends: Vec<Process> = (1..=world.scenario.front_ends)
        .map(|number| front_end::register(&mut sim, &world, number))
        .collect();
    let (commands, inbox) = mpsc::unbounded_channel();
    sim.client(operator::HOST, operator::run(world.clone(), inbox));

    let mut faults = Faults::new(world.clone(), rng, members, front_ends, commands);
    let Err(Over) = faults.run(&mut sim);
    world.observations.lock().check();
    report::count("time, simulated milliseconds", sim.elapsed().as_millis() as u64);

    // The hosts' destructors would run outside the simulation.
    std::mem::forget(sim);
}
