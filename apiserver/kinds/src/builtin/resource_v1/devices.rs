//! Validation of a ResourceSlice's devices and shared counters.

use kuorum_schema::Value;
use kuorum_schema::names::{validate_dns1123_label, validate_dns1123_subdomain, validate_label_value};

use super::claim_status::validate_binding_conditions;
use super::validate::{EFFECTS, by_name, validate_list};
use super::{capacity, names};
use crate::field::{Errors, FieldError};
use crate::metadata::validate_label_name;
use crate::path::Path;
use crate::validators::{invalid_each, required_one_of};
use crate::value::{entries, get, is_set, items, text};

const DEVICES_MAX: usize = 128;
/// The lower limit that applies if any device has taints or consumes counters.
const ADVANCED_DEVICES_MAX: usize = 64;
const PROPERTIES_MAX: usize = 32;
const VALUE_BYTES_MAX: usize = 64;
const TAINTS_MAX: usize = 16;
const COUNTER_SETS_MAX: usize = 8;
const COUNTERS_MAX: usize = 32;
const CONSUMED_SETS_MAX: usize = 2;

/// Validates `devices`. `per_device_nodes` is the slice's `perDeviceNodeSelection`.
pub fn validate(devices: &[Value], per_device_nodes: bool, path: &Path, errors: &mut Errors) {
    let advanced = devices.iter().any(|device| is_set(device, "taints") || is_set(device, "consumesCounters"));
    let max = if advanced { ADVANCED_DEVICES_MAX } else { DEVICES_MAX };
    validate_list(devices, max, by_name, path, errors, |item, path, errors| {
        validate_device(item, per_device_nodes, path, errors)
    });
}

/// Upstream: `validateDevice`.
fn validate_device(device: &Value, per_device_nodes: bool, path: &Path, errors: &mut Errors) {
    let name = text(device, "name");
    invalid_each(path.child("name"), name, validate_dns1123_label(name), errors);
    let count = entries(device, "attributes").count() + entries(device, "capacity").count();
    if count > PROPERTIES_MAX {
        let detail = format!("the total number of attributes and capacities must not exceed {PROPERTIES_MAX}");
        errors.push(FieldError::invalid(path, &count.into(), &detail));
    }
    let field_path = path.child("attributes");
    for (key, value) in entries(device, "attributes") {
        names::validate_qualified_name(key, &field_path, errors);
        validate_attribute(value, &field_path.key(key), errors);
    }
    let (shared, field_path) = (get(device, "allowMultipleAllocations") == &Value::Bool(true), path.child("capacity"));
    for (key, value) in entries(device, "capacity") {
        names::validate_qualified_name(key, &field_path, errors);
        capacity::validate(value, shared, &field_path.key(key), errors);
    }
    validate_list(items(device, "taints"), TAINTS_MAX, |_| None, &path.child("taints"), errors, validate_taint);
    let by_set: fn(&Value) -> Option<&str> = |item| item.get("counterSet").and_then(Value::as_str);
    let (consumed, list) = (items(device, "consumesCounters"), path.child("consumesCounters"));
    validate_list(consumed, CONSUMED_SETS_MAX, by_set, &list, errors, |item, path, errors| {
        validate_counters(item, "counterSet", path, errors);
    });
    validate_node_selection(device, per_device_nodes, path, errors);
    validate_binding_conditions(device, path, errors);
}

/// Upstream: `validateDeviceAttribute`.
fn validate_attribute(attribute: &Value, path: &Path, errors: &mut Errors) {
    if text(attribute, "string").len() > VALUE_BYTES_MAX {
        errors.push(FieldError::too_long(path.child("string"), VALUE_BYTES_MAX));
    }
    if let Some(version) = get(attribute, "version").as_str() {
        if !is_semantic_version(version) {
            let detail = "must be a string compatible with semver.org spec 2.0.0";
            errors.push(FieldError::invalid(path.child("version"), &version.into(), detail));
        }
        if version.len() > VALUE_BYTES_MAX {
            errors.push(FieldError::too_long(path.child("version"), VALUE_BYTES_MAX));
        }
    }
    let values = ["int", "bool", "string", "version"];
    match values.iter().filter(|key| !get(attribute, key).is_null()).count() {
        0 => errors.push(FieldError::invalid(path, &"".into(), "exactly one value must be specified")),
        1 => {}
        _ => {
            let rendered = crate::internal::render("DeviceAttribute", attribute);
            errors.push(FieldError::invalid_rendered(path, &rendered, "exactly one value must be specified"));
        }
    }
}

