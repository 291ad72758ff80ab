//! DELETE of what cannot be read: a value that is damaged, or sealed with a key that is lost. Nothing that an object asks
//! for at its end can be done for it: no finalizer is waited for, and nobody is told what was there.

use kuorum_cache::Txn;
use kuorum_kinds::field::FieldError;

use super::delete_options::IGNORE_READ_ERRORS;
use crate::answer::reply;
use crate::auth::permission;
use crate::call::{Call, Response};
use crate::objects::Objects;
use crate::objects::transaction::{Failure, Reason, Transaction};
use crate::status::ApiError;

/// The right that a user needs besides `delete`.
const VERB: &str = "unsafe-delete-ignore-read-errors";

pub async fn delete(call: &Call<'_>) -> Result<Response, ApiError> {
    let (row, name) = (&call.kind.row, call.info.name());
    call.annotations.add("apiserver.k8s.io/unsafe-delete-ignore-read-error", "");
    permission::check_verb(&call.app.authorization, call.user, call.info, VERB).await.map_err(|refused| {
        ApiError::forbidden(row.group, row.plural, name, format!("not permitted to do {VERB:?}, reason: {refused}"))
    })?;
    let objects = Objects::of(call)?;
    objects.fence().await?;
    let Some(found) = objects.resource.unreadable(objects.namespace(), name) else {
        let why = "is exclusively used to delete corrupt object(s), try again by removing this option";
        let error = FieldError::invalid(IGNORE_READ_ERRORS, &true.into(), why);
        return Err(ApiError::invalid(row.group, row.plural, name, &[error]));
    };
    let mut transaction = Transaction::default();
    transaction.join(Reason::Object, Txn::remove(objects.key(name), found.revision));
    match transaction.commit(&call.app.store, call.deadline).await {
        Ok(_) => Ok(reply::deleted(call, name, "")),
        Err(Failure::Conflict { .. }) => Err(ApiError::modified(row.group, row.plural, name)),
        Err(Failure::Refused(error) | Failure::Final(error)) => Err(error),
    }
}
