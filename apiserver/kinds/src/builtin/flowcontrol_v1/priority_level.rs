//! Defaulting, validation and table printer for PriorityLevelConfiguration.

use kuorum_schema::Value;
use kuorum_schema::api::flowcontrol_v1::{
    FlowSchema, LimitResponse, LimitedPriorityLevelConfiguration, PriorityLevelConfiguration,
    PriorityLevelConfigurationSpec, QueuingConfiguration,
};
use kuorum_schema::changes::Change;
use kuorum_schema::features::Features;
use kuorum_schema::value::name::TYPE;

use super::{conditions, mandatory};
use crate::field::{Errors, FieldError};
use crate::hooks::{Context, Hooks};
use crate::metadata::Pass;
use crate::path::Path;
use crate::table::{self, AGE, NAME, TablePrinter};
use crate::validators::{one_of, required_one_of};

pub const HOOKS: Hooks<PriorityLevelConfiguration> = Hooks {
    default: Some(default),
    prepare_update: Some(prepare_update),
    validate_create: Some(|level, context| validate(level, context.features)),
    validate_update: Some(|new, _, context| match context.subresource {
        "" => validate(new, context.features),
        _ => conditions::validate(FlowSchema::of(new)),
    }),
    table: Some(TABLE),
    update_passes: &[Pass::MetadataCreate],
    status_passes: &[],
    ..Hooks::NONE
};

/// The annotation with which v1beta3 represents zero concurrency shares.
const BETA_ANNOTATION: &str = "flowcontrol.k8s.io/v1beta3-preserve-zero-concurrency-shares";

const QUEUING: &str = "io.k8s.api.flowcontrol.v1.QueuingConfiguration";

const TABLE: TablePrinter<PriorityLevelConfiguration> = TablePrinter::new(
    &[
        NAME,
        table::field("Type", "string", "io.k8s.api.flowcontrol.v1.PriorityLevelConfigurationSpec", "type"),
        table::field(
            "NominalConcurrencyShares",
            "string",
            "io.k8s.api.flowcontrol.v1.LimitedPriorityLevelConfiguration",
            "nominalConcurrencyShares",
        ),
        table::field("Queues", "string", QUEUING, "queues"),
        table::field("HandSize", "string", QUEUING, "handSize"),
        table::field("QueueLengthLimit", "string", QUEUING, "queueLengthLimit"),
        AGE,
    ],
    |level, now| {
        let or_none = |value: &Value| if value.is_null() { "<none>".into() } else { value.clone() };
        let spec = level.spec();
        let queuing = spec.limited().limit_response().queuing();
        vec![
            table::name(level),
            spec.r#type().into(),
            or_none(&spec.limited().nominal_concurrency_shares().into()),
            or_none(&queuing[QueuingConfiguration::QUEUES]),
            or_none(&queuing[QueuingConfiguration::HAND_SIZE]),
            or_none(&queuing[QueuingConfiguration::QUEUE_LENGTH_LIMIT]),
            table::age(level, now),
        ]
    },
);

fn default(level: &mut PriorityLevelConfiguration) {
    let spec = level.spec_mut().or_insert();
    if let Some(exempt) = spec.exempt_mut().existing() {
        exempt.nominal_concurrency_shares_mut().set_default(0);
        exempt.lendable_percent_mut().set_default(0);
    }

    if let Some(limited) = spec.limited_mut().existing() {
        limited.nominal_concurrency_shares_mut().set_default(30);
        limited.lendable_percent_mut().set_default(0);
        if let Some(queuing) = limited
            .limit_response_mut()
            .existing()
            .and_then(|response| response.queuing_mut().existing())
        {
            queuing.queues_mut().set_default(64);
            queuing.hand_size_mut().set_default(8);
            queuing.queue_length_limit_mut().set_default(50);
        }
    }
}

fn prepare_update(new: &mut PriorityLevelConfiguration, old: &PriorityLevelConfiguration, context: &Context) {
    if context.subresource == "status" {
        new.metadata_mut().copy_from(old);
    }
}

/// Upstream: `ValidatePriorityLevelConfiguration`.
fn validate(level: &PriorityLevelConfiguration, features: Features) -> Errors {
    let mut errors = Errors::new();
    if level.metadata().annotations().contains_key(BETA_ANNOTATION) {
        let detail = format!("annotation '{BETA_ANNOTATION}' is forbidden");
        errors.push(FieldError::forbidden("metadata.annotations", &detail));
    }

    let spec = level.spec();
    let path = Path::SPEC;
    let kind = spec.r#type();
    if (level.metadata().name() == "exempt") != (kind == "Exempt") {
        let detail = "must be 'Exempt' if and only if `name` is 'exempt'";
        errors.push(FieldError::invalid(path.child(PriorityLevelConfigurationSpec::TYPE), &kind.into(), detail));
    }

    let limited = spec.limited();
    match kind {
        "Exempt" => {
            if limited.is_object() {
                let detail = "must be nil if the type is not Limited";
                errors.push(FieldError::forbidden(path.child(PriorityLevelConfigurationSpec::LIMITED), detail));
            }

            let exempt = spec.exempt();
            let path = path.child(PriorityLevelConfigurationSpec::EXEMPT);
            validate_nominal_shares(exempt.nominal_concurrency_shares(), &path, &mut errors);
            validate_lendable_percent(exempt.lendable_percent(), &path, &mut errors);
        }
        "Limited" => {
            if spec.exempt().is_object() {
                errors.push(FieldError::forbidden(
                    path.child(PriorityLevelConfigurationSpec::EXEMPT),
                    "must be nil if the type is Limited",
                ));
            }

            if limited.is_object() {
                validate_limited(limited, features, &path.child(PriorityLevelConfigurationSpec::LIMITED), &mut errors);
            } else {
                let detail = "must not be empty when type is Limited";
                errors.push(FieldError::required(path.child(PriorityLevelConfigurationSpec::LIMITED), detail));
            }
        }
        _ => reject_type(spec, &["Exempt", "Limited"], features, &path, &mut errors),
    }

    mandatory::validate_priority_level(level, &mut errors);
    errors
}

