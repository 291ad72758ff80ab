//! Renders paths and operations as OpenAPI v2 or v3 JSON.

use crate::{Map as JsonMap, Value, json};

use super::OpenApiVersion;
use super::definitions::{Definitions, META};
use super::media_types::{consumes, produces};
use super::operations::{Body, GroupVersionKind, Operation, Parameter, Path, ResponseBody};

/// A path item: the operations by method, and the parameters that they share.
pub(super) fn path_item(path: &Path, tag: &str, definitions: &mut Definitions<'_>, dialect: OpenApiVersion) -> Value {
    let mut item = JsonMap::new();
    for operation in &path.operations {
        let rendered = match dialect {
            OpenApiVersion::V2 => operation_v2(operation, tag, definitions),
            OpenApiVersion::V3 => operation_v3(operation, tag, definitions),
        };
        item.insert(operation.method.to_owned(), rendered);
    }

    if !path.parameters.is_empty() {
        item.insert("parameters", parameters(&path.parameters, dialect).into());
    }
    item.into()
}

fn parameters(parameters: &[Parameter], dialect: OpenApiVersion) -> Vec<Value> {
    parameters.iter().map(|one| parameter(one, dialect)).collect()
}

fn parameter(parameter: &Parameter, dialect: OpenApiVersion) -> Value {
    let mut out = json!({"name": parameter.name, "in": parameter.location, "description": parameter.description});
    match dialect {
        OpenApiVersion::V2 => {
            out["type"] = parameter.kind.into();
            out["uniqueItems"] = true.into();
        }
        OpenApiVersion::V3 => out["schema"] = json!({"type": parameter.kind, "uniqueItems": true}),
    }

    if parameter.location == "path" {
        out["required"] = true.into();
    }
    out
}

/// Renders the members that v2 and v3 have in common.
fn common_members(operation: &Operation, tag: &str) -> JsonMap {
    let GroupVersionKind { group, version, kind } = &operation.kind;
    let mut out = JsonMap::new();
    out.insert("operationId", operation.id.as_str().into());
    out.insert("description", operation.description.as_str().into());
    out.insert("tags", json!([tag]));
    if !operation.action.is_empty() {
        out.insert("x-kubernetes-action", operation.action.into());
        let served = json!({"group": group, "version": version, "kind": kind});
        out.insert("x-kubernetes-group-version-kind", served);
    }
    out
}

fn response_schema(response: &ResponseBody, definitions: &mut Definitions<'_>) -> Value {
    match response {
        ResponseBody::Object(name) | ResponseBody::Collection(name) => definitions.reference(name),
        ResponseBody::Stream => json!({"type": "string"}),
    }
}

fn reason_phrase(code: u16) -> &'static str {
    match code {
        201 => "Created",
        202 => "Accepted",
        _ => "OK",
    }
}

fn operation_v2(operation: &Operation, tag: &str, definitions: &mut Definitions<'_>) -> Value {
    let mut out = common_members(operation, tag);
    let schema = response_schema(&operation.response, definitions);
    let mut responses = JsonMap::new();
    for code in [200].iter().chain(operation.codes) {
        responses.insert(code.to_string(), json!({"description": reason_phrase(*code), "schema": schema}));
    }

    responses.insert("401", json!({"description": "Unauthorized"}));
    out.insert("responses", responses.into());
    out.insert("schemes", json!(["https"]));
    out.insert("produces", json!(produces(operation, definitions.features)));

    let mut all_parameters = Vec::new();
    match &operation.body {
        Some(Body::Object { definition: name, required }) => {
            let mut body = json!({"name": "body", "in": "body", "schema": definitions.reference(name)});
            if *required {
                body["required"] = true.into();
            }
            all_parameters.push(body);
        }
        Some(Body::Patch) => {
            let schema = definitions.reference(&format!("{META}Patch"));
            all_parameters.push(json!({"name": "body", "in": "body", "required": true, "schema": schema}));
        }
        None => {}
    }

    let consumed = consumes(operation, definitions.features);
    if !consumed.is_empty() {
        out.insert("consumes", json!(consumed));
    }

    all_parameters.extend(parameters(&operation.parameters, OpenApiVersion::V2));
    if !all_parameters.is_empty() {
        out.insert("parameters", all_parameters.into());
    }
    out.into()
}

fn operation_v3(operation: &Operation, tag: &str, definitions: &mut Definitions<'_>) -> Value {
    let mut out = common_members(operation, tag);
    let schema = response_schema(&operation.response, definitions);
    let content_for = |types: &[&str], schema: &Value| -> Value {
        types
            .iter()
            .map(|media| ((*media).to_owned(), json!({"schema": schema})))
            .collect()
    };
    let content = content_for(&produces(operation, definitions.features), &schema);
    let mut responses = JsonMap::new();
    for code in [200].iter().chain(operation.codes) {
        responses.insert(code.to_string(), json!({"description": reason_phrase(*code), "content": content}));
    }

    responses.insert("401", json!({"description": "Unauthorized"}));
    out.insert("responses", responses.into());
    if !operation.parameters.is_empty() {
        out.insert("parameters", parameters(&operation.parameters, OpenApiVersion::V3).into());
    }

    let consumed = consumes(operation, definitions.features);
    match &operation.body {
        Some(Body::Object { definition: name, required }) => {
            let mut body = json!({"content": content_for(&consumed, &definitions.reference(name))});
            if *required {
                body["required"] = true.into();
            }
            out.insert("requestBody", body);
        }
        Some(Body::Patch) => {
            let schema = definitions.reference(&format!("{META}Patch"));
            let content = content_for(&consumed, &schema);
            out.insert("requestBody", json!({"content": content, "required": true}));
        }
        None => {}
    }
    out.into()
}
