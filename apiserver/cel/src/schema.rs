//! Derives CEL types and size limits from OpenAPI schemas. Upstream: `SchemaDeclType`.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use kuorum_schema::Value as Json;

/// The maximum request size in bytes, which bounds values without a limit of their own.
pub(crate) const REQUEST_BYTES_MAX: u64 = 3 * 1024 * 1024;
/// The maximum size of a value without its quotes or brackets.
const CONTENT_BYTES_MAX: u64 = REQUEST_BYTES_MAX - 2;
/// The maximum size of a timestamp or duration in JSON.
const TIME_BYTES_MAX: u64 = 32;
/// The size of a date in JSON.
const DATE_BYTES: u64 = 12;

/// The CEL type of a value, including its nested types.
#[derive(Debug, PartialEq)]
pub struct Schema {
    pub kind: Kind,
    /// The maximum number of bytes, items or entries, from the schema's limits or else the request size. 0 for types
    /// without a size.
    pub size_max: u64,
    /// The minimum size of a value in JSON.
    pub bytes_min: u64,
}

#[derive(Debug, PartialEq)]
pub enum Kind {
    /// The type follows the JSON value.
    Dynamic,
    Bool,
    Int,
    Double,
    String,
    /// Base64 in JSON.
    Bytes,
    /// RFC 3339 in JSON.
    Time,
    /// An RFC 3339 date in JSON.
    Date,
    /// `1h30m` in JSON.
    Duration,
    IntOrString,
    /// Fields by their escaped CEL names.
    Object(BTreeMap<String, Field>),
    Map(Arc<Schema>),
    List(Arc<Schema>, ListKind),
}

#[derive(Debug, PartialEq)]
pub struct Field {
    /// The unescaped name in JSON.
    pub name: String,
    pub schema: Arc<Schema>,
}

/// Determines list equality and concatenation (`x-kubernetes-list-type`).
#[derive(Clone, Debug, Default, PartialEq)]
pub enum ListKind {
    #[default]
    Atomic,
    Set,
    /// Items are identified by these key fields.
    Map(Vec<String>),
}

/// JSON without a schema.
pub(crate) static DYNAMIC: Schema = Schema { kind: Kind::Dynamic, size_max: 0, bytes_min: 1 };

/// An unbounded string, as used for the names in metadata.
static STRING: LazyLock<Arc<Schema>> = LazyLock::new(|| {
    Arc::new(Schema {
        kind: Kind::String,
        size_max: CONTENT_BYTES_MAX,
        bytes_min: 2,
    })
});

/// What an OpenAPI schema describes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum SchemaLevel {
    /// A whole resource, which has `apiVersion`, `kind` and `metadata` even if its schema omits them.
    Resource,
    Value,
}

/// Whether the names in metadata have a maximum length.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Names {
    Bounded,
    Unbounded,
}

impl Schema {
    /// Converts a CRD's structural schema. Returns `None` if the schema has no type that CEL can use.
    pub fn from_openapi(schema: &Json, level: SchemaLevel) -> Option<Arc<Schema>> {
        Self::convert(schema, level, Names::Unbounded)
    }

    /// Like [`Schema::from_openapi`], but the names in metadata have their maximum length, which lowers cost estimates.
    pub fn with_bounded_names(schema: &Json, level: SchemaLevel) -> Option<Arc<Schema>> {
        Self::convert(schema, level, Names::Bounded)
    }

