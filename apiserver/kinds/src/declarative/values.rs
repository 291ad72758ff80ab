//! The rules for the value of one field.

use std::collections::HashSet;

use kuorum_schema::api::Items;
use kuorum_schema::model::Field;
use kuorum_schema::quantity::{Format, Quantity};
use kuorum_schema::{Map, Schema, Value, codec};

use super::rules::{Rule, ScalarRule, Transition};
use super::siblings::too_many_members;
use crate::field::{Errors, FieldError, Origin};
use crate::path::Path;
use crate::quantities::parse_quantity;

/// Whether a value differs from Go's zero value.
pub fn is_set(field: &Field, value: &Value) -> bool {
    if field.pointer() {
        !value.is_null()
    } else {
        value.is_set() && *value != 0 && *value != false
    }
}

/// Returns what identifies an item: the values of `keys`, or else all of it.
pub fn identity(item: &Value, keys: &[&str]) -> Vec<String> {
    if keys.is_empty() {
        vec![item.to_string()]
    } else {
        keys.iter().map(|key| item[*key].to_string()).collect()
    }
}

/// The value of a field in a write.
pub struct FieldValue<'a> {
    pub field: &'a Field,
    /// What identifies the items, if the field is a list that has keys.
    pub keys: Option<&'a [&'static str]>,
    pub new: &'a Value,
    /// `None` if the struct has no counterpart in the old object.
    pub old: Option<&'a Value>,
    pub path: Path<'a>,
}

impl FieldValue<'_> {
    pub fn is_set(&self) -> bool {
        is_set(self.field, self.new)
    }

    fn old_or_null(&self) -> &Value {
        self.old.unwrap_or(&Value::Null)
    }

    /// Checks a rule if it is one whose failure ends the validation of the field.
    pub fn check_precondition(&self, rule: &Rule, is_update: bool) -> Errors {
        let FieldValue { field, new, path, .. } = *self;
        match rule {
            // Upstream drops such a default before validation, and sets it again whenever the object is read.
            Rule::Forbidden if self.is_set() && field.default() != Some(new) => FieldError::forbidden(path, "").into(),
            Rule::Immutable if is_update => self.invalid_change("field is immutable"),
            Rule::MaxItems(max) => match new.as_object().map_or(Items::<&Value>::of(new).len(), Map::len) {
                count if count > *max => FieldError::too_many(path, count, *max).into(),
                _ => Errors::new(),
            },
            Rule::Required if !self.is_set() => FieldError::required(path, "").into(),
            Rule::Update(transition) if is_update => self.check_transition(*transition),
            Rule::Unknown(text) => {
                FieldError::internal(path, &format!("the validation rule {text} is not implemented")).into()
            }
            _ => Errors::new(),
        }
    }

    fn invalid_change(&self, detail: &str) -> Errors {
        FieldError::invalid(self.path, &Value::Null, detail)
            .with_origin(Origin::Change)
            .into()
    }

    /// Reports a change that an update may not make.
    fn check_transition(&self, transition: Transition) -> Errors {
        let old = self.old_or_null();
        match (transition, is_set(self.field, old), self.is_set()) {
            (Transition::Set, false, true) => self.invalid_change("field cannot be set once created"),
            (Transition::Unset, true, false) => self.invalid_change("field cannot be cleared once set"),
            (Transition::Modify, true, true) => self.invalid_change("field cannot be modified once set"),
            (Transition::AddItem, ..) => self
                .missing(self.new, old)
                .map(|(index, _)| FieldError::forbidden(self.path.index(index), "item may not be added"))
                .collect(),
            (Transition::RemoveItem, ..) => self
                .missing(old, self.new)
                .map(|_| FieldError::forbidden(self.path, "item may not be removed"))
                .collect(),
            _ => Errors::new(),
        }
    }

    /// Returns the items of `list` that `other` lacks, with their positions. Without keys, no two items are the same.
    fn missing<'v>(&self, list: &'v Value, other: &Value) -> impl Iterator<Item = (usize, &'v Value)> {
        let id = |item: &Value| self.keys.map(|keys| identity(item, keys));
        let others: HashSet<_> = Items::<&Value>::of(other).iter().filter_map(id).collect();
        let items = Items::<&Value>::of(list).iter().enumerate();
        items.filter(move |(_, item)| id(item).is_none_or(|id| !others.contains(&id)))
    }

    /// Checks a rule unless it is a precondition, or relates several fields.
    pub fn check(&self, rule: &Rule) -> Errors {
        let mut errors = Errors::new();
        match rule {
            Rule::Scalar(rule) => check_scalar(rule, self.new, self.old, self.path, &mut errors),
            Rule::EachItem(rule) if let Some(entries) = self.new.as_object() => {
                for (key, value) in entries.iter().filter(|(key, value)| self.old_or_null()[*key] != **value) {
                    check_scalar(rule, value, None, self.path.key(key), &mut errors);
                }
            }
            Rule::EachItem(rule) => {
                for (index, item) in self.missing(self.new, self.old_or_null()) {
                    check_scalar(rule, item, None, self.path.index(index), &mut errors);
                }
            }
            Rule::EachKey(rule) => {
                let keys = self.new.as_object().into_iter().flatten().map(|(key, _)| key);
                for key in keys.filter(|key| self.old_or_null().get(*key).is_none()) {
                    check_scalar(rule, &key.as_str().into(), None, self.path, &mut errors);
                }
            }
            Rule::Unique(keys) => self.check_unique(keys, &mut errors),
            Rule::AtMostOne { key, values } => errors.extend(self.check_at_most_one(key, values)),
            _ => {}
        }
        errors
    }

    fn check_unique(&self, keys: &[&str], errors: &mut Errors) {
        let Some(list) = self.field.schema().as_list() else { return };
        let mut seen = HashSet::new();
        let items = Items::<&Value>::of(self.new).iter().enumerate();
        let repeated = items.filter(|(_, item)| !seen.insert(identity(item, keys)));
        errors.extend(repeated.map(|(index, item)| duplicate(self.path.index(index), item, list.items())));
    }

    /// Upstream: `validate.ZeroOrOneOfUnion`.
    fn check_at_most_one(&self, key: &str, values: &[&str]) -> Option<FieldError> {
        let found_in = |list: &Value| -> Vec<&str> {
            let has = |value: &&str| Items::<&Value>::of(list).iter().any(|item| item[key] == *value);
            values.iter().copied().filter(has).collect()
        };
        let found = found_in(self.new);
        if found.len() < 2 || found == found_in(self.old_or_null()) {
            return None;
        }

        let member = |value: &&str| format!("{}[{{\"{key}\": \"{value}\"}}]", self.field.name());
        let set: Vec<String> = found.iter().map(member).collect();
        let members: Vec<String> = values.iter().map(member).collect();
        Some(too_many_members(&self.path, &set, &members, "at most one"))
    }
}

