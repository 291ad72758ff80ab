//! Tests of fair queuing within a priority level.

use std::assert_matches;
use std::collections::{HashMap, VecDeque};

use proptest::prelude::*;

use super::*;
use crate::shuffle::{Dealer, flow_hash};
use crate::{MILLISECOND, SECOND};

fn queued(queues: u32, hand: u32, length_max: usize) -> LimitResponse {
    LimitResponse::Queue { dealer: Dealer::new(queues, hand).unwrap(), length_max }
}

/// A queue set with a fake clock. Requests are identified by number.
struct Fixture {
    set: QueueSet<u32>,
    now: Nanos,
    woken: WakeList,
}

impl Fixture {
    fn new(response: LimitResponse, seats: u32) -> Self {
        Fixture {
            set: QueueSet::new(0, response, seats),
            now: 0,
            woken: WakeList::new(),
        }
    }

    fn arrive(&mut self, number: u32, flow: &str, work: Work) -> Result<(RequestKey, RequestState), Reason> {
        self.set.arrive(self.now, work, flow_hash(1, flow), number, &mut self.woken)
    }

    fn leave(&mut self, key: RequestKey) -> Option<(LeaveOutcome, u32)> {
        self.set.leave(self.now, key, Reason::Cancelled, &mut self.woken)
    }

    fn is_executing(&self, key: RequestKey) -> bool {
        self.set.state(key) == RequestState::Executing
    }

    /// Asserts that the cached totals match the individual requests and queues.
    fn assert_invariants(&self) {
        let mut executing = 0;
        let mut waiting = 0;
        let mut seats_executing = 0;
        let mut seats_waiting = 0;
        self.set.for_each_request(|request| {
            let seats = u64::from(request.work.seats_max());
            if request.started.is_some() {
                executing += 1;
                seats_executing += seats;
            } else {
                waiting += 1;
                seats_waiting += seats;
            }
        });

        let lingering: u64 = self.set.lingering.iter().map(|Reverse(held)| u64::from(held.seats)).sum();
        assert_eq!((executing, waiting), (self.set.executing, self.set.waiting));
        assert_eq!(seats_executing + lingering, self.set.seats_in_use);
        assert_eq!(seats_waiting, self.set.seats_waiting);

        let mut in_use = 0;
        let mut length = 0;
        let mut active = 0;
        self.set.for_each_queue(|_, queue| {
            in_use += queue.seats_in_use;
            length += queue.len();
            active += usize::from(!queue.is_empty() || queue.executing > 0);
        });
        assert_eq!((length, active), (self.set.waiting, self.set.queues.active()));

        if !matches!(self.set.response, LimitResponse::Exempt | LimitResponse::Reject) {
            assert!(in_use <= self.set.seats_in_use);
        }
    }
}

#[test]
fn full_level_queues_and_full_queue_rejects() {
    let mut fixture = Fixture::new(queued(1, 1, 2), 1);
    let (first, state) = fixture.arrive(1, "a", Work::ONE).unwrap();
    assert_eq!(state, RequestState::Executing);
    let (second, state) = fixture.arrive(2, "a", Work::ONE).unwrap();
    assert_eq!(state, RequestState::Waiting);

    let (third, _) = fixture.arrive(3, "a", Work::ONE).unwrap();
    assert_eq!(fixture.arrive(4, "a", Work::ONE), Err(Reason::QueueFull));
    fixture.now += MILLISECOND;
    let (outcome, number) = fixture.leave(first).unwrap();
    assert_eq!((outcome, number), (LeaveOutcome::Executed { executed: MILLISECOND, release: None }, 1));
    assert!(fixture.is_executing(second) && !fixture.is_executing(third));

    // Canceling the third request frees its queue slot.
    assert_eq!(fixture.leave(third), Some((LeaveOutcome::Waiting { waited: MILLISECOND }, 3)));
    assert_eq!(fixture.leave(third), None, "the key is invalid after the first leave");

    let (last, _) = fixture.arrive(5, "a", Work::ONE).unwrap();
    fixture.leave(second);
    assert!(fixture.is_executing(last));
    fixture.assert_invariants();
    assert_eq!(fixture.set.totals(), Totals { dispatched: 3, rejected: 2, timed_out: 0, cancelled: 1 });
}

