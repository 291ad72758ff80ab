//! Validation of a device capacity's `requestPolicy`.

use kuorum_schema::Value;
use kuorum_schema::api::resource_v1::{CapacityRequestPolicy, CapacityRequestPolicyRange as Range, DeviceCapacity};
use kuorum_schema::changes::Change;
use kuorum_schema::features::{Features, Gate};
use kuorum_schema::quantity::Quantity;
use kuorum_schema::value::Name;

use crate::field::{Errors, FieldError};
use crate::path::Path;
use crate::pod_template::resources::quantity;

const VALUES_MAX: usize = 10;

/// Only a device that allows multiple allocations (`shared`) may have a request policy. Upstream:
/// `validateMultiAllocatableDeviceCapacity`, `validateRequestPolicy`.
pub fn validate(capacity: &DeviceCapacity, shared: bool, features: Features, path: &Path, errors: &mut Errors) {
    let policy = capacity.request_policy();
    let path = path.child(DeviceCapacity::REQUEST_POLICY);
    if !policy.is_object() {
        return;
    }
    if !shared {
        errors.push(FieldError::forbidden(path, "allowMultipleAllocations must be true"));
        return;
    }

    let capacity_value = quantity(&capacity[DeviceCapacity::VALUE]).unwrap_or_else(|| Quantity::from_i64(0, DECIMAL));
    let default = quantity(&policy[CapacityRequestPolicy::DEFAULT]);
    let values = policy.valid_values();
    let range = policy.valid_range();
    let key = match (values.is_empty(), range.is_object()) {
        (false, true) => {
            let detail = "exactly one policy can be specified, cannot specify \"validValues\" and \"validRange\" at the same time";
            errors.push(FieldError::forbidden(path, detail));
            return;
        }
        (true, false) => return,
        (false, false) => "validValues",
        (true, true) => "validRange",
    };

    match default {
        None => errors.push(FieldError::required(
            path.child(CapacityRequestPolicy::DEFAULT),
            &format!("required when {key} is defined"),
        )),
        Some(default) if key == "validValues" => self::validate_valid_values(
            values.as_slice(),
            &default,
            &capacity_value,
            features,
            &path.child(key),
            errors,
        ),
        Some(default) => self::validate_range(range, &default, &capacity_value, features, &path.child(key), errors),
    }
}

const DECIMAL: kuorum_schema::quantity::Format = kuorum_schema::quantity::Format::DecimalSi;

fn invalid(path: Path, candidate: &Quantity, detail: &str) -> FieldError {
    FieldError::invalid(path, &candidate.to_string().into(), detail)
}

/// Upstream: `validateRequestPolicyValidValues`.
fn validate_valid_values(
    list: &[Value],
    default: &Quantity,
    capacity_value: &Quantity,
    features: Features,
    path: &Path,
    errors: &mut Errors,
) {
    let candidates: Vec<Quantity> = list.iter().filter_map(quantity).collect();
    for (i, [previous, value]) in candidates.array_windows().enumerate() {
        if previous > value {
            errors.push(invalid(path.index(i + 1), value, "values must be sorted in ascending order"));
        }
    }

    if candidates.len() > VALUES_MAX {
        errors.push(FieldError::too_many(path, candidates.len(), VALUES_MAX));
    } else {
        for (i, candidate) in candidates
            .iter()
            .enumerate()
            .filter(|(_, candidate)| *candidate > capacity_value)
        {
            let detail = format!("option is larger than capacity value: {capacity_value}");
            errors.push(invalid(path.index(i), candidate, &detail));
        }

        let fractions = features.enabled(Gate::DRAFractionalCapacityRange);
        let key = |candidate: &Quantity| {
            if fractions && is_fractional(candidate) {
                candidate.as_f64().to_string()
            } else {
                candidate.value().to_string()
            }
        };
        let keys: Vec<String> = candidates.iter().map(key).collect();
        for (i, key) in keys.iter().enumerate().filter(|(i, key)| keys[..*i].contains(key)) {
            errors.push(FieldError::duplicate(path.index(i), &key.as_str().into()));
        }
    }

    if candidates.len() > VALUES_MAX || !candidates.contains(default) {
        errors.push(invalid(*path, default, "default value is not valid according to the requestPolicy"));
    }
}

/// Upstream: `validateRequestPolicyRange`.
fn validate_range(
    range: &Range,
    default: &Quantity,
    capacity_value: &Quantity,
    features: Features,
    path: &Path,
    errors: &mut Errors,
) {
    let bound = |key: Name| quantity(&range[key]);
    let Some(min) = bound(Range::MIN) else {
        errors.push(FieldError::required(path.child(Range::MIN), "required when validRange is defined"));
        return;
    };

    let default_path = |bound: Name| {
        path.child(if features.has(Change::BOUNDED_CAPACITY_RANGES) {
            CapacityRequestPolicy::DEFAULT
        } else {
            bound
        })
    };

    let over = |bound_name: &str| format!("{bound_name} is larger than capacity value: {capacity_value}");
    if min > *capacity_value {
        errors.push(invalid(path.child(Range::MIN), &min, &over("min")));
    }
    if *default < min {
        let detail = format!("default is less than min: {min}");
        errors.push(invalid(default_path(Range::MIN), default, &detail));
    }

    let max = bound(Range::MAX);
    if let Some(max) = &max {
        if min > *max {
            let detail = format!("min is larger than max: {max}");
            errors.push(invalid(path.child(Range::MAX), &min, &detail));
        }

        if max > capacity_value {
            errors.push(invalid(path.child(Range::MAX), max, &over("max")));
        }
        if default > max {
            let detail = format!("default is more than max: {max}");
            errors.push(invalid(default_path(Range::MAX), default, &detail));
        }
    }

    let step = bound(Range::STEP);
    let named = [("default", Some(*default)), ("min", Some(min)), ("max", max), ("step", step)];
    let values = Vec::from_iter(named.into_iter().filter_map(|(name, value)| Some((name, value?))));
    let in_millis =
        features.enabled(Gate::DRAFractionalCapacityRange) && values.iter().any(|(_, value)| is_fractional(value));
    if in_millis && !all_fit(&values, milli_problem, path, errors) {
        return;
    }

    let Some(step) = step else { return };
    let step_path = path.child(Range::STEP);
    let is_bounded = features.has(Change::BOUNDED_CAPACITY_RANGES);
    // Earlier releases accept a negative step, and divide by a zero one.
    if step.is_zero() || (step.sign() < 0 && is_bounded) {
        return errors.push(invalid(step_path, &step, "must be greater than zero"));
    }

    let next = min + step;
    if next > *capacity_value {
        errors.push(invalid(step_path, &step, &over(&format!("one step {next}"))));
    }
    if in_millis || !is_bounded || all_fit(&values, whole_problem, path, errors) {
        validate_multiples(&step, &min, [Some(*default), max], if in_millis { -3 } else { 0 }, &step_path, errors);
    }
}

