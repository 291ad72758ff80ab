//! Validates and normalizes the defaults in a schema. Upstream: `ValidateDefaults`.

use kuorum_schema::api::apiextensions_v1::JSONSchemaProps as Props;
use kuorum_schema::features::Features;
use kuorum_schema::value::{ToValue, name};
use kuorum_schema::{Map, Value, custom, json, messages};

use super::cel::CelValidator;
use super::openapi::{SchemaNode, SchemaValidator};
use super::structural::{EMBEDDED, contains, subschema};
use crate::field::{Errors, FieldError};
use crate::path::Path;

const META_FIELDS: [&str; 3] = ["apiVersion", "kind", "metadata"];

/// Builds the resource that has a given value somewhere in its type or metadata.
type Surround<'a> = &'a dyn Fn(Value) -> Value;

/// Validates every default of a structural root schema against its own subschema.
pub fn validate(schema: &Props, features: Features, path: &Path, errors: &mut Errors) {
    let mut resource = schema.to_value();
    resource.set_member(EMBEDDED, true.into());
    validate_subschema(Props::of(&resource), None, features, path, errors);
}

/// `in_meta` is set within the type and metadata of a resource.
fn validate_subschema(schema: &Props, in_meta: Option<Surround>, features: Features, path: &Path, errors: &mut Errors) {
    let is_resource = schema.x_kubernetes_embedded_resource();
    let in_meta = if is_resource { None } else { in_meta };
    let surround = |value: Value| match in_meta {
        Some(surround) => surround(value),
        None => value,
    };

    if !schema.default().is_null() {
        validate_default(schema, in_meta, features, &path.child(Props::DEFAULT), errors);
    }
    if let Some(item) = subschema(schema.items()) {
        let as_item: Surround = &|value| surround(vec![value].into());
        validate_subschema(item, in_meta.is_some().then_some(as_item), features, &path.child(Props::ITEMS), errors);
    }

    let properties = path.child(Props::PROPERTIES);
    for (name, property) in schema.properties().iter() {
        let as_member: Surround = &|value| surround(Map::from_iter([(name.to_owned(), value)]).into());
        let is_meta = in_meta.is_some() || (is_resource && META_FIELDS.contains(&name));
        validate_subschema(property, is_meta.then_some(as_member), features, &properties.key(name), errors);
    }
}

/// Each stage runs only if the earlier ones found nothing.
fn validate_default(schema: &Props, in_meta: Option<Surround>, features: Features, path: &Path, errors: &mut Errors) {
    let default = schema.default();
    let node = SchemaNode::compile(schema);
    if in_meta.is_none() && has_unknown_fields(default, schema, UnknownFields::Pruned) {
        errors.push(FieldError::invalid(path, default, "must not have unknown fields"));
    }

    let mut found = match in_meta {
        Some(surround) => metadata_problem(surround(default.clone()), features)
            .map(|problem| {
                FieldError::invalid(path, default, &format!("must result in valid metadata: {problem}")).into()
            })
            .unwrap_or_default(),
        None => validate_resources(default.clone(), schema, &node, features, path),
    };
    if found.is_empty() {
        found = SchemaValidator::for_default(&path.to_string(), features).validate(&node, default, None);
    }

    if found.is_empty() {
        found = CelValidator::validate_default(schema, &node, features, path);
    }
    errors.append(&mut found);
}

/// Validates the type and metadata of the resources in a value.
fn validate_resources(mut value: Value, schema: &Props, node: &SchemaNode, features: Features, path: &Path) -> Errors {
    match custom::coerce(&mut value, &custom::compile_value(schema), &path.to_string()) {
        Some(malformed) => FieldError::invalid(malformed.path, &malformed.value, &malformed.detail).into(),
        None => node.validate_embedded(&value, Some(path), features),
    }
}

