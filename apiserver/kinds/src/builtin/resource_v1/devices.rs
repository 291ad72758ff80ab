//! Validation of a ResourceSlice's devices and shared counters.

use std::borrow::Cow;

use kuorum_schema::Value;
use kuorum_schema::api::resource_v1::{CounterSet, Device, DeviceCounterConsumption, DeviceTaint, ResourceSliceSpec};
use kuorum_schema::api::{Entries, FromValue, Items};
use kuorum_schema::changes::Change;
use kuorum_schema::features::Features;
use kuorum_schema::names::{validate_dns1123_label, validate_dns1123_subdomain, validate_label_value};
use kuorum_schema::value::Name;

use super::claim_status::validate_binding_conditions;
use super::validate::{by_name, effects, validate_list, validate_set};
use super::{attributes, capacity, local_counters, names, node_allocatable};
use crate::equality::equal_field;
use crate::field::{Errors, FieldError};
use crate::metadata::validate_label_name;
use crate::path::Path;
use crate::validators::{invalid_each, required_one_of};

const DEVICES_MAX: usize = 128;
/// The lower limit that applies if any device has taints, consumes counters or has a list attribute.
const ADVANCED_DEVICES_MAX: usize = 64;
const PROPERTIES_MAX: usize = 32;
const ATTRIBUTE_VALUES_MAX: usize = 48;
/// The length of a domain, a slash and an identifier.
const KEY_BYTES_MAX: usize = 63 + 1 + 32;
const TAINTS_MAX: usize = 16;
const COUNTER_SETS_MAX: usize = 8;
const COUNTERS_MAX: usize = 32;
const CONSUMED_SETS_MAX: usize = 2;

/// Validates the devices of a slice's `spec`, which may be an update of `old`.
pub fn validate(
    spec: &ResourceSliceSpec,
    old: Option<&ResourceSliceSpec>,
    features: Features,
    path: &Path,
    errors: &mut Errors,
) {
    let devices = spec.devices();
    let max = if devices.iter().any(is_advanced) {
        ADVANCED_DEVICES_MAX
    } else {
        DEVICES_MAX
    };
    let is_whole = features.has(Change::SLICE_LIST_RATCHET);
    let is_changed = |key: Name| !is_whole || old.is_none_or(|old| !equal_field(old, spec, key));
    let has_changed = is_changed(ResourceSliceSpec::DEVICES);
    if has_changed {
        validate_set(devices, max, by_name, path, errors, |device, path, errors| {
            let old = old.filter(|_| !is_whole);
            let old = old.and_then(|old| old.devices().iter().find(|stored| stored.name() == device.name()));
            validate_device(device, old, spec, features, path, errors);
        });
    }
    if is_whole && (has_changed || is_changed(ResourceSliceSpec::PER_DEVICE_NODE_SELECTION)) {
        for (i, device) in devices.iter().enumerate() {
            validate_node_selection(device, spec, features, &path.index(i), errors);
        }
    }
}

fn is_advanced(device: &Device) -> bool {
    !device.taints().is_empty() || !device.consumes_counters().is_empty() || attributes::has_list(device)
}

/// Unchanged capacities and taints are accepted, since they may have been written under another release or other
/// gates. Upstream: `validateDevice`.
fn validate_device(
    device: &Device,
    old: Option<&Device>,
    spec: &ResourceSliceSpec,
    features: Features,
    path: &Path,
    errors: &mut Errors,
) {
    let is_changed = |key: Name| old.is_none_or(|old| !equal_field(old, device, key));
    let name = device.name();
    invalid_each(path.child(Device::NAME), name, validate_dns1123_label(name), errors);
    let count = device.attributes().len() + device.capacity().len();
    if count > PROPERTIES_MAX {
        let detail = format!("the total number of attributes and capacities must not exceed {PROPERTIES_MAX}");
        errors.push(FieldError::invalid(path, &count.into(), &detail));
    }

    let count = attributes::count_values(device);
    if count > ATTRIBUTE_VALUES_MAX && features.has(Change::DEVICE_MAP_VALIDATION) {
        let detail = format!("the total number of attribute values must not exceed {ATTRIBUTE_VALUES_MAX}");
        errors.push(FieldError::invalid(path, &count.into(), &detail));
    }

    validate_properties(
        device.attributes(),
        features,
        &path.child(Device::ATTRIBUTES),
        errors,
        |value, path, errors| {
            attributes::validate(value, features, path, errors);
        },
    );

    let is_sharing_checked = !features.has(Change::UNCHANGED_CAPACITY_RATCHET);
    if is_changed(Device::CAPACITY) || (is_sharing_checked && is_changed(Device::ALLOW_MULTIPLE_ALLOCATIONS)) {
        let shared = device.allow_multiple_allocations() == Some(true);
        let map = path.child(Device::CAPACITY);
        validate_properties(device.capacity(), features, &map, errors, |value, path, errors| {
            capacity::validate(value, shared, features, path, errors);
        });
    }

    if is_changed(Device::TAINTS) {
        validate_list(device.taints(), TAINTS_MAX, &path.child(Device::TAINTS), errors, |taint, path, errors| {
            validate_taint(taint, None, effects(features), path, errors);
        });
    }

    let by_set: fn(&Value) -> Option<&str> = |item| item[DeviceCounterConsumption::COUNTER_SET].as_str();
    let consumed = device.consumes_counters();
    let list = path.child(Device::CONSUMES_COUNTERS);
    validate_set(consumed, CONSUMED_SETS_MAX, by_set, &list, errors, |item, path, errors| {
        // A reference within a slice is looked up instead.
        if item.counter_set().is_empty() || features.has(Change::SEPARATE_COUNTER_SLICES) {
            validate_counter_set_name(item.counter_set(), path.child(DeviceCounterConsumption::COUNTER_SET), errors);
        }
        validate_counters(item.counters(), features, path, errors);
    });

    if !features.has(Change::SEPARATE_COUNTER_SLICES) {
        local_counters::validate_device(device, spec, path, errors);
    }

    if !features.has(Change::SLICE_LIST_RATCHET) {
        validate_node_selection(device, spec, features, path, errors);
    }
    validate_binding_conditions(device, path, errors);
    node_allocatable::validate(device, features, path, errors);
}

