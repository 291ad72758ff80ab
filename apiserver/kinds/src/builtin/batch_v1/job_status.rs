//! Validation of a Job's status and its transitions, which clients rely on regardless of the controller that manages
//! the Job.
//!
//! Most rules apply only to changed fields, so that a status that no longer fits a changed spec can be corrected.

use std::collections::HashSet;

use kuorum_schema::api::batch_v1::{Job, JobStatus};
use kuorum_schema::value::Name;

use super::indexes;
use crate::equality::equal_field;
use crate::field::{Errors, FieldError};
use crate::path::Path;
use crate::validators::non_negative;

/// Upstream: `ValidateJobStatusUpdate`.
pub fn validate(new: &Job, old: &Job) -> Errors {
    let mut errors = Errors::new();
    let status = new.status();
    for counter in
        [JobStatus::ACTIVE, JobStatus::SUCCEEDED, JobStatus::FAILED, JobStatus::READY, JobStatus::TERMINATING]
    {
        non_negative(status, counter, &Path::STATUS, &mut errors);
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
pub fn is_condition_true(job: &Job, condition: &str) -> bool {
    has_condition(job, condition, "True")
}

fn has_condition(job: &Job, condition: &str, status: &str) -> bool {
    job.status()
        .conditions()
        .iter()
        .any(|c| c.r#type() == condition && c.status() == status)
}

fn is_finished(job: &Job) -> bool {
    is_condition_true(job, "Complete") || is_condition_true(job, "Failed")
}

/// Requires the UIDs in `uncountedTerminatedPods` to be non-empty and unique.
fn validate_uncounted_pods(status: &JobStatus, errors: &mut Errors) {
    let mut seen: HashSet<&str> = HashSet::new();
    let uncounted = status.uncounted_terminated_pods();
    for (list, uids) in [("succeeded", uncounted.succeeded()), ("failed", uncounted.failed())] {
        let path = Path::STATUS.child(JobStatus::UNCOUNTED_TERMINATED_PODS);
        let path = path.child(list);
        for (i, uid) in uids.iter().enumerate() {
            if uid.is_empty() {
                errors.push(FieldError::invalid(path.index(i), &"".into(), "must not be empty"));
            } else if !seen.insert(uid) {
                errors.push(FieldError::duplicate(path.index(i), &uid.into()));
            }
        }
    }
}

struct StatusUpdate<'a> {
    new: &'a Job,
    old: &'a Job,
}

impl StatusUpdate<'_> {
    fn changed(&self, key: Name) -> bool {
        !equal_field(self.new.status(), self.old.status(), key)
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

        let start = self.new.status().start_time();
        let end = self.new.status().completion_time();
        if self.condition_changed("Complete") || self.changed(JobStatus::COMPLETION_TIME) {
            if end.is_some() && !complete {
                let detail = "cannot set completionTime when there is no Complete=True condition";
                errors.push(FieldError::invalid("status.completionTime", &end.into(), detail));
            }
            if end.is_none() && complete {
                let detail = "completionTime is required for Complete jobs";
                errors.push(FieldError::required("status.completionTime", detail));
            }
        }

        // Stored timestamps are normalized, so string order equals chronological order.
        if let (Some(started), Some(ended)) = (start, end)
            && ended < started
            && (self.changed(JobStatus::START_TIME) || self.changed(JobStatus::COMPLETION_TIME))
        {
            let detail = "must be equal to or after `startTime`";
            errors.push(FieldError::invalid("status.completionTime", &end.into(), detail));
        }

        if is("Failed")
            && !is("FailureTarget")
            && (self.condition_changed("Failed") || self.changed(JobStatus::FAILED_INDEXES))
        {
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
        let active = self.new.status().active();
        if active > 0 && (finished_now || self.changed(JobStatus::ACTIVE)) {
            errors.push(FieldError::invalid("status.active", &active.into(), "active>0 is invalid for finished job"));
        }

        let may_skip_start = self.new.spec().suspend() == Some(true) && self.new.spec().completions() == Some(0);
        if self.new.status().start_time().is_none()
            && (finished_now || self.changed(JobStatus::START_TIME))
            && !may_skip_start
        {
            errors.push(FieldError::required("status.startTime", "startTime is required for finished job"));
        }

        let uncounted = self.new.status().uncounted_terminated_pods();
        let any = !uncounted.succeeded().is_empty() || !uncounted.failed().is_empty();
        if any && (finished_now || self.changed(JobStatus::UNCOUNTED_TERMINATED_PODS)) {
            let rendered = crate::internal::render("UncountedTerminatedPods", uncounted);
            let detail = "must be empty for finished job";
            errors.push(FieldError::invalid_rendered("status.uncountedTerminatedPods", &rendered, detail));
        }
    }

    fn validate_indexes(&self, errors: &mut Errors) {
        let completions = self.new.spec().completions();
        let per_index = self.new.spec().backoff_limit_per_index().is_some();
        let completed = self.new.status().completed_indexes();
        let failed = self.new.status().failed_indexes();
        let mut parse = |key: Name, text: &str| {
            if let Some(completions) = completions
                && self.changed(key)
                && let Err(cause) = indexes::count(text, completions)
            {
                let detail = format!("error parsing {key}: {cause}");
                let invalid = if key == JobStatus::FAILED_INDEXES {
                    FieldError::invalid_named
                } else {
                    FieldError::invalid
                };
                errors.push(invalid(Path::STATUS.child(key), &text.into(), &detail));
            }
        };
        parse(JobStatus::COMPLETED_INDEXES, completed);

        if per_index && let Some(failed) = failed {
            parse(JobStatus::FAILED_INDEXES, failed);
        }

        if !completed.is_empty()
            && self.new.spec().completion_mode() != Some("Indexed")
            && self.changed(JobStatus::COMPLETED_INDEXES)
        {
            let detail = "cannot set non-empty completedIndexes when non-indexed completion mode";
            errors.push(FieldError::invalid("status.completedIndexes", &completed.into(), detail));
        }

        let Some(failed) = failed else { return };
        if !per_index && self.changed(JobStatus::FAILED_INDEXES) {
            let detail = "cannot set non-null failedIndexes when backoffLimitPerIndex is null";
            errors.push(FieldError::invalid("status.failedIndexes", &failed.into(), detail));
        }

        if let Some(completions) = completions
            && (self.changed(JobStatus::FAILED_INDEXES) || self.changed(JobStatus::COMPLETED_INDEXES))
            && let Some(index) = indexes::find_overlap(completed, failed, completions)
        {
            let detail = format!("failedIndexes and completedIndexes overlap at index: {index}");
            errors.push(FieldError::invalid("status.failedIndexes", &failed.into(), &detail));
        }
    }

    fn validate_pod_counts(&self, errors: &mut Errors) {
        let terminating = self.new.status().terminating();
        if terminating > Some(0)
            && is_finished(self.new)
            && (!is_finished(self.old) || self.changed(JobStatus::TERMINATING))
        {
            let detail = "terminating>0 is invalid for finished job";
            errors.push(FieldError::invalid("status.terminating", &terminating.into(), detail));
        }

        let ready = self.new.status().ready();
        if ready > Some(self.new.status().active())
            && (self.changed(JobStatus::READY) || self.changed(JobStatus::ACTIVE))
        {
            errors.push(FieldError::invalid("status.ready", &ready.into(), "cannot set more ready pods than active"));
        }
    }

    fn validate_success_criteria(&self, errors: &mut Errors) {
        let is = |condition: &str| is_condition_true(self.new, condition);
        let success = is("SuccessCriteriaMet");
        let policy = self.new.spec().success_policy().is_object();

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
        let new = self.new;
        let old = self.old;
        for condition in ["Failed", "Complete", "FailureTarget"] {
            if is_condition_true(old, condition) && !is_condition_true(new, condition) {
                let detail = format!("cannot disable the terminal {condition}=True condition");
                errors.push(FieldError::invalid_without_value("status.conditions", &detail));
            }
        }

        // An elastic indexed Job (completions equal to parallelism) can be scaled down.
        let scalable =
            new.spec().completion_mode() == Some("Indexed") && new.spec().completions() == new.spec().parallelism();
        for (counter, after, before, may_decrease) in [
            ("failed", new.status().failed(), old.status().failed(), false),
            ("succeeded", new.status().succeeded(), old.status().succeeded(), scalable),
        ] {
            if after < before && !may_decrease {
                let detail = format!("cannot decrease the {counter} counter");
                errors.push(FieldError::invalid(Path::STATUS.child(counter), &after.into(), &detail));
            }
        }

        let end = self.new.status().completion_time();
        if end.is_some() && old.status().completion_time().is_some() && self.changed(JobStatus::COMPLETION_TIME) {
            errors.push(FieldError::invalid("status.completionTime", &end.into(), "field is immutable"));
        }

        let resumes = is_condition_true(old, "Suspended") && has_condition(new, "Suspended", "False");
        if old.status().start_time().is_some()
            && self.changed(JobStatus::START_TIME)
            && new.spec().suspend() != Some(true)
            && !resumes
        {
            let detail = "field is immutable for unsuspended job once set";
            errors.push(FieldError::invalid("status.startTime", &new.status().start_time().into(), detail));
        }

        let met = |job: &Job| is_condition_true(job, "SuccessCriteriaMet");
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
    use kuorum_schema::{Value, json};

    fn job(status: Value) -> Value {
        json!({"spec": {"completions": 5, "completionMode": "Indexed", "parallelism": 1}, "status": status})
    }

    fn conditions(kinds: &[&str]) -> Value {
        kinds.iter().map(|kind| json!({"type": kind, "status": "True"})).collect()
    }

    #[test]
    fn invalid_statuses_are_rejected() {
        let start = "2024-01-01T00:00:00Z";
        let end = "2024-01-01T01:00:00Z";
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
            let actual: Vec<String> = validate(Job::of(&job(after.clone())), Job::of(&job(before)))
                .iter()
                .map(FieldError::full_message)
                .collect();
            assert_eq!(actual.len(), usize::from(!msg.is_empty()), "{after}: {actual:?}");
            assert!(actual.iter().all(|text| text.contains(msg)), "{after}: {actual:?}");
        }
    }
}