/// Upstream: `ValidateLimitedPriorityLevelConfiguration`.
/// Reports a union whose `type` is none of `known`.
fn reject_type(union: &Value, known: &[&str], features: Features, path: &Path, errors: &mut Errors) {
    if features.has(Change::REQUIRED_PRIORITY_LEVEL_TYPES) {
        required_one_of(union, TYPE, known, path, errors);
    } else {
        one_of(union, TYPE, known, path, errors);
    }
}

fn validate_limited(limited: &LimitedPriorityLevelConfiguration, features: Features, path: &Path, errors: &mut Errors) {
    validate_nominal_shares(limited.nominal_concurrency_shares(), path, errors);
    validate_limit_response(
        limited.limit_response(),
        features,
        &path.child(LimitedPriorityLevelConfiguration::LIMIT_RESPONSE),
        errors,
    );
    validate_lendable_percent(limited.lendable_percent(), path, errors);

    if let Some(percent) = limited.borrowing_limit_percent()
        && percent < 0
    {
        let detail = "if specified, must be a non-negative integer";
        errors.push(FieldError::invalid(
            path.child(LimitedPriorityLevelConfiguration::BORROWING_LIMIT_PERCENT),
            &percent.into(),
            detail,
        ));
    }
}

fn validate_nominal_shares(shares: Option<i64>, path: &Path, errors: &mut Errors) {
    if let Some(shares @ ..0) = shares {
        let detail = "must be a non-negative integer";
        errors.push(FieldError::invalid(
            path.child(LimitedPriorityLevelConfiguration::NOMINAL_CONCURRENCY_SHARES),
            &shares.into(),
            detail,
        ));
    }
}

fn validate_lendable_percent(percent: Option<i64>, path: &Path, errors: &mut Errors) {
    if let Some(percent) = percent
        && !(0..=100).contains(&percent)
    {
        let detail = "must be between 0 and 100, inclusive";
        errors.push(FieldError::invalid(
            path.child(LimitedPriorityLevelConfiguration::LENDABLE_PERCENT),
            &percent.into(),
            detail,
        ));
    }
}

/// Maximum number of queues per priority level.
const QUEUES_MAX: i64 = 10_000_000;
/// Bits of a flow's hash that shuffle sharding can use. Upstream: `MaxHashBits`.
const HASH_BITS_MAX: i64 = 60;

/// Upstream: `ValidateLimitResponse`.
fn validate_limit_response(response: &LimitResponse, features: Features, path: &Path, errors: &mut Errors) {
    let queuing = response.queuing();
    let field_path = path.child(LimitResponse::QUEUING);
    match response.r#type() {
        "Reject" => {
            if queuing.is_object() {
                errors.push(FieldError::forbidden(
                    field_path,
                    "must be nil if limited.limitResponse.type is not Limited",
                ));
            }
        }
        "Queue" => {
            if !queuing.is_object() {
                errors.push(FieldError::required(
                    field_path,
                    "must not be empty if limited.limitResponse.type is Limited",
                ));
                return;
            }

            let queues = queuing.queues();
            let hand = queuing.hand_size();
            for (key, value) in [("queueLengthLimit", queuing.queue_length_limit()), ("queues", queues)] {
                if value <= 0 {
                    errors.push(FieldError::invalid(field_path.child(key), &value.into(), "must be positive"));
                }
            }

            if queues > QUEUES_MAX {
                let detail = format!("must not be greater than {QUEUES_MAX}");
                errors.push(FieldError::invalid(
                    field_path.child(QueuingConfiguration::QUEUES),
                    &queues.into(),
                    &detail,
                ));
            }

            let bits = ((queues as f64).log2() * hand as f64).ceil();
            if hand <= 0 {
                errors.push(FieldError::invalid(
                    field_path.child(QueuingConfiguration::HAND_SIZE),
                    &hand.into(),
                    "must be positive",
                ));
            } else if hand > queues {
                let detail = format!("should not be greater than queues ({queues})");
                errors.push(FieldError::invalid(
                    field_path.child(QueuingConfiguration::HAND_SIZE),
                    &hand.into(),
                    &detail,
                ));
            } else if bits > HASH_BITS_MAX as f64 {
                let detail = format!(
                    "required entropy bits of deckSize {queues} and handSize {hand} should not be greater than {HASH_BITS_MAX}"
                );
                errors.push(FieldError::invalid(
                    field_path.child(QueuingConfiguration::HAND_SIZE),
                    &hand.into(),
                    &detail,
                ));
            }
        }
        _ => reject_type(response, &["Queue", "Reject"], features, path, errors),
    }
}
