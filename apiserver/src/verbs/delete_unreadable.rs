//! Unsafe deletion of an object that is corrupt or encrypted with a lost key. Finalizers are ignored, and watchers do
//! not receive the object's content.

use kuorum_cache::Txn;
use kuorum_kinds::field::FieldError;

use super::delete_options::IGNORE_READ_ERRORS;
use crate::auth::permission;
use crate::context::{ResourceRequest, Response};
use crate::objects::ObjectStorage;
use crate::objects::transaction::{AttemptError, PreconditionReason, Transaction};
use crate::response::api_response;
use crate::status::ApiError;

/// The permission that is required in addition to `delete`.
const VERB: &str = "unsafe-delete-ignore-read-errors";

pub async fn delete(request: &ResourceRequest<'_>) -> Result<Response, ApiError> {
    let (descriptor, name) = (&request.kind.descriptor, request.info.name());
    request.annotations.add("apiserver.k8s.io/unsafe-delete-ignore-read-error", "");
    permission::authorize_verb(&request.app.authorization, request.user, request.info, VERB).await.map_err(
        |denial| {
            ApiError::forbidden(
                descriptor.group,
                descriptor.plural,
                name,
                format!("not permitted to do {VERB:?}, reason: {denial}"),
            )
        },
    )?;
    let objects = ObjectStorage::new(request)?;
    objects.fence().await?;
    let Some(unreadable) = objects.resource.unreadable(objects.namespace(), name) else {
        let detail = "is exclusively used to delete corrupt object(s), try again by removing this option";
        let error = FieldError::invalid(IGNORE_READ_ERRORS.as_str(), &true.into(), detail);
        return Err(ApiError::invalid(descriptor.group, descriptor.plural, name, &[error]));
    };
    let mut transaction = Transaction::default();
    transaction.add(PreconditionReason::Object, Txn::remove(objects.key(name), unreadable.revision));
    match transaction.commit(&request.app.store, request.deadline).await {
        Ok(_) => Ok(api_response::deleted(request, name, "")),
        Err(AttemptError::Conflict { .. }) => Err(ApiError::modified(descriptor.group, descriptor.plural, name)),
        Err(AttemptError::Rejected(error) | AttemptError::Final(error)) => Err(error),
    }
}
