//! Decides what a write adds to the data, and why. `docs/operations/out-of-memory.md` has the rules.

use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_overload::priority::Priority;
use kuorum_cache::{Growth, Purpose, Turn};
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::Value;

use super::transaction::Transaction;
use super::{CurrentObject, EncodedObject, ObjectStorage, store_error};

/// A write that adds more than this is never upkeep. It suffices for a Pod's status.
const UPKEEP_BYTES_MAX: usize = 4 << 10;
const QUOTAS: (&str, &str) = ("", "resourcequotas");

#[derive(PartialEq)]
enum Room {
    Ample,
    Short,
}

impl ObjectStorage<'_> {
    /// Fails with 507 if there is no room to replace `old` by `new`, whose stored form is `encoded`.
    pub async fn claim_room(
        &self,
        old: Option<&CurrentObject>,
        new: &Value,
        encoded: &EncodedObject,
        transaction: &mut Transaction,
    ) -> Result<(), ApiError> {
        if self.take_turn(self.namespace(), encoded, transaction).await? == Room::Ample {
            return Ok(());
        }

        let key = self.key(object_meta(new).name());
        let stored_bytes = old.map_or(key.len() + encoded.json().len(), |old| encoded.bytes_beyond(old));
        let is_trusted = self.request.base.priority() > Priority::Workload;
        // A tenant with the role `edit` can write neither a status nor a quota.
        let may_keep_up = is_trusted || self.request.info.subresource() == "status";
        let purpose = match old {
            _ if stored_bytes > UPKEEP_BYTES_MAX => Purpose::Growth,
            Some(old) if only_adjusts(&old.value, new) => {
                // A client can send any `managedFields` along, so only a trusted one may add bytes without a bound.
                if is_trusted || stored_bytes == 0 {
                    return Ok(());
                }
                Purpose::Shrinking
            }
            // A controller may have to write the status of a terminating object before it removes its finalizer.
            Some(old) if old.object.deleting() && is_trusted => return self.check(mark(old, encoded)),
            Some(old) if old.object.deleting() && may_keep_up => Purpose::Shrinking,
            Some(_) if may_keep_up => Purpose::Upkeep,
            // The control plane also creates the Pods of a runaway, so the only such create is the one that stops it.
            _ if (self.stored.descriptor.group, self.stored.descriptor.plural) == QUOTAS => Purpose::Upkeep,
            _ => Purpose::Growth,
        };
        let cached_bytes = self.resource.added_bytes(&key, &encoded.pack());
        self.check(Growth {
            namespace: self.namespace(),
            stored_bytes,
            cached_bytes,
            purpose,
        })
    }

    /// Like [`Self::claim_room`], for the mark of a deletion.
    pub async fn claim_room_for_mark(
        &self,
        old: &CurrentObject,
        marked: &EncodedObject,
        transaction: &mut Transaction,
    ) -> Result<(), ApiError> {
        if self.take_turn(old.object.namespace(), marked, transaction).await? == Room::Ample {
            return Ok(());
        }
        self.check(mark(old, marked))
    }

    /// Waits for the puts ahead, and lets `transaction` hold its turn.
    async fn take_turn(
        &self,
        namespace: &str,
        encoded: &EncodedObject,
        transaction: &mut Transaction,
    ) -> Result<Room, ApiError> {
        let turn = self
            .request
            .app
            .cache
            .wait_for_turn(&self.resource, namespace, encoded.json().len());
        let Turn { permit, has_ample_room } = turn.await.map_err(store_error)?;
        if let Some(permit) = permit {
            transaction.hold(permit);
        }
        Ok(if has_ample_room { Room::Ample } else { Room::Short })
    }

    fn check(&self, growth: Growth<'_>) -> Result<(), ApiError> {
        self.request.app.cache.check_growth(&self.resource, growth).map_err(store_error)
    }
}

impl EncodedObject {
    fn bytes_beyond(&self, old: &CurrentObject) -> usize {
        self.json().len().saturating_sub(old.object.stored_json_len())
    }
}

/// Returns what a step of a deletion adds. Memory has room for that beyond the reserve.
fn mark<'a>(old: &'a CurrentObject, marked: &EncodedObject) -> Growth<'a> {
    let stored_bytes = marked.bytes_beyond(old);
    Growth {
        namespace: old.object.namespace(),
        stored_bytes,
        cached_bytes: 0,
        purpose: Purpose::Shrinking,
    }
}

/// Whether an update changes only numbers and booleans, such as replicas or `suspend`, and removes finalizers.
fn only_adjusts(old: &Value, new: &Value) -> bool {
    let rest = |object: &Value| {
        let mut rest = object.clone();
        if let Value::Object(metadata) = &mut rest["metadata"] {
            metadata.retain(|name, _| !matches!(&**name, "finalizers" | "managedFields" | "resourceVersion"));
        }
        rest
    };
    let had = |finalizer| object_meta(old).finalizers().iter().any(|other| other == finalizer);
    object_meta(new).finalizers().iter().all(had) && has_same_texts(&rest(old), &rest(new))
}

fn has_same_texts(a: &Value, b: &Value) -> bool {
    match (a, b) {
        (Value::Object(of_a), Value::Object(of_b)) => of_a
            .keys()
            .chain(of_b.keys().filter(|name| !of_a.contains_key(*name)))
            .all(|name| has_same_texts(&a[name], &b[name])),
        (Value::Array(a), Value::Array(b)) => a.len() == b.len() && a.iter().zip(b).all(|(a, b)| has_same_texts(a, b)),
        _ => {
            a == b
                || [a, b]
                    .iter()
                    .all(|value| value.is_null() || value.is_number() || value.is_boolean())
        }
    }
}
