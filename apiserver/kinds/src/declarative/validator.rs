//! The walk over the fields of an object that have rules.
//!
//! An update is not checked where it leaves a value as it was, so that an object stays writable when a rule tightens.

use std::collections::HashMap;

use kuorum_schema::api::Items;
use kuorum_schema::features::Features;
use kuorum_schema::{Node, Schema, Value};

use super::Findings;
use super::rules::{self, FieldRules, Rule};
use super::siblings::{self, Struct};
use super::values::{FieldValue, identity};
use crate::equality::{equal_member, equal_values};
use crate::path::Path;

pub struct Validator {
    features: Features,
    is_update: bool,
    findings: Findings,
}

impl Validator {
    /// The rules of `ObjectMeta` all have hand-written twins, so an object that `seems_valid` to those skips them.
    pub fn run(schema: &Schema, new: &Value, old: Option<&Value>, features: Features, seems_valid: bool) -> Findings {
        let mut validator = Validator {
            features,
            is_update: old.is_some(),
            findings: Findings::default(),
        };
        let is_needed = |rules: &&FieldRules| !seems_valid || rules.name != "metadata" || rules.subfield.is_some();
        for rules in validator.rules_of(schema).iter().filter(is_needed) {
            validator.member(&Struct { schema, new, old }, rules, Path::new(rules.name));
        }
        validator.findings
    }

    fn rules_of(&self, schema: &Schema) -> &'static [FieldRules] {
        rules::of(schema, self.features.release())
    }

    /// `fields` are the rules of the struct's type.
    fn object(&mut self, object: &Struct, fields: &[FieldRules], path: &Path) {
        for (stage, error) in siblings::validate(object, fields, self.features, path) {
            self.findings.add(stage, error.into(), self.features);
        }
        for rules in fields {
            self.member(object, rules, path.child(rules.name));
        }
    }

    /// Validates the field at `path`, or the one below it that `rules` are for.
    fn member(&mut self, parent: &Struct, rules: &FieldRules, path: Path) {
        match (rules.subfield, parent.schema.field(rules.name)) {
            (Some(subfield), Some(field)) => {
                let inner = Struct {
                    schema: field.schema(),
                    new: &parent.new[rules.name],
                    old: parent.old.map(|old| &old[rules.name]),
                };
                self.field(&inner, subfield, rules, path.child(subfield));
            }
            _ => self.field(parent, rules.name, rules, path),
        }
    }

    fn field(&mut self, parent: &Struct, name: &str, rules: &FieldRules, path: Path) {
        let Some(field) = parent.schema.field(name) else { return };
        let value = FieldValue {
            field,
            keys: rules.keys(),
            new: &parent.new[name],
            old: parent.old.map(|old| &old[name]),
            path,
        };

        // A struct that only leads to rules may be large, and its fields are compared anyway.
        let is_unchanged = if rules.is_empty() && field.schema().as_object().is_some() {
            value.old.is_some_and(|old| old.is_shared_with(value.new))
        } else {
            parent.old.is_some_and(|old| equal_member(parent.schema, parent.new, old, name))
        };
        if is_unchanged || self.findings.errors.is_full() || !self.meets_preconditions(&value, rules) {
            return;
        }

        for tag in rules.tags(self.features) {
            self.findings.add(tag.stage, value.check(&tag.rule), self.features);
        }
        self.below(&value);
    }

    /// Reports all preconditions that fail. Each of them ends the validation of the field, even if it is not enforced.
    fn meets_preconditions(&mut self, value: &FieldValue, rules: &FieldRules) -> bool {
        let mut are_met = !(value.field.pointer() && value.new.is_null());
        for tag in rules.tags(self.features) {
            let errors = value.check_precondition(&tag.rule, self.is_update);
            are_met &= errors.is_empty()
                && match tag.rule {
                    Rule::Forbidden => false,
                    Rule::Optional => value.is_set(),
                    _ => true,
                };
            self.findings.add(tag.stage, errors, self.features);
        }
        are_met
    }

    /// Validates the structs that a field holds.
    fn below(&mut self, value: &FieldValue) {
        let FieldValue { field, new, old, path, .. } = *value;
        let schema = field.schema();
        match schema.node() {
            Node::Object(_) => {
                let old = old.filter(|old| !field.pointer() || !old.is_null());
                self.object(&Struct { schema, new, old }, self.rules_of(schema), &path);
            }
            Node::List(list) => self.items(list.items(), value),
            Node::Map(map) => {
                let fields = self.rules_of(map.values());
                for (key, new) in new.as_object().into_iter().flatten() {
                    let entry = Struct {
                        schema: map.values(),
                        new,
                        old: old.and_then(|old| old.get(key)),
                    };
                    self.object(&entry, fields, &path.key(key));
                }
            }
            _ => {}
        }
    }

    /// An item has a counterpart in the old object only if its list has keys.
    fn items(&mut self, schema: &Schema, list: &FieldValue) {
        let fields = self.rules_of(schema);
        if fields.is_empty() {
            return;
        }

        let mut old_items = HashMap::new();
        if let (Some(keys), Some(old)) = (list.keys, list.old) {
            for item in Items::<&Value>::of(old) {
                old_items.entry(identity(item, keys)).or_insert(item);
            }
        }

        for (index, new) in Items::<&Value>::of(list.new).iter().enumerate() {
            let old = list.keys.and_then(|keys| old_items.get(&identity(new, keys)).copied());
            if !old.is_some_and(|old| equal_values(schema, new, old)) {
                self.object(&Struct { schema, new, old }, fields, &list.path.index(index));
            }
        }
    }
}
