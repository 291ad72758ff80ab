//! Evaluation of a schema's CEL rules (`x-kubernetes-validations`). Upstream: `schema/cel/validation.go`.

use std::collections::BTreeMap;
use std::sync::Arc;

use kuorum_cel::{Budget, Error, Program, Schema, Value as Cel};
use kuorum_schema::Value;
use kuorum_schema::api::apiextensions_v1::{JSONSchemaProps, ValidationRule};
use kuorum_schema::patch::gofmt::quote;

use super::openapi::{NIL_PATH, SchemaNode, ValuePath};
use super::structural::subschema;
use crate::field::{ErrorKind, Errors, FieldError};
use crate::path::Path;

/// Runtime cost limits per rule and per request. Upstream: `PerCallLimit`, `RuntimeCELCostBudget`.
const RULE_COST_MAX: u64 = 1_000_000;
const OBJECT_COST_MAX: u64 = 10_000_000;
/// A longer `messageExpression` result is discarded.
const MESSAGE_BYTES_MAX: usize = 5 * 1024;

/// The CEL rules of one schema node and of its descendants that have rules.
pub struct CelValidator {
    rules: Vec<Rule>,
    /// The CEL type of values at this node.
    schema: Arc<Schema>,
    /// The schema's `type`, for error messages.
    kind: String,
    properties: BTreeMap<String, CelValidator>,
    /// The rules of `additionalProperties`.
    additional: Option<Box<CelValidator>>,
    items: Option<Box<CelValidator>>,
}

struct Rule {
    program: Program,
    source: String,
    message: String,
    message_program: Option<Program>,
    /// The path that errors are reported at, relative to the value, such as `.max`.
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
        Self::compile_node(schema, None, true)
    }

    /// `types` is this node's CEL type, if it was already derived from an enclosing schema.
    fn compile_node(schema: &JSONSchemaProps, types: Option<Arc<Schema>>, root: bool) -> Option<CelValidator> {
        if !has_rules(schema) {
            return None;
        }
        let rules: Vec<&ValidationRule> = own_rules(schema).collect();
        // Types are derived only for nodes that have rules.
        let types = if rules.is_empty() { types } else { types.or_else(|| Schema::from_openapi(schema, root)) };
        let inner = types.as_ref().and_then(|types| types.inner().cloned());
        let compile_child = |child: &Value| Self::compile_node(subschema(child)?, inner.clone(), false).map(Box::new);
        let property = |(name, schema): (&str, &JSONSchemaProps)| {
            let types = types.as_ref().and_then(|types| types.field(name).cloned());
            Some((name.to_owned(), Self::compile_node(schema, types, false)?))
        };
        let properties = schema.properties().iter().filter_map(property).collect();
        let (additional, items) = (compile_child(schema.additional_properties()), compile_child(schema.items()));
        let types = types.filter(|_| !rules.is_empty()).unwrap_or_else(Schema::dynamic);
        Some(CelValidator {
            rules: rules.into_iter().filter_map(|rule| Rule::compile(rule, &types)).collect(),
            schema: types,
            kind: schema.r#type().to_owned(),
            properties,
            additional,
            items,
        })
    }

    /// Validates an object. Failures in parts that are unchanged from `old` are ratcheted, except for transition rules.
    pub fn validate(&self, node: &SchemaNode, new: &Value, old: Option<&Value>) -> Errors {
        CelEvaluation::run(self, CorrelatedValue { node, new, old, in_unchanged: false }, None, false)
    }

    /// Validates a schema's default value, which is at `path`.
    pub fn validate_default(schema: &JSONSchemaProps, default: &Value, path: &Path) -> Errors {
        let Some(validator) = Self::compile_node(schema, None, false) else { return Errors::new() };
        // The node is used only for correlation, and there is no old value.
        CelEvaluation::run(
            &validator,
            CorrelatedValue { node: &SchemaNode::default(), new: default, old: None, in_unchanged: false },
            Some(path),
            false,
        )
    }

    /// Returns the ratcheted failures, those in unchanged parts.
    pub fn validate_unchanged(&self, node: &SchemaNode, new: &Value, old: &Value) -> Errors {
        CelEvaluation::run(self, CorrelatedValue { node, new, old: Some(old), in_unchanged: false }, None, true)
    }
}

/// Yields the rules of a schema and of its `allOf`.
fn own_rules(schema: &JSONSchemaProps) -> impl Iterator<Item = &ValidationRule> {
    std::iter::once(schema).chain(schema.all_of()).flat_map(JSONSchemaProps::x_kubernetes_validations)
}

/// Returns whether a schema has rules at any depth.
fn has_rules(schema: &JSONSchemaProps) -> bool {
    own_rules(schema).next().is_some()
        || [schema.items(), schema.additional_properties()].into_iter().filter_map(subschema).any(has_rules)
        || schema.properties().iter().any(|(_, property)| has_rules(property))
}

