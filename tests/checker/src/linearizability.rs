//! A linearizability checker. It searches for a total order of the operations that respects their call and return times
//! and in which a sequential model produces every observed result.
//!
//! The algorithm is Wing and Gong's, with Lowe's memoization of (linearized set, state) pairs. An operation with an
//! unknown outcome may take effect at any time after its call, or never. Existing crates do not fit: `stateright`
//! copies the whole history at each step, and `todc-utils` does not support operations without a response.

use std::collections::HashSet;
use std::fmt::Debug;
use std::hash::Hash;

/// The sequential specification of one object.
pub trait Model {
    /// An operation with its outcome.
    type Op: Clone + Debug;
    /// The state of the object.
    type State: Clone + Debug + Eq + Hash;

    /// Returns the state after `op`, or `None` if its outcome is impossible in `state`.
    fn step(state: &Self::State, op: &Self::Op) -> Option<Self::State>;

    /// Returns whether `op` may have changed the state.
    fn writes(op: &Self::Op) -> bool;
}

/// An operation with its call and return times, in any consistent unit.
#[derive(Clone, Debug)]
pub struct Span<Op> {
    /// The request and its outcome.
    pub op: Op,
    /// The time just before the request was sent.
    pub called: u64,
    /// The time just after the response arrived, or `None` if the outcome is unknown.
    pub returned: Option<u64>,
}

/// The result of a linearizability check.
#[derive(Debug)]
pub enum CheckResult<Op> {
    /// A valid order exists.
    Linearizable,
    /// No valid order exists. Holds a minimized counterexample in call order, whose last response is impossible.
    Violated(Vec<Span<Op>>),
    /// The search was aborted after [`STEPS_MAX`] steps.
    Undecided,
}

/// The step limit of one search. Each step may retain a few hundred bytes.
const STEPS_MAX: usize = 2_000_000;

/// Checks the history of one object that started in state `initial`.
pub fn check<M: Model>(initial: &M::State, mut history: Vec<Span<M::Op>>) -> CheckResult<M::Op> {
    history.sort_by_key(|span| span.called);
    match search::<M>(initial, &history) {
        SearchResult::Order => CheckResult::Linearizable,
        SearchResult::LimitExceeded => CheckResult::Undecided,
        SearchResult::NoOrder => CheckResult::Violated(minimize::<M>(initial, history)),
    }
}

/// Returns the shortest non-linearizable prefix of `history`, without the reads that the violation does not need.
fn minimize<M: Model>(initial: &M::State, history: Vec<Span<M::Op>>) -> Vec<Span<M::Op>> {
    let impossible = |history: &[Span<M::Op>]| matches!(search::<M>(initial, history), SearchResult::NoOrder);
    let mut ends: Vec<u64> = history.iter().filter_map(|span| span.returned).collect();
    ends.sort_unstable();

    // Every prefix of a linearizable history is linearizable, so binary search finds the first bad prefix.
    let first = ends.partition_point(|end| !impossible(&prefix_until(&history, *end)));
    let mut counterexample = ends.get(first).map_or(history.clone(), |end| prefix_until(&history, *end));
    for index in (0..counterexample.len()).rev() {
        if !M::writes(&counterexample[index].op) {
            let mut without = counterexample.clone();
            without.remove(index);
            if impossible(&without) {
                counterexample = without;
            }
        }
    }
    counterexample
}

/// Returns the history as of time `end`: later calls are dropped and later responses become unknown.
fn prefix_until<Op: Clone>(history: &[Span<Op>], end: u64) -> Vec<Span<Op>> {
    let called_before_end = history.iter().filter(|span| span.called <= end);
    called_before_end
        .map(|span| Span {
            returned: span.returned.filter(|returned| *returned <= end),
            ..span.clone()
        })
        .collect()
}

enum SearchResult {
    Order,
    NoOrder,
    LimitExceeded,
}

/// One level of the backtracking search, with its remaining alternatives.
struct Frame<State> {
    state: State,
    candidates: Vec<usize>,
    next: usize,
}

