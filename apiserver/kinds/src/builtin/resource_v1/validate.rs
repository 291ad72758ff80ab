//! Validation of ResourceClaim, ResourceClaimTemplate and DeviceClass. Upstream: `pkg/apis/resource/validation`.

use kuorum_cel::check::{self, Scope, Type};
use kuorum_schema::Value;
use kuorum_schema::names;

use super::names::{validate_driver_name, validate_fully_qualified_name};
use crate::field::{Errors, FieldError};
use crate::metadata;
use crate::path::Path;
use crate::pod_template::validate::is_extended_resource;
use crate::validators::{invalid_each, one_of, required};
use crate::value::{get, int, is_set, items, text};

const LIST_MAX: usize = 32;
const SUBREQUESTS_MAX: usize = 8;
const EXPRESSION_MAX: usize = 10 * 1024;
const RAW_BYTES_MAX: usize = 10 * 1024;
const TOLERATIONS_MAX: usize = 16;
const REFERENCE: &str =
    "must be the name of a request in the claim or the name of a request and a subrequest separated by '/'";

/// Rejects a list longer than `max`. Otherwise applies `rule` to each item and rejects duplicate names. Upstream:
/// `validateSlice`, `validateSet`.
pub fn validate_list(
    list: &[Value],
    max: usize,
    name: fn(&Value) -> Option<&str>,
    path: &Path,
    errors: &mut Errors,
    mut rule: impl FnMut(&Value, &Path, &mut Errors),
) {
    if list.len() > max {
        errors.push(FieldError::too_many(path, list.len(), max));
        return;
    }
    for (i, item) in list.iter().enumerate() {
        rule(item, &path.index(i), errors);
    }
    for (i, item) in list.iter().enumerate() {
        if let Some(key) = name(item)
            && list[..i].iter().any(|earlier| name(earlier) == Some(key))
        {
            errors.push(FieldError::duplicate(path.index(i), &key.into()));
        }
    }
}

pub fn by_name(item: &Value) -> Option<&str> {
    item.get("name").and_then(Value::as_str)
}

/// Upstream: `validateResourceClaimSpec`.
pub fn validate_claim_spec(spec: &Value, path: &Path, errors: &mut Errors) {
    let (devices, path) = (get(spec, "devices"), path.child("devices"));
    let request_exists = |name: &str| has_request(items(devices, "requests"), name);
    validate_list(items(devices, "requests"), LIST_MAX, by_name, &path.child("requests"), errors, validate_request);
    validate_list(
        items(devices, "constraints"),
        LIST_MAX,
        |_| None,
        &path.child("constraints"),
        errors,
        |item, path, errors| {
            validate_request_refs(item, &request_exists, path, errors);
            let mut chosen = ["matchAttribute", "distinctAttribute"].into_iter();
            match chosen.find_map(|key| Some((key, get(item, key).as_str()?))) {
                Some((key, attribute)) => validate_fully_qualified_name(attribute, &path.child(key), errors),
                None => {
                    let detail = "exactly one of \"matchAttribute\" or \"distinctAttribute\" is required, but multiple \
                              fields are set";
                    errors.push(FieldError::required(path, detail));
                }
            }
        },
    );
    validate_list(
        items(devices, "config"),
        LIST_MAX,
        |_| None,
        &path.child("config"),
        errors,
        |item, path, errors| {
            validate_request_refs(item, &request_exists, path, errors);
            validate_configuration(item, path, errors);
        },
    );
}

/// Returns whether `name` is a request or a `request/subrequest` in `requests`.
pub fn has_request(requests: &[Value], name: &str) -> bool {
    let (main, sub) = name.split_once('/').map_or((name, None), |(main, sub)| (main, Some(sub)));
    requests.iter().filter(|request| text(request, "name") == main).any(|request| {
        sub.is_none_or(|sub| items(request, "firstAvailable").iter().any(|inner| text(inner, "name") == sub))
    })
}