    fn convert(schema: &Json, level: SchemaLevel, names: Names) -> Option<Arc<Schema>> {
        let max = |key: &str| schema[key].as_i64().map(|max| u64::try_from(max).unwrap_or(0));
        if schema["x-kubernetes-int-or-string"] == true {
            let size_max = string_bytes_max(schema);
            return Some(Arc::new(Schema { kind: Kind::IntOrString, size_max, bytes_min: 1 }));
        }

        let (kind, size_max, bytes_min) = match (schema["type"].as_str()?, schema["format"].as_str().unwrap_or("")) {
            ("boolean", _) => (Kind::Bool, 0, 4),
            ("integer", _) => (Kind::Int, 0, 1),
            ("number", _) => (Kind::Double, 0, 1),
            ("string", "byte") => (Kind::Bytes, max("maxLength").unwrap_or(CONTENT_BYTES_MAX), 2),
            ("string", "date-time") => (Kind::Time, TIME_BYTES_MAX, 21),
            ("string", "date") => (Kind::Date, DATE_BYTES, DATE_BYTES),
            ("string", "duration") => (Kind::Duration, TIME_BYTES_MAX, 3),
            ("string", _) => (Kind::String, string_bytes_max(schema), 2),
            ("array", _) => {
                let items = Schema::convert(&schema["items"], SchemaLevel::Value, names)?;
                let size_max = max("maxItems").unwrap_or(CONTENT_BYTES_MAX / (items.bytes_min + 1));
                (Kind::List(items, list_kind(schema)), size_max, 2)
            }
            ("object", _) if schema["additionalProperties"].is_object() => {
                let values = Schema::convert(&schema["additionalProperties"], SchemaLevel::Value, names)?;
                // Two quotes, a colon and a comma, and the shortest key.
                let size_max = max("maxProperties").unwrap_or(CONTENT_BYTES_MAX / (values.bytes_min + 6));
                (Kind::Map(values), size_max, 2)
            }
            ("object", _) => {
                let is_resource = level == SchemaLevel::Resource || schema["x-kubernetes-embedded-resource"] == true;
                let (fields, bytes_min) = fields(schema, is_resource, names);
                (Kind::Object(fields), 0, bytes_min)
            }
            _ => return None,
        };
        Some(Arc::new(Schema { kind, size_max, bytes_min }))
    }

    /// Returns the schema of untyped values, whose types follow the JSON.
    pub fn dynamic() -> Arc<Schema> {
        static SHARED: LazyLock<Arc<Schema>> =
            LazyLock::new(|| Arc::new(Schema { kind: Kind::Dynamic, size_max: 0, bytes_min: 1 }));
        SHARED.clone()
    }

    /// Returns the schema of a property by its JSON name, or `None` if it is not accessible from CEL.
    pub fn field(&self, name: &str) -> Option<&Arc<Schema>> {
        let Kind::Object(fields) = &self.kind else { return None };
        fields.get(&escape(name)?).map(|field| &field.schema)
    }

    /// The schema of the items of a list, or of the values of a map.
    pub fn inner(&self) -> Option<&Arc<Schema>> {
        match &self.kind {
            Kind::List(inner, _) | Kind::Map(inner) => Some(inner),
            _ => None,
        }
    }

    /// Returns how many such values fit in a request, which bounds how often a rule on them runs. Upstream:
    /// `MaxCardinality`.
    pub fn max_cardinality(&self) -> u64 {
        REQUEST_BYTES_MAX / (self.bytes_min + 1)
    }
}

/// Returns the maximum size of a string in bytes, at four bytes per character.
fn string_bytes_max(schema: &Json) -> u64 {
    if let Some(max) = schema["maxLength"].as_i64() {
        return u64::try_from(max).unwrap_or(0).saturating_mul(4);
    }

    let values = schema["enum"]
        .as_array()
        .filter(|values| !values.is_empty() && schema["type"] == "string");
    match values {
        Some(values) => values
            .iter()
            .filter_map(Json::as_str)
            .map(|value| value.len() as u64)
            .max()
            .unwrap_or(0),
        None => CONTENT_BYTES_MAX,
    }
}

fn list_kind(schema: &Json) -> ListKind {
    match schema["x-kubernetes-list-type"].as_str() {
        Some("set") => ListKind::Set,
        Some("map") => {
            let keys = schema["x-kubernetes-list-map-keys"].as_array().into_iter().flatten();
            ListKind::Map(keys.filter_map(Json::as_str).map(str::to_owned).collect())
        }
        _ => ListKind::Atomic,
    }
}

/// Returns the fields of an object by their CEL names, and its minimum size in JSON.
fn fields(schema: &Json, is_resource: bool, names: Names) -> (BTreeMap<String, Field>, u64) {
    let mut fields = BTreeMap::new();
    let mut bytes_min = 2;
    let required = schema["required"].as_array();

    for (name, property) in schema["properties"].as_object().into_iter().flatten() {
        let Some(field_schema) = Schema::convert(property, SchemaLevel::Value, names) else {
            continue;
        };

        let is_required = required.is_some_and(|required| required.iter().any(|required| required == name.as_str()));
        if is_required && property.get("default").is_none_or(Json::is_null) {
            // Quotes, a colon and a comma around each name.
            bytes_min += name.len() as u64 + field_schema.bytes_min + 4;
        }
        if let Some(escaped) = escape(name) {
            fields.insert(escaped, Field { name: name.to_string(), schema: field_schema });
        }
    }

    if is_resource && !describes_metadata(schema) {
        let mut add = |name: &str, schema: Arc<Schema>| {
            fields.insert(name.to_owned(), Field { name: name.to_owned(), schema });
        };
        add("apiVersion", STRING.clone());
        add("kind", STRING.clone());
        add(
            "metadata",
            if names == Names::Bounded {
                bounded_metadata(&schema["properties"]["metadata"])
            } else {
                METADATA.clone()
            },
        );
    }
    (fields, bytes_min)
}

