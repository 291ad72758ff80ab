//! Numeric constraints, with Go's rules for which values fit a type.

use std::fmt;

use kuorum_schema::Number;
use kuorum_schema::api::apiextensions_v1::JSONSchemaProps;
use kuorum_schema::patch::gofmt;

use super::check::{CheckResult, SchemaValidator, ValuePath};
use super::is_known_format;
use crate::field::FieldError;

/// The numeric constraints of a schema.
#[derive(Default)]
pub struct NumberConstraints {
    /// Whether `integer` is the only type.
    is_integer: bool,
    /// Empty unless it is a format of the numeric type.
    format: String,
    /// In the order of their errors.
    constraints: Vec<(Constraint, f64)>,
}

#[derive(Clone, Copy)]
enum Constraint {
    MultipleOf,
    Minimum { exclusive: bool },
    Maximum { exclusive: bool },
}

impl NumberConstraints {
    pub fn compile(schema: &JSONSchemaProps) -> NumberConstraints {
        let kind = if schema.x_kubernetes_int_or_string() { "" } else { schema.r#type() };
        let has_format = matches!(kind, "integer" | "number") && is_known_format(kind, schema.format());
        let constraints = [
            (Constraint::MultipleOf, schema.multiple_of()),
            (Constraint::Minimum { exclusive: schema.exclusive_minimum() }, schema.minimum()),
            (Constraint::Maximum { exclusive: schema.exclusive_maximum() }, schema.maximum()),
        ];

        NumberConstraints {
            is_integer: kind == "integer",
            format: if has_format { schema.format().to_owned() } else { String::new() },
            constraints: constraints
                .into_iter()
                .filter_map(|(constraint, limit)| Some((constraint, limit?)))
                .collect(),
        }
    }

    pub fn validate(&self, number: &Number, field_path: ValuePath<'_>, validator: &SchemaValidator<'_>) -> CheckResult {
        let mut result = CheckResult { checks: 1, ..CheckResult::default() };
        let range_error = |number: Operand, subject: &str| {
            (validator.checks_ranges && !self.is_representable(number))
                .then(|| validator.root_error(&self.range_message(subject, &validator.name(field_path))))
        };

        let float = Operand::Float(number.as_f64().unwrap_or_default());
        let value = number.as_i64().map_or(float, Operand::Int);
        result.errors.extend(range_error(value, "Checked"));

        for &(constraint, limit) in &self.constraints {
            let out_of_range = range_error(Operand::Float(limit), constraint.name());
            let (value, limit) = match (value, &out_of_range) {
                // The limit is truncated for an integer, so none is a multiple of 0.5.
                (Operand::Int(_), None) => (value, Operand::Int(limit as i64)),
                _ => (float, Operand::Float(limit)),
            };
            result.errors.extend(
                out_of_range
                    .into_iter()
                    .chain(constraint.check(value, limit, field_path, validator)),
            );
        }
        result
    }

    fn is_representable(&self, number: Operand) -> bool {
        match (number, self.format.as_str()) {
            (Operand::Int(value), format) => format != "int32" || i32::try_from(value).is_ok(),
            (Operand::Float(value), _) if self.is_integer => {
                value.fract() == 0.0
                    && value.abs() < i64::MAX as f64
                    && self.is_representable(Operand::Int(value as i64))
            }
            (Operand::Float(value), format) => format != "float" || (value as f32).is_finite(),
        }
    }

    fn range_message(&self, subject: &str, name: &str) -> String {
        let kind = if self.is_integer { "integer" } else { "number" };
        let format = match self.format.as_str() {
            "" => "(default format)".to_owned(),
            format => format!("with format {format}"),
        };
        format!("{subject} value must be of type {kind} {format} in {name}")
    }
}

impl Constraint {
    fn name(self) -> &'static str {
        match self {
            Constraint::MultipleOf => "MultipleOf",
            Constraint::Minimum { .. } => "Minimum boundary",
            Constraint::Maximum { .. } => "Maximum boundary",
        }
    }

    fn check(
        self,
        value: Operand,
        limit: Operand,
        path: ValuePath<'_>,
        validator: &SchemaValidator<'_>,
    ) -> Option<FieldError> {
        let (holds, relation) = match self {
            Constraint::MultipleOf if matches!(limit, Operand::Int(..=0) | Operand::Float(..=0.0)) => {
                let detail =
                    format!("factor MultipleOf declared for {} must be positive: {limit}", validator.name(path));
                return Some(FieldError::invalid_rendered(validator.field(path), &limit.to_string(), &detail));
            }
            Constraint::MultipleOf => (value.is_multiple_of(limit), "a multiple of"),
            Constraint::Minimum { exclusive: true } => (value > limit, "greater than"),
            Constraint::Minimum { exclusive: false } => (value >= limit, "greater than or equal to"),
            Constraint::Maximum { exclusive: true } => (value < limit, "less than"),
            Constraint::Maximum { exclusive: false } => (value <= limit, "less than or equal to"),
        };

        (!holds).then(|| {
            let detail = format!("{} in body should be {relation} {limit}", validator.name(path));
            FieldError::invalid_rendered(validator.field(path), &value.to_string(), &detail)
        })
    }
}

/// A number as Go holds it. Only operands of the same variant are compared.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
enum Operand {
    Int(i64),
    Float(f64),
}

impl Operand {
    /// `factor` is positive.
    fn is_multiple_of(self, factor: Operand) -> bool {
        match (self, factor) {
            (Operand::Int(value), Operand::Int(factor)) => value % factor == 0,
            (Operand::Float(value), Operand::Float(factor)) => {
                is_whole(if factor < 1.0 { 1.0 / factor * value } else { value / factor })
            }
            _ => false,
        }
    }
}

impl fmt::Display for Operand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Operand::Int(value) => write!(f, "{value}"),
            Operand::Float(value) => f.write_str(&gofmt::format_float(*value)),
        }
    }
}

/// Returns whether a float is an integer within rounding error. Upstream: `IsFloat64AJSONInteger`.
pub fn is_whole(value: f64) -> bool {
    const EPSILON: f64 = 1e-9;
    const SAFE_MAX: f64 = 9_007_199_254_740_991.0;
    value.abs() <= SAFE_MAX && (value - value.round()).abs() <= EPSILON * value.round().abs()
}
