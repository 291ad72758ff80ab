//! Recursive validation of a value against its schema.

use std::collections::HashSet;

use kuorum_schema::changes::Change;
use kuorum_schema::features::Features;
use kuorum_schema::formats;
use kuorum_schema::gofmt::quote;
use kuorum_schema::{Map, Value};

use super::ratcheting::is_type_meta;
use super::{Pattern, SchemaNode};
use crate::field::{Errors, FieldError};
use crate::path::Path;

/// The result of validating a value.
#[derive(Default)]
pub struct CheckResult {
    pub errors: Errors,
    /// The number of checks performed. Among failing alternatives, the one that got furthest is reported.
    pub checks: usize,
}

impl CheckResult {
    /// Merges another result into this one.
    pub fn merge(&mut self, mut other: CheckResult) {
        self.checks += other.checks;
        self.errors.append(&mut other.errors);
    }

    pub fn push(&mut self, error: FieldError) {
        self.errors.push(error);
    }
}

/// The path of a value relative to the validated root, or `None` for the root.
pub type ValuePath<'a> = Option<&'a Path<'a>>;

/// Validates values and builds the field paths of their errors.
#[derive(Clone, Copy)]
pub struct SchemaValidator<'a> {
    /// The path of the validated root within the object.
    base: &'a str,
    /// Whether numbers must fit their type and format.
    pub(super) checks_ranges: bool,
    knows_name_formats: bool,
    has_minimum_reasons: bool,
    /// For a default, upstream keeps unknown formats and ignores `x-kubernetes-int-or-string`.
    is_default: bool,
}

impl<'a> SchemaValidator<'a> {
    /// Returns a validator for the part of an object at `base`, which is empty for the root.
    pub fn new(base: &'a str, features: Features) -> Self {
        SchemaValidator {
            base,
            checks_ranges: features.has(Change::CRD_NUMERIC_FORMATS),
            knows_name_formats: features.has(Change::CRD_NAME_FORMATS),
            has_minimum_reasons: features.has(Change::CRD_MINIMUM_REASONS),
            is_default: false,
        }
    }

    pub fn for_default(base: &'a str, features: Features) -> Self {
        SchemaValidator { is_default: true, ..Self::new(base, features) }
    }

    /// Errors in parts that are unchanged from `old` are ratcheted, so that objects stay updatable after their schema
    /// is tightened.
    pub fn validate(&self, node: &SchemaNode, value: &Value, old: Option<&Value>) -> Errors {
        let mut errors = self.check_node(node, value, None, None).errors;
        // Most updates are valid, so compare with `old` only after a failure.
        if !errors.is_empty() && old.is_some() {
            errors = self.check_ratcheted(node, value, old, None).errors;
        }

        // Several schemas of an `allOf` can report the same error.
        let mut seen = HashSet::new();
        errors.retain(|error| seen.insert(error.full_message()));
        errors
    }