fn search<M: Model>(initial: &M::State, history: &[Span<M::Op>]) -> SearchResult {
    let mut pending = PendingOps::new(history.len());
    let mut completed = history.iter().filter(|span| span.returned.is_some()).count();
    if completed == 0 {
        return SearchResult::Order;
    }

    let mut tried: HashSet<(Vec<u64>, M::State)> = HashSet::new();
    let frame = |state, pending: &PendingOps| {
        let candidates = pending.candidates(history);
        // A read that is valid now can be linearized here in any valid order, so no alternative needs to be tried.
        let fits = |op: &M::Op| !M::writes(op) && M::step(&state, op).is_some();
        let read = candidates.iter().copied().find(|index| fits(&history[*index].op));
        Frame {
            state,
            candidates: read.map_or(candidates, |read| vec![read]),
            next: 0,
        }
    };
    let mut path = vec![frame(initial.clone(), &pending)];

    while let Some(top) = path.last_mut() {
        let Some(&chosen) = top.candidates.get(top.next) else {
            path.pop();
            if let Some(top) = path.last() {
                let undone = top.candidates[top.next - 1];
                pending.put_back(undone);
                completed += usize::from(history[undone].returned.is_some());
            }
            continue;
        };

        top.next += 1;
        let Some(state) = M::step(&top.state, &history[chosen].op) else {
            continue;
        };

        pending.take(chosen);
        if !tried.insert((pending.taken.clone(), state.clone())) {
            pending.put_back(chosen);
            continue;
        }

        completed -= usize::from(history[chosen].returned.is_some());
        if completed == 0 {
            return SearchResult::Order;
        }
        if tried.len() > STEPS_MAX {
            return SearchResult::LimitExceeded;
        }
        path.push(frame(state, &pending));
    }
    SearchResult::NoOrder
}

/// The operations that are not linearized yet, as an array-backed doubly linked list in call order. Removals are undone
/// in LIFO order, so each removed node keeps its neighbors.
struct PendingOps {
    /// One bit for each operation that has been removed from the list.
    taken: Vec<u64>,
    /// The list head is stored at the index after the last operation.
    next: Vec<usize>,
    previous: Vec<usize>,
}

impl PendingOps {
    fn new(length: usize) -> Self {
        let next = (1..=length).chain([0]).collect();
        let previous = [length].into_iter().chain(0..length).collect();
        Self { taken: vec![0; length.div_ceil(64)], next, previous }
    }

    fn take(&mut self, index: usize) {
        self.taken[index / 64] |= 1 << (index % 64);
        let previous = self.previous[index];
        let next = self.next[index];
        self.next[previous] = next;
        self.previous[next] = previous;
    }

    fn put_back(&mut self, index: usize) {
        self.taken[index / 64] &= !(1 << (index % 64));
        let previous = self.previous[index];
        let next = self.next[index];
        self.next[previous] = index;
        self.previous[next] = index;
    }

