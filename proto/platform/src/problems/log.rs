//! The current problems of a server, each of which is logged when it begins and when it ends.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::{Problem, Severity};

/// A problem ends when it has not been found for this long, so that one near its threshold does not flood the log.
const LINGER: Duration = Duration::from_secs(15);
/// A lasting problem is logged again after this time.
const REPEAT: Duration = Duration::from_secs(300);

/// The current problems, by subject.
#[derive(Default)]
pub struct ProblemLog(BTreeMap<String, Entry>);

struct Entry {
    problem: Problem,
    found_at: Instant,
    logged: Option<(Instant, Severity)>,
}

impl ProblemLog {
    /// Records the result of a periodic check. Of several findings with one subject, the first of the gravest counts.
    pub fn update(&mut self, found: impl IntoIterator<Item = Problem>) {
        let now = Instant::now();
        let mut found = Vec::from_iter(found);
        found.sort_by(|a, b| a.identity().cmp(b.identity()).then(b.severity.cmp(&a.severity)));
        found.dedup_by(|later, first| later.identity() == first.identity());

        for problem in found {
            let earlier = self.0.get(problem.identity()).and_then(|entry| entry.logged);
            let is_due = match earlier {
                Some((at, severity)) => now - at >= REPEAT || problem.severity > severity,
                None => true,
            };
            let logged = if is_due && log(&problem) {
                Some((now, problem.severity))
            } else {
                earlier
            };
            self.0
                .insert(problem.identity().to_owned(), Entry { problem, found_at: now, logged });
        }

        self.0.retain(|subject, entry| {
            let lasts = now - entry.found_at < LINGER;
            if !lasts && entry.logged.is_some() {
                tracing::info!("this problem has ended: {subject}");
            }
            lasts
        });
    }

    pub fn problems(&self) -> impl Iterator<Item = &Problem> {
        self.0.values().map(|entry| &entry.problem)
    }
}

/// Returns whether the finding is worth a line.
fn log(problem: &Problem) -> bool {
    match problem.severity {
        Severity::Suspicion => return false,
        Severity::Note => tracing::info!("{problem}"),
        Severity::Symptom | Severity::Problem => tracing::warn!("{problem}"),
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::problems::Kind;

    #[tokio::test(start_paused = true)]
    async fn a_problem_has_its_latest_figures_and_outlasts_a_short_gap() {
        let slow = |detail| Problem::new(Kind::Slowness, "slow").detail(detail);
        let mut log = ProblemLog::default();
        log.update([slow("1 s")]);
        log.update([
            slow("a note").severity(Severity::Note),
            slow("2 s"),
            Problem::new(Kind::Slowness, "slow, as before"),
        ]);

        tokio::time::advance(LINGER / 2).await;
        log.update([]);
        assert_eq!(Vec::from_iter(log.problems().map(Problem::to_string)), ["slow: 2 s"]);

        tokio::time::advance(LINGER / 2).await;
        log.update([]);
        assert_eq!(log.problems().count(), 0);
    }
}
