//! Validation of the type and metadata of embedded resources (`x-kubernetes-embedded-resource`).

use kuorum_schema::api::meta_v1::ObjectMeta;
use kuorum_schema::features::Features;
use kuorum_schema::names;
use kuorum_schema::value::name;
use kuorum_schema::{Map, Value};

use super::SchemaNode;
use super::check::ValuePath;
use crate::field::{Errors, FieldError};
use crate::metadata::{self, Scope};
use crate::path::Path;

/// Validates every embedded resource in `value`.
pub fn validate(node: &SchemaNode, value: &Value, field_path: ValuePath<'_>, features: Features, errors: &mut Errors) {
    match value {
        Value::Object(members) => {
            if let (true, Some(field_path)) = (node.embedded, field_path) {
                validate_embedded_resource(members, field_path, features, errors);
            }
            for (schema, value, path) in node.members(members, field_path) {
                validate(schema, value, Some(&path), features, errors);
            }
        }
        Value::Array(items) => {
            if let (Some(schema), Some(field_path)) = (&node.items, field_path) {
                for (i, item) in items.iter().enumerate() {
                    validate(schema, item, Some(&field_path.index(i)), features, errors);
                }
            }
        }
        _ => {}
    }
}

/// Upstream: `validateEmbeddedResource`.
fn validate_embedded_resource(members: &Map, field_path: &Path, features: Features, errors: &mut Errors) {
    let mut keys = [name::API_VERSION, name::KIND];
    // Missing fields are reported first.
    keys.sort_by_key(|key| members.contains_key(*key));

    for key in keys {
        let path = field_path.child(key);
        let msg = match members.get(key) {
            None => {
                errors.push(FieldError::required(path, ""));
                continue;
            }
            Some(Value::String(text)) if text.is_empty() => "must not be empty".to_owned(),
            Some(Value::String(text)) if key == name::KIND => match names::validate_dns1035_label(&text.to_lowercase())
            {
                messages if messages.is_empty() => continue,
                messages => {
                    format!("may have mixed case, but should otherwise match: {}", messages.join(","))
                }
            },
            Some(Value::String(text)) if text.matches('/').count() > 1 => {
                format!("unexpected GroupVersion string: {text}")
            }
            Some(Value::String(_)) => continue,
            Some(_) => "must be a string".to_owned(),
        };
        errors.push(FieldError::invalid(path, &members[key], &msg));
    }

    let Some(mut given) = members.get(name::METADATA).filter(|given| !given.is_null()).cloned() else {
        return;
    };
    if !given.is_object() {
        return errors.push(FieldError::invalid(field_path.child("metadata"), &given, "must be an object"));
    }

    let meta = ObjectMeta::of_mut(&mut given);
    // The name is optional, as in a template.
    if meta.get(ObjectMeta::NAME).is_none() {
        meta.name_mut().set("unnamed");
    }

    let scope = if meta.namespace().is_empty() {
        Scope::Cluster
    } else {
        Scope::Namespaced
    };
    let rule: metadata::NameRule = |name, prefix| {
        if prefix {
            names::validate_path_segment_prefix(name)
        } else {
            names::validate_path_segment_name(name)
        }
    };
    metadata::validate_at(meta, &field_path.child("metadata"), scope, rule, features, errors);
}
