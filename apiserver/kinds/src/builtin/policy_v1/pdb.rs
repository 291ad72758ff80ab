//! Validation and table printer for PodDisruptionBudget.

use kuorum_schema::Value;
use kuorum_schema::api::policy_v1::{PodDisruptionBudget, PodDisruptionBudgetSpec, PodDisruptionBudgetStatus};

use crate::field::{Errors, FieldError};
use crate::hooks::{Context, Hooks};
use crate::path::Path;
use crate::table::{self, AGE, NAME, TablePrinter};
use crate::validators::{non_negative, optional_one_of, validate_int_or_percent, validate_max_100_percent};

pub const HOOKS: Hooks<PodDisruptionBudget> =
    Hooks {
        validate_create: Some(|budget, _| validate(budget)),
        validate_update: Some(|new, _, context| {
            if context.subresource == "status" { validate_status(new, context) } else { validate(new) }
        }),
        table: Some(TABLE),
        // Upstream's strategy validates only the spec.
        validates_create_metadata: false,
        update_passes: &[],
        status_passes: &[],
        ..Hooks::NONE
    };

const TABLE: TablePrinter<PodDisruptionBudget> = TablePrinter::new(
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
        let bound = |value: &Value| match value {
            Value::Null => "N/A".to_owned(),
            value => table::scalar(value),
        };
        vec![
            table::name(budget),
            bound(budget.spec().min_available()).into(),
            bound(budget.spec().max_unavailable()).into(),
            budget.status().disruptions_allowed().into(),
            table::age(budget, now),
        ]
    },
);

/// Upstream: `ValidatePodDisruptionBudgetSpec`.
fn validate(budget: &PodDisruptionBudget) -> Errors {
    let mut errors = Errors::new();
    let spec = budget.spec();
    let path = Path::SPEC;
    let both = [("minAvailable", spec.min_available()), ("maxUnavailable", spec.max_unavailable())];
    if both.iter().all(|(_, bound)| !bound.is_null()) {
        let rendered = format!(
            "{{\"MinAvailable\":{},\"Selector\":{},\"MaxUnavailable\":{},\"UnhealthyPodEvictionPolicy\":{}}}",
            spec.min_available(),
            crate::label_selector::render(spec.selector()),
            spec.max_unavailable(),
            Value::from(spec.unhealthy_pod_eviction_policy()),
        );
        let detail = "minAvailable and maxUnavailable cannot be both set";
        errors.push(FieldError::invalid_rendered(path, &rendered, detail));
    }
    for (key, bound) in both {
        validate_int_or_percent(bound, path.child(key), &mut errors);
        validate_max_100_percent(bound, path.child(key), &mut errors);
    }
    if spec.selector().is_object() {
        crate::label_selector::validate(spec.selector(), &path.child(PodDisruptionBudgetSpec::SELECTOR), &mut errors);
    }
    let policies = ["AlwaysAllow", "IfHealthyBudget"];
    optional_one_of(spec, PodDisruptionBudgetSpec::UNHEALTHY_POD_EVICTION_POLICY, &policies, &path, &mut errors);
    errors
}

/// Upstream: `ValidatePodDisruptionBudgetStatusUpdate`.
fn validate_status(budget: &PodDisruptionBudget, context: &Context) -> Errors {
    let mut errors = Errors::new();
    let path = Path::STATUS;
    crate::conditions::validate(
        budget.status().conditions(),
        &path.child(PodDisruptionBudgetStatus::CONDITIONS),
        context.features,
        &mut errors,
    );
    for key in [
        PodDisruptionBudgetStatus::DISRUPTIONS_ALLOWED,
        PodDisruptionBudgetStatus::CURRENT_HEALTHY,
        PodDisruptionBudgetStatus::DESIRED_HEALTHY,
        PodDisruptionBudgetStatus::EXPECTED_PODS,
    ] {
        non_negative(budget.status(), key, &path, &mut errors);
    }
    errors
}