#[test]
fn reject_and_exempt_levels_never_queue() {
    let mut reject = Fixture::new(LimitResponse::Reject, 2);
    let (first, _) = reject.arrive(1, "a", Work::ONE).unwrap();
    reject.arrive(2, "a", Work::ONE).unwrap();
    assert_eq!(reject.arrive(3, "a", Work::ONE), Err(Reason::ConcurrencyLimit));
    reject.leave(first);
    assert!(reject.arrive(4, "a", Work::ONE).is_ok());
    assert_eq!(reject.arrive(5, "a", Work::seats(5)), Err(Reason::ConcurrencyLimit));

    let mut alone = Fixture::new(LimitResponse::Reject, 2);
    assert!(alone.arrive(1, "a", Work::seats(5)).is_ok(), "a request wider than the level runs alone");
    assert_eq!(alone.arrive(2, "a", Work::ONE), Err(Reason::ConcurrencyLimit));

    let mut exempt = Fixture::new(LimitResponse::Exempt, 0);
    for number in 0..1000 {
        assert_eq!(exempt.arrive(number, "a", Work::seats(10)).unwrap().1, RequestState::Executing);
    }
    exempt.assert_invariants();
}

#[test]
fn level_without_seats_queues_until_reconfigured() {
    let mut seatless = Fixture::new(queued(4, 1, 10), 0);
    let (key, state) = seatless.arrive(1, "a", Work::ONE).unwrap();
    assert_eq!(state, RequestState::Waiting);
    seatless.now += SECOND;
    let mut woken = WakeList::new();
    seatless.set.configure(seatless.now, queued(4, 1, 10), 1, &mut woken);
    assert!(seatless.is_executing(key), "the request is dispatched once the level has a seat");
}

/// Sends `count` requests of a flow and returns those that are dispatched immediately.
fn burst(fixture: &mut Fixture, flow: &str, count: u32, seats: u32) -> Vec<RequestKey> {
    let arrived = (0..count).map(|number| fixture.arrive(number, flow, Work::seats(seats)).unwrap());
    arrived
        .filter(|(_, state)| *state == RequestState::Executing)
        .map(|(key, _)| key)
        .collect()
}

#[test]
fn sole_flow_gets_all_seats() {
    let mut fixture = Fixture::new(queued(128, 6, 50), 50);
    assert_eq!(burst(&mut fixture, "flood", 100, 1).len(), 50);
}

#[test]
fn light_flow_gets_a_seat_during_floods() {
    for (floods, seats) in [(1, 1), (1, 8), (8, 8)] {
        let mut fixture = Fixture::new(queued(128, 6, 50), 50);
        let earlier = burst(&mut fixture, "light", 1, 1);
        fixture.leave(earlier[0]);
        let mut first = Vec::new();
        for flood in 0..floods {
            first.extend(burst(&mut fixture, &format!("flood-{flood}"), 100, seats));
        }

        // The first request of a flood looks like that of a light flow.
        for key in first {
            fixture.leave(key);
        }
        assert_eq!(burst(&mut fixture, "light", 1, 8).len(), 1);

        burst(&mut fixture, "light", 3, 1);
        assert_eq!(fixture.set.seats_in_use(), 50, "the limit holds");
        fixture.assert_invariants();
    }
}

#[test]
fn backlogged_light_flow_catches_up_while_lists_hold_seats() {
    let mut fixture = Fixture::new(queued(128, 6, 50), 50);
    burst(&mut fixture, "flood", 5, 8);
    burst(&mut fixture, "flood", 100, 20);

    let mut later: Vec<RequestKey> = (0..40)
        .map(|number| fixture.arrive(number, "light", Work::ONE).unwrap().0)
        .collect();
    while let Some(index) = later.iter().position(|key| fixture.is_executing(*key)) {
        fixture.now += MILLISECOND;
        fixture.leave(later.swap_remove(index));
    }
    assert_eq!(later, []);
}

