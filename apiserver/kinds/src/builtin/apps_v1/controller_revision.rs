//! Validation and table printer for ControllerRevision.

use kuorum_schema::Value;
use kuorum_schema::api::apps_v1::ControllerRevision;

use crate::field::{Errors, FieldError, as_raw_json};
use crate::hooks::{Context, Hooks};
use crate::metadata::Pass;
use crate::path::Path;
use crate::table::{self, AGE, NAME, TablePrinter};

pub const HOOKS: Hooks<ControllerRevision> = Hooks {
    validate_create: Some(validate_create),
    validate_update: Some(validate_update),
    update_passes: &[Pass::MetadataUpdate, Pass::MetadataCreate],
    table: Some(TABLE),
    ..Hooks::NONE
};

const TABLE: TablePrinter<ControllerRevision> = TablePrinter::new(
    &[
        NAME,
        table::column("Controller", "string", "Controller of the object"),
        table::field("Revision", "string", "io.k8s.api.apps.v1.ControllerRevision", "revision"),
        AGE,
    ],
    |revision, now| {
        vec![
            table::name(revision),
            format_controller(revision).into(),
            revision.revision().into(),
            table::age(revision, now),
        ]
    },
);

/// Formats the controlling owner, for example `statefulset.apps/db`.
fn format_controller(object: &ControllerRevision) -> String {
    let Some(owner) = object
        .metadata()
        .owner_references()
        .iter()
        .find(|o| o.controller() == Some(true))
    else {
        return "<none>".to_owned();
    };

    let kind = owner.kind().to_lowercase();
    match owner.api_version().split_once('/') {
        Some((group, _)) if !group.is_empty() => format!("{kind}.{}/{}", group.to_lowercase(), owner.name()),
        _ => format!("{kind}/{}", owner.name()),
    }
}

/// Upstream: `ValidateControllerRevisionCreate`.
fn validate_create(revision: &ControllerRevision, _: &Context) -> Errors {
    let mut errors = Errors::new();
    validate_revision(revision, &mut errors);
    match revision.data() {
        Value::Null => errors.push(FieldError::required(Path::root(ControllerRevision::DATA), "data is mandatory")),
        Value::Object(_) => {}
        _ => {
            errors.push(FieldError::required(Path::root(ControllerRevision::DATA), "data must be a valid JSON object"))
        }
    }
    errors
}

fn validate_revision(revision: &ControllerRevision, errors: &mut Errors) {
    if revision.revision() < 0 {
        let detail = "must be greater than or equal to 0";
        errors.push(FieldError::invalid(Path::root(ControllerRevision::REVISION), &revision.revision().into(), detail));
    }
}

/// Upstream: `ValidateControllerRevisionUpdate`.
fn validate_update(new: &ControllerRevision, old: &ControllerRevision, _: &Context) -> Errors {
    let mut errors = Errors::new();
    validate_revision(new, &mut errors);
    if new.data() != old.data() {
        let data = as_raw_json(new.data());
        errors.push(FieldError::invalid_rendered(Path::root(ControllerRevision::DATA), &data, "field is immutable"));
    }
    errors
}