    /// Returns the operations that can be linearized next: those called before the first response to any pending
    /// operation. Operations without a response come last, because they may never have taken effect.
    fn candidates<Op>(&self, history: &[Span<Op>]) -> Vec<usize> {
        let head = history.len();
        let mut completed = Vec::new();
        let mut unknown = Vec::new();
        let mut first_return = u64::MAX;
        let mut index = self.next[head];

        while index != head && history[index].called <= first_return {
            match history[index].returned {
                Some(returned) => {
                    first_return = first_return.min(returned);
                    completed.push(index);
                }
                None => unknown.push(index),
            }
            index = self.next[index];
        }

        // Contending writes tend to take effect in the order of their responses.
        completed.sort_by_key(|index| history[*index].returned);
        completed.extend(unknown);
        completed
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use proptest::prelude::*;

    use super::*;

    /// An integer register.
    struct Number;

    #[derive(Clone, Copy, Debug, PartialEq)]
    enum Op {
        Write(u8),
        Read(u8),
    }
    use Op::{Read, Write};

    impl Model for Number {
        type Op = Op;
        type State = u8;

        fn step(state: &u8, op: &Op) -> Option<u8> {
            match op {
                Write(value) => Some(*value),
                Read(value) => (value == state).then_some(*state),
            }
        }

        fn writes(op: &Op) -> bool {
            matches!(op, Write(_))
        }
    }

    fn span(called: u64, returned: u64, op: Op) -> Span<Op> {
        Span { op, called, returned: Some(returned) }
    }

    fn lost(called: u64, op: Op) -> Span<Op> {
        Span { op, called, returned: None }
    }

    #[test]
    fn accepts_linearizable_histories() {
        let histories = [
            vec![],
            vec![span(0, 1, Write(1)), span(2, 3, Read(1))],
            // A read concurrent with a write may return the old or the new value.
            vec![span(0, 9, Write(1)), span(1, 2, Read(0)), span(3, 4, Read(1))],
            // Three concurrent writes take effect in the reverse order of their calls.
            vec![
                span(0, 20, Write(1)),
                span(1, 20, Write(2)),
                span(2, 20, Write(3)),
                span(3, 4, Read(3)),
                span(5, 6, Read(2)),
                span(7, 8, Read(1)),
            ],
            // A write without a response takes effect late, or never.
            vec![lost(0, Write(1)), span(1, 2, Read(0)), span(3, 4, Write(2)), span(5, 6, Read(1))],
            vec![lost(0, Write(1)), span(1, 2, Read(0)), span(3, 4, Read(0))],
        ];

        for history in histories {
            let result = check::<Number>(&0, history.clone());
            assert_matches!(result, CheckResult::Linearizable, "{history:?}: {result:?}");
        }
    }

    #[test]
    fn violations_are_minimized() {
        let cases = [
            // Stale read: the write finished before the read started. The other reads are irrelevant.
            (
                vec![span(0, 1, Read(0)), span(2, 3, Write(1)), span(4, 5, Read(0)), span(6, 7, Read(1))],
                vec![Write(1), Read(0)],
            ),
            // A read returns the old value after another returned the new one.
            (vec![span(0, 9, Write(1)), span(1, 2, Read(1)), span(3, 4, Read(0))], vec![Write(1), Read(1), Read(0)]),
            // The value was never written.
            (vec![span(0, 1, Read(7))], vec![Read(7)]),
            // The value is read before its write was sent.
            (vec![span(0, 1, Read(1)), lost(2, Write(1))], vec![Read(1)]),
            // A lost write takes effect at most once.
            (
                vec![lost(0, Write(1)), span(1, 2, Read(1)), span(3, 4, Write(2)), span(5, 6, Read(1))],
                vec![Write(1), Read(1), Write(2), Read(1)],
            ),
        ];

        for (history, expected) in cases {
            let CheckResult::Violated(counterexample) = check::<Number>(&0, history.clone()) else {
                panic!("{history:?} should not be linearizable")
            };
            assert_eq!(counterexample.iter().map(|span| span.op).collect::<Vec<_>>(), expected, "{history:?}");
        }
    }

    /// Brute-force reference implementation that tries every order.
    fn is_linearizable(state: u8, pending: &[Span<Op>]) -> bool {
        let Some(first_return) = pending.iter().filter_map(|span| span.returned).min() else {
            return true;
        };

        (0..pending.len()).any(|next| {
            let mut rest = pending.to_vec();
            let span = rest.remove(next);
            span.called <= first_return
                && Number::step(&state, &span.op).is_some_and(|state| is_linearizable(state, &rest))
        })
    }

    fn spans() -> impl Strategy<Value = Vec<Span<Op>>> {
        let op = prop_oneof![(0_u8..3).prop_map(Write), (0_u8..3).prop_map(Read)];
        let span = (op, 0_u64..12, prop::option::weighted(0.8, 0_u64..6));
        let span = span.prop_map(|(op, called, duration)| Span {
            op,
            called,
            returned: duration.map(|duration| called + duration),
        });

        // A read without a response carries no information.
        prop::collection::vec(span, 0..7).prop_map(|spans| {
            spans
                .into_iter()
                .filter(|s| s.returned.is_some() || Number::writes(&s.op))
                .collect()
        })
    }

    proptest! {
        #[test]
        fn agrees_with_brute_force(history in spans()) {
            let linearizable = matches!(check::<Number>(&0, history.clone()), CheckResult::Linearizable);
            prop_assert_eq!(linearizable, is_linearizable(0, &history));
        }
    }
}
