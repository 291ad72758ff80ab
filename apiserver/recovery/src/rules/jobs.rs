//! Jobs, CronJobs and pods without a controller. A recovery does not repeat their work.

use kuorum_kinds::metadata::object_meta;
use kuorum_schema::api::batch_v1::Job;
use kuorum_schema::api::core_v1::Pod;
use kuorum_schema::{Value, json};

use super::{Creation, PODS};
use crate::metadata::controller;
use crate::object_id::ObjectId;
use crate::selection::{Item, Role};

pub(crate) const JOBS: &str = "jobs.batch";
pub(super) const CRON_JOBS: &str = "cronjobs.batch";
pub(crate) const FINISHED: &str = "it had finished, and would run again";
const SCHEDULING_GATE: &str = "kuorum.io/recovered";

fn has_condition(job: &Value, types: &[&str]) -> bool {
    let mut conditions = Job::of(job).status().conditions().iter();
    conditions.any(|condition| condition.status() == "True" && types.contains(&condition.r#type()))
}

pub(super) fn has_pod_finished(pod: &Value) -> bool {
    matches!(Pod::of(pod).status().phase(), "Succeeded" | "Failed")
}

pub(super) fn has_finished(id: &ObjectId, object: &Value) -> bool {
    match id.resource.as_str() {
        PODS => has_pod_finished(object),
        // The last two conditions precede the first two, while the remaining pods terminate.
        JOBS => has_condition(object, &["Complete", "Failed", "SuccessCriteriaMet", "FailureTarget"]),
        _ => false,
    }
}

/// A Job that fails while it is being deleted has only lost its pods.
fn has_finished_since(id: &ObjectId, item: &Item) -> bool {
    item.later.intact.as_ref().is_some_and(|later| has_finished(id, later))
        || (id.resource == JOBS && item.later.last.as_ref().is_some_and(|last| has_condition(last, &["Complete"])))
}

/// Returns why a Job or pod that was unfinished at `revision` is not created.
pub(super) fn reason_to_withhold(id: &ObjectId, item: &Item, revision: u64) -> Option<&'static str> {
    if !matches!(id.resource.as_str(), PODS | JOBS) || item.role == Role::Target {
        None
    } else if has_finished_since(id, item) {
        Some("it has finished since, and would run again")
    } else {
        item.later
            .removed_at
            .is_some_and(|at| at <= revision)
            .then_some("it was being deleted, and would run again")
    }
}

pub(super) fn prepare(id: &ObjectId, item: &Item, creation: &mut Creation) {
    let is_finished = has_finished(id, &item.object) || has_finished_since(id, item);
    match id.resource.as_str() {
        JOBS => prepare_job(item, is_finished, creation),
        PODS if controller(&item.object).is_none() => prepare_pod(Pod::of(&item.object), is_finished, creation),
        CRON_JOBS if !is_suspended(&item.object) => {
            creation.note("it does not make up for the runs that it has missed")
        }
        _ => {}
    }
}

fn prepare_job(item: &Item, is_finished: bool, creation: &mut Creation) {
    const RESUME: &str = "Set spec.suspend to false to run";
    let status = Job::of(item.later.last.as_ref().unwrap_or(&item.object)).status();
    let has_started = status.start_time().is_some() || status.active() + status.succeeded() + status.failed() > 0;

    if is_finished {
        creation.note(format!("it had finished, so it returns suspended. {RESUME} it again"));
    } else if has_started {
        creation.note(format!("it had started, so it returns suspended. {RESUME} what had not succeeded"));
        let indexes = Some(status.completed_indexes()).filter(|indexes| !indexes.is_empty());
        creation.status =
            (status.succeeded() > 0).then(|| json!({"succeeded": status.succeeded(), "completedIndexes": indexes}));
    } else {
        return;
    }
    creation.spec.push(("suspend", true.into()));
}

fn prepare_pod(pod: &Pod, is_finished: bool, creation: &mut Creation) {
    let node = pod.spec().node_name();
    if is_finished {
        creation
            .spec
            .extend([("schedulingGates", json!([{"name": SCHEDULING_GATE}])), ("nodeName", Value::Null)]);
        creation.note(format!(
            "it had finished, so it waits. Remove its scheduling gate {SCHEDULING_GATE} to run it again"
        ));
    } else if pod.status().phase() == "Running" && pod.spec().restart_policy() != "Always" {
        creation.note("it was running, and starts its work from the beginning");
    }

    if !node.is_empty() && (is_finished || !is_pinned(pod)) {
        creation.note(format!("it loses its spec.nodeName {node}, and is scheduled again"));
    }
}

/// Returns whether the author of a pod has chosen its node. The scheduler's binding leaves no managed field.
pub(crate) fn is_pinned(pod: &Pod) -> bool {
    object_meta(pod)
        .managed_fields()
        .iter()
        .any(|entry| entry.fields_v1()["f:spec"].get("f:nodeName").is_some())
}

/// Jobs and CronJobs have this field in the same place.
fn is_suspended(object: &Value) -> bool {
    Job::of(object).spec().suspend() == Some(true)
}

/// Keeps a Job or CronJob suspended if a `later` version is.
pub(super) fn stay_suspended(object: &mut Value, later: &Value) -> Option<String> {
    (is_suspended(later) && !is_suspended(object)).then(|| {
        Job::of_mut(object).spec_mut().or_insert().suspend_mut().set(true);
        "it has been suspended since, and stays so".to_owned()
    })
}