impl Rule {
    /// Returns `None` for an invalid rule, which CRD validation has already rejected.
    fn compile(rule: &ValidationRule, schema: &Arc<Schema>) -> Option<Rule> {
        let optional_old = rule.optional_old_self().unwrap_or(false);
        let program = |source: &str| Program::parse_rule(source, schema, optional_old).ok();
        let message_expression = rule.message_expression();
        let message_program = Some(message_expression).filter(|source| !source.is_empty()).and_then(program);
        let program = program(rule.rule())?;
        Some(Rule {
            is_transition: program.uses("oldSelf"),
            program,
            source: rule.rule().trim().to_owned(),
            message: rule.message().trim().to_owned(),
            message_program,
            field_path: rule.field_path().to_owned(),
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
    /// Whether an enclosing value is unchanged. This is the only way to ratchet an item of a list without keys, which
    /// has no old value. Upstream: `shouldRatchetError`.
    in_unchanged: bool,
}

/// The state of one evaluation pass over an object.
struct CelEvaluation {
    budget_left: u64,
    /// Whether to evaluate only the ratcheted rules instead of the others.
    only_ratcheted: bool,
    errors: Errors,
}

impl CelEvaluation {
    fn run(
        validator: &CelValidator,
        correlated: CorrelatedValue<'_>,
        field_path: ValuePath<'_>,
        only_ratcheted: bool,
    ) -> Errors {
        let mut evaluation = CelEvaluation { budget_left: OBJECT_COST_MAX, only_ratcheted, errors: Errors::new() };
        // Errors found before the budget ran out are kept.
        let _ = evaluation.validate_node(validator, correlated, field_path);
        evaluation.errors
    }

    fn validate_node(
        &mut self,
        validator: &CelValidator,
        correlated: CorrelatedValue<'_>,
        field_path: ValuePath<'_>,
    ) -> Result<(), Error> {
        let CorrelatedValue { node, new, old, in_unchanged } = correlated;
        if new.is_null() {
            return Ok(());
        }
        let in_unchanged = in_unchanged || old.is_some_and(|old| node.is_unchanged(new, old));
        for rule in &validator.rules {
            // Transition rules are never ratcheted.
            if (in_unchanged && !rule.is_transition) == self.only_ratcheted {
                self.evaluate_rule(validator, rule, new, old, field_path)?;
            }
        }
        let root = Path::new("");
        let path = field_path.unwrap_or(&root);
        match new {
            Value::Array(values) => {
                let Some(items) = &validator.items else { return Ok(()) };
                let before = node.old_items(old);
                for (i, new) in values.iter().enumerate() {
                    let correlated = CorrelatedValue { node: node.item(), new, old: before.get(new), in_unchanged };
                    self.validate_node(items, correlated, Some(&path.index(i)))?;
                }
            }
            Value::Object(members) => {
                for (name, new) in members {
                    let correlated = CorrelatedValue {
                        node: node.member(name),
                        new,
                        old: old.and_then(|old| old.get(name)),
                        in_unchanged,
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
        let result = program.evaluate(variables, &budget);
        self.budget_left -= limit - budget.remaining();
        result
    }

    fn evaluate_rule(
        &mut self,
        validator: &CelValidator,
        rule: &Rule,
        new: &Value,
        old: Option<&Value>,
        field_path: ValuePath<'_>,
    ) -> Result<(), Error> {
        let before = old.filter(|old| !old.is_null()).map(|old| Cel::from_json(old, &validator.schema));
        let mut variables = vec![("self", Cel::from_json(new, &validator.schema))];
        match (rule.is_transition, rule.optional_old, before) {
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
        let field_name = field_path.map_or_else(|| NIL_PATH.to_owned(), Path::to_string);
        let invalid = |cause: String| FieldError::invalid(&field_name, &validator.kind.as_str().into(), &cause);
        let cause = match result {
            Ok(_) => match self.message(rule, &variables) {
                Ok(message) => {
                    self.errors.push(rule_error(rule, new, &field_name, field_path.is_none(), message));
                    return Ok(());
                }
                Err(_) if self.budget_left == 0 => format!("messageExpression evaluation {OUT_OF_BUDGET}"),
                Err(source) => format!("{OVER_CALL_LIMIT} messageExpression: {}", quote(source)),
            },
            Err(Error::Evaluation(cause)) => {
                self.errors.push(invalid(evaluation_failure(rule, &cause)));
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
        let evaluated_message =
            match rule.message_program.as_ref().map(|program| (program, self.evaluate(program, variables))) {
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

fn evaluation_failure(rule: &Rule, cause: &str) -> String {
    if cause.starts_with("no such overload") {
        let explanation = "call arguments did not match a supported operator, function or macro signature";
        return format!("'{cause}': {explanation} for rule: {}", rule.name());
    }
    format!("{cause} evaluating rule: {}", rule.name())
}

fn rule_error(rule: &Rule, value: &Value, field_name: &str, root: bool, message: String) -> FieldError {
    let field = match (rule.field_path.as_str(), root) {
        ("", _) => field_name.to_owned(),
        (relative_path, true) => relative_path.trim_start_matches('.').to_owned(),
        (relative_path, false) => format!("{field_name}{relative_path}"),
    };
    // Objects and lists are too long to include in a message.
    let is_scalar = !value.is_object() && !value.is_array();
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
mod tests {
    use super::*;
    use kuorum_schema::json;

    fn rules(a_schema: Value) -> (CelValidator, SchemaNode) {
        let schema = json!({"type": "object", "properties": {"spec": {"type": "object", "properties": {
            "a": a_schema, "b": {"type": "integer"}}}}});
        (
            CelValidator::compile(JSONSchemaProps::of(&schema)).unwrap(),
            SchemaNode::compile(JSONSchemaProps::of(&schema)),
        )
    }

    fn check(a_schema: &Value, new: Value, old: Option<Value>) -> Vec<String> {
        let object = |a: Value| json!({"spec": {"a": a}});
        let (rules, node) = rules(a_schema.clone());
        let errors = rules.validate(&node, &object(new), old.map(object).as_ref());
        errors.iter().map(FieldError::full_message).collect()
    }

    #[test]
    fn failed_rules_use_their_message_and_reason() {
        let with = |rule: Value| json!({"type": "integer", "x-kubernetes-validations": [rule]});
        for (rule, msg) in [
            (json!({"rule": "self < 5"}), "spec.a: Invalid value: 7: failed rule: self < 5"),
            (json!({"rule": "self < 5", "message": " too much "}), "spec.a: Invalid value: 7: too much"),
            (
                json!({"rule": "self < 5", "messageExpression": "'got ' + string(self)"}),
                "spec.a: Invalid value: 7: got 7",
            ),
            (json!({"rule": "self < 5", "message": "m", "messageExpression": "' '"}), "spec.a: Invalid value: 7: m"),
            (json!({"rule": "self < 5", "reason": "FieldValueForbidden"}), "spec.a: Forbidden: failed rule: self < 5"),
            (
                json!({"rule": "self / 0 == 1"}),
                r#"spec.a: Invalid value: "integer": division by zero evaluating rule: self / 0 == 1"#,
            ),
        ] {
            assert_eq!(check(&with(rule.clone()), json!(7), None), [msg], "{rule}");
        }
    }

    #[test]
    fn transition_rules_compare_with_old_self() {
        let none: [&str; 0] = [];
        let frozen = json!({"type": "string", "x-kubernetes-validations": [{"rule": "self == oldSelf"}]});
        assert_eq!(check(&frozen, json!("x"), None), none);
        assert_eq!(check(&frozen, json!("x"), Some(json!("x"))), none);
        assert_eq!(check(&frozen, json!("y"), Some(json!("x"))).len(), 1);
        let once = json!({"type": "string", "x-kubernetes-validations": [
            {"rule": "oldSelf.hasValue() || self == 'first'", "optionalOldSelf": true}]});
        assert_eq!(check(&once, json!("x"), None).len(), 1);
        let keyed = json!({"type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["k"],
            "items": {"type": "object", "properties": {"k": {"type": "string"}, "v": {"type": "integer"}},
                "x-kubernetes-validations": [{"rule": "self.v >= oldSelf.v", "message": "less", "fieldPath": ".v"}]}});
        let errors = check(&keyed, json!([{"k": "n", "v": 0}, {"k": "a", "v": 1}]), Some(json!([{"k": "a", "v": 2}])));
        assert_eq!(errors, ["spec.a[1].v: Invalid value: less"]);
    }

    #[test]
    fn ratcheted_failures_become_warnings() {
        let schema = json!({"type": "integer", "x-kubernetes-validations": [{"rule": "self < 5", "message": "much"}]});
        let (rules, node) = rules(schema);
        let (old, new) = (json!({"spec": {"a": 7, "b": 1}}), json!({"spec": {"a": 7, "b": 2}}));
        assert!(rules.validate(&node, &new, Some(&old)).is_empty());
        assert_eq!(rules.validate_unchanged(&node, &new, &old)[0].full_message(), "spec.a: Invalid value: 7: much");
    }

    #[test]
    fn message_expressions_count_toward_the_object_budget() {
        // Each message costs 900,000 or 1,100,000. The limits are 1,000,000 per call and 10,000,000 per object.
        let errors = |length: usize| {
            let rule = json!({"rule": "false", "messageExpression": format!("string(self.contains('{}'))", "b".repeat(length))});
            let list = json!({"type": "array", "items": {"type": "string", "x-kubernetes-validations": [rule]}});
            check(&list, json!(vec!["a".repeat(10_000); 20]), None)
        };
        let (within, above) = (errors(9_000), errors(11_000));
        assert_eq!((within.len(), above.len()), (12, 1));
        assert!(within[11].ends_with(&format!("messageExpression evaluation {OUT_OF_BUDGET}")), "{}", within[11]);
        assert!(above[0].contains("call cost exceeds limit for messageExpression: \"string("));
    }
}
