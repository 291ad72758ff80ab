//! Evaluation of a schema's CEL rules (`x-kubernetes-validations`). Upstream: `schema/cel/validation.go`.

mod programs;

use std::cell::LazyCell;
use std::sync::Arc;

use kuorum_cel::check::Type;
use kuorum_cel::{Budget, Dialect, Error, Libraries, Program, Schema, SchemaLevel, Value as Cel};
use kuorum_schema::Value;
use kuorum_schema::api::apiextensions_v1::{JSONSchemaProps, ValidationRule};
use kuorum_schema::changes::Change;
use kuorum_schema::features::Features;
use kuorum_schema::patch::gofmt::quote;

use self::programs::{SelfType, SharedProgram};
use super::field_path::{self, Notation};
use super::openapi::{NIL_PATH, SchemaNode, ValuePath, is_type_meta};
use super::properties::Properties;
use super::structural::subschema;
use crate::field::{ErrorKind, Errors, FieldError};
use crate::path::Path;

/// Runtime cost limits per rule and per request. Upstream: `PerCallLimit`, `RuntimeCELCostBudget`.
const RULE_COST_MAX: u64 = 1_000_000;
const OBJECT_COST_MAX: u64 = 10_000_000;
/// A longer `messageExpression` result is discarded.
const MESSAGE_BYTES_MAX: usize = 5 * 1024;

pub const NO_TYPE: &str = "failed to convert to declType for CEL validation rules";
pub const NOT_A_CONDITION: &str = "cel expression must evaluate to a bool";

