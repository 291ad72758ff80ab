//! `x-kubernetes-validations`: the rules of a schema that are CEL expressions.

use std::collections::BTreeMap;
use std::sync::Arc;

use kuorum_cel::{Budget, Error, Program, Schema, Value as Cel};
use kuorum_schema::patch::gofmt::quote;
use serde_json::Value;

use super::rules::{At, NOWHERE, Node};
use crate::field::{ErrorKind, Errors, FieldError};
use crate::path::Path;
use crate::value::{flag, items, text};

/// What one rule may cost, and all rules of a request together.
const RULE_COST_MAX: u64 = 1_000_000;
const OBJECT_COST_MAX: u64 = 10_000_000;
/// Longer messages of expressions are not shown.
const MESSAGE_BYTES_MAX: usize = 5 * 1024;

/// The rules of one level of a schema, and of those below it that have any.
pub struct Expressions {
    rules: Vec<Rule>,
    /// How values of this level are typed.
    schema: Arc<Schema>,
    /// As the schema spells it, for messages.
    kind: String,
    properties: BTreeMap<String, Expressions>,
    /// Of values whose names are not among the properties.
    additional: Option<Box<Expressions>>,
    items: Option<Box<Expressions>>,
}

struct Rule {
    program: Program,
    source: String,
    message: String,
    message_program: Option<Program>,
    /// `.max`: what is complained of, below the value.
    field_path: String,
    reason: ErrorKind,
    /// It compares with the value before.
    is_transition: bool,
    /// The value before may be missing.
    optional_old: bool,
}

/// Complaints that keep expressions from being evaluated: values are not what their types say, or too many.
pub fn is_blocking(error: &FieldError) -> bool {
    use ErrorKind::{NotSupported, Required, TooLong, TooMany, TypeInvalid};
    matches!(error.kind, NotSupported | Required | TooLong | TooMany | TypeInvalid)
}

/// What is said then.
pub fn not_checked() -> FieldError {
    let why = "some validation rules were not checked because the object was invalid; correct the existing errors to \
               complete validation";
    FieldError::invalid(NOWHERE, &Value::Null, why)
}

impl Expressions {
    /// The rules of the schema of whole objects; `None`: there are none.
    pub fn compile(schema: &Value) -> Option<Expressions> {
        Self::level(schema, None, true)
    }

    /// `types`: what expressions know of the values, if a schema around this one was looked at.
    fn level(schema: &Value, types: Option<Arc<Schema>>, root: bool) -> Option<Expressions> {
        if !has_rules(schema) {
            return None;
        }
        let combined = self::items(schema, "allOf").iter().flat_map(|schema| self::items(schema, RULES));
        let rules: Vec<&Value> = self::items(schema, RULES).iter().chain(combined).collect();
        // Only what has rules is worth a look.
        let types = if rules.is_empty() { types } else { types.or_else(|| Schema::of(schema, root)) };
        let inner = types.as_ref().and_then(|types| types.inner().cloned());
        let below = |key: &str| {
            let schema = schema.get(key).filter(|schema| schema.is_object())?;
            Self::level(schema, inner.clone(), false).map(Box::new)
        };
        let property = |(name, schema): (&String, &Value)| {
            let types = types.as_ref().and_then(|types| types.field(name).cloned());
            Some((name.clone(), Self::level(schema, types, false)?))
        };
        let properties = schema["properties"].as_object().into_iter().flatten().filter_map(property).collect();
        let (additional, items) = (below("additionalProperties"), below("items"));
        let types = types.filter(|_| !rules.is_empty()).unwrap_or_else(Schema::dynamic);
        Some(Expressions {
            rules: rules.into_iter().filter_map(|rule| Rule::compile(rule, &types)).collect(),
            schema: types,
            kind: text(schema, "type").to_owned(),
            properties,
            additional,
            items,
        })
    }

    /// Complaints about an object; not about parts that are as in `old`, but for what is forbidden to become.
    pub fn validate(&self, node: &Node, new: &Value, old: Option<&Value>) -> Errors {
        Walk::run(self, Pair { node, new, old, in_unchanged: false }, None, false)
    }

    /// Complaints about the default that a schema has, which is at `path`.
    pub fn validate_default(schema: &Value, default: &Value, path: &Path) -> Errors {
        let Some(level) = Self::level(schema, None, false) else { return Errors::new() };
        // Without an old value, nothing is asked of the node.
        Walk::run(
            &level,
            Pair { node: &Node::default(), new: default, old: None, in_unchanged: false },
            Some(path),
            false,
        )
    }

    /// Complaints about the parts that are as they were.
    pub fn validate_unchanged(&self, node: &Node, new: &Value, old: &Value) -> Errors {
        Walk::run(self, Pair { node, new, old: Some(old), in_unchanged: false }, None, true)
    }
}

const RULES: &str = "x-kubernetes-validations";

/// Whether there are rules in a schema, at any level.
fn has_rules(schema: &Value) -> bool {
    !items(schema, RULES).is_empty()
        || items(schema, "allOf").iter().any(|schema| !items(schema, RULES).is_empty())
        || ["items", "additionalProperties"].iter().any(|key| schema.get(key).is_some_and(has_rules))
        || schema["properties"].as_object().is_some_and(|properties| properties.values().any(has_rules))
}

