//! Validation of a ResourceClaim's status: allocation, consumers and device status.

use std::collections::HashSet;

use kuorum_schema::Value;
use kuorum_schema::api::Items;
use kuorum_schema::api::resource_v1::{
    AllocatedDeviceStatus, AllocationResult, Device, DeviceAllocationConfiguration, DeviceAllocationResult,
    DeviceRequestAllocationResult, NetworkDeviceData, ResourceClaim, ResourceClaimConsumerReference as Consumer,
    ResourceClaimStatus,
};
use kuorum_schema::changes::Change;
use kuorum_schema::features::Features;
use kuorum_schema::names;

use super::claim::admin_access_error;
use super::names::{validate_driver_name, validate_pool_name, validate_uid};
use super::node_operations;
use super::validate::{
    has_request, validate_configuration, validate_list, validate_raw_extension, validate_request_ref,
    validate_request_refs, validate_set, validate_tolerations,
};
use crate::equality::equal;
use crate::field::{Errors, FieldError};
use crate::hooks::Context;
use crate::metadata::validate_label_name;
use crate::path::Path;
use crate::validators::{invalid_each, required, required_one_of};

const CONSUMERS_MAX: usize = 256;
const RESULTS_MAX: usize = 32;
/// Limit on the claim's and the classes' configurations combined.
const CONFIGURATIONS_MAX: usize = 64;
const BINDING_CONDITIONS_MAX: usize = 4;
const CONDITIONS_MAX: usize = 8;
const INTERFACE_NAME_BYTES_MAX: usize = 256;
const HARDWARE_ADDRESS_BYTES_MAX: usize = 128;
const ADDRESSES_MAX: usize = 16;

/// Upstream: `validateResourceClaimStatusUpdate`.
pub fn validate(new: &ResourceClaim, old: &ResourceClaim, context: &Context) -> Errors {
    let mut errors = Errors::new();
    let status = new.status();
    let path = Path::STATUS;
    let reserved = status.reserved_for();
    let field_path = path.child(ResourceClaimStatus::RESERVED_FOR);
    let by_uid: fn(&Value) -> Option<&str> = |consumer| consumer[Consumer::UID].as_str();
    validate_set(reserved, CONSUMERS_MAX, by_uid, &field_path, &mut errors, |consumer, path, errors| {
        for key in [Consumer::RESOURCE, Consumer::NAME, Consumer::UID] {
            required(consumer, key, path, errors);
        }
    });

    let allocation = status.allocation();
    validate_device_statuses(
        status.devices(),
        allocation,
        context,
        &path.child(ResourceClaimStatus::DEVICES),
        &mut errors,
    );

    if !reserved.is_empty() && !allocation.is_object() {
        errors.push(FieldError::forbidden(field_path, "may not be specified when `allocated` is not set"));
    } else if new.metadata().deletion_timestamp().is_some()
        && reserved
            .iter()
            .any(|consumer| !old.status().reserved_for().as_slice().contains(consumer))
    {
        let detail = "new entries may not be added while `deallocationRequested` or `deletionTimestamp` are set";
        errors.push(FieldError::forbidden(field_path, detail));
    }

    let before = old.status().allocation();
    let field_path = path.child(ResourceClaimStatus::ALLOCATION);
    if before.is_object() && allocation.is_object() {
        if !equal(allocation, before) {
            let rendered = crate::internal::render_in(context.features.release(), "AllocationResult", allocation);
            errors.push(FieldError::invalid_rendered(field_path, &rendered, "field is immutable"));
        }
    } else if allocation.is_object() {
        let requests = new.spec().devices().requests();
        self::validate_allocation(
            allocation,
            &|name: &str| has_request(requests, name),
            context.features,
            &field_path,
            &mut errors,
        );
    }
    errors
}

/// Checks the namespace when an allocation first grants admin access. Existing grants are not rechecked.
pub fn validate_admin_access(new: &ResourceClaim, old: &ResourceClaim, context: &Context) -> Errors {
    if context.subresource != "status" || first_admin_result(old).is_some() {
        return Errors::new();
    }
    let Some(first) = first_admin_result(new) else {
        return Errors::new();
    };

    let list = Path::new("status.allocation.devices.results");
    admin_access_error(&list.index(first), context).into_iter().collect()
}