#[test]
fn light_flows_use_all_seats_and_do_not_starve_a_wide_request() {
    let mut fixture = Fixture::new(queued(128, 6, 50), 50);
    let mut light: VecDeque<RequestKey> =
        (0..50).flat_map(|flow| burst(&mut fixture, &flow.to_string(), 1, 1)).collect();
    assert_eq!(light.len(), 50);

    let (wide, _) = fixture.arrive(0, "wide", Work::seats(15)).unwrap();
    for flow in 50..100 {
        fixture.now += 10 * MILLISECOND;
        fixture.leave(light.pop_front().unwrap());
        light.push_back(fixture.arrive(0, &flow.to_string(), Work::ONE).unwrap().0);
    }
    assert!(fixture.is_executing(wide));
    fixture.assert_invariants();
}

#[test]
fn wide_request_waits_for_seats_and_is_not_overtaken() {
    let mut fixture = Fixture::new(queued(8, 2, 50), 4);
    let narrow: Vec<RequestKey> = (0..3).map(|number| fixture.arrive(number, "a", Work::ONE).unwrap().0).collect();
    let (wide, _) = fixture.arrive(3, "b", Work::seats(3)).unwrap();
    let (later, _) = fixture.arrive(4, "c", Work::seats(4)).unwrap();
    assert!(!fixture.is_executing(wide));

    fixture.now += MILLISECOND;
    fixture.leave(narrow[0]);
    assert!(!fixture.is_executing(wide) && !fixture.is_executing(later));

    fixture.leave(narrow[1]);
    assert!(fixture.is_executing(wide) && !fixture.is_executing(later));
    fixture.leave(narrow[2]);
    fixture.leave(wide);
    assert!(fixture.is_executing(later));
    fixture.assert_invariants();
}

#[test]
fn final_seats_linger_after_a_request() {
    let work = Work {
        initial_seats: 1,
        final_seats: 3,
        additional_latency: 5 * MILLISECOND,
    };
    let mut fixture = Fixture::new(queued(4, 1, 10), 3);
    let (first, _) = fixture.arrive(1, "a", work).unwrap();
    let (second, state) = fixture.arrive(2, "b", Work::ONE).unwrap();
    assert_eq!(state, RequestState::Waiting, "the final seats are reserved from the beginning");

    let (outcome, _) = fixture.leave(first).unwrap();
    assert_eq!(outcome, LeaveOutcome::Executed { executed: 0, release: Some(5 * MILLISECOND) });
    fixture.assert_invariants();
    fixture.now = 4 * MILLISECOND;
    let mut woken = WakeList::new();
    assert_eq!(fixture.set.release(fixture.now, &mut woken), Some(5 * MILLISECOND));
    assert!(!fixture.is_executing(second));

    fixture.now = 5 * MILLISECOND;
    assert_eq!(fixture.set.release(fixture.now, &mut woken), None);
    assert!(fixture.is_executing(second));

    // One timer covers several releases.
    let (third, _) = fixture.arrive(3, "a", Work { final_seats: 1, ..work }).unwrap();
    let (fourth, _) = fixture.arrive(4, "a", Work { final_seats: 1, ..work }).unwrap();
    assert_matches!(fixture.leave(third), Some((LeaveOutcome::Executed { release: Some(_), .. }, _)));
    assert_matches!(fixture.leave(fourth), Some((LeaveOutcome::Executed { release: None, .. }, _)));

    fixture.assert_invariants();
    // Final seats beyond the level's limit are spread over a longer time, not rejected.
    fixture.now += SECOND;
    assert_eq!(fixture.set.release(fixture.now, &mut woken), None);

    fixture.leave(second);
    let (wide, state) = fixture.arrive(5, "a", Work { final_seats: 6, ..work }).unwrap();
    assert_eq!(state, RequestState::Executing);
    assert_matches!(fixture.leave(wide), Some((LeaveOutcome::Executed { release: Some(until), .. }, _)) if until == fixture.now + 10 * MILLISECOND);
    fixture.assert_invariants();
}

