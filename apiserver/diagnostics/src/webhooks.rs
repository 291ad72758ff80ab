//! Recognizes slow webhooks, from the steps of the requests that have called them.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use kuorum_platform::problems::Problem;
use kuorum_platform::steps::{Step, StepTime, Webhook};
use parking_lot::Mutex;

use crate::TICKS_PER_MINUTE;

const SLOW_CALL: Duration = Duration::from_millis(250);
/// A webhook is slow if one call in this many is, and these calls add up to [`SLOW_TIME_MIN`] in a minute. That leaves
/// out both the tail of a busy webhook and the first call of an idle one.
const SLOW_ONE_IN: u32 = 10;
const SLOW_TIME_MIN: Duration = Duration::from_secs(2);
/// Further webhooks are not followed in this tick.
const WEBHOOKS_MAX: usize = 512;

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

type Period = BTreeMap<Webhook, Calls>;

/// The calls of the last minute.
#[derive(Default)]
pub struct WebhookLatencies {
    current: Mutex<Period>,
    earlier: Mutex<VecDeque<Period>>,
}

impl WebhookLatencies {
    /// Records the webhooks among the steps of a request.
    pub fn record(&self, steps: Vec<StepTime>) {
        for StepTime { step, count, total } in steps {
            let Step::Webhook(webhook) = step else { continue };
            let calls = if total >= SLOW_CALL * count {
                Calls { all: count, slow: count, slow_time: total }
            } else {
                Calls { all: count, ..Calls::default() }
            };

            let mut current = self.current.lock();
            if current.len() < WEBHOOKS_MAX {
                current.entry(webhook).or_default().add(calls);
            }
        }
    }

    /// Forgets the calls of the current tick, for whose latencies the webhooks are not to blame.
    pub fn discard(&self) {
        self.current.lock().clear();
    }

    /// Ends the current tick, and returns the slow webhooks.
    pub fn tick(&self) -> Vec<Problem> {
        let mut earlier = self.earlier.lock();
        earlier.push_front(std::mem::take(&mut self.current.lock()));
        earlier.truncate(TICKS_PER_MINUTE);

        let mut totals = BTreeMap::<&Webhook, Calls>::new();
        for (webhook, calls) in earlier.iter().flatten() {
            totals.entry(webhook).or_default().add(*calls);
        }
        totals
            .into_iter()
            .filter_map(|(webhook, calls)| problem(webhook, calls))
            .collect()
    }
}

fn problem(webhook: &Webhook, Calls { all, slow, slow_time }: Calls) -> Option<Problem> {
    if slow_time < SLOW_TIME_MIN || slow < all / SLOW_ONE_IN {
        return None;
    }
    let detail = format!("{slow} of {all} calls in the last minute took {:.1?} on average", slow_time / slow);
    Some(Problem::new(format!("the {webhook} is slow"), detail))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_webhook_that_is_often_slow_is_named_and_for_a_minute() {
        let latencies = WebhookLatencies::default();
        let call = |name: &str, times, millis| {
            let step = StepTime {
                step: Step::webhook("admission", name),
                count: 1,
                total: Duration::from_millis(millis),
            };
            (0..times).for_each(|_| latencies.record(vec![step.clone()]));
        };
        call("slow", 4, 600);
        call("cold", 1, 900);
        call("busy", 1000, 5);
        call("busy", 10, 600);

        let expected =
            r#"the admission webhook "slow" is slow: 4 of 4 calls in the last minute took 600.0ms on average"#;
        for _ in 0..TICKS_PER_MINUTE {
            assert_eq!(latencies.tick().iter().map(Problem::to_string).collect::<Vec<_>>(), [expected]);
        }
        assert_eq!(latencies.tick(), []);
    }
}
