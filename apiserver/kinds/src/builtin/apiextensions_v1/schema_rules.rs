//! The rules of a custom resource's schema: what OpenAPI can say and Kubernetes cannot.

use std::collections::HashSet;

use serde_json::Value;

use super::{expression_rules, structural};
use crate::custom::expressions::Expressions;
use crate::custom::rules::Node;
use crate::field::{Errors, FieldError};
use crate::internal;
use crate::path::Path;
use crate::rules::one_of;
use crate::value::{entries, flag, get, is_set, items, text};

const TYPES: [&str; 6] = ["array", "boolean", "integer", "number", "object", "string"];
pub const LIST_TYPE: &str = "x-kubernetes-list-type";
pub const LIST_KEYS: &str = "x-kubernetes-list-map-keys";
pub const MAP_TYPE: &str = "x-kubernetes-map-type";
pub const PRESERVE: &str = "x-kubernetes-preserve-unknown-fields";
pub const EMBEDDED: &str = "x-kubernetes-embedded-resource";
pub const INT_OR_STRING: &str = "x-kubernetes-int-or-string";
pub const RULES: &str = "x-kubernetes-validations";
/// What OpenAPI has and custom resources do not.
const UNSUPPORTED: [&str; 6] = ["id", "additionalItems", "patternProperties", "definitions", "dependencies", "$ref"];
/// What may stand at the root of a schema whose status is split off, with Go's names.
const AT_ROOT_WITH_STATUS: [(&str, &str); 22] = [
    ("description", "Description"),
    ("type", "Type"),
    ("format", "Format"),
    ("title", "Title"),
    ("maximum", "Maximum"),
    ("exclusiveMaximum", "ExclusiveMaximum"),
    ("minimum", "Minimum"),
    ("exclusiveMinimum", "ExclusiveMinimum"),
    ("maxLength", "MaxLength"),
    ("minLength", "MinLength"),
    ("pattern", "Pattern"),
    ("maxItems", "MaxItems"),
    ("minItems", "MinItems"),
    ("uniqueItems", "UniqueItems"),
    ("multipleOf", "MultipleOf"),
    ("required", "Required"),
    ("items", "Items"),
    ("properties", "Properties"),
    ("externalDocs", "ExternalDocs"),
    ("example", "Example"),
    (PRESERVE, "XPreserveUnknownFields"),
    (RULES, "XValidations"),
];

/// Whether the CEL expressions of a schema have been compiled by an earlier write.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Rules {
    New,
    Accepted,
}

/// Complaints about the schema at `path`.
pub fn validate(schema: &Value, with_status: bool, rules: Rules, path: &Path, errors: &mut Errors) {
    let before = errors.len();
    if with_status {
        alone_with_status(schema, path, errors);
    }
    if flag(schema, "nullable") {
        errors.push(FieldError::forbidden(path.child("nullable"), "nullable cannot be true at the root"));
    }
    let unreadable = structural::unreadable(schema);
    let mut found = if unreadable.is_none() { structural::validate(schema, path) } else { Errors::new() };
    if unreadable.is_none() && found.is_empty() {
        defaults(schema, Place::ROOT, path, &mut found);
    }
    let is_structural = unreadable.is_none() && found.is_empty();
    errors.append(&mut found);
    openapi(schema, Place::ROOT, path, &mut found);
    let mut of_expressions = Errors::new();
    if is_structural && rules == Rules::New {
        expression_rules::validate(schema, path, &found, &mut of_expressions);
    }
    errors.append(&mut found);
    errors.append(&mut of_expressions);
    if let (Some(why), true) = (unreadable, errors.len() == before) {
        errors.push(FieldError::invalid(path, &"".into(), &why));
    }
}

/// Where a schema stands, as far as its rules depend on that.
#[derive(Clone, Copy)]
struct Place {
    root: bool,
    /// It describes the type or the metadata of an object.
    in_meta: bool,
    /// Why there may be no default; empty: there may be.
    no_default: &'static str,
}

impl Place {
    const ROOT: Place = Place { root: true, in_meta: false, no_default: "" };

    /// That of a property of the schema that stands here.
    fn property(self, schema: &Value, name: &str) -> Place {
        let below = Place { root: false, ..self };
        let no_default = match name {
            "apiVersion" => "in top-level apiVersion",
            "kind" => "in top-level kind",
            "metadata" => "in top-level metadata",
            _ => return below,
        };
        match (self.root, flag(schema, EMBEDDED)) {
            (true, _) => Place { in_meta: true, no_default, ..below },
            (false, true) => Place { in_meta: true, ..below },
            (false, false) => below,
        }
    }
}