/// Returns the index of the first allocation result that grants admin access.
fn first_admin_result(claim: &ResourceClaim) -> Option<usize> {
    let results = claim.status().allocation().devices().results();
    results.iter().position(|result| result.admin_access().unwrap_or(false))
}

/// Returns the fields that identify a device. Allocation results have the same ones.
fn device_id(device: &AllocatedDeviceStatus) -> [&str; 4] {
    [device.driver(), device.pool(), device.device(), device.share_id().unwrap_or_default()]
}

/// Drops the status entries of devices that are no longer allocated. Upstream: `dropDeallocatedStatusDevices`.
pub fn drop_deallocated_devices(new: &mut ResourceClaim, old: &ResourceClaim) {
    let allocated = |claim: &ResourceClaim| -> HashSet<[String; 4]> {
        let results = claim.status().allocation().devices().results().iter();
        results
            .map(|result| device_id(AllocatedDeviceStatus::of(result)).map(str::to_owned))
            .collect()
    };
    let before = allocated(old);
    let now = allocated(new);
    let Some(status) = new.status_mut().existing() else { return };

    status.devices_mut().retain(|device| {
        let id = device_id(device).map(str::to_owned);
        !before.contains(&id) || now.contains(&id)
    });
    if status.devices().is_empty() {
        status.devices_mut().remove();
    }
}

/// Upstream: `validateAllocationResult`.
fn validate_allocation(
    allocation: &AllocationResult,
    request_exists: &dyn Fn(&str) -> bool,
    features: Features,
    path: &Path,
    errors: &mut Errors,
) {
    let devices = allocation.devices();
    let field_path = path.child(AllocationResult::DEVICES);
    let results = devices.results();
    let list = field_path.child(DeviceAllocationResult::RESULTS);
    validate_list(results, RESULTS_MAX, &list, errors, |result, path, errors| {
        validate_request_ref(
            result.request(),
            request_exists,
            &path.child(DeviceRequestAllocationResult::REQUEST),
            errors,
        );

        let device = AllocatedDeviceStatus::of(result);
        validate_device_name(device, path, errors);
        validate_binding_conditions(Device::of(result), path, errors);
        if features.has(Change::ALLOCATED_TOLERATIONS_VALIDATION) {
            validate_tolerations(result.tolerations(), features, path, errors);
        }

        validate_share_id(device, path, errors);
        node_operations::validate_skipped(result.skip_node_operations(), path, errors);
        let consumed = path.child(DeviceRequestAllocationResult::CONSUMED_CAPACITY);
        super::names::validate_capacity_names(result.consumed_capacity(), features, &consumed, errors);
    });

    let configurations = devices.config();
    let list = field_path.child(DeviceAllocationResult::CONFIG);
    validate_list(configurations, CONFIGURATIONS_MAX, &list, errors, |config, path, errors| {
        required_one_of(config, DeviceAllocationConfiguration::SOURCE, &["FromClaim", "FromClass"], path, errors);
        validate_request_refs(config.requests(), request_exists, path, errors);
        validate_configuration(config.opaque(), path, errors);
    });

    let selector = allocation.node_selector();
    if selector.is_object() {
        crate::pod_template::validate::validate_node_selector(
            selector,
            &path.child(AllocationResult::NODE_SELECTOR),
            errors,
        );
    }
}

/// Validates the driver, pool and device names.
fn validate_device_name(device: &AllocatedDeviceStatus, path: &Path, errors: &mut Errors) {
    validate_driver_name(device.driver(), &path.child(AllocatedDeviceStatus::DRIVER), errors);
    validate_pool_name(device.pool(), &path.child(AllocatedDeviceStatus::POOL), errors);
    let name = device.device();
    invalid_each(path.child(AllocatedDeviceStatus::DEVICE), name, names::validate_dns1123_label(name), errors);
}

/// Validates the `shareID` of a device with multiple allocations.
fn validate_share_id(device: &AllocatedDeviceStatus, path: &Path, errors: &mut Errors) {
    if let Some(id) = device.share_id() {
        validate_uid(id, path.child(AllocatedDeviceStatus::SHARE_ID), errors);
    }
}

