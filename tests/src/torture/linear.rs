//! A checker of linearizability: is there one order of the operations, in accord with the times at which each was called
//! and answered, in which a sequential model gives every answer that was given?
//!
//! The search is Wing and Gong's, with Lowe's memory of what was tried (a set of operations and the state behind them).
//! Operations whose outcome is not known may have taken effect at any time behind their call, or never. The crates that
//! were looked at do not fit: `stateright` copies the whole history for each step, `todc-utils` knows no operation
//! without an answer.

use std::collections::HashSet;
use std::fmt::Debug;
use std::hash::Hash;

/// What one object does when nobody else uses it.
pub trait Model {
    /// An operation with its outcome.
    type Op: Clone + Debug;
    /// What the object holds.
    type State: Clone + Debug + Eq + Hash;

    /// The state behind `op`, if it can end as it did in `state`.
    fn step(state: &Self::State, op: &Self::Op) -> Option<Self::State>;

    /// Whether `op` can have changed anything.
    fn writes(op: &Self::Op) -> bool;
}

/// One operation and its time, in any unit that is the same for all.
#[derive(Clone, Debug)]
pub struct Span<Op> {
    /// What was asked, and how it ended.
    pub op: Op,
    /// Before it was sent.
    pub called: u64,
    /// Behind its answer; none when the outcome is not known.
    pub returned: Option<u64>,
}

/// What the search has found.
#[derive(Debug)]
pub enum Verdict<Op> {
    /// There is such an order.
    Linearizable,
    /// There is none, for these operations alone, in order of their calls; the last answer is one that cannot be.
    Violated(Vec<Span<Op>>),
    /// The search was given up after [`STEPS_MAX`] steps.
    Undecided,
}

/// Steps of one search, each of which may keep some hundred bytes.
const STEPS_MAX: usize = 2_000_000;

/// Judges the history of one object that began in `initial`.
pub fn check<M: Model>(initial: &M::State, mut history: Vec<Span<M::Op>>) -> Verdict<M::Op> {
    history.sort_by_key(|span| span.called);
    match search::<M>(initial, &history) {
        Found::Order => Verdict::Linearizable,
        Found::TooMuch => Verdict::Undecided,
        Found::Nothing => Verdict::Violated(core_of::<M>(initial, history)),
    }
}

/// The shortest beginning of a history that has no order, without the reads that it does not need for that.
fn core_of<M: Model>(initial: &M::State, history: Vec<Span<M::Op>>) -> Vec<Span<M::Op>> {
    let impossible = |history: &[Span<M::Op>]| matches!(search::<M>(initial, history), Found::Nothing);
    let mut ends: Vec<u64> = history.iter().filter_map(|span| span.returned).collect();
    ends.sort_unstable();
    // A history that has an order has one for each beginning, so the first end without one can be halved for.
    let first = ends.partition_point(|end| !impossible(&until(&history, *end)));
    let mut core = ends.get(first).map_or(history.clone(), |end| until(&history, *end));
    for index in (0..core.len()).rev() {
        if !M::writes(&core[index].op) {
            let mut without = core.clone();
            without.remove(index);
            if impossible(&without) {
                core = without;
            }
        }
    }
    core
}

/// What was known at `end`: later answers had not come, later calls had not been made.
fn until<Op: Clone>(history: &[Span<Op>], end: u64) -> Vec<Span<Op>> {
    let begun = history.iter().filter(|span| span.called <= end);
    begun.map(|span| Span { returned: span.returned.filter(|returned| *returned <= end), ..span.clone() }).collect()
}

enum Found {
    Order,
    Nothing,
    TooMuch,
}

/// A choice of what came next, and what else could have.
struct Frame<State> {
    state: State,
    candidates: Vec<usize>,
    next: usize,
}

fn search<M: Model>(initial: &M::State, history: &[Span<M::Op>]) -> Found {
    let mut open = Open::new(history.len());
    let mut answered = history.iter().filter(|span| span.returned.is_some()).count();
    if answered == 0 {
        return Found::Order;
    }
    let mut tried: HashSet<(Vec<u64>, M::State)> = HashSet::new();
    let frame = |state, open: &Open| {
        let candidates = open.candidates(history);
        // A read that fits now can stand here in any order that there is, so nothing else has to be tried.
        let fits = |op: &M::Op| !M::writes(op) && M::step(&state, op).is_some();
        let read = candidates.iter().copied().find(|index| fits(&history[*index].op));
        Frame { state, candidates: read.map_or(candidates, |read| vec![read]), next: 0 }
    };
    let mut path = vec![frame(initial.clone(), &open)];
    while let Some(top) = path.last_mut() {
        let Some(&chosen) = top.candidates.get(top.next) else {
            path.pop();
            if let Some(top) = path.last() {
                let undone = top.candidates[top.next - 1];
                open.put_back(undone);
                answered += usize::from(history[undone].returned.is_some());
            }
            continue;
        };
        top.next += 1;
        let Some(state) = M::step(&top.state, &history[chosen].op) else { continue };
        open.take(chosen);
        if !tried.insert((open.taken.clone(), state.clone())) {
            open.put_back(chosen);
            continue;
        }
        answered -= usize::from(history[chosen].returned.is_some());
        if answered == 0 {
            return Found::Order;
        }
        if tried.len() > STEPS_MAX {
            return Found::TooMuch;
        }
        path.push(frame(state, &open));
    }
    Found::Nothing
}

