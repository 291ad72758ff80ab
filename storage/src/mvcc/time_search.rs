//! Finds the revisions at which a history may have been at a given time. Each leader records the time of its own
//! clock, so the times need not be in order (`docs/decisions/clocks.md`).

use kuorum_proto::clock::SKEW_MAX_MS;
use kuorum_proto::v1::TimeCandidate;

/// Further crossings are left out. The time is ambiguous with two already.
const CROSSINGS_MAX: usize = 32;

/// A search that is given a history's times in the order of their revisions.
#[derive(Default)]
pub struct TimeSearch {
    wanted_ms: u64,
    last_revision: u64,
    last_ms: u64,
    /// The steps from a time at or before the wanted one to a later time.
    crossings: Vec<TimeCandidate>,
    /// The step from the closest time at or before the wanted one.
    closest_before: Option<TimeCandidate>,
    /// The step to the closest time after the wanted one.
    closest_after: Option<TimeCandidate>,
}

impl TimeSearch {
    pub fn new(wanted_ms: u64) -> Self {
        Self { wanted_ms, ..Self::default() }
    }

    pub fn push(&mut self, revision: u64, time_ms: u64) {
        // Times are taken before the commit, so even one good clock leaves them slightly out of order.
        let is_set_back = self.last_ms.saturating_sub(time_ms) > SKEW_MAX_MS;
        let next_time_ms = if is_set_back { time_ms } else { time_ms.max(self.last_ms) };
        let step = TimeCandidate {
            revision: self.last_revision,
            time_ms: self.last_ms,
            next_time_ms,
        };
        self.last_revision = revision;
        self.last_ms = next_time_ms;

        let starts_before = step.time_ms <= self.wanted_ms;
        let ends_after = next_time_ms > self.wanted_ms;
        if starts_before && ends_after && self.crossings.len() < CROSSINGS_MAX {
            self.crossings.push(step);
        }

        if starts_before && self.closest_before.is_none_or(|closest| step.time_ms >= closest.time_ms) {
            self.closest_before = Some(step);
        }
        if ends_after && self.closest_after.is_none_or(|closest| next_time_ms < closest.next_time_ms) {
            self.closest_after = Some(step);
        }
    }

    /// Returns the candidates, oldest first. If the times around the wanted one are in order, there is exactly one.
    pub fn finish(mut self) -> Vec<TimeCandidate> {
        self.push(self.last_revision, u64::MAX);

        // A crossing that does not have the closest times is a leap of the clock, and not a period without changes.
        let mut candidates = self.crossings;
        candidates.extend(self.closest_before);
        candidates.extend(self.closest_after);
        candidates.sort_by_key(|candidate| candidate.revision);
        candidates.dedup_by_key(|candidate| candidate.revision);
        candidates
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Searches the revisions 1, 2, and so on, whose times are given in seconds.
    fn search(times: &[u64], wanted: u64) -> Vec<u64> {
        let mut search = TimeSearch::new(wanted * 1000);
        for (revision, time) in (1..).zip(times) {
            search.push(revision, time * 1000);
        }
        search.finish().iter().map(|candidate| candidate.revision).collect()
    }

    #[test]
    fn ordered_times_have_one_candidate() {
        for (wanted, revision) in [(9, 0), (10, 1), (19, 1), (20, 3), (99, 4)] {
            assert_eq!(search(&[10, 20, 20, 30], wanted), [revision], "{wanted}");
        }
        assert_eq!(search(&[], 5), [0]);
        assert_eq!(search(&[0, 0, 10], 5), [2], "changes without a time");
        assert_eq!(search(&[10, 21, 20, 30], 20), [1], "within the tolerance");
    }

    #[test]
    fn a_leader_that_is_behind_makes_earlier_times_ambiguous() {
        let times = [100, 110, 20, 30, 140, 150];
        assert_eq!(search(&times, 50), [0, 4], "before the history");
        assert_eq!(search(&times, 105), [1, 4]);
        assert_eq!(search(&times, 125), [2, 4], "during its term");
        assert_eq!(search(&times, 145), [5]);
    }

    #[test]
    fn a_leader_that_is_ahead_makes_later_times_ambiguous() {
        let times = [100, 110, 920, 930, 140, 150];
        assert_eq!(search(&times, 105), [1]);
        assert_eq!(search(&times, 125), [2, 4], "during its term");
        assert_eq!(search(&times, 145), [2, 5]);
        assert_eq!(search(&times, 155), [2, 6], "after the last change");
    }
}
