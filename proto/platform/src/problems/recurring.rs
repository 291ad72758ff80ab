//! Tells a failure that keeps recurring from one that has passed, where no request fails with it.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::{Problem, Severity, format_duration};

/// A restart or an election takes less.
const LASTING: Duration = Duration::from_secs(20);
/// Further subjects are not followed.
const SUBJECTS_MAX: usize = 128;

/// The gap is longer than any background task's timeout together with its pause.
static OF_PROCESS: Mutex<Recurring> = Mutex::new(Recurring::new(Duration::from_secs(60)));

/// Records a failure of this process's background work.
pub fn record(problem: Problem) {
    OF_PROCESS.lock().record(problem);
}

/// Returns the recent failures of this process's background work.
pub fn of_background() -> Vec<Problem> {
    OF_PROCESS.lock().findings()
}

/// Whether failures that were at most `gap_max` apart have ended after this `silence`. A back-off doubles its pause, and
/// its jitter can double that again.
pub fn has_ceased(silence: Duration, gap_max: Duration) -> bool {
    silence > (4 * gap_max).max(Duration::from_secs(10))
}

/// Runs of failures, by subject.
pub struct Recurring {
    gap_max: Duration,
    runs: BTreeMap<String, Run>,
}

struct Run {
    problem: Problem,
    first: Instant,
    last: Instant,
    longest_gap: Duration,
}

impl Recurring {
    /// A run ends when it has had no failure for `gap_max`.
    pub const fn new(gap_max: Duration) -> Self {
        Recurring { gap_max, runs: BTreeMap::new() }
    }

    pub fn record(&mut self, problem: Problem) {
        let last = Instant::now();
        let earlier = self.runs.remove(&problem.subject).filter(|run| last - run.last < self.gap_max);
        if self.runs.len() < SUBJECTS_MAX {
            let (first, longest_gap) =
                earlier.map_or((last, Duration::ZERO), |run| (run.first, run.longest_gap.max(last - run.last)));
            self.runs
                .insert(problem.subject.clone(), Run { problem, first, last, longest_gap });
        }
    }

    /// Returns the latest failure of each run, with its duration. It is only a suspicion until the run has lasted.
    pub fn findings(&mut self) -> Vec<Problem> {
        self.runs.retain(|_, run| run.last.elapsed() < self.gap_max);
        let finding = |run: &Run| {
            let mut problem = run.problem.clone();
            problem
                .details
                .insert(0, format!("it began {} ago", format_duration(run.first.elapsed())));
            if run.last - run.first < LASTING {
                problem.severity(Severity::Suspicion)
            } else {
                problem
            }
        };
        self.runs
            .values()
            .filter(|run| !has_ceased(run.last.elapsed(), run.longest_gap))
            .map(finding)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::problems::Kind;

    #[tokio::test(start_paused = true)]
    async fn only_an_unbroken_run_lasts_and_it_ends_with_a_gap() {
        let mut recurring = Recurring::new(Duration::from_secs(12));
        for second in (0..=30).step_by(5) {
            recurring.record(Problem::new(Kind::Dependency, "steady").detail(format!("error {second}")));
            if second % 15 == 0 {
                recurring.record(Problem::new(Kind::Dependency, "now and then"));
            }
            tokio::time::advance(Duration::from_secs(5)).await;
        }
        let found = Vec::from_iter(recurring.findings().iter().map(|found| (found.severity, found.to_string())));
        assert_eq!(found[0].0, Severity::Suspicion);
        assert_eq!(found[1], (Severity::Problem, "steady: it began 35 s ago; error 30".to_owned()));

        tokio::time::advance(Duration::from_secs(7)).await;
        assert_eq!(recurring.findings(), []);
    }
}
