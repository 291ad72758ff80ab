//! Declarative validation: checks the rules that upstream's `+k8s:` tags put on the fields of built-in types.
//!
//! An update is not checked where it leaves a value as it was, so that an object stays writable when a rule tightens.

mod formats;
mod rules;
#[cfg(test)]
mod tests;

use std::collections::{HashMap, HashSet};

use kuorum_schema::api::{Items, Struct};
use kuorum_schema::features::Features;
use kuorum_schema::model::Field;
use kuorum_schema::value::Name;
use kuorum_schema::value::name::{METADATA, SPEC};
use kuorum_schema::{Node, Schema, Value, codec};

use crate::equality::{equal_member, equal_values};
use crate::field::{Errors, FieldError};
use crate::path::Path;
use rules::{Rule, ScalarRule, Transition};

/// Validates an object of the type `schema`, apart from its metadata. `old` is `None` on create.
pub fn validate(schema: &Schema, new: &Value, old: Option<&Value>, features: Features, errors: &mut Errors) {
    let mut validator = Validator { features, is_update: old.is_some(), errors };
    for field in fields(schema).iter().filter(|field| field.name() != METADATA.as_str()) {
        validator.field(schema, field, new, old, Path::new(field.name()));
    }
}

/// Validates one field of the struct at `path`, and all below it.
pub fn validate_field<T: Struct>(
    new: &T,
    old: Option<&T>,
    name: Name,
    path: &Path,
    features: Features,
    errors: &mut Errors,
) {
    let schema = T::catalog_type();
    let is_unused = new[name].is_null() && old.is_none_or(|old| old[name].is_null());
    if let Some(field) = schema.field(name.as_str()).filter(|field| !is_unused || field.required()) {
        let mut validator = Validator { features, is_update: old.is_some(), errors };
        validator.field(schema, field, new, old.map(|old| &**old), path.child(name));
    }
}

/// Sets the fields of the spec that have a `+default` tag.
pub fn apply_defaults(schema: &Schema, object: &mut Value) {
    for field in schema.field(SPEC.as_str()).map_or(&[][..], |spec| fields(spec.schema())) {
        if let Some(default) = field.default()
            && object[SPEC][field.name()].is_null()
        {
            object[SPEC][field.name()] = default.clone();
        }
    }
}

fn fields(schema: &Schema) -> &[Field] {
    schema.as_object().map_or(&[], |object| object.fields())
}

/// Whether a value differs from Go's zero value.
fn is_set(field: &Field, value: &Value) -> bool {
    if field.pointer() {
        !value.is_null()
    } else {
        value.is_set() && *value != 0 && *value != false
    }
}

/// Returns what identifies an item: the values of `keys`, or else all of it.
fn identity(item: &Value, keys: &[&str]) -> Vec<String> {
    if keys.is_empty() {
        vec![item.to_string()]
    } else {
        keys.iter().map(|key| item[*key].to_string()).collect()
    }
}

/// A field's value, with its rules.
struct Subject<'a> {
    field: &'a Field,
    rules: &'a [&'static Rule],
    new: &'a Value,
    /// `None` if the struct has no counterpart in the old object.
    old: Option<&'a Value>,
    path: Path<'a>,
}

impl Subject<'_> {
    fn keys(&self) -> Option<&[&'static str]> {
        self.rules
            .iter()
            .find_map(|rule| if let Rule::Key(keys) = rule { Some(&keys[..]) } else { None })
    }

    /// Returns the positions of the items of `list` that `other` lacks.
    fn missing(&self, list: &Value, other: &Value) -> Vec<usize> {
        let identities = |list| {
            Items::<&Value>::of(list)
                .iter()
                .map(|item| identity(item, self.keys().unwrap_or(&[])))
        };
        let others: HashSet<_> = identities(other).collect();
        identities(list)
            .enumerate()
            .filter(|(_, id)| !others.contains(id))
            .map(|(index, _)| index)
            .collect()
    }
}

struct Validator<'e> {
    features: Features,
    is_update: bool,
    errors: &'e mut Errors,
}

