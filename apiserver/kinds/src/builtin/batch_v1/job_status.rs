//! Validation of a Job's status and its transitions, which clients rely on regardless of the controller that manages
//! the Job.
//!
//! Most rules apply only to changed fields, so that a status that no longer fits a changed spec can be corrected.

use std::collections::HashSet;

use kuorum_schema::Value;

use super::indexes;
use crate::field::{Errors, FieldError};
use crate::path::Path;
use crate::validators::non_negative;
use crate::value::{equal, flag, get, int, items, text};

const PATH: Path = Path::new("status");

/// Upstream: `ValidateJobStatusUpdate`.
pub fn validate(new: &Value, old: &Value) -> Errors {
    let mut errors = Errors::new();
    let status = get(new, "status");
    for counter in ["active", "succeeded", "failed", "ready", "terminating"] {
        non_negative(status, counter, &PATH, &mut errors);
    }
    validate_uncounted_pods(status, &mut errors);
    let change = StatusUpdate { new, old };
    change.validate_completion(&mut errors);
    change.validate_indexes(&mut errors);
    change.validate_pod_counts(&mut errors);
    change.validate_success_criteria(&mut errors);
    change.validate_transition(&mut errors);
    errors
}

/// Returns whether the Job has `condition` with status `True`.
pub fn is_condition_true(job: &Value, condition: &str) -> bool {
    has_condition(job, condition, "True")
}

fn has_condition(job: &Value, condition: &str, status: &str) -> bool {
    items(job, "status.conditions").iter().any(|c| text(c, "type") == condition && text(c, "status") == status)
}

fn is_finished(job: &Value) -> bool {
    is_condition_true(job, "Complete") || is_condition_true(job, "Failed")
}

/// Requires the UIDs in `uncountedTerminatedPods` to be non-empty and unique.
fn validate_uncounted_pods(status: &Value, errors: &mut Errors) {
    let mut seen: HashSet<&Value> = HashSet::new();
    for list in ["succeeded", "failed"] {
        let path = PATH.child("uncountedTerminatedPods");
        let path = path.child(list);
        for (i, uid) in items(get(status, "uncountedTerminatedPods"), list).iter().enumerate() {
            if uid.as_str().is_none_or(str::is_empty) {
                errors.push(FieldError::invalid(path.index(i), &"".into(), "must not be empty"));
            } else if !seen.insert(uid) {
                errors.push(FieldError::duplicate(path.index(i), uid));
            }
        }
    }
}

struct StatusUpdate<'a> {
    new: &'a Value,
    old: &'a Value,
}

