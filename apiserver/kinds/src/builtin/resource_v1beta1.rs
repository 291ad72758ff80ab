//! Resource descriptors for resource.k8s.io/v1beta1, and its conversion to and from v1.
//!
//! A device has all fields but its name in `basic`, and a request has the fields of v1's `exactly` directly. The rules
//! are those of v1 and run on the converted object, so errors name v1's fields, as upstream's do.

use kuorum_schema::value::Name;
use kuorum_schema::value::name::{
    ALLOCATION_MODE, BASIC, COUNT, DEVICE_CLASS_NAME, DEVICES, EXACTLY, FIRST_AVAILABLE, NAME, REQUESTS, SPEC,
};
use kuorum_schema::{Map, Value};

use super::resource_v1::{CLAIM, CLASS, SLICE, TEMPLATE, unknown_slice_field};
use crate::descriptor::{ResourceDescriptor, deprecated_version};
use crate::field::Errors;
use crate::hooks::Hooks;
use crate::stash;

const VERSION: &str = "v1beta1";

/// Returns a descriptor of v1 with hooks that convert the object for v1's hooks. It is a macro because a hook cannot
/// capture the hook that it wraps.
macro_rules! converting {
    ($v1:ident) => {{
        const V1: Hooks = $v1.hooks;
        let hooks = Hooks {
            from_storage: Some(from_v1),
            to_storage: Some(to_v1),
            default: Some(|object| default(object, V1.default)),
            prepare_create: Some(|new, context| {
                edit_as_v1(new, |new| V1.prepare_create.map(|hook| hook(new, context)))
            }),
            prepare_update: Some(|new, old, context| {
                edit_as_v1(new, |new| V1.prepare_update.map(|hook| hook(new, &as_v1(old), context)))
            }),
            validate_first: Some(|new, old, context| {
                V1.validate_first
                    .map_or_else(Errors::new, |hook| hook(&as_v1(new), old.map(as_v1).as_ref(), context))
            }),
            validate_create: Some(|new, context| {
                V1.validate_create.map_or_else(Errors::new, |hook| hook(&as_v1(new), context))
            }),
            validate_update: Some(|new, old, context| {
                V1.validate_update
                    .map_or_else(Errors::new, |hook| hook(&as_v1(new), &as_v1(old), context))
            }),
            ..V1
        };
        ResourceDescriptor { hooks, ..$v1 }
    }};
}

const CONVERTING_SLICE: ResourceDescriptor = ResourceDescriptor {
    unknown_field_error: |field| unknown_slice_field(VERSION, field),
    ..converting!(SLICE)
};

pub const KINDS: &[ResourceDescriptor] = &[
    deprecated_version!(CLASS.in_version(VERSION), "resource.k8s.io/v1beta1 DeviceClass", 35, 38),
    deprecated_version!(converting!(CLAIM).in_version(VERSION), "resource.k8s.io/v1beta1 ResourceClaim", 35, 38),
    deprecated_version!(
        converting!(TEMPLATE).in_version(VERSION),
        "resource.k8s.io/v1beta1 ResourceClaimTemplate",
        35,
        38
    ),
    deprecated_version!(CONVERTING_SLICE.in_version(VERSION), "resource.k8s.io/v1beta1 ResourceSlice", 35, 38),
];

/// Converts the fields of a ResourceSlice, ResourceClaim or ResourceClaimTemplate to those of v1.
pub fn to_v1(object: &mut Value) {
    devices(object).for_each(|device| flatten(device, BASIC));
    for request in requests(object) {
        let mut exactly = split_off(request, &[NAME, FIRST_AVAILABLE]);
        // Go serializes an empty `deviceClassName` also for a request that has only `firstAvailable`.
        exactly.retain(|_, value| value.is_set() || value.is_object());
        if !exactly.is_empty() {
            request.insert(EXACTLY, exactly.into());
        }
    }
}

