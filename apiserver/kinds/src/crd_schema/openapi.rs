//! OpenAPI value validation of custom resources, compiled once per schema and run on every write.
//!
//! The checks, their order and their messages follow kube-openapi's validator, because clients match on them. Pruning
//! and defaulting are in `kuorum_schema::custom`.

mod check;
mod embedded;
mod lists;
mod numbers;
mod ratcheting;

use std::sync::Arc;

use kuorum_schema::api::Items;
use kuorum_schema::api::apiextensions_v1::JSONSchemaProps;
use kuorum_schema::features::Features;
use kuorum_schema::{Map, Value};
use kuorum_schema::{formats, pattern};

use super::properties::Properties;
use super::structural::subschema;
use super::weak_interner::{Interned, WeakInterner};
use crate::field::Errors;
use crate::path::Path;
pub use check::{NIL_PATH, SchemaValidator, ValuePath};
use numbers::NumberConstraints;
pub use ratcheting::is_type_meta;

/// By source. A pattern takes tens of kilobytes, and CRDs repeat a few of them many times.
static PATTERNS: WeakInterner<String, Pattern> = WeakInterner::empty();

/// One node of a compiled schema.
#[derive(Default)]
pub struct SchemaNode {
    /// The allowed types: usually one, two for int-or-string, or none if any type is allowed.
    types: Vec<String>,
    /// The `type` beside `x-kubernetes-int-or-string`, which counts only for defaults.
    overridden_type: Option<String>,
    nullable: bool,
    format: String,
    /// Whether the format applies to the type.
    has_known_format: bool,
    numbers: NumberConstraints,
    length: Bounds,
    pattern: Option<Arc<Interned<String, Pattern>>>,
    items_count: Bounds,
    properties_count: Bounds,
    allowed: Vec<Value>,
    required: Vec<String>,
    properties: Properties<SchemaNode>,
    /// The schema of `additionalProperties`.
    additional: Option<Box<SchemaNode>>,
    /// Whether `additionalProperties` is `false`.
    closed: bool,
    items: Option<Box<SchemaNode>>,
    all_of: Vec<SchemaNode>,
    any_of: Vec<SchemaNode>,
    one_of: Vec<SchemaNode>,
    not: Option<Box<SchemaNode>>,
    list: ListKind,
    embedded: bool,
}

/// Inclusive bounds on a length or count.
#[derive(Clone, Copy, Default)]
struct Bounds {
    min: Option<u64>,
    max: Option<u64>,
}

struct Pattern {
    source: String,
    /// The compiled pattern. If compilation failed, nothing matches.
    regex: Result<pattern::Pattern, pattern::PatternError>,
}

#[derive(Default)]
enum ListKind {
    #[default]
    Atomic,
    Set,
    /// A map list with these key fields.
    Map(Vec<String>),
}

impl SchemaNode {
    /// Compiles an `openAPIV3Schema`, or a part of one.
    pub fn compile(schema: &JSONSchemaProps) -> SchemaNode {
        let bounds = |min: Option<i64>, max: Option<i64>| {
            let [min, max] = [min, max].map(|bound| u64::try_from(bound?).ok());
            Bounds { min, max }
        };

        let strings = |list: Items<&str>| list.iter().map(str::to_owned).collect::<Vec<_>>();
        let compile_each = |list: Items<&JSONSchemaProps>| list.iter().map(SchemaNode::compile).collect();
        let compile_child = |child: &Value| subschema(child).map(SchemaNode::compile).map(Box::new);
        let types = match schema.r#type() {
            _ if schema.x_kubernetes_int_or_string() => vec!["integer".to_owned(), "string".to_owned()],
            "" => Vec::new(),
            name => vec![name.to_owned()],
        };

        SchemaNode {
            numbers: NumberConstraints::compile(schema),
            format: schema.format().to_owned(),
            has_known_format: is_known_format(if let [one] = types.as_slice() { one } else { "" }, schema.format()),
            types,
            overridden_type: (schema.x_kubernetes_int_or_string() && !schema.r#type().is_empty())
                .then(|| schema.r#type().to_owned()),
            nullable: schema.nullable(),
            length: bounds(schema.min_length(), schema.max_length()),
            pattern: Some(schema.pattern().to_owned())
                .filter(|source| !source.is_empty())
                .map(Pattern::compile),
            items_count: bounds(schema.min_items(), schema.max_items()),
            properties_count: bounds(schema.min_properties(), schema.max_properties()),
            allowed: schema.r#enum().as_slice().to_vec(),
            required: strings(schema.required()),
            properties: schema
                .properties()
                .iter()
                .map(|(name, property)| (name.to_owned(), SchemaNode::compile(property)))
                .collect(),
            additional: compile_child(schema.additional_properties()),
            closed: schema.additional_properties().as_bool() == Some(false),
            items: compile_child(schema.items()),
            all_of: compile_each(schema.all_of()),
            any_of: compile_each(schema.any_of()),
            one_of: compile_each(schema.one_of()),
            not: compile_child(schema.not()),
            list: match schema.x_kubernetes_list_type() {
                Some("set") => ListKind::Set,
                Some("map") => ListKind::Map(strings(schema.x_kubernetes_list_map_keys())),
                _ => ListKind::Atomic,
            },
            embedded: schema.x_kubernetes_embedded_resource(),
        }
    }

    /// Yields the schema, value and path of each member that has a schema.
    fn members<'v>(
        &'v self,
        members: &'v Map,
        field_path: ValuePath<'v>,
    ) -> impl Iterator<Item = (&'v SchemaNode, &'v Value, Path<'v>)> {
        members.iter().filter_map(move |(name, value)| {
            let (schema, named) = match (self.properties.get(name.as_str()), &self.additional) {
                (Some(schema), _) => (schema, true),
                (None, Some(schema)) => (&**schema, false),
                (None, None) => return None,
            };
            let path = match field_path {
                None => Path::new(name),
                Some(field_path) if named => field_path.child(name),
                Some(field_path) => field_path.key(name),
            };
            Some((schema, value, path))
        })
    }

    /// The schema of a property.
    pub fn property(&self, name: &str) -> Option<&SchemaNode> {
        self.properties.get(name)
    }

    /// Reports duplicate items in set and map lists. Upstream: `ValidateListSetsAndMaps`.
    pub fn validate_lists(&self, value: &Value) -> Errors {
        let mut errors = Errors::new();
        lists::validate(self, value, None, &mut errors);
        errors
    }

    /// Validates the embedded resources in `value`, including `value` itself if `at` is set.
    pub fn validate_embedded(&self, value: &Value, field_path: ValuePath<'_>, features: Features) -> Errors {
        let mut errors = Errors::new();
        embedded::validate(self, value, field_path, features, &mut errors);
        errors
    }
}

/// Returns whether values of a type are validated against a format. Upstream: `GetUnrecognizedFormats`.
pub fn is_known_format(kind: &str, format: &str) -> bool {
    match kind {
        "" | "string" => formats::validator(format).is_some(),
        _ => matches!((kind, format), ("integer", "int32" | "int64") | ("number", "float" | "double")),
    }
}

impl Pattern {
    fn compile(source: String) -> Arc<Interned<String, Pattern>> {
        if let Some(existing) = PATTERNS.get(&source) {
            return existing;
        }

        let regex = pattern::compile(&source);
        PATTERNS.insert(source.clone(), Pattern { source, regex })
    }
}

#[cfg(test)]
mod tests;
