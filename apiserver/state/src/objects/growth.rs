//! Decides what a write adds to the data, and why. `docs/operations/out-of-memory.md` has the rules.

use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_overload::priority::Priority;
use kuorum_cache::{Growth, Purpose};
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::Value;

use super::transaction::Transaction;
use super::{CurrentObject, EncodedObject, ObjectStorage, store_error};

/// A write that adds more than this is never upkeep. It suffices for a Pod's status.
const UPKEEP_BYTES_MAX: usize = 4 << 10;

impl ObjectStorage<'_> {
    /// Fails with 507 if there is no room to replace `old` by `new`, whose stored form is `encoded`.
    pub async fn claim_room(
        &self,
        old: Option<&CurrentObject>,
        new: &Value,
        encoded: &EncodedObject,
        transaction: &mut Transaction,
    ) -> Result<(), ApiError> {
        let cache = &self.request.app.cache;
        let bytes = encoded.json().len();
        if let Some(turn) = cache.wait_for_turn(bytes).await {
            transaction.hold(turn);
        }
        if cache.has_ample_room(&self.resource, bytes) || old.is_some_and(|old| self.only_winds_down(old, new)) {
            return Ok(());
        }

        let key = self.key(object_meta(new).name());
        let stored_bytes = old.map_or(key.len() + bytes, |old| bytes.saturating_sub(old.object.stored_json_len()));
        let is_upkeep = stored_bytes <= UPKEEP_BYTES_MAX && self.is_upkeep(old.is_some());
        let growth = Growth {
            namespace: self.namespace(),
            stored_bytes,
            cached_bytes: self.resource.added_bytes(&key, &encoded.pack()),
            purpose: if is_upkeep { Purpose::Upkeep } else { Purpose::Growth },
        };
        cache.check_growth(&self.resource, growth).map_err(store_error)
    }

    /// A tenant with the role `edit` can make none of these writes. No create is one, because the control plane also
    /// creates the Pods of a runaway. The exception is what stops that.
    fn is_upkeep(&self, is_update: bool) -> bool {
        let is_quota = (self.stored.descriptor.group, self.stored.descriptor.plural) == ("", "resourcequotas");
        let is_trusted = self.request.base.priority() > Priority::Workload;
        is_quota || (is_update && (is_trusted || self.request.info.subresource() == "status"))
    }

    /// Whether an update does nothing but to lower the replicas, to suspend a workload, or to remove finalizers. It may
    /// add a manager, and share less with its replicas.
    fn only_winds_down(&self, old: &CurrentObject, new: &Value) -> bool {
        let replicas = self.request.kind.replicas_path();
        let replicas = replicas.map_or("/spec/replicas".to_owned(), |names| format!("/{}", names.join("/")));
        let count = |object: &Value| object.pointer(&replicas).and_then(Value::as_i64);
        let is_suspended = |object: &Value| object["spec"]["suspend"].as_bool() == Some(true);
        let finalizers = |object: &Value| object_meta(object).finalizers().iter().count();

        let changed = match &old.value {
            // Some kinds omit a count of 0.
            old if count(old).is_some_and(|before| count(new).unwrap_or(0) < before) => &replicas,
            old if is_suspended(new) && !is_suspended(old) => "/spec/suspend",
            old if finalizers(new) < finalizers(old) => "/metadata/finalizers",
            _ => return false,
        };
        let rest = |object: &Value| {
            let mut rest = object.clone();
            for pointer in [changed, "/metadata/managedFields", "/metadata/resourceVersion", "/metadata/generation"] {
                if let Some((parent, name)) = pointer.rsplit_once('/')
                    && let Some(members) = rest.pointer_mut(parent).and_then(Value::as_object_mut)
                {
                    members.remove(name);
                }
            }
            rest
        };
        rest(new) == rest(&old.value)
    }
}
