//! Decides whether a write adds to the data, and whether it may use the reserve. `docs/limits.md` has the rule.

use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_overload::priority::Priority;
use kuorum_cache::Growth;
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::Value;

use super::{CurrentObject, EncodedObject, ObjectStorage, store_error};

/// An update that adds more than this is never essential. It suffices for a Pod's status.
const ESSENTIAL_BYTES_MAX: usize = 4 << 10;
/// The resources of heartbeats and of leader elections.
const HEARTBEATS: [(&str, &str); 2] = [("", "nodes"), ("coordination.k8s.io", "leases")];
const QUOTAS: (&str, &str) = ("", "resourcequotas");

impl ObjectStorage<'_> {
    /// Fails with 507 if there is no room to replace `old` by `new`, whose stored form is `encoded`.
    pub fn check_growth(
        &self,
        old: Option<&CurrentObject>,
        new: &Value,
        encoded: &EncodedObject,
    ) -> Result<(), ApiError> {
        let cache = &self.request.app.cache;
        if !cache.is_short() {
            return Ok(());
        }

        let old_bytes = old.map_or(0, |old| old.object.stored_json_len());
        let stored_bytes = encoded.json().len().saturating_sub(old_bytes);
        // JSON that does not grow can still take more memory, as when a Pod shares less with its replicas.
        if stored_bytes == 0
            && let Some(old) = old
            && (self.only_removes_finalizers(old, new) || !self.resource.would_take_more(&old.object, &encoded.pack()))
        {
            return Ok(());
        }

        let is_small = stored_bytes <= ESSENTIAL_BYTES_MAX;
        let is_essential = is_small && self.is_essential(old, new, stored_bytes);
        let growth = Growth {
            namespace: self.namespace(),
            is_create: old.is_none(),
            stored_bytes,
            is_essential,
        };
        cache.check_growth(&self.resource, growth).map_err(store_error)
    }

    /// A deletion must be able to finish, even if the object then shares less with its replicas.
    fn only_removes_finalizers(&self, old: &CurrentObject, new: &Value) -> bool {
        let finalizers = |object: &Value| object_meta(object).finalizers().iter().count();
        let rest = |object: &Value| {
            let mut rest = object.clone();
            if let Value::Object(metadata) = &mut rest["metadata"] {
                metadata.retain(|name, _| !matches!(&**name, "finalizers" | "managedFields" | "resourceVersion"));
            }
            rest
        };
        (old.object.deleting() || self.is_trusted())
            && finalizers(new) < finalizers(&old.value)
            && rest(new) == rest(&old.value)
    }

    /// Whether the user is an administrator, a node or a part of the control plane.
    fn is_trusted(&self) -> bool {
        self.request.base.priority() > Priority::Workload
    }

    /// Whether a small write keeps the cluster running, or helps to end the shortage. A tenant with the role `edit` can
    /// make none of these, or it could take the reserve step by step.
    fn is_essential(&self, old: Option<&CurrentObject>, new: &Value, stored_bytes: usize) -> bool {
        let resource = (self.stored.descriptor.group, self.stored.descriptor.plural);
        if resource == QUOTAS {
            return true;
        }
        let Some(old) = old else { return false };

        // A controller may have to write the status of a terminating object before it removes its finalizer.
        let is_terminating = old.object.deleting();
        if !self.is_trusted() {
            return is_terminating && self.request.info.subresource() == "status";
        }
        is_terminating
            || stored_bytes == 0
            || HEARTBEATS.contains(&resource)
            || (is_stopped(new) && !is_stopped(&old.value))
    }
}

/// Custom workloads use the same two fields as the built-in ones.
fn is_stopped(workload: &Value) -> bool {
    workload["spec"]["replicas"].as_i64() == Some(0) || workload["spec"]["suspend"].as_bool() == Some(true)
}
