//! The steps of a write that fill its transaction and commit it.

use http::StatusCode;
use kuorum_cache::{Object, Txn};
use kuorum_kinds::row::Deletion;
use kuorum_kinds::value as json;
use kuorum_schema::fields::{put_managed, take_managed};
use serde_json::Value;

use super::{Draft, Intent, Written};
use crate::call::Call;
use crate::objects::retry::Seen;
use crate::objects::transaction::{Failure, Reason, Transaction};
use crate::objects::{Current, Encoded, ownership, set_resource_version};
use crate::status::ApiError;
use crate::{custom, services};

impl<'a> Draft<'a> {
    /// The old object, if this change takes the last finalizer that its deletion has waited for.
    pub fn finalized(&self) -> Option<&'a Current> {
        let (old, meta) = (self.old?, json::get(&self.object, "metadata"));
        if !json::is_set(meta, "deletionTimestamp") || json::is_set(meta, "finalizers") {
            return None;
        }
        let waits = match self.write.call.kind.row.deletion {
            Deletion::AfterContents => json::is_set(&self.object, "spec.finalizers"),
            // An object within its grace period goes when its kubelet says so.
            _ => {
                !json::is_set(&old.value, "metadata.deletionTimestamp")
                    || json::int(&old.value, "metadata.deletionGracePeriodSeconds").is_some_and(|seconds| seconds > 0)
            }
        };
        (!waits).then_some(old)
    }

    pub async fn remove(self, old: &Current, mut transaction: Transaction) -> Result<Written, Failure> {
        let (call, encoded) = (self.write.call, self.objects.encode(&self.object).await?);
        if !self.write.options.dry_run {
            transaction.join(Reason::Object, Txn::new().delete(self.key()));
            services::claim(call, None, Some(&old.value), &mut transaction).await?;
            transaction.commit(&call.app.store, call.deadline).await?;
        }
        self.written(&encoded, old.object.revision()).await
    }

    /// Makes the write depend on its definition.
    pub fn guard(&mut self, transaction: &mut Transaction) -> Result<(), ApiError> {
        if self.old.is_none() {
            // kube-apiserver ignores a version that is no number, and any in a dry run.
            if !self.write.options.dry_run
                && json::text(&self.object, "metadata.resourceVersion").parse::<u64>().is_ok_and(|version| version != 0)
            {
                return Err(ApiError::plain_500("resourceVersion should not be set on objects to be created"));
            }
            set_resource_version(&mut self.object, 0);
        }
        custom::guard(self.write.call, transaction)
    }

    /// Takes what the object uses up: addresses, ports, quota.
    pub async fn charge(&self, transaction: &mut Transaction) -> Result<(), ApiError> {
        services::claim(self.write.call, Some(&self.object), self.old_value(), transaction).await?;
        let Some(admission) = self.write.admission else { return Ok(()) };
        admission.charge(&self.review().named(self.name()), &self.object, self.old_value(), transaction).await
    }

    pub async fn commit(mut self, seen: &Seen<'_>, transaction: Transaction) -> Result<Written, Failure> {
        let mut encoded = self.encode().await?;
        // A change that changes nothing is not written, so that the version stays.
        let unchanged = self.old.is_some_and(|old| self.objects.is_unchanged(&encoded, &old.object));
        let revision = if self.write.options.dry_run || unchanged {
            self.rehearse(seen).await
        } else {
            self.store(&mut encoded, transaction).await
        };
        match revision {
            // Another request drew the same name: the next attempt draws again.
            Err(Failure::Conflict { reason: Reason::Object, .. }) if self.generated_name => {
                Err(Failure::Conflict { reason: Reason::Object, current: None })
            }
            Err(Failure::Conflict { reason: Reason::Object, current }) if self.write.intent == Intent::Create => {
                Err(already_exists(self.write.call, &self.object, current.as_deref()).into())
            }
            revision => self.written(&encoded, revision?).await,
        }
    }

    async fn store(&mut self, encoded: &mut Encoded, mut transaction: Transaction) -> Result<u64, Failure> {
        let call = self.write.call;
        let old = self.old.map(|old| &*old.object);
        self.objects.fit(&mut self.object, encoded, old, self.write.manager.is_none()).await?;
        transaction.join(Reason::Object, self.objects.put(self.key(), encoded));
        if self.objects.answers_as_encoded() {
            self.keep_metadata_only();
        }
        transaction.commit(&call.app.store, call.deadline).await
    }

    /// The tree is ten times the size of its JSON. Freed now, the next request finds that memory in the CPU's cache.
    fn keep_metadata_only(&mut self) {
        take_managed(&mut self.object);
        if let Value::Object(members) = &mut self.object {
            members.retain(|name, _| name == "metadata");
        }
    }

    /// Checks behind a fence what a commit would have checked. Returns the revision to show, 0 for none.
    async fn rehearse(&self, seen: &Seen<'_>) -> Result<u64, Failure> {
        if self.old.is_some() {
            seen.confirm().await?;
        } else {
            self.objects.fence().await?;
            seen.check_epoch().await?;
            if let current @ Some(_) = self.objects.resource.get(self.objects.namespace(), self.name()) {
                return Err(Failure::Conflict { reason: Reason::Object, current });
            }
        }
        custom::guard(self.write.call, &mut Transaction::default())?;
        Ok(seen.revision().unwrap_or(0))
    }

    /// The object as it is stored. The times of its managers move only if something else does.
    async fn encode(&mut self) -> Result<Encoded, ApiError> {
        let Some(old) = self.old else { return self.objects.encode(&self.object).await };
        let new_times = ownership::keep_times(&mut self.object, &old.value);
        let encoded = self.objects.encode(&self.object).await?;
        if new_times.is_none() || encoded.packed() == old.object.stored() {
            return Ok(encoded);
        }
        take_managed(&mut self.object);
        put_managed(&mut self.object, new_times);
        self.objects.encode(&self.object).await
    }

    async fn written(&self, encoded: &Encoded, revision: u64) -> Result<Written, Failure> {
        let code = if self.old.is_some() { StatusCode::OK } else { StatusCode::CREATED };
        Ok(Written { json: self.objects.answer(&self.object, encoded, revision).await.map_err(Failure::Final)?, code })
    }
}

/// 409: the name is taken, by `found`. A client that asked for a generated name may try again.
fn already_exists(call: &Call<'_>, object: &Value, found: Option<&Object>) -> ApiError {
    let (row, name) = (&call.kind.row, json::text(object, "metadata.name"));
    let mut text = format!("{} {name:?} already exists", call.kind.qualified_resource());
    let generates = json::is_set(object, "metadata.generateName");
    if generates {
        text.push_str(", the server was not able to generate a unique name for the object");
    }
    if found.is_some_and(Object::deleting) {
        text.insert_str(0, "object is being deleted: ");
    }
    let refusal = ApiError::new(StatusCode::CONFLICT, "AlreadyExists", text).about(row.group, row.plural, name);
    if generates { refusal.retry_after(1) } else { refusal }
}