type CompileRule<'a> = &'a dyn Fn(&ValidationRule, &JSONSchemaProps, &SelfType<'_>) -> Result<Rule, String>;

/// The CEL rules of one schema node and of its descendants that have rules.
pub struct CelValidator {
    /// An error is reported for every value that the rule applies to.
    rules: Box<[Result<Rule, String>]>,
    has_transition_rule: bool,
    /// The CEL type of values at this node.
    schema: Arc<Schema>,
    /// The schema's `type`, for error messages.
    kind: String,
    properties: Properties<CelValidator>,
    /// The rules of `additionalProperties`.
    additional: Option<Box<CelValidator>>,
    items: Option<Box<CelValidator>>,
}

struct Rule {
    program: SharedProgram,
    source: String,
    message: String,
    message_program: Option<SharedProgram>,
    /// The path that errors are reported at, relative to the value, such as `limits[cpu]`.
    field_path: String,
    reason: ErrorKind,
    /// Whether the rule references `oldSelf`.
    is_transition: bool,
    /// Whether `optionalOldSelf` is set.
    optional_old: bool,
}

/// Returns whether `error` prevents CEL evaluation, because a value has the wrong type or size. Upstream:
/// `hasBlockingErr`.
pub fn is_blocking(error: &FieldError) -> bool {
    use ErrorKind::{NotSupported, Required, TooLong, TooMany, TypeInvalid};
    matches!(error.kind, NotSupported | Required | TooLong | TooMany | TypeInvalid)
}

/// Returns the error that reports skipped rules.
pub fn rules_skipped_error() -> FieldError {
    let cause = "some validation rules were not checked because the object was invalid; correct the existing errors to \
               complete validation";
    FieldError::invalid(NIL_PATH, &Value::Null, cause)
}

impl CelValidator {
    /// Compiles the rules of a root schema. Returns `None` if it has none.
    pub fn compile(schema: &JSONSchemaProps) -> Option<CelValidator> {
        has_rules(schema)
            .then(|| Self::compile_node(schema, Schema::from_openapi(schema, SchemaLevel::Resource), &Rule::compile))
    }

    /// `types` is `None` if CEL has no type for this node.
    fn compile_node(schema: &JSONSchemaProps, types: Option<Arc<Schema>>, compile: CompileRule<'_>) -> CelValidator {
        let element = |child: &Value| {
            let child = subschema(child).filter(|child| has_rules(child))?;
            Some(Box::new(Self::compile_node(child, types.as_ref().and_then(|types| types.inner().cloned()), compile)))
        };

        let property = |(name, child): (&str, &JSONSchemaProps)| {
            let types = types
                .as_ref()?
                .field(name)
                .cloned()
                .or_else(|| Schema::from_openapi(child, SchemaLevel::Value))?;
            Some((name.to_owned(), Self::compile_node(child, Some(types), compile)))
        };

        let rules: Box<[_]> = match &types {
            Some(types) => compile_own_rules(schema, types, compile),
            None => own_rules(schema)
                .take(1)
                .map(|_| Err(format!("rule compiler initialization error: {NO_TYPE}")))
                .collect(),
        };

        CelValidator {
            kind: schema.r#type().to_owned(),
            properties: schema
                .properties()
                .iter()
                .filter(|(_, child)| has_rules(child))
                .filter_map(property)
                .collect(),
            additional: element(schema.additional_properties()),
            items: element(schema.items()),
            // Only the types of nodes that have rules stay in memory.
            schema: match types {
                Some(types) if !rules.is_empty() => types,
                _ => Schema::dynamic(),
            },
            has_transition_rule: rules.iter().flatten().any(|rule| rule.is_transition),
            rules,
        }
    }

    /// Validates an object. Failures in parts that are unchanged from `old` are ratcheted, except for transition rules.
    pub fn validate(
        &self,
        node: &SchemaNode,
        new: &Value,
        old: Option<&Value>,
        features: Features,
        errors: &mut Errors,
    ) {
        CelEvaluation::run(
            self,
            features,
            CorrelatedValue { node, new, old, is_unchanged: Some(&|| false) },
            None,
            errors,
        );
    }

    /// Validates a schema's default, which is at `path`, as an unchanged value and then as a new one.
    pub fn validate_default(schema: &JSONSchemaProps, node: &SchemaNode, features: Features, path: &Path) -> Errors {
        let new = schema.default();
        let mut errors = Errors::new();
        if !has_rules(schema) {
            return errors;
        }

        let libraries = Libraries::for_stored_expressions(features);
        let compile: CompileRule<'_> = &|rule, schema, types| Rule::check_and_compile(rule, schema, types, libraries);
        let validator = Self::compile_node(schema, Schema::from_openapi(schema, SchemaLevel::Value), compile);
        for old in [Some(new), None] {
            if errors.is_empty() {
                CelEvaluation::run(
                    &validator,
                    features,
                    CorrelatedValue { node, new, old, is_unchanged: None },
                    Some(path),
                    &mut errors,
                );
            }
        }
        errors
    }
}

fn compile_own_rules(
    schema: &JSONSchemaProps,
    types: &Arc<Schema>,
    compile: CompileRule<'_>,
) -> Box<[Result<Rule, String>]> {
    // Many nodes only lead to others with rules, and need no digest of their type.
    if own_rules(schema).next().is_none() {
        return Box::default();
    }

    let self_type = SelfType::new(types);
    own_rules(schema)
        .filter(|rule| !rule.rule().trim().is_empty())
        .map(|rule| compile(rule, schema, &self_type).map_err(|error| format!("rule compile error: {error}")))
        .collect()
}

/// Yields the rules of a schema and of its `allOf`.
fn own_rules(schema: &JSONSchemaProps) -> impl Iterator<Item = &ValidationRule> {
    std::iter::once(schema)
        .chain(schema.all_of())
        .flat_map(JSONSchemaProps::x_kubernetes_validations)
}

/// Returns whether a schema has rules at any depth.
fn has_rules(schema: &JSONSchemaProps) -> bool {
    own_rules(schema).next().is_some()
        || [schema.items(), schema.additional_properties()]
            .into_iter()
            .filter_map(subschema)
            .any(has_rules)
        || schema.properties().iter().any(|(_, property)| has_rules(property))
}

impl Rule {
    /// Compiles a rule that CRD validation has not checked yet.
    fn check_and_compile(
        rule: &ValidationRule,
        schema: &JSONSchemaProps,
        types: &SelfType<'_>,
        libraries: Libraries,
    ) -> Result<Rule, String> {
        let optional_old = rule.optional_old_self().unwrap_or(false);
        match kuorum_cel::Rule::check(rule.rule(), types.schema, optional_old, libraries)?.returns {
            Type::Bool => Self::compile(rule, schema, types),
            _ => Err(NOT_A_CONDITION.into()),
        }
    }

    fn compile(rule: &ValidationRule, schema: &JSONSchemaProps, types: &SelfType<'_>) -> Result<Rule, String> {
        let optional_old = rule.optional_old_self().unwrap_or(false);
        let program = |source: &str| types.compile(source, optional_old);
        let message_expression = Some(rule.message_expression()).filter(|source| !source.is_empty());
        let message_program = message_expression.and_then(|source| program(source).ok());

        let program = program(rule.rule())?;
        let field = field_path::resolve(schema, rule.field_path(), Notation::DotsOrBrackets);
        Ok(Rule {
            is_transition: program.uses("oldSelf"),
            program,
            source: rule.rule().trim().to_owned(),
            message: rule.message().trim().to_owned(),
            message_program,
            field_path: field.map(|(_, path)| path).unwrap_or_default(),
            reason: match rule.reason().unwrap_or_default() {
                "FieldValueForbidden" => ErrorKind::Forbidden,
                "FieldValueRequired" => ErrorKind::Required,
                "FieldValueDuplicate" => ErrorKind::Duplicate,
                _ => ErrorKind::Invalid,
            },
            optional_old,
        })
    }

    /// Returns the text that identifies the rule in error messages.
    fn name(&self) -> &str {
        if self.message.is_empty() { &self.source } else { &self.message }
    }
}

/// A value with its schema and the old value that corresponds to it.
#[derive(Clone, Copy)]
struct CorrelatedValue<'a> {
    node: &'a SchemaNode,
    new: &'a Value,
    old: Option<&'a Value>,
    /// Tells whether the nearest value that has an old one is unchanged, or is `None` where nothing is ratcheted. An
    /// item of a list without keys has no old value. Upstream: `shouldRatchetError`.
    is_unchanged: Option<&'a dyn Fn() -> bool>,
}

