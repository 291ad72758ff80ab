//! The steps of a write that fill its transaction and commit it.

mod csr_metrics;

use http::StatusCode;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::context::ResourceRequest;
use kuorum_apiserver_state::custom;
use kuorum_apiserver_state::objects::retry::Observed;
use kuorum_apiserver_state::objects::transaction::{AttemptError, PreconditionReason, Transaction};
use kuorum_apiserver_state::objects::{CurrentObject, EncodedObject, managed_fields};
use kuorum_cache::Object;
use kuorum_kinds::descriptor::Deletion;
use kuorum_kinds::hooks::Written;
use kuorum_kinds::metadata::{object_meta, object_meta_mut};
use kuorum_schema::api::core_v1::Namespace;
use kuorum_schema::changes::Change;
use kuorum_schema::custom::{has_new_null, prune};
use kuorum_schema::fields::{set_managed_fields, take_managed_fields};
use kuorum_schema::value::name::{SPEC, STATUS};
use kuorum_schema::{Value, codec};

use super::{Draft, WriteIntent, WriteResult, empty_metadata_maps, removal};
use crate::services;

/// How often one attempt builds its transaction again.
const REBUILDS_MAX: usize = 64;

impl<'a> Draft<'a> {
    /// Returns the old object if this update removes the last finalizer that blocks its deletion. Upstream:
    /// `ShouldDeleteDuringUpdate`.
    pub fn deleted_by_update(&self) -> Option<&'a CurrentObject> {
        let old = self.old?;
        let meta = object_meta(&self.object);
        if meta.deletion_timestamp().is_none() || !meta.finalizers().is_empty() {
            return None;
        }

