//! The current problems of a server, each of which is logged when it begins and when it ends.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

/// A problem ends when it has not been found for this long, so that one near its threshold does not flood the log.
const LINGER: Duration = Duration::from_secs(15);
/// A lasting problem is logged again after this time.
const REPEAT: Duration = Duration::from_secs(300);

/// Something that an operator should look at.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// What is wrong. It stays the same while the problem lasts.
    pub subject: String,
    /// The current figures, and what to do.
    pub detail: String,
}

impl Problem {
    pub fn new(subject: impl Into<String>, detail: impl Into<String>) -> Self {
        Problem { subject: subject.into(), detail: detail.into() }
    }
}

impl std::fmt::Display for Problem {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}: {}", self.subject, self.detail)
    }
}

/// The current problems, by subject.
#[derive(Default)]
pub struct ProblemLog(BTreeMap<String, Entry>);

struct Entry {
    text: String,
    found_at: Instant,
    logged_at: Instant,
}

impl ProblemLog {
    /// Records the result of a periodic check.
    pub fn update(&mut self, found: impl IntoIterator<Item = Problem>) {
        let now = Instant::now();
        for problem in found {
            let text = problem.to_string();
            let logged_at = match self.0.get(&problem.subject) {
                Some(entry) if now - entry.logged_at < REPEAT => entry.logged_at,
                _ => {
                    tracing::warn!("{text}");
                    now
                }
            };
            self.0.insert(problem.subject, Entry { text, found_at: now, logged_at });
        }

        self.0.retain(|subject, entry| {
            let lasts = now - entry.found_at < LINGER;
            if !lasts {
                tracing::info!("this problem has ended: {subject}");
            }
            lasts
        });
    }

    pub fn texts(&self) -> Vec<String> {
        self.0.values().map(|entry| entry.text.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_problem_has_its_latest_figures_and_outlasts_a_short_gap() {
        let mut log = ProblemLog::default();
        log.update([Problem::new("slow", "1 s")]);
        log.update([Problem::new("slow", "2 s")]);

        tokio::time::advance(LINGER / 2).await;
        log.update([]);
        assert_eq!(log.texts(), ["slow: 2 s"]);

        tokio::time::advance(LINGER / 2).await;
        log.update([]);
        assert!(log.texts().is_empty());
    }
}
