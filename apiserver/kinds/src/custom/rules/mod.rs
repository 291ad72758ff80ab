//! What a custom resource's schema says about values: compiled once for each version of a definition, then asked for
//! every write.
//!
//! The checks, their order and their words are those of kube-openapi's validator, on which clients match. Shape
//! (which fields there are, their defaults) is `kuorum_schema::custom`'s.

mod check;
mod embedded;
mod lists;
mod numbers;
mod ratcheting;

use std::collections::BTreeMap;

use kuorum_schema::{formats, pattern};
use regex::Regex;
use serde_json::{Map, Value};

use crate::field::Errors;
use crate::path::Path;
pub use check::{At, NOWHERE};
use numbers::Numbers;

/// One level of a schema.
#[derive(Default)]
pub struct Node {
    /// `integer`; two for an int-or-string, none where any will do.
    types: Vec<String>,
    nullable: bool,
    /// As the schema spells it; empty if it is an unknown one.
    format: String,
    numbers: Numbers,
    length: Bounds,
    pattern: Option<Pattern>,
    items_count: Bounds,
    properties_count: Bounds,
    allowed: Vec<Value>,
    required: Vec<String>,
    properties: BTreeMap<String, Node>,
    /// Of values whose names are not among the properties.
    additional: Option<Box<Node>>,
    items: Option<Box<Node>>,
    all_of: Vec<Node>,
    any_of: Vec<Node>,
    one_of: Vec<Node>,
    not: Option<Box<Node>>,
    list: ListKind,
    embedded: bool,
}

/// Least and most of something that is counted.
#[derive(Clone, Copy, Default)]
struct Bounds {
    min: Option<u64>,
    max: Option<u64>,
}

struct Pattern {
    source: String,
    /// Why the pattern cannot be used, if so: then nothing matches it.
    regex: Result<Regex, String>,
}

#[derive(Default)]
enum ListKind {
    #[default]
    Atomic,
    Set,
    /// Items are told apart by these fields.
    Map(Vec<String>),
}

impl Node {
    /// Compiles an `openAPIV3Schema`, or a part of one.
    pub fn compile(schema: &Value) -> Node {
        let text = |key: &str| schema[key].as_str().unwrap_or_default().to_owned();
        let count = |key: &str| schema[key].as_u64();
        let list = |key: &str| schema[key].as_array().into_iter().flatten();
        let strings = |key: &str| list(key).filter_map(Value::as_str).map(str::to_owned).collect::<Vec<_>>();
        let within = |key: &str| schema[key].is_object().then(|| Box::new(Node::compile(&schema[key])));
        let types = match schema["x-kubernetes-int-or-string"] == true {
            true => vec!["integer".to_owned(), "string".to_owned()],
            false => Some(text("type")).filter(|name| !name.is_empty()).into_iter().collect(),
        };
        let format = text("format");
        Node {
            numbers: Numbers::compile(schema, &types, &format),
            format: if formats::check(&format).is_some() || numbers::is_format(&format) {
                format
            } else {
                String::new()
            },
            types,
            nullable: schema["nullable"] == true,
            length: Bounds { min: count("minLength"), max: count("maxLength") },
            pattern: Some(text("pattern")).filter(|source| !source.is_empty()).map(Pattern::compile),
            items_count: Bounds { min: count("minItems"), max: count("maxItems") },
            properties_count: Bounds { min: count("minProperties"), max: count("maxProperties") },
            allowed: list("enum").cloned().collect(),
            required: strings("required"),
            properties: schema["properties"]
                .as_object()
                .into_iter()
                .flatten()
                .map(|(name, property)| (name.clone(), Node::compile(property)))
                .collect(),
            additional: within("additionalProperties"),
            items: within("items"),
            all_of: list("allOf").map(Node::compile).collect(),
            any_of: list("anyOf").map(Node::compile).collect(),
            one_of: list("oneOf").map(Node::compile).collect(),
            not: within("not"),
            list: match schema["x-kubernetes-list-type"].as_str() {
                Some("set") => ListKind::Set,
                Some("map") => ListKind::Map(strings("x-kubernetes-list-map-keys")),
                _ => ListKind::Atomic,
            },
            embedded: schema["x-kubernetes-embedded-resource"] == true,
        }
    }

    /// The members of an object that there are schemas for, each with its own and where it is.
    fn members<'v>(
        &'v self,
        members: &'v Map<String, Value>,
        at: At<'v>,
    ) -> impl Iterator<Item = (&'v Node, &'v Value, Path<'v>)> {
        members.iter().filter_map(move |(name, value)| {
            let (schema, named) = match (self.properties.get(name), &self.additional) {
                (Some(schema), _) => (schema, true),
                (None, Some(schema)) => (&**schema, false),
                (None, None) => return None,
            };
            let path = match at {
                None => Path::new(name),
                Some(at) if named => at.child(name),
                Some(at) => at.key(name),
            };
            Some((schema, value, path))
        })
    }

    /// The schema of a property.
    pub fn property(&self, name: &str) -> Option<&Node> {
        self.properties.get(name)
    }

    /// Complaints about a value. `base`: where it is in the object, empty for the object itself. What is as it was in
    /// `old` is not complained of, so that an object can be changed whose schema has become stricter.
    pub fn validate(&self, value: &Value, old: Option<&Value>, base: &str) -> Errors {
        let errors = check::run(self, value, None, base);
        match old {
            // Few changes are refused: only then is it worth while to compare.
            Some(_) if !errors.is_empty() => check::run(self, value, old, base),
            _ => errors,
        }
    }

    /// Complaints about lists that are sets or maps and have an item twice.
    pub fn validate_lists(&self, value: &Value) -> Errors {
        let mut errors = Errors::new();
        lists::validate(self, value, None, &mut errors);
        errors
    }

    /// Complaints about the metadata of objects within the value, which may be one itself if it is `at` some place.
    pub fn validate_embedded(&self, value: &Value, at: At<'_>) -> Errors {
        let mut errors = Errors::new();
        embedded::validate(self, value, at, &mut errors);
        errors
    }
}

impl Pattern {
    fn compile(source: String) -> Pattern {
        Pattern { regex: pattern::compile(&source).map_err(|why| why.to_string()), source }
    }
}

#[cfg(test)]
mod tests;
