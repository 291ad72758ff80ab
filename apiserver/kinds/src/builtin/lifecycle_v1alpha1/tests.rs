//! Tests the rules that no tag states, and the tables.

use kuorum_schema::features::Features;
use kuorum_schema::{Value, json};

use super::*;
use crate::field::FieldError;
use crate::hooks::Context;
use crate::table::unix_seconds;

const NOW: &str = "2026-01-01T12:00:00Z";
const RECENTLY: &str = "2026-01-01T11:55:00Z";
const LONG_AGO: &str = "2026-01-01T11:00:00Z";

/// Returns an Eviction whose two responders have these states and reports. The list is not in the order of their turns.
fn eviction([first, second]: [&str; 2], [mut first_report, mut second_report]: [Value; 2]) -> Value {
    first_report["name"] = "b.com/x".into();
    second_report["name"] = "a.io/x".into();
    let responder = |name: &str, state: &str| json!({"name": name, "priority": 1000, "state": state});
    let responders = json!([responder("a.io/x", second), responder("b.com/x", first)]);
    let status = json!({"targetResponders": responders, "responders": [first_report, second_report]});
    json!({"metadata": {"name": "e"}, "spec": {"target": {"pod": {"name": "p"}}}, "status": status})
}

fn started(time: &str) -> Value {
    json!({"startTime": time})
}

fn running(report: Value) -> Value {
    eviction(["Active", "Inactive"], [report, json!({})])
}

fn with_outcome(mut eviction: Value) -> Value {
    eviction["status"]["conditions"] =
        json!([{"type": "Failed", "status": "True", "reason": "R", "lastTransitionTime": NOW}]);
    eviction
}

#[track_caller]
fn check(old: &Value, new: &Value, expected: &str) {
    let context = Context { subresource: "status", now: NOW, ..Context::default() };
    let actual: Vec<String> = eviction::validate_update(new, old, &context)
        .iter()
        .map(FieldError::full_message)
        .collect();
    assert!(
        actual.len() == usize::from(!expected.is_empty()) && actual.concat().contains(expected),
        "{new}: {actual:?}"
    );
}

#[test]
fn the_kinds_are_served_only_with_their_gate() {
    for is_on in [false, true] {
        let features = Features::defaults(Release::new(37)).with(Gate::EvictionRequestAPI, is_on);
        assert!(KINDS.iter().all(|kind| kind.is_available(features) == is_on));
    }
}

#[test]
fn responders_take_turns() {
    let done = json!({"startTime": RECENTLY, "completionTime": RECENTLY});
    let handed_over = |state: &str, report: &Value| eviction([state, "Active"], [report.clone(), started(NOW)]);
    let stopped = |report: &Value| eviction(["Canceled", "Inactive"], [report.clone(), json!({})]);
    let recent = started(RECENTLY);
    let silent = started(LONG_AGO);
    let mut reserved = running(started(NOW));
    reserved["status"]["targetResponders"][0]["priority"] = 999.into();

    for (old, new, expected) in [
        (json!({}), running(started(NOW)), ""),
        (json!({}), reserved, "priorities 0-999 are reserved"),
        (
            json!({}),
            eviction(["Inactive"; 2], [json!({}), json!({})]),
            "[1].state: Invalid value: \"Inactive\": must be one of: Active",
        ),
        (running(recent.clone()), json!({}), "must preserve the same length"),
        (running(done.clone()), handed_over("Completed", &done), ""),
        (running(done.clone()), stopped(&done), "this responder is next in line"),
        (running(recent.clone()), handed_over("Interrupted", &recent), "must stay Active"),
        (running(silent.clone()), handed_over("Interrupted", &silent), ""),
        (running(silent.clone()), handed_over("Completed", &silent), "cannot become Completed"),
        (handed_over("Completed", &done), handed_over("Canceled", &done), "final state is immutable"),
        (running(recent.clone()), with_outcome(running(recent.clone())), "has finished processing"),
        (running(recent.clone()), with_outcome(stopped(&recent)), ""),
        (with_outcome(stopped(&recent)), stopped(&recent), "Failed condition status cannot be reverted"),
        (with_outcome(stopped(&recent)), with_outcome(stopped(&done)), "field is immutable"),
    ] {
        check(&old, &new, expected);
    }
}

#[test]
fn a_report_has_plausible_times() {
    let and = |field: &str, time: &str| json!({"startTime": RECENTLY, field: time});
    for (old, new, expected) in [
        (json!({}), json!({}), "startTime: Required value"),
        (json!({}), started(RECENTLY), "must be set to the present time"),
        (started(RECENTLY), and("heartbeatTime", NOW), ""),
        (started(RECENTLY), and("heartbeatTime", LONG_AGO), "must occur after status.responders[0].startTime"),
        (and("heartbeatTime", NOW), and("heartbeatTime", RECENTLY), "cannot be decreased"),
        (and("heartbeatTime", NOW), started(RECENTLY), "is required once set"),
        (started(RECENTLY), and("expectedCompletionTime", RECENTLY), "cannot be set to the past time"),
        (started(RECENTLY), and("expectedCompletionTime", "2040-01-01T00:00:00Z"), "must complete within 10 years"),
        (started(RECENTLY), and("completionTime", NOW), ""),
        (started(RECENTLY), and("completionTime", RECENTLY), "must be set to the present time"),
    ] {
        check(&running(old), &running(new), expected);
    }
}

#[test]
fn a_row_shows_the_current_responder() {
    let report = json!({"startTime": RECENTLY, "expectedCompletionTime": "2026-01-01T12:00:30Z", "message": " m "});
    let mut active = running(report);
    active["status"]["requesters"] = json!([{"name": "b"}, {"name": "a"}, {"name": "c", "intent": "Withdrawn"}]);

    for (object, expected) in [
        (
            json!({"metadata": {"name": "e"}}),
            "e|<unset>|<unset>|Pending|<unset> (0/0)|<unset>|<unknown>|<none>|<unknown>|<unset>|<unset>",
        ),
        (
            with_outcome(active),
            "e|p|Pod|Failed (R)|b.com/x (1/2)|Started (5m ago)|in 30s|a + 1 more...|<unknown>|<unset>|m",
        ),
    ] {
        let cells = (printers::EVICTION.cells)(&object, unix_seconds(NOW).unwrap());
        assert_eq!(cells.iter().filter_map(Value::as_str).collect::<Vec<_>>().join("|"), expected);
    }
}
