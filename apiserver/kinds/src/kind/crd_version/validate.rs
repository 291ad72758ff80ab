//! Validation and warnings for custom resources. Upstream: `registry/customresource/validator.go`.

use kuorum_schema::Value;
use kuorum_schema::api::meta_v1::PartialObjectMetadata;
use kuorum_schema::value::name;

use super::CrdVersion;
use crate::crd::fields::FieldPath;
use crate::crd_schema::cel;
use crate::descriptor::Scope;
use crate::field::{Errors, FieldError};
use crate::hooks::Context;
use crate::kind::Kind;
use crate::metadata;

impl CrdVersion {
    /// [`Kind::validate_create`] for custom resources.
    pub fn validate_create(&self, kind: &Kind, object: &Value, context: &Context) -> Errors {
        let mut errors = validate_type_meta(kind, object);
        if !errors.is_empty() {
            return errors;
        }
        let namespaced = kind.descriptor.scope == Scope::Namespaced;
        let meta = PartialObjectMetadata::of(object).metadata();
        let path = crate::path::Path::METADATA;
        metadata::validate_at(
            meta,
            &path,
            namespaced,
            crate::field::name_is_dns_subdomain,
            context.features,
            &mut errors,
        );
        errors.append(&mut self.compiled().openapi.validate(object, None, ""));
        self.validate_scale_spec(object, &mut errors);
        self.validate_scale_status(object, &mut errors);
        errors.append(&mut self.compiled().openapi.validate_embedded(object, None, context.features));
        errors.append(&mut self.compiled().openapi.validate_lists(object));
        self.evaluate_cel_rules(object, None, &mut errors);
        errors
    }

    /// [`Kind::validate_update`] for custom resources.
    pub fn validate_update(&self, kind: &Kind, new: &Value, old: &Value, context: &Context) -> Errors {
        let mut errors = Errors::new();
        metadata::validate_generic(new, kind.descriptor.scope == Scope::Namespaced, context.features, &mut errors);
        let mut type_errors = validate_type_meta(kind, new);
        if !type_errors.is_empty() {
            errors.append(&mut type_errors);
            return errors;
        }
        metadata::validate_update(new, old, context.features, &mut errors);
        if context.subresource == "status" {
            if let (Some(status), Some(rules)) = (new.get(name::STATUS), self.compiled().openapi.property("status")) {
                errors.append(&mut rules.validate(status, old.get(name::STATUS), "status"));
            }
            self.validate_scale_status(new, &mut errors);
        } else {
            errors.append(&mut self.compiled().openapi.validate(new, Some(old), ""));
            self.validate_scale_spec(new, &mut errors);
            self.validate_scale_status(new, &mut errors);
            errors.append(&mut self.compiled().openapi.validate_embedded(new, None, context.features));
        }
        // Duplicates are tolerated if the old object already had some.
        let mut lists = self.compiled().openapi.validate_lists(new);
        if !lists.is_empty() && self.compiled().openapi.validate_lists(old).is_empty() {
            errors.append(&mut lists);
        }
        self.evaluate_cel_rules(new, Some(old), &mut errors);
        errors
    }

    /// Evaluates the CEL rules, unless a blocking error prevents it.
    fn evaluate_cel_rules(&self, new: &Value, old: Option<&Value>, errors: &mut Errors) {
        let Some(expressions) = &self.compiled().cel else { return };
        if errors.iter().any(cel::is_blocking) {
            errors.push(cel::rules_skipped_error());
        } else {
            errors.append(&mut expressions.validate(&self.compiled().openapi, new, old));
        }
    }

    /// Returns ratcheted CEL failures as warnings, unless the rules were skipped, and finalizer warnings for a valid
    /// object.
    pub fn warnings(&self, new: &Value, old: Option<&Value>, errors: &[FieldError]) -> Vec<String> {
        let mut warnings = match (&self.compiled().cel, old) {
            (Some(expressions), Some(old)) if !errors.contains(&cel::rules_skipped_error()) => expressions
                .validate_unchanged(&self.compiled().openapi, new, old)
                .iter()
                .map(FieldError::full_message)
                .collect(),
            _ => Vec::new(),
        };
        if errors.is_empty() {
            warnings.extend(metadata::finalizer_warnings(new, old));
        }
        warnings
    }

    fn validate_scale_spec(&self, object: &Value, errors: &mut Errors) {
        if let Some(scale) = &self.scale {
            validate_replicas(&scale.replicas, object, errors);
        }
    }

    fn validate_scale_status(&self, object: &Value, errors: &mut Errors) {
        let Some(scale) = &self.scale else { return };
        validate_replicas(&scale.status_replicas, object, errors);
        if let Some(path) = &scale.selector
            && let Some(selector) = path.get(object).filter(|selector| !selector.is_string())
        {
            errors.push(FieldError::invalid(path.to_string(), &"".into(), &accessor_error(path, selector, "string")));
        }
    }
}

/// Requires a replica count to be a non-negative int32.
fn validate_replicas(path: &FieldPath, object: &Value, errors: &mut Errors) {
    let Some(value) = path.get(object) else { return };
    let msg = match value.as_i64() {
        None => accessor_error(path, value, "int64"),
        Some(count) if count < 0 => "should be a non-negative integer".to_owned(),
        Some(count) if count > i64::from(i32::MAX) => format!("should be less than or equal to {}", i32::MAX),
        Some(_) => return,
    };
    let rendered = value.as_i64().unwrap_or(0);
    errors.push(FieldError::invalid(path.to_string(), &rendered.into(), &msg));
}

fn accessor_error(path: &FieldPath, actual: &Value, expected: &str) -> String {
    let (rendered, kind) = match actual {
        Value::Null => ("<nil>".to_owned(), "<nil>"),
        Value::Bool(value) => (value.to_string(), "bool"),
        Value::Number(number) => (number.to_string(), if number.is_i64() { "int64" } else { "float64" }),
        Value::String(text) => (text.to_string(), "string"),
        Value::Array(_) => (actual.to_string(), "[]interface {}"),
        Value::Object(_) => (actual.to_string(), "map[string]interface {}"),
    };
    format!("{path} accessor error: {rendered} is of the type {kind}, expected {expected}")
}

/// Requires `kind` and `apiVersion` to match. A mismatch ends validation. Upstream: `ValidateTypeMeta`.
fn validate_type_meta(kind: &Kind, object: &Value) -> Errors {
    // An apply or a mutation can add such a key, which would then fail an export to etcd.
    if let Some(key) = metadata::mistyped_type_meta(object) {
        return FieldError::invalid(key, &object[key], "must be a string").into();
    }
    let object = PartialObjectMetadata::of(object);
    for (key, given, expected) in
        [("kind", object.kind(), kind.descriptor.kind), ("apiVersion", object.api_version(), kind.api_version.as_str())]
    {
        if given != expected {
            return FieldError::invalid(key, &given.into(), &format!("must be {expected}")).into();
        }
    }
    Errors::new()
}