#[test]
fn reconfiguration_adds_and_removes_queues() {
    let mut fixture = Fixture::new(queued(64, 1, 50), 1);
    let (first, _) = fixture.arrive(0, "first", Work::ONE).unwrap();
    let keys: Vec<RequestKey> = (1..40)
        .map(|n| fixture.arrive(n, &format!("flow {n}"), Work::ONE).unwrap().0)
        .collect();

    let count = |fixture: &Fixture| {
        let mut count = 0;
        fixture.set.for_each_queue(|_, _| count += 1);
        count
    };
    let mut woken = WakeList::new();
    fixture.set.configure(fixture.now, queued(2, 1, 50), 1, &mut woken);
    assert!(count(&fixture) > 2, "surplus queues remain while they hold requests");

    fixture.leave(first);
    for key in keys {
        assert!(fixture.leave(key).is_some());
        fixture.assert_invariants();
    }
    assert_eq!(count(&fixture), 2);

    fixture.set.configure(fixture.now, LimitResponse::Reject, 1, &mut woken);
    assert_eq!(count(&fixture), 0);
    fixture.set.configure(fixture.now, queued(70, 1, 50), 1, &mut woken);
    assert_eq!(count(&fixture), 70);
    assert!(fixture.set.is_idle() && fixture.set.seats_in_use() == 0);
}

/// Simulates `flows` until `until`. Each flow is (concurrent requests, request duration, seats per request). Returns
/// each flow's fraction of the total seat time.
fn simulate(response: LimitResponse, seats: u32, flows: &[(usize, Nanos, u32)], until: Nanos) -> Vec<f64> {
    let mut fixture = Fixture::new(response, seats);
    // Waiting and executing requests by key: the flow, and the end time once dispatched.
    let mut requests: HashMap<u32, (usize, Option<Nanos>)> = HashMap::new();
    let mut seat_time_by_flow = vec![0.0; flows.len()];
    let mut pending: Vec<usize> = flows.iter().map(|(count, ..)| *count).collect();

    while fixture.now < until {
        for (flow, (_, _, width)) in flows.iter().enumerate() {
            while pending[flow] > 0 {
                let arrived = fixture.arrive(flow as u32, &format!("flow {flow}"), Work::seats(*width));
                let Ok((key, _)) = arrived else { break };
                requests.insert(key.0, (flow, None));
                pending[flow] -= 1;
            }
        }

        let mut started = Vec::new();
        for (key, (flow, end)) in &mut requests {
            if end.is_none() && fixture.is_executing(RequestKey(*key)) {
                *end = Some(fixture.now + flows[*flow].1);
                started.push(*key);
            }
        }

        let next = requests
            .values()
            .filter_map(|(_, end)| *end)
            .min()
            .expect("a request is executing");
        fixture.now = next;

        let done: Vec<u32> = requests
            .iter()
            .filter(|(_, (_, end))| *end == Some(next))
            .map(|(key, _)| *key)
            .collect();
        for key in done {
            let (flow, _) = requests.remove(&key).unwrap();
            fixture.leave(RequestKey(key)).unwrap();
            seat_time_by_flow[flow] += flows[flow].1 as f64 * f64::from(flows[flow].2);
            pending[flow] += 1;
        }
        fixture.assert_invariants();
    }

    let all = until as f64 * f64::from(seats);
    seat_time_by_flow.into_iter().map(|seat_time| seat_time / all).collect()
}

