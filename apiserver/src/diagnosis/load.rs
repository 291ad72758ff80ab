//! Tells whether requests have to wait, and names the user who causes that.

use kuorum_apiserver_state::app::App;
use kuorum_diagnostics::{TICK, Table, heaviest_user};
use kuorum_platform::cpu_shortage::{self, SHORT_OF_CPU};
use kuorum_platform::problems::{Kind, Problem};
use kuorum_schema::request::Limit;

/// A burst may queue for less, which is what the queues are for.
const QUEUED_TICKS_MIN: usize = 3;

#[derive(Default)]
pub struct Load {
    /// For how many ticks in a row requests have queued.
    queued_ticks: usize,
}

impl Load {
    /// Returns the problem of this tick, if the front-end cannot keep up.
    pub fn check(&mut self, app: &App, minute: &Table) -> Option<Problem> {
        let mut queues = app.overload.throttled.latest();
        queues.retain(|(.., counts)| counts.age() < TICK);
        self.queued_ticks = if queues.is_empty() { 0 } else { self.queued_ticks + 1 };

        let waits_for_cpu = queues.iter().any(|(_, limit, _)| *limit == Limit::Cpu);
        let problem = cpu_shortage::current().or_else(|| {
            let (_, limit, _) = queues.first()?;
            let problem = match waits_for_cpu {
                true => Problem::new(Kind::Slowness, SHORT_OF_CPU).detail("its requests queue for it"),
                false if self.queued_ticks < QUEUED_TICKS_MIN => return None,
                false => Problem::new(Kind::Slowness, format!("its requests queue for {}", limit.name())),
            };
            Some(problem.detail("stop the heaviest client, or add cores or front-ends"))
        })?;

        // Without a queue, other processes are what takes the CPU.
        if queues.is_empty() {
            return Some(problem);
        }
        let Some((user, share)) = heaviest_user(minute) else {
            return Some(problem);
        };
        let mut problem = problem.naming_clients();
        problem.subject += &format!(", mostly due to user {user:?}");
        problem
            .details
            .insert(0, format!("that user has {:.0}% of the last minute's CPU time", 100.0 * share));
        Some(problem)
    }
}
