//! Validation of `status.targetResponders` of an Eviction. Responders become active one at a time, in the order of
//! their priority, and none leaves a final state.

use std::cmp::Reverse;
use std::collections::HashSet;

use kuorum_schema::Value;
use kuorum_schema::api::Items;
use kuorum_schema::patch::gofmt::quote;
use kuorum_schema::value::name::{NAME, PRIORITY, STATE, TARGET_RESPONDERS};

use super::reports::{CLOCK_SKEW_SECONDS, Report};
use crate::field::{Errors, FieldError};
use crate::internal;
use crate::path::Path;

pub const ACTIVE: &str = "Active";
pub const COMPLETED: &str = "Completed";
pub const FINAL_STATES: [&str; 3] = ["Canceled", COMPLETED, "Interrupted"];
const INACTIVE: &str = "Inactive";

/// A pod's own responders, and the default one.
const RESPONDERS_MAX: usize = 11;
const DEFAULT_RESPONDER: &str = "imperative-eviction.k8s.io/evictor";
const DEFAULT_PRIORITY: i64 = 100;
const RESERVED_PRIORITY_MAX: i64 = 999;
/// A responder that has been silent for this long may be interrupted.
const HEARTBEAT_DEADLINE_SECONDS: i64 = 20 * 60;

pub fn of(status: &Value) -> &[Value] {
    Items::<&Value>::of(&status[TARGET_RESPONDERS]).as_slice()
}

pub fn name(item: &Value) -> &str {
    item[NAME].as_str().unwrap_or_default()
}

pub fn state(responder: &Value) -> &str {
    responder[STATE].as_str().unwrap_or_default()
}

/// Whether `list` has an item with each name in `other`.
pub fn has_names_of(list: &[Value], other: &[Value]) -> bool {
    let names: HashSet<&str> = list.iter().map(name).collect();
    other.iter().all(|item| names.contains(name(item)))
}

/// Whether a list passes the tags that limit its length and forbid duplicates. If not, its items are not checked.
pub fn is_well_formed(list: &[Value]) -> bool {
    list.len() <= RESPONDERS_MAX && list.iter().map(name).collect::<HashSet<_>>().len() == list.len()
}

/// `is_over` says whether the eviction has an outcome. Upstream: `ValidateEvictionTargetResponders`.
pub fn validate(status: &Value, old: &Value, is_over: bool, now: i64, errors: &mut Errors) {
    let after = of(status);
    let before = of(old);
    let path = Path::new("status.targetResponders");
    if let Some(detail) = changed_keys(after, before) {
        let rendered = internal::render_list("TargetResponder", status.as_sent(TARGET_RESPONDERS));
        return errors.push(FieldError::invalid_rendered(path, &rendered, detail));
    }
    if !is_well_formed(after) {
        return;
    }

    let after = in_turn(after);
    let before = in_turn(before);
    let step = Step { before: states(&before), after: states(&after), is_over };

    for (turn, (index, responder)) in after.into_iter().enumerate() {
        let path = path.index(index);
        let Some(report) = Report::find(status, name(responder)) else {
            let detail = format!("{} has to be tracked in status.responders first", quote(name(responder)));
            errors.push(FieldError::invalid_rendered(path, &internal::render("TargetResponder", responder), &detail));
            continue;
        };

        validate_priority(responder, path.child(PRIORITY), errors);
        let (allowed, reason) = step.allowed_states(turn);
        if allowed.contains(&state(responder)) {
            validate_against_report(state(responder), &report, is_over, now, path.child(STATE), errors);
        } else {
            let detail = format!("must be one of: {}, because {reason}", allowed.join(", "));
            errors.push(FieldError::invalid_named(path.child(STATE), &state(responder).into(), &detail));
        }
    }
}

fn changed_keys(after: &[Value], before: &[Value]) -> Option<&'static str> {
    if !before.is_empty() && after.len() != before.len() {
        return Some("must preserve the same length and the same keys");
    }
    (!has_names_of(after, before)).then_some("must preserve the same keys")
}

