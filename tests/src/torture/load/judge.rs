//! Judges the histories of objects beside the load, on a thread of its own.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};
use std::thread::JoinHandle;

use super::super::linear::{Model, Verdict, check};
use super::super::record::{Count, Record};
use super::super::register::{Register, Value, excerpt};
use super::super::timeline::Timeline;
use super::registers::Judged;

/// What was written to each object, or may have been.
pub type Written = HashMap<String, HashSet<Value>>;

/// Starts the judge. It ends when every sender is gone.
pub fn start(record: Arc<Record>) -> (Sender<Judged>, JoinHandle<Written>) {
    let (sender, objects) = channel::<Judged>();
    let judge = std::thread::spawn(move || {
        let mut written = Written::new();
        for Judged { name, history } in objects {
            let writes = history.iter().filter(|span| Register::writes(&span.op));
            written.insert(name.clone(), writes.filter_map(|span| span.op.call.value()).collect());
            match check::<Register>(&None, history) {
                Verdict::Linearizable => {}
                Verdict::Undecided => record.count(Count::Undecided),
                Verdict::Violated(core) => {
                    record
                        .find(format!("no order of the requests to {name} explains their answers:{}", excerpt(&core)));
                }
            }
        }
        written
    });
    (sender, judge)
}

/// The first value in the objects' history that nobody has written, or whose writer was refused.
pub fn invented(timeline: &Timeline<Value>, written: &Written) -> Option<String> {
    let mut first = None;
    timeline.each_value(|revision, name, value| {
        let is_written = written.get(name).is_some_and(|values| values.contains(value));
        if first.is_none() && !is_written {
            first = Some(format!("{name} got {value} at revision {revision}, and nobody has written that"));
        }
    });
    first
}

#[cfg(test)]
mod tests {
    use super::super::super::timeline::Listed;
    use super::*;

    #[test]
    fn what_nobody_has_written_is_found() {
        let begin = Listed { who: "the first list".to_owned(), revision: 10, items: vec![("old".to_owned(), 4, 1)] };
        let mut timeline = Timeline::new(begin);
        timeline.witness(11, "a", 1, None).unwrap();
        let mut written = Written::from([("a".to_owned(), HashSet::from([1, 2]))]);
        assert_eq!(invented(&timeline, &written), None);
        timeline.witness(12, "a", 3, None).unwrap();
        assert!(invented(&timeline, &written).unwrap().contains("got 3 at revision 12"));
        written.clear();
        assert!(invented(&timeline, &written).unwrap().contains("got 1 at revision 11"));
    }
}
