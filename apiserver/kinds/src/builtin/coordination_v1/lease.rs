//! Validation and table printer for Lease.

use kuorum_schema::api::coordination_v1::{Lease, LeaseSpec};
use kuorum_schema::names;

use crate::field::{Errors, FieldError};
use crate::hooks::Hooks;
use crate::path::Path;
use crate::table::{self, AGE, NAME, TablePrinter};
use crate::validators::invalid_each_named;

/// The only strategy of coordinated leader election that an API server implements.
pub const OLDEST_EMULATION_VERSION: &str = "OldestEmulationVersion";

pub const HOOKS: Hooks<Lease> = Hooks {
    validate_create: Some(|lease, _| validate(lease)),
    validate_update: Some(|new, _, _| validate(new)),
    table: Some(TABLE),
    allow_any_finalizer: true,
    ..Hooks::NONE
};

const TABLE: TablePrinter<Lease> = TablePrinter::new(
    &[NAME, table::field("Holder", "string", "io.k8s.api.coordination.v1.LeaseSpec", "holderIdentity"), AGE],
    |lease, now| {
        vec![table::name(lease), lease.spec().holder_identity().unwrap_or_default().into(), table::age(lease, now)]
    },
);

/// Upstream: `ValidateLeaseSpec`.
fn validate(lease: &Lease) -> Errors {
    let mut errors = Errors::new();
    let spec = lease.spec();
    if let Some(seconds) = spec.lease_duration_seconds()
        && seconds <= 0
    {
        errors.push(FieldError::invalid("spec.leaseDurationSeconds", &seconds.into(), "must be greater than 0"));
    }

    if let Some(count) = spec.lease_transitions()
        && count < 0
    {
        let detail = "must be greater than or equal to 0";
        errors.push(FieldError::invalid("spec.leaseTransitions", &count.into(), detail));
    }

    validate_coordination(spec, &mut errors);
    errors
}

/// Upstream: `ValidateCoordinatedLeaseStrategy`, which repeats the field in the path.
pub fn validate_strategy(strategy: &str, errors: &mut Errors) {
    let path = Path::new("spec.strategy.strategy");
    if strategy.contains('/') {
        invalid_each_named(path, strategy, names::validate_qualified_name(strategy), errors);
    } else if strategy != OLDEST_EMULATION_VERSION {
        errors.push(FieldError::not_supported(path, &strategy.into(), &[OLDEST_EMULATION_VERSION]));
    }
}

fn validate_coordination(spec: &LeaseSpec, errors: &mut Errors) {
    if let Some(strategy) = spec.strategy() {
        validate_strategy(strategy, errors);
    }
    let strategy = spec.strategy().unwrap_or_default();
    if strategy.is_empty() && spec.preferred_holder().is_some_and(|holder| !holder.is_empty()) {
        errors.push(FieldError::forbidden("spec.preferredHolder", "may only be specified if `strategy` is defined"));
    }
}
