//! Conditions, validation and table printer for StorageVersionMigration.

use kuorum_schema::api::meta_v1::Condition;
use kuorum_schema::api::storagemigration_v1::StorageVersionMigration as Migration;
use kuorum_schema::{Value, names};

use crate::field::{Errors, FieldError};
use crate::hooks::{Context, Hooks};
use crate::metadata::{Pass, reset_for_status};
use crate::path::Path;
use crate::table::{self, Column, NAME, TablePrinter};
use crate::{conditions, internal};

pub const RUNNING: &str = "Running";
pub const SUCCEEDED: &str = "Succeeded";
pub const FAILED: &str = "Failed";

pub(super) const HOOKS: Hooks<Migration> = Hooks {
    prepare_update: Some(prepare_update),
    validate_create: Some(|migration, _| validate(migration)),
    validate_update: Some(validate_update),
    update_passes: &[Pass::MetadataCreate, Pass::ObjectCreate, Pass::MetadataUpdate],
    table: Some(TABLE),
    ..Hooks::NONE
};

const TABLE: TablePrinter<Migration> = TablePrinter::new(
    &[
        Column { format: "", ..NAME },
        table::column("Resource", "string", "GroupResource to migrate"),
        table::column("Status", "string", "Status of the migration"),
    ],
    |object, _| {
        let migration = object;
        let holding = migration
            .status()
            .conditions()
            .iter()
            .filter(|condition| condition.status() == "True");
        let state = holding
            .map(Condition::r#type)
            .rfind(|state| [RUNNING, SUCCEEDED, FAILED].contains(state));
        vec![table::name(object), qualified_resource(migration).into(), state.unwrap_or("Unknown").into()]
    },
);

/// Returns the resource to migrate, such as `secrets` or `deployments.apps`.
pub fn qualified_resource(migration: &Migration) -> String {
    let resource = migration.spec().resource();
    match resource.group() {
        "" => resource.resource().to_owned(),
        group => format!("{}.{group}", resource.resource()),
    }
}

/// Returns the condition of type `state` if it is true.
pub fn condition<'a>(migration: &'a Migration, state: &str) -> Option<&'a Condition> {
    let found = migration
        .status()
        .conditions()
        .iter()
        .find(|condition| condition.r#type() == state);
    found.filter(|condition| condition.status() == "True")
}

pub fn is_finished(migration: &Migration) -> bool {
    condition(migration, SUCCEEDED).or(condition(migration, FAILED)).is_some()
}

fn prepare_update(new: &mut Migration, old: &Migration, context: &Context) {
    if context.subresource == "status" {
        reset_for_status(new, old);
    }
}

/// Upstream: `ValidateStorageVersionMigration`.
fn validate(migration: &Migration) -> Errors {
    let mut errors = Errors::new();
    let group = migration.spec().resource().group();
    let resource = migration.spec().resource().resource();
    if resource.is_empty() {
        errors.push(FieldError::required("spec.resource.resource", "resource is required to be set"));
    }

    for (path, name, messages) in [
        ("spec.resource.resource", resource, names::validate_dns1035_label(resource)),
        ("spec.resource.group", group, names::validate_dns1123_subdomain(group)),
    ] {
        if !name.is_empty() && !messages.is_empty() {
            errors.push(FieldError::invalid(path, &name.into(), &messages.join(",")));
        }
    }
    errors
}