fn is_fractional(candidate: &Quantity) -> bool {
    candidate.round_up(0) != *candidate
}

/// Reports the `problem` of each named value, and returns whether there was none.
fn all_fit(
    values: &[(&'static str, Quantity)],
    problem: fn(&Quantity) -> Option<&'static str>,
    path: &Path,
    errors: &mut Errors,
) -> bool {
    let problems = values
        .iter()
        .filter_map(|(name, value)| Some(invalid(path.child(*name), value, problem(value)?)));
    let before = errors.len();
    errors.extend(problems);
    errors.len() == before
}

fn milli_problem(value: &Quantity) -> Option<&'static str> {
    let fits = Quantity::from_millis(value.milli_value(), DECIMAL) == *value;
    (!fits).then_some("value cannot be represented as a milli value")
}

fn whole_problem(value: &Quantity) -> Option<&'static str> {
    if value.sign() < 0 {
        return Some("must be greater than or equal to 0");
    }
    (*value > Quantity::from_i64(i64::MAX, DECIMAL)).then_some("must not be larger than 9223372036854775807")
}

/// Requires each of `candidates` to be a whole number of steps above `min`, in units of 10^`scale`.
fn validate_multiples(
    step: &Quantity,
    min: &Quantity,
    candidates: [Option<Quantity>; 2],
    scale: i32,
    path: &Path,
    errors: &mut Errors,
) {
    let units = |value: &Quantity| i128::from(value.scaled_value(scale));
    for candidate in candidates.iter().flatten() {
        // Units are rounded away from zero, so the step has at least one.
        if (units(candidate) - units(min)) % units(step).abs().max(1) != 0 {
            let detail = format!("value is not a multiple of a given step ({step}) from ({min})");
            errors.push(invalid(*path, candidate, &detail));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kuorum_schema::features::Release;
    use kuorum_schema::json;

    #[test]
    fn policies_fit_the_capacity() {
        for (policy, shared, msg) in [
            (json!({"default": "1", "validValues": ["1", "2"]}), true, ""),
            (json!({"default": "1", "validValues": ["1"]}), false, "allowMultipleAllocations must be true"),
            (json!({"validValues": ["1"]}), true, "required when validValues is defined"),
            (json!({"default": "3", "validValues": ["1", "2"]}), true, "not valid according to the requestPolicy"),
            (json!({"default": "1", "validValues": ["1", "20"]}), true, "option is larger than capacity value: 10"),
            (json!({"default": "2", "validRange": {"min": "2", "max": "8", "step": "2"}}), true, ""),
            (json!({"default": "2", "validRange": {"min": "2", "max": "9", "step": "2"}}), true, "not a multiple"),
            (json!({"default": "2", "validRange": {"max": "9"}}), true, "required when validRange is defined"),
        ] {
            assert_error(&policy, shared, Features::default(), msg);
        }
    }

    #[test]
    fn fractions_count_only_with_their_gate() {
        let range = |default: &str, min: &str, step: &str| json!({"default": default, "validRange": {"min": min, "step": step}});
        for (policy, without_gate, with_gate) in [
            (json!({"default": "200m", "validValues": ["200m", "500m"]}), "Duplicate value", ""),
            (range("500m", "100m", "200m"), "", ""),
            (range("400m", "100m", "200m"), "", "not a multiple"),
            (range("1", "1", "1500u"), "", "cannot be represented as a milli value"),
            (range("1", "-1", "1"), "greater than or equal to 0", "greater than or equal to 0"),
        ] {
            for (enabled, msg) in [(false, without_gate), (true, with_gate)] {
                let features = Features::defaults(Release::LATEST).with(Gate::DRAFractionalCapacityRange, enabled);
                assert_error(&policy, true, features, msg);
            }
        }
    }

    /// Asserts that the errors for a capacity of 10 contain `msg`, or that there are none if it is empty.
    fn assert_error(policy: &Value, shared: bool, features: Features, msg: &str) {
        let mut errors = Errors::new();
        let capacity = json!({"value": "10", "requestPolicy": policy});
        validate(DeviceCapacity::of(&capacity), shared, features, &Path::new("c"), &mut errors);
        let actual: String = errors.iter().map(FieldError::full_message).collect();
        assert_eq!(actual.is_empty(), msg.is_empty(), "{policy}: {actual}");
        assert!(actual.contains(msg), "{policy}: {actual}");
    }
}