/// Validates the names of attributes or capacities, and applies `rule` to their values. Upstream: `validateMap`.
fn validate_properties<'a, T: FromValue<'a>>(
    properties: Entries<'a, T>,
    features: Features,
    path: &Path,
    errors: &mut Errors,
    rule: impl Fn(T, &Path, &mut Errors),
) {
    for (key, value) in properties.iter() {
        let short_key = shorten(key);
        let entry = path.key(&short_key);
        let key_path = if features.has(Change::DEVICE_MAP_VALIDATION) {
            path
        } else {
            &entry
        };
        names::validate_qualified_name(key, features, key_path, errors);
        rule(value, &entry, errors);
    }
}

/// Replaces the middle of an overlong key with dots. Upstream: `truncateIfTooLong`.
fn shorten(key: &str) -> Cow<'_, str> {
    if key.len() <= KEY_BYTES_MAX {
        return key.into();
    }
    let bytes = key.as_bytes();
    let kept = KEY_BYTES_MAX - "...".len();
    let [head, tail] = [&bytes[..kept.div_ceil(2)], &bytes[key.len() - kept / 2..]].map(String::from_utf8_lossy);
    format!("{head}...{tail}").into()
}

/// An unchanged effect is accepted, since a later release may have written it. Upstream: `validateDeviceTaint`.
pub fn validate_taint(
    taint: &DeviceTaint,
    old: Option<&DeviceTaint>,
    effects: &[&str],
    path: &Path,
    errors: &mut Errors,
) {
    validate_label_name(taint.key(), &path.child(DeviceTaint::KEY), errors);
    let value = taint.value();
    invalid_each(path.child(DeviceTaint::VALUE), value, validate_label_value(value), errors);
    if old.is_none_or(|old| old.effect() != taint.effect()) {
        required_one_of(taint, DeviceTaint::EFFECT, effects, path, errors);
    }
}

/// Validates a device's node selection, which is allowed only with `perDeviceNodeSelection`.
fn validate_node_selection(
    device: &Device,
    spec: &ResourceSliceSpec,
    features: Features,
    path: &Path,
    errors: &mut Errors,
) {
    let node = device.node_name();
    let selector = device.node_selector();
    let all = device.all_nodes();
    if spec.per_device_node_selection() != Some(true) {
        if node.is_some() || !selector.is_null() || all.is_some() {
            let detail = "`nodeName`, `nodeSelector` and `allNodes` can only be set if `perDeviceNodeSelection` is set to true in the ResourceSlice spec";
            errors.push(FieldError::invalid(path, &Value::Null, detail));
        }
        return;
    }

    let mut set_fields = Vec::new();
    match node {
        Some("") => errors.push(FieldError::invalid(path.child(Device::NODE_NAME), &"".into(), "must not be empty")),
        Some(name) => {
            set_fields.push("`nodeName`");
            invalid_each(path.child(Device::NODE_NAME), name, validate_dns1123_subdomain(name), errors);
        }
        None => {}
    }

    if selector.is_object() {
        set_fields.push("`nodeSelector`");
        let path = path.child(Device::NODE_SELECTOR);
        if features.has(Change::SLICE_LIST_RATCHET) {
            super::slice::validate_single_term_selector(selector, &path, errors);
        } else {
            crate::pod_template::validate::validate_node_selector(selector, &path, errors);
        }
    }

    match all {
        Some(true) => set_fields.push("`allNodes`"),
        Some(false) => {
            let detail = "must be either unset or set to true";
            errors.push(FieldError::invalid(path.child(Device::ALL_NODES), &false.into(), detail));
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

/// Upstream: `validateCounterSet`.
pub fn validate_shared_counters(sets: Items<&CounterSet>, features: Features, path: &Path, errors: &mut Errors) {
    validate_set(sets, COUNTER_SETS_MAX, by_name, path, errors, |set, path, errors| {
        validate_counter_set_name(set.name(), path.child(CounterSet::NAME), errors);
        validate_counters(set.counters(), features, path, errors);
    });
}

fn validate_counter_set_name(name: &str, path: Path, errors: &mut Errors) {
    if name.is_empty() {
        errors.push(FieldError::required(path, ""));
    } else {
        invalid_each(path, name, validate_dns1123_label(name), errors);
    }
}

fn validate_counters<'a>(
    counters: Entries<'a, impl FromValue<'a>>,
    features: Features,
    path: &Path,
    errors: &mut Errors,
) {
    let field_path = path.child("counters");
    match counters.len() {
        0 => errors.push(FieldError::required(field_path, "")),
        count if count > COUNTERS_MAX => errors.push(FieldError::too_many(field_path, count, COUNTERS_MAX)),
        _ => {
            for name in counters.keys() {
                let entry = field_path.key(name);
                let key_path = if features.has(Change::DEVICE_MAP_VALIDATION) {
                    field_path
                } else {
                    entry
                };
                invalid_each(key_path, name, validate_dns1123_label(name), errors);
            }
        }
    }
}
