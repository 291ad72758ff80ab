//! DELETE of one object.

pub mod decision;
pub mod options;
mod unreadable;

use bytes::Bytes;
use http::StatusCode;
use kuorum_apiserver_admission::{Chain, Operation, Review};
use kuorum_apiserver_http::body::Payload;
use kuorum_apiserver_http::response::Response;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::clock::unix_now;
use kuorum_apiserver_state::context::ResourceRequest;
use kuorum_apiserver_state::objects::retry::{Observed, retry};
use kuorum_apiserver_state::objects::transaction::{AttemptError, PreconditionReason, Transaction};
use kuorum_apiserver_state::objects::{CurrentObject, EncodedObject, ObjectStorage};
use kuorum_apiserver_state::response::api_response;
use kuorum_kinds::descriptor::Deletion;
use kuorum_kinds::metadata::{object_meta, object_meta_mut};
use kuorum_schema::changes::Change;
use kuorum_schema::{Value, Verb};

use crate::write::removal::{is_store_full, remove};
use decision::{DeleteDecision, decide};
use options::DeleteOptions;

/// Deletes an object.
pub async fn delete(request: &ResourceRequest<'_>, admission: &Chain, payload: Payload) -> Result<Response, ApiError> {
    let body = request.base.read_body(payload).await?;
    let options = DeleteOptions::from_request(request, &body)?;
    if options.ignore_read_errors {
        return unreadable::delete(request, options.dry_run).await;
    }

    let objects = ObjectStorage::new(request)?;
    let removed = delete_one(&objects, admission, objects.namespace(), request.info.name(), &options).await?;
    // Like kube-apiserver, respond with 202 if `orphanDependents=false` was set and the object still exists.
    let accepted = removed.still_exists && options.orphan_dependents == Some(false);
    let code = if accepted { StatusCode::ACCEPTED } else { StatusCode::OK };
    match removed.object {
        Some(json) => api_response::object(request, code, json),
        None => Ok(api_response::deleted(request, request.info.name(), &removed.uid, Some(removed.revision))),
    }
}

/// The result of a delete.
pub struct DeleteResult {
    /// The object, if the response includes it: it still exists, or its kind returns the deleted object.
    pub object: Option<Bytes>,
    pub uid: String,
    pub still_exists: bool,
    /// The revision of the last write, or else that of the object.
    pub revision: u64,
}

/// Deletes an object, or marks it as being deleted.
pub async fn delete_one(
    objects: &ObjectStorage<'_>,
    admission: &Chain,
    namespace: &str,
    name: &str,
    options: &DeleteOptions,
) -> Result<DeleteResult, ApiError> {
    let request = objects.request;
    let by_default = options.propagation_policy.is_none() && options.orphan_dependents.is_none();
    if by_default && let Some(warning) = request.kind.descriptor.default_delete_warning {
        request.warnings.add(warning);
    }

    let mut observed = Observed::cached(objects, namespace, name).await?;
    if options.dry_run {
        observed = Box::pin(observed.for_dry_run()).await?;
    }
    retry(observed, |observed| async move {
        let current = &observed.existing().await?;
        check_preconditions(request, name, current, options)?;
        let decide_at = |time| decide(request.kind, &current.value, options, time);
        let decided_at = unix_now();
        let mut decision = decide_at(decided_at);

        // Admission sees the effective grace period, except in a deletecollection.
        let grace_period_seconds = if request.info.verb == Verb::DeleteCollection {
            options.grace_period_seconds
        } else {
            decision.grace_period(request.kind).or(options.grace_period_seconds)
        };
        let options = &DeleteOptions { grace_period_seconds, ..options.clone() };
        if decision != DeleteDecision::Pending {
            run_admission(request, admission, &current.value, options).await?;
        }
        // A grace period begins after admission, which may have waited for a worker and for webhooks.
        let admitted_at = unix_now();
        if admitted_at != decided_at {
            decision = decide_at(admitted_at);
        }

        let transaction = observed.transaction(objects.key_in(namespace, name));
        let attempt = DeleteAttempt {
            objects,
            observed: &observed,
            current,
            options,
            admission: Some(admission),
        };
        attempt.execute(decision, transaction).await
    })
    .await
}