/// Defaults are what their own schema allows.
fn defaults(schema: &Value, place: Place, path: &Path, errors: &mut Errors) {
    let default = get(schema, "default");
    if !default.is_null() {
        let at = path.child("default");
        if !place.in_meta && has_unknown_fields(default, schema) {
            errors.push(FieldError::invalid(at, default, "must not have unknown fields"));
        }
        let compiled = Node::compile(schema);
        let mut found = if place.in_meta { Errors::new() } else { compiled.validate_embedded(default, Some(&at)) };
        if found.is_empty() {
            found = compiled.validate(default, None, &at.to_string());
        }
        if found.is_empty() {
            found = Expressions::validate_default(schema, default, &at);
        }
        errors.append(&mut found);
    }
    if get(schema, "items").is_object() {
        defaults(get(schema, "items"), Place { root: false, ..place }, &path.child("items"), errors);
    }
    let properties = path.child("properties");
    for (name, inner) in entries(schema, "properties") {
        defaults(inner, place.property(schema, name), &properties.key(name), errors);
    }
}

/// Whether pruning would take something out of a value.
fn has_unknown_fields(value: &Value, schema: &Value) -> bool {
    match (value, get(schema, "items")) {
        (Value::Array(list), item @ Value::Object(_)) => list.iter().any(|value| has_unknown_fields(value, item)),
        (Value::Object(members), _) => members.iter().any(|(name, value)| {
            let own = flag(schema, EMBEDDED) && matches!(name.as_str(), "apiVersion" | "kind" | "metadata");
            match (get(schema, "properties").get(name), get(schema, "additionalProperties")) {
                _ if own => false,
                (Some(inner), _) | (None, inner @ Value::Object(_)) => has_unknown_fields(value, inner),
                (None, Value::Bool(true)) => false,
                _ => !flag(schema, PRESERVE),
            }
        }),
        _ => false,
    }
}

fn alone_with_status(schema: &Value, path: &Path, errors: &mut Errors) {
    let kind = text(schema, "type");
    if !kind.is_empty() && kind != "object" {
        let detail =
            "only \"object\" is allowed as the type at the root of the schema if the status subresource is enabled";
        errors.push(FieldError::invalid(path.child("type"), &kind.into(), detail));
        return;
    }
    let allowed = |key: &str| AT_ROOT_WITH_STATUS.iter().any(|(known, _)| *known == key);
    let given = |key: &str| match get(schema, key) {
        Value::Bool(on) => *on || key == "additionalProperties",
        _ => is_set(schema, key),
    };
    if schema.as_object().into_iter().flatten().any(|(key, _)| !allowed(key) && given(key)) {
        let names = AT_ROOT_WITH_STATUS.map(|(_, name)| name).join(" ");
        let detail =
            format!("only [{names}] fields are allowed at the root of the schema if the status subresource is enabled");
        errors.push(FieldError::invalid_shown(path, &internal::show("JSONSchemaProps", schema), &detail));
    }
}

fn openapi(schema: &Value, place: Place, path: &Path, errors: &mut Errors) {
    of_one(schema, place, path, errors);
    let (below, more) = (Place { root: false, ..place }, get(schema, "additionalProperties"));
    if more.is_object() {
        let no_default =
            if place.in_meta { "inside additionalProperties applying to object metadata" } else { place.no_default };
        openapi(more, Place { no_default, ..below }, &path.child("additionalProperties"), errors);
    }
    let properties = path.child("properties");
    for (name, inner) in entries(schema, "properties") {
        openapi(inner, place.property(schema, name), &properties.key(name), errors);
    }
    if get(schema, "not").is_object() {
        openapi(get(schema, "not"), below, &path.child("not"), errors);
    }
    for key in ["allOf", "oneOf", "anyOf", "items"] {
        let list = path.child(key);
        for (i, inner) in items(schema, key).iter().enumerate() {
            openapi(inner, below, &list.index(i), errors);
        }
    }
    if get(schema, "items").is_object() {
        openapi(get(schema, "items"), below, &path.child("items"), errors);
    }
    if get(schema, PRESERVE) == &Value::Bool(false) {
        errors.push(FieldError::invalid(path.child(PRESERVE), &false.into(), "must be true or undefined"));
    }
    if is_set(schema, MAP_TYPE) {
        must_be(schema, "object", "must be object if x-kubernetes-map-type is specified", path, errors);
        one_of(schema, MAP_TYPE, &["atomic", "granular"], path, errors);
    }
    list_type(schema, path, errors);
    expression_rules::form(schema, path, errors);
}