impl Rule {
    /// `None` for what cannot be read: it was refused when the definition was written.
    fn compile(rule: &Value, schema: &Arc<Schema>) -> Option<Rule> {
        let optional_old = flag(rule, "optionalOldSelf");
        let program = |source: &str| Program::of_rule(source, schema, optional_old).ok();
        let message_expression = text(rule, "messageExpression");
        let message_program = Some(message_expression).filter(|source| !source.is_empty()).and_then(program);
        let program = program(text(rule, "rule"))?;
        Some(Rule {
            is_transition: program.uses("oldSelf"),
            program,
            source: text(rule, "rule").trim().to_owned(),
            message: text(rule, "message").trim().to_owned(),
            message_program,
            field_path: text(rule, "fieldPath").to_owned(),
            reason: match text(rule, "reason") {
                "FieldValueForbidden" => ErrorKind::Forbidden,
                "FieldValueRequired" => ErrorKind::Required,
                "FieldValueDuplicate" => ErrorKind::Duplicate,
                _ => ErrorKind::Invalid,
            },
            optional_old,
        })
    }

    /// How messages name the rule.
    fn name(&self) -> &str {
        if self.message.is_empty() { &self.source } else { &self.message }
    }
}

/// A value with its schema and the old value that corresponds to it.
#[derive(Clone, Copy)]
struct Pair<'a> {
    node: &'a Node,
    new: &'a Value,
    old: Option<&'a Value>,
    /// The value is part of an unchanged one. Nothing else tells that an item of a list without keys is unchanged
    /// (upstream's `shouldRatchetError`).
    in_unchanged: bool,
}

/// One pass over an object.
struct Walk {
    left: u64,
    /// Of the parts that have not changed, instead of the others.
    unchanged: bool,
    errors: Errors,
}

impl Walk {
    fn run(expressions: &Expressions, pair: Pair<'_>, at: At<'_>, unchanged: bool) -> Errors {
        let mut walk = Walk { left: OBJECT_COST_MAX, unchanged, errors: Errors::new() };
        // Out of budget: what was found stands.
        let _ = walk.level(expressions, pair, at);
        walk.errors
    }

