//! Validation of a CRD's `x-kubernetes-validations`: syntax, types and estimated CEL cost.

use std::cell::LazyCell;
use std::sync::Arc;

use kuorum_cel::check::Type;
use kuorum_cel::{Libraries, Rule, Schema, SchemaLevel};
use kuorum_schema::Value;
use kuorum_schema::api::apiextensions_v1::{JSONSchemaProps as Props, ValidationRule};
use kuorum_schema::changes::Change;
use kuorum_schema::features::Features;
use kuorum_schema::value::Name;

use crate::crd_schema::cel::{NO_TYPE, NOT_A_CONDITION};
use crate::crd_schema::field_path::{self, Notation};
use crate::crd_schema::structural::{RULES, conversion_error, subschema};
use crate::field::{Errors, FieldError, as_json};
use crate::path::Path;

const REASONS: [&str; 4] = ["FieldValueDuplicate", "FieldValueForbidden", "FieldValueInvalid", "FieldValueRequired"];
/// Cost limits for one expression (over all values it applies to) and for a whole schema. Upstream:
/// `StaticEstimatedCostLimit`, `StaticEstimatedCRDCostLimit`.
const RULE_COST_MAX: u64 = 10_000_000;
const SCHEMA_COST_MAX: u64 = 100_000_000;
/// When a schema exceeds its limit, up to this many of its most expensive expressions are reported.
const REPORTED_MAX: usize = 4;
const REPORTED_COST_MIN: u64 = SCHEMA_COST_MAX / 100;

/// Validates the fields of one schema's rules without compiling them.
pub fn validate_rule_fields(schema: &Props, path: &Path, errors: &mut Errors) {
    let list = path.child(RULES);
    let is_convertible = LazyCell::new(|| conversion_error(schema).is_none());
    for (i, rule) in schema.x_kubernetes_validations().iter().enumerate() {
        let path = list.index(i);
        let source = rule.rule().trim();
        let message = rule.message();
        let invalid = |key: Name, detail: &str| FieldError::invalid(path.child(key), &rule[key], detail);

        if source.is_empty() {
            errors.push(FieldError::required(path.child(ValidationRule::RULE), "rule is not specified"));
        } else if !message.is_empty() && message.trim().is_empty() {
            errors.push(invalid(ValidationRule::MESSAGE, "must be non-empty if specified"));
        } else if message.trim().contains(['\n', '\r']) {
            errors.push(invalid(ValidationRule::MESSAGE, "must not contain line breaks"));
        } else if source.contains(['\n', '\r']) && message.is_empty() {
            let detail = "message must be specified if rule contains line breaks";
            errors.push(FieldError::required(path.child(ValidationRule::MESSAGE), detail));
        }

        let expression = rule.message_expression();
        if !expression.is_empty() && expression.trim().is_empty() {
            let detail = "messageExpression must be non-empty if specified";
            errors.push(FieldError::required(path.child(ValidationRule::MESSAGE_EXPRESSION), detail));
        }

        if let Some(reason) = rule.reason()
            && !REASONS.contains(&reason)
        {
            errors.push(FieldError::not_supported(path.child(ValidationRule::REASON), &reason.into(), &REASONS));
        }

        let field = rule.field_path();
        if !field.is_empty() && field.trim().is_empty() {
            errors.push(invalid(ValidationRule::FIELD_PATH, "must be non-empty if specified"));
        }
        if field.contains(['\n', '\r']) {
            errors.push(invalid(ValidationRule::FIELD_PATH, "must not contain line breaks"));
        }

        if field_path::resolve(schema, field, Notation::DotsOrBrackets).is_err() && *is_convertible {
            errors.push(invalid(ValidationRule::FIELD_PATH, "must be a valid path"));
        }
    }
}

/// Compiles and cost-checks all rules of a structural schema. Rules are skipped wherever `schema_errors` holds an error
/// for their schema.
pub fn validate(schema: &Props, features: Features, path: &Path, schema_errors: &[FieldError], errors: &mut Errors) {
    let mut error_paths: Vec<&str> = schema_errors.iter().map(|error| error.field.as_str()).collect();
    error_paths.sort_unstable();
    let bounds_names = features.has(Change::BOUNDED_NAMES_IN_CEL_COST);
    let derive_types = if bounds_names {
        Schema::with_bounded_names
    } else {
        Schema::from_openapi
    };

    let mut checker = RuleChecker {
        derive_types,
        libraries: Libraries::for_new_expressions(features),
        error_paths,
        errors,
        total: 0,
        expensive: Vec::new(),
    };

    checker.check_schema(
        schema,
        path,
        &CelContext {
            level: SchemaLevel::Resource,
            max_cardinality: Some(1),
            correlation: Correlation::Correlatable,
            types: Types::Underived,
        },
    );

    let RuleChecker { total, mut expensive, .. } = checker;
    if total <= SCHEMA_COST_MAX {
        return;
    }

    expensive.sort_by_key(|expression| std::cmp::Reverse(expression.cost));
    for ExpressionCost { path, .. } in expensive.into_iter().take(REPORTED_MAX) {
        let detail = "contributed to estimated rule cost total exceeding cost limit for entire OpenAPIv3 schema";
        errors.push(FieldError::forbidden(path, detail));
    }
    let subject = "x-kubernetes-validations estimated rule cost total for entire OpenAPIv3 schema";
    errors.push(FieldError::forbidden(path, &cost_error_message(subject, total, SCHEMA_COST_MAX)));
}