        let waits = match self.write.request.kind.descriptor.deletion {
            Deletion::AfterContents => !Namespace::of(&self.object).spec().finalizers().is_empty(),
            // An object in its grace period is deleted by its kubelet.
            _ => {
                let old = object_meta(&old.value);
                old.deletion_timestamp().is_none()
                    || old.deletion_grace_period_seconds().is_some_and(|seconds| seconds > 0)
            }
        };
        (!waits).then_some(old)
    }

    pub async fn delete_finalized(
        self,
        old: &CurrentObject,
        transaction: Transaction,
    ) -> Result<WriteResult, AttemptError> {
        let encoded = self.objects.encode(&self.object).await?;
        let mut revision = old.object.revision();
        if !self.write.options.dry_run {
            let deleted_at = removal::remove(self.objects, old, transaction).await?;
            if self.write.request.app.features().has(Change::REVISION_OF_DELETION) {
                revision = deleted_at;
            }
        }
        self.to_result(&encoded, revision).await
    }

    /// Rejects a `resourceVersion` on create, and adds the CRD precondition for custom resources.
    pub async fn add_preconditions(&self, transaction: &mut Transaction) -> Result<(), ApiError> {
        // kube-apiserver ignores a non-numeric version, and any version in a dry run.
        let has_version = || {
            object_meta(&self.object)
                .resource_version()
                .parse::<u64>()
                .is_ok_and(|version| version != 0)
        };
        if self.write.intent == WriteIntent::Create && !self.write.options.dry_run && has_version() {
            return Err(ApiError::plain_500("resourceVersion should not be set on objects to be created"));
        }
        custom::add_crd_precondition(self.write.request, transaction).await
    }

    /// Adds the object's cluster IPs, node ports and quota usage to the transaction.
    pub async fn claim_resources(&self, transaction: &mut Transaction) -> Result<(), ApiError> {
        services::claim(self.write.request, Some(&self.object), self.old_value(), transaction).await?;
        let Some(admission) = self.write.admission else { return Ok(()) };
        admission
            .add_to_transaction(&self.review().with_name(self.name()), &self.object, self.old_value(), transaction)
            .await
    }

    pub async fn commit(
        mut self,
        observed: &Observed<'_>,
        transaction: Transaction,
    ) -> Result<WriteResult, AttemptError> {
        self.prune_custom_resource()?;
        // Upstream's storage layer clears it, so a dry run still returns it.
        if !self.write.options.dry_run {
            object_meta_mut(&mut self.object).self_link_mut().remove();
        }

        let mut encoded = self.encode().await?;
        // A no-op update is not written, so the `resourceVersion` does not change.
        let is_unchanged = self
            .old
            .is_some_and(|old| self.objects.is_unchanged(&encoded, &old.object) && !self.is_new_claim(&old.object));
        let outcome = if self.write.options.dry_run || is_unchanged {
            self.check_without_commit(observed).await
        } else {
            self.store(observed, &mut encoded, transaction).await
        };

        match outcome {
            // Another request generated the same name. The next attempt generates a new one.
            Err(AttemptError::Conflict { reason: PreconditionReason::Object, .. }) if self.generated_name => {
                Err(AttemptError::Conflict { reason: PreconditionReason::Object, current: None })
            }
            Err(AttemptError::Conflict { reason: PreconditionReason::Object, current })
                if self.write.intent == WriteIntent::Create =>
            {
                Err(already_exists(self.write.request, &self.object, current.as_deref()).into())
            }
            Err(error) => Err(error),
            Ok(revision) => self.to_result(&encoded, revision).await,
        }
    }

    /// Validation and admission see the nulls and empty labels of an apply, and all that a mutation has added. These
    /// are not stored.
    fn prune_custom_resource(&mut self) -> Result<(), ApiError> {
        let kind = self.write.request.kind;
        if !kind.is_unstructured() {
            return Ok(());
        }

        for name in empty_metadata_maps(&self.object) {
            object_meta_mut(&mut self.object).set_member(name, Value::Null);
        }

        let is_apply = self.write.manager.is_none();
        if self.mutated || (is_apply && has_new_null(&self.object)) {
            self.object = prune(&self.object, &kind.schema).map_err(ApiError::internal)?;
        }
        Ok(())
    }

    /// kube-apiserver stores a new claim without its default phase. The first update adds it, and so is never a no-op.
    fn is_new_claim(&self, old: &Object) -> bool {
        let descriptor = &self.write.request.kind.descriptor;
        (descriptor.group, descriptor.plural) == ("", "persistentvolumeclaims")
            && old.create_revision() == old.revision()
    }

    /// Commits the object, and returns its revision. Conflicts on the object itself and on the admission epoch go to
    /// the caller, because they need a whole new attempt.
    async fn store(
        &mut self,
        observed: &Observed<'_>,
        encoded: &mut EncodedObject,
        mut transaction: Transaction,
    ) -> Result<u64, AttemptError> {
        use PreconditionReason::{Address, Crd, Namespace};
        let request = self.write.request;
        let old = self.old.map(|old| &*old.object);
        let keep_managed_fields = self.write.manager.is_none();

        let mut rebuilds = 0;
        let revision = loop {
            self.objects
                .enforce_size_limit(&mut self.object, encoded, old, keep_managed_fields)
                .await?;
            self.objects
                .claim_room(self.old, &self.object, encoded, &mut transaction)
                .await?;
            transaction.add(PreconditionReason::Object, self.objects.put(self.key(), encoded));

            let current = match transaction.commit(request).await {
                Err(AttemptError::Conflict { reason: Address | Crd | Namespace, current })
                    if rebuilds < REBUILDS_MAX =>
                {
                    current
                }
                outcome => break outcome?,
            };
            rebuilds += 1;
            transaction = Box::pin(self.rebuild_transaction(observed, encoded, current.as_deref())).await?;
        };

        let descriptor = &request.kind.descriptor;
        if (descriptor.group, descriptor.plural) == csr_metrics::RESOURCE
            && let Some(old) = self.old
        {
            csr_metrics::record(&old.value, &self.object);
        }
        Ok(revision)
    }

    /// Builds the transaction again after a conflict on another key, which now holds `current`. Admission is not
    /// repeated, because webhooks and metrics would show that, and the object keeps its name and UID.
    async fn rebuild_transaction(
        &mut self,
        observed: &Observed<'_>,
        encoded: &mut EncodedObject,
        current: Option<&Object>,
    ) -> Result<Transaction, ApiError> {
        let request = self.write.request;
        let old = self.old_value();

        // The new transaction is built from the caches, so they must show the change that has caused the conflict. A
        // deleted key has no revision to wait for.
        let has_caught_up = match current {
            Some(current) => request.app.cache.wait_for_revision(current.revision(), request.deadline).await,
            None => false,
        };
        if !has_caught_up {
            self.objects.fence().await?;
        }

        let mut transaction = observed.transaction(self.key());
        if let Some(requested) = &self.unallocated {
            services::reallocate(request, &mut self.object, requested, old, &mut transaction)?;
            *encoded = self.encode().await?;
        }

        self.add_preconditions(&mut transaction).await?;
        self.claim_resources(&mut transaction).await?;
        Ok(transaction)
    }

    /// For dry runs and no-op updates: checks what a commit would have checked. Returns the revision to report, or 0 for
    /// none.
    async fn check_without_commit(&self, observed: &Observed<'_>) -> Result<u64, AttemptError> {
        observed.confirm().await?;
        if self.old.is_none() {
            let current = self.objects.get(self.name()).await?;
            if current.is_some() {
                return Err(AttemptError::Conflict { reason: PreconditionReason::Object, current });
            }
        }

        // Only the check for a changed CRD matters here, so the precondition is thrown away.
        custom::add_crd_precondition(self.write.request, &mut Transaction::default()).await?;
        Ok(observed.revision().unwrap_or(0))
    }

    /// Encodes the object for storage. The `managedFields` timestamps only advance if something else has changed.
    async fn encode(&mut self) -> Result<EncodedObject, ApiError> {
        let Some(old) = self.old else {
            return self.objects.encode(&self.object).await;
        };

        // With the old timestamps, an object that has not changed otherwise is encoded to the stored bytes.
        let new_times = managed_fields::keep_old_timestamps(&mut self.object, &old.value);
        let part = if self.write.subresource == "status" { STATUS } else { SPEC };
        let written = self.undefaulted.as_ref().map(|undefaulted| Written { part, undefaulted });
        let encoded = self.objects.encode_update(&self.object, &old.object, written).await?;
        if new_times.is_none() || encoded.equals(&old.object) {
            return Ok(encoded);
        }

        // The object has changed, so it gets the new timestamps after all.
        take_managed_fields(&mut self.object);
        set_managed_fields(&mut self.object, new_times);
        self.objects.encode_update(&self.object, &old.object, written).await
    }

    async fn to_result(&self, encoded: &EncodedObject, revision: u64) -> Result<WriteResult, AttemptError> {
        let code = if self.old.is_some() { StatusCode::OK } else { StatusCode::CREATED };
        let mut json = self
            .objects
            .response_json(&self.object, encoded, revision)
            .await
            .map_err(AttemptError::Final)?;

        let sent_version = object_meta(&self.object).resource_version();
        if revision == 0 && !sent_version.is_empty() {
            // The dry run of a create repeats whatever version it was sent.
            let mut object = codec::parse(&json).map_err(ApiError::internal)?;
            let mut out = Vec::new();
            object_meta_mut(&mut object).resource_version_mut().set(sent_version);
            codec::encode(&object, &self.write.request.kind.schema, &mut out);
            json = out.into();
        }
        Ok(WriteResult { json, code, revision })
    }
}

/// Builds the 409 for a name that `existing` already has. A client that used `generateName` is told to retry.
fn already_exists(request: &ResourceRequest<'_>, object: &Value, existing: Option<&Object>) -> ApiError {
    let descriptor = &request.kind.descriptor;
    let name = object_meta(object).name();
    let mut text = format!("{} {name:?} already exists", request.kind.qualified_resource());
    let generates = !object_meta(object).generate_name().is_empty();
    if generates {
        text.push_str(", the server was not able to generate a unique name for the object");
    }
    if existing.is_some_and(Object::deleting) {
        text.insert_str(0, "object is being deleted: ");
    }

    let error = ApiError::already_exists(text).with_object(descriptor.group, descriptor.plural, name);
    if generates { error.retry_after(1) } else { error }
}