/// Validates the driver-reported device status. Upstream: `validateDeviceStatus`.
fn validate_device_statuses(
    devices: Items<&AllocatedDeviceStatus>,
    allocation: &AllocationResult,
    context: &Context,
    path: &Path,
    errors: &mut Errors,
) {
    let results = allocation.devices().results().iter();
    let allocated: HashSet<[&str; 4]> = results.map(|result| device_id(AllocatedDeviceStatus::of(result))).collect();
    let render = |device: &AllocatedDeviceStatus| crate::internal::render("SharedDeviceID", device);

    for (i, device) in devices.iter().enumerate() {
        let path = path.index(i);
        validate_device_name(device, &path, errors);
        validate_share_id(device, &path, errors);
        if !allocated.contains(&device_id(device)) {
            errors.push(FieldError::invalid_rendered(
                path,
                &render(device),
                "must be an allocated device in the claim",
            ));
        }

        let conditions = device.conditions();
        let field_path = path.child(AllocatedDeviceStatus::CONDITIONS);
        if conditions.len() > CONDITIONS_MAX {
            errors.push(FieldError::too_many(field_path, conditions.len(), CONDITIONS_MAX));
        }

        crate::conditions::validate(conditions, &field_path, context.features, errors);
        if !device.data().is_null() {
            validate_raw_extension(device.data(), &path.child(AllocatedDeviceStatus::DATA), errors);
        }
        validate_network_data(device.network_data(), &path.child(AllocatedDeviceStatus::NETWORK_DATA), errors);
    }

    let mut seen: HashSet<[&str; 4]> = HashSet::new();
    for (i, device) in devices.iter().enumerate() {
        if !seen.insert(device_id(device)) {
            errors.push(FieldError::duplicate_rendered(path.index(i), &render(device)));
        }
    }
}

/// Upstream: `validateNetworkDeviceData`.
fn validate_network_data(data: &NetworkDeviceData, path: &Path, errors: &mut Errors) {
    for (key, value, max) in [
        ("interfaceName", data.interface_name(), INTERFACE_NAME_BYTES_MAX),
        ("hardwareAddress", data.hardware_address(), HARDWARE_ADDRESS_BYTES_MAX),
    ] {
        if value.len() > max {
            errors.push(FieldError::too_long(path.child(key), max));
        }
    }

    validate_set(
        data.ips(),
        ADDRESSES_MAX,
        Value::as_str,
        &path.child(NetworkDeviceData::IPS),
        errors,
        |address, path, errors| {
            invalid_each(*path, address, names::validate_interface_address(address), errors);
        },
    );
}

/// Validates `bindingConditions` and `bindingFailureConditions`. Upstream: `validateDeviceBindingParameters`.
pub fn validate_binding_conditions(device: &Device, path: &Path, errors: &mut Errors) {
    const LISTS: [&str; 2] = ["bindingConditions", "bindingFailureConditions"];
    let [binding, failures] = [device.binding_conditions(), device.binding_failure_conditions()];
    for (key, list) in LISTS.into_iter().zip([binding, failures]) {
        validate_list(list, BINDING_CONDITIONS_MAX, &path.child(key), errors, validate_label_name);
    }

    let conditions: HashSet<&str> = binding.iter().collect();
    for (key, list) in LISTS.into_iter().zip([binding, failures]) {
        let field_path = path.child(key);
        let mut seen = HashSet::new();
        for (i, name) in list.iter().enumerate() {
            if !seen.insert(name) {
                errors.push(FieldError::duplicate(field_path.index(i), &name.into()));
            }
            if key == LISTS[1] && conditions.contains(name) {
                let detail = "bindingFailureConditions must not overlap with bindingConditions";
                errors.push(FieldError::invalid(field_path.index(i), &name.into(), detail));
            }
        }
    }

    for (missing, other) in [(0, 1), (1, 0)] {
        let lists = [binding, failures];
        if lists[missing].is_empty() && !lists[other].is_empty() {
            let detail = format!("{} are required to use {}", LISTS[missing], LISTS[other]);
            errors.push(FieldError::invalid(path.child(LISTS[missing]), device.as_sent(LISTS[missing]), &detail));
        }
    }
}