/// The state of the evaluation of one object.
struct CelEvaluation<'e> {
    budget_left: u64,
    shows_values: bool,
    dialect: Dialect,
    errors: &'e mut Errors,
}

impl CelEvaluation<'_> {
    fn run(
        validator: &CelValidator,
        features: Features,
        correlated: CorrelatedValue<'_>,
        field_path: ValuePath<'_>,
        errors: &mut Errors,
    ) {
        let shows_values = features.has(Change::VALUE_IN_RULE_ERRORS);
        let dialect = Dialect::of(features);
        // Errors found before the budget ran out are kept.
        let _ = CelEvaluation { budget_left: OBJECT_COST_MAX, shows_values, dialect, errors }
            .validate_node(validator, correlated, field_path);
    }

    fn validate_node(
        &mut self,
        validator: &CelValidator,
        correlated: CorrelatedValue<'_>,
        field_path: ValuePath<'_>,
    ) -> Result<(), Error> {
        let CorrelatedValue { node, new, old, is_unchanged } = correlated;
        if new.is_null() {
            return Ok(());
        }

        // Values are compared only once a rule has failed.
        let compared = LazyCell::new(|| old.is_some_and(|old| node.is_unchanged(new, old)));
        let compare: &dyn Fn() -> bool = &|| *compared;
        let is_unchanged = if old.is_some() && is_unchanged.is_some() {
            Some(compare)
        } else {
            is_unchanged
        };

        for rule in &validator.rules {
            match rule {
                Ok(rule) => {
                    self.evaluate_rule(validator, rule, CorrelatedValue { node, new, old, is_unchanged }, field_path)?
                }
                Err(cause) => self.errors.push(unevaluated_error(validator, field_path, cause)),
            }
        }

        let root = Path::new("");
        let path = field_path.unwrap_or(&root);
        match new {
            Value::Array(values) => {
                let Some(items) = &validator.items else { return Ok(()) };
                let before = node.old_items(old);
                for (i, new) in values.iter().enumerate() {
                    let correlated = CorrelatedValue { node: node.item(), new, old: before.get(new), is_unchanged };
                    self.validate_node(items, correlated, Some(&path.index(i)))?;
                }
            }
            Value::Object(members) => {
                for (name, new) in members {
                    let correlated = CorrelatedValue {
                        node: node.member(name),
                        new,
                        old: old.and_then(|old| old.get(name)),
                        is_unchanged: if is_type_meta(field_path, name) { None } else { is_unchanged },
                    };
                    if let Some(property) = validator.properties.get(name.as_str()) {
                        let path = field_path.map_or_else(|| Path::new(name), |field_path| field_path.child(name));
                        self.validate_node(property, correlated, Some(&path))?;
                    } else if let Some(additional) = &validator.additional {
                        self.validate_node(additional, correlated, Some(&path.key(name)))?;
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Evaluates a rule or its message, and charges the object's budget.
    fn evaluate<'a>(&mut self, program: &'a Program, variables: &[(&'a str, Cel<'a>)]) -> Result<Cel<'a>, Error> {
        let limit = self.budget_left.min(RULE_COST_MAX);
        let budget = Budget::new(limit);
        let result = program.evaluate(variables, &budget, self.dialect);
        self.budget_left -= limit - budget.remaining();
        result
    }

    fn evaluate_rule(
        &mut self,
        validator: &CelValidator,
        rule: &Rule,
        CorrelatedValue { new, old, is_unchanged, .. }: CorrelatedValue<'_>,
        field_path: ValuePath<'_>,
    ) -> Result<(), Error> {
        let before = old
            .filter(|old| !old.is_null())
            .map(|old| Cel::from_json(old, &validator.schema));

        let mut variables = vec![("self", Cel::from_json(new, &validator.schema))];
        match (rule.is_transition, rule.optional_old, before.clone()) {
            (false, ..) => {}
            (true, true, before) => variables.push(("oldSelf", Cel::optional(before))),
            (true, false, Some(before)) => variables.push(("oldSelf", before)),
            // A transition rule is skipped if there is no old value.
            (true, false, None) => return Ok(()),
        }

        let result = self.evaluate(&rule.program, &variables);
        if result.as_ref().is_ok_and(|value| value.as_bool() == Some(true)) {
            return Ok(());
        }

        // A message sees the plain old value, and only beside a transition rule.
        variables.truncate(1);
        if validator.has_transition_rule
            && let Some(before) = before
        {
            variables.push(("oldSelf", before));
        }

        let invalid = |cause: String| unevaluated_error(validator, field_path, &cause);
        let cause = match result {
            Ok(_) => match self.message(rule, &variables) {
                Ok(message) => {
                    let error = rule_error(validator, rule, self.shows_values.then_some(new), field_path, message);
                    if !rule.is_transition && is_unchanged.is_some_and(|is_unchanged| is_unchanged()) {
                        self.errors.ratcheted.get_or_insert_default().push(error);
                    } else {
                        self.errors.push(error);
                    }
                    return Ok(());
                }
                Err(_) if self.budget_left == 0 => format!("messageExpression evaluation {OUT_OF_BUDGET}"),
                Err(source) => format!("{OVER_CALL_LIMIT} messageExpression: {}", quote(source)),
            },
            Err(Error::Evaluation(cause)) => {
                self.errors.push(invalid(format!("{cause} evaluating rule: {}", rule.name())));
                return Ok(());
            }
            Err(Error::NoOverload(cause)) => {
                self.errors
                    .push(invalid(format!("'{cause}': {NO_OVERLOAD} for rule: {}", rule.name())));
                return Ok(());
            }
            Err(Error::OverBudget) if self.budget_left == 0 => format!("validation {OUT_OF_BUDGET}"),
            Err(error) => format!("'{error}': {OVER_CALL_LIMIT} rule: {}", rule.name()),
        };
        self.errors.push(invalid(cause));
        Err(Error::OverBudget)
    }

    /// Returns the message of a failed rule, or as the error the source of a `messageExpression` that exceeded the
    /// budget.
    fn message<'a>(&mut self, rule: &'a Rule, variables: &[(&'a str, Cel<'a>)]) -> Result<String, &'a str> {
        let evaluated_message = match rule
            .message_program
            .as_ref()
            .map(|program| (program, self.evaluate(program, variables)))
        {
            Some((program, Err(Error::OverBudget))) => return Err(program.source()),
            evaluated => evaluated.and_then(|(_, evaluated_message)| evaluated_message.ok()),
        };

        let evaluated_message = evaluated_message.as_ref().and_then(Cel::as_str).map(str::trim);
        let evaluated_message = evaluated_message
            .filter(|text| !text.is_empty() && text.len() <= MESSAGE_BYTES_MAX && !text.contains('\n'));
        Ok(match evaluated_message.unwrap_or(&rule.message) {
            "" => format!("failed rule: {}", rule.source),
            message => message.to_owned(),
        })
    }
}