#[test]
fn flows_get_equal_shares_regardless_of_demand() {
    // Hand size 1, because with larger hands a flow gets one share for each of its non-empty queues.
    let response = queued(64, 1, 1000);
    let near = |share: f64, want: f64| assert!((share - want).abs() < 0.04, "{share}, not {want}");

    // 300 concurrent requests against 20, both enough to fill all ten seats: each flow gets half.
    let shares = simulate(response, 10, &[(300, 10 * MILLISECOND, 1), (20, 10 * MILLISECOND, 1)], 5 * SECOND);
    near(shares[0], 0.5);
    near(shares[1], 0.5);
    // Seats that one flow does not use go to the other.
    let shares = simulate(response, 10, &[(300, 10 * MILLISECOND, 1), (2, 10 * MILLISECOND, 1)], 5 * SECOND);
    assert!((0.09..=0.2).contains(&shares[1]), "two at a time, each of which may wait for a seat as long as it lasts");

    near(shares[0] + shares[1], 1.0);
    // Long requests are charged for their time, wide ones for their seats.
    let shares = simulate(response, 10, &[(100, 100 * MILLISECOND, 1), (100, 5 * MILLISECOND, 1)], 10 * SECOND);
    near(shares[0], 0.5);
    near(shares[1], 0.5);
    let shares = simulate(response, 10, &[(100, 20 * MILLISECOND, 5), (100, 20 * MILLISECOND, 1)], 10 * SECOND);
    near(shares[0], 0.5);
    near(shares[1], 0.5);
}

#[test]
fn light_flow_does_not_queue_behind_a_flood() {
    let mut fixture = Fixture::new(queued(128, 6, 50), 10);
    let mut executing: VecDeque<RequestKey> = VecDeque::new();
    let mut waiting: Vec<RequestKey> = Vec::new();

    // The flood keeps all its queues full for long enough to reach a steady state.
    let mut flood = |fixture: &mut Fixture, executing: &mut VecDeque<RequestKey>| {
        while let Ok((key, state)) = fixture.arrive(0, "flood", Work::ONE) {
            if state == RequestState::Executing {
                executing.push_back(key)
            } else {
                waiting.push(key)
            }
        }

        fixture.now += 2 * MILLISECOND;
        fixture.leave(executing.pop_front().expect("ten are always executing"));
        let started: Vec<RequestKey> = waiting.extract_if(.., |key| fixture.is_executing(*key)).collect();
        executing.extend(started);
    };

    for _ in 0..1000 {
        flood(&mut fixture, &mut executing);
    }
    assert_eq!(
        (executing.len(), fixture.set.waiting()),
        (10, 299),
        "six queues of 50, and the one that was just served"
    );

    let (victim, _) = fixture.arrive(1, "victim", Work::ONE).unwrap();
    let served = (0..).take_while(|_| {
        flood(&mut fixture, &mut executing);
        !fixture.is_executing(victim)
    });
    let served = served.count();
    // The victim's queue is charged the 3 ms estimate and the flood's queues their actual time. The victim therefore
    // waits for up to two rounds of the seats, while the flood waits for thirty.
    assert!(served <= 20, "{served} requests overtook the victim");
}

#[derive(Clone, Debug)]
enum Operation {
    Arrive { flow: u8, initial: u32, last: u32, millis: u64 },
    Leave { index: usize },
    Wait { millis: u64 },
    Configure { queues: u32, hand: u32, seats: u32 },
    Release,
}

fn operation_strategy() -> impl Strategy<Value = Operation> {
    prop_oneof![
        5 => (0u8..6, 1u32..6, 0u32..8, 0u64..8)
            .prop_map(|(flow, initial, last, millis)| Operation::Arrive { flow, initial, last, millis }),
        5 => any::<usize>().prop_map(|index| Operation::Leave { index }),
        2 => (0u64..20).prop_map(|millis| Operation::Wait { millis }),
        1 => (0u32..70, 1u32..5, 0u32..12).prop_map(|(queues, hand, seats)| Operation::Configure { queues, hand, seats }),
        1 => Just(Operation::Release),
    ]
}

