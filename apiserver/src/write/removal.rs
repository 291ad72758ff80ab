//! The removal of an object from the store, by a delete or by the update that takes its last finalizer.

use kuorum_apiserver_state::objects::transaction::{AttemptError, Transaction};
use kuorum_apiserver_state::objects::{CurrentObject, ObjectStorage};
use kuorum_schema::request::{Cause, Limit};

use crate::services;

/// Deletes the key of an object, and returns the revision of that.
///
/// The deletion of a webhook configuration, policy or binding also rewrites the admission epoch, which a full store
/// refuses. It then goes without, because the webhook may be what keeps an operator from making room.
pub async fn remove(
    objects: &ObjectStorage<'_>,
    current: &CurrentObject,
    transaction: Transaction,
) -> Result<u64, AttemptError> {
    let request = objects.request;
    let key = || objects.key_in(current.object.namespace(), current.object.name());
    let delete = |transaction| services::release_and_delete(request, key(), &current.value, transaction);
    match delete(transaction).await {
        Err(error) if request.kind.descriptor.configures_admission && is_store_full(&error) => {
            delete(Transaction::for_object(key(), Some(current.object.revision()))).await
        }
        outcome => outcome,
    }
}

/// Whether the store has refused a transaction for its puts, so that nothing was written.
pub fn is_store_full(error: &AttemptError) -> bool {
    matches!(error, AttemptError::Final(error) if error.cause() == Some(&Cause::Limit(Limit::Growth)))
}
