//! Numeric constraints, with Go's rules for which values fit a type.

use kuorum_schema::api::apiextensions_v1::JSONSchemaProps;
use kuorum_schema::patch::gofmt;
use kuorum_schema::{Number, Value};

use super::check::{CheckResult, SchemaValidator, ValuePath};

/// The numeric constraints of a schema.
#[derive(Default)]
pub struct NumberConstraints {
    /// `integer` or `number`; empty where the schema allows several types.
    kind: String,
    format: String,
    minimum: Option<f64>,
    exclusive_minimum: bool,
    maximum: Option<f64>,
    exclusive_maximum: bool,
    multiple_of: Option<f64>,
}

impl NumberConstraints {
    pub fn compile(schema: &JSONSchemaProps, types: &[String], format: &str) -> NumberConstraints {
        NumberConstraints {
            kind: if let [one] = types { one.clone() } else { String::new() },
            format: format.to_owned(),
            minimum: schema.minimum(),
            exclusive_minimum: schema.exclusive_minimum(),
            maximum: schema.maximum(),
            exclusive_maximum: schema.exclusive_maximum(),
            multiple_of: schema.multiple_of(),
        }
    }

    pub fn validate(&self, number: &Number, field_path: ValuePath<'_>, validator: &SchemaValidator<'_>) -> CheckResult {
        let mut result = CheckResult { checks: 1, ..CheckResult::default() };
        let value = number.as_f64().unwrap_or_default();
        let rendered = Value::Number(number.clone());
        let mut fits = |constraint: f64, prefix: &str| {
            let fits = self.is_representable(constraint);
            if !fits {
                result.push(validator.root_error(&self.range_error(prefix, &validator.name(field_path))));
            }
            fits
        };
        fits(value, "Checked");
        // For an integer value, a limit that fits the type is truncated.
        let is_integer = number.is_i64();
        let mut limit =
            |limit: f64, prefix: &str| if fits(limit, prefix) && is_integer { limit.trunc() } else { limit };
        let multiple = self.multiple_of.map(|factor| limit(factor, "MultipleOf"));
        let maximum = self.maximum.map(|maximum| limit(maximum, "Maximum boundary"));
        let minimum = self.minimum.map(|minimum| limit(minimum, "Minimum boundary"));
        if let Some(factor) = multiple.filter(|factor| !is_multiple(value, *factor)) {
            result.push(validator.invalid(
                field_path,
                &rendered,
                &format!("should be a multiple of {}", gofmt::format_float(factor)),
            ));
        }
        if let Some(minimum) = minimum
            && (value < minimum || (self.exclusive_minimum && value == minimum))
        {
            let than = if self.exclusive_minimum { "greater than" } else { "greater than or equal to" };
            result.push(validator.invalid(
                field_path,
                &rendered,
                &format!("should be {than} {}", gofmt::format_float(minimum)),
            ));
        }
        if let Some(maximum) = maximum
            && (value > maximum || (self.exclusive_maximum && value == maximum))
        {
            let than = if self.exclusive_maximum { "less than" } else { "less than or equal to" };
            result.push(validator.invalid(
                field_path,
                &rendered,
                &format!("should be {than} {}", gofmt::format_float(maximum)),
            ));
        }
        result
    }

    /// Returns whether `value` is exactly representable in the type and format.
    fn is_representable(&self, value: f64) -> bool {
        let within = |low: f64, high: f64| value.fract() == 0.0 && (low..=high).contains(&value);
        match (self.kind.as_str(), self.format.as_str()) {
            ("integer", "int32") => within(f64::from(i32::MIN), f64::from(i32::MAX)),
            ("integer", "uint32") => within(0.0, f64::from(u32::MAX)),
            ("integer", "uint64") => within(0.0, u64::MAX as f64),
            ("integer", _) => within(i64::MIN as f64, i64::MAX as f64),
            (_, "float" | "float32") => value.abs() <= f64::from(f32::MAX),
            _ => true,
        }
    }

    fn range_error(&self, prefix: &str, name: &str) -> String {
        let format = match self.format.as_str() {
            "" => "(default format)".to_owned(),
            format => format!("with format {format}"),
        };
        format!("{prefix} value must be of type {} {format} in {name}", self.kind)
    }
}

/// Returns whether `format` is a numeric format.
pub fn is_format(format: &str) -> bool {
    matches!(format, "int32" | "int64" | "uint32" | "uint64" | "float" | "float32" | "double" | "float64")
}

fn is_multiple(value: f64, factor: f64) -> bool {
    if factor == 0.0 {
        return true;
    }
    is_whole(if factor < 1.0 { 1.0 / factor * value } else { value / factor })
}

/// Returns whether a float is an integer within rounding error.
pub fn is_whole(value: f64) -> bool {
    const EPSILON: f64 = 1e-9;
    const SAFE_MAX: f64 = 9_007_199_254_740_991.0;
    let difference = (value - value.trunc()).abs();
    value.abs() <= SAFE_MAX && (difference == 0.0 || difference / (value.abs() + value.trunc().abs()) < EPSILON)
}