impl Validator<'_> {
    fn rules(&self, parent: &Schema, field: &Field) -> Vec<&'static Rule> {
        parent
            .as_object()
            .map_or_else(Vec::new, |object| rules::of(object.name(), field.name(), self.features))
    }

    fn object(&mut self, schema: &Schema, new: &Value, old: Option<&Value>, path: &Path) {
        self.union(schema, new, old, path);
        for field in fields(schema) {
            self.field(schema, field, new, old, path.child(field.name()));
        }
    }

    fn union(&mut self, schema: &Schema, new: &Value, old: Option<&Value>, path: &Path) {
        let is_member = |field: &&Field| self.rules(schema, field).iter().any(|rule| matches!(rule, Rule::UnionMember));
        let members: Vec<&Field> = fields(schema).iter().filter(is_member).collect();
        let set_in = |object: &Value| -> Vec<&str> {
            members
                .iter()
                .filter(|field| is_set(field, &object[field.name()]))
                .map(|field| field.name())
                .collect()
        };
        let set = set_in(new);
        if members.is_empty() || set.len() == 1 || old.is_some_and(|old| set_in(old) == set) {
            return;
        }

        let all = members
            .iter()
            .map(|field| format!("`{}`", field.name()))
            .collect::<Vec<_>>()
            .join(", ");

        let (value, quantifier) = if set.is_empty() {
            (String::new(), "one")
        } else {
            (format!("{{{}}}", set.join(", ")), "exactly one")
        };
        self.errors
            .push(FieldError::invalid(path, &value.into(), &format!("must specify {quantifier} of: {all}")));
    }

    /// `new` and `old` are structs of the type `parent`.
    fn field(&mut self, parent: &Schema, field: &Field, new: &Value, old: Option<&Value>, path: Path) {
        if self.errors.is_full() || old.is_some_and(|old| equal_member(parent, new, old, field.name())) {
            return;
        }

        let rules = self.rules(parent, field);
        let subject = Subject {
            field,
            rules: &rules,
            new: &new[field.name()],
            old: old.map(|old| &old[field.name()]),
            path,
        };

        // All preconditions are reported, and any of them ends the validation of the field.
        let is_final = rules
            .iter()
            .fold(false, |is_final, rule| self.fails_precondition(rule, &subject) | is_final);
        if is_final || (field.pointer() && subject.new.is_null()) {
            return;
        }

        rules.iter().for_each(|rule| self.value(rule, &subject));
        match field.schema().node() {
            Node::Object(_) => {
                self.object(
                    field.schema(),
                    subject.new,
                    subject.old.filter(|old| !field.pointer() || !old.is_null()),
                    &path,
                );
            }
            Node::List(list) if list.items().as_object().is_some() => self.items(list.items(), &subject),
            Node::Map(map) => {
                for (key, entry) in subject.new.as_object().into_iter().flatten() {
                    self.object(map.values(), entry, subject.old.and_then(|old| old.get(key)), &path.key(key));
                }
            }
            _ => {}
        }
    }

    fn items(&mut self, schema: &Schema, list: &Subject) {
        let old_items = Items::<&Value>::of(list.old.unwrap_or(&Value::Null));
        let mut by_identity = HashMap::new();
        for (keys, item) in list
            .keys()
            .into_iter()
            .flat_map(|keys| old_items.iter().map(move |item| (keys, item)))
        {
            by_identity.entry(identity(item, keys)).or_insert(item);
        }

        for (index, item) in Items::<&Value>::of(list.new).iter().enumerate() {
            let old = list.keys().and_then(|keys| by_identity.get(&identity(item, keys)).copied());
            if !old.is_some_and(|old| equal_values(schema, item, old)) {
                self.object(schema, item, old, &list.path.index(index));
            }
        }
    }

    fn fails_precondition(&mut self, rule: &Rule, subject: &Subject) -> bool {
        let Subject { field, new, path, .. } = *subject;
        let error = match rule {
            // Upstream drops such a default before validation, and sets it again whenever the object is read.
            Rule::Forbidden if !is_set(field, new) || field.default() == Some(new) => return true,
            Rule::Forbidden => FieldError::forbidden(path, ""),
            Rule::Immutable if self.is_update => FieldError::invalid(path, &Value::Null, "field is immutable"),
            Rule::MaxItems(max) => match Items::<&Value>::of(new).len() {
                count if count > *max => FieldError::too_many(path, count, *max),
                _ => return false,
            },
            Rule::Optional => return !is_set(field, new),
            Rule::Required if !is_set(field, new) => FieldError::required(path, ""),
            Rule::Update(transition) if self.is_update => return self.makes(*transition, subject),
            Rule::Unknown(text) => {
                FieldError::internal(path, &format!("the validation rule {text} is not implemented"))
            }
            _ => return false,
        };
        self.errors.push(error);
        true
    }

    /// Reports a change that an update may not make.
    fn makes(&mut self, transition: Transition, subject: &Subject) -> bool {
        let new = subject.new;
        let old = subject.old.unwrap_or(&Value::Null);
        let path = subject.path;
        let invalid = |detail| vec![FieldError::invalid(path, &Value::Null, detail)];
        let errors = match (transition, is_set(subject.field, old), is_set(subject.field, new)) {
            (Transition::Set, false, true) => invalid("field cannot be set once created"),
            (Transition::Unset, true, false) => invalid("field cannot be cleared once set"),
            (Transition::Modify, true, true) => invalid("field cannot be modified once set"),
            (Transition::AddItem, ..) => {
                let added = subject.missing(new, old).into_iter();
                added
                    .map(|index| FieldError::forbidden(path.index(index), "item may not be added"))
                    .collect()
            }
            (Transition::RemoveItem, ..) => {
                vec![FieldError::forbidden(path, "item may not be removed"); subject.missing(old, new).len()]
            }
            _ => Vec::new(),
        };

        let is_made = !errors.is_empty();
        self.errors.extend(errors);
        is_made
    }

    fn value(&mut self, rule: &Rule, subject: &Subject) {
        let items = || Items::<&Value>::of(subject.new).iter().enumerate();
        match (rule, subject.field.schema().as_list()) {
            (Rule::Scalar(rule), _) => self.scalar(rule, subject.new, subject.old, subject.path),
            (Rule::EachItem(rule), _) => {
                items().for_each(|(index, item)| self.scalar(rule, item, None, subject.path.index(index)));
            }
            (Rule::Unique(keys), Some(list)) => {
                let mut seen = HashSet::new();
                for (index, item) in items().filter(|(_, item)| !seen.insert(identity(item, keys))) {
                    let mut json = Vec::new();
                    codec::encode(item, list.items(), &mut json);
                    self.errors.push(FieldError::duplicate_rendered(
                        subject.path.index(index),
                        &String::from_utf8_lossy(&json),
                    ));
                }
            }
            _ => {}
        }
    }

    fn scalar(&mut self, rule: &ScalarRule, value: &Value, old: Option<&Value>, path: Path) {
        let text = value.as_str().unwrap_or_default();
        let number = value.as_i64().unwrap_or_default();
        let out_of_range = |detail: String| FieldError::invalid(path, &number.into(), &detail);
        let error = match (rule, old.and_then(Value::as_i64)) {
            (ScalarRule::Format(validate), _) => return validate(text, path, self.errors),
            (ScalarRule::Enum(values), _) if !values.contains(&text) => {
                FieldError::not_supported(path, &text.into(), values)
            }
            (ScalarRule::MaxBytes(max), _) if text.len() > *max => FieldError::too_long(path, *max),
            (ScalarRule::MaxLength(max), _) if text.chars().count() > *max => {
                FieldError::too_many_characters(path, *max)
            }
            (ScalarRule::Maximum(max), _) if number > *max => {
                out_of_range(format!("must be less than or equal to {max}"))
            }
            (ScalarRule::Minimum(min), _) if number < *min => {
                out_of_range(format!("must be greater than or equal to {min}"))
            }
            (ScalarRule::Monotonic, Some(old)) if number < old => {
                out_of_range(format!("may not be decreased from {old}"))
            }
            _ => return,
        };
        self.errors.push(error);
    }
}