/// Upstream: `getCostErrorMessage`.
fn cost_error_message(subject: &str, cost: u64, limit: u64) -> String {
    let factor = cost as f64 / limit as f64;
    let factor = match factor {
        _ if factor > 100.0 => "more than 100x".to_owned(),
        // More digits avoid the misleading "by factor of 1.0x".
        _ if factor < 1.5 => format!("{factor:.6}x"),
        _ => format!("{factor:.1}x"),
    };
    format!(
        "{subject} exceeds budget by factor of {factor} (try simplifying the rule, or adding maxItems, maxProperties, and \
         maxLength where arrays, maps, and strings are declared)"
    )
}

/// The position of a subschema within the root schema. Upstream: `CELSchemaContext`.
struct CelContext {
    level: SchemaLevel,
    /// Maximum number of values at this position in one object, if the schema bounds it.
    max_cardinality: Option<u64>,
    correlation: Correlation,
    types: Types,
}

/// The CEL type of a subschema. One that is derived for a schema with rules covers its subschemas too.
#[derive(Clone)]
enum Types {
    Underived,
    Derived(Arc<Schema>),
    /// There is none, for this reason.
    Missing(&'static str),
}

const UNCONVERTIBLE: &str = "internal error: failed to construct type information for x-kubernetes-validations rules: \
                             unable to convert structural schema to CEL declarations";

/// Whether a value can be correlated with its old value, as `oldSelf` requires.
#[derive(Clone)]
enum Correlation {
    Correlatable,
    /// Inside a list without map keys, or an object of an unknown map type. Holds the path of the outermost one.
    Uncorrelatable(String),
}

impl Correlation {
    /// Returns the correlation of the elements of the value at `path`.
    fn within(&self, path: &Path, is_correlatable: bool) -> Correlation {
        match self {
            Correlation::Correlatable if !is_correlatable => Correlation::Uncorrelatable(path.to_string()),
            inherited => inherited.clone(),
        }
    }
}

struct ExpressionCost {
    cost: u64,
    path: String,
}

struct RuleChecker<'e> {
    derive_types: fn(&Value, SchemaLevel) -> Option<Arc<Schema>>,
    libraries: Libraries,
    /// Sorted field paths of the errors that were already reported.
    error_paths: Vec<&'e str>,
    errors: &'e mut Errors,
    total: u64,
    expensive: Vec<ExpressionCost>,
}

