//! Validation of a CRD's `openAPIV3Schema`: the restrictions that Kubernetes places on OpenAPI.

use std::collections::HashSet;

use kuorum_schema::Value;
use kuorum_schema::api::Items;
use kuorum_schema::api::apiextensions_v1::JSONSchemaProps as Props;
use kuorum_schema::features::Features;
use kuorum_schema::value::{Key, Name};

use super::cel_validation;
use crate::crd_schema::defaults;
use crate::crd_schema::structural::{
    self, EMBEDDED, LIST_KEYS, LIST_TYPE, MAP_TYPE, PRESERVE, RULES, has_tuple_items, is_specified, require_type,
    subschema,
};
use crate::field::{Errors, FieldError};
use crate::internal;
use crate::path::Path;

const TYPES: [&str; 6] = ["array", "boolean", "integer", "number", "object", "string"];
/// OpenAPI keywords that CRDs do not support.
const UNSUPPORTED: [Name; 6] = [
    Props::ID,
    Props::ADDITIONAL_ITEMS,
    Props::PATTERN_PROPERTIES,
    Props::DEFINITIONS,
    Props::DEPENDENCIES,
    Props::REF_,
];
/// Keywords allowed at the schema root when the status subresource is enabled, with their Go field names. Upstream:
/// `allowedFieldsAtRootSchema`.
const AT_ROOT_WITH_STATUS: [(Name, &str); 22] = [
    (Props::DESCRIPTION, "Description"),
    (Props::TYPE, "Type"),
    (Props::FORMAT, "Format"),
    (Props::TITLE, "Title"),
    (Props::MAXIMUM, "Maximum"),
    (Props::EXCLUSIVE_MAXIMUM, "ExclusiveMaximum"),
    (Props::MINIMUM, "Minimum"),
    (Props::EXCLUSIVE_MINIMUM, "ExclusiveMinimum"),
    (Props::MAX_LENGTH, "MaxLength"),
    (Props::MIN_LENGTH, "MinLength"),
    (Props::PATTERN, "Pattern"),
    (Props::MAX_ITEMS, "MaxItems"),
    (Props::MIN_ITEMS, "MinItems"),
    (Props::UNIQUE_ITEMS, "UniqueItems"),
    (Props::MULTIPLE_OF, "MultipleOf"),
    (Props::REQUIRED, "Required"),
    (Props::ITEMS, "Items"),
    (Props::PROPERTIES, "Properties"),
    (Props::EXTERNAL_DOCS, "ExternalDocs"),
    (Props::EXAMPLE, "Example"),
    (PRESERVE, "XPreserveUnknownFields"),
    (RULES, "XValidations"),
];

/// Validates the schema at `path`. Upstream: `validateCustomResourceDefinitionValidation`.
pub fn validate(schema: &Props, with_status: bool, features: Features, path: &Path, errors: &mut Errors) {
    let error_count = errors.len();
    if with_status {
        validate_root_with_status(schema, path, errors);
    }
    if schema.nullable() {
        errors.push(FieldError::forbidden(path.child(Props::NULLABLE), "nullable cannot be true at the root"));
    }

    let conversion_error = structural::conversion_error(schema);
    let mut schema_errors = if conversion_error.is_none() {
        structural::validate(schema, path)
    } else {
        Errors::new()
    };
    if conversion_error.is_none() && schema_errors.is_empty() {
        defaults::validate(schema, features, path, &mut schema_errors);
    }

    let is_structural = conversion_error.is_none() && schema_errors.is_empty();
    errors.append(&mut schema_errors);
    validate_openapi_schema(schema, SchemaPosition::ROOT, path, &mut schema_errors);
    let mut cel_errors = Errors::new();
    if is_structural {
        cel_validation::validate(schema, features, path, &schema_errors, &mut cel_errors);
    }

    errors.append(&mut schema_errors);
    errors.append(&mut cel_errors);
    if let (Some(cause), true) = (conversion_error, errors.len() == error_count) {
        errors.push(FieldError::invalid(path, &"".into(), &cause));
    }
}

