//! The walk through a value beside its schema.

use std::collections::HashSet;

use kuorum_schema::formats;
use serde_json::{Map, Value};

use super::{Node, Pattern};
use crate::field::{Errors, FieldError};
use crate::path::Path;

/// Complaints about a value; those about parts that are as in `old` are left out.
pub fn run(node: &Node, value: &Value, old: Option<&Value>, base: &str) -> Errors {
    let mut errors = Walk { base }.ratcheted(node, value, old, None).errors;
    // Several schemas of an `allOf` can report the same error.
    let mut seen = HashSet::new();
    errors.retain(|error| seen.insert(error.full()));
    errors
}

/// What came of a check.
#[derive(Default)]
pub struct Found {
    pub errors: Errors,
    /// How many checks were made: of several alternatives that fail, the one that got furthest is shown.
    pub checks: usize,
}

impl Found {
    /// Adds what another check found.
    pub fn merge(&mut self, mut other: Found) {
        self.checks += other.checks;
        self.errors.append(&mut other.errors);
    }

    pub fn push(&mut self, error: FieldError) {
        self.errors.push(error);
    }
}

/// Where a value is within what is validated; `None`: it is all of it.
pub type At<'a> = Option<&'a Path<'a>>;

/// Names places in complaints.
#[derive(Clone, Copy)]
pub struct Walk<'a> {
    /// Where what is validated is in the object.
    base: &'a str,
}

