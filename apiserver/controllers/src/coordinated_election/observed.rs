//! Replaces the times that other machines have written with those at which this front-end saw them change, so that a
//! wrong clock makes no holder or candidate look dead.

use std::collections::HashMap;
use std::time::{Duration, Instant, SystemTime};

use kuorum_apiserver_state::last_change::LastChange;

use super::decision::{Candidate, ELECTION_TIME};

/// One reading of both clocks.
#[derive(Clone, Copy)]
pub struct Now {
    pub wall: SystemTime,
    pub monotonic: Instant,
}

/// What this front-end has seen of one election.
#[derive(Default)]
pub struct ObservedElection {
    lease_renewal: ObservedTime,
    candidates: HashMap<String, ObservedCandidate>,
}

struct ObservedCandidate {
    ping: ObservedTime,
    renewal: ObservedTime,
}

/// A field with a time that another machine has written.
type ObservedTime = LastChange<Option<SystemTime>>;

impl ObservedElection {
    /// Returns when the Lease was renewed. A holder that is seen for the first time gets its whole duration.
    pub fn lease_renewed(&mut self, written: Option<SystemTime>, now: Now) -> Option<SystemTime> {
        local_time(&mut self.lease_renewal, written, now)
    }

    /// Rewrites the times of `candidates`, and forgets all other candidates.
    pub fn localize(&mut self, candidates: &mut [Candidate], now: Now) {
        let mut previous = std::mem::take(&mut self.candidates);
        for candidate in candidates {
            let mut observed = previous
                .remove(&candidate.name)
                .unwrap_or_else(|| ObservedCandidate::new(candidate, now));
            candidate.pinged = local_time(&mut observed.ping, candidate.pinged, now);
            candidate.renewed = local_time(&mut observed.renewal, candidate.renewed, now);
            self.candidates.insert(candidate.name.clone(), observed);
        }
    }
}

impl ObservedCandidate {
    /// At first sight, an old time of renewal only means that the candidate must answer a ping.
    fn new(candidate: &Candidate, now: Now) -> Self {
        let stated_age = candidate.renewed.and_then(|renewed| now.wall.duration_since(renewed).ok());
        let age = stated_age.unwrap_or(Duration::ZERO).min(ELECTION_TIME);
        let renewed_at = now.monotonic.checked_sub(age).unwrap_or(now.monotonic);
        ObservedCandidate {
            ping: ObservedTime { value: candidate.pinged, at: None },
            renewal: ObservedTime { value: candidate.renewed, at: Some(renewed_at.into()) },
        }
    }
}

/// Returns the local time at which `field` took the value `written`, if it is set.
fn local_time(field: &mut ObservedTime, written: Option<SystemTime>, now: Now) -> Option<SystemTime> {
    field.observe(written, now.monotonic.into());
    let age = written.and(field.age(now.monotonic.into()))?;
    now.wall.checked_sub(age)
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    #[test]
    fn a_renewal_counts_from_when_it_was_seen() {
        let start = Now { wall: SystemTime::now(), monotonic: Instant::now() };
        let later = Now { wall: start.wall + HOUR, monotonic: start.monotonic + HOUR };
        for written in [start.wall - HOUR * 2, start.wall + HOUR * 2] {
            let mut election = ObservedElection::default();
            assert_eq!(election.lease_renewed(Some(written), start), Some(start.wall));
            assert_eq!(election.lease_renewed(Some(written), later), Some(start.wall));
            assert_eq!(election.lease_renewed(Some(written + HOUR), later), Some(later.wall));
        }
    }

    #[test]
    fn a_candidate_whose_clock_is_behind_is_present_once_it_responds() {
        let now = Now { wall: SystemTime::now(), monotonic: Instant::now() + HOUR };
        let mut election = ObservedElection::default();
        let mut renewed = |time: &str| {
            let mut candidates = [Candidate::new(&json!({"metadata": {"name": "a"}, "spec": {"renewTime": time}}))];
            election.localize(&mut candidates, now);
            candidates[0].renewed
        };
        assert_eq!(renewed("2001-01-01T00:00:00.000000Z"), Some(now.wall - ELECTION_TIME));
        assert_eq!(renewed("2001-01-01T00:00:01.000000Z"), Some(now.wall));
    }
}
