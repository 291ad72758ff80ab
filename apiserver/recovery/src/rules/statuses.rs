//! The status of a custom resource, in which its controller records that the work is done. The object and its status
//! return in one write, so that the controller never sees one without the other.

use kuorum_kinds::metadata::{object_meta, object_meta_mut};
use kuorum_schema::Value;
use kuorum_schema::value::{ToValue, name};

use crate::api::{Api, Location, Response};
use crate::error::Result;
use crate::metadata::{api_version, uid};
use crate::selection::Item;

/// What kube-apiserver responds to the create of an object with a resource version.
const VERSION_REJECTED: &str = "resourceVersion should not be set on objects to be created";

/// Gives an object the last status that its spec had, since the work may have ended after the moment. Says so.
pub(crate) fn advance(object: &mut Value, item: &Item) -> Option<String> {
    let later = item.later.intact.as_ref()?;
    let has_same_spec = uid(later) == uid(object)
        && api_version(later) == api_version(object)
        && object_meta(later).generation() == object_meta(object).generation();
    (has_same_spec && later[name::STATUS] != object[name::STATUS]).then(|| {
        object.set_member(name::STATUS, later[name::STATUS].clone());
        "it has got another status since, and returns with that".to_owned()
    })
}

/// Removes the status of an object, and says so.
pub(crate) fn remove(object: &mut Value) -> Option<String> {
    (!object[name::STATUS].is_null()).then(|| {
        object.set_member(name::STATUS, Value::Null);
        "it returns without its status, so its controller may repeat its work".to_owned()
    })
}

/// Creates `manifest` with its status, and with the generation and the managers that this had in the `stored` object.
pub(crate) fn create(location: &Location, manifest: &Value, stored: &Value, api: &dyn Api) -> Result<Response> {
    let former = object_meta(stored);
    let managers = former.managed_fields().iter().filter(|entry| entry.subresource() == "status");
    let managers = Vec::from_iter(managers.map(ToValue::to_value));

    let mut object = manifest.clone();
    let meta = object_meta_mut(&mut object);
    meta.generation_mut().set(former.generation().max(1));
    if !managers.is_empty() {
        meta.managed_fields_mut().set(managers);
    }
    // A server that would drop the status rejects an object with a resource version, and so creates nothing.
    meta.resource_version_mut().copy_from(former);

    let mut response = location.create_with_status(api, &object)?;
    if response
        .failure()
        .is_some_and(|status| status.message().contains(VERSION_REJECTED))
    {
        response.body["message"] = "this API server cannot create it with its status. Use a front-end of this \
                                    release, or --without-status"
            .into();
    }
    Ok(response)
}
