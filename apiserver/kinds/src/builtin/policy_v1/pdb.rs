//! Validation and table printer for PodDisruptionBudget.

use kuorum_schema::Value;
use kuorum_schema::api::policy_v1::{PodDisruptionBudget, PodDisruptionBudgetSpec, PodDisruptionBudgetStatus};

use crate::field::{Errors, FieldError, as_json};
use crate::hooks::{Context, Hooks};
use crate::label_selector::{self, AllowedValues};
use crate::path::Path;
use crate::table::{self, AGE, NAME, TablePrinter};
use crate::validators::{non_negative, optional_one_of, validate_int_or_percent, validate_max_100_percent};

pub const HOOKS: Hooks<PodDisruptionBudget> = Hooks {
    default_spec: Some(drop_legacy_requirements),
    validate_create: Some(|budget, _| validate(budget, AllowedValues::Labels)),
    validate_update: Some(|new, old, context| {
        if context.subresource == "status" {
            validate_status(new, context)
        } else {
            validate(new, AllowedValues::replacing([old.spec().selector()]))
        }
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

/// An empty selector of policy/v1beta1 matched nothing, which v1 expresses by requiring a label that no pod has. Any
/// other use of that label is dropped. Upstream: `StripPDBV1beta1Label`.
fn drop_legacy_requirements(budget: &mut PodDisruptionBudget) {
    const LABEL: &str = "pdb.kubernetes.io/deprecated-v1beta1-empty-selector-match";
    if let Some(selector) = budget.spec_mut().existing().and_then(|spec| spec.selector_mut().existing())
        && selector
            .match_expressions()
            .iter()
            .any(|requirement| requirement.key() == LABEL)
        && label_selector::to_string(selector) != LABEL
    {
        selector
            .match_expressions_mut()
            .retain(|requirement| requirement.key() != LABEL);
    }
}

/// Upstream: `ValidatePodDisruptionBudgetSpec`.
fn validate(budget: &PodDisruptionBudget, allowed_values: AllowedValues) -> Errors {
    let mut errors = Errors::new();
    let spec = budget.spec();
    let path = Path::SPEC;
    let both = [("minAvailable", spec.min_available()), ("maxUnavailable", spec.max_unavailable())];

    if both.iter().all(|(_, bound)| !bound.is_null()) {
        let rendered = format!(
            "{{\"MinAvailable\":{},\"Selector\":{},\"MaxUnavailable\":{},\"UnhealthyPodEvictionPolicy\":{}}}",
            as_json(spec.min_available()),
            label_selector::render(spec.selector()),
            as_json(spec.max_unavailable()),
            as_json(&spec.unhealthy_pod_eviction_policy().into()),
        );
        let detail = "minAvailable and maxUnavailable cannot be both set";
        errors.push(FieldError::invalid_rendered(path, &rendered, detail));
    }

    for (key, bound) in both {
        validate_int_or_percent(bound, path.child(key), &mut errors);
        validate_max_100_percent(bound, path.child(key), &mut errors);
    }

    if spec.selector().is_object() {
        label_selector::validate_with(
            spec.selector(),
            allowed_values,
            &path.child(PodDisruptionBudgetSpec::SELECTOR),
            &mut errors,
        );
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