impl RuleChecker<'_> {
    fn check_schema(&mut self, schema: &Props, path: &Path, context: &CelContext) {
        let rules = schema.x_kubernetes_validations();
        let types = match &context.types {
            Types::Underived if !rules.is_empty() => self.derive(schema, context.level),
            inherited => inherited.clone(),
        };
        self.check_subschemas(schema, &types, path, context);
        if rules.is_empty() || self.has_errors_under(path) {
            return;
        }

        let list = path.child(RULES);
        match types {
            Types::Derived(types) => rules
                .iter()
                .enumerate()
                .for_each(|(i, rule)| self.check_rule(rule, &types, &list.index(i), context)),
            Types::Missing(cause) => self.errors.push(FieldError::internal(list, cause)),
            Types::Underived => {}
        }
    }

    fn derive(&self, schema: &Props, level: SchemaLevel) -> Types {
        (self.derive_types)(schema, level).map_or(Types::Missing(UNCONVERTIBLE), Types::Derived)
    }

    fn check_subschemas(&mut self, schema: &Props, types: &Types, path: &Path, context: &CelContext) {
        let max_cardinality = context
            .max_cardinality
            .zip(max_elements(schema))
            .map(|(count, each)| count.saturating_mul(each));
        let child = |types: Types, is_correlatable: bool| CelContext {
            level: SchemaLevel::Value,
            max_cardinality,
            correlation: context.correlation.within(path, is_correlatable),
            types,
        };

        let element = || match types {
            Types::Derived(types) => types.inner().cloned().map_or(Types::Missing(NO_TYPE), Types::Derived),
            inherited => inherited.clone(),
        };
        if let Some(additional) = subschema(schema.additional_properties()) {
            self.check_schema(additional, &path.child(Props::ADDITIONAL_PROPERTIES), &child(element(), true));
        }

        let properties = path.child(Props::PROPERTIES);
        let has_known_map_type = matches!(schema.x_kubernetes_map_type(), None | Some("granular" | "atomic"));
        for (name, property) in schema.properties().iter() {
            let types = match types {
                Types::Derived(types) => types
                    .field(name)
                    .cloned()
                    .map_or_else(|| self.derive(property, SchemaLevel::Value), Types::Derived),
                inherited => inherited.clone(),
            };
            self.check_schema(property, &properties.key(name), &child(types, has_known_map_type));
        }

        if let Some(item) = subschema(schema.items()) {
            let context = child(element(), schema.x_kubernetes_list_type() == Some("map"));
            self.check_schema(item, &path.child(Props::ITEMS), &context);
        }
    }

    /// Returns whether an error was reported at or below `path`.
    fn has_errors_under(&self, path: &Path) -> bool {
        let path = path.to_string();
        let has_prefix = |start: String| {
            let first = self.error_paths.partition_point(|field| *field < start.as_str());
            self.error_paths.get(first).is_some_and(|field| field.starts_with(&start))
        };
        self.error_paths.binary_search(&path.as_str()).is_ok()
            || has_prefix(format!("{path}."))
            || has_prefix(format!("{path}["))
    }

    fn check_rule(&mut self, rule: &ValidationRule, types: &Arc<Schema>, path: &Path, context: &CelContext) {
        let optional = rule.optional_old_self().unwrap_or(false);
        let count = context.max_cardinality.unwrap_or_else(|| types.max_cardinality());
        let invalid =
            |key: &str, detail: &str| FieldError::invalid_rendered(path.child(key), &format_rule(rule), detail);
        let source = rule.rule();
        let mut uses_old = false;

        match Rule::check(source, types, optional, self.libraries) {
            Err(compile_error) => self.errors.push(invalid("rule", &compile_error)),
            Ok(Rule { returns: Type::Bool, cost, uses_old_self: uses }) => {
                uses_old = uses;
                self.record_cost("estimated rule cost", cost.saturating_mul(count), &path.child(ValidationRule::RULE));
                self.check_message_expression(rule.message_expression(), types, optional, path, &invalid);
            }
            Ok(_) => self.errors.push(invalid("rule", NOT_A_CONDITION)),
        }

        match (uses_old, &context.correlation) {
            (true, Correlation::Uncorrelatable(list)) => {
                let detail =
                    format!("oldSelf cannot be used on the uncorrelatable portion of the schema within {list}");
                self.errors
                    .push(FieldError::invalid(path.child(ValidationRule::RULE), &source.into(), &detail));
            }
            (false, _) if rule.optional_old_self().is_some() => {
                let detail = "may not be set if oldSelf is not used in rule";
                self.errors.push(FieldError::invalid(
                    path.child(ValidationRule::OPTIONAL_OLD_SELF),
                    &optional.into(),
                    detail,
                ));
            }
            _ => {}
        }
    }

    /// Checks a `messageExpression`. Its cost is counted once, regardless of cardinality.
    fn check_message_expression(
        &mut self,
        source: &str,
        types: &Arc<Schema>,
        optional: bool,
        path: &Path,
        invalid: &dyn Fn(&str, &str) -> FieldError,
    ) {
        const KEY: &str = "messageExpression";
        if source.is_empty() {
            return;
        }

        match Rule::check(source, types, optional, self.libraries) {
            Err(compile_error) => {
                let compile_error = compile_error.trim_start_matches("program ");
                self.errors.push(invalid(KEY, &format!("messageExpression {compile_error}")));
            }
            Ok(Rule { returns: Type::String, cost, .. }) => {
                self.record_cost("estimated messageExpression cost", cost, &path.child(KEY));
            }
            Ok(_) => self.errors.push(invalid(KEY, "messageExpression must evaluate to a string")),
        }
    }

    fn record_cost(&mut self, subject: &str, cost: u64, path: &Path) {
        if cost > RULE_COST_MAX {
            self.errors
                .push(FieldError::forbidden(path, &cost_error_message(subject, cost, RULE_COST_MAX)));
        }

        self.total = self.total.saturating_add(cost);
        if cost >= REPORTED_COST_MIN {
            self.expensive.push(ExpressionCost { cost, path: path.to_string() });
        }
    }
}

/// Returns how often each subschema can occur in one value, if that is bounded. Upstream: `extractMaxElements`.
fn max_elements(schema: &Props) -> Option<u64> {
    let limit = match schema.r#type() {
        "array" => schema.max_items()?,
        "object" if !schema.additional_properties().is_null() => schema.max_properties()?,
        _ => 1,
    };
    Some(u64::try_from(limit).unwrap_or(0))
}

/// Formats a rule as the JSON encoding of Go's `ValidationRule`.
fn format_rule(rule: &ValidationRule) -> String {
    let text = |text: &str| as_json(&text.into());
    format!(
        r#"{{"Rule":{},"Message":{},"MessageExpression":{},"Reason":{},"FieldPath":{},"OptionalOldSelf":{}}}"#,
        text(rule.rule()),
        text(rule.message()),
        text(rule.message_expression()),
        rule.reason().map_or_else(|| "null".to_owned(), text),
        text(rule.field_path()),
        Value::from(rule.optional_old_self())
    )
}

#[cfg(test)]
mod tests;