pub fn validate_request_refs(item: &Value, request_exists: &dyn Fn(&str) -> bool, path: &Path, errors: &mut Errors) {
    validate_list(
        items(item, "requests"),
        LIST_MAX,
        Value::as_str,
        &path.child("requests"),
        errors,
        |name, path, errors| {
            validate_request_ref(name.as_str().unwrap_or(""), request_exists, path, errors);
        },
    );
}

/// Upstream: `validateRequestNameRef`.
pub fn validate_request_ref(name: &str, request_exists: &dyn Fn(&str) -> bool, path: &Path, errors: &mut Errors) {
    if name.matches('/').count() < 2 {
        for part in name.split('/') {
            invalid_each(*path, part, names::validate_dns1123_label(part), errors);
        }
    }
    if !request_exists(name) {
        errors.push(FieldError::invalid(path, &name.into(), REFERENCE));
    }
}

/// Upstream: `validateDeviceRequest`.
fn validate_request(request: &Value, path: &Path, errors: &mut Errors) {
    let name = text(request, "name");
    invalid_each(path.child("name"), name, names::validate_dns1123_label(name), errors);
    let alternatives = items(request, "firstAvailable");
    let exactly = get(request, "exactly");
    let detail = "exactly one of `exactly` or `firstAvailable` is required";
    match (exactly.is_object(), alternatives.is_empty()) {
        (false, true) => errors.push(FieldError::required(path, detail)),
        (true, false) => {
            let detail = format!("{detail}, but multiple fields are set");
            errors.push(FieldError::invalid(path, &Value::Null, &detail));
        }
        (true, true) => validate_exact_request(exactly, &path.child("exactly"), errors),
        (false, false) => {
            let list = path.child("firstAvailable");
            validate_list(alternatives, SUBREQUESTS_MAX, by_name, &list, errors, |item, path, errors| {
                let name = text(item, "name");
                invalid_each(path.child("name"), name, names::validate_dns1123_label(name), errors);
                validate_exact_request(item, path, errors);
            });
        }
    }
}

/// Upstream: `validateExactDeviceRequest`, `validateDeviceSubRequest`.
fn validate_exact_request(request: &Value, path: &Path, errors: &mut Errors) {
    required(request, "deviceClassName", path, errors);
    let class = text(request, "deviceClassName");
    if !class.is_empty() {
        invalid_each(path.child("deviceClassName"), class, names::validate_dns1123_subdomain(class), errors);
    }
    validate_selectors(request, path, errors);
    let count = int(request, "count").unwrap_or(0);
    let problem = match text(request, "allocationMode") {
        "All" if count != 0 => Some("must not be specified when allocationMode is 'All'"),
        "ExactCount" if count <= 0 => Some("must be greater than zero"),
        _ => None,
    };
    if let Some(detail) = problem {
        errors.push(FieldError::invalid(path.child("count"), &count.into(), detail));
    }
    one_of(request, "allocationMode", &["All", "ExactCount"], path, errors);
    validate_tolerations(request, path, errors);
}

pub const EFFECTS: [&str; 3] = ["NoExecute", "NoSchedule", "None"];

/// Upstream: `validateDeviceToleration`.
pub fn validate_tolerations(request: &Value, path: &Path, errors: &mut Errors) {
    validate_list(
        items(request, "tolerations"),
        TOLERATIONS_MAX,
        |_| None,
        &path.child("tolerations"),
        errors,
        |item, path, errors| {
            let (key, value) = (text(item, "key"), text(item, "value"));
            if !key.is_empty() {
                metadata::validate_label_name(key, &path.child("key"), errors);
            }
            match text(item, "operator") {
                "Exists" if !value.is_empty() => {
                    let detail = "must be empty for operator `Exists`";
                    errors.push(FieldError::invalid(path.child("value"), &value.into(), detail));
                }
                "Exists" => {}
                "Equal" => invalid_each(path.child("value"), value, names::validate_label_value(value), errors),
                "" => errors.push(FieldError::required(path.child("operator"), "")),
                _ => one_of(item, "operator", &["Equal", "Exists"], path, errors),
            }
            if is_set(item, "effect") {
                one_of(item, "effect", &EFFECTS, path, errors);
            }
        },
    );
}