/// Complaints about what a schema says itself, not in schemas within it.
fn of_one(schema: &Value, place: Place, path: &Path, errors: &mut Errors) {
    let kind = text(schema, "type");
    if !kind.is_empty() && !TYPES.contains(&kind) {
        errors.push(FieldError::not_supported(path.child("type"), &kind.into(), &TYPES));
    }
    if !place.no_default.is_empty() && !get(schema, "default").is_null() {
        let detail = format!("must not be set {}", place.no_default);
        errors.push(FieldError::forbidden(path.child("default"), &detail));
    }
    for key in UNSUPPORTED {
        // `$ref` and the like are no paths.
        if schema.get(key).is_some_and(|value| !value.is_null() && *value != "") {
            errors.push(FieldError::forbidden(path.child(key), &format!("{key} is not supported")));
        }
    }
    if kind == "null" {
        let detail = "type cannot be set to null, use nullable as an alternative";
        errors.push(FieldError::forbidden(path.child("type"), detail));
    }
    if get(schema, "items").is_array() {
        errors.push(FieldError::forbidden(path.child("items"), "items must be a schema object and not an array"));
    }
    if place.in_meta && flag(schema, EMBEDDED) {
        errors.push(FieldError::forbidden(path.child(EMBEDDED), "must not be used inside of resource meta"));
    }
    if flag(schema, "uniqueItems") {
        let detail = "uniqueItems cannot be set to true since the runtime complexity becomes quadratic";
        errors.push(FieldError::forbidden(path.child("uniqueItems"), detail));
    }
    let more = get(schema, "additionalProperties");
    if is_set(schema, "properties") && (more.is_object() || *more == Value::Bool(false)) {
        let detail = "additionalProperties and properties are mutual exclusive";
        errors.push(FieldError::forbidden(path.child("additionalProperties"), detail));
    }
}

/// A schema has the type that something else in it needs.
pub fn must_be(schema: &Value, kind: &str, detail: &str, path: &Path, errors: &mut Errors) {
    match text(schema, "type") {
        "" => errors.push(FieldError::required(path.child("type"), detail)),
        given if given != kind => errors.push(FieldError::invalid(path.child("type"), &given.into(), detail)),
        _ => {}
    }
}

/// Lists that are sets or maps, and what their items have to be then.
fn list_type(schema: &Value, path: &Path, errors: &mut Errors) {
    let (given, keys) = (text(schema, LIST_TYPE), items(schema, LIST_KEYS));
    let (item, of_items) = (get(schema, "items"), path.child("items"));
    if !given.is_empty() {
        must_be(schema, "array", "must be array if x-kubernetes-list-type is specified", path, errors);
        if given == "set" && text(schema, "type") == "array" {
            set_items(item, &of_items, errors);
        }
        one_of(schema, LIST_TYPE, &["atomic", "set", "map"], path, errors);
    }
    if !keys.is_empty() && given != "map" {
        let (at, detail) = (path.child(LIST_TYPE), "must be map if x-kubernetes-list-map-keys is non-empty");
        errors.push(match given {
            "" => FieldError::required(at, detail),
            given => FieldError::invalid(at, &given.into(), detail),
        });
    }
    if given == "map" {
        keyed_items(item, keys, path, errors);
    }
    if matches!(given, "set" | "map") && flag(item, "nullable") {
        let detail = format!("cannot be nullable when x-kubernetes-list-type is {given}");
        errors.push(FieldError::forbidden(of_items.child("nullable"), &detail));
    }
    if given == "map" {
        key_values(item, keys, &of_items.child("properties"), errors);
    }
}

fn set_items(item: &Value, path: &Path, errors: &mut Errors) {
    let (extension, missing) = match text(item, "type") {
        "array" => (LIST_TYPE, "atomic"),
        "object" => (MAP_TYPE, "granular"),
        _ => return,
    };
    let given = if is_set(item, extension) { text(item, extension) } else { missing };
    if given != "atomic" {
        // kube-apiserver shows the list type of maps too.
        let detail = "must be atomic as item of a list with x-kubernetes-list-type=set";
        errors.push(FieldError::invalid(path.child(extension), get(item, LIST_TYPE), detail));
    }
}

