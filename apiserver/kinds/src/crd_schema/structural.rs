//! Structural schema checks. Every field must be specified once and have one type, so that objects can be pruned and
//! defaulted. Upstream: `apiextensions-apiserver/pkg/apiserver/schema`.

use kuorum_schema::Value;
use kuorum_schema::api::apiextensions_v1::JSONSchemaProps as Props;
use kuorum_schema::api::{Entries, Items};
use kuorum_schema::pattern;
use kuorum_schema::value::Name;

use crate::field::{Errors, FieldError};
use crate::path::Path;

pub const LIST_TYPE: Name = Props::X_KUBERNETES_LIST_TYPE;
pub const LIST_KEYS: Name = Props::X_KUBERNETES_LIST_MAP_KEYS;
pub const MAP_TYPE: Name = Props::X_KUBERNETES_MAP_TYPE;
pub const PRESERVE: Name = Props::X_KUBERNETES_PRESERVE_UNKNOWN_FIELDS;
pub const EMBEDDED: Name = Props::X_KUBERNETES_EMBEDDED_RESOURCE;
pub const INT_OR_STRING: Name = Props::X_KUBERNETES_INT_OR_STRING;
pub const RULES: Name = Props::X_KUBERNETES_VALIDATIONS;

/// Keywords that a structural schema cannot represent, with their names in error messages.
const UNSUPPORTED: [(Name, &str); 7] = [
    (Props::ID, "id"),
    (Props::SCHEMA_, "schema"),
    (Props::REF_, "$ref"),
    (Props::PATTERN_PROPERTIES, "patternProperties"),
    (Props::DEPENDENCIES, "dependencies"),
    (Props::ADDITIONAL_ITEMS, "additionalItems"),
    (Props::DEFINITIONS, "definitions"),
];

/// The position of a subschema in the object.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Level {
    Root,
    Field,
    Item,
}

/// Returns the errors sorted by message. Upstream: `ValidateStructural`.
pub fn validate(schema: &Props, path: &Path) -> Errors {
    let mut errors = Errors::new();
    validate_invariants(schema, Level::Root, path, &mut errors);
    validate_completeness(schema, schema, [path, path], &mut errors);
    errors.sort_by_cached_key(FieldError::full_message);
    errors
}

/// Returns the reason that a schema cannot be converted to a structural one, if any. Upstream: `NewStructural`.
pub fn conversion_error(schema: &Props) -> Option<String> {
    for (key, display_name) in UNSUPPORTED {
        if schema[key].is_set() || (key == Props::ADDITIONAL_ITEMS && is_specified(schema, key)) {
            return Some(format!("OpenAPIV3Schema '{display_name}' is not supported"));
        }
    }

    if has_tuple_items(schema) {
        return Some("OpenAPIV3Schema 'items' must be a schema, but is an array".to_owned());
    }
    if schema.x_kubernetes_preserve_unknown_fields() == Some(false) {
        return Some(format!("internal error: '{PRESERVE}' must be true or undefined"));
    }
    subschemas(schema).find_map(conversion_error)
}

/// Requires the schema's `type` to be `kind`.
pub fn require_type(schema: &Props, kind: &str, detail: &str, path: &Path, errors: &mut Errors) {
    match schema.r#type() {
        "" => errors.push(FieldError::required(path.child(Props::TYPE), detail)),
        given if given != kind => errors.push(FieldError::invalid(path.child(Props::TYPE), &given.into(), detail)),
        _ => {}
    }
}

/// Returns `value` if it is one schema. `items` may also be a list, and `additionalProperties` a boolean.
pub fn subschema(value: &Value) -> Option<&Props> {
    value.is_object().then(|| Props::of(value))
}

/// Yields the schemas that are directly nested in `schema`.
pub fn subschemas(schema: &Props) -> impl Iterator<Item = &Props> {
    let combined = combinators(schema).into_iter().flat_map(|(_, list)| list);
    let properties = schema.properties().iter().map(|(_, property)| property);
    subschema(schema.items())
        .into_iter()
        .chain(combined)
        .chain(subschema(schema.not()))
        .chain(properties)
        .chain(subschema(schema.additional_properties()))
}

/// Returns whether `test` holds for `schema` or for a schema at any depth within it. Upstream: `SchemaHas`.
pub fn contains(schema: &Props, test: fn(&Props) -> bool) -> bool {
    test(schema) || subschemas(schema).any(|inner| contains(inner, test))
}