/// The aspects of a subschema's position that affect its validation.
#[derive(Clone, Copy)]
struct SchemaPosition {
    root: bool,
    /// Whether the subschema describes `apiVersion`, `kind` or `metadata` of a resource.
    in_meta: bool,
    /// The reason that defaults are forbidden here, or empty if they are allowed.
    no_default_reason: &'static str,
}

impl SchemaPosition {
    const ROOT: SchemaPosition = SchemaPosition { root: true, in_meta: false, no_default_reason: "" };

    /// Returns the position of property `name` of `schema`.
    fn property(self, schema: &Props, name: &str) -> SchemaPosition {
        let child = SchemaPosition { root: false, ..self };
        let no_default_reason = match name {
            "apiVersion" => "in top-level apiVersion",
            "kind" => "in top-level kind",
            "metadata" => "in top-level metadata",
            _ => return child,
        };
        match (self.root, schema.x_kubernetes_embedded_resource()) {
            (true, _) => SchemaPosition { in_meta: true, no_default_reason, ..child },
            (false, true) => SchemaPosition { in_meta: true, ..child },
            (false, false) => child,
        }
    }
}

pub fn validate_root_with_status(schema: &Props, path: &Path, errors: &mut Errors) {
    let kind = schema.r#type();
    // Only the first offending keyword is reported.
    let precedes_type = [Props::ID, Props::SCHEMA_, Props::REF_]
        .into_iter()
        .any(|key| is_specified(schema, key));
    if !kind.is_empty() && kind != "object" && !precedes_type {
        let detail =
            "only \"object\" is allowed as the type at the root of the schema if the status subresource is enabled";
        errors.push(FieldError::invalid(path.child(Props::TYPE), &kind.into(), detail));
        return;
    }

    let allowed = |key: &Key| AT_ROOT_WITH_STATUS.iter().any(|(keyword, _)| key == keyword);
    let is_sent_empty = [
        Props::PATTERN_PROPERTIES,
        Props::DEPENDENCIES,
        Props::DEFINITIONS,
        Props::ENUM,
        Props::ALL_OF,
        Props::ONE_OF,
        Props::ANY_OF,
        LIST_KEYS,
    ]
    .into_iter()
    .any(|key| !schema.as_sent(key).is_null());

    if is_sent_empty || schema.as_object().into_iter().flatten().any(|(key, _)| !allowed(key)) {
        let names = AT_ROOT_WITH_STATUS.map(|(_, name)| name).join(" ");
        let detail =
            format!("only [{names}] fields are allowed at the root of the schema if the status subresource is enabled");
        errors.push(FieldError::invalid_rendered(path, &internal::render("JSONSchemaProps", schema), &detail));
    }
}

/// Upstream: `ValidateCustomResourceDefinitionOpenAPISchema`.
fn validate_openapi_schema(schema: &Props, position: SchemaPosition, path: &Path, errors: &mut Errors) {
    validate_keywords(schema, position, path, errors);
    let child = SchemaPosition { root: false, ..position };
    if let Some(additional) = subschema(schema.additional_properties()) {
        let no_default_reason = if position.in_meta {
            "inside additionalProperties applying to object metadata"
        } else {
            position.no_default_reason
        };
        validate_openapi_schema(
            additional,
            SchemaPosition { no_default_reason, ..child },
            &path.child(Props::ADDITIONAL_PROPERTIES),
            errors,
        );
    }

    let properties = path.child(Props::PROPERTIES);
    for (name, inner) in schema.properties().iter() {
        validate_openapi_schema(inner, position.property(schema, name), &properties.key(name), errors);
    }
    if schema.not().is_object() {
        validate_openapi_schema(schema.not(), child, &path.child(Props::NOT), errors);
    }

    for key in [Props::ALL_OF, Props::ONE_OF, Props::ANY_OF, Props::DEFINITIONS, Props::ITEMS, Props::DEPENDENCIES] {
        let list = path.child(key);
        match &schema[key] {
            Value::Array(schemas) => {
                for (i, inner) in schemas.iter().enumerate() {
                    validate_openapi_schema(Props::of(inner), child, &list.index(i), errors);
                }
            }
            item @ Value::Object(_) if key == Props::ITEMS => {
                validate_openapi_schema(Props::of(item), child, &list, errors)
            }
            Value::Object(schemas) => {
                for (name, inner) in schemas {
                    validate_openapi_schema(Props::of(inner), child, &list.key(name), errors);
                }
            }
            _ => {}
        }
    }

    if schema.x_kubernetes_preserve_unknown_fields() == Some(false) {
        errors.push(FieldError::invalid(path.child(PRESERVE), &false.into(), "must be true or undefined"));
    }
    if is_specified(schema, MAP_TYPE) {
        require_type(schema, "object", "must be object if x-kubernetes-map-type is specified", path, errors);
        one_of(schema, MAP_TYPE, &["atomic", "granular"], path, errors);
    }

    validate_list_type(schema, path, errors);
    cel_validation::validate_rule_fields(schema, path, errors);
}

