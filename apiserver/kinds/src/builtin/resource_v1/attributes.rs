//! Validation of the attribute values of a ResourceSlice's devices.

use kuorum_schema::api::resource_v1::{Device, DeviceAttribute, ResourceSliceSpec};
use kuorum_schema::changes::Change;
use kuorum_schema::features::{Features, Gate};
use kuorum_schema::value::Name;
use kuorum_schema::{Value, json};

use super::names::validate_fully_qualified_name;
use crate::field::{Errors, FieldError, Origin};
use crate::internal;
use crate::path::Path;

const VALUE_BYTES_MAX: usize = 64;
const SCALARS: [Name; 4] =
    [DeviceAttribute::BOOL, DeviceAttribute::INT, DeviceAttribute::STRING, DeviceAttribute::VERSION];
const LISTS: [Name; 4] =
    [DeviceAttribute::BOOLS, DeviceAttribute::INTS, DeviceAttribute::STRINGS, DeviceAttribute::VERSIONS];

/// Returns a field. A list that was sent empty counts as set, unless its gate is off and so drops it.
fn sent(attribute: &Value, field: Name, features: Features) -> &Value {
    if features.enabled(Gate::DRAListTypeAttributes) {
        attribute.as_sent(field)
    } else {
        &attribute[field]
    }
}

pub fn has_list(device: &Device) -> bool {
    device
        .attributes()
        .iter()
        .any(|(_, attribute)| LISTS.iter().any(|list| !attribute[list].is_null()))
}

/// Counts each scalar, and each item of a list.
pub fn count_values(device: &Device) -> usize {
    let items = |attribute: &Value| LISTS.iter().filter_map(|list| attribute[list].as_array()).map(Vec::len).sum();
    device
        .attributes()
        .iter()
        .map(|(_, attribute)| usize::max(items(attribute), 1))
        .sum()
}

/// Upstream: `validateDeviceAttribute`.
pub fn validate(attribute: &DeviceAttribute, features: Features, path: &Path, errors: &mut Errors) {
    for field in SCALARS {
        validate_value(field, &attribute[field], features, path.child(field), errors);
    }

    for (list, field) in LISTS.into_iter().zip(SCALARS) {
        let Some(items) = sent(attribute, list, features).as_array() else {
            continue;
        };

        let path = path.child(list);
        if items.is_empty() {
            errors.push(FieldError::invalid(path, &json!([]), "must not be empty if specified"));
        }
        for (i, item) in items.iter().enumerate() {
            validate_value(field, item, features, path.index(i), errors);
        }
    }

    let detail = "exactly one value must be specified";
    match SCALARS
        .iter()
        .chain(&LISTS)
        .filter(|field| !sent(attribute, **field, features).is_null())
        .count()
    {
        0 => errors.push(FieldError::invalid(path, &"".into(), detail)),
        1 => {}
        _ => {
            let rendered = internal::render_in(features.release(), "DeviceAttribute", attribute);
            errors.push(FieldError::invalid_rendered(path, &rendered, detail));
        }
    }
}

/// Validates a value of the type that the scalar `field` has.
fn validate_value(field: Name, value: &Value, features: Features, path: Path, errors: &mut Errors) {
    let Some(text) = value.as_str() else { return };
    let digits_max = if features.has(Change::SHORT_VERSION_NUMBERS) {
        18
    } else {
        usize::MAX
    };
    if field == DeviceAttribute::VERSION && !is_semantic_version(text, digits_max) {
        let detail = "must be a string compatible with semver.org spec 2.0.0, with at most 18 digits in numbers";
        errors.push(FieldError::invalid(path, value, detail));
    }
    if text.len() > VALUE_BYTES_MAX {
        errors.push(FieldError::too_long(path, VALUE_BYTES_MAX));
    }
}

/// Returns whether `text` is a semantic version such as `1.2.3-rc.1+build.5`.
fn is_semantic_version(text: &str, digits_max: usize) -> bool {
    let number = |part: &str| {
        (1..=digits_max).contains(&part.len())
            && part.bytes().all(|b| b.is_ascii_digit())
            && (part == "0" || !part.starts_with('0'))
    };

    let word = |part: &str| !part.is_empty() && part.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-');
    let (text, build) = text.split_once('+').map_or((text, None), |(text, build)| (text, Some(build)));
    let (text, release) = text
        .split_once('-')
        .map_or((text, None), |(text, release)| (text, Some(release)));
    text.split('.').count() == 3
        && text.split('.').all(number)
        && release.is_none_or(|release| {
            release
                .split('.')
                .all(|part| word(part) && (number(part) || !part.bytes().all(|b| b.is_ascii_digit())))
        })
        && build.is_none_or(|build| build.split('.').all(word))
}

/// Every device that consumes counters must name its type of partition. Upstream: `validatePartitionTypeAttribute`.
pub fn validate_partition_type(spec: &ResourceSliceSpec, features: Features, path: &Path, errors: &mut Errors) {
    let Some(name) = spec.partition_type_attribute() else { return };
    let partitions = || {
        spec.devices()
            .iter()
            .enumerate()
            .filter(|(_, device)| !device.consumes_counters().is_empty())
    };

    if partitions().next().is_none() {
        let detail = "may only be set on a slice which declares devices that consume counters";
        return errors.push(FieldError::invalid(
            path.child(ResourceSliceSpec::PARTITION_TYPE_ATTRIBUTE),
            &name.into(),
            detail,
        ));
    }

    // The field's tag reports a malformed name, once.
    let mut malformed = Errors::new();
    validate_fully_qualified_name(name, features, path, &mut malformed);
    if !malformed.is_empty() {
        return;
    }

    let in_own_domain = name.strip_prefix(spec.driver()).and_then(|rest| rest.strip_prefix('/'));
    for (i, device) in partitions() {
        let field = || {
            String::from(
                path.child(ResourceSliceSpec::DEVICES)
                    .index(i)
                    .child(Device::ATTRIBUTES)
                    .key(name),
            )
        };

        match device
            .attributes()
            .get(name)
            .or_else(|| device.attributes().get(in_own_domain?))
        {
            None => {
                let detail =
                    "device consumes counters and `partitionTypeAttribute` names this attribute, so it must be set";
                errors.push(FieldError::required(field(), detail));
            }
            Some(attribute) if attribute.string().is_none() => {
                let detail = "must be a string value because `partitionTypeAttribute` names this attribute";
                let rendered = internal::render("DeviceAttribute", attribute);
                errors.push(FieldError::invalid_rendered(field(), &rendered, detail).with_origin(Origin::Relation));
            }
            Some(_) => {}
        }
    }
}