pub fn has_tuple_items(schema: &Props) -> bool {
    schema.items().is_array() && schema.items().is_set()
}

/// Returns whether a keyword differs from the zero value of its Go field. Decoding has dropped those that do not.
pub fn is_specified(schema: &Props, keyword: Name) -> bool {
    !schema[keyword].is_null()
}

fn combinators(schema: &Props) -> [(&'static str, Items<'_, &Props>); 3] {
    [("allOf", schema.all_of()), ("anyOf", schema.any_of()), ("oneOf", schema.one_of())]
}

/// Upstream: `validateStructuralInvariants`.
fn validate_invariants(schema: &Props, level: Level, path: &Path, errors: &mut Errors) {
    let kind = schema.r#type();
    let item = schema.items();
    let additional = schema.additional_properties();
    if kind == "array" && !item.is_object() {
        errors.push(FieldError::required(path.child(Props::ITEMS), "must be specified"));
    }
    if let Some(item) = subschema(item) {
        self::validate_invariants(item, Level::Item, &path.child(Props::ITEMS), errors);
    }

    let properties = path.child(Props::PROPERTIES);
    for (name, inner) in schema.properties().iter() {
        self::validate_invariants(inner, Level::Field, &properties.key(name), errors);
    }
    if !additional.is_null() && level == Level::Root {
        errors.push(FieldError::forbidden(path.child(Props::ADDITIONAL_PROPERTIES), "must not be used at the root"));
    }
    if let Some(additional) = subschema(additional) {
        self::validate_invariants(additional, Level::Field, &path.child(Props::ADDITIONAL_PROPERTIES), errors);
    }

    for extension in [PRESERVE, EMBEDDED] {
        if schema.x_kubernetes_int_or_string() && schema[extension] == true {
            let detail = "must be false if x-kubernetes-int-or-string is true";
            errors.push(FieldError::invalid(path.child(extension), &true.into(), detail));
        }
    }

    let in_first_all_of = schema.all_of().first().is_some_and(|first| is_int_or_string(first.any_of()));
    let exempt = Exempt { any_of: is_int_or_string(schema.any_of()), in_first_all_of };
    validate_value_validation(schema, exempt, path, errors);
    validate_type(schema, level, path, errors);
    let embedded = schema.x_kubernetes_embedded_resource();
    if embedded && !additional.is_null() {
        let detail = "must not be used if x-kubernetes-embedded-resource is set";
        errors.push(FieldError::forbidden(path.child(Props::ADDITIONAL_PROPERTIES), detail));
    }

    if embedded && schema[PRESERVE] != true && schema.properties().is_empty() {
        let detail = "must not be empty if x-kubernetes-embedded-resource is true without \
                      x-kubernetes-preserve-unknown-fields";
        errors.push(FieldError::required(properties, detail));
    }

    if embedded || level == Level::Root {
        validate_meta_field_types(schema.properties(), &properties, errors);
    }

    let metadata = schema.properties().get("metadata").and_then(Props::present);
    if level == Level::Root && metadata.is_some_and(|metadata| !constrains_only_names(metadata)) {
        let detail = "must not specify anything other than name and generateName, but metadata is implicitly specified";
        errors.push(FieldError::forbidden(properties.key("metadata"), detail));
    }
}

fn validate_type(schema: &Props, level: Level, path: &Path, errors: &mut Errors) {
    let kind = schema.r#type();
    if schema.x_kubernetes_embedded_resource() && kind != "object" {
        require_type(schema, "object", "must be object if x-kubernetes-embedded-resource is true", path, errors);
    } else if kind.is_empty() && !schema.x_kubernetes_int_or_string() && schema[PRESERVE] != true {
        let location = match level {
            Level::Root => "at the root",
            Level::Field => "for specified object fields",
            Level::Item => "for specified array items",
        };
        errors.push(FieldError::required(path.child(Props::TYPE), &format!("must not be empty {location}")));
    }

    if level == Level::Root && !kind.is_empty() && kind != "object" {
        errors.push(FieldError::invalid(path.child(Props::TYPE), &kind.into(), "must be object at the root"));
    }
}

