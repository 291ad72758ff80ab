//! Defaulting, validation and table printer for PriorityClass.

use kuorum_schema::api::scheduling_v1::PriorityClass;

use crate::field::{Errors, FieldError};
use crate::hooks::{Context, Hooks};
use crate::path::Path;
use crate::table::{self, AGE, NAME, TablePrinter};

pub const HOOKS: Hooks<PriorityClass> = Hooks {
    default: Some(default),
    // No controller reconciles a PriorityClass, so its generation never changes.
    desired_state_changed: Some(|_, _| false),
    validate_create: Some(validate_create),
    validate_update: Some(validate_update),
    table: Some(TABLE),
    ..Hooks::NONE
};

const CLASS: &str = "io.k8s.api.scheduling.v1.PriorityClass";

const TABLE: TablePrinter<PriorityClass> = TablePrinter::new(
    &[
        NAME,
        table::field("Value", "integer", CLASS, "value"),
        table::field("Global-Default", "boolean", CLASS, "globalDefault"),
        AGE,
        table::field("PreemptionPolicy", "string", CLASS, "preemptionPolicy"),
    ],
    |class, now| {
        vec![
            table::name(class),
            class.value().into(),
            class.global_default().into(),
            table::age(class, now),
            class.preemption_policy().unwrap_or_default().into(),
        ]
    },
);

/// Upstream: `SetDefaults_PriorityClass`.
fn default(class: &mut PriorityClass) {
    class.preemption_policy_mut().set_default("PreemptLowerPriority");
}

/// The built-in priority classes and their values.
const SYSTEM: [(&str, i64); 2] = [("system-node-critical", 2_000_001_000), ("system-cluster-critical", 2_000_000_000)];
/// Larger values are reserved for the system. Upstream: `HighestUserDefinablePriority`.
const VALUE_MAX: i64 = 1_000_000_000;

/// Upstream: `ValidatePriorityClass`.
fn validate_create(class: &PriorityClass, _: &Context) -> Errors {
    let mut errors = Errors::new();
    let name = class.metadata().name();
    if name.starts_with("system-") {
        let value = class.value();
        let error = match SYSTEM.iter().find(|(system_name, _)| *system_name == name) {
            None => Some(format!("{name} is not a known system priority class")),
            Some((_, system_value)) if value != *system_value => {
                Some(format!("value of {name} PriorityClass must be {system_value}"))
            }
            Some(_) if class.global_default() => Some(format!("globalDefault of {name} PriorityClass must be false")),
            Some(_) => None,
        };
        if let Some(error) = error {
            let detail = "priority class names with 'system-' prefix are reserved for system use only. error: ";
            errors.push(FieldError::forbidden("metadata.name", &format!("{detail}{error}")));
        }
    } else if class.value() > VALUE_MAX {
        let detail = format!("maximum allowed value of a user defined priority is {VALUE_MAX}");
        errors.push(FieldError::forbidden(Path::root(PriorityClass::VALUE), &detail));
    }

    validate_preemption_policy(class, &mut errors);
    errors
}

fn validate_preemption_policy(class: &PriorityClass, errors: &mut Errors) {
    let supported = ["PreemptLowerPriority", "Never"];
    match class.preemption_policy().unwrap_or_default() {
        "" => errors.push(FieldError::required(Path::root(PriorityClass::PREEMPTION_POLICY), "")),
        policy if supported.contains(&policy) => {}
        policy => errors.push(FieldError::not_supported(
            Path::root(PriorityClass::PREEMPTION_POLICY),
            &policy.into(),
            &supported,
        )),
    }
}

/// Upstream: `ValidatePriorityClassUpdate`.
fn validate_update(new: &PriorityClass, old: &PriorityClass, _: &Context) -> Errors {
    let mut errors = Errors::new();
    if new.value() != old.value() {
        errors.push(FieldError::invalid(Path::root(PriorityClass::VALUE), &new.value().into(), "field is immutable"));
    }

    if new.preemption_policy().unwrap_or_default() != old.preemption_policy().unwrap_or_default() {
        let rendered = &new.preemption_policy().into();
        errors.push(FieldError::invalid_named(
            Path::root(PriorityClass::PREEMPTION_POLICY),
            rendered,
            "field is immutable",
        ));
    }
    errors
}