/// Unlike the enumerations of other kinds, those of a CRD print as plain strings.
pub fn one_of(object: &Value, key: Name, allowed: &[&str], path: &Path, errors: &mut Errors) {
    if !object[key].as_str().is_some_and(|value| allowed.contains(&value)) {
        errors.push(FieldError::not_supported_plain(path.child(key), &object[key], allowed));
    }
}

/// Validates a schema's own keywords without recursing. Upstream: `specStandardValidatorV3.validate`.
fn validate_keywords(schema: &Props, position: SchemaPosition, path: &Path, errors: &mut Errors) {
    let kind = schema.r#type();
    if !kind.is_empty() && !TYPES.contains(&kind) {
        errors.push(FieldError::not_supported_plain(path.child(Props::TYPE), &kind.into(), &TYPES));
    }
    if !position.no_default_reason.is_empty() && !schema.default().is_null() {
        let detail = format!("must not be set {}", position.no_default_reason);
        errors.push(FieldError::forbidden(path.child(Props::DEFAULT), &detail));
    }

    for key in UNSUPPORTED {
        if is_specified(schema, key) || (key == Props::DEPENDENCIES && !schema.as_sent(key).is_null()) {
            errors.push(FieldError::forbidden(path.child(key), &format!("{key} is not supported")));
        }
    }

    if kind == "null" {
        let detail = "type cannot be set to null, use nullable as an alternative";
        errors.push(FieldError::forbidden(path.child(Props::TYPE), detail));
    }
    if has_tuple_items(schema) {
        errors.push(FieldError::forbidden(path.child(Props::ITEMS), "items must be a schema object and not an array"));
    }

    if position.in_meta && schema.x_kubernetes_embedded_resource() {
        errors.push(FieldError::forbidden(path.child(EMBEDDED), "must not be used inside of resource meta"));
    }
    if schema.unique_items() {
        let detail = "uniqueItems cannot be set to true since the runtime complexity becomes quadratic";
        errors.push(FieldError::forbidden(path.child(Props::UNIQUE_ITEMS), detail));
    }

    let additional = schema.additional_properties();
    if !schema.properties().is_empty() && (additional.is_object() || *additional == Value::Bool(false)) {
        let detail = "additionalProperties and properties are mutual exclusive";
        errors.push(FieldError::forbidden(path.child(Props::ADDITIONAL_PROPERTIES), detail));
    }
}

