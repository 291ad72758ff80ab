//! The authentication and authorization review resources, which are evaluated but not stored.

mod access;
mod rules;
mod self_subject;
mod token;

use bytes::Bytes;
use http::StatusCode;
use kuorum_apiserver_admission::{Chain, Operation, Review};
use kuorum_apiserver_http::response::Response;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::clock::now;
use kuorum_apiserver_state::context::ResourceRequest;
use kuorum_apiserver_state::objects::identity::ensure_namespace_matches;
use kuorum_apiserver_state::response::api_response;
use kuorum_kinds::metadata::{object_meta, object_meta_mut};
use kuorum_schema::value::name::{METADATA, SPEC, STATUS};
use kuorum_schema::{Value, codec, gated, json};

/// Admits a review, fills in its status and responds with it.
pub async fn create(
    request: &ResourceRequest<'_>,
    admission: &Chain,
    mut review: Value,
    dry_run: bool,
) -> Result<Response, ApiError> {
    run_admission(request, admission, &mut review, dry_run).await?;
    reset_metadata(request, &mut review)?;
    gated::drop_disabled(&mut review, &request.kind.schema, &Value::Null, request.app.features());
    let status = match request.kind.descriptor.kind {
        "SelfSubjectReview" => self_subject::status(request),
        "TokenReview" => token::status(request, &review).await?,
        "SelfSubjectAccessReview" => access::self_status(request, &review).await?,
        "SubjectAccessReview" | "LocalSubjectAccessReview" => access::subject_status(request, &review).await?,
        "SelfSubjectRulesReview" => rules::status(request, &review)?,
        other => return Err(ApiError::internal(format!("{other} is not a supported review kind"))),
    };

    if request.kind.descriptor.kind == "SelfSubjectRulesReview" {
        // kube-apiserver responds to this review with a new object.
        review[METADATA] = json!({});
        review[SPEC] = json!({});
    }

    review[STATUS] = status;
    let mut out = Vec::with_capacity(512);
    codec::encode(&review, &request.kind.schema, &mut out);
    api_response::object(request, StatusCode::CREATED, Bytes::from(out))
}

/// Runs admission. Webhooks see a review like any other create, with its name and the request's namespace.
async fn run_admission(
    request: &ResourceRequest<'_>,
    admission: &Chain,
    object: &mut Value,
    dry_run: bool,
) -> Result<(), ApiError> {
    ensure_namespace_matches(request, object)?;
    let name = object_meta(object).name().to_owned();
    let mut review = Review::new(request, Operation::Create, dry_run).with_name(&name);
    admission.admit(&mut review, Some(object), None).await?;
    admission.validate(&review, Some(object), None).await
}

/// Sets the metadata of the response.
fn reset_metadata(request: &ResourceRequest<'_>, review: &mut Value) -> Result<(), ApiError> {
    if request.kind.descriptor.kind == "SelfSubjectReview" {
        // kube-apiserver responds with a new object.
        review[METADATA] = json!({});
        object_meta_mut(review).creation_timestamp_mut().set(now());
        return Ok(());
    }
    ensure_namespace_matches(request, review)
}

/// Clears the system-managed metadata, which neither the field manager nor admission may see.
pub fn clear_system_metadata(review: &mut Value) {
    let meta = object_meta_mut(review);
    meta.creation_timestamp_mut().remove();
    meta.deletion_timestamp_mut().remove();
    meta.deletion_grace_period_seconds_mut().remove();
    meta.self_link_mut().remove();
    meta.uid_mut().remove();
}
