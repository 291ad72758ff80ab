//! Structural schema checks. Every field must be specified once and have one type, so that objects can be pruned and
//! defaulted. Upstream: `apiextensions-apiserver/pkg/apiserver/schema`.

use kuorum_schema::Value;
use kuorum_schema::pattern;

use super::schema_validation::{
    EMBEDDED, INT_OR_STRING, LIST_KEYS, LIST_TYPE, MAP_TYPE, PRESERVE, RULES, require_type,
};
use crate::field::{Errors, FieldError};
use crate::path::Path;
use crate::value::{entries, flag, get, is_set, items, text};

/// Keywords that a structural schema cannot represent, with their names in error messages.
const UNSUPPORTED: [(&str, &str); 7] = [
    ("id", "id"),
    ("$schema", "schema"),
    ("$ref", "$ref"),
    ("patternProperties", "patternProperties"),
    ("dependencies", "dependencies"),
    ("additionalItems", "additionalItems"),
    ("definitions", "definitions"),
];

/// The position of a subschema in the object.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Level {
    Root,
    Field,
    Item,
}

/// Returns the errors sorted by message. Upstream: `ValidateStructural`.
pub fn validate(schema: &Value, path: &Path) -> Errors {
    let mut errors = Errors::new();
    validate_invariants(schema, Level::Root, path, &mut errors);
    validate_completeness(schema, schema, [path, path], &mut errors);
    errors.sort_by_cached_key(FieldError::full_message);
    errors
}

/// Returns the reason that a schema cannot be converted to a structural one, if any. Upstream: `NewStructural`.
pub fn conversion_error(schema: &Value) -> Option<String> {
    for (key, display_name) in UNSUPPORTED {
        if is_set(schema, key) {
            return Some(format!("OpenAPIV3Schema '{display_name}' is not supported"));
        }
    }
    if get(schema, "items").is_array() {
        return Some("OpenAPIV3Schema 'items' must be a schema, but is an array".to_owned());
    }
    if get(schema, PRESERVE) == &Value::Bool(false) {
        return Some(format!("internal error: '{PRESERVE}' must be true or undefined"));
    }
    let combined = ["allOf", "anyOf", "oneOf"].into_iter().flat_map(|key| items(schema, key));
    let single = ["not", "items", "additionalProperties"].into_iter().map(|key| get(schema, key));
    let properties = entries(schema, "properties").map(|(_, property)| property);
    combined.chain(single.filter(|inner| inner.is_object())).chain(properties).find_map(conversion_error)
}

/// Upstream: `validateStructuralInvariants`.
fn validate_invariants(schema: &Value, level: Level, path: &Path, errors: &mut Errors) {
    let (kind, item, additional) = (text(schema, "type"), get(schema, "items"), get(schema, "additionalProperties"));
    if kind == "array" && item.is_null() {
        errors.push(FieldError::required(path.child("items"), "must be specified"));
    }
    if item.is_object() {
        self::validate_invariants(item, Level::Item, &path.child("items"), errors);
    }
    let properties = path.child("properties");
    for (name, inner) in entries(schema, "properties") {
        self::validate_invariants(inner, Level::Field, &properties.key(name), errors);
    }
    if !additional.is_null() && level == Level::Root {
        errors.push(FieldError::forbidden(path.child("additionalProperties"), "must not be used at the root"));
    }
    if additional.is_object() {
        self::validate_invariants(additional, Level::Field, &path.child("additionalProperties"), errors);
    }
    for extension in [PRESERVE, EMBEDDED] {
        if flag(schema, INT_OR_STRING) && flag(schema, extension) {
            let detail = "must be false if x-kubernetes-int-or-string is true";
            errors.push(FieldError::invalid(path.child(extension), &true.into(), detail));
        }
    }
    let first = items(schema, "allOf").first().map_or(&[][..], |first| items(first, "anyOf"));
    validate_value_validation(
        schema,
        [is_int_or_string(items(schema, "anyOf")), is_int_or_string(first)],
        path,
        errors,
    );
    validate_type(schema, level, path, errors);
    let embedded = flag(schema, EMBEDDED);
    if embedded && !additional.is_null() {
        let detail = "must not be used if x-kubernetes-embedded-resource is set";
        errors.push(FieldError::forbidden(path.child("additionalProperties"), detail));
    }
    if embedded && !flag(schema, PRESERVE) && !is_set(schema, "properties") {
        let detail = "must not be empty if x-kubernetes-embedded-resource is true without \
                      x-kubernetes-preserve-unknown-fields";
        errors.push(FieldError::required(properties, detail));
    }
    if embedded || level == Level::Root {
        validate_meta_field_types(get(schema, "properties"), &properties, errors);
    }
    let metadata = get(schema, "properties.metadata");
    if level == Level::Root && !metadata.is_null() && !constrains_only_names(metadata) {
        let detail = "must not specify anything other than name and generateName, but metadata is implicitly specified";
        errors.push(FieldError::forbidden(properties.key("metadata"), detail));
    }
}

fn validate_type(schema: &Value, level: Level, path: &Path, errors: &mut Errors) {
    let kind = text(schema, "type");
    if flag(schema, EMBEDDED) && kind != "object" {
        require_type(schema, "object", "must be object if x-kubernetes-embedded-resource is true", path, errors);
    } else if kind.is_empty() && !flag(schema, INT_OR_STRING) && !flag(schema, PRESERVE) {
        let location = match level {
            Level::Root => "at the root",
            Level::Field => "for specified object fields",
            Level::Item => "for specified array items",
        };
        errors.push(FieldError::required(path.child("type"), &format!("must not be empty {location}")));
    }
    if level == Level::Root && !kind.is_empty() && kind != "object" {
        errors.push(FieldError::invalid(path.child("type"), &kind.into(), "must be object at the root"));
    }
}