/// Validates `x-kubernetes-list-type` and the constraints that it places on the items.
fn validate_list_type(schema: &Props, path: &Path, errors: &mut Errors) {
    let list_type = schema.x_kubernetes_list_type().unwrap_or_default();
    let keys = schema.x_kubernetes_list_map_keys();
    let item = Props::of(schema.items());
    let items_path = path.child(Props::ITEMS);
    if is_specified(schema, LIST_TYPE) {
        require_type(schema, "array", "must be array if x-kubernetes-list-type is specified", path, errors);
        if list_type == "set" && schema.r#type() == "array" {
            validate_set_items(item, &items_path, errors);
        }
        one_of(schema, LIST_TYPE, &["atomic", "set", "map"], path, errors);
    }

    if !keys.is_empty() && list_type != "map" {
        let field_path = path.child(LIST_TYPE);
        let detail = "must be map if x-kubernetes-list-map-keys is non-empty";
        errors.push(match list_type {
            _ if !is_specified(schema, LIST_TYPE) => FieldError::required(field_path, detail),
            list_type => FieldError::invalid(field_path, &list_type.into(), detail),
        });
    }

    if list_type == "map" {
        validate_map_list_items(item, keys, path, errors);
    }
    if matches!(list_type, "set" | "map") && item.nullable() {
        let detail = format!("cannot be nullable when x-kubernetes-list-type is {list_type}");
        errors.push(FieldError::forbidden(items_path.child(Props::NULLABLE), &detail));
    }
    if list_type == "map" {
        validate_map_list_keys(item, keys, &items_path.child(Props::PROPERTIES), errors);
    }
}

fn validate_set_items(item: &Props, path: &Path, errors: &mut Errors) {
    let (extension, default_type) = match item.r#type() {
        "array" => (LIST_TYPE, "atomic"),
        "object" => (MAP_TYPE, "granular"),
        _ => return,
    };
    let topology = item[extension].as_str().unwrap_or(default_type);
    if topology != "atomic" {
        // kube-apiserver reports the list type even for maps.
        let detail = "must be atomic as item of a list with x-kubernetes-list-type=set";
        errors.push(FieldError::invalid(path.child(extension), &item[LIST_TYPE], detail));
    }
}

/// Requires the items of a map list to be objects whose keys are scalar properties.
fn validate_map_list_items(item: &Props, keys: Items<&str>, path: &Path, errors: &mut Errors) {
    let field_path = path.child(LIST_KEYS);
    let items_path = path.child(Props::ITEMS);
    if keys.is_empty() {
        errors.push(FieldError::required(field_path, "must not be empty if x-kubernetes-list-type is map"));
    }
    if item.is_null() {
        errors.push(FieldError::required(items_path, "must have a schema if x-kubernetes-list-type is map"));
        return;
    }

    if item.is_array() {
        let detail = "must only have a single schema if x-kubernetes-list-type is map";
        return errors.push(FieldError::invalid_rendered(
            items_path,
            &internal::render("JSONSchemaPropsOrArray", item),
            detail,
        ));
    }

    let kind = item.r#type();
    if kind != "object" {
        let detail = "must be object if parent array's x-kubernetes-list-type is map";
        errors.push(FieldError::invalid(items_path.child(Props::TYPE), &kind.into(), detail));
        return;
    }

    let properties_path = items_path.child(Props::PROPERTIES);
    let mut seen = HashSet::new();
    for key in keys {
        if errors.is_full() {
            return;
        }

        match item.properties().get(key) {
            None => {
                errors.push(FieldError::invalid(field_path, keys.raw(), "entries must all be names of item properties"))
            }
            Some(property) if matches!(property.r#type(), "object" | "array") => {
                // kube-apiserver reports the type of the items, not of the property.
                let detail = "must be a scalar type if parent array's x-kubernetes-list-type is map";
                errors.push(FieldError::invalid(properties_path.key(key).child(Props::TYPE), &kind.into(), detail));
            }
            Some(_) => {}
        }

        if !seen.insert(key) {
            errors.push(FieldError::invalid(field_path, keys.raw(), "must not contain duplicate entries"));
        }
    }
}

