//! Validation and warnings for custom resources. Upstream: `registry/customresource/validator.go`.

use kuorum_schema::api::meta_v1::PartialObjectMetadata;
use kuorum_schema::value::name;
use kuorum_schema::{Value, gofmt};

use super::CrdVersion;
use crate::crd::fields::FieldPath;
use crate::crd_schema::cel;
use crate::crd_schema::openapi::SchemaValidator;
use crate::field::{Errors, FieldError, name_is_dns_subdomain};
use crate::hooks::Context;
use crate::kind::Kind;
use crate::metadata;
use crate::path::Path;

impl CrdVersion {
    /// [`Kind::validate_create`] for custom resources.
    pub fn validate_create(&self, kind: &Kind, object: &Value, context: &Context) -> Errors {
        let mut errors = validate_type_meta(kind, object);
        if errors.is_empty() {
            let meta = metadata::object_meta(object);
            let scope = kind.descriptor.scope;
            metadata::validate_at(meta, &Path::METADATA, scope, name_is_dns_subdomain, context.features, &mut errors);
            self.validate_values(object, None, context, &mut errors);
        }

        let validators = self.validators();
        errors.append(&mut validators.openapi.validate_embedded(object, None, context.features));
        errors.append(&mut validators.openapi.validate_lists(object));
        self.evaluate_cel_rules(object, None, context, &mut errors);
        errors
    }

    /// [`Kind::validate_update`] for custom resources.
    pub fn validate_update(&self, kind: &Kind, new: &Value, old: &Value, context: &Context) -> Errors {
        let mut errors = Errors::new();
        metadata::validate_generic(new, kind.descriptor.scope, context.features, &mut errors);
        let mut update_errors = Errors::new();
        metadata::validate_update(new, old, context.features, &mut update_errors);
        errors.extend(update_errors.iter().cloned());

        let mut type_errors = validate_type_meta(kind, new);
        if type_errors.is_empty() {
            // Upstream validates the change of metadata twice.
            errors.append(&mut update_errors);
            self.validate_values(new, Some(old), context, &mut errors);
        }

        errors.append(&mut type_errors);
        let validators = self.validators();
        if context.subresource != "status" {
            errors.append(&mut validators.openapi.validate_embedded(new, None, context.features));
        }

        // Duplicates are tolerated if the old object already had some.
        let mut lists = validators.openapi.validate_lists(new);
        if !lists.is_empty() && validators.openapi.validate_lists(old).is_empty() {
            errors.append(&mut lists);
        }
        self.evaluate_cel_rules(new, Some(old), context, &mut errors);
        errors
    }

    /// Evaluates the CEL rules, unless a blocking error prevents it.
    fn evaluate_cel_rules(&self, new: &Value, old: Option<&Value>, context: &Context, errors: &mut Errors) {
        let validators = self.validators();
        let Some(expressions) = &validators.cel else { return };
        if errors.iter().any(cel::is_blocking) {
            errors.push(cel::rules_skipped_error());
        } else {
            expressions.validate(&validators.openapi, new, old, context.features, errors);
        }
    }

    /// Returns ratcheted CEL failures as warnings, and finalizer warnings for a valid object.
    pub fn warnings(&self, new: &Value, old: Option<&Value>, errors: &Errors) -> Vec<String> {
        let ratcheted = errors.ratcheted.iter().flat_map(|ratcheted| ratcheted.iter());
        let finalizers = if errors.is_empty() {
            metadata::finalizer_warnings(new, old)
        } else {
            Vec::new()
        };
        ratcheted.map(FieldError::full_message).chain(finalizers).collect()
    }

    /// Validates what the request may change against the OpenAPI schema and the needs of the scale subresource.
    fn validate_values(&self, new: &Value, old: Option<&Value>, context: &Context, errors: &mut Errors) {
        let validators = self.validators();
        let root = &validators.openapi;
        if context.subresource != "status" {
            errors.append(&mut SchemaValidator::new("", context.features).validate(root, new, old));
            errors.extend(self.scale.as_ref().and_then(|scale| replicas_error(&scale.replicas, new)));
        } else if let (Some(status), Some(node)) = (new.get(name::STATUS), root.property("status")) {
            // A null status counts as unchanged from an absent one.
            let old = old.map(|old| &old[name::STATUS]);
            errors.append(&mut SchemaValidator::new("status", context.features).validate(node, status, old));
        }

        let Some(scale) = &self.scale else { return };
        errors.extend(replicas_error(&scale.status_replicas, new));
        if let Some(path) = &scale.selector
            && let Err(detail) = typed_field(path, new, "string")
        {
            errors.push(FieldError::invalid(path.to_string(), &"".into(), &detail));
        }
    }
}

/// Requires a replica count to be a non-negative int32.
fn replicas_error(path: &FieldPath, object: &Value) -> Option<FieldError> {
    let (count, detail) = match typed_field(path, object, "int64").map(|count| count.and_then(Value::as_i64)) {
        Err(detail) => (0, detail),
        Ok(Some(count @ ..0)) => (count, "should be a non-negative integer".to_owned()),
        Ok(Some(count)) if count > i64::from(i32::MAX) => {
            (count, format!("should be less than or equal to {}", i32::MAX))
        }
        Ok(_) => return None,
    };
    Some(FieldError::invalid(path.to_string(), &count.into(), &detail))
}

/// Returns a field that must have a given Go type, if it is present. Upstream: `NestedInt64`, `NestedString`.
fn typed_field<'v>(path: &FieldPath, mut value: &'v Value, go_type: &str) -> Result<Option<&'v Value>, String> {
    let mismatch = |names: &[String], value: &Value, expected: &str| {
        let path = names.join(".");
        let actual = if value.is_null() { "<nil>" } else { gofmt::type_name(value) };
        format!(".{path} accessor error: {} is of the type {actual}, expected {expected}", gofmt::format_value(value))
    };
    for (depth, name) in path.names().iter().enumerate() {
        value = match value.get(name) {
            Some(member) => member,
            None if value.is_object() || value.is_null() => return Ok(None),
            None => return Err(mismatch(&path.names()[..=depth], value, "map[string]interface{}")),
        };
    }

    if gofmt::type_name(value) == go_type {
        Ok(Some(value))
    } else {
        Err(mismatch(path.names(), value, go_type))
    }
}

/// Requires `kind` and `apiVersion` to match. Upstream: `ValidateTypeMeta`.
fn validate_type_meta(kind: &Kind, object: &Value) -> Errors {
    // An apply or a mutation can add such a key, which would then fail an export to etcd.
    if let Some(key) = metadata::mistyped_type_meta(object) {
        return FieldError::invalid(key, &object[key], "must be a string").into();
    }

    let object = PartialObjectMetadata::of(object);
    [("kind", object.kind(), kind.descriptor.kind), ("apiVersion", object.api_version(), kind.api_version.as_str())]
        .into_iter()
        .filter(|(_, given, expected)| given != expected)
        .map(|(key, given, expected)| FieldError::invalid(key, &given.into(), &format!("must be {expected}")))
        .collect()
}