/// Requires `kind`, `apiVersion` and `metadata` to have their standard types.
fn validate_meta_field_types(properties: &Value, path: &Path, errors: &mut Errors) {
    for (name, kind) in [("kind", "string"), ("apiVersion", "string"), ("metadata", "object")] {
        if let Some(given) = properties.get(name).map(|property| text(property, "type"))
            && given != kind
        {
            let detail = format!("must be {kind}");
            errors.push(FieldError::invalid(path.key(name).child("type"), &given.into(), &detail));
        }
    }
}

/// Returns whether the `metadata` schema constrains only `name` and `generateName`.
fn constrains_only_names(metadata: &Value) -> bool {
    metadata.as_object().is_some_and(|fields| {
        fields.iter().all(|(key, value)| match key.as_str() {
            "type" | "default" => true,
            "properties" => entries(metadata, "properties").all(|(name, _)| name == "name" || name == "generateName"),
            _ => *value == Value::Bool(false) || !is_set(metadata, key),
        })
    })
}

/// Returns whether an `anyOf` is exactly the integer-or-string pair that `x-kubernetes-int-or-string` permits.
fn is_int_or_string(any: &[Value]) -> bool {
    let only = |schema: &Value, kind: &str| {
        text(schema, "type") == kind && schema.as_object().is_some_and(|fields| fields.len() == 1)
    };
    matches!(any, [a, b] if only(a, "integer") && only(b, "string"))
}

/// Checks `allOf`, `anyOf`, `oneOf` and `not`, which may constrain values but not declare structure. `skipped` exempts
/// the top-level `anyOf` and the `anyOf` of the first `allOf` entry. Upstream: `validateValueValidation`.
fn validate_value_validation(schema: &Value, skipped: [bool; 2], path: &Path, errors: &mut Errors) {
    for key in ["allOf", "anyOf", "oneOf"] {
        let list = path.child(key);
        for (i, inner) in items(schema, key).iter().enumerate() {
            if key != "anyOf" || !skipped[0] {
                validate_nested_value_validation(inner, key == "allOf" && i == 0 && skipped[1], &list.index(i), errors);
            }
        }
    }
    if get(schema, "not").is_object() {
        validate_nested_value_validation(get(schema, "not"), false, &path.child("not"), errors);
    }
    let source = text(schema, "pattern");
    if let Err(cause) = pattern::check(source) {
        let detail = format!("must be a valid regular expression, but isn't: {cause}");
        errors.push(FieldError::invalid(path.child("pattern"), &source.into(), &detail));
    }
}

/// Upstream: `validateNestedValueValidation`.
fn validate_nested_value_validation(schema: &Value, skip_any: bool, path: &Path, errors: &mut Errors) {
    validate_value_validation(schema, [skip_any, false], path, errors);
    if get(schema, "items").is_object() {
        validate_nested_value_validation(get(schema, "items"), false, &path.child("items"), errors);
    }
    let properties = path.child("properties");
    for (name, inner) in entries(schema, "properties") {
        validate_nested_value_validation(inner, false, &properties.key(name), errors);
        if name == "metadata" {
            let detail = "must not be specified in a nested context";
            errors.push(FieldError::forbidden(properties.key(name), detail));
        }
    }
    for (detail, keys) in [
        ("must be empty to be structural", &["type", "title", "description", LIST_KEYS, RULES][..]),
        ("must be undefined to be structural", &["default", "additionalProperties", LIST_TYPE, MAP_TYPE]),
        ("must be false to be structural", &["nullable", EMBEDDED, INT_OR_STRING, PRESERVE]),
    ] {
        for key in keys.iter().filter(|key| is_set(schema, key) && get(schema, key) != &Value::Bool(false)) {
            errors.push(FieldError::forbidden(path.child(key), detail));
        }
    }
}

/// Requires value validations to mention only fields that the schema specifies. `paths` holds the schema's path and the
/// validation's path. Upstream: `validateValueValidationCompleteness`.
fn validate_completeness(conditions: &Value, schema: &Value, paths: [&Path; 2], errors: &mut Errors) {
    let [schema_path, path] = paths;
    if get(conditions, "not").is_object() {
        validate_nested_completeness(get(conditions, "not"), schema, [schema_path, &path.child("not")], errors);
    }
    for key in ["allOf", "anyOf", "oneOf"] {
        let list = path.child(key);
        for (i, inner) in items(conditions, key).iter().enumerate() {
            validate_nested_completeness(inner, schema, [schema_path, &list.index(i)], errors);
        }
    }
}

/// Upstream: `validateNestedValueValidationCompleteness`.
fn validate_nested_completeness(condition: &Value, schema: &Value, paths: [&Path; 2], errors: &mut Errors) {
    let [schema_path, path] = paths;
    if !schema.is_object() {
        errors.push(FieldError::required(schema_path, &format!("because it is defined in {path}")));
        return;
    }
    validate_completeness(condition, schema, paths, errors);
    if get(condition, "items").is_object() {
        let paths = [&schema_path.child("items"), &path.child("items")];
        validate_nested_completeness(get(condition, "items"), get(schema, "items"), paths, errors);
    }
    let (schema_properties, validation_properties) = (schema_path.child("properties"), path.child("properties"));
    for (name, inner) in entries(condition, "properties") {
        let property_schema = get(schema, "properties").get(name).unwrap_or(&Value::Null);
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
                json!({"type": "object", "not": {"default": 1, "nullable": true, "additionalProperties": false}}),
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
            let actual: Vec<String> = validate(&schema, &Path::new("s")).iter().map(FieldError::full_message).collect();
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
            assert_eq!(conversion_error(&inside(schema)).as_deref(), cause);
        }
    }
}
