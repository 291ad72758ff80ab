//! What is wrong with what was given to a claim, and to whom.

use std::collections::HashSet;

use kuorum_schema::names;
use serde_json::Value;

use super::claim::refused_admin_access;
use super::names::{driver, pool};
use super::validate::{configuration, each, is_request, raw_object, reference, references, tolerations};
use crate::field::{Errors, FieldError};
use crate::hooks::Context;
use crate::metadata::validate_label_name;
use crate::path::Path;
use crate::rules::{invalid_each, required, required_one_of};
use crate::value::{equal, existing, flag, get, is_set, items, remove, text};

const CONSUMERS_MAX: usize = 256;
const RESULTS_MAX: usize = 32;
/// Configurations of the claim and of the classes together.
const CONFIGURATIONS_MAX: usize = 64;
const BINDING_CONDITIONS_MAX: usize = 4;
const CONDITIONS_MAX: usize = 8;
const INTERFACE_NAME_BYTES_MAX: usize = 256;
const HARDWARE_ADDRESS_BYTES_MAX: usize = 128;
const ADDRESSES_MAX: usize = 16;

/// Complaints about an update of the status of a claim.
pub fn validate(new: &Value, old: &Value) -> Errors {
    let mut errors = Errors::new();
    let (status, path) = (get(new, "status"), Path::new("status"));
    let (reserved, at) = (items(status, "reservedFor"), path.child("reservedFor"));
    let by_uid: fn(&Value) -> Option<&str> = |consumer| consumer.get("uid").and_then(Value::as_str);
    each(reserved, CONSUMERS_MAX, by_uid, &at, &mut errors, |consumer, path, errors| {
        for key in ["resource", "name", "uid"] {
            required(consumer, key, path, errors);
        }
    });
    let allocation = get(status, "allocation");
    devices(items(status, "devices"), allocation, &path.child("devices"), &mut errors);
    if !reserved.is_empty() && !allocation.is_object() {
        errors.push(FieldError::forbidden(at, "may not be specified when `allocated` is not set"));
    } else if is_set(new, "metadata.deletionTimestamp")
        && reserved.iter().any(|consumer| !items(old, "status.reservedFor").contains(consumer))
    {
        let detail = "new entries may not be added while `deallocationRequested` or `deletionTimestamp` are set";
        errors.push(FieldError::forbidden(at, detail));
    }
    let (before, at) = (get(old, "status.allocation"), path.child("allocation"));
    if before.is_object() && allocation.is_object() {
        if !equal(allocation, before) {
            let shown = crate::internal::show("AllocationResult", allocation);
            errors.push(FieldError::invalid_shown(at, &shown, "field is immutable"));
        }
    } else if allocation.is_object() {
        let requests = items(new, "spec.devices.requests");
        self::allocation(allocation, &|name: &str| is_request(requests, name), &at, &mut errors);
    }
    errors
}

/// Devices for an administrator are given where they may be asked for. Once given, they are not looked at again.
pub fn admin_access(new: &Value, old: &Value, context: &Context) -> Errors {
    let given = |claim: &Value| {
        items(claim, "status.allocation.devices.results").iter().position(|result| flag(result, "adminAccess"))
    };
    let first = given(new).filter(|_| context.subresource == "status" && given(old).is_none());
    let list = Path::new("status.allocation.devices.results");
    first.and_then(|i| refused_admin_access(&list.index(i), context)).into_iter().collect()
}

/// Which device it is.
fn device_id(device: &Value) -> [&str; 4] {
    ["driver", "pool", "device", "shareID"].map(|key| text(device, key))
}

/// Forgets what drivers told of devices that are no longer the claim's.
pub fn forget_returned(new: &mut Value, old: &Value) {
    let given = |claim: &Value| -> HashSet<[String; 4]> {
        let results = items(claim, "status.allocation.devices.results").iter();
        results.map(|device| device_id(device).map(str::to_owned)).collect()
    };
    let (before, now) = (given(old), given(new));
    let Some(status) = existing(new, "status") else { return };
    let Some(devices) = status.get_mut("devices").and_then(Value::as_array_mut) else { return };
    devices.retain(|device| {
        let id = device_id(device).map(str::to_owned);
        !before.contains(&id) || now.contains(&id)
    });
    if devices.is_empty() {
        remove(status, "devices");
    }
}

fn allocation(allocation: &Value, refers: &dyn Fn(&str) -> bool, path: &Path, errors: &mut Errors) {
    let (devices, at) = (get(allocation, "devices"), path.child("devices"));
    let (results, list) = (items(devices, "results"), at.child("results"));
    each(
        results,
        RESULTS_MAX,
        |_| None,
        &list,
        errors,
        |result, path, errors| {
            reference(text(result, "request"), refers, &path.child("request"), errors);
            device_name(result, path, errors);
            binding_conditions(result, path, errors);
            tolerations(result, path, errors);
            share(result, path, errors);
        },
    );
    let (configurations, list) = (items(devices, "config"), at.child("config"));
    each(
        configurations,
        CONFIGURATIONS_MAX,
        |_| None,
        &list,
        errors,
        |config, path, errors| {
            required_one_of(config, "source", &["FromClaim", "FromClass"], path, errors);
            references(config, refers, path, errors);
            configuration(config, path, errors);
        },
    );
    let selector = get(allocation, "nodeSelector");
    if selector.is_object() {
        crate::pod_template::validate::node_selector(selector, &path.child("nodeSelector"), errors);
    }
}

