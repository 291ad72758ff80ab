//! Validation and table printer for PodDisruptionBudget.

use kuorum_schema::Value;

use crate::field::{Errors, FieldError};
use crate::hooks::{Context, Hooks, TablePrinter};
use crate::path::Path;
use crate::table::{self, AGE, NAME};
use crate::validators::{non_negative, optional_one_of, validate_int_or_percent, validate_max_100_percent};
use crate::value::{get, items};

pub const HOOKS: Hooks = Hooks {
    validate_create: Some(|budget, _| validate(budget)),
    validate_update: Some(
        |new, _, context: &Context| if context.subresource == "status" { validate_status(new) } else { validate(new) },
    ),
    table: Some(TABLE),
    // Upstream's strategy validates only the spec.
    validates_create_metadata: false,
    update_passes: &[],
    status_passes: &[],
    ..Hooks::NONE
};

const TABLE: TablePrinter = TablePrinter::new(
    &[
        NAME,
        table::column("Min Available", "string", "The minimum number of pods that must be available."),
        table::column("Max Unavailable", "string", "The maximum number of pods that may be unavailable."),
        table::column(
            "Allowed Disruptions",
            "integer",
            "Calculated number of pods that may be disrupted at this time.",
        ),
        AGE,
    ],
    |budget, now| {
        let bound = |path: &str| match get(budget, path) {
            Value::Null => "N/A".to_owned(),
            value => table::scalar(value),
        };
        vec![
            table::name(budget),
            bound("spec.minAvailable").into(),
            bound("spec.maxUnavailable").into(),
            table::count(budget, "status.disruptionsAllowed"),
            table::age(budget, now),
        ]
    },
);

/// Upstream: `ValidatePodDisruptionBudgetSpec`.
fn validate(budget: &Value) -> Errors {
    let mut errors = Errors::new();
    let spec = get(budget, "spec");
    let path = Path::new("spec");
    let both = ["minAvailable", "maxUnavailable"];
    if both.iter().all(|key| !get(spec, key).is_null()) {
        let rendered = format!(
            "{{\"MinAvailable\":{},\"Selector\":{},\"MaxUnavailable\":{},\"UnhealthyPodEvictionPolicy\":{}}}",
            get(spec, "minAvailable"),
            crate::label_selector::render(get(spec, "selector")),
            get(spec, "maxUnavailable"),
            get(spec, "unhealthyPodEvictionPolicy"),
        );
        let detail = "minAvailable and maxUnavailable cannot be both set";
        errors.push(FieldError::invalid_rendered(path, &rendered, detail));
    }
    for key in both {
        validate_int_or_percent(get(spec, key), path.child(key), &mut errors);
        validate_max_100_percent(get(spec, key), path.child(key), &mut errors);
    }
    if get(spec, "selector").is_object() {
        crate::label_selector::validate(get(spec, "selector"), &path.child("selector"), &mut errors);
    }
    let policies = ["AlwaysAllow", "IfHealthyBudget"];
    optional_one_of(spec, "unhealthyPodEvictionPolicy", &policies, &path, &mut errors);
    errors
}

/// Upstream: `ValidatePodDisruptionBudgetStatusUpdate`.
fn validate_status(budget: &Value) -> Errors {
    let mut errors = Errors::new();
    let path = Path::new("status");
    crate::conditions::validate(items(budget, "status.conditions"), &path.child("conditions"), &mut errors);
    for key in ["disruptionsAllowed", "currentHealthy", "desiredHealthy", "expectedPods"] {
        non_negative(get(budget, "status"), key, &path, &mut errors);
    }
    errors
}