impl Walk<'_> {
    /// The place as the message has it.
    pub fn name(&self, at: At<'_>) -> String {
        at.map(Path::to_string).unwrap_or_default()
    }

    /// The place as the cause has it.
    pub fn field(&self, at: At<'_>) -> String {
        match (self.base, self.name(at)) {
            ("", name) if name.is_empty() => NOWHERE.to_owned(),
            ("", name) => name,
            (base, name) if name.is_empty() => base.to_owned(),
            (base, name) => format!("{base}.{name}"),
        }
    }

    /// `spec.a in body should be …`
    pub fn invalid(&self, at: At<'_>, value: &Value, should: &str) -> FieldError {
        FieldError::invalid(self.field(at), value, &format!("{} in body {should}", self.name(at)))
    }

    /// A complaint that is not about one field.
    pub fn general(&self, detail: &str) -> FieldError {
        FieldError::invalid(self.field(None), &"".into(), detail)
    }

    fn wrong_type(&self, at: At<'_>, wanted: &str, found: &str) -> FieldError {
        let detail = format!("{} in body must be of type {wanted}: {found:?}", self.name(at));
        FieldError::type_invalid(self.field(at), &found.into(), &detail)
    }

    /// As [`Walk::node`]; what has not changed is not complained of.
    fn ratcheted(&self, node: &Node, value: &Value, old: Option<&Value>, at: At<'_>) -> Found {
        let mut found = self.node(node, value, old, at);
        if !found.errors.is_empty() && old.is_some_and(|old| node.is_unchanged(value, old)) {
            found.errors.clear();
        }
        found
    }

    fn node(&self, node: &Node, value: &Value, old: Option<&Value>, at: At<'_>) -> Found {
        let mut found = self.type_of(node, value, at);
        if value.is_null() {
            found.merge(self.allowed(node, value, at));
            return found;
        }
        found.checks += usize::from(!node.types.is_empty()) + 1;
        found.merge(self.combined(node, value, old, at));
        match value {
            Value::String(text) => {
                found.checks += 1;
                found.errors.extend(self.text(node, text, at));
                found.errors.extend(self.format(node, text, at));
            }
            Value::Number(number) => {
                found.checks += 1;
                found.merge(node.numbers.validate(number, at, self));
            }
            Value::Array(items) => {
                found.checks += 1;
                found.merge(self.items(node, items, old, at));
            }
            _ => {}
        }
        found.checks += 1;
        found.merge(self.allowed(node, value, at));
        if let Value::Object(members) = value {
            found.checks += 1;
            found.merge(self.members(node, members, old, at));
        }
        found.checks += 1;
        found
    }

    fn type_of(&self, node: &Node, value: &Value, at: At<'_>) -> Found {
        let mut found = Found::default();
        let has = |name: &str| node.types.iter().any(|known| known == name);
        let (name, format) = match value {
            Value::Null => {
                if !node.types.is_empty() && !node.nullable {
                    found.push(self.wrong_type(at, &node.types.join(","), "null"));
                }
                return found;
            }
            Value::Bool(_) => ("boolean", ""),
            Value::String(_) => ("string", ""),
            Value::Array(_) => ("array", ""),
            Value::Object(_) => ("object", ""),
            Value::Number(number) if number.is_i64() => ("integer", "int64"),
            Value::Number(_) => ("number", "float64"),
        };
        if node.types.is_empty() {
            return found;
        }
        found.checks += 1;
        let textual = matches!(value, Value::String(_) | Value::Array(_));
        let numeric = has("number") || has("integer");
        let fits = has(name)
            || (name == "integer" && has("number"))
            || (name == "number" && has("integer") && super::numbers::is_whole(value.as_f64().unwrap_or_default()));
        match (node.format.as_str(), textual) {
            // A text that has a format is judged by it alone.
            (wanted, true) if !wanted.is_empty() && !numeric => {}
            (wanted, false) if !wanted.is_empty() && !fits && wanted != format => {
                found.push(self.wrong_type(at, wanted, format));
            }
            _ if !fits => found.push(self.wrong_type(at, &node.types.join(","), name)),
            _ => {}
        }
        found
    }

    fn combined(&self, node: &Node, value: &Value, old: Option<&Value>, at: At<'_>) -> Found {
        let mut found = Found { checks: 1, ..Found::default() };
        let quoted = || format!("{:?}", self.name(at));
        if !node.any_of.is_empty() {
            let (valid, shown) = self.alternatives(&node.any_of, value, old, at, 1);
            if valid == 0 {
                found.push(self.general(&format!("{} must validate at least one schema (anyOf)", quoted())));
            }
            found.merge(shown);
        }
        if !node.one_of.is_empty() {
            let (valid, shown) = self.alternatives(&node.one_of, value, old, at, usize::MAX);
            if valid != 1 {
                let why = match valid {
                    0 => "Found none valid".to_owned(),
                    count => format!("Found {count} valid alternatives"),
                };
                let detail = format!("{} must validate one and only one schema (oneOf). {why}", quoted());
                found.push(self.general(&detail));
            }
            if valid <= 1 {
                found.merge(shown);
            }
        }
        if !node.all_of.is_empty() {
            let mut valid = 0;
            for part in &node.all_of {
                let result = self.node(part, value, old, at);
                valid += usize::from(result.errors.is_empty());
                found.merge(result);
            }
            if valid != node.all_of.len() {
                let none = if valid == 0 { ". None validated" } else { "" };
                found.push(self.general(&format!("{} must validate all the schemas (allOf){none}", quoted())));
            }
        }
        if let Some(not) = &node.not
            && self.node(not, value, old, at).errors.is_empty()
        {
            found.push(self.general(&format!("{} must not validate the schema (not)", quoted())));
        }
        found
    }

    /// How many of several schemas a value fits (counting no further than `enough`), and the result to show: of the
    /// first that it fits, else of that which got furthest.
    fn alternatives(
        &self,
        nodes: &[Node],
        value: &Value,
        old: Option<&Value>,
        at: At<'_>,
        enough: usize,
    ) -> (usize, Found) {
        let mut valid = 0;
        let mut shown: Option<Found> = None;
        for node in nodes {
            let result = self.node(node, value, old, at);
            if result.errors.is_empty() {
                valid += 1;
                if valid == 1 {
                    shown = Some(result);
                }
                if valid >= enough {
                    break;
                }
            } else if valid == 0 && shown.as_ref().is_none_or(|best| result.checks > best.checks) {
                shown = Some(result);
            }
        }
        (valid, shown.unwrap_or_default())
    }

    fn text(&self, node: &Node, text: &str, at: At<'_>) -> Option<FieldError> {
        let length = || text.chars().count() as u64;
        if let Some(max) = node.length.max.filter(|max| length() > *max) {
            return Some(FieldError::too_long(self.field(at), usize::try_from(max).unwrap_or(usize::MAX)));
        }
        if let Some(min) = node.length.min.filter(|min| length() < *min) {
            return Some(self.invalid(at, &text.into(), &format!("should be at least {min} chars long")));
        }
        let Pattern { source, regex } = node.pattern.as_ref()?;
        let should = match regex {
            Ok(regex) if regex.is_match(text) => return None,
            Ok(_) => format!("should match '{source}'"),
            Err(why) => format!("should match '{source}, but pattern is invalid: {why}'"),
        };
        Some(self.invalid(at, &text.into(), &should))
    }

    fn format(&self, node: &Node, text: &str, at: At<'_>) -> Option<FieldError> {
        let check = formats::check(&node.format)?;
        (!check(text)).then(|| self.wrong_type(at, &node.format, text))
    }

    fn allowed(&self, node: &Node, value: &Value, at: At<'_>) -> Found {
        let mut found = Found::default();
        let same = |allowed: &Value| match (allowed, value) {
            (_, Value::Null) => false,
            (Value::Number(a), Value::Number(b)) => a.as_f64() == b.as_f64(),
            _ => allowed == value,
        };
        if !node.allowed.is_empty() && !node.allowed.iter().any(same) {
            let shown = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            let names: Vec<String> = node.allowed.iter().map(shown).collect();
            let names: Vec<&str> = names.iter().map(String::as_str).collect();
            found.push(FieldError::not_supported(self.field(at), value, &names));
        }
        found
    }

    fn items(&self, node: &Node, items: &[Value], old: Option<&Value>, at: At<'_>) -> Found {
        let mut found = Found { checks: 1, ..Found::default() };
        let root = Path::new("");
        let path = at.unwrap_or(&root);
        if let Some(schema) = &node.items {
            let before = node.old_items(old);
            for (i, item) in items.iter().enumerate() {
                found.merge(self.ratcheted(schema, item, before.get(item), Some(&path.index(i))));
                if found.errors.is_full() {
                    break;
                }
            }
        }
        let count = items.len() as u64;
        if let Some(min) = node.items_count.min.filter(|min| count < *min) {
            found.push(self.invalid(at, &count.into(), &format!("should have at least {min} items")));
        }
        if let Some(max) = node.items_count.max.filter(|max| count > *max) {
            found.push(too_many(self.field(at), count, max));
        }
        found
    }

    fn members(&self, node: &Node, members: &Map<String, Value>, old: Option<&Value>, at: At<'_>) -> Found {
        let mut found = Found::default();
        let count = members.len() as u64;
        if let Some(min) = node.properties_count.min.filter(|min| count < *min) {
            found.push(self.invalid(at, &count.into(), &format!("should have at least {min} properties")));
        }
        if let Some(max) = node.properties_count.max.filter(|max| count > *max) {
            found.push(too_many(self.field(at), count, max));
        }
        let mut member = |schema: &Node, name: &str, value: &Value| {
            if found.errors.is_full() {
                return;
            }
            let before = old.and_then(|old| old.get(name));
            let path = at.map_or_else(|| Path::new(name), |at| at.child(name));
            found.merge(self.ratcheted(schema, value, before, Some(&path)));
        };
        if let Some(schema) = &node.additional {
            for (name, value) in members.iter().filter(|(name, _)| !node.properties.contains_key(*name)) {
                member(schema, name, value);
            }
        }
        // Both are sorted by name; the fewer lead.
        for (name, value) in members {
            if let Some(schema) = node.properties.get(name) {
                member(schema, name, value);
            }
        }
        for name in node.required.iter().filter(|name| !members.contains_key(*name)) {
            let path = at.map_or_else(|| Path::new(name), |at| at.child(name));
            found.push(FieldError::required(self.field(Some(&path)), ""));
        }
        found
    }
}

/// What stands for the place of a complaint about no field.
pub const NOWHERE: &str = "<nil>";

fn too_many(field: String, count: u64, max: u64) -> FieldError {
    let number = |n: u64| usize::try_from(n).unwrap_or(usize::MAX);
    FieldError::too_many(field, number(count), number(max))
}