    /// Returns the format that is in force, or an empty string.
    fn format<'n>(&self, node: &'n SchemaNode) -> &'n str {
        let is_known = if self.checks_ranges {
            node.has_known_format
        } else {
            formats::validator(&node.format).is_some()
        };

        let is_too_new = !self.knows_name_formats && node.format.starts_with("k8s");
        if (is_known && !is_too_new) || self.is_default {
            &node.format
        } else {
            ""
        }
    }

    /// Returns the path as it appears in the message.
    pub fn name(&self, field_path: ValuePath<'_>) -> String {
        field_path.map(Path::to_string).unwrap_or_default()
    }

    /// Returns the path as it appears in the status cause.
    pub fn field(&self, field_path: ValuePath<'_>) -> String {
        match (self.base, self.name(field_path)) {
            ("", name) if name.is_empty() => NIL_PATH.to_owned(),
            ("", name) => name,
            (base, name) if name.is_empty() => base.to_owned(),
            (base, name) => format!("{base}.{}", name.strip_prefix('.').unwrap_or(&name)),
        }
    }

    /// Builds an error of the form `spec.a in body should be …`.
    pub fn invalid(&self, field_path: ValuePath<'_>, value: &Value, should: &str) -> FieldError {
        FieldError::invalid(self.field(field_path), value, &format!("{} in body {should}", self.name(field_path)))
    }

    /// Builds an error that is not tied to a field.
    pub fn root_error(&self, detail: &str) -> FieldError {
        FieldError::invalid(self.field(None), &"".into(), detail)
    }

    fn wrong_type(&self, field_path: ValuePath<'_>, expected: &str, actual: &str) -> FieldError {
        let detail = format!("{} in body must be of type {expected}: {}", self.name(field_path), quote(actual));
        FieldError::type_invalid(self.field(field_path), &actual.into(), &detail)
    }

    /// Like [`SchemaValidator::check_node`], but drops the errors of an unchanged value.
    fn check_ratcheted(
        &self,
        node: &SchemaNode,
        value: &Value,
        old: Option<&Value>,
        field_path: ValuePath<'_>,
    ) -> CheckResult {
        let mut result = self.check_node(node, value, old, field_path);
        if !result.errors.is_empty() && old.is_some_and(|old| node.is_unchanged(value, old)) {
            result.errors.clear();
        }
        result
    }

    fn check_node(
        &self,
        node: &SchemaNode,
        value: &Value,
        old: Option<&Value>,
        field_path: ValuePath<'_>,
    ) -> CheckResult {
        let mut result = self.check_type(node, value, field_path);
        if value.is_null() {
            result.merge(self.check_enum(node, value, field_path));
            return result;
        }

        result.checks += 1;
        result.merge(self.check_combinators(node, value, field_path));
        match value {
            Value::String(text) => {
                result.checks += 1;
                result.errors.extend(self.check_string(node, text, field_path));
                result.errors.extend(self.check_format(node, text, field_path));
            }
            Value::Number(number) => {
                result.checks += 1;
                result.merge(node.numbers.validate(number, field_path, self));
            }
            Value::Array(items) => {
                result.checks += 1;
                result.merge(self.check_items(node, items, old, field_path));
            }
            _ => {}
        }

        result.checks += 1;
        result.merge(self.check_enum(node, value, field_path));
        if let Value::Object(members) = value {
            result.checks += 1;
            result.merge(self.check_members(node, members, old, field_path));
        }

        result.checks += 1;
        result
    }

    fn check_type(&self, node: &SchemaNode, value: &Value, field_path: ValuePath<'_>) -> CheckResult {
        let mut result = CheckResult::default();
        let types = if self.is_default && node.types.len() > 1 {
            node.overridden_type.as_slice()
        } else {
            node.types.as_slice()
        };

        let expected_format = self.format(node);
        let has = |name: &str| types.iter().any(|allowed_type| allowed_type == name);
        let (name, format) = match value {
            Value::Null => {
                if !types.is_empty() && !node.nullable {
                    result.push(self.wrong_type(field_path, &types.join(","), "null"));
                }
                return result;
            }
            Value::Bool(_) => ("boolean", ""),
            Value::String(_) => ("string", ""),
            Value::Array(_) => ("array", ""),
            Value::Object(_) => ("object", ""),
            Value::Number(number) if number.is_i64() => ("integer", "int64"),
            Value::Number(_) => ("number", "float64"),
        };

        if types.is_empty() && expected_format.is_empty() {
            return result;
        }

        let textual = matches!(value, Value::String(_) | Value::Array(_));
        let numeric = has("number") || has("integer");
        let fits = has(name)
            || (name == "integer" && has("number"))
            || (name == "number" && has("integer") && super::numbers::is_whole(value.as_f64().unwrap_or_default()));

        match (expected_format, textual) {
            // A string with a format is checked only against that format.
            (expected, true) if !expected.is_empty() && !numeric => {}
            (expected, false) if !expected.is_empty() && !fits && expected != format => {
                result.push(self.wrong_type(field_path, expected, format));
            }
            _ if !fits => result.push(self.wrong_type(field_path, &types.join(","), name)),
            _ => {}
        }

        result.checks += 1 + usize::from(result.errors.is_empty());
        result
    }

    /// Nothing within a combinator is ratcheted on its own.
    fn check_combinators(&self, node: &SchemaNode, value: &Value, field_path: ValuePath<'_>) -> CheckResult {
        let mut result = CheckResult { checks: 1, ..CheckResult::default() };
        let quoted = || quote(&self.name(field_path));
        if !node.any_of.is_empty() {
            let (valid, best_result) = self.check_alternatives(&node.any_of, value, field_path, 1);
            if valid == 0 {
                result.push(self.root_error(&format!("{} must validate at least one schema (anyOf)", quoted())));
            }
            result.merge(best_result);
        }

        if !node.one_of.is_empty() {
            let (valid, best_result) = self.check_alternatives(&node.one_of, value, field_path, usize::MAX);
            if valid != 1 {
                let cause = match valid {
                    0 => "Found none valid".to_owned(),
                    count => format!("Found {count} valid alternatives"),
                };
                let detail = format!("{} must validate one and only one schema (oneOf). {cause}", quoted());
                result.push(self.root_error(&detail));
            }

            if valid <= 1 {
                result.merge(best_result);
            }
        }

        if !node.all_of.is_empty() {
            let mut valid = 0;
            for part in &node.all_of {
                let part_result = self.check_node(part, value, None, field_path);
                valid += usize::from(part_result.errors.is_empty());
                result.merge(part_result);
            }

            if valid != node.all_of.len() {
                let none = if valid == 0 { ". None validated" } else { "" };
                result.push(self.root_error(&format!("{} must validate all the schemas (allOf){none}", quoted())));
            }
        }

        if let Some(not) = &node.not
            && self.check_node(not, value, None, field_path).errors.is_empty()
        {
            result.push(self.root_error(&format!("{} must not validate the schema (not)", quoted())));
        }
        result
    }

    /// Returns how many schemas the value matches (stopping at `enough`) and the result to report: that of the first
    /// match, or else that of the schema that got furthest.
    fn check_alternatives(
        &self,
        nodes: &[SchemaNode],
        value: &Value,
        field_path: ValuePath<'_>,
        enough: usize,
    ) -> (usize, CheckResult) {
        let mut valid = 0;
        let mut closest: Option<CheckResult> = None;
        for node in nodes {
            let result = self.check_node(node, value, None, field_path);
            if result.errors.is_empty() {
                valid += 1;
                if valid == 1 {
                    closest = Some(result);
                }
                if valid >= enough {
                    break;
                }
            } else if valid == 0 && closest.as_ref().is_none_or(|best| result.checks > best.checks) {
                closest = Some(result);
            }
        }
        (valid, closest.unwrap_or_default())
    }

    fn check_string(&self, node: &SchemaNode, text: &str, field_path: ValuePath<'_>) -> Option<FieldError> {
        let length = || text.chars().count() as u64;
        if let Some(max) = node.length.max.filter(|max| length() > *max) {
            return Some(FieldError::too_long(self.field(field_path), usize::try_from(max).unwrap_or(usize::MAX)));
        }
        if let Some(min) = node.length.min.filter(|min| length() < *min) {
            return Some(if self.has_minimum_reasons {
                FieldError::too_short(self.field(field_path), min)
            } else {
                self.invalid(field_path, &text.into(), &format!("should be at least {min} chars long"))
            });
        }

        let Pattern { source, regex } = &**node.pattern.as_deref()?;
        let should = match regex {
            Ok(regex) if regex.is_match(text) => return None,
            Ok(_) => format!("should match '{source}'"),
            Err(cause) => format!("should match '{source}, but pattern is invalid: {cause}'"),
        };
        Some(self.invalid(field_path, &text.into(), &should))
    }

    fn check_format(&self, node: &SchemaNode, text: &str, field_path: ValuePath<'_>) -> Option<FieldError> {
        let check = formats::validator(self.format(node))?;
        (!check(text)).then(|| self.wrong_type(field_path, &node.format, text))
    }

    fn check_enum(&self, node: &SchemaNode, value: &Value, field_path: ValuePath<'_>) -> CheckResult {
        let mut result = CheckResult::default();
        let same = |allowed: &Value| match (allowed, value) {
            (_, Value::Null) => false,
            // Go converts the value to the type of the allowed one, which truncates a fraction and makes a character of
            // an integer.
            (Value::Number(a), Value::Number(b)) if a.is_i64() => {
                a.as_i64() == b.as_i64().or(b.as_f64().map(|b| b as i64))
            }
            (Value::Number(a), Value::Number(b)) => a.as_f64() == b.as_f64(),
            (Value::String(a), Value::Number(b)) => b.as_u64().is_some_and(|code| a.chars().map(u64::from).eq([code])),
            _ => allowed == value,
        };

        if !node.allowed.is_empty() && !node.allowed.iter().any(same) {
            let format_value =
                |value: &Value| value.as_str().map_or_else(|| crate::field::as_json(value), str::to_owned);
            let names: Vec<String> = node.allowed.iter().map(format_value).collect();
            let names: Vec<&str> = names.iter().map(String::as_str).collect();
            result.push(FieldError::not_supported_plain(self.field(field_path), value, &names));
        }
        result
    }

    fn check_items(
        &self,
        node: &SchemaNode,
        items: &[Value],
        old: Option<&Value>,
        field_path: ValuePath<'_>,
    ) -> CheckResult {
        let mut result = CheckResult { checks: 1, ..CheckResult::default() };
        let root = Path::new("");
        let path = field_path.unwrap_or(&root);
        if let Some(schema) = &node.items {
            let before = node.old_items(old);
            for (i, item) in items.iter().enumerate() {
                result.merge(self.check_ratcheted(schema, item, before.get(item), Some(&path.index(i))));
                if result.errors.is_full() {
                    break;
                }
            }
        }

        let count = items.len() as u64;
        if let Some(min) = node.items_count.min.filter(|min| count < *min) {
            result.push(self.too_few(field_path, count, min, "items"));
        }
        if let Some(max) = node.items_count.max.filter(|max| count > *max) {
            result.push(too_many(self.field(field_path), count, max));
        }
        result
    }

    fn too_few(&self, field_path: ValuePath<'_>, count: u64, min: u64, noun: &str) -> FieldError {
        if self.has_minimum_reasons {
            FieldError::too_few(self.field(field_path), count, min)
        } else {
            self.invalid(field_path, &count.into(), &format!("should have at least {min} {noun}"))
        }
    }

    fn check_members(
        &self,
        node: &SchemaNode,
        members: &Map,
        old: Option<&Value>,
        field_path: ValuePath<'_>,
    ) -> CheckResult {
        let mut result = CheckResult::default();
        let count = members.len() as u64;
        if let Some(min) = node.properties_count.min.filter(|min| count < *min) {
            result.push(self.too_few(field_path, count, min, "properties"));
        }
        if let Some(max) = node.properties_count.max.filter(|max| count > *max) {
            result.push(too_many(self.field(field_path), count, max));
        }

        let mut member = |schema: &SchemaNode, name: &str, value: &Value, path: Path| {
            if !result.errors.is_full() {
                let before = match old {
                    Some(old) if !is_type_meta(field_path, name) => old.get(name),
                    _ => None,
                };
                result.merge(self.check_ratcheted(schema, value, before, Some(&path)));
            }
        };

        let root = Path::new("");
        // Iterate over the members, which are usually fewer than the properties.
        for (name, value) in members {
            if let Some(schema) = node.properties.get(name.as_str()) {
                member(schema, name, value, field_path.map_or_else(|| Path::new(name), |path| path.child(name)));
            } else if let Some(schema) = &node.additional {
                member(schema, name, value, field_path.unwrap_or(&root).child(name));
            }
        }

        if node.closed && node.properties.is_empty() {
            result.errors.extend(members.keys().map(|key| {
                let detail = format!("{}.{key} in body is a forbidden property", self.name(field_path));
                FieldError::invalid(self.field(field_path), &key.as_str().into(), &detail)
            }));
        }

        for name in node.required.iter().filter(|name| !members.contains_key(*name)) {
            let path = field_path.map_or_else(|| Path::new(name), |field_path| field_path.child(name));
            result.push(FieldError::required(self.field(Some(&path)), ""));
        }
        result
    }
}

/// The field path of an error that has no field.
pub const NIL_PATH: &str = "<nil>";

fn too_many(field: String, count: u64, max: u64) -> FieldError {
    let number = |n: u64| usize::try_from(n).unwrap_or(usize::MAX);
    FieldError::too_many(field, number(count), number(max))
}
