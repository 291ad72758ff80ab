//! Declarative validation: checks the rules that upstream's `+k8s:` tags put on the fields of built-in types, after a
//! kind's hand-written validation.
//!
//! Upstream moves a hand-written rule to a tag in stages. An alpha tag has no effect on the response. A beta tag is
//! enforced, and its error replaces the hand-written one. A stable tag has no hand-written twin upstream, but keeps
//! it here for the earlier releases.

mod custom;
mod formats;
mod rules;
mod siblings;
#[cfg(test)]
mod tests;
mod validator;
mod values;

use std::collections::HashSet;

use kuorum_schema::features::{Features, Gate};
use kuorum_schema::value::name::SPEC;
use kuorum_schema::{Schema, Value};

use crate::field::{ErrorKind, Errors, FieldError, Origin};
use rules::Stage;
use validator::Validator;

/// Validates an object of the type `schema`, whose hand-written validation has found `errors`. `old` is `None` on
/// create. Upstream: `ValidateDeclarativelyWithMigrationChecks`.
pub fn validate(schema: &Schema, new: &Value, old: Option<&Value>, features: Features, errors: &mut Errors) {
    if errors.is_full() {
        return;
    }

    let mut findings = Validator::run(schema, new, old, features, errors.is_empty());
    if !errors.is_empty() {
        // A rule skips a field that is unchanged or immutable. So must a twin that upstream has deleted.
        if old.is_some() {
            findings
                .covered
                .extend(Validator::run(schema, new, None, features, false).promoted);
        }

        // Upstream's filter also drops repetitions, such as those of a kind that validates an update twice.
        let mut seen = HashSet::new();
        errors.retain(|error| seen.insert(error.full_message()) && !findings.covered.contains(&Subject::of(error)));
    }
    errors.append(&mut findings.errors);
}

/// Sets the fields of the spec that have a `+default` tag.
pub fn apply_defaults(schema: &Schema, object: &mut Value) {
    let spec = schema.field(SPEC.as_str()).and_then(|spec| spec.schema().as_object());
    for field in spec.into_iter().flat_map(|spec| spec.fields()) {
        if let Some(default) = field.default()
            && object[SPEC][field.name()].is_null()
        {
            object[SPEC][field.name()] = default.clone();
        }
    }
}

/// The errors of the rules that are enforced.
#[derive(Default)]
struct Findings {
    errors: Errors,
    /// What rules with a hand-written twin have reported, and the twins therefore need not.
    covered: HashSet<Subject>,
    /// The part of `covered` for which upstream no longer has a twin.
    promoted: HashSet<Subject>,
}

impl Findings {
    fn add(&mut self, stage: Stage, mut errors: Errors, features: Features) {
        if matches!(stage, Stage::Promoted) {
            self.promoted.extend(errors.iter().map(Subject::of));
        }
        match stage {
            Stage::Alpha => return,
            Stage::Beta if !features.enabled(Gate::DeclarativeValidationBeta) => return,
            Stage::Beta | Stage::Promoted => self.covered.extend(errors.iter().map(Subject::of)),
            Stage::Stable => {}
        }
        self.errors.append(&mut errors);
    }
}

/// What a hand-written error and the declarative one that covers it have in common. Upstream:
/// `FilterCoveredHandwrittenErrors`.
#[derive(PartialEq, Eq, Hash)]
struct Subject {
    field: String,
    kind: ErrorKind,
    origin: Origin,
}

impl Subject {
    fn of(error: &FieldError) -> Self {
        // Hand-written errors name the fields of resource.k8s.io/v1 in every version, and v1beta1 nests two structs
        // differently. Upstream: `ResourceNormalizationRules`.
        let field = error.field.replace("].exactly.", "].").replace("].basic.", "].");
        Subject { field, kind: error.kind, origin: error.origin }
    }
}