const OUT_OF_BUDGET: &str = "failed due to running out of cost budget, no further validation rules will be run";
const OVER_CALL_LIMIT: &str = "no further validation rules will be run due to call cost exceeds limit for";
const NO_OVERLOAD: &str = "call arguments did not match a supported operator, function or macro signature";

/// Reports a rule that gave no result. Such an error is never ratcheted.
fn unevaluated_error(validator: &CelValidator, path: ValuePath<'_>, cause: &str) -> FieldError {
    FieldError::invalid(
        path.map_or_else(|| NIL_PATH.to_owned(), Path::to_string),
        &validator.kind.as_str().into(),
        cause,
    )
}

/// Without a `value`, the error shows its type.
fn rule_error(
    validator: &CelValidator,
    rule: &Rule,
    value: Option<&Value>,
    path: ValuePath<'_>,
    message: String,
) -> FieldError {
    let field = match (path, rule.field_path.as_str()) {
        (None, "") => NIL_PATH.to_owned(),
        (None, relative) => relative.to_owned(),
        (Some(path), "") => path.to_string(),
        (Some(path), relative) => format!("{path}.{relative}"),
    };

    // Objects and lists are too long to include in a message.
    let is_scalar = value.is_none() || !matches!(validator.kind.as_str(), "object" | "array");
    let type_name = Value::from(validator.kind.as_str());
    let value = value.unwrap_or(&type_name);
    match rule.reason {
        ErrorKind::Forbidden => FieldError::forbidden(field, &message),
        ErrorKind::Required => FieldError::required(field, &message),
        ErrorKind::Duplicate if is_scalar => FieldError::duplicate(field, value),
        ErrorKind::Duplicate => FieldError::duplicate_without_value(field),
        _ if is_scalar => FieldError::invalid(field, value, &message),
        _ => FieldError::invalid_without_value(field, &message),
    }
}

#[cfg(test)]
mod tests;
