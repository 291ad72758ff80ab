//! Table printers for EvictionRequest and Eviction.

use kuorum_schema::Value;
use kuorum_schema::api::Items;
use kuorum_schema::time::human_duration;
use kuorum_schema::value::name::{INTENT, OBSERVED_GENERATION, POD, REQUESTER, REQUESTERS, SPEC, STATUS, TARGET};

use super::eviction::outcome;
use super::reports::Report;
use super::responders::{self, ACTIVE, COMPLETED, FINAL_STATES, name, state};
use crate::table::{self, AGE, NAME, TablePrinter};

const REQUEST_SPEC: &str = "io.k8s.api.lifecycle.v1alpha1.EvictionRequestSpec";
const REQUEST_STATUS: &str = "io.k8s.api.lifecycle.v1alpha1.EvictionRequestStatus";
const EVICTION_SPEC: &str = "io.k8s.api.lifecycle.v1alpha1.EvictionSpec";
const EVICTION_STATUS: &str = "io.k8s.api.lifecycle.v1alpha1.EvictionStatus";
const RESPONDER: &str = "io.k8s.api.lifecycle.v1alpha1.TargetResponder";
const REPORT: &str = "io.k8s.api.lifecycle.v1alpha1.ResponderStatus";
const UNSET: &str = "<unset>";
const UNKNOWN: &str = "<unknown>";

pub const REQUEST: TablePrinter = TablePrinter::new(
    &[
        NAME,
        table::field("Target", "string", REQUEST_SPEC, "target"),
        table::field("Target Type", "string", REQUEST_SPEC, "target"),
        table::field("Status", "string", REQUEST_STATUS, "conditions"),
        table::field("Requester", "string", REQUEST_SPEC, "requester"),
        table::field("Intent", "string", REQUEST_SPEC, "intent"),
        AGE,
    ],
    |request, now| {
        let mut cells = common_cells(request);
        cells.extend([REQUESTER, INTENT].map(|field| request[SPEC][field].as_str().unwrap_or_default().into()));
        cells.push(table::age(request, now));
        cells
    },
);

pub const EVICTION: TablePrinter = TablePrinter::new(
    &[
        NAME,
        table::field("Target", "string", EVICTION_SPEC, "target"),
        table::field("Target Type", "string", EVICTION_SPEC, "target"),
        table::field("Status", "string", EVICTION_STATUS, "conditions"),
        table::field("Active Responder", "string", RESPONDER, "state"),
        table::field("Responder Status", "string", REPORT, ""),
        table::field("Responder Expected Finish", "string", REPORT, "expectedCompletionTime"),
        table::field("Requesters", "string", EVICTION_STATUS, "requesters"),
        AGE,
        table::field("Responder Heartbeat", "string", REPORT, "heartbeatTime").wide(),
        table::field("Responder Status Message", "string", REPORT, "message").wide(),
    ],
    eviction_cells,
);

/// Returns the name, the target, its type and the status.
fn common_cells(object: &Value) -> Vec<Value> {
    let pod = &object[SPEC][TARGET][POD];
    let status = &object[STATUS];
    let (target, kind) = if pod.is_null() { (UNSET, UNSET) } else { (name(pod), "Pod") };
    let progress = match outcome(status) {
        Some(condition) => format!("{} ({})", condition.r#type(), condition.reason()),
        None if status[OBSERVED_GENERATION].as_i64() > Some(0) => "Progressing".to_owned(),
        None => "Pending".to_owned(),
    };
    vec![table::name(object), target.into(), kind.into(), progress.into()]
}

fn eviction_cells(eviction: &Value, now: i64) -> Vec<Value> {
    let status = &eviction[STATUS];
    let all = responders::of(&eviction[STATUS]);
    let started = || {
        all.iter()
            .filter(|responder| state(responder) == ACTIVE || FINAL_STATES.contains(&state(responder)))
    };

    let current = started()
        .rfind(|responder| state(responder) == ACTIVE)
        .or_else(|| started().next_back());
    let turn = format!("{} ({}/{})", current.map_or(UNSET, name), started().count(), all.len());
    let reported = current.and_then(|responder| Some((state(responder), Report::find(status, name(responder))?)));
    let (state, report) = reported.unwrap_or((UNSET, Report::default()));

    let mut cells = common_cells(eviction);
    cells.extend([
        turn.into(),
        format_state(state, &report, now).into(),
        format_expected_finish(state, &report, now).into(),
        format_requesters(status).into(),
        table::age(eviction, now),
        table::or_unset(&report.heartbeat.map(|time| ago(time, now)).unwrap_or_default()),
        table::or_unset(report.message.unwrap_or_default().trim()),
    ]);
    cells
}

fn format_state(state: &str, report: &Report, now: i64) -> String {
    match (state, report.start, report.completion) {
        (ACTIVE, Some(time), _) => format!("Started ({})", ago(time, now)),
        (COMPLETED, _, Some(time)) => format!("{COMPLETED} ({})", ago(time, now)),
        _ => state.to_owned(),
    }
}

fn format_expected_finish(state: &str, report: &Report, now: i64) -> String {
    match report.start.and(report.expected_completion) {
        _ if FINAL_STATES.contains(&state) => "-".to_owned(),
        Some(time) if time > now => format!("in {}", human_duration(time - now)),
        Some(time) => ago(time, now),
        None => UNKNOWN.to_owned(),
    }
}

fn format_requesters(status: &Value) -> String {
    let all = Items::<&Value>::of(&status[REQUESTERS]);
    let mut names: Vec<&str> = all.iter().filter(|item| item[INTENT] != "Withdrawn").map(name).collect();
    names.sort_unstable();
    match (all.is_empty(), names.is_empty()) {
        (true, _) => "<none>".to_owned(),
        (false, true) => "<withdrawn>".to_owned(),
        (false, false) => table::abbreviated(names.into_iter(), 1),
    }
}

fn ago(time: i64, now: i64) -> String {
    format!("{} ago", human_duration(now - time))
}
