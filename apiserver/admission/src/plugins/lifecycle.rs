//! The NamespaceLifecycle plugin rejects creates in a missing or terminating namespace, and protects three system
//! namespaces from deletion.
//!
//! The namespace is checked twice: once during admission, and again as a precondition of the transaction that creates
//! the object, so that a create cannot race with the deletion of the namespace's contents.

use std::sync::Arc;

use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::context::ResourceRequest;
use kuorum_apiserver_state::objects::fence;
use kuorum_apiserver_state::objects::transaction::{PreconditionReason, Transaction};
use kuorum_cache::Object;
use kuorum_kinds::descriptor::{Backend, Scope};
use kuorum_schema::Value;
use kuorum_schema::changes::Change;
use kuorum_schema::request::Cause;

use crate::lister::check_with_fresh_retry;
use crate::{AdmissionFuture, Operation, Plugin, Review, reject};

pub struct NamespaceLifecycle;

/// Namespaces that cannot be deleted.
const IMMORTAL_NAMESPACES: [&str; 3] = ["default", "kube-system", "kube-public"];

impl Plugin for NamespaceLifecycle {
    fn name(&self) -> &'static str {
        "NamespaceLifecycle"
    }

    fn admit<'a>(
        &'a self,
        review: &'a mut Review<'_>,
        object: Option<&'a mut Value>,
        _old: Option<&'a Value>,
    ) -> Option<AdmissionFuture<'a>> {
        let request = review.request;
        match review.operation {
            _ if !is_namespaced(request) => None,
            Operation::Create => {
                let name = object.map_or(review.name, |object| review.name_for_errors(object));
                Some(Box::pin(async move { active_namespace(request, name).await.map(drop) }))
            }
            Operation::Update if request.app.features().has(Change::UPDATES_NEED_NO_NAMESPACE) => None,
            Operation::Update => check_with_fresh_retry(request, || cached_namespace(request).map(drop)),
            Operation::Delete | Operation::Connect => None,
        }
    }

    fn validate<'a>(
        &'a self,
        review: &'a Review<'_>,
        _object: Option<&'a Value>,
        _old: Option<&'a Value>,
    ) -> Option<AdmissionFuture<'a>> {
        let descriptor = &review.kind.descriptor;
        let immortal = review.operation == Operation::Delete
            && descriptor.is_namespace
            && IMMORTAL_NAMESPACES.contains(&review.name);
        immortal.then(|| reject(review.forbidden("this namespace may not be deleted")))
    }

    fn add_to_transaction<'a>(
        &'a self,
        review: &'a Review<'_>,
        _object: &'a Value,
        _old: Option<&'a Value>,
        transaction: &'a mut Transaction,
    ) -> Option<AdmissionFuture<'a>> {
        if review.operation != Operation::Create || !is_namespaced(review.request) {
            return None;
        }

        Some(Box::pin(async move {
            let (_, namespaces) = review.request.app.resource_named("", "v1", "namespaces")?;
            let namespace = active_namespace(review.request, review.name).await?;
            transaction.require(
                PreconditionReason::Namespace,
                namespaces.key("", namespace.name()),
                namespace.revision(),
            );
            Ok(())
        }))
    }
}

/// Access reviews are exempt, so that their response does not reveal whether a namespace exists.
fn is_namespaced(request: &ResourceRequest<'_>) -> bool {
    request.kind.descriptor.scope == Scope::Namespaced && request.kind.descriptor.backend != Backend::Review
}

/// Returns the request's namespace from the cache, or 404.
fn cached_namespace(request: &ResourceRequest<'_>) -> Result<Arc<Object>, ApiError> {
    let (_, namespaces) = request.app.resource_named("", "v1", "namespaces")?;
    let name = request.info.namespace;
    namespaces
        .view()?
        .get("", name)
        .ok_or_else(|| ApiError::not_found("", "namespaces", name))
}

/// Returns the request's namespace if it exists and is not terminating.
async fn active_namespace(request: &ResourceRequest<'_>, object: &str) -> Result<Arc<Object>, ApiError> {
    let namespace = match cached_namespace(request) {
        Ok(namespace) if !namespace.deleting() => namespace,
        _ => {
            // The namespace may have just been created through another front-end.
            fence(request.app, request.deadline).await?;
            cached_namespace(request)?
        }
    };
    if !namespace.deleting() {
        return Ok(namespace);
    }

    let descriptor = &request.kind.descriptor;
    let name = namespace.name();
    let reason = format!("unable to create new content in namespace {name} because it is being terminated");
    let error = ApiError::forbidden(descriptor.group, descriptor.plural, object, reason)
        .caused_by(Cause::Ordinary("clients create objects in a terminating namespace"));
    Err(error.with_cause("NamespaceTerminating", format!("namespace {name} is being terminated"), "metadata.namespace"))
}