impl StatusUpdate<'_> {
    fn status(&self, key: &str) -> &Value {
        get(get(self.new, "status"), key)
    }

    fn changed(&self, key: &str) -> bool {
        !equal(self.status(key), get(get(self.old, "status"), key))
    }

    fn condition_changed(&self, condition: &str) -> bool {
        is_condition_true(self.new, condition) != is_condition_true(self.old, condition)
    }

    /// Validates the terminal conditions and `completionTime`.
    fn validate_completion(&self, errors: &mut Errors) {
        let is = |condition: &str| is_condition_true(self.new, condition);
        let complete = is("Complete");
        let conditions = |detail: &str| FieldError::invalid_without_value("status.conditions", detail);
        if complete && is("Failed") && (self.condition_changed("Complete") || self.condition_changed("Failed")) {
            errors.push(conditions("cannot set Complete=True and Failed=true conditions"));
        }
        if complete
            && is("FailureTarget")
            && (self.condition_changed("Complete") || self.condition_changed("FailureTarget"))
        {
            errors.push(conditions("cannot set Complete=True and FailureTarget=true conditions"));
        }
        let (start, end) = (self.status("startTime"), self.status("completionTime"));
        if self.condition_changed("Complete") || self.changed("completionTime") {
            if !end.is_null() && !complete {
                let detail = "cannot set completionTime when there is no Complete=True condition";
                errors.push(FieldError::invalid("status.completionTime", end, detail));
            }
            if end.is_null() && complete {
                let detail = "completionTime is required for Complete jobs";
                errors.push(FieldError::required("status.completionTime", detail));
            }
        }
        // Stored timestamps are normalized, so string order equals chronological order.
        if let (Some(started), Some(ended)) = (start.as_str(), end.as_str())
            && ended < started
            && (self.changed("startTime") || self.changed("completionTime"))
        {
            let detail = "must be equal to or after `startTime`";
            errors.push(FieldError::invalid("status.completionTime", end, detail));
        }
        if is("Failed") && !is("FailureTarget") && (self.condition_changed("Failed") || self.changed("failedIndexes")) {
            errors.push(conditions("cannot set Failed=True condition without the FailureTarget=true condition"));
        }
        if complete
            && !is("SuccessCriteriaMet")
            && (self.condition_changed("Complete") || self.condition_changed("SuccessCriteriaMet"))
        {
            errors.push(conditions("cannot set Complete=True condition without the SuccessCriteriaMet=true condition"));
        }
        self.validate_finished(errors);
    }

    /// Requires a finished Job to have a start time and no active or uncounted pods.
    fn validate_finished(&self, errors: &mut Errors) {
        if !is_finished(self.new) {
            return;
        }
        let finished_now = !is_finished(self.old);
        let active = self.status("active");
        if active.as_i64().unwrap_or(0) > 0 && (finished_now || self.changed("active")) {
            errors.push(FieldError::invalid("status.active", active, "active>0 is invalid for finished job"));
        }
        let may_skip_start = flag(self.new, "spec.suspend") && int(self.new, "spec.completions") == Some(0);
        if self.status("startTime").is_null() && (finished_now || self.changed("startTime")) && !may_skip_start {
            errors.push(FieldError::required("status.startTime", "startTime is required for finished job"));
        }
        let uncounted = self.status("uncountedTerminatedPods");
        let any = !items(uncounted, "succeeded").is_empty() || !items(uncounted, "failed").is_empty();
        if any && (finished_now || self.changed("uncountedTerminatedPods")) {
            let rendered = crate::internal::render("UncountedTerminatedPods", uncounted);
            let detail = "must be empty for finished job";
            errors.push(FieldError::invalid_rendered("status.uncountedTerminatedPods", &rendered, detail));
        }
    }

    fn validate_indexes(&self, errors: &mut Errors) {
        let completions = int(self.new, "spec.completions");
        let per_index = !get(self.new, "spec.backoffLimitPerIndex").is_null();
        let (completed, failed) = (self.status("completedIndexes"), self.status("failedIndexes"));
        let mut parse = |key: &str, value: &Value| {
            if let (Some(text), Some(completions)) = (value.as_str(), completions)
                && self.changed(key)
                && let Err(cause) = indexes::count(text, completions)
            {
                let detail = format!("error parsing {key}: {cause}");
                errors.push(FieldError::invalid(PATH.child(key), value, &detail));
            }
        };
        parse("completedIndexes", completed);
        if per_index {
            parse("failedIndexes", failed);
        }
        let completed_text = completed.as_str().unwrap_or("");
        if !completed_text.is_empty()
            && text(self.new, "spec.completionMode") != "Indexed"
            && self.changed("completedIndexes")
        {
            let detail = "cannot set non-empty completedIndexes when non-indexed completion mode";
            errors.push(FieldError::invalid("status.completedIndexes", completed, detail));
        }
        let Some(failed_text) = failed.as_str() else { return };
        if !per_index && self.changed("failedIndexes") {
            let detail = "cannot set non-null failedIndexes when backoffLimitPerIndex is null";
            errors.push(FieldError::invalid("status.failedIndexes", failed, detail));
        }
        if let Some(completions) = completions
            && (self.changed("failedIndexes") || self.changed("completedIndexes"))
            && let Some(index) = indexes::find_overlap(completed_text, failed_text, completions)
        {
            let detail = format!("failedIndexes and completedIndexes overlap at index: {index}");
            errors.push(FieldError::invalid("status.failedIndexes", failed, &detail));
        }
    }

    fn validate_pod_counts(&self, errors: &mut Errors) {
        let terminating = self.status("terminating");
        if terminating.as_i64().unwrap_or(0) > 0
            && is_finished(self.new)
            && (!is_finished(self.old) || self.changed("terminating"))
        {
            let detail = "terminating>0 is invalid for finished job";
            errors.push(FieldError::invalid("status.terminating", terminating, detail));
        }
        let ready = self.status("ready");
        if ready.as_i64() > self.status("active").as_i64().or(Some(0))
            && (self.changed("ready") || self.changed("active"))
        {
            errors.push(FieldError::invalid("status.ready", ready, "cannot set more ready pods than active"));
        }
    }

    fn validate_success_criteria(&self, errors: &mut Errors) {
        let is = |condition: &str| is_condition_true(self.new, condition);
        let success = is("SuccessCriteriaMet");
        let policy = get(self.new, "spec.successPolicy").is_object();
        for (wrong, detail) in [
            (success && is("Failed"), "cannot set SuccessCriteriaMet=True and Failed=true conditions"),
            (success && is("FailureTarget"), "cannot set SuccessCriteriaMet=True and FailureTarget=true conditions"),
            (
                policy && !success && is("Complete"),
                "cannot set Complete=True for Job with SuccessPolicy unless SuccessCriteriaMet=True",
            ),
        ] {
            if wrong {
                errors.push(FieldError::invalid_without_value("status.conditions", detail));
            }
        }
    }

    /// Rejects changes that undo a terminal condition, a counter or a timestamp.
    fn validate_transition(&self, errors: &mut Errors) {
        let (new, old) = (self.new, self.old);
        for condition in ["Failed", "Complete", "FailureTarget"] {
            if is_condition_true(old, condition) && !is_condition_true(new, condition) {
                let detail = format!("cannot disable the terminal {condition}=True condition");
                errors.push(FieldError::invalid_without_value("status.conditions", &detail));
            }
        }
        // An elastic indexed Job (completions equal to parallelism) can be scaled down.
        let scalable = text(new, "spec.completionMode") == "Indexed"
            && get(new, "spec.completions") == get(new, "spec.parallelism");
        for (counter, may_decrease) in [("failed", false), ("succeeded", scalable)] {
            let count = |job: &Value| int(get(job, "status"), counter).unwrap_or(0);
            if count(new) < count(old) && !may_decrease {
                let detail = format!("cannot decrease the {counter} counter");
                errors.push(FieldError::invalid(PATH.child(counter), &count(new).into(), &detail));
            }
        }
        let end = self.status("completionTime");
        if !end.is_null() && !get(old, "status.completionTime").is_null() && self.changed("completionTime") {
            errors.push(FieldError::invalid("status.completionTime", end, "field is immutable"));
        }
        let resumes = is_condition_true(old, "Suspended") && has_condition(new, "Suspended", "False");
        if !get(old, "status.startTime").is_null()
            && self.changed("startTime")
            && !flag(new, "spec.suspend")
            && !resumes
        {
            let detail = "field is immutable for unsuspended job once set";
            errors.push(FieldError::invalid("status.startTime", self.status("startTime"), detail));
        }
        let met = |job: &Value| is_condition_true(job, "SuccessCriteriaMet");
        if met(old) && !met(new) {
            let detail = "cannot disable the SuccessCriteriaMet=True condition";
            errors.push(FieldError::invalid_without_value("status.conditions", detail));
        }
        if is_condition_true(old, "Complete") && !met(old) && met(new) {
            let detail = "cannot set SuccessCriteriaMet=True for Job already has Complete=true conditions";
            errors.push(FieldError::invalid_without_value("status.conditions", detail));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kuorum_schema::json;

    fn job(status: Value) -> Value {
        json!({"spec": {"completions": 5, "completionMode": "Indexed", "parallelism": 1}, "status": status})
    }

    fn conditions(kinds: &[&str]) -> Value {
        kinds.iter().map(|kind| json!({"type": kind, "status": "True"})).collect()
    }

    #[test]
    fn invalid_statuses_are_rejected() {
        let (start, end) = ("2024-01-01T00:00:00Z", "2024-01-01T01:00:00Z");
        let complete = conditions(&["SuccessCriteriaMet", "Complete"]);
        for (before, after, msg) in [
            (json!({}), json!({"startTime": start, "completionTime": end, "conditions": complete}), ""),
            (json!({}), json!({"startTime": start, "conditions": complete}), "completionTime is required"),
            (json!({}), json!({"startTime": start, "completionTime": end}), "no Complete=True condition"),
            (
                json!({}),
                json!({"startTime": start, "conditions": conditions(&["Failed"])}),
                "without the FailureTarget",
            ),
            (json!({}), json!({"active": 1, "ready": 2}), "cannot set more ready pods than active"),
            (json!({}), json!({"completedIndexes": "0-9"}), "too large index"),
            (json!({}), json!({"uncountedTerminatedPods": {"failed": ["u", "u"]}}), "Duplicate value: \"u\""),
            (json!({"failed": 2}), json!({"failed": 1}), "cannot decrease the failed counter"),
            (json!({"startTime": start}), json!({"startTime": end}), "immutable for unsuspended job"),
            (json!({"completedIndexes": "0-9"}), json!({"completedIndexes": "0-9"}), ""),
        ] {
            let actual: Vec<String> =
                validate(&job(after.clone()), &job(before)).iter().map(FieldError::full_message).collect();
            assert_eq!(actual.len(), usize::from(!msg.is_empty()), "{after}: {actual:?}");
            assert!(actual.iter().all(|text| text.contains(msg)), "{after}: {actual:?}");
        }
    }
}
