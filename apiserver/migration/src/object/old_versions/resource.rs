//! The kinds of dynamic resource allocation in v1beta1.

use crate::untyped::{existing, get_mut, items_mut};
use kuorum_schema::{Map, Value};

use super::flatten;

/// v1 moved the fields of a request for one class of devices into `exactly`.
pub fn claim(claim: &mut Value) {
    let Some(devices) = get_mut(claim, "spec.devices") else { return };
    for request in items_mut(devices, "requests").iter_mut().filter_map(Value::as_object_mut) {
        let stays = |(name, _): &(kuorum_schema::value::Key, Value)| matches!(name.as_str(), "name" | "firstAvailable");
        let (kept, exactly): (Map, Map) = std::mem::take(request).into_iter().partition(stays);
        *request = kept;
        if !exactly.is_empty() {
            request.insert("exactly".to_owned(), exactly.into());
        }
    }
}

pub fn claim_template(template: &mut Value) {
    existing(template, "spec").into_iter().for_each(claim);
}

pub fn slice(slice: &mut Value) {
    let Some(spec) = existing(slice, "spec") else { return };
    items_mut(spec, "devices").iter_mut().for_each(|device| flatten(device, "basic"));
}
