//! The resource descriptor for storagemigration.k8s.io/v1alpha1, with its rules and its conversion to and from v1. It
//! names the version of the resource to migrate, and has conditions of its own type.

use kuorum_schema::Value;
use kuorum_schema::api::storagemigration_v1::StorageVersionMigration as Migration;
use kuorum_schema::features::Release;
use kuorum_schema::value::Name;
use kuorum_schema::value::name::{
    CONDITIONS, CONTINUE_TOKEN, GROUP, LAST_TRANSITION_TIME, LAST_UPDATE_TIME, RESOURCE, SPEC, STATUS, VERSION,
};

use super::storagemigration_v1::STORAGE_VERSION_MIGRATION as V1;
use super::storagemigration_v1::migration::validate_progress;
use crate::descriptor::{ResourceDescriptor, deprecated_version};
use crate::field::{Errors, FieldError};
use crate::hooks::{Context, Hooks};
use crate::path::Path;
use crate::stash::{self, FieldPath};
use crate::table::{self, Column, NAME, TablePrinter};
use crate::validators::{parse_int, validate_immutable};

const STASHED: &[FieldPath] = &[&[SPEC, RESOURCE, VERSION], &[SPEC, CONTINUE_TOKEN]];

const HOOKS: Hooks = Hooks {
    from_storage: Some(from_v1),
    to_storage: Some(to_v1),
    hidden_annotation: Some(stash::ANNOTATION),
    validate_create: Some(|migration, _| validate(migration)),
    validate_update: Some(validate_update),
    table: Some(TABLE),
    ..V1.hooks
};

const MIGRATION: ResourceDescriptor = ResourceDescriptor {
    hash_version: Some("v1alpha1"),
    hooks: HOOKS,
    ..V1.in_version("v1alpha1")
};

pub const KINDS: &[ResourceDescriptor] = &[ResourceDescriptor {
    until: Some(Release::new(34)),
    ..deprecated_version!(MIGRATION, "storagemigration.k8s.io/v1alpha1 StorageVersionMigration", 33, 36)
}];

const TABLE: TablePrinter = TablePrinter::new(
    &[Column { format: "", ..NAME }, table::column("Resource", "string", "Fully qualified resource to migrate")],
    |stored, _| {
        let mut migration = stored.clone();
        from_v1(&mut migration);
        let parts = [RESOURCE, VERSION, GROUP].map(|field| part(&migration, field));
        vec![table::name(stored), parts.join(".").into()]
    },
);

fn part(migration: &Value, field: Name) -> &str {
    migration[SPEC][RESOURCE][field].as_str().unwrap_or_default()
}

fn to_v1(migration: &mut Value) {
    stash::hide(migration, STASHED);
    rename_times(migration, LAST_UPDATE_TIME, LAST_TRANSITION_TIME);
}

fn from_v1(migration: &mut Value) {
    stash::restore(migration, STASHED);
    rename_times(migration, LAST_TRANSITION_TIME, LAST_UPDATE_TIME);
}

fn rename_times(migration: &mut Value, from: Name, to: Name) {
    stash::items(migration, &[STATUS, CONDITIONS]).for_each(|condition| stash::rename(condition, &[from], &[to]));
}

fn validate(migration: &Value) -> Errors {
    let missing = [RESOURCE, VERSION]
        .into_iter()
        .filter(|field| part(migration, *field).is_empty());
    let path = Path::new("spec.resource");
    missing
        .map(|field| FieldError::required(path.child(field), &format!("{} is required", field.as_str())))
        .collect()
}

fn validate_update(new: &Value, old: &Value, context: &Context) -> Errors {
    let mut errors = Errors::new();
    if context.subresource != "status" {
        for field in [GROUP, VERSION, RESOURCE] {
            validate_immutable(&part(new, field).into(), &part(old, field).into(), Path::root(field), &mut errors);
        }
        return errors;
    }

    let version = Migration::of(new).status().resource_version();
    let invalid = |value: Value, detail: &str| FieldError::invalid("status.resourceVersion", &value, detail);
    match parse_int(version) {
        Ok(number) if number < 0 => errors.push(invalid(number.into(), "must be greater than or equal to 0")),
        Err(cause) if !version.is_empty() => {
            errors.push(invalid(version.into(), &format!("failed to parse resource version {version:?}: {cause}")));
        }
        _ => {}
    }

    let mut converted = new.clone();
    to_v1(&mut converted);
    validate_progress(Migration::of(&converted), Migration::of(old), context, &mut errors);
    errors
}