fn metadata_problem(mut resource: Value, features: Features) -> Option<String> {
    for field in [name::API_VERSION, name::KIND] {
        if resource[field].is_null() {
            resource.set_member(field, "any".into());
        }
    }

    let schema = json!({"type": "object", EMBEDDED: true});
    let schema = Props::of(&schema);
    let errors = validate_resources(resource, schema, &SchemaNode::compile(schema), features, &Path::new(""));
    let texts: Vec<String> = errors
        .iter()
        .map(|error| error.full_message().trim_start_matches('.').to_owned())
        .collect();
    (!texts.is_empty()).then(|| messages::aggregate(&texts))
}

/// What pruning does with the fields that a schema does not declare.
#[derive(Clone, Copy, PartialEq, Eq)]
enum UnknownFields {
    Pruned,
    Preserved,
}

/// Returns whether pruning would remove anything from `value`. A list passes its treatment of unknown
/// fields on to its items.
fn has_unknown_fields(value: &Value, schema: &Props, inherited: UnknownFields) -> bool {
    let unknown = match schema.x_kubernetes_preserve_unknown_fields() {
        Some(true) => UnknownFields::Preserved,
        _ => inherited,
    };
    match value {
        Value::Array(items) => items
            .iter()
            .any(|item| has_unknown_fields(item, Props::of(schema.items()), unknown)),
        Value::Object(members) => {
            members
                .iter()
                .any(|(name, value)| match (schema.properties().get(name), schema.additional_properties()) {
                    _ if schema.x_kubernetes_embedded_resource() && META_FIELDS.contains(&name.as_str()) => false,
                    (Some(property), _) => has_unknown_fields(value, property, UnknownFields::Pruned),
                    (None, Value::Null) => unknown == UnknownFields::Pruned,
                    (None, additional) => has_unknown_fields(value, Props::of(additional), UnknownFields::Pruned),
                })
        }
        _ => false,
    }
}

/// Drops unknown fields from the metadata of resources in defaults. Malformed ones are left for validation to report.
pub fn prune_metadata(schema: &mut Value) {
    if !contains(Props::of(schema), Props::x_kubernetes_embedded_resource) {
        return;
    }
    let mut default = schema[Props::DEFAULT].clone();
    if !default.is_null() && custom::coerce(&mut default, &custom::compile_value(schema), "").is_none() {
        schema[Props::DEFAULT] = default;
    }

    schema.get_mut(Props::ITEMS).into_iter().for_each(prune_metadata);
    if let Some(properties) = schema.get_mut(Props::PROPERTIES).and_then(Value::as_object_mut) {
        properties.values_mut().for_each(prune_metadata);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crd_schema::structural::RULES;

    #[test]
    fn defaults_must_give_valid_metadata_and_pass_their_rules() {
        let resource = |properties: Value| json!({"type": "object", EMBEDDED: true, "properties": properties});
        let ruled = |rule: &str| json!({"type": "integer", "default": 1, RULES: [{"rule": rule}]});
        for (property, expected) in [
            (resource(json!({"kind": {"default": "a b"}})), "valid metadata: kind: Invalid value: \"a b\""),
            (resource(json!({"kind": {"default": 7}})), "valid metadata: kind: Invalid value: 7: must be a string"),
            (
                resource(json!({"metadata": {"properties": {"name": {"default": ".."}}}})),
                "valid metadata: metadata.name",
            ),
            (ruled("self > oldSelf"), "failed rule"),
            (ruled("self"), "rule compile error: cel expression must evaluate to a bool"),
        ] {
            let schema = json!({"type": "object", "properties": {"a": property}});
            let mut errors = Errors::new();
            validate(Props::of(&schema), Features::default(), &Path::new("s"), &mut errors);
            assert!(errors.len() == 1 && errors[0].message.contains(expected), "{errors:?}");
        }
    }

    #[test]
    fn unknown_metadata_is_pruned_from_defaults() {
        let list =
            |metadata: Value| json!({"items": {"type": "object", EMBEDDED: true, "default": {"metadata": metadata}}});
        let mut schema = list(json!({"name": "n", "colour": "red"}));
        prune_metadata(&mut schema);
        assert_eq!(schema, list(json!({"name": "n"})));
    }
}