/// Requires `kind`, `apiVersion` and `metadata` to have their standard types.
fn validate_meta_field_types(properties: Entries<&Props>, path: &Path, errors: &mut Errors) {
    for (name, kind) in [("kind", "string"), ("apiVersion", "string"), ("metadata", "object")] {
        if let Some(given) = properties.get(name).map(Props::r#type)
            && given != kind
        {
            let detail = format!("must be {kind}");
            errors.push(FieldError::invalid(path.key(name).child(Props::TYPE), &given.into(), &detail));
        }
    }
}

/// Returns whether the `metadata` schema constrains only `name` and `generateName`.
fn constrains_only_names(metadata: &Props) -> bool {
    metadata.as_object().is_some_and(|fields| {
        fields.iter().all(|(key, value)| {
            if *key == Props::PROPERTIES {
                return metadata
                    .properties()
                    .keys()
                    .all(|name| name == "name" || name == "generateName");
            }
            *key == Props::TYPE || *key == Props::DEFAULT || value.is_null()
        })
    })
}

/// Returns whether an `anyOf` is exactly the integer-or-string pair that `x-kubernetes-int-or-string` permits.
fn is_int_or_string(any: Items<&Props>) -> bool {
    let only = |schema: &Props, kind: &str| {
        schema.r#type() == kind && schema.as_object().is_some_and(|fields| fields.len() == 1)
    };
    matches!(any.as_slice(), [a, b] if only(Props::of(a), "integer") && only(Props::of(b), "string"))
}

/// The places where an `anyOf` only spells out int-or-string, and so may declare types.
#[derive(Clone, Copy)]
struct Exempt {
    any_of: bool,
    in_first_all_of: bool,
}

impl Exempt {
    const NOTHING: Exempt = Exempt { any_of: false, in_first_all_of: false };
}

/// Checks `allOf`, `anyOf`, `oneOf` and `not`, which may constrain values but not declare structure.
/// Upstream: `validateValueValidation`.
fn validate_value_validation(schema: &Props, exempt: Exempt, path: &Path, errors: &mut Errors) {
    for (key, schemas) in combinators(schema) {
        let list = path.child(key);
        for (i, inner) in schemas.iter().enumerate() {
            if key != "anyOf" || !exempt.any_of {
                let any_of = key == "allOf" && i == 0 && exempt.in_first_all_of;
                validate_nested_value_validation(inner, Exempt { any_of, ..Exempt::NOTHING }, &list.index(i), errors);
            }
        }
    }

    if schema.not().is_object() {
        validate_nested_value_validation(schema.not(), Exempt::NOTHING, &path.child(Props::NOT), errors);
    }

    let source = schema.pattern();
    if let Err(cause) = pattern::check(source) {
        let detail = format!("must be a valid regular expression, but isn't: {cause}");
        errors.push(FieldError::invalid(path.child(Props::PATTERN), &source.into(), &detail));
    }
}

/// Upstream: `validateNestedValueValidation`.
fn validate_nested_value_validation(schema: &Props, exempt: Exempt, path: &Path, errors: &mut Errors) {
    validate_value_validation(schema, exempt, path, errors);
    if let Some(item) = subschema(schema.items()) {
        validate_nested_value_validation(item, Exempt::NOTHING, &path.child(Props::ITEMS), errors);
    }

    let properties = path.child(Props::PROPERTIES);
    for (name, inner) in schema.properties().iter() {
        validate_nested_value_validation(inner, Exempt::NOTHING, &properties.key(name), errors);
        if name == "metadata" {
            let detail = "must not be specified in a nested context";
            errors.push(FieldError::forbidden(properties.key(name), detail));
        }
    }

    for (detail, keys) in [
        ("must be empty to be structural", &[Props::TYPE, Props::TITLE, Props::DESCRIPTION, LIST_KEYS, RULES][..]),
        ("must be undefined to be structural", &[Props::DEFAULT, Props::ADDITIONAL_PROPERTIES, LIST_TYPE, MAP_TYPE]),
        ("must be false to be structural", &[Props::NULLABLE, EMBEDDED, INT_OR_STRING, PRESERVE]),
    ] {
        let is_closed = |key: Name| key == Props::ADDITIONAL_PROPERTIES && schema[key] == false;
        for key in keys.iter().filter(|key| is_specified(schema, **key) && !is_closed(**key)) {
            errors.push(FieldError::forbidden(path.child(key), detail));
        }
    }
}

/// Requires value validations to mention only fields that the schema specifies. `paths` holds the schema's path and the
/// validation's path. Upstream: `validateValueValidationCompleteness`.
fn validate_completeness(conditions: &Props, schema: &Props, paths: [&Path; 2], errors: &mut Errors) {
    let [schema_path, path] = paths;
    if conditions.not().is_object() {
        validate_nested_completeness(conditions.not(), schema, [schema_path, &path.child(Props::NOT)], errors);
    }

    for (key, schemas) in combinators(conditions) {
        let list = path.child(key);
        for (i, inner) in schemas.iter().enumerate() {
            validate_nested_completeness(inner, schema, [schema_path, &list.index(i)], errors);
        }
    }
}

/// Upstream: `validateNestedValueValidationCompleteness`.
fn validate_nested_completeness(condition: &Props, schema: &Props, paths: [&Path; 2], errors: &mut Errors) {
    let [schema_path, path] = paths;
    if !schema.is_object() {
        errors.push(FieldError::required(schema_path, &format!("because it is defined in {path}")));
        return;
    }

    validate_completeness(condition, schema, paths, errors);
    if let Some(item) = subschema(condition.items()) {
        let paths = [&schema_path.child(Props::ITEMS), &path.child(Props::ITEMS)];
        validate_nested_completeness(item, Props::of(schema.items()), paths, errors);
    }

    let schema_properties = schema_path.child(Props::PROPERTIES);
    let validation_properties = path.child(Props::PROPERTIES);
    for (name, inner) in condition.properties().iter() {
        let property_schema = Props::of(&schema.properties().raw()[name]);
        validate_nested_completeness(
            inner,
            property_schema,
            [&schema_properties.key(name), &validation_properties.key(name)],
            errors,
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kuorum_schema::json;

    #[test]
    fn non_structural_schemas_are_rejected() {
        let text = json!({"type": "string"});
        let either = json!([{"type": "integer"}, {"type": "string"}]);
        for (schema, messages) in [
            (json!({"type": "object", "properties": {"a": text}}), vec![]),
            (
                json!({"type": "object", "properties": {"a": {}}}),
                vec!["s.properties[a].type: Required value: must not be"],
            ),
            (
                json!({"type": "object", "additionalProperties": text}),
                vec!["s.additionalProperties: Forbidden: must not"],
            ),
            (json!({"type": "object", "properties": {"metadata": {"type": "object"}}}), vec![]),
            (
                json!({"type": "object", "properties": {"metadata": {"type": "object", "description": "d"}}}),
                vec!["s.properties[metadata]: Forbidden: must not specify anything other than name and generateName"],
            ),
            (json!({"type": "object", "properties": {"a": {INT_OR_STRING: true, "anyOf": either}}}), vec![]),
            (
                json!({"type": "object", "properties": {"a": {INT_OR_STRING: true, "allOf": [{"anyOf": either, "type": "string"}]}}}),
                vec!["s.properties[a].allOf[0].type: Forbidden: must be empty to be structural"],
            ),
            (
                json!({"type": "object", "properties": {"a": {INT_OR_STRING: true, PRESERVE: true}}}),
                vec!["x-kubernetes-preserve-unknown-fields: Invalid value: true: must be false if"],
            ),
            (
                json!({"type": "object", "not": {"default": false, "nullable": true, "additionalProperties": false}}),
                vec!["s.not.default: Forbidden: must be undefined", "s.not.nullable: Forbidden: must be false"],
            ),
            (
                json!({"type": "object", "properties": {"a": text}, "anyOf": [{"properties": {"a": {"minLength": 1}}}]}),
                vec![],
            ),
            (
                json!({"type": "object", "anyOf": [{"properties": {"a": {"minLength": 1}}}]}),
                vec!["s.properties[a]: Required value: because it is defined in s.anyOf[0].properties[a]"],
            ),
        ] {
            let actual: Vec<String> = validate(Props::of(&schema), &Path::new("s"))
                .iter()
                .map(FieldError::full_message)
                .collect();
            assert_eq!(actual.len(), messages.len(), "{schema}: {actual:?}");
            assert!(
                actual.iter().zip(&messages).all(|(actual, expected)| actual.contains(expected)),
                "{schema}: {actual:?}"
            );
        }
    }

    #[test]
    fn unsupported_keywords_fail_conversion() {
        let inside = |schema: Value| json!({"type": "object", "properties": {"a": {"anyOf": [schema]}}});
        for (schema, cause) in [
            (json!({"minLength": 1}), None),
            (json!({"$ref": "#/x"}), Some("OpenAPIV3Schema '$ref' is not supported")),
            (json!({"$schema": "x"}), Some("OpenAPIV3Schema 'schema' is not supported")),
            (json!({"items": [{}]}), Some("OpenAPIV3Schema 'items' must be a schema, but is an array")),
        ] {
            assert_eq!(conversion_error(Props::of(&inside(schema))).as_deref(), cause);
        }
    }
}
