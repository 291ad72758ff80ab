//! Validation and table printer for Lease.

use crate::field::{Errors, FieldError};
use crate::hooks::Hooks;
use crate::table::{self, AGE, NAME, TablePrinter};
use kuorum_schema::api::coordination_v1::Lease;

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
    errors
}