/// Upstream: `validateCELSelector`.
fn validate_selectors(object: &Value, path: &Path, errors: &mut Errors) {
    validate_list(
        items(object, "selectors"),
        LIST_MAX,
        |_| None,
        &path.child("selectors"),
        errors,
        |item, path, errors| {
            let path = path.child("cel");
            let cel = get(item, "cel");
            if !cel.is_object() {
                errors.push(FieldError::required(path, ""));
                return;
            }
            let source = text(cel, "expression");
            let field_path = path.child("expression");
            if source.len() > EXPRESSION_MAX {
                errors.push(FieldError::too_long(field_path, EXPRESSION_MAX));
                return;
            }
            let fields = [
                ("driver", Type::String),
                ("attributes", Type::Map),
                ("capacity", Type::Map),
                ("allowMultipleAllocations", Type::Bool),
            ];
            let scope = Scope { object: Some(("device", &fields)), ..Scope::default() };
            let problem = match check::check(source, &scope) {
                Ok(Type::Bool | Type::Unchecked) => return,
                Ok(other) => format!("must evaluate to bool or the unknown type, not {other}"),
                Err(problem) => problem,
            };
            errors.push(FieldError::invalid(field_path, &source.into(), &problem));
        },
    );
}

/// Upstream: `validateDeviceConfiguration`.
pub fn validate_configuration(config: &Value, path: &Path, errors: &mut Errors) {
    let (opaque, path) = (get(config, "opaque"), path.child("opaque"));
    if !opaque.is_object() {
        errors.push(FieldError::required(path, ""));
        return;
    }
    validate_driver_name(text(opaque, "driver"), &path.child("driver"), errors);
    validate_raw_extension(get(opaque, "parameters"), &path.child("parameters"), errors);
}

/// Requires an opaque JSON object within the size limit. Upstream: `validateRawExtension`.
pub fn validate_raw_extension(value: &Value, path: &Path, errors: &mut Errors) {
    match value {
        Value::Null => errors.push(FieldError::required(path, "")),
        Value::Object(_) if value.to_string().len() <= RAW_BYTES_MAX => {}
        Value::Object(_) => errors.push(FieldError::too_long(path, RAW_BYTES_MAX)),
        _ => errors.push(FieldError::invalid(path, &"<value omitted>".into(), "must be a valid JSON object")),
    }
}

/// Upstream: `validateResourceClaimTemplateSpec`.
pub fn validate_template(template: &Value) -> Errors {
    let mut errors = Errors::new();
    let (spec, path) = (get(template, "spec"), Path::new("spec"));
    let (meta, field_path) = (get(spec, "metadata"), path.child("metadata"));
    metadata::validate_annotations(get(meta, "annotations"), &field_path.child("annotations"), &mut errors);
    metadata::validate_labels(get(meta, "labels"), &field_path.child("labels"), &mut errors);
    for key in meta.as_object().into_iter().flatten().map(|(key, _)| key) {
        if !matches!(key.as_str(), "labels" | "annotations") && is_set(meta, key) {
            errors.push(FieldError::forbidden(field_path.child(key), "cannot be set"));
        }
    }
    validate_claim_spec(get(spec, "spec"), &path.child("spec"), &mut errors);
    errors
}

/// Upstream: `ValidateDeviceClass`.
pub fn validate_class(class: &Value) -> Errors {
    let mut errors = Errors::new();
    let (spec, path) = (get(class, "spec"), Path::new("spec"));
    validate_selectors(spec, &path, &mut errors);
    validate_list(
        items(spec, "config"),
        LIST_MAX,
        |_| None,
        &path.child("config"),
        &mut errors,
        validate_configuration,
    );
    if let Some(name) = get(spec, "extendedResourceName").as_str()
        && !is_extended_resource(name)
    {
        let detail = "must be a valid extended resource name";
        errors.push(FieldError::invalid(path.child("extendedResourceName"), &name.into(), detail));
    }
    errors
}
