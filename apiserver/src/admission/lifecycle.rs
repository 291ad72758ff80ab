//! NamespaceLifecycle: nothing is created in a namespace that is absent or terminating, and three namespaces stay.
//!
//! The check is made twice: first to reject the request, then as a compare on the namespace in the transaction that
//! creates the object, so that nothing slips into a namespace that is being emptied.

use std::sync::Arc;

use kuorum_cache::Object;
use kuorum_kinds::row::{Backend, Scope};
use serde_json::Value;

use super::read::decide;
use super::{Operation, Plugin, Review, Verdict, refuse};
use crate::call::Call;
use crate::objects::fence;
use crate::objects::transaction::{Reason, Transaction};
use crate::status::ApiError;

pub struct NamespaceLifecycle;

/// Namespaces that cannot be deleted.
const IMMORTAL: [&str; 3] = ["default", "kube-system", "kube-public"];

impl Plugin for NamespaceLifecycle {
    fn name(&self) -> &'static str {
        "NamespaceLifecycle"
    }

    fn admit<'a>(
        &'a self,
        review: &'a mut Review<'_>,
        object: Option<&'a mut Value>,
        _old: Option<&'a Value>,
    ) -> Option<Verdict<'a>> {
        let call = review.call;
        match review.operation {
            _ if !is_namespaced(call) => None,
            Operation::Create => {
                let name = object.map_or(review.name, |object| review.name_in_refusals(object));
                Some(Box::pin(async move { usable(call, name).await.map(drop) }))
            }
            Operation::Update => decide(call, || cached(call).map(drop)),
            Operation::Delete | Operation::Connect => None,
        }
    }

    fn validate<'a>(
        &'a self,
        review: &'a Review<'_>,
        _object: Option<&'a Value>,
        _old: Option<&'a Value>,
    ) -> Option<Verdict<'a>> {
        let row = &review.kind.row;
        let immortal = review.operation == Operation::Delete && row.is_namespace && IMMORTAL.contains(&review.name);
        immortal.then(|| refuse(review.forbidden("this namespace may not be deleted")))
    }

    fn charge<'a>(
        &'a self,
        review: &'a Review<'_>,
        _object: &'a Value,
        _old: Option<&'a Value>,
        transaction: &'a mut Transaction,
    ) -> Option<Verdict<'a>> {
        if review.operation != Operation::Create || !is_namespaced(review.call) {
            return None;
        }
        Some(Box::pin(async move {
            let (_, namespaces) = review.call.app.resource_named("", "v1", "namespaces")?;
            let namespace = usable(review.call, review.name).await?;
            transaction.require(Reason::Namespace, namespaces.key("", namespace.name()), namespace.revision());
            Ok(())
        }))
    }
}

/// Access reviews are exempt, so that their response does not reveal whether a namespace exists.
fn is_namespaced(call: &Call<'_>) -> bool {
    call.kind.row.scope == Scope::Namespaced && call.kind.row.backend != Backend::Review
}

/// The request's namespace as the cache has it, or 404.
fn cached(call: &Call<'_>) -> Result<Arc<Object>, ApiError> {
    let (_, namespaces) = call.app.resource_named("", "v1", "namespaces")?;
    let name = call.info.namespace;
    namespaces.get("", name).ok_or_else(|| ApiError::not_found("", "namespaces", name))
}

/// The request's namespace, if things may be created in it.
async fn usable(call: &Call<'_>, object: &str) -> Result<Arc<Object>, ApiError> {
    let namespace = match cached(call) {
        Ok(namespace) if !namespace.deleting() => namespace,
        _ => {
            // Perhaps it was made a moment ago, through another front-end.
            fence(call.app, call.deadline).await?;
            cached(call)?
        }
    };
    if !namespace.deleting() {
        return Ok(namespace);
    }
    let (row, name) = (&call.kind.row, namespace.name());
    let why = format!("unable to create new content in namespace {name} because it is being terminated");
    let error = ApiError::forbidden(row.group, row.plural, object, why);
    Err(error.cause("NamespaceTerminating", format!("namespace {name} is being terminated"), "metadata.namespace"))
}
