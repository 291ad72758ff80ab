//! DELETE of one object.

pub mod decision;

use bytes::Bytes;
use http::StatusCode;
use kuorum_cache::Txn;
use kuorum_kinds::kind::Kind;
use kuorum_kinds::value as json;
use serde_json::Value;

use super::delete_options::DeleteOptions;
use crate::admission::{Chain, Operation, Review};
use crate::answer::reply;
use crate::body::Payload;
use crate::call::{Call, Response};
use crate::clock::unix_now;
use crate::objects::retry::{Seen, retry};
use crate::objects::transaction::{Failure, Reason, Transaction};
use crate::objects::{Current, Objects};
use crate::services;
use crate::status::ApiError;
use decision::{Decision, decide};

/// Deletes an object.
pub async fn delete(call: &Call<'_>, admission: &Chain, payload: Payload) -> Result<Response, ApiError> {
    let body = payload.read().await?;
    let options = DeleteOptions::read(call, &body)?;
    if options.ignore_read_errors {
        return super::delete_unreadable::delete(call).await;
    }
    let objects = Objects::of(call)?;
    let removed = remove(&objects, admission, objects.namespace(), call.info.name(), &options).await?;
    // As the real server tells clients of the old option that dependents are still there.
    let accepted = removed.still_exists && options.orphan_dependents == Some(false);
    let code = if accepted { StatusCode::ACCEPTED } else { StatusCode::OK };
    match removed.object {
        Some(json) => reply::object(call, code, json),
        None => Ok(reply::deleted(call, call.info.name(), &removed.uid)),
    }
}

/// What a deletion came to.
pub struct Removed {
    /// The object, where the answer shows it: it still exists, or its kind is answered whole.
    pub object: Option<Bytes>,
    pub uid: String,
    pub still_exists: bool,
}

/// Deletes an object, or marks it as being deleted.
pub async fn remove(
    objects: &Objects<'_>,
    admission: &Chain,
    namespace: &str,
    name: &str,
    options: &DeleteOptions,
) -> Result<Removed, ApiError> {
    let call = objects.call;
    let by_default = options.propagation_policy.is_none() && options.orphan_dependents.is_none();
    if let Some(warning) = call.kind.row.default_delete_warning.filter(|_| by_default) {
        call.warnings.add(warning);
    }
    retry(Seen::cached(objects, namespace, name), |seen| async move {
        let current = &seen.existing().await?;
        check_preconditions(call.kind, name, current, options)?;
        let decision = decide(call.kind, &current.value, options, unix_now());
        let grace_period_seconds = decision.grace_period(call.kind).or(options.grace_period_seconds);
        if decision != Decision::Pending {
            admit(call, admission, current, &DeleteOptions { grace_period_seconds, ..options.clone() }).await?;
        }
        let transaction = seen.transaction(objects.resource.key(namespace, name));
        Removal { objects, seen: &seen, current, dry_run: options.dry_run }.carry_out(decision, transaction).await
    })
    .await
}

/// Asks admission about the deletion of one object, also where a collection is deleted.
async fn admit(call: &Call<'_>, admission: &Chain, current: &Current, options: &DeleteOptions) -> Result<(), ApiError> {
    let shown = options.to_value();
    let mut review = Review::new(call, Operation::Delete, options.dry_run).named(current.object.name());
    review.delete_options = Some(&shown);
    admission.admit(&mut review, None, Some(&current.value)).await?;
    admission.validate(&review, None, Some(&current.value)).await
}

/// One attempt to delete a version of an object.
pub struct Removal<'a> {
    pub objects: &'a Objects<'a>,
    pub seen: &'a Seen<'a>,
    pub current: &'a Current,
    pub dry_run: bool,
}

impl Removal<'_> {
    /// `transaction` is about the object, and commits with its first change.
    pub async fn carry_out(&self, decision: Decision, transaction: Transaction) -> Result<Removed, Failure> {
        let (objects, current) = (self.objects, self.current);
        let still_exists = !matches!(decision, Decision::Remove(_));
        let shown = match decision {
            Decision::Pending => {
                self.seen.confirm().await?;
                objects.answer_current(current)
            }
            Decision::Mark(marked) => self.mark(&marked, transaction).await?.0,
            Decision::Remove(None) => {
                self.erase(transaction).await?;
                objects.answer_current(current)
            }
            // Watchers see a pod terminating before it goes, also when it has no time left.
            Decision::Remove(Some(marked)) => {
                let (shown, revision) = self.mark(&marked, transaction).await?;
                self.erase(Transaction::about(self.key(), Some(revision))).await?;
                shown
            }
        };
        let object = (still_exists || objects.call.kind.row.answers_delete_whole).then_some(shown);
        Ok(Removed { object, uid: json::text(&current.value, "metadata.uid").to_owned(), still_exists })
    }

    /// Returns the marked object as it is answered, and its revision.
    async fn mark(&self, marked: &Value, mut transaction: Transaction) -> Result<(Bytes, u64), Failure> {
        let (objects, call) = (self.objects, self.objects.call);
        let encoded = objects.encode(marked).await?;
        let revision = if self.dry_run || objects.is_unchanged(&encoded, &self.current.object) {
            self.seen.confirm().await?;
            self.current.object.revision()
        } else {
            transaction.join(Reason::Object, objects.put(self.key(), &encoded));
            transaction.commit(&call.app.store, call.deadline).await?
        };
        Ok((objects.answer(marked, &encoded, revision).await.map_err(Failure::Final)?, revision))
    }

    async fn erase(&self, mut transaction: Transaction) -> Result<(), Failure> {
        let call = self.objects.call;
        if self.dry_run {
            return self.seen.confirm().await;
        }
        transaction.join(Reason::Object, Txn::new().delete(self.key()));
        services::claim(call, None, Some(&self.current.value), &mut transaction).await?;
        transaction.commit(&call.app.store, call.deadline).await.map(drop)
    }

    fn key(&self) -> String {
        self.objects.resource.key(self.current.object.namespace(), self.current.object.name())
    }
}

/// 409 where the object is not the one that the client means, or has changed. Namespaces have words of their own.
pub fn check_preconditions(
    kind: &Kind,
    name: &str,
    current: &Current,
    options: &DeleteOptions,
) -> Result<(), ApiError> {
    let row = &kind.row;
    let version = current.object.revision().to_string();
    for (what, wanted, actual, why) in [
        ("UID", &options.uid, json::text(&current.value, "metadata.uid"), "deleted and then recreated"),
        ("ResourceVersion", &options.resource_version, version.as_str(), "modified"),
    ] {
        let Some(wanted) = wanted.as_deref().filter(|wanted| *wanted != actual) else { continue };
        return Err(if row.is_namespace {
            let why = format!("Precondition failed: {what} in precondition: {wanted}, {what} in object meta: {actual}");
            ApiError::conflict("", row.plural, name, why)
        } else {
            let why = format!(
                "the {what} in the precondition ({wanted}) does not match the {what} in record ({actual}). The object might have been {why}"
            );
            ApiError::conflict(row.group, row.kind, name, why)
        });
    }
    Ok(())
}
