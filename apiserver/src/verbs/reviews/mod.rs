//! Reviews: questions that are answered and not stored, one file each. Who am I, whose token is this, may they do that?

mod access;
mod rules;
mod self_subject;
mod token;

use bytes::Bytes;
use http::StatusCode;
use kuorum_kinds::value as json;
use kuorum_schema::codec;
use kuorum_schema::fields::{put_managed, take_managed};
use serde_json::{Value, json};

use crate::admission::{Chain, Operation, Review};
use crate::answer::reply;
use crate::call::{Call, Response};
use crate::clock::now;
use crate::objects::identity::match_namespace;
use crate::status::ApiError;

/// Admits a review, fills in its status and responds with it.
pub async fn create(
    call: &Call<'_>,
    admission: &Chain,
    mut review: Value,
    dry_run: bool,
) -> Result<Response, ApiError> {
    admit(call, admission, &mut review, dry_run).await?;
    prepare(call, &mut review)?;
    let status = match call.kind.row.kind {
        "SelfSubjectReview" => self_subject::status(call),
        "TokenReview" => token::status(call, &review).await?,
        "SelfSubjectAccessReview" => access::own(call, &review).await?,
        "SubjectAccessReview" | "LocalSubjectAccessReview" => access::of_subject(call, &review).await?,
        "SelfSubjectRulesReview" => rules::status(call, &review)?,
        other => return Err(ApiError::internal(format!("{other} is not answered by this server"))),
    };
    if call.kind.row.kind == "SelfSubjectRulesReview" {
        // The real server answers this one with a new object.
        json::set(&mut review, "metadata", json!({}));
        json::set(&mut review, "spec", json!({}));
    }
    json::set(&mut review, "status", status);
    let mut out = Vec::with_capacity(512);
    codec::encode(&review, &call.kind.schema, &mut out);
    reply::object(call, StatusCode::CREATED, Bytes::from(out))
}

/// Webhooks see a review like any other new object: with its name, and in the namespace of the request.
async fn admit(call: &Call<'_>, admission: &Chain, object: &mut Value, dry_run: bool) -> Result<(), ApiError> {
    match_namespace(call, object)?;
    let name = json::text(object, "metadata.name").to_owned();
    let mut request = Review::new(call, Operation::Create, dry_run).named(&name);
    admission.admit(&mut request, Some(object), None).await?;
    admission.validate(&request, Some(object), None).await
}

/// Metadata of a review, without what the system alone sets.
fn prepare(call: &Call<'_>, review: &mut Value) -> Result<(), ApiError> {
    if call.kind.row.group == "authorization.k8s.io" {
        if let Some(meta) = json::existing(review, "metadata") {
            for key in ["creationTimestamp", "deletionTimestamp", "deletionGracePeriodSeconds", "selfLink", "uid"] {
                json::remove(meta, key);
            }
        }
        return match_namespace(call, review);
    }
    // The others ignore what was sent; a TokenReview shows who asked.
    let owners = take_managed(review);
    json::set(review, "metadata", json!({}));
    if call.kind.row.kind == "TokenReview" {
        put_managed(review, owners);
    }
    if call.kind.row.kind == "SelfSubjectReview"
        && let Some(meta) = json::child(review, "metadata")
    {
        json::set(meta, "creationTimestamp", now());
    }
    Ok(())
}