/// The operations that have no place in the order yet: a list through arrays, in order of the calls. What was taken last
/// is put back first, so that each remembers its neighbours.
struct Open {
    /// One bit for each operation that is not in the list.
    taken: Vec<u64>,
    /// Behind the last operation stands the head of the list.
    next: Vec<usize>,
    previous: Vec<usize>,
}

impl Open {
    fn new(length: usize) -> Self {
        let next = (1..=length).chain([0]).collect();
        let previous = [length].into_iter().chain(0..length).collect();
        Self { taken: vec![0; length.div_ceil(64)], next, previous }
    }

    fn take(&mut self, index: usize) {
        self.taken[index / 64] |= 1 << (index % 64);
        let (previous, next) = (self.previous[index], self.next[index]);
        self.next[previous] = next;
        self.previous[next] = previous;
    }

    fn put_back(&mut self, index: usize) {
        self.taken[index / 64] &= !(1 << (index % 64));
        let (previous, next) = (self.previous[index], self.next[index]);
        self.next[previous] = index;
        self.previous[next] = index;
    }

    /// Those that can come next: called before the first answer to any that is open. Those without an answer are tried
    /// last, because they may just as well never have taken effect.
    fn candidates<Op>(&self, history: &[Span<Op>]) -> Vec<usize> {
        let head = history.len();
        let (mut known, mut unknown) = (Vec::new(), Vec::new());
        let mut first_answer = u64::MAX;
        let mut index = self.next[head];
        while index != head && history[index].called <= first_answer {
            match history[index].returned {
                Some(returned) => {
                    first_answer = first_answer.min(returned);
                    known.push(index);
                }
                None => unknown.push(index),
            }
            index = self.next[index];
        }
        // Writes that wait for each other take effect about when they are answered.
        known.sort_by_key(|index| history[*index].returned);
        known.extend(unknown);
        known
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// A number that can be read and written.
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
    fn histories_with_an_order() {
        let histories = [
            vec![],
            vec![span(0, 1, Write(1)), span(2, 3, Read(1))],
            // Read while it is written: old and new are right.
            vec![span(0, 9, Write(1)), span(1, 2, Read(0)), span(3, 4, Read(1))],
            // Three writes at once, taking effect against the order of their calls.
            vec![
                span(0, 20, Write(1)),
                span(1, 20, Write(2)),
                span(2, 20, Write(3)),
                span(3, 4, Read(3)),
                span(5, 6, Read(2)),
                span(7, 8, Read(1)),
            ],
            // A write without an answer has taken effect late, or never.
            vec![lost(0, Write(1)), span(1, 2, Read(0)), span(3, 4, Write(2)), span(5, 6, Read(1))],
            vec![lost(0, Write(1)), span(1, 2, Read(0)), span(3, 4, Read(0))],
        ];
        for history in histories {
            let verdict = check::<Number>(&0, history.clone());
            assert!(matches!(verdict, Verdict::Linearizable), "{history:?}: {verdict:?}");
        }
    }

    #[test]
    fn histories_without_an_order_are_told_by_what_is_wrong() {
        let cases = [
            // Stale: the write was over before the read began. The reads before and behind it do not matter.
            (
                vec![span(0, 1, Read(0)), span(2, 3, Write(1)), span(4, 5, Read(0)), span(6, 7, Read(1))],
                vec![Write(1), Read(0)],
            ),
            // New, then old again.
            (vec![span(0, 9, Write(1)), span(1, 2, Read(1)), span(3, 4, Read(0))], vec![Write(1), Read(1), Read(0)]),
            // Nobody wrote that.
            (vec![span(0, 1, Read(7))], vec![Read(7)]),
            // Seen before it was sent.
            (vec![span(0, 1, Read(1)), lost(2, Write(1))], vec![Read(1)]),
            // A lost write takes effect once.
            (
                vec![lost(0, Write(1)), span(1, 2, Read(1)), span(3, 4, Write(2)), span(5, 6, Read(1))],
                vec![Write(1), Read(1), Write(2), Read(1)],
            ),
        ];
        for (history, wrong) in cases {
            let Verdict::Violated(core) = check::<Number>(&0, history.clone()) else { panic!("{history:?} has none") };
            assert_eq!(core.iter().map(|span| span.op).collect::<Vec<_>>(), wrong, "{history:?}");
        }
    }

    /// Every order is tried: slow, and obviously right.
    fn has_an_order(state: u8, open: &[Span<Op>]) -> bool {
        let Some(first_answer) = open.iter().filter_map(|span| span.returned).min() else { return true };
        (0..open.len()).any(|next| {
            let mut rest = open.to_vec();
            let span = rest.remove(next);
            span.called <= first_answer
                && Number::step(&state, &span.op).is_some_and(|state| has_an_order(state, &rest))
        })
    }

    fn spans() -> impl Strategy<Value = Vec<Span<Op>>> {
        let op = prop_oneof![(0_u8..3).prop_map(Write), (0_u8..3).prop_map(Read)];
        let span = (op, 0_u64..12, prop::option::weighted(0.8, 0_u64..6));
        let span = span.prop_map(|(op, called, took)| Span { op, called, returned: took.map(|took| called + took) });
        // A read without an answer says nothing.
        prop::collection::vec(span, 0..7)
            .prop_map(|spans| spans.into_iter().filter(|s| s.returned.is_some() || Number::writes(&s.op)).collect())
    }

    proptest! {
        #[test]
        fn finds_an_order_exactly_when_there_is_one(history in spans()) {
            let found = matches!(check::<Number>(&0, history.clone()), Verdict::Linearizable);
            prop_assert_eq!(found, has_an_order(0, &history));
        }
    }
}
