//! Builds the published OpenAPI schemas of custom resources, including `apiVersion`, `kind` and `metadata`.
//!
//! The v2 schema is looser than the CRD's. Older clients, including kubectl, reject unknown fields and enforce `type`,
//! so nullable values and values that preserve unknown fields are published without a type or properties.

use crate::{Map as JsonMap, Value, json};

use super::definitions::{Definitions, META};
use super::descriptions::CONVENTIONS;
use super::{OpenApiVersion, Resource};

const PRESERVES: &str = "x-kubernetes-preserve-unknown-fields";
const EMBEDDED: &str = "x-kubernetes-embedded-resource";
const INT_OR_STRING: &str = "x-kubernetes-int-or-string";

/// Builds the schema of a custom resource.
pub(super) fn item_schema(schema: &Value, resource: &Resource, definitions: &mut Definitions<'_>) -> Value {
    let mut out = if !schema.is_object() || (definitions.dialect == OpenApiVersion::V2 && schema[PRESERVES] == true) {
        // Listing the standard fields would make clients reject all others.
        json!({"type": "object"})
    } else {
        let mut out = to_published(schema, definitions);
        out["type"] = "object".into();
        add_object_fields(&mut out, definitions);
        out
    };

    let Resource { group, version, kind, .. } = resource;
    out["x-kubernetes-group-version-kind"] = json!([{"group": group, "kind": kind, "version": version}]);
    add_selectable_fields(&mut out, resource);
    out
}

/// Builds the schema of a custom resource's list.
pub(super) fn list_schema(resource: &Resource, definitions: &mut Definitions<'_>) -> Value {
    let Resource { group, version, kind, list_kind, plural, .. } = resource;
    let item = definitions.reference(&resource.definition());
    let descriptions = definitions.descriptions;
    let text = |field: &str| descriptions.field("List", field);
    let metadata = definitions.described_reference(&format!("{META}ListMeta"), text("metadata"));
    let mut out = json!({
        "description": format!("{list_kind} is a list of {kind}"),
        "type": "object",
        "required": ["items"],
        "properties": {
            "apiVersion": {"description": text("apiVersion"), "type": "string"},
            "kind": {"description": text("kind"), "type": "string"},
            "metadata": metadata,
            "items": {"description": format!("List of {plural}. More info: {CONVENTIONS}"), "type": "array", "items": item},
        },
        "x-kubernetes-group-version-kind": [{"group": group, "kind": list_kind, "version": version}],
    });
    add_selectable_fields(&mut out, resource);
    out
}

fn add_selectable_fields(schema: &mut Value, resource: &Resource) {
    if !resource.selectable_fields.is_empty() {
        let fields: Vec<Value> = resource
            .selectable_fields
            .iter()
            .map(|path| json!({"fieldPath": path}))
            .collect();
        schema["x-kubernetes-selectable-fields"] = fields.into();
    }
}

/// Adds `apiVersion`, `kind` and `metadata`.
fn add_object_fields(schema: &mut Value, definitions: &mut Definitions<'_>) {
    let descriptions = definitions.descriptions;
    let text = |field: &str| descriptions.field("io.k8s.api.core.v1.Pod", field);
    let metadata = definitions.described_reference(&format!("{META}ObjectMeta"), text("metadata"));
    if !schema["properties"].is_object() {
        schema["properties"] = json!({});
    }

    schema["properties"]["apiVersion"] = json!({"description": text("apiVersion"), "type": "string"});
    schema["properties"]["kind"] = json!({"description": text("kind"), "type": "string"});
    schema["properties"]["metadata"] = metadata;
}

/// Recursively converts a CRD schema to the target OpenAPI version.
fn to_published(schema: &Value, definitions: &mut Definitions<'_>) -> Value {
    let Value::Object(members) = schema else { return schema.clone() };
    let mut out = match definitions.dialect {
        OpenApiVersion::V2 => to_v2(members),
        OpenApiVersion::V3 => unfold_int_or_string(members),
    };
    for key in ["items", "additionalProperties"] {
        if let Some(child) = out.get_mut(key) {
            *child = to_published(child, definitions);
        }
    }

    if let Some(Value::Object(properties)) = out.get_mut("properties") {
        properties
            .values_mut()
            .for_each(|property| *property = to_published(property, definitions));
    }

    let mut out = Value::Object(out);
    if out[EMBEDDED] == true && !(definitions.dialect == OpenApiVersion::V2 && out[PRESERVES] == true) {
        add_object_fields(&mut out, definitions);
        let mut required = out["required"].as_array().cloned().unwrap_or_default();
        for key in ["kind", "apiVersion"] {
            if !required.iter().any(|name| name == key) {
                required.push(key.into());
            }
        }
        out["required"] = required.into();
    }
    out
}

/// Expands `x-kubernetes-int-or-string` into `anyOf`, unless the CRD already does.
fn unfold_int_or_string(schema: &JsonMap) -> JsonMap {
    let mut out = schema.clone();
    if schema.get(INT_OR_STRING) != Some(&Value::Bool(true)) {
        return out;
    }

    let either = json!([{"type": "integer"}, {"type": "string"}]);
    let first = schema
        .get("allOf")
        .and_then(|all| all.as_array()?.first())
        .and_then(|first| first.get("anyOf"));

    match schema.get("anyOf") {
        Some(any) if *any == either => {}
        _ if first == Some(&either) => {}
        None => drop(out.insert("anyOf", either)),
        Some(_) => {
            let mut all = vec![json!({"anyOf": either})];
            all.extend(schema.get("allOf").and_then(Value::as_array).into_iter().flatten().cloned());
            out.insert("allOf", all.into());
        }
    }
    out
}

/// Strips from one schema level the keywords that v2 lacks or that its clients enforce too strictly. Upstream:
/// `ToStructuralOpenAPIV2`.
fn to_v2(schema: &JsonMap) -> JsonMap {
    let is = |schema: &Value, key: &str| schema.get(key) == Some(&Value::Bool(true));
    let is_set = |key: &str| schema.get(key) == Some(&Value::Bool(true));
    let nullable = is_set("nullable");
    let preserves = is_set(PRESERVES);
    let mut out = schema.clone();
    out.retain(|key, _| match key.as_str() {
        "allOf" | "anyOf" | "oneOf" | "not" | "nullable" | "default" => false,
        "items" | "properties" => !nullable && !preserves,
        "type" => !nullable,
        _ => true,
    });

    let kind = out.get("type").and_then(Value::as_str).unwrap_or_default();
    if (kind == "array" && !out.contains_key("items")) || (kind == "object" && preserves) {
        out.remove("type");
    }

    // Nullable fields cannot be required.
    let may_be_null = |name: &Value| {
        let property = name.as_str().and_then(|name| out.get("properties")?.get(name));
        property.is_some_and(|property| is(property, "nullable"))
    };

    let all = out.get("additionalProperties").is_some_and(|values| is(values, "nullable"));
    let required: Vec<Value> = (out.get("required").and_then(Value::as_array).into_iter().flatten())
        .filter(|name| !all && !may_be_null(name))
        .cloned()
        .collect();
    if required.is_empty() {
        out.remove("required");
    } else {
        out.insert("required", required.into());
    }
    out
}
