//! The rules for counters in 1.34, where a device consumes only those of its own ResourceSlice.

use kuorum_schema::api::resource_v1::{Device, DeviceCounterConsumption as Consumption, ResourceSliceSpec};

use crate::field::{Errors, FieldError};
use crate::path::Path;

const OF_DEVICE_MAX: usize = 32;
const OF_DEVICES_MAX: usize = 1024;
const SHARED_MAX: usize = 32;

pub fn validate_device(device: &Device, spec: &ResourceSliceSpec, path: &Path, errors: &mut Errors) {
    limit(consumed_count(device), OF_DEVICE_MAX, "counters", path, errors);
    let list = path.child(Device::CONSUMES_COUNTERS);
    for (i, consumed) in device.consumes_counters().iter().enumerate() {
        let name = consumed.counter_set();
        let path = list.index(i);
        let Some(set) = spec.shared_counters().iter().rfind(|set| set.name() == name) else {
            let detail = "must reference a counterSet defined in the ResourceSlice sharedCounters";
            errors.push(FieldError::invalid(path.child(Consumption::COUNTER_SET), &name.into(), detail));
            continue;
        };

        for unknown in consumed
            .counters()
            .keys()
            .filter(|counter| set.counters().get(counter).is_none())
        {
            let detail = "must reference a counter defined in the ResourceSlice sharedCounters";
            errors.push(FieldError::invalid(path.child(Consumption::COUNTERS), &unknown.into(), detail));
        }
    }
}

pub fn validate_totals(spec: &ResourceSliceSpec, path: &Path, errors: &mut Errors) {
    let consumed = spec.devices().iter().map(consumed_count).sum();
    limit(consumed, OF_DEVICES_MAX, "counters in devices", &path.child(ResourceSliceSpec::DEVICES), errors);
    let shared = spec.shared_counters().iter().map(|set| set.counters().len()).sum();
    limit(shared, SHARED_MAX, "shared counters", &path.child(ResourceSliceSpec::SHARED_COUNTERS), errors);
}

fn consumed_count(device: &Device) -> usize {
    device
        .consumes_counters()
        .iter()
        .map(|consumed| consumed.counters().len())
        .sum()
}

fn limit(count: usize, max: usize, what: &str, path: &Path, errors: &mut Errors) {
    if count > max {
        let detail = format!("the total number of {what} must not exceed {max}");
        errors.push(FieldError::invalid(path, &count.into(), &detail));
    }
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;

    #[test]
    fn a_device_consumes_only_the_counters_of_its_slice() {
        let spec = json!({"sharedCounters": [{"name": "gpu", "counters": {"memory": {"value": "2"}}}]});
        for (set, counter, expected) in [
            ("gpu", "memory", &[][..]),
            ("gpu", "cores", &["spec.consumesCounters[0].counters"]),
            ("nic", "memory", &["spec.consumesCounters[0].counterSet"]),
        ] {
            let mut device = json!({"consumesCounters": [{"counterSet": set, "counters": {}}]});
            device["consumesCounters"][0]["counters"][counter] = json!({"value": "1"});
            let mut errors = Errors::new();
            validate_device(Device::of(&device), ResourceSliceSpec::of(&spec), &Path::SPEC, &mut errors);
            assert_eq!(errors.iter().map(|error| error.field.as_str()).collect::<Vec<_>>(), expected);
        }
    }
}
