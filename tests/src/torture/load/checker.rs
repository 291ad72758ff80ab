//! Checks register histories for linearizability on a separate thread while the workload runs.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};
use std::thread::JoinHandle;

use super::super::linearizability::{CheckResult, Model, check};
use super::super::recorder::{Counter, Recorder};
use super::super::register::{Register, Value, format_excerpt};
use super::super::timeline::Timeline;
use super::registers::CompletedHistory;

/// The values that were, or may have been, written to each object.
pub type Written = HashMap<String, HashSet<Value>>;

/// Starts the checker thread, which exits when all senders have been dropped.
pub fn start(recorder: Arc<Recorder>) -> (Sender<CompletedHistory>, JoinHandle<Written>) {
    let (sender, objects) = channel::<CompletedHistory>();
    let checker = std::thread::spawn(move || {
        let mut written = Written::new();
        for CompletedHistory { name, history } in objects {
            let writes = history.iter().filter(|span| Register::writes(&span.op));
            written.insert(name.clone(), writes.filter_map(|span| span.op.call.value()).collect());
            match check::<Register>(&None, history) {
                CheckResult::Linearizable => {}
                CheckResult::Undecided => recorder.increment(Counter::Undecided),
                CheckResult::Violated(counterexample) => {
                    recorder.report_violation(format!(
                        "no order of the requests to {name} explains their responses:{}",
                        format_excerpt(&counterexample)
                    ));
                }
            }
        }
        written
    });
    (sender, checker)
}

/// Reports the first observed value that was never written, or whose write was rejected.
pub fn find_unwritten_value(timeline: &Timeline<Value>, written: &Written) -> Option<String> {
    let mut first = None;
    timeline.each_value(|revision, name, value| {
        let is_written = written.get(name).is_some_and(|values| values.contains(value));
        if first.is_none() && !is_written {
            first = Some(format!("{name} got {value} at revision {revision}, which was never written"));
        }
    });
    first
}

#[cfg(test)]
mod tests {
    use super::super::super::timeline::ListResult;
    use super::*;

    #[test]
    fn detects_values_that_were_never_written() {
        let begin = ListResult {
            source: "the first list".to_owned(),
            revision: 10,
            items: vec![("old".to_owned(), 4, 1)],
        };
        let mut timeline = Timeline::new(begin);
        timeline.observe(11, "a", 1, None).unwrap();
        let mut written = Written::from([("a".to_owned(), HashSet::from([1, 2]))]);
        assert_eq!(find_unwritten_value(&timeline, &written), None);

        timeline.observe(12, "a", 3, None).unwrap();
        assert!(
            find_unwritten_value(&timeline, &written)
                .unwrap()
                .contains("got 3 at revision 12")
        );

        written.clear();
        assert!(
            find_unwritten_value(&timeline, &written)
                .unwrap()
                .contains("got 1 at revision 11")
        );
    }
}
