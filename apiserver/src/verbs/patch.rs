//! PATCH: JSON Patch, JSON merge patch, strategic merge patch and server-side apply, each to the newest version of the
//! object.

use kuorum_kinds::field::FieldError;
use kuorum_kinds::kind::Kind;
use kuorum_schema::patch::{JsonPatch, MergePatch, PatchError, StrategicPatch, show, strategic};
use serde_json::Value;

use super::apply::Configuration;
use crate::admission::Chain;
use crate::answer::reply;
use crate::audit;
use crate::body::Payload;
use crate::call::{Call, Response};
use crate::objects::identity::{check_name, match_namespace};
use crate::objects::{Current, Objects, decode, ownership};
use crate::request::negotiate::Format;
use crate::request::options::{FieldValidation, WriteOptions, Writing};
use crate::status::ApiError;
use crate::write::{Intent, Write};

/// A decoded patch of any type.
pub enum Patch {
    Json(JsonPatch),
    Merge(MergePatch),
    Strategic(StrategicPatch),
    Apply(Configuration),
}

/// The types of patches by their content type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PatchType {
    Json,
    Merge,
    Strategic,
    /// A configuration, in YAML or in CBOR.
    Apply(Format),
}

/// A custom resource has no Go type that would say how lists are merged.
const CUSTOM_TYPES: &str = "the body of the request was in an unknown format - accepted media types include: application/json-patch+json, application/merge-patch+json, application/apply-patch+yaml";

/// The type of a patch; a content type that is none of them is 415. Compared as spelled, as the router does.
fn patch_type(call: &Call<'_>) -> Result<PatchType, ApiError> {
    let text = call.headers.get(http::header::CONTENT_TYPE).and_then(|v| v.to_str().ok()).unwrap_or("");
    let custom = call.kind.is_unstructured();
    match text.split(';').next().unwrap_or("").trim() {
        "application/json-patch+json" => Ok(PatchType::Json),
        "application/merge-patch+json" => Ok(PatchType::Merge),
        "application/strategic-merge-patch+json" if !custom => Ok(PatchType::Strategic),
        "application/apply-patch+yaml" => Ok(PatchType::Apply(Format::Yaml)),
        "application/apply-patch+cbor" if call.offer.cbor => Ok(PatchType::Apply(Format::Cbor)),
        _ if custom => Err(ApiError::unsupported_media_type(CUSTOM_TYPES)),
        _ => Err(ApiError::unsupported_media_type("415: Unsupported Media Type").with_details(Default::default())),
    }
}

/// Patches an object, or its status.
pub async fn patch(call: &Call<'_>, admission: &Chain, payload: Payload) -> Result<Response, ApiError> {
    let (patch, options) = read(call, payload).await?;
    let manager = ownership::manager(call.headers, &options);
    let write = match patch {
        Patch::Apply(_) => Write::new(call, admission, &options, Intent::ChangeOrCreate),
        _ => Write { manager: Some(&manager), ..Write::new(call, admission, &options, Intent::Change) },
    };
    let objects = Objects::of(call)?;
    let decode = |current: Option<&Current>| {
        let mut object = match (&patch, current) {
            (Patch::Apply(config), current) => config.produce(call, write.subresource, current, &options)?,
            (_, None) => return Err(ApiError::no_such_path()),
            (patch, Some(current)) => apply(call, patch, &objects.printed(&current.object)?, call.kind, &options)?,
        };
        match_namespace(call, &mut object)?;
        check_name(call, &object)?;
        Ok(object)
    };
    let written = write.run(&decode).await?;
    reply::object(call, written.code, written.json)
}