/// The three names that say which device it is.
fn device_name(device: &Value, path: &Path, errors: &mut Errors) {
    driver(text(device, "driver"), &path.child("driver"), errors);
    pool(text(device, "pool"), &path.child("pool"), errors);
    let name = text(device, "device");
    invalid_each(path.child("device"), name, names::dns1123_label(name), errors);
}

/// The share of a device that several claims use.
fn share(device: &Value, path: &Path, errors: &mut Errors) {
    let Some(id) = get(device, "shareID").as_str() else { return };
    let dashes = [8, 13, 18, 23];
    let normal = id.len() == 36
        && id.bytes().enumerate().all(|(i, b)| match b {
            b'-' => dashes.contains(&i),
            _ => !dashes.contains(&i) && (b.is_ascii_digit() || (b'a'..=b'f').contains(&b)),
        });
    if !normal {
        let detail = "uid must be in RFC 4122 normalized form, `xxxxxxxx-xxxx-xxxx-xxxx-xxxxxxxxxxxx` with lowercase hexadecimal characters";
        errors.push(FieldError::invalid(path.child("shareID"), &id.into(), detail));
    }
}

/// What drivers tell of the devices that the claim has.
fn devices(devices: &[Value], allocation: &Value, path: &Path, errors: &mut Errors) {
    let given: HashSet<[&str; 4]> = items(allocation, "devices.results").iter().map(device_id).collect();
    // kube-apiserver's type for these names prints nothing.
    let shown = r#"{"Driver":{},"Pool":{},"Device":{},"ShareID":{}}"#;
    for (i, device) in devices.iter().enumerate() {
        let path = path.index(i);
        device_name(device, &path, errors);
        share(device, &path, errors);
        if !given.contains(&device_id(device)) {
            errors.push(FieldError::invalid_shown(path, shown, "must be an allocated device in the claim"));
        }
        let (conditions, at) = (items(device, "conditions"), path.child("conditions"));
        if conditions.len() > CONDITIONS_MAX {
            errors.push(FieldError::too_many(at, conditions.len(), CONDITIONS_MAX));
        }
        crate::conditions::validate(conditions, &at, errors);
        if !get(device, "data").is_null() {
            raw_object(get(device, "data"), &path.child("data"), errors);
        }
        network(get(device, "networkData"), &path.child("networkData"), errors);
    }
    let mut seen: HashSet<[&str; 4]> = HashSet::new();
    for (i, device) in devices.iter().enumerate() {
        if !seen.insert(device_id(device)) {
            errors.push(FieldError::duplicate_shown(path.index(i), shown));
        }
    }
}

fn network(data: &Value, path: &Path, errors: &mut Errors) {
    for (key, most) in [("interfaceName", INTERFACE_NAME_BYTES_MAX), ("hardwareAddress", HARDWARE_ADDRESS_BYTES_MAX)] {
        if text(data, key).len() > most {
            errors.push(FieldError::too_long(path.child(key), most));
        }
    }
    each(items(data, "ips"), ADDRESSES_MAX, Value::as_str, &path.child("ips"), errors, |address, path, errors| {
        let text = address.as_str().unwrap_or("");
        invalid_each(*path, text, names::interface_address(text), errors);
    });
}

/// Conditions that a device has to meet before its pod is bound, and those that say that it never will.
pub fn binding_conditions(device: &Value, path: &Path, errors: &mut Errors) {
    const LISTS: [&str; 2] = ["bindingConditions", "bindingFailureConditions"];
    let [wanted, failures] = LISTS.map(|key| items(device, key));
    for (key, list) in LISTS.into_iter().zip([wanted, failures]) {
        each(
            list,
            BINDING_CONDITIONS_MAX,
            |_| None,
            &path.child(key),
            errors,
            |name, path, errors| {
                validate_label_name(name.as_str().unwrap_or(""), path, errors);
            },
        );
    }
    let conditions: HashSet<&Value> = wanted.iter().collect();
    for (key, list) in LISTS.into_iter().zip([wanted, failures]) {
        let (at, mut seen) = (path.child(key), HashSet::new());
        for (i, name) in list.iter().enumerate() {
            if !seen.insert(name) {
                errors.push(FieldError::duplicate(at.index(i), name));
            }
            if key == LISTS[1] && conditions.contains(name) {
                let detail = "bindingFailureConditions must not overlap with bindingConditions";
                errors.push(FieldError::invalid(at.index(i), name, detail));
            }
        }
    }
    for (missing, other) in [(0, 1), (1, 0)] {
        let lists = [wanted, failures];
        if lists[missing].is_empty() && !lists[other].is_empty() {
            let detail = format!("{} are required to use {}", LISTS[missing], LISTS[other]);
            errors.push(FieldError::invalid(path.child(LISTS[missing]), &Value::Null, &detail));
        }
    }
}