/// Runs admission for the deletion of one object, also as part of a deletecollection.
async fn run_admission(
    request: &ResourceRequest<'_>,
    admission: &Chain,
    object: &Value,
    options: &DeleteOptions,
) -> Result<(), ApiError> {
    let rendered = options.to_value();
    let mut review = Review::new(request, Operation::Delete, options.dry_run).with_name(object_meta(object).name());
    review.delete_options = Some(&rendered);
    admission.admit(&mut review, None, Some(object)).await?;
    admission.validate(&review, None, Some(object)).await
}

/// One attempt to delete a version of an object.
pub struct DeleteAttempt<'a> {
    pub objects: &'a ObjectStorage<'a>,
    pub observed: &'a Observed<'a>,
    pub current: &'a CurrentObject,
    pub options: &'a DeleteOptions,
    /// Admits the removal of a pod that this attempt has just marked. An eviction has none.
    pub admission: Option<&'a Chain>,
}

impl DeleteAttempt<'_> {
    /// Executes the decision. `transaction` holds the object's preconditions and commits with the first change.
    pub async fn execute(
        &self,
        decision: DeleteDecision,
        transaction: Transaction,
    ) -> Result<DeleteResult, AttemptError> {
        let objects = self.objects;
        let current = self.current;
        let still_exists = !matches!(decision, DeleteDecision::Remove(_));
        let responds_with_object = still_exists || objects.request.kind.descriptor.return_deleted_object;
        let (object, revision) = match decision {
            DeleteDecision::Pending => {
                let revision = self.confirmed_revision().await?;
                (Some(objects.current_response_json(current)), revision)
            }
            DeleteDecision::Remove(None) if !responds_with_object => (None, self.delete_key(transaction).await?),
            DeleteDecision::Remove(None) => {
                let encoded = objects.encode(&current.value).await?;
                let revision = self.delete_key(transaction).await?;
                let json = objects.response_json(&current.value, &encoded, revision).await;
                (Some(json.map_err(AttemptError::Final)?), revision)
            }
            DeleteDecision::Mark(marked) | DeleteDecision::Remove(Some(marked)) => {
                let encoded = objects.encode_update(&marked, &current.object, None).await?;
                let revision = if still_exists || self.options.dry_run {
                    self.update(&encoded, transaction).await?
                } else {
                    self.mark_and_delete(&marked, &encoded, transaction).await?
                };

                let json = objects.response_json(&marked, &encoded, revision).await;
                (Some(json.map_err(AttemptError::Final)?), revision)
            }
        };

        Ok(DeleteResult {
            object,
            uid: object_meta(&current.value).uid().to_owned(),
            still_exists,
            revision,
        })
    }

    /// Writes a new state of the object, and returns its revision.
    pub async fn update(&self, encoded: &EncodedObject, mut transaction: Transaction) -> Result<u64, AttemptError> {
        if self.options.dry_run || self.objects.is_unchanged(encoded, &self.current.object) {
            return self.confirmed_revision().await;
        }
        self.objects
            .claim_room_for_mark(self.current, encoded, &mut transaction)
            .await?;
        transaction.add(PreconditionReason::Object, self.objects.put(self.key(), encoded));
        transaction.commit(self.objects.request).await
    }

    /// Watchers see a pod terminating before it is deleted, even with a grace period of zero. A full store takes no
    /// mark, and deletions are what makes room in it, so the pod then goes without one.
    async fn mark_and_delete(
        &self,
        marked: &Value,
        encoded: &EncodedObject,
        transaction: Transaction,
    ) -> Result<u64, AttemptError> {
        match self.update(encoded, transaction.clone()).await {
            Err(error) if is_store_full(&error) => {
                self.admit_marked(marked, self.current.object.revision()).await?;
                self.delete_key(transaction).await
            }
            outcome => {
                let revision = outcome?;
                self.admit_marked(marked, revision).await.map_err(AttemptError::Final)?;
                self.ensure_deleted(revision).await
            }
        }
    }

    /// Webhooks and policies admit the removal of a marked pod as another deletion.
    async fn admit_marked(&self, marked: &Value, revision: u64) -> Result<(), ApiError> {
        // The built-in plugins have admitted this deletion already, and the mark does not change their decision.
        let is_matched = |admission: &&Chain| {
            let review = Review::new(self.objects.request, Operation::Delete, false);
            admission.matches_deletion(&review.with_name(self.current.object.name()), marked)
        };
        if let Some(admission) = self.admission.filter(is_matched) {
            let mut marked = marked.clone();
            object_meta_mut(&mut marked).resource_version_mut().set(revision.to_string());
            run_admission(self.objects.request, admission, &marked, self.options).await?;
        }
        Ok(())
    }

    /// Deletes the pod that was marked at `revision`, unless another client, such as its kubelet, does so first. A new
    /// attempt would then respond with 404, or delete a new pod of the same name. Upstream: `ignoreNotFound`.
    async fn ensure_deleted(&self, mut revision: u64) -> Result<u64, AttemptError> {
        let uid = object_meta(&self.current.value).uid();
        loop {
            let stored = match self.delete_key(Transaction::for_object(self.key(), Some(revision))).await {
                Err(AttemptError::Conflict { reason: PreconditionReason::Object, current }) => current,
                outcome => return outcome,
            };
            let decoded = stored.map(|object| self.objects.decode(object)).transpose();
            match decoded.map_err(AttemptError::Final)? {
                Some(pod) if object_meta(&pod.value).uid() == uid => revision = pod.object.revision(),
                _ => return Ok(revision),
            }
        }
    }

    /// Returns the revision of the deletion.
    async fn delete_key(&self, transaction: Transaction) -> Result<u64, AttemptError> {
        if self.options.dry_run {
            return self.confirmed_revision().await;
        }
        remove(self.objects, self.current, transaction).await
    }

    async fn confirmed_revision(&self) -> Result<u64, AttemptError> {
        self.observed.confirm().await.map(|()| self.current.object.revision())
    }

    fn key(&self) -> String {
        self.objects.key_in(self.current.object.namespace(), self.current.object.name())
    }
}

