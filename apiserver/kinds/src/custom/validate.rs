//! What is said about custom resources that are written: the rules of their schema, and those for every object.

use serde_json::Value;

use super::expressions;
use super::{FieldPath, Version};
use crate::field::{Errors, FieldError};
use crate::hooks::Context;
use crate::kind::Kind;
use crate::metadata;
use crate::row::Scope;
use crate::value::{get, text};

impl Version {
    /// As [`Kind::validate_create`].
    pub fn validate_create(&self, kind: &Kind, object: &Value) -> Errors {
        let mut errors = wrong_type(kind, object);
        if !errors.is_empty() {
            return errors;
        }
        let namespaced = kind.row.scope == Scope::Namespaced;
        let meta = get(object, "metadata");
        let path = crate::path::Path::new("metadata");
        metadata::validate_at(meta, &path, namespaced, crate::field::name_is_dns_subdomain, &mut errors);
        errors.append(&mut self.compiled().rules.validate(object, None, ""));
        self.scale_spec(object, &mut errors);
        self.scale_status(object, &mut errors);
        errors.append(&mut self.compiled().rules.validate_embedded(object, None));
        errors.append(&mut self.compiled().rules.validate_lists(object));
        self.evaluate(object, None, &mut errors);
        errors
    }

    /// As [`Kind::validate_update`].
    pub fn validate_update(&self, kind: &Kind, new: &Value, old: &Value, context: &Context) -> Errors {
        let mut errors = Errors::new();
        metadata::validate_any(new, kind.row.scope == Scope::Namespaced, &mut errors);
        let mut own = wrong_type(kind, new);
        if !own.is_empty() {
            errors.append(&mut own);
            return errors;
        }
        metadata::validate_update(new, old, &mut errors);
        if context.subresource == "status" {
            if let (Some(status), Some(rules)) = (new.get("status"), self.compiled().rules.property("status")) {
                errors.append(&mut rules.validate(status, old.get("status"), "status"));
            }
            self.scale_status(new, &mut errors);
        } else {
            errors.append(&mut self.compiled().rules.validate(new, Some(old), ""));
            self.scale_spec(new, &mut errors);
            self.scale_status(new, &mut errors);
            errors.append(&mut self.compiled().rules.validate_embedded(new, None));
        }
        // What had an item twice before may keep it.
        let mut lists = self.compiled().rules.validate_lists(new);
        if !lists.is_empty() && self.compiled().rules.validate_lists(old).is_empty() {
            errors.append(&mut lists);
        }
        self.evaluate(new, Some(old), &mut errors);
        errors
    }

    /// The rules that are expressions, if the object is such that they can be asked.
    fn evaluate(&self, new: &Value, old: Option<&Value>, errors: &mut Errors) {
        let Some(expressions) = &self.compiled().expressions else { return };
        if errors.iter().any(expressions::is_blocking) {
            errors.push(expressions::not_checked());
        } else {
            errors.append(&mut expressions.validate(&self.compiled().rules, new, old));
        }
    }

    /// What the rules say of parts that are as they were, and may stay so. Not after complaints of a kind that kept
    /// the rules from being asked.
    pub fn warnings(&self, new: &Value, old: Option<&Value>, complaints: &[FieldError]) -> Vec<String> {
        let mut warnings = match (&self.compiled().expressions, old) {
            (Some(expressions), Some(old)) if !complaints.contains(&expressions::not_checked()) => {
                expressions.validate_unchanged(&self.compiled().rules, new, old).iter().map(FieldError::full).collect()
            }
            _ => Vec::new(),
        };
        if complaints.is_empty() {
            warnings.extend(metadata::finalizer_warnings(new, old));
        }
        warnings
    }

    fn scale_spec(&self, object: &Value, errors: &mut Errors) {
        if let Some(scale) = &self.scale {
            replicas(&scale.replicas, object, errors);
        }
    }

    fn scale_status(&self, object: &Value, errors: &mut Errors) {
        let Some(scale) = &self.scale else { return };
        replicas(&scale.status_replicas, object, errors);
        if let Some(path) = &scale.selector
            && let Some(selector) = path.get(object).filter(|selector| !selector.is_string())
        {
            errors.push(FieldError::invalid(path.to_string(), &"".into(), &accessor_error(path, selector, "string")));
        }
    }
}

/// A number of replicas is one, and not absurd.
fn replicas(path: &FieldPath, object: &Value, errors: &mut Errors) {
    let Some(found) = path.get(object) else { return };
    let complaint = match found.as_i64() {
        None => accessor_error(path, found, "int64"),
        Some(count) if count < 0 => "should be a non-negative integer".to_owned(),
        Some(count) if count > i64::from(i32::MAX) => format!("should be less than or equal to {}", i32::MAX),
        Some(_) => return,
    };
    let shown = found.as_i64().unwrap_or(0);
    errors.push(FieldError::invalid(path.to_string(), &shown.into(), &complaint));
}

fn accessor_error(path: &FieldPath, found: &Value, wanted: &str) -> String {
    let (shown, kind) = match found {
        Value::Null => ("<nil>".to_owned(), "<nil>"),
        Value::Bool(value) => (value.to_string(), "bool"),
        Value::Number(number) => (number.to_string(), if number.is_i64() { "int64" } else { "float64" }),
        Value::String(text) => (text.clone(), "string"),
        Value::Array(_) => (found.to_string(), "[]interface {}"),
        Value::Object(_) => (found.to_string(), "map[string]interface {}"),
    };
    format!("{path} accessor error: {shown} is of the type {kind}, expected {wanted}")
}

/// An object says what it is, and is of this kind; if not, that is all there is to say.
fn wrong_type(kind: &Kind, object: &Value) -> Errors {
    for (key, wanted) in [("kind", kind.row.kind), ("apiVersion", kind.api_version.as_str())] {
        let given = text(object, key);
        if given != wanted {
            return FieldError::invalid(key, &given.into(), &format!("must be {wanted}")).into();
        }
    }
    Errors::new()
}
