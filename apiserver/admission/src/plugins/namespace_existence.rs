//! The NamespaceExists and NamespaceAutoProvision plugins, which handle requests for a namespace that does not exist.

use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::context::ResourceRequest;
use kuorum_apiserver_state::loopback::Client;
use kuorum_apiserver_state::objects::fence;
use kuorum_schema::api::core_v1::Namespace;
use kuorum_schema::api::meta_v1::ObjectMeta;
use kuorum_schema::{Value, object};

use crate::lister::is_namespace_missing;
use crate::{AdmissionFuture, Operation, Plugin, Review};

/// Rejects writes to a missing namespace.
pub struct NamespaceExists;
/// Creates a missing namespace.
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
    ) -> Option<AdmissionFuture<'a>> {
        if review.operation == Operation::Connect || !is_namespace_missing(review) {
            return None;
        }

        Some(Box::pin(async move {
            fence(review.request.app, review.request.deadline).await?;
            let (_, namespaces) = review.request.app.resource_named("", "v1", "namespaces")?;
            if namespaces.view()?.get("", review.namespace).is_none() {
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
    ) -> Option<AdmissionFuture<'a>> {
        if review.operation != Operation::Create || review.dry_run || !is_namespace_missing(review) {
            return None;
        }
        let request = review.request;
        Some(Box::pin(create_namespace(request, review.namespace)))
    }
}

async fn create_namespace(request: &ResourceRequest<'_>, name: &str) -> Result<(), ApiError> {
    let namespace = object!(Namespace {
        API_VERSION: "v1",
        KIND: "Namespace",
        METADATA: ObjectMeta { NAME: name }
    });
    match Client::new(request.app.clone()).post("/api/v1/namespaces", &namespace).await {
        Ok(_) => Ok(()),
        // The namespace was created concurrently.
        Err(error) if error.code == 409 => Ok(()),
        Err(error) => Err(ApiError::internal(&error).with_advice(error.advice)),
    }
}
