//! Decides how early a write is refused when memory is full. `docs/limits.md` has the order.

use kuorum_apiserver_http::status::ApiError;
use kuorum_cache::{Growth, Object};
use kuorum_kinds::descriptor::ResourceDescriptor;

use super::{EncodedObject, ObjectStorage, store_error};

/// An update that adds no more than this is small. It suffices for a Pod's status.
const SMALL_GROWTH_BYTES_MAX: usize = 4 << 10;
/// The resources of heartbeats and of leader elections.
const ESSENTIAL: [(&str, &str); 2] = [("", "nodes"), ("coordination.k8s.io", "leases")];

impl ObjectStorage<'_> {
    /// Fails with 507 if there is no memory to replace `old` by `new`.
    pub fn check_growth(&self, old: Option<&Object>, new: &EncodedObject) -> Result<(), ApiError> {
        let Some(growth) = growth(&self.stored.descriptor, old, new.json().len()) else {
            return Ok(());
        };
        self.request.app.store.check_growth(&self.resource, growth).map_err(store_error)
    }
}

/// Returns `None` for a write that is never refused.
fn growth(descriptor: &ResourceDescriptor, old: Option<&Object>, new_bytes: usize) -> Option<Growth> {
    let mut growth = Growth::Large;
    if let Some(old) = old {
        let added_bytes = new_bytes.saturating_sub(old.stored_json_len());
        let is_small = added_bytes <= SMALL_GROWTH_BYTES_MAX;
        // A controller may have to write the status of a terminating object before it removes its finalizer.
        if added_bytes == 0 || (is_small && old.deleting()) {
            return None;
        }
        if is_small {
            growth = Growth::Small;
        }
    }

    if ESSENTIAL.contains(&(descriptor.group, descriptor.plural)) {
        growth = Growth::Essential;
    }
    Some(growth)
}
