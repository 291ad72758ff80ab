//! Validation of an Eviction's status. The controller and all responders write it, so only the steps that the
//! controller's protocol allows are accepted.

use kuorum_schema::Value;
use kuorum_schema::api::Items;
use kuorum_schema::api::meta_v1::Condition;
use kuorum_schema::value::name::{CONDITIONS, STATUS};

use super::{reports, responders};
use crate::field::{Errors, FieldError, struct_as_json};
use crate::hooks::Context;
use crate::path::Path;
use crate::{conditions, table};

/// The conditions that end an eviction. Tables show the first one that is true.
const OUTCOMES: [&str; 2] = ["TargetEvicted", "Failed"];

/// Upstream: `ValidateEvictionStatus`.
pub fn validate_update(new: &Value, old: &Value, context: &Context) -> Errors {
    let mut errors = Errors::new();
    if context.subresource != "status" {
        return errors;
    }

    let status = &new[STATUS];
    let old = &old[STATUS];
    let path = Path::new("status.conditions");
    conditions::validate(conditions_of(status), &path, context.features, &mut errors);

    let mut is_over = outcome(status).is_some();
    for reverted in conditions_of(old).iter().filter(|before| is_reverted(before, status)) {
        let detail = format!("{} condition status cannot be reverted", reverted.r#type());
        errors.push(FieldError::invalid_rendered(path, &render_conditions(status), &detail));
        is_over = true;
    }

    let now = table::unix_seconds(context.now).unwrap_or_default();
    responders::validate(status, old, is_over, now, &mut errors);
    reports::validate(status, old, now, &mut errors);
    errors
}

/// Returns the condition that has ended an eviction or a request.
pub fn outcome(status: &Value) -> Option<&Condition> {
    OUTCOMES
        .iter()
        .filter_map(|kind| find(status, kind))
        .find(|condition| condition.status() == "True")
}

fn conditions_of(status: &Value) -> Items<'_, &Condition> {
    Items::of(&status[CONDITIONS])
}

fn find<'a>(status: &'a Value, kind: &str) -> Option<&'a Condition> {
    conditions_of(status).iter().find(|condition| condition.r#type() == kind)
}

/// Upstream lets an outcome become `Unknown`.
fn is_reverted(before: &Condition, status: &Value) -> bool {
    OUTCOMES.contains(&before.r#type())
        && before.status() == "True"
        && find(status, before.r#type())
            .is_none_or(|after| after.status() == "False" || after.reason() != before.reason())
}

fn render_conditions(status: &Value) -> String {
    if status.as_sent(CONDITIONS).is_null() {
        return "null".to_owned();
    }
    format!("[{}]", conditions_of(status).iter().map(struct_as_json).collect::<Vec<_>>().join(","))
}