/// Reads and decodes the patch of a request, and its options.
pub async fn read(call: &Call<'_>, payload: Payload) -> Result<(Patch, WriteOptions), ApiError> {
    let kind = patch_type(call)?;
    let body = payload.read().await?;
    audit::request_body(&body);
    let writing = if matches!(kind, PatchType::Apply(_)) { Writing::Apply } else { Writing::Patch };
    let options = WriteOptions::parse(call.query, writing)?;
    let patch = match kind {
        PatchType::Json => Patch::Json(JsonPatch::decode(&body).map_err(patch_error)?),
        PatchType::Merge => Patch::Merge(MergePatch::decode(&body).map_err(patch_error)?),
        PatchType::Strategic => Patch::Strategic(StrategicPatch::decode(&body).map_err(patch_error)?),
        PatchType::Apply(Format::Cbor) => Patch::Apply(Configuration::decode_cbor(&body)?),
        PatchType::Apply(_) => Patch::Apply(Configuration::decode(&body)?),
    };
    Ok((patch, options))
}

/// Applies a patch to an object of a kind and decodes the result by the rules of a request body.
pub fn apply(
    call: &Call<'_>,
    patch: &Patch,
    object: &Value,
    kind: &Kind,
    options: &WriteOptions,
) -> Result<Value, ApiError> {
    let schema = &kind.schema;
    let (mut patched, mut strict_errors) = match patch {
        Patch::Json(p) => (p.apply(object.clone()).map_err(patch_error)?, p.strict_errors.clone()),
        Patch::Merge(p) => (p.apply(object.clone()).map_err(patch_error)?, p.strict_errors.clone()),
        Patch::Strategic(p) => (p.apply(object.clone(), schema).map_err(patch_error)?, p.strict_errors.clone()),
        Patch::Apply(_) => return Err(ApiError::internal("a configuration is not merged like a patch")),
    };
    let decoded = match patch {
        // Merged into the type of the object, whatever the patch calls it.
        Patch::Strategic(_) => strategic::convert(&mut patched, schema),
        Patch::Json(p) => decode::patched(&call.app.kinds.load().registry, &patched, &p.print(&patched), kind),
        Patch::Merge(p) => decode::patched(&call.app.kinds.load().registry, &patched, &p.print(&patched), kind),
        Patch::Apply(_) => Err(String::new()),
    };
    // How messages show the patch: the patched object, or for a strategic one the patch itself, as Go prints it.
    let shown = || match patch {
        Patch::Strategic(p) => p.shown(),
        Patch::Json(p) => show(object, &patched, schema, &p.opened()),
        Patch::Merge(p) => show(object, &patched, schema, &p.opened()),
        Patch::Apply(_) => String::new(),
    };
    let refused = |why: &str| {
        let error = FieldError::invalid("patch", &shown().into(), why);
        ApiError::invalid("", "", "", &[error])
    };
    let mut decoded = decoded.map_err(|why| refused(&why))?;
    strict_errors.append(&mut decoded.strict_errors);
    match options.field_validation {
        FieldValidation::Ignore => {}
        FieldValidation::Warn => strict_errors.into_iter().for_each(|e| call.warnings.add(e)),
        FieldValidation::Strict if strict_errors.is_empty() => {}
        FieldValidation::Strict => {
            return Err(refused(&format!("strict decoding error: {}", strict_errors.join(", "))));
        }
    }
    let mut object = if decoded.value.is_object() { decoded.value } else { serde_json::json!({}) };
    kind.set_type_meta(&mut object);
    ownership::keep_order_to_forget(&patched, &mut object);
    Ok(object)
}

fn patch_error(error: PatchError) -> ApiError {
    match error {
        PatchError::BadRequest(why) => ApiError::bad_request(why),
        PatchError::TooLarge(why) => ApiError::too_large(format!("Request entity too large: {why}")),
        PatchError::Unprocessable(why) => {
            tracing::debug!(%why, "patch does not apply");
            ApiError::new(
                http::StatusCode::UNPROCESSABLE_ENTITY,
                "Invalid",
                "the server rejected our request due to an error in our request",
            )
            .with_details(Default::default())
        }
        PatchError::Internal(why) => ApiError::plain_500(why),
    }
}