proptest! {
    /// For any sequence of operations, no seat is leaked or allocated twice, no request waits while it fits, and every
    /// request is eventually served.
    #[test]
    fn no_seat_is_leaked(steps in prop::collection::vec(operation_strategy(), 1..200)) {
        let mut fixture = Fixture::new(queued(8, 2, 20), 5);
        let mut pending_keys: Vec<RequestKey> = Vec::new();
        let mut woken = WakeList::new();
        for step in steps {
            match step {
                Operation::Arrive { flow, initial, last, millis } => {
                    let additional_latency = if last > 0 { millis * MILLISECOND } else { 0 };
                    let work = Work { initial_seats: initial, final_seats: last, additional_latency };
                    pending_keys.extend(fixture.arrive(0, &flow.to_string(), work).ok().map(|(key, _)| key));
                }
                Operation::Leave { index } if !pending_keys.is_empty() => {
                    let key = pending_keys.swap_remove(index % pending_keys.len());
                    prop_assert!(fixture.leave(key).is_some());
                }
                Operation::Leave { .. } => {}
                Operation::Wait { millis } => fixture.now += millis * MILLISECOND,
                Operation::Configure { queues: 0, seats, .. } => {
                    fixture.set.configure(fixture.now, LimitResponse::Reject, seats, &mut woken);
                }
                Operation::Configure { queues, hand, seats } => {
                    fixture.set.configure(fixture.now, queued(queues, hand.min(queues), 20), seats, &mut woken);
                }
                Operation::Release => drop(fixture.set.release(fixture.now, &mut woken)),
            }
            fixture.assert_invariants();
            // Work conservation: requests only wait if the next head does not fit.
            let set = &fixture.set;
            if set.waiting > 0 && set.seats_in_use < u64::from(set.seats_max) {
                let total = |key: RequestKey| Some(set.entry(key).unwrap().work.total());
                let (_, key) = set.queues.next(total).unwrap();
                prop_assert!(!set.can_accommodate(set.entry(key).unwrap().work.seats_max()));
            }
        }
        // Finish executing requests until none is left.
        fixture.set.configure(fixture.now, queued(8, 2, 20), 3, &mut woken);
        while !pending_keys.is_empty() {
            fixture.now += SECOND;
            fixture.set.release(fixture.now, &mut woken);
            let index = pending_keys.iter().position(|key| fixture.is_executing(*key));
            prop_assert!(index.is_some(), "a request must be executing");
            fixture.leave(pending_keys.swap_remove(index.unwrap()));
            fixture.assert_invariants();
        }
        fixture.now += SECOND;
        fixture.set.release(fixture.now, &mut woken);
        prop_assert_eq!((fixture.set.seats_in_use, fixture.set.seats_waiting, fixture.set.queues.active()), (0, 0, 0));
    }

    /// Two backlogged flows never diverge by more than their in-flight requests.
    #[test]
    fn two_backlogged_flows_get_equal_service(first in 1u64..40, second in 1u64..40, seats in 1u32..8) {
        let flows = [(60, first * MILLISECOND, 1), (60, second * MILLISECOND, 1)];
        let until = 4 * SECOND;
        let shares = simulate(queued(64, 1, 1000), seats, &flows, until);
        // Flows that share a queue are indistinguishable.
        let shared = Dealer::new(64, 1).unwrap();
        prop_assume!(shared.deal(flow_hash(1, "flow 0")) != shared.deal(flow_hash(1, "flow 1")));
        let bound = f64::from(seats) * 2.0 * first.max(second) as f64 * MILLISECOND as f64 / until as f64 / f64::from(seats);
        prop_assert!((shares[0] - shares[1]).abs() <= 2.0 * bound + 0.02, "{shares:?}, bound {bound}");
        prop_assert!(shares[0] + shares[1] > 0.95, "seats were idle: {shares:?}");
    }
}
