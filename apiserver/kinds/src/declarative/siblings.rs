//! The rules that relate the fields of one struct. Their errors precede those of the fields.

use std::borrow::Borrow;

use kuorum_schema::features::Features;
use kuorum_schema::{Schema, Value};

use super::rules::{FieldRules, Mode, Rule, Stage};
use super::values::is_set;
use crate::equality::equal_member;
use crate::field::FieldError;
use crate::path::Path;

/// A value of the struct type `schema`.
pub struct Struct<'a> {
    pub schema: &'a Schema,
    pub new: &'a Value,
    /// `None` if it has no counterpart in the old object.
    pub old: Option<&'a Value>,
}

impl Struct<'_> {
    /// Whether a field is set in `value`, which is this struct's new or old one.
    fn has(&self, value: &Value, name: &str) -> bool {
        self.schema.field(name).is_some_and(|field| is_set(field, &value[name]))
    }

    fn is_unchanged(&self, name: &str) -> bool {
        self.old.is_some_and(|old| equal_member(self.schema, self.new, old, name))
    }
}

/// Returns the errors, each with the stage of its rule.
pub fn validate(object: &Struct, fields: &[FieldRules], features: Features, path: &Path) -> Vec<(Stage, FieldError)> {
    let mut errors = Vec::new();
    let mut members = Vec::new();
    let mut union_stage = None;
    // Upstream checks the union where it meets its first member, between the dependent fields.
    let (mut before_union, mut after_union) = (Vec::new(), Vec::new());
    for field in fields {
        for tag in field.tags(features) {
            match &tag.rule {
                Rule::Mode(mode) => {
                    errors.extend(check_mode(object, field.name, mode, path).map(|error| (tag.stage, error)))
                }
                Rule::Dependent { sibling, is_required } => {
                    let error = check_dependent(object, field.name, sibling, *is_required, path);
                    let errors = if members.is_empty() { &mut before_union } else { &mut after_union };
                    errors.extend(error.map(|error| (tag.stage, error)));
                }
                Rule::UnionMember => {
                    members.push(field.name);
                    union_stage = Some(tag.stage);
                }
                _ => {}
            }
        }
    }

    // Upstream checks the modes by the names of their fields.
    errors.sort_by(|(_, a), (_, b)| a.field.cmp(&b.field));
    errors.append(&mut before_union);
    errors.extend(union_stage.and_then(|stage| Some((stage, check_union(object, &members, path)?))));
    errors.append(&mut after_union);
    errors
}

/// Upstream: `validate.Discriminated`.
fn check_mode(object: &Struct, name: &str, mode: &Mode, path: &Path) -> Option<FieldError> {
    if object.is_unchanged(name) && object.is_unchanged(mode.discriminator) {
        return None;
    }

    match (object.new[mode.discriminator] == mode.value, object.has(object.new, name)) {
        (true, false) if mode.requires_field => Some(FieldError::required(path.child(name), "")),
        (false, true) => Some(FieldError::forbidden(path.child(name), "")),
        _ => None,
    }
}

/// Upstream: `validate.DependentRequired`, `validate.DependentForbidden`.
fn check_dependent(object: &Struct, name: &str, sibling: &str, is_required: bool, path: &Path) -> Option<FieldError> {
    let is_violated = |value| object.has(value, name) && object.has(value, sibling) != is_required;
    if !is_violated(object.new) || object.old.is_some_and(is_violated) {
        return None;
    }
    Some(if is_required {
        FieldError::required(path.child(sibling), &format!("must be set when {name} is set"))
    } else {
        FieldError::forbidden(path.child(sibling), &format!("may not be set when {name} is set"))
    })
}

/// Upstream: `validate.Union`.
fn check_union(object: &Struct, members: &[&str], path: &Path) -> Option<FieldError> {
    let set_in = |value| -> Vec<&str> { members.iter().copied().filter(|name| object.has(value, name)).collect() };
    let set = set_in(object.new);
    if set.len() == 1 || object.old.is_some_and(|old| set_in(old) == set) {
        return None;
    }

    Some(if set.is_empty() {
        FieldError::invalid(path, &"".into(), &format!("must specify one of: {}", quote_all(members)))
    } else {
        too_many_members(path, &set, members, "exactly one")
    })
}

/// Returns the error for a union of `members`, of which all of `set` are set.
pub fn too_many_members<S: Borrow<str>>(path: &Path, set: &[S], members: &[S], allowed: &str) -> FieldError {
    let value = format!("{{{}}}", set.join(", "));
    FieldError::invalid(path, &value.into(), &format!("must specify {allowed} of: {}", quote_all(members)))
}

fn quote_all<S: Borrow<str>>(members: &[S]) -> String {
    format!("`{}`", members.join("`, `"))
}