/// Returns the responders with their positions, by falling priority, then by domain from the top level down, then by
/// key.
fn in_turn(responders: &[Value]) -> Vec<(usize, &Value)> {
    let mut sorted: Vec<_> = responders.iter().enumerate().collect();
    sorted.sort_by_key(|&(_, responder)| {
        let (domain, key) = name(responder).split_once('/').unwrap_or((name(responder), ""));
        (Reverse(responder[PRIORITY].as_i64()), domain.rsplit('.').collect::<Vec<_>>(), key)
    });
    sorted
}

fn states<'a>(responders: &[(usize, &'a Value)]) -> Vec<&'a str> {
    responders.iter().map(|(_, responder)| state(responder)).collect()
}

/// The states of all responders, in the order of their turns. `before` is empty in the first step.
struct Step<'a> {
    before: Vec<&'a str>,
    after: Vec<&'a str>,
    is_over: bool,
}

impl Step<'_> {
    /// Returns the states that a responder may have after the step, and the reason.
    fn allowed_states(&self, turn: usize) -> (&[&str], &'static str) {
        const FINISHED: &str = "the eviction request has finished processing";
        let active = self.before.iter().position(|state| *state == ACTIVE);
        let has_ended = active.is_some_and(|active| self.after.get(active) != Some(&ACTIVE));
        let had_last_turn = self.before.last().is_some_and(|state| FINAL_STATES.contains(state));
        let (is_past, is_next) = match active {
            Some(active) => (turn < active, has_ended && turn == active + 1),
            None => (self.is_over || had_last_turn, self.before.is_empty() && turn == 0),
        };

        match self.before.get(turn..=turn) {
            Some(state) if is_past => (state, "final state is immutable"),
            _ if active == Some(turn) && has_ended => (&FINAL_STATES, "this responder must reach a final state"),
            _ if active == Some(turn) && self.is_over => (&FINAL_STATES, FINISHED),
            _ if active == Some(turn) => (&[ACTIVE], "the eviction request stays active"),
            _ if is_next && self.is_over => (&[INACTIVE], FINISHED),
            _ if is_next => (&[ACTIVE], "this responder is next in line"),
            _ => (&[INACTIVE], "the previously active has not finished processing"),
        }
    }
}

fn validate_priority(responder: &Value, path: Path, errors: &mut Errors) {
    let detail = match (name(responder) == DEFAULT_RESPONDER, responder[PRIORITY].as_i64()) {
        (true, Some(priority @ 0..)) if priority != DEFAULT_PRIORITY => {
            format!("core k8s responder is expected to have priority: {DEFAULT_PRIORITY}")
        }
        (false, Some(0..=RESERVED_PRIORITY_MAX)) => {
            format!("priorities 0-{RESERVED_PRIORITY_MAX} are reserved for responders with *.k8s.io suffix")
        }
        _ => return,
    };
    errors.push(FieldError::invalid(path, &responder[PRIORITY], &detail));
}

/// A responder keeps its turn until it reports completion or falls silent, or the eviction is over.
fn validate_against_report(state: &str, report: &Report, is_over: bool, now: i64, path: Path, errors: &mut Errors) {
    if report.completion.is_some() {
        return;
    }

    let last_sign = report.start.map(|start| report.heartbeat.unwrap_or(start));
    let is_alive = last_sign.is_some_and(|time| now < time + HEARTBEAT_DEADLINE_SECONDS - CLOCK_SKEW_SECONDS);
    if state != ACTIVE && is_alive && !is_over {
        let detail = "must stay Active because the responder is in progress and it should report \
                      status.responders.heartbeatTime or status.responders.completionTime";
        errors.push(FieldError::forbidden(path, detail));
    }

    if state == COMPLETED {
        let detail = "cannot become Completed because the responder didn't report status.responders.completionTime";
        errors.push(FieldError::invalid_named(path, &state.into(), detail));
    }
}
