//! Recognizes slow webhooks and other dependencies, from the steps of the requests that have called them.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use kuorum_platform::problems::{Kind, Problem};
use kuorum_schema::request::Dependency;
use parking_lot::Mutex;

use crate::TICKS_PER_MINUTE;
use crate::failures::dependency_problem;
use crate::steps::{Step, StepTime};

const SLOW_CALL: Duration = Duration::from_millis(250);
/// A dependency is slow if one call in this many is, and these calls add up to [`SLOW_TIME_MIN`] in a minute. That leaves
/// out both the tail of a busy webhook and the first call of an idle one.
const SLOW_ONE_IN: u32 = 10;
const SLOW_TIME_MIN: Duration = Duration::from_secs(2);
/// Further dependencies are not followed in this tick.
const DEPENDENCIES_MAX: usize = 512;

#[derive(Clone, Copy, Default)]
struct Calls {
    all: u32,
    slow: u32,
    slow_time: Duration,
}

impl Calls {
    fn add(&mut self, other: Calls) {
        self.all += other.all;
        self.slow += other.slow;
        self.slow_time += other.slow_time;
    }
}

type Period = BTreeMap<Dependency, Calls>;

/// The calls of the last minute.
#[derive(Default)]
pub struct SlowCalls {
    current: Mutex<Period>,
    earlier: Mutex<VecDeque<Period>>,
}

impl SlowCalls {
    /// Records the calls among the steps of a request.
    pub fn record(&self, steps: Vec<StepTime>) {
        for StepTime { step, count, total, .. } in steps {
            let dependency = match step {
                // Their time depends on what the client has asked them for.
                Step::Call(Dependency::ApiService(_) | Dependency::Kubelet(_)) => continue,
                Step::Call(dependency) => dependency,
                _ => continue,
            };
            let calls = if total >= SLOW_CALL * count {
                Calls { all: count, slow: count, slow_time: total }
            } else {
                Calls { all: count, ..Calls::default() }
            };

            let mut current = self.current.lock();
            if current.len() < DEPENDENCIES_MAX || current.contains_key(&dependency) {
                current.entry(dependency).or_default().add(calls);
            }
        }
    }

    /// Forgets the calls of the current tick, for whose latencies the dependencies are not to blame.
    pub fn discard(&self) {
        self.current.lock().clear();
    }

    /// Ends the current tick, and returns the slow dependencies. One that is `failing` already is left out.
    pub fn tick(&self, failing: &[Problem]) -> Vec<Problem> {
        let mut earlier = self.earlier.lock();
        earlier.push_front(std::mem::take(&mut self.current.lock()));
        earlier.truncate(TICKS_PER_MINUTE);

        let mut totals = BTreeMap::<&Dependency, Calls>::new();
        for (dependency, calls) in earlier.iter().flatten() {
            totals.entry(dependency).or_default().add(*calls);
        }

        let fails = |dependency| {
            let failure = dependency_problem(dependency);
            failing
                .iter()
                .any(|known| known.subject == failure.subject && known.severity == failure.severity)
        };
        let slow = totals
            .into_iter()
            .filter_map(|(dependency, calls)| Some((dependency, problem(dependency, calls)?)));
        slow.filter(|(dependency, _)| !fails(dependency))
            .map(|(_, problem)| problem)
            .collect()
    }
}

fn problem(dependency: &Dependency, Calls { all, slow, slow_time }: Calls) -> Option<Problem> {
    if slow_time < SLOW_TIME_MIN || slow < all / SLOW_ONE_IN {
        return None;
    }
    let detail = format!("{slow} of {all} calls in the last minute took {:.1?} on average", slow_time / slow);
    Some(
        Problem::new(Kind::Dependency, format!("the {dependency} is slow"))
            .detail(detail)
            .detail("repair it, or call it for fewer requests"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(latencies: &SlowCalls, webhook: &str, times: usize, millis: u64) {
        let step = StepTime {
            step: Step::Call(Dependency::AdmissionWebhook(webhook.to_owned())),
            count: 1,
            total: Duration::from_millis(millis),
            own: Duration::ZERO,
        };
        latencies.record(vec![step; times]);
    }

    #[test]
    fn a_known_webhook_is_still_counted_when_no_further_one_is_followed() {
        let latencies = SlowCalls::default();
        for number in 0..DEPENDENCIES_MAX {
            call(&latencies, &number.to_string(), 1, 5);
        }
        call(&latencies, "0", 4, 600);
        call(&latencies, "further", 4, 600);

        let subjects = Vec::from_iter(latencies.tick(&[]).into_iter().map(|problem| problem.subject));
        assert_eq!(subjects, [r#"the admission webhook "0" is slow"#]);
    }

    #[test]
    fn only_a_webhook_that_is_often_slow_is_named_and_for_a_minute() {
        let latencies = SlowCalls::default();
        call(&latencies, "slow", 4, 600);
        call(&latencies, "cold", 1, 900);
        call(&latencies, "busy", 1000, 5);
        call(&latencies, "busy", 10, 600);

        let expected = r#"the admission webhook "slow" is slow: 4 of 4 calls in the last minute took 600.0ms on average; repair it, or call it for fewer requests"#;
        for _ in 0..TICKS_PER_MINUTE {
            assert_eq!(latencies.tick(&[]).iter().map(Problem::to_string).collect::<Vec<_>>(), [expected]);
        }
        assert_eq!(latencies.tick(&[]), []);
    }
}