fn from_v1(object: &mut Value) {
    requests(object).for_each(|request| flatten(request, EXACTLY));
    for device in devices(object) {
        let basic = split_off(device, &[NAME]);
        device.insert(BASIC, basic.into());
    }
}

/// Applies v1's defaults, except that a request without a class gets no allocation mode or count.
fn default(object: &mut Value, of_v1: Option<fn(&mut Value)>) {
    let lacks_class = |request: &Map| request.get(DEVICE_CLASS_NAME).is_none_or(|name| !name.is_set());
    let unset =
        |request: &mut Map| [ALLOCATION_MODE, COUNT].map(|name| lacks_class(request) && request.get(name).is_none());
    let were_unset: Vec<_> = requests(object).map(unset).collect();
    edit_as_v1(object, |object| of_v1.map(|hook| hook(object)));

    for (request, were_unset) in requests(object).zip(were_unset) {
        for (name, _) in [ALLOCATION_MODE, COUNT]
            .into_iter()
            .zip(were_unset)
            .filter(|(_, was_unset)| *was_unset)
        {
            request.remove(name);
        }
    }
}

fn as_v1(object: &Value) -> Value {
    let mut converted = object.clone();
    to_v1(&mut converted);
    converted
}

fn edit_as_v1(object: &mut Value, edit: impl FnOnce(&mut Value) -> Option<()>) {
    to_v1(object);
    edit(object);
    from_v1(object);
}

/// Returns the devices of a slice. In a claim, `spec.devices` is not a list.
fn devices(object: &mut Value) -> impl Iterator<Item = &mut Map> {
    items(object, &[SPEC, DEVICES])
}

/// Returns the requests of a claim or of a template.
fn requests(object: &mut Value) -> impl Iterator<Item = &mut Map> {
    let is_template = object[SPEC][SPEC].is_object();
    items(
        object,
        if is_template {
            &[SPEC, SPEC, DEVICES, REQUESTS]
        } else {
            &[SPEC, DEVICES, REQUESTS]
        },
    )
}

fn items<'a>(object: &'a mut Value, path: &'static [Name]) -> impl Iterator<Item = &'a mut Map> {
    stash::items(object, path).filter_map(Value::as_object_mut)
}

/// Moves the fields of the struct in field `name` up into `outer`.
fn flatten(outer: &mut Map, name: Name) {
    if let Some(Value::Object(inner)) = outer.remove(name) {
        outer.extend(inner);
    }
}

/// Removes and returns all fields but those that are `kept`.
fn split_off(object: &mut Map, kept: &[Name]) -> Map {
    let moved;
    (*object, moved) = std::mem::take(object)
        .into_iter()
        .partition(|(key, _)| kept.iter().any(|name| key == name));
    moved
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;

    #[test]
    fn conversion_round_trips() {
        let alternatives = json!({"name": "b", "firstAvailable": [{"name": "x", "deviceClassName": "c"}]});
        let claim = |request: Value| json!({"spec": {"devices": {"requests": [request, alternatives]}}});
        let flat = claim(json!({"name": "a", "deviceClassName": "c", "adminAccess": false}));
        let nested = claim(json!({"name": "a", "exactly": {"deviceClassName": "c", "adminAccess": false}}));

        for (beta, mut v1) in [
            (json!({"spec": flat}), json!({"spec": nested})),
            (flat, nested),
            (
                json!({"spec": {"devices": [{"name": "a", "basic": {"allNodes": true}}, {"name": "b", "basic": {}}]}}),
                json!({"spec": {"devices": [{"name": "a", "allNodes": true}, {"name": "b"}]}}),
            ),
            (json!({}), json!({})),
        ] {
            assert_eq!(as_v1(&beta), v1);
            from_v1(&mut v1);
            assert_eq!(v1, beta);
        }
    }

    #[test]
    fn an_empty_class_name_is_no_exact_request() {
        let claim = |request: Value| json!({"spec": {"devices": {"requests": [request]}}});
        assert_eq!(as_v1(&claim(json!({"name": "a", "deviceClassName": ""}))), claim(json!({"name": "a"})));
    }
}
