//! Hooks and table printer for ResourcePoolStatusRequest, which a controller answers once. Tags state most of its
//! rules.

use kuorum_schema::api::Items;
use kuorum_schema::api::meta_v1::Condition;
use kuorum_schema::changes::Change;
use kuorum_schema::value::Name;
use kuorum_schema::value::name::{
    ALLOCATED_DEVICES, AVAILABLE_DEVICES, CONDITIONS, DRIVER, POOL_COUNT, POOLS, SPEC, STATUS, TOTAL_DEVICES,
    UNAVAILABLE_DEVICES, VALIDATION_ERROR,
};
use kuorum_schema::{Value, catalog};

use super::POOL_STATUS_REQUEST;
use crate::descriptor::StorageKind;
use crate::equality::equal_member;
use crate::field::{Errors, FieldError};
use crate::hooks::{Context, Hooks};
use crate::path::Path;
use crate::table::{self, NAME, TablePrinter};
use crate::{conditions, internal, metadata};

const WAITING: &str = "WaitingForPools";

pub const HOOKS: Hooks = Hooks {
    prepare_update: Some(|new, old, context| metadata::reset_status_metadata(new, old, context.subresource)),
    validate_update: Some(|new, old, context| match context.subresource {
        "status" => validate_status(new, old, context),
        _ => Errors::new(),
    }),
    table: Some(TABLE),
    ..Hooks::NONE
};

const TABLE: TablePrinter = TablePrinter::new(
    &[
        NAME,
        table::column("Driver", "string", "The driver to query pools for."),
        table::column("Total", "string", "Total number of devices across all pools."),
        table::column("Available", "string", "Number of available devices across all pools."),
        table::column("Allocated", "string", "Number of allocated devices across all pools."),
        table::column("Unavailable", "string", "Number of unavailable devices across all pools."),
        table::column("Errors", "string", "Number of pools with validation errors."),
        table::column("Pools", "integer", "Total number of matching pools."),
        table::column("Status", "string", "Processing status."),
        table::column("Completed", "string", "Time since the observation completed."),
    ],
    cells,
);

/// Upstream: `validateResourcePoolStatusRequestStatusUpdate`.
fn validate_status(new: &Value, old: &Value, context: &Context) -> Errors {
    let mut errors = Errors::new();
    let may_wait = context.features.has(Change::WAITING_FOR_POOLS);
    let was_waiting = may_wait && is_waiting(&old[STATUS]) && validate_waiting(&old[STATUS]).is_empty();
    if old[STATUS].is_null() || (was_waiting && !new[STATUS].is_null()) {
        let path = Path::new("status.conditions");
        conditions::validate(Items::of(&new[STATUS][CONDITIONS]), &path, context.features, &mut errors);
        if may_wait && is_waiting(&new[STATUS]) {
            errors.append(&mut validate_waiting(&new[STATUS]));
        }
    } else if !has_same_status(new, old) {
        let rendered = internal::render_in(context.features.release(), "ResourcePoolStatusRequestStatus", &new[STATUS]);
        errors.push(FieldError::invalid_rendered(Path::STATUS, &rendered, "field is immutable"));
    }
    errors
}

