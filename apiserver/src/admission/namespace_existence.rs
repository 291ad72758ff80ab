//! NamespaceExists and NamespaceAutoProvision: what to do about a namespace that is not there.

use kuorum_kinds::row::Scope;
use serde_json::{Value, json};

use super::{Operation, Plugin, Review, Verdict};
use crate::call::Call;
use crate::loopback::Client;
use crate::objects::fence;
use crate::status::ApiError;

/// Refuses to write into it.
pub struct NamespaceExists;
/// Makes it.
pub struct NamespaceAutoProvision;

impl Plugin for NamespaceExists {
    fn name(&self) -> &'static str {
        "NamespaceExists"
    }

    fn validate<'a>(
        &'a self,
        review: &'a Review<'_>,
        _object: Option<&'a Value>,
        _old: Option<&'a Value>,
    ) -> Option<Verdict<'a>> {
        if review.operation == Operation::Connect || !is_missing(review) {
            return None;
        }
        Some(Box::pin(async move {
            fence(review.call.app, review.call.deadline).await?;
            if is_missing(review) {
                return Err(ApiError::not_found("", "namespaces", review.namespace));
            }
            Ok(())
        }))
    }
}

impl Plugin for NamespaceAutoProvision {
    fn name(&self) -> &'static str {
        "NamespaceAutoProvision"
    }

    fn admit<'a>(
        &'a self,
        review: &'a mut Review<'_>,
        _object: Option<&'a mut Value>,
        _old: Option<&'a Value>,
    ) -> Option<Verdict<'a>> {
        if review.operation != Operation::Create || review.dry_run || !is_missing(review) {
            return None;
        }
        let call = review.call;
        Some(Box::pin(provide(call, review.namespace)))
    }
}

async fn provide(call: &Call<'_>, name: &str) -> Result<(), ApiError> {
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}});
    match Client::new(call.app.clone()).post("/api/v1/namespaces", &namespace).await {
        Ok(_) => Ok(()),
        // Somebody else made it.
        Err(refused) if refused.code == 409 => Ok(()),
        Err(refused) => Err(ApiError::internal(refused)),
    }
}

/// Whether the cache lacks the namespace that a namespaced object goes to.
fn is_missing(review: &Review<'_>) -> bool {
    if review.namespace.is_empty() || review.kind.row.scope != Scope::Namespaced {
        return false;
    }
    let namespaces = review.call.app.resource_named("", "v1", "namespaces");
    !namespaces.is_ok_and(|(_, namespaces)| namespaces.get("", review.namespace).is_some())
}