/// Returns whether `text` is a semantic version such as `1.2.3-rc.1+build.5`.
fn is_semantic_version(text: &str) -> bool {
    let number = |part: &str| {
        !part.is_empty() && part.bytes().all(|b| b.is_ascii_digit()) && (part == "0" || !part.starts_with('0'))
    };
    let word = |part: &str| !part.is_empty() && part.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-');
    let (text, build) = text.split_once('+').map_or((text, None), |(text, build)| (text, Some(build)));
    let (text, release) = text.split_once('-').map_or((text, None), |(text, release)| (text, Some(release)));
    text.split('.').count() == 3
        && text.split('.').all(number)
        && release.is_none_or(|release| {
            release.split('.').all(|part| word(part) && (number(part) || !part.bytes().all(|b| b.is_ascii_digit())))
        })
        && build.is_none_or(|build| build.split('.').all(word))
}

/// Upstream: `validateDeviceTaint`.
fn validate_taint(taint: &Value, path: &Path, errors: &mut Errors) {
    validate_label_name(text(taint, "key"), &path.child("key"), errors);
    let value = text(taint, "value");
    invalid_each(path.child("value"), value, validate_label_value(value), errors);
    required_one_of(taint, "effect", &EFFECTS, path, errors);
}

/// Validates a device's node selection, which is allowed only with `perDeviceNodeSelection`.
fn validate_node_selection(device: &Value, per_device_nodes: bool, path: &Path, errors: &mut Errors) {
    let [node, selector, all] = ["nodeName", "nodeSelector", "allNodes"].map(|key| get(device, key));
    if !per_device_nodes {
        if [node, selector, all].iter().any(|field| !field.is_null()) {
            let detail = "`nodeName`, `nodeSelector` and `allNodes` can only be set if `perDeviceNodeSelection` is set to true in the ResourceSlice spec";
            errors.push(FieldError::invalid(path, &Value::Null, detail));
        }
        return;
    }
    let mut set_fields = Vec::new();
    match node.as_str() {
        Some("") => errors.push(FieldError::invalid(path.child("nodeName"), node, "must not be empty")),
        Some(name) => {
            set_fields.push("`nodeName`");
            invalid_each(path.child("nodeName"), name, validate_dns1123_subdomain(name), errors);
        }
        None => {}
    }
    if selector.is_object() {
        set_fields.push("`nodeSelector`");
        validate_single_term_selector(selector, &path.child("nodeSelector"), errors);
    }
    match all.as_bool() {
        Some(true) => set_fields.push("`allNodes`"),
        Some(false) => {
            let detail = "must be either unset or set to true";
            errors.push(FieldError::invalid(path.child("allNodes"), all, detail));
        }
        None => {}
    }
    let detail = "exactly one of `nodeName`, `nodeSelector`, or `allNodes` is required when `perDeviceNodeSelection` is set to true in the ResourceSlice spec";
    match set_fields.len() {
        0 => errors.push(FieldError::required(path, detail)),
        1 => {}
        _ => errors.push(FieldError::invalid(path, &format!("{{{}}}", set_fields.join(", ")).into(), detail)),
    }
}

/// Requires exactly one term, so that the selectors of several devices can be merged.
pub fn validate_single_term_selector(selector: &Value, path: &Path, errors: &mut Errors) {
    crate::pod_template::validate::validate_node_selector(selector, path, errors);
    if items(selector, "nodeSelectorTerms").len() != 1 {
        let rendered = crate::internal::render_list("NodeSelectorTerm", get(selector, "nodeSelectorTerms"));
        let detail = "must have exactly one node selector term";
        errors.push(FieldError::invalid_rendered(path.child("nodeSelectorTerms"), &rendered, detail));
    }
}

/// Upstream: `validateCounterSet`.
pub fn validate_shared_counters(sets: &[Value], path: &Path, errors: &mut Errors) {
    validate_list(sets, COUNTER_SETS_MAX, by_name, path, errors, |set, path, errors| {
        validate_counters(set, "name", path, errors)
    });
}

/// Validates a counter set whose name is in `name_field`.
fn validate_counters(set: &Value, name_field: &str, path: &Path, errors: &mut Errors) {
    let name = text(set, name_field);
    if name.is_empty() {
        errors.push(FieldError::required(path.child(name_field), ""));
    } else {
        invalid_each(path.child(name_field), name, validate_dns1123_label(name), errors);
    }
    let field_path = path.child("counters");
    match entries(set, "counters").count() {
        0 => errors.push(FieldError::required(field_path, "")),
        count if count > COUNTERS_MAX => errors.push(FieldError::too_many(field_path, count, COUNTERS_MAX)),
        _ => {
            for (name, _) in entries(set, "counters") {
                invalid_each(field_path, name, validate_dns1123_label(name), errors);
            }
        }
    }
}