/// Items that are told apart by keys have them, and nothing that cannot be compared in them.
fn keyed_items(item: &Value, keys: &[Value], path: &Path, errors: &mut Errors) {
    let (at, of_items) = (path.child(LIST_KEYS), path.child("items"));
    if keys.is_empty() {
        errors.push(FieldError::required(at, "must not be empty if x-kubernetes-list-type is map"));
    }
    if item.is_null() {
        errors.push(FieldError::required(of_items, "must have a schema if x-kubernetes-list-type is map"));
        return;
    }
    let kind = text(item, "type");
    if kind != "object" {
        let detail = "must be object if parent array's x-kubernetes-list-type is map";
        errors.push(FieldError::invalid(of_items.child("type"), &kind.into(), detail));
        return;
    }
    let shown: Value = keys.to_vec().into();
    let of_properties = of_items.child("properties");
    let mut seen = HashSet::new();
    for key in keys {
        if errors.is_full() {
            return;
        }
        let name = key.as_str().unwrap_or("");
        match get(item, "properties").get(name) {
            None => errors.push(FieldError::invalid(at, &shown, "entries must all be names of item properties")),
            Some(property) if matches!(text(property, "type"), "object" | "array") => {
                // kube-apiserver shows the type of the items.
                let detail = "must be a scalar type if parent array's x-kubernetes-list-type is map";
                errors.push(FieldError::invalid(of_properties.key(name).child("type"), &kind.into(), detail));
            }
            Some(_) => {}
        }
        if !seen.insert(key) {
            errors.push(FieldError::invalid(at, &shown, "must not contain duplicate entries"));
        }
    }
}

/// Every item has a value for each key.
fn key_values(item: &Value, keys: &[Value], path: &Path, errors: &mut Errors) {
    let required: HashSet<&Value> = items(item, "required").iter().collect();
    for key in keys {
        let name = key.as_str().unwrap_or("");
        let Some(property) = get(item, "properties").get(name) else { continue };
        let at = path.key(name);
        if get(property, "default").is_null() && !required.contains(key) {
            let detail = "this property is in x-kubernetes-list-map-keys, so it must have a default or be a required \
                          property";
            errors.push(FieldError::required(at.child("default"), detail));
        }
        if flag(property, "nullable") {
            let detail = "this property is in x-kubernetes-list-map-keys, so it cannot be nullable";
            errors.push(FieldError::forbidden(at.child("nullable"), detail));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn complaints(schema: &Value, with_status: bool) -> Vec<String> {
        let mut errors = Errors::new();
        validate(schema, with_status, Rules::New, &Path::new("s"), &mut errors);
        errors.iter().map(FieldError::full).collect()
    }

    #[test]
    fn what_a_field_may_say() {
        let of_a = |a: Value| json!({"type": "object", "properties": {"a": a}});
        let list = |kind: &str, item: Value| of_a(json!({"type": "array", LIST_TYPE: kind, "items": item}));
        let rule = json!([{"rule": "self != 'x'"}]);
        for (schema, wanted) in [
            (of_a(json!({"type": "string", "default": "y", RULES: rule})), &[] as &[&str]),
            (
                of_a(json!({"type": "string", "default": "x", RULES: rule})),
                &["a].default: Invalid value: \"x\": failed rule"],
            ),
            (
                of_a(json!({"type": "object", "default": {"b": 1}})),
                &["a].default: Invalid value: {\"b\":1}: must not have unk"],
            ),
            (of_a(json!({"type": "object", "default": {"b": 1}, PRESERVE: true})), &[]),
            (
                of_a(json!({"type": "object", EMBEDDED: true, PRESERVE: true,
                    "default": {"kind": "K", "metadata": {"labels": {"no key": ""}}}})),
                &["a].default.apiVersion: Required value", "a].default.metadata.labels: Invalid value: \"no key\""],
            ),
            (of_a(json!({"type": "null"})), &["Unsupported value: \"null\"", "Forbidden: type cannot be set to null"]),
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
            // Both kinds of complaints, those about the structure first.
            (of_a(json!({"uniqueItems": true})), &["a].type: Required value", "a].uniqueItems: Forbidden"]),
        ] {
            let found = complaints(&schema, false);
            assert_eq!(found.len(), wanted.len(), "{schema}: {found:?}");
            assert!(found.iter().zip(wanted).all(|(found, want)| found.contains(want)), "{schema}: {found:?}");
        }
    }

    #[test]
    fn a_schema_that_is_split_says_little_at_its_root() {
        for (more, wanted) in [
            (json!({"description": "d", "required": ["spec"]}), ""),
            (json!({"nullable": false}), ""),
            (json!({"maxProperties": 3}), "only [Description Type Format "),
        ] {
            let mut schema = json!({"type": "object", "properties": {"spec": {"type": "object"}}});
            schema.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
            let found = complaints(&schema, true).concat();
            assert_eq!(found.is_empty(), wanted.is_empty(), "{more}: {found}");
            assert!(found.contains(wanted), "{more}: {found}");
            assert!(complaints(&schema, false).is_empty(), "{more}");
        }
        assert!(complaints(&json!({"type": "string"}), true)[0].contains("only \"object\" is allowed as the type"));
    }
}