/// Only `name` and `generateName` of the metadata are accessible.
static METADATA: LazyLock<Arc<Schema>> = LazyLock::new(|| {
    let named = |name: &str| (name.to_owned(), Field { name: name.to_owned(), schema: STRING.clone() });
    let kind = Kind::Object([named("name"), named("generateName")].into());
    Arc::new(Schema { kind, size_max: 0, bytes_min: 2 })
});

/// Like [`METADATA`], with the lengths that names can have, or the shorter ones of `declared`. Upstream:
/// `cappedLengthStringType`.
fn bounded_metadata(declared: &Json) -> Arc<Schema> {
    let named = |name: &str, limit: u64| {
        let length = declared["properties"][name]["maxLength"]
            .as_u64()
            .map_or(limit, |length| length.min(limit));
        let schema = Arc::new(Schema { kind: Kind::String, size_max: 4 * length, bytes_min: 2 });
        (name.to_owned(), Field { name: name.to_owned(), schema })
    };
    let kind = Kind::Object([named("name", 253), named("generateName", 252)].into());
    Arc::new(Schema { kind, size_max: 0, bytes_min: 2 })
}

/// Returns whether the schema already declares `apiVersion`, `kind` and the metadata names.
fn describes_metadata(schema: &Json) -> bool {
    let properties = &schema["properties"];
    let names = &properties["metadata"]["properties"];
    let texts = [&properties["kind"], &properties["apiVersion"], &names["name"], &names["generateName"]];
    texts.iter().all(|text| text["type"] == "string") && properties["metadata"]["type"] == "object"
}
/// Reserved words, which are not valid identifiers.
const RESERVED: [&str; 21] = [
    "true",
    "false",
    "null",
    "in",
    "as",
    "break",
    "const",
    "continue",
    "else",
    "for",
    "function",
    "if",
    "import",
    "let",
    "loop",
    "package",
    "namespace",
    "return",
    "var",
    "void",
    "while",
];

/// Looks up a field by its name in an expression. Reserved words may be unescaped: `self.namespace`.
pub(crate) fn field_by_cel_name<'a>(fields: &'a BTreeMap<String, Field>, name: &str) -> Option<&'a Field> {
    fields
        .get(name)
        .or_else(|| RESERVED.contains(&name).then(|| fields.get(&escape(name)?))?)
}

/// Looks up a field by its JSON name, and also returns its CEL name.
pub(crate) fn field_by_json_name<'a>(
    fields: &'a BTreeMap<String, Field>,
    member: &str,
) -> Option<(&'a String, &'a Field)> {
    let unescaped = fields.get_key_value(member).filter(|(_, field)| field.name == member);
    unescaped.or_else(|| fields.get_key_value(&escape(member)?))
}

/// Escapes a property name for CEL. Returns `None` if it cannot be escaped. Upstream: `Escape`.
pub fn escape(name: &str) -> Option<String> {
    if RESERVED.contains(&name) {
        return Some(format!("__{name}__"));
    }

    let escaped = name
        .replace("__", "__underscores__")
        .replace('.', "__dot__")
        .replace('-', "__dash__")
        .replace('/', "__slash__");
    let legal = escaped.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
        && escaped.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_');
    legal.then_some(escaped)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_escaped() {
        for (name, escaped) in [
            ("a", Some("a")),
            ("a.b", Some("a__dot__b")),
            ("a-b/c", Some("a__dash__b__slash__c")),
            ("a__b", Some("a__underscores__b")),
            ("in", Some("__in__")),
            ("int", Some("int")),
            ("1a", None),
            ("ä", None),
        ] {
            assert_eq!(escape(name).as_deref(), escaped, "{name}");
        }
    }
}
