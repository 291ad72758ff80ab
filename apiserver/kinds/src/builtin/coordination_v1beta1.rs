//! The resource descriptor, validation and table printer for LeaseCandidate, with which a component stands for a
//! coordinated election.

use kuorum_schema::value::Name;
use kuorum_schema::value::name::{BINARY_VERSION, EMULATION_VERSION, LEASE_NAME, SPEC, STRATEGY};
use kuorum_schema::{Value, names};
use semver::Version;

use super::coordination_v1::lease::{OLDEST_EMULATION_VERSION, validate_strategy};
use crate::descriptor::{ResourceDescriptor, deprecated_version};
use crate::field::{Errors, FieldError};
use crate::hooks::Hooks;
use crate::path::Path;
use crate::table::{self, AGE, NAME, TablePrinter};
use crate::validators::{required, validate_immutable};

pub(super) const CANDIDATE: ResourceDescriptor = ResourceDescriptor {
    group: "coordination.k8s.io",
    version: "v1beta1",
    kind: "LeaseCandidate",
    plural: "leasecandidates",
    singular: "leasecandidate",
    create_on_update: true,
    unconditional_update: false,
    hooks: Hooks {
        validate_create: Some(|candidate, _| validate(candidate)),
        validate_update: Some(|new, old, _| validate_update(new, old)),
        validate_name: |name, _| names::validate_config_map_key(name),
        allow_any_finalizer: true,
        table: Some(TABLE),
        ..Hooks::NONE
    },
    ..ResourceDescriptor::NAMESPACED
};

pub const KINDS: &[ResourceDescriptor] =
    &[deprecated_version!(CANDIDATE, "coordination.k8s.io/v1beta1 LeaseCandidate", 36, 39)];

const TABLE: TablePrinter = TablePrinter::new(
    &[
        NAME,
        table::field("LeaseName", "string", "io.k8s.api.coordination.v1alpha2.LeaseCandidateSpec", "leaseName"),
        table::column("BinaryVersion", "string", ""),
        table::column("EmulationVersion", "string", ""),
        AGE,
    ],
    |candidate, now| {
        let fields = [LEASE_NAME, BINARY_VERSION, EMULATION_VERSION].map(|field| text(candidate, field).into());
        [table::name(candidate)]
            .into_iter()
            .chain(fields)
            .chain([table::age(candidate, now)])
            .collect()
    },
);

fn text(candidate: &Value, field: Name) -> &str {
    candidate[SPEC][field].as_str().unwrap_or_default()
}

/// Upstream: `ValidateLeaseCandidateSpec`.
fn validate(candidate: &Value) -> Errors {
    let spec = &candidate[SPEC];
    let mut errors = Errors::new();
    required(spec, LEASE_NAME, &Path::SPEC, &mut errors);
    let emulation = version(candidate, EMULATION_VERSION, &mut errors);
    required(spec, BINARY_VERSION, &Path::SPEC, &mut errors);

    let binary = version(candidate, BINARY_VERSION, &mut errors);
    if binary
        .zip(emulation.as_ref())
        .is_some_and(|(binary, emulation)| binary.cmp_precedence(emulation).is_lt())
    {
        let detail = "must be greater than or equal to `emulationVersion`";
        errors.push(FieldError::invalid(Path::SPEC.child(BINARY_VERSION), &spec[BINARY_VERSION], detail));
    }

    let strategy = text(candidate, STRATEGY);
    if strategy == OLDEST_EMULATION_VERSION && emulation.is_none_or(|version| version.cmp_precedence(&ZERO).is_eq()) {
        let detail = "must be specified when `strategy` is 'OldestEmulationVersion'";
        errors.push(FieldError::required(Path::SPEC.child(EMULATION_VERSION), detail));
    }
    match strategy {
        "" => required(spec, STRATEGY, &Path::SPEC, &mut errors),
        _ => validate_strategy(strategy, &mut errors),
    }
    errors
}

const ZERO: Version = Version::new(0, 0, 0);

/// Returns `None` if the field is unset. An invalid version is reported, and counts as zero.
fn version(candidate: &Value, field: Name, errors: &mut Errors) -> Option<Version> {
    let text = Some(text(candidate, field)).filter(|text| !text.is_empty())?;
    Some(text.parse().unwrap_or_else(|_| {
        errors.push(FieldError::invalid(Path::SPEC.child(field), &text.into(), "must be a valid semantic version"));
        ZERO
    }))
}

fn validate_update(new: &Value, old: &Value) -> Errors {
    let mut errors = validate(new);
    let [name, old_name] = [new, old].map(|candidate| Value::from(text(candidate, LEASE_NAME)));
    validate_immutable(&name, &old_name, Path::SPEC.child(LEASE_NAME), &mut errors);
    errors
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;

    #[test]
    fn versions_must_fit_each_other_and_the_strategy() {
        for (binary, emulation, strategy, expected) in [
            ("1.36.0", "1.35.0", OLDEST_EMULATION_VERSION, ""),
            ("1.36.0", "", "example.com/own", ""),
            ("1.36.0", "", OLDEST_EMULATION_VERSION, "spec.emulationVersion"),
            ("1.36.0-rc.1", "1.36.0", OLDEST_EMULATION_VERSION, "spec.binaryVersion"),
            ("v1.36.0", "", "example.com/own", "spec.binaryVersion"),
            ("1.36.0", "", "Newest", "spec.strategy.strategy"),
        ] {
            let spec =
                json!({"leaseName": "a", "binaryVersion": binary, "emulationVersion": emulation, "strategy": strategy});
            let fields: String = validate(&json!({"spec": spec}))
                .iter()
                .map(|error| error.field.as_str())
                .collect();
            assert_eq!(fields, expected, "{spec}");
        }
    }
}