    fn level(&mut self, level: &Expressions, pair: Pair<'_>, at: At<'_>) -> Result<(), Error> {
        let Pair { node, new, old, in_unchanged } = pair;
        if new.is_null() {
            return Ok(());
        }
        let in_unchanged = in_unchanged || old.is_some_and(|old| node.is_unchanged(new, old));
        for rule in &level.rules {
            // Transition rules are never ratcheted.
            if (in_unchanged && !rule.is_transition) == self.unchanged {
                self.rule(level, rule, new, old, at)?;
            }
        }
        let root = Path::new("");
        let path = at.unwrap_or(&root);
        match new {
            Value::Array(values) => {
                let Some(items) = &level.items else { return Ok(()) };
                let before = node.old_items(old);
                for (i, new) in values.iter().enumerate() {
                    let pair = Pair { node: node.item(), new, old: before.get(new), in_unchanged };
                    self.level(items, pair, Some(&path.index(i)))?;
                }
            }
            Value::Object(members) => {
                for (name, new) in members {
                    let pair =
                        Pair { node: node.member(name), new, old: old.and_then(|old| old.get(name)), in_unchanged };
                    if let Some(property) = level.properties.get(name) {
                        let path = at.map_or_else(|| Path::new(name), |at| at.child(name));
                        self.level(property, pair, Some(&path))?;
                    } else if let Some(additional) = &level.additional {
                        self.level(additional, pair, Some(&path.key(name)))?;
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Evaluates a rule or its message, and charges the object's budget.
    fn evaluate<'a>(&mut self, program: &'a Program, variables: &[(&'a str, Cel<'a>)]) -> Result<Cel<'a>, Error> {
        let limit = self.left.min(RULE_COST_MAX);
        let budget = Budget::new(limit);
        let outcome = program.evaluate(variables, &budget);
        self.left -= limit - budget.left();
        outcome
    }

    fn rule(
        &mut self,
        level: &Expressions,
        rule: &Rule,
        new: &Value,
        old: Option<&Value>,
        at: At<'_>,
    ) -> Result<(), Error> {
        let before = old.filter(|old| !old.is_null()).map(|old| Cel::of(old, &level.schema));
        let mut variables = vec![("self", Cel::of(new, &level.schema))];
        match (rule.is_transition, rule.optional_old, before) {
            (false, ..) => {}
            (true, true, before) => variables.push(("oldSelf", Cel::optional(before))),
            (true, false, Some(before)) => variables.push(("oldSelf", before)),
            // There is nothing that it could be compared with.
            (true, false, None) => return Ok(()),
        }
        let outcome = self.evaluate(&rule.program, &variables);
        if outcome.as_ref().is_ok_and(|value| value.as_bool() == Some(true)) {
            return Ok(());
        }
        let place = at.map_or_else(|| NOWHERE.to_owned(), Path::to_string);
        let invalid = |why: String| FieldError::invalid(&place, &level.kind.as_str().into(), &why);
        let why = match outcome {
            Ok(_) => match self.message(rule, &variables) {
                Ok(message) => {
                    self.errors.push(complaint(rule, new, &place, at.is_none(), message));
                    return Ok(());
                }
                Err(_) if self.left == 0 => format!("messageExpression evaluation {OUT_OF_BUDGET}"),
                Err(source) => format!("{OVER_CALL_LIMIT} messageExpression: {}", quote(source)),
            },
            Err(Error::Evaluation(why)) => {
                self.errors.push(invalid(evaluation_failure(rule, &why)));
                return Ok(());
            }
            Err(Error::OverBudget) if self.left == 0 => format!("validation {OUT_OF_BUDGET}"),
            Err(error) => format!("'{error}': {OVER_CALL_LIMIT} rule: {}", rule.name()),
        };
        self.errors.push(invalid(why));
        Err(Error::OverBudget)
    }

    /// The message of a failed rule. The error is the source of a `messageExpression` that exceeded the budget.
    fn message<'a>(&mut self, rule: &'a Rule, variables: &[(&'a str, Cel<'a>)]) -> Result<String, &'a str> {
        let made = match rule.message_program.as_ref().map(|program| (program, self.evaluate(program, variables))) {
            Some((program, Err(Error::OverBudget))) => return Err(program.source()),
            evaluated => evaluated.and_then(|(_, made)| made.ok()),
        };
        let made = made.as_ref().and_then(Cel::as_str).map(str::trim);
        let made = made.filter(|text| !text.is_empty() && text.len() <= MESSAGE_BYTES_MAX && !text.contains('\n'));
        Ok(match made.unwrap_or(&rule.message) {
            "" => format!("failed rule: {}", rule.source),
            message => message.to_owned(),
        })
    }
}

const OUT_OF_BUDGET: &str = "failed due to running out of cost budget, no further validation rules will be run";
const OVER_CALL_LIMIT: &str = "no further validation rules will be run due to call cost exceeds limit for";

fn evaluation_failure(rule: &Rule, why: &str) -> String {
    if why.starts_with("no such overload") {
        let what = "call arguments did not match a supported operator, function or macro signature";
        return format!("'{why}': {what} for rule: {}", rule.name());
    }
    format!("{why} evaluating rule: {}", rule.name())
}

fn complaint(rule: &Rule, value: &Value, place: &str, root: bool, message: String) -> FieldError {
    let field = match (rule.field_path.as_str(), root) {
        ("", _) => place.to_owned(),
        (below, true) => below.trim_start_matches('.').to_owned(),
        (below, false) => format!("{place}{below}"),
    };
    // Values with parts are too long for a message.
    let shown = !value.is_object() && !value.is_array();
    match rule.reason {
        ErrorKind::Forbidden => FieldError::forbidden(field, &message),
        ErrorKind::Required => FieldError::required(field, &message),
        ErrorKind::Duplicate if shown => FieldError::duplicate(field, value),
        ErrorKind::Duplicate => FieldError::duplicate_alone(field),
        _ if shown => FieldError::invalid(field, value, &message),
        _ => FieldError::invalid_alone(field, &message),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn rules(of_a: Value) -> (Expressions, Node) {
        let schema = json!({"type": "object", "properties": {"spec": {"type": "object", "properties": {
            "a": of_a, "b": {"type": "integer"}}}}});
        (Expressions::compile(&schema).unwrap(), Node::compile(&schema))
    }

    fn check(of_a: &Value, new: Value, old: Option<Value>) -> Vec<String> {
        let object = |a: Value| json!({"spec": {"a": a}});
        let (rules, node) = rules(of_a.clone());
        let errors = rules.validate(&node, &object(new), old.map(object).as_ref());
        errors.iter().map(FieldError::full).collect()
    }

    #[test]
    fn rules_complain_in_their_own_words() {
        let with = |rule: Value| json!({"type": "integer", "x-kubernetes-validations": [rule]});
        for (rule, complaint) in [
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
            assert_eq!(check(&with(rule.clone()), json!(7), None), [complaint], "{rule}");
        }
    }

    #[test]
    fn changes_are_compared_with_the_past() {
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
    fn what_was_there_before_is_only_warned_of() {
        let schema = json!({"type": "integer", "x-kubernetes-validations": [{"rule": "self < 5", "message": "much"}]});
        let (rules, node) = rules(schema);
        let (old, new) = (json!({"spec": {"a": 7, "b": 1}}), json!({"spec": {"a": 7, "b": 2}}));
        assert!(rules.validate(&node, &new, Some(&old)).is_empty());
        assert_eq!(rules.validate_unchanged(&node, &new, &old)[0].full(), "spec.a: Invalid value: 7: much");
    }

    #[test]
    fn messages_are_charged_to_the_budget_of_the_object() {
        // Each message costs 900,000 or 1,100,000, of 1,000,000 for a call and 10,000,000 for the object.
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
