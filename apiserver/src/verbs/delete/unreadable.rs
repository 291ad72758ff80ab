//! Unsafe deletion of an object that is corrupt or encrypted with a lost key. Finalizers are ignored, and watchers do
//! not receive the object's content.

use kuorum_apiserver_http::response::Response;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::context::ResourceRequest;
use kuorum_apiserver_state::objects::transaction::{AttemptError, PreconditionReason, Transaction};
use kuorum_apiserver_state::objects::{ObjectStorage, store_error};
use kuorum_apiserver_state::permission;
use kuorum_apiserver_state::response::api_response;
use kuorum_cache::Txn;
use kuorum_kinds::field::FieldError;
use kuorum_schema::changes::Change;

use super::options::IGNORE_READ_ERRORS;

/// The permission that is required in addition to `delete`.
const VERB: &str = "unsafe-delete-ignore-read-errors";

pub async fn delete(request: &ResourceRequest<'_>, dry_run: bool) -> Result<Response, ApiError> {
    let descriptor = &request.kind.descriptor;
    let name = request.info.name();
    request.annotations.add("apiserver.k8s.io/unsafe-delete-ignore-read-error", "");

    let forbidden = |denial| {
        let reason = format!("not permitted to do {VERB:?}, reason: {denial}");
        ApiError::forbidden(descriptor.group, descriptor.plural, name, reason)
    };
    permission::authorize_verb(request.base, VERB)
        .await
        .map_err(|error| error.map_final(forbidden))?;

    let objects = ObjectStorage::new(request)?;
    objects.fence().await?;
    let resource = request.app.resource(request.kind)?;
    let unreadable = resource.read_unreadable(objects.namespace(), name, request.deadline).await;
    let Some(unreadable) = unreadable.map_err(store_error)? else {
        return Err(not_corrupt(request, &objects, objects.get(name).await?.is_some()));
    };
    if dry_run {
        return Ok(api_response::deleted(request, name, "", None));
    }

    let mut transaction = Transaction::default();
    transaction.add(PreconditionReason::Object, Txn::remove(objects.key(name), unreadable.revision));
    match transaction.commit(request).await {
        Ok(_) => Ok(api_response::deleted(request, name, "", None)),
        Err(AttemptError::Conflict { .. }) => Err(ApiError::modified(descriptor.group, descriptor.plural, name)),
        Err(AttemptError::Rejected(error) | AttemptError::Final(error)) => Err(error),
    }
}

/// Returns the error for an object that is readable or does not exist.
fn not_corrupt(request: &ResourceRequest<'_>, objects: &ObjectStorage<'_>, exists: bool) -> ApiError {
    let descriptor = &request.kind.descriptor;
    let name = request.info.name();
    if !request.app.features().has(Change::UNSAFE_DELETION_DRY_RUN) {
        let detail = "is exclusively used to delete corrupt object(s), try again by removing this option";
        let error = FieldError::invalid(IGNORE_READ_ERRORS.as_str(), &true.into(), detail);
        return ApiError::invalid(descriptor.group, descriptor.plural, name, &[error]);
    }
    if !exists {
        return objects.not_found(name);
    }

    let reason = format!(
        "StorageError: invalid object, Code: 4, Key: {}, ResourceVersion: 0, AdditionalErrorMsg: unsafe deletion is not \
         allowed because the object is decodable from storage",
        objects.etcd_key()
    );
    ApiError::conflict(descriptor.group, descriptor.plural, name, reason)
}