/// Fails with 409 if the UID or `resourceVersion` precondition does not hold. Namespaces and CRDs check it
/// themselves, with a different message.
pub fn check_preconditions(
    request: &ResourceRequest<'_>,
    name: &str,
    current: &CurrentObject,
    options: &DeleteOptions,
) -> Result<(), ApiError> {
    let descriptor = &request.kind.descriptor;
    let version = current.object.revision().to_string();
    for (field, expected, actual, reason) in [
        ("UID", &options.uid, object_meta(&current.value).uid(), "deleted and then recreated"),
        ("ResourceVersion", &options.resource_version, version.as_str(), "modified"),
    ] {
        let Some(expected) = expected.as_deref().filter(|expected| *expected != actual) else {
            continue;
        };

        let is_crd = descriptor.deletion == Deletion::AfterInstances;
        return Err(if descriptor.is_namespace || is_crd {
            let is_lower_case = is_crd && request.app.features().has(Change::LOWER_CASE_CRD_PRECONDITION);
            let subject = if is_lower_case { "precondition" } else { "Precondition" };
            let reason =
                format!("{subject} failed: {field} in precondition: {expected}, {field} in object meta: {actual}");
            ApiError::conflict(descriptor.group, descriptor.plural, name, reason)
        } else {
            let reason = format!(
                "the {field} in the precondition ({expected}) does not match the {field} in record ({actual}). The object might have been {reason}"
            );
            ApiError::conflict(descriptor.group, descriptor.kind, name, reason)
        });
    }
    Ok(())
}