/// Requires each map key to be required or defaulted, and not nullable. Upstream: `validateMapListKeysMapSet`.
fn validate_map_list_keys(item: &Props, keys: Items<&str>, path: &Path, errors: &mut Errors) {
    let required: HashSet<&str> = item.required().iter().collect();
    for key in keys {
        let Some(property) = item.properties().get(key) else { continue };
        let field_path = path.key(key);
        if property.default().is_null() && !required.contains(key) {
            let detail = "this property is in x-kubernetes-list-map-keys, so it must have a default or be a required \
                          property";
            errors.push(FieldError::required(field_path.child(Props::DEFAULT), detail));
        }

        if property.nullable() {
            let detail = "this property is in x-kubernetes-list-map-keys, so it cannot be nullable";
            errors.push(FieldError::forbidden(field_path.child(Props::NULLABLE), detail));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kuorum_schema::json;

    fn error_messages(schema: &Value, with_status: bool) -> Vec<String> {
        let mut errors = Errors::new();
        validate(Props::of(schema), with_status, Features::default(), &Path::new("s"), &mut errors);
        errors.iter().map(FieldError::full_message).collect()
    }

    #[test]
    fn property_schemas_are_validated() {
        let with_property = |a: Value| json!({"type": "object", "properties": {"a": a}});
        let list = |kind: &str, item: Value| with_property(json!({"type": "array", LIST_TYPE: kind, "items": item}));
        let rule = json!([{"rule": "self != 'x'"}]);

        for (schema, expected) in [
            (with_property(json!({"type": "string", "default": "y", RULES: rule})), &[] as &[&str]),
            (
                with_property(json!({"type": "string", "default": "x", RULES: rule})),
                &["a].default: Invalid value: \"x\": failed rule"],
            ),
            (
                with_property(json!({"type": "object", "default": {"b": 1}})),
                &["a].default: Invalid value: {\"b\":1}: must not have unk"],
            ),
            (with_property(json!({"type": "object", "default": {"b": 1}, PRESERVE: true})), &[]),
            (
                with_property(json!({"type": "object", EMBEDDED: true, PRESERVE: true,
                    "default": {"kind": "K", "metadata": {"labels": {"no key": ""}}}})),
                &["a].default.apiVersion: Required value", "a].default.metadata.labels: Invalid value: \"no key\""],
            ),
            (
                with_property(json!({"type": "null"})),
                &["Unsupported value: \"null\"", "Forbidden: type cannot be set to null"],
            ),
            (list("set", json!({"type": "array", "items": {"type": "string"}})), &[]),
            (
                list("set", json!({"type": "object"})),
                &["items.x-kubernetes-map-type: Invalid value: null: must be atomic"],
            ),
            (list("bag", json!({"type": "string"})), &["supported values: \"atomic\", \"set\", \"map\""]),
            (
                json!({"type": "object", "properties": {"kind": {"type": "string", "default": "K"}}}),
                &["s.properties[kind].default: Forbidden: must not be set in top-level kind"],
            ),
            (with_property(json!({"type": "string", "$ref": ""})), &["$ref is not supported"]),
            (
                json!({"type": "object", MAP_TYPE: "", "properties": {"a": {"type": "string", RULES: [{"rule": "self == oldSelf"}]}}}),
                &["Unsupported value", "uncorrelatable portion of the schema within s"],
            ),
            // Structural errors are reported before OpenAPI errors.
            (with_property(json!({"uniqueItems": true})), &["a].type: Required value", "a].uniqueItems: Forbidden"]),
        ] {
            let actual = error_messages(&schema, false);
            assert_eq!(actual.len(), expected.len(), "{schema}: {actual:?}");
            assert!(
                actual.iter().zip(expected).all(|(actual, expected)| actual.contains(expected)),
                "{schema}: {actual:?}"
            );
        }
    }

    #[test]
    fn status_subresource_restricts_root_keywords() {
        for (more, expected) in [
            (json!({"description": "d", "required": ["spec"]}), ""),
            (json!({"title": "t"}), ""),
            (json!({"maxProperties": 3}), "only [Description Type Format "),
        ] {
            let mut schema = json!({"type": "object", "properties": {"spec": {"type": "object"}}});
            schema.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
            let actual = error_messages(&schema, true).concat();
            assert_eq!(actual.is_empty(), expected.is_empty(), "{more}: {actual}");
            assert!(actual.contains(expected), "{more}: {actual}");
            assert!(error_messages(&schema, false).is_empty(), "{more}");
        }
        assert!(error_messages(&json!({"type": "string"}), true)[0].contains("only \"object\" is allowed as the type"));
    }
}