fn duplicate(path: Path, item: &Value, schema: &Schema) -> FieldError {
    if schema.go_type() == "string" {
        return FieldError::duplicate(path, item);
    }

    let mut json = Vec::new();
    codec::encode(item, schema, &mut json);
    FieldError::duplicate_rendered(path, &String::from_utf8_lossy(&json))
}

fn check_scalar(rule: &ScalarRule, value: &Value, old: Option<&Value>, path: Path, errors: &mut Errors) {
    let text = value.as_str().unwrap_or_default();
    let number = value.as_i64().unwrap_or_default();
    let out_of_range = |detail: String| FieldError::invalid(path, &number.into(), &detail);
    let error = match (rule, old.and_then(Value::as_i64)) {
        (ScalarRule::Custom(problem), _) => {
            return errors.extend(problem(value).map(|detail| FieldError::invalid(path, value, detail)));
        }
        (ScalarRule::Format(validate), _) => return validate(text, path, errors),
        (ScalarRule::Enum(values), _) if !values.contains(&text) => {
            FieldError::not_supported(path, &text.into(), values)
        }
        (ScalarRule::MaxBytes(max), _) if text.len() > *max => FieldError::too_long(path, *max),
        (ScalarRule::MaxLength(max), _) if text.chars().count() > *max => FieldError::too_many_characters(path, *max),
        (ScalarRule::Maximum(max), _) if number > *max => out_of_range(format!("must be less than or equal to {max}")),
        (ScalarRule::Minimum(min), _) if is_below(value, *min) => {
            FieldError::invalid(path, value, &format!("must be greater than or equal to {min}"))
        }
        (ScalarRule::NotFalse, _) if *value == false => FieldError::invalid(path, value, "must not be equal to false"),
        (ScalarRule::Monotonic, Some(old)) if number < old => out_of_range(format!("may not be decreased from {old}")),
        _ => return,
    };
    errors.push(error);
}

/// `value` is an integer or a quantity.
fn is_below(value: &Value, min: i64) -> bool {
    match value.as_str().and_then(parse_quantity) {
        Some(size) => size < Quantity::from_i64(min, Format::DecimalSi),
        None => value.as_i64().unwrap_or_default() < min,
    }
}
