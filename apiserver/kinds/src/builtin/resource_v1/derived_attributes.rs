//! Validation of the attributes that a claim's requests compute with CEL, for its constraints to compare.

use kuorum_cel::device_selector;
use kuorum_schema::api::resource_v1::{DeviceClaim, DeviceConstraint, DeviceDerivedAttribute, ExactDeviceRequest};
use kuorum_schema::features::Features;

use super::validate::{by_name, validate_expression, validate_set};
use crate::field::{Errors, FieldError};
use crate::path::Path;

const PER_REQUEST_MAX: usize = 32;
/// All expressions of a claim together may cost as much as one selector.
const TOTAL_COST_MAX: u64 = 1_000_000;

/// The name of a request, and of one of its subrequests.
pub type RequestName<'a> = (&'a str, Option<&'a str>);

/// Validates the derived attributes of one claim, and adds up their costs.
pub struct Derivations<'a> {
    claim: &'a DeviceClaim,
    features: Features,
    cost: u64,
}

impl<'a> Derivations<'a> {
    pub fn new(claim: &'a DeviceClaim, features: Features) -> Self {
        Derivations { claim, features, cost: 0 }
    }

    /// Upstream: `validateDeviceDerivedAttributes`.
    pub fn validate(&mut self, request: &ExactDeviceRequest, name: RequestName, path: &Path, errors: &mut Errors) {
        let attributes = request.derived_attributes();
        let list = path.child(ExactDeviceRequest::DERIVED_ATTRIBUTES);
        // A tag rejects a longer list, so nothing in it needs to be compiled.
        if attributes.len() <= PER_REQUEST_MAX {
            validate_set(attributes, PER_REQUEST_MAX, by_name, &list, errors, |attribute, path, errors| {
                self.validate_attribute(attribute, name, path, errors);
            });
        }
    }

    pub fn validate_total_cost(&self, path: &Path, errors: &mut Errors) {
        if self.cost > TOTAL_COST_MAX {
            let detail = "too complex, total cost of derived attribute CEL expressions in the claim exceeds cost limit";
            errors.push(FieldError::forbidden(path, detail));
        }
    }

    /// Tags require both fields.
    fn validate_attribute(
        &mut self,
        attribute: &DeviceDerivedAttribute,
        request: RequestName,
        path: &Path,
        errors: &mut Errors,
    ) {
        let name = attribute.name();
        let source = attribute.expression();
        if errors.is_full() {
            return;
        }

        if !name.is_empty()
            && !self
                .claim
                .constraints()
                .iter()
                .any(|constraint| compares(constraint, name, request))
        {
            let detail = "must be referenced by at least one matchAttribute or distinctAttribute constraint targeting this request";
            errors.push(FieldError::invalid_named(path.child(DeviceDerivedAttribute::NAME), &name.into(), detail));
        }

        if !source.is_empty() {
            let check = |source: &str| device_selector::check_derived_attribute(source, self.features);
            let cost = validate_expression(source, check, path.child(DeviceDerivedAttribute::EXPRESSION), errors);
            self.cost = self.cost.saturating_add(cost);
        }
    }
}

/// A constraint that names a request applies to all its subrequests, and one that names none applies to every request.
fn compares(constraint: &DeviceConstraint, attribute: &str, (main, sub): RequestName) -> bool {
    let is_target = |target: &str| target == main || sub.is_some_and(|sub| target.split_once('/') == Some((main, sub)));
    constraint.match_attribute().or(constraint.distinct_attribute()) == Some(attribute)
        && (constraint.requests().is_empty() || constraint.requests().iter().any(is_target))
}