/// Upstream: `ValidateStorageVersionMigrationUpdate`.
fn validate_update(new: &Migration, old: &Migration, context: &Context) -> Errors {
    if context.subresource == "status" {
        return validate_status_update(new, old, context);
    }

    let mut errors = Errors::new();
    let after = new.spec().resource();
    let before = old.spec().resource();
    if (after.group(), after.resource()) != (before.group(), before.resource()) {
        let group = Value::from(after.group());
        let resource = Value::from(after.resource());
        let rendered = format!(r#"{{"Resource":{{"group":{group},"resource":{resource}}}}}"#);
        errors.push(FieldError::invalid_rendered(Path::root(Migration::SPEC), &rendered, "field is immutable"));
    }
    errors
}

/// Upstream: `ValidateStorageVersionMigrationStatusUpdate`.
fn validate_status_update(new: &Migration, old: &Migration, context: &Context) -> Errors {
    let mut errors = Errors::new();
    let version = new.status().resource_version();
    if version.starts_with('0') || !version.bytes().all(|byte| byte.is_ascii_digit()) {
        let detail = format!("resource version is not well formed: {version}");
        errors.push(FieldError::invalid("status.resourceVersion", &version.into(), &detail));
    }

    validate_progress(new, old, context, &mut errors);
    errors
}

/// Validates the conditions, and that a status does not go back.
pub(crate) fn validate_progress(new: &Migration, old: &Migration, context: &Context, errors: &mut Errors) {
    let version = new.status().resource_version();
    let old_version = old.status().resource_version();
    let list = new.status().conditions();
    let path = Path::new("status.conditions");
    conditions::validate(list, &path, context.features, errors);
    if !old_version.is_empty() && version != old_version {
        errors.push(FieldError::invalid("status.resourceVersion", &version.into(), "field is immutable"));
    }

    let holds = |migration: &Migration, state: &str| condition(migration, state).is_some();
    let is_revoked = |state: &str| holds(old, state) && !holds(new, state);
    for (is_violated, detail) in [
        (
            holds(new, SUCCEEDED) && holds(new, FAILED),
            "Both success and failed conditions cannot be true at the same time",
        ),
        (is_revoked(SUCCEEDED), "Success condition cannot be set to false once it is true"),
        (is_revoked(FAILED), "Failed condition cannot be set to false once it is true"),
    ] {
        if is_violated {
            errors.push(FieldError::invalid_rendered(path, &internal::render_list("Condition", list.raw()), detail));
        }
    }
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;

    fn migration(group: &str, resource: &str) -> Value {
        json!({"metadata": {"name": "m"}, "spec": {"resource": {"group": group, "resource": resource}}})
    }

    fn with_status(version: &str, states: &[&str]) -> Value {
        let time = "2026-01-01T00:00:00Z";
        let holding =
            |state: &&str| json!({"type": *state, "status": "True", "reason": "R", "lastTransitionTime": time});
        let mut object = migration("apps", "deployments");
        object["status"] =
            json!({"resourceVersion": version, "conditions": states.iter().map(holding).collect::<Value>()});
        object
    }

    #[track_caller]
    fn assert_errors(errors: &[FieldError], expected: &[&str]) {
        let messages: Vec<String> = errors.iter().map(FieldError::full_message).collect();
        assert_eq!(messages.len(), expected.len(), "{messages:?}");
        assert!(messages.iter().zip(expected).all(|(message, part)| message.contains(part)), "{messages:?}");
    }

    #[test]
    fn the_resource_is_valid_and_immutable() {
        for (group, resource, expected) in [
            ("", "secrets", &[][..]),
            ("apps", "", &["spec.resource.resource: Required value"]),
            ("Apps", "pods/log", &["spec.resource.resource: Invalid value", "spec.resource.group: Invalid value"]),
        ] {
            assert_errors(&validate(Migration::of(&migration(group, resource))), expected);
        }

        let errors = validate_update(
            Migration::of(&migration("", "pods")),
            Migration::of(&migration("", "secrets")),
            &Context::default(),
        );
        assert_errors(
            &errors,
            &[r#"spec: Invalid value: {"Resource":{"group":"","resource":"pods"}}: field is immutable"#],
        );
    }

    #[test]
    fn the_checkpoint_and_the_outcome_are_final() {
        for (old, new, expected) in [
            (with_status("", &[]), with_status("12", &[RUNNING]), &[][..]),
            (with_status("", &[]), with_status("012", &[]), &["not well formed: 012"]),
            (with_status("", &[]), with_status("-1", &[]), &["not well formed: -1"]),
            (with_status("12", &[]), with_status("13", &[]), &["field is immutable"]),
            (with_status("", &[]), with_status("", &[SUCCEEDED, FAILED]), &["Both success and failed"]),
            (with_status("", &[SUCCEEDED]), with_status("", &[FAILED]), &["Success condition cannot"]),
            (with_status("", &[FAILED]), with_status("", &[]), &["Failed condition cannot"]),
        ] {
            assert_errors(
                &validate_status_update(Migration::of(&new), Migration::of(&old), &Context::default()),
                expected,
            );
        }
    }

    #[test]
    fn the_table_shows_the_last_state() {
        for (states, expected) in [(&[][..], "Unknown"), (&[RUNNING, FAILED, "Other"], FAILED)] {
            let cells: Value = (TABLE.cells)(Migration::of(&with_status("", states)), 0).into();
            assert_eq!(cells, json!(["m", "deployments.apps", expected]));
        }
    }
}