fn is_waiting(status: &Value) -> bool {
    let mut conditions = Items::<&Condition>::of(&status[CONDITIONS]).iter();
    conditions.any(|condition| condition.r#type() == WAITING && condition.status() == "True")
}

/// A status that waits has no result yet.
fn validate_waiting(status: &Value) -> Errors {
    let mut errors = Errors::new();
    let detail = |rule: &str| format!("must {rule} while {WAITING} is True");
    if status[POOLS].is_set() {
        errors.push(FieldError::forbidden("status.pools", &detail("be empty")));
    }
    if status[POOL_COUNT].as_i64().is_some_and(|count| count != 0) {
        errors.push(FieldError::invalid("status.poolCount", &status[POOL_COUNT], &detail("be 0")));
    }
    for outcome in ["Complete", "Failed"] {
        if Items::<&Condition>::of(&status[CONDITIONS])
            .iter()
            .any(|condition| condition.r#type() == outcome)
        {
            errors.push(FieldError::invalid("status.conditions", &outcome.into(), &detail("not be set")));
        }
    }
    errors
}

fn has_same_status(new: &Value, old: &Value) -> bool {
    let StorageKind { group, version, kind } = POOL_STATUS_REQUEST.storage_kind();
    catalog()
        .kind(group, version, kind)
        .is_some_and(|schema| equal_member(&schema, new, old, STATUS))
}

fn cells(request: &Value, now: i64) -> Vec<Value> {
    let status = &request[STATUS];
    let is_outcome = |item: &&Condition| matches!(item.r#type(), "Complete" | "Failed") && item.status() == "True";
    let outcome = Items::<&Condition>::of(&status[CONDITIONS]).iter().find(is_outcome);
    let pools = Items::<&Value>::of(&status[POOLS]);
    let count = status[POOL_COUNT].as_i64().unwrap_or_default();
    let (state, completed) = match outcome {
        _ if is_waiting(status) => (WAITING.to_owned(), "<none>".to_owned()),
        Some(done) if done.r#type() == "Complete" => {
            (format_complete(pools.len(), count), table::since(done.last_transition_time(), now))
        }
        other => (other.map_or("Pending", Condition::r#type).to_owned(), "<none>".to_owned()),
    };

    let totals = if status.is_null() || state == "Failed" || state == WAITING {
        ["-"; 5].map(str::to_owned)
    } else {
        totals(pools)
    };

    let mut cells = vec![table::name(request), request[SPEC][DRIVER].as_str().unwrap_or_default().into()];
    cells.extend(totals.map(Value::from));
    cells.extend([count.into(), state.into(), completed.into()]);
    cells
}

fn format_complete(listed: usize, count: i64) -> String {
    if count > listed as i64 {
        format!("Complete ({listed}/{count} pools)")
    } else {
        "Complete".to_owned()
    }
}

fn totals(pools: Items<&Value>) -> [String; 5] {
    // Upstream adds in 32 bits.
    let sum = |field: Name| pools.iter().filter_map(|pool| pool[field].as_i64()).fold(0, i64::wrapping_add) as i32;
    let [total, available, allocated, unavailable] =
        [TOTAL_DEVICES, AVAILABLE_DEVICES, ALLOCATED_DEVICES, UNAVAILABLE_DEVICES].map(|field| sum(field).to_string());
    let invalid = pools.iter().filter(|pool| !pool[VALIDATION_ERROR].is_null()).count();
    [total, available, allocated, unavailable, invalid.to_string()]
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;

    fn request(status: Value) -> Value {
        json!({"metadata": {"name": "a"}, "spec": {"driver": "d.io"}, "status": status})
    }

    #[test]
    fn the_status_is_written_once() {
        let one = json!({"poolCount": 1});
        for (new, old, expected) in [
            (one.clone(), Value::Null, None),
            (json!({"conditions": [{"type": "T"}]}), Value::Null, Some("status.conditions[0].status")),
            (one.clone(), one.clone(), None),
            (json!({"poolCount": 2}), one.clone(), Some("status")),
            (Value::Null, one.clone(), Some("status")),
        ] {
            let errors = validate_status(&request(new.clone()), &request(old), &Context::default());
            assert_eq!(errors.first().map(|error| error.field.as_str()), expected, "{new}");
        }
    }

    #[test]
    fn a_row_adds_up_the_pools() {
        let status = |outcome: &str| {
            let condition = json!({"type": outcome, "status": "True", "lastTransitionTime": "1970-01-01T00:00:01Z"});
            let pools =
                json!([{"totalDevices": 3, "availableDevices": 2, "allocatedDevices": 1}, {"validationError": "e"}]);
            json!({"poolCount": 3, "pools": pools, "conditions": [condition]})
        };
        for (status, expected) in [
            (Value::Null, json!(["a", "d.io", "-", "-", "-", "-", "-", 0, "Pending", "<none>"])),
            (status("Failed"), json!(["a", "d.io", "-", "-", "-", "-", "-", 3, "Failed", "<none>"])),
            (status("Complete"), json!(["a", "d.io", "3", "2", "1", "0", "1", 3, "Complete (2/3 pools)", "5s"])),
        ] {
            assert_eq!(Value::from(cells(&request(status), 6)), expected);
        }
    }
}
