//! PATCH: JSON Patch, JSON merge patch, strategic merge patch and server-side apply, each to the newest version of the
//! object.

use bytes::Bytes;
use kuorum_apiserver_admission::Chain;
use kuorum_apiserver_http::audit;
use kuorum_apiserver_http::body::Payload;
use kuorum_apiserver_http::request::negotiate::Format;
use kuorum_apiserver_http::request::options::{FieldValidation, WriteOperation, WriteOptions};
use kuorum_apiserver_http::response::Response;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::context::ResourceRequest;
use kuorum_apiserver_state::objects::identity::{check_name, ensure_namespace_matches};
use kuorum_apiserver_state::objects::{CurrentObject, decode, managed_fields};
use kuorum_apiserver_state::response::api_response;
use kuorum_kinds::field::FieldError;
use kuorum_kinds::kind::Kind;
use kuorum_kinds::metadata::object_meta;
use kuorum_kinds::wording::reword_decoding_error;
use kuorum_schema::Value;
use kuorum_schema::bug::OrReportBug;
use kuorum_schema::changes::Change;
use kuorum_schema::patch::{JsonPatch, MergePatch, PatchError, StrategicPatch, strategic};
use kuorum_schema::{codec, gated};
use serde::de::IgnoredAny;

use super::apply::ApplyConfiguration;
use crate::write::{Write, WriteIntent};

/// The decoded body of a PATCH request.
pub enum PatchBody {
    Patch(Patch),
    Apply(ApplyConfiguration),
}

/// A patch that edits the stored object.
pub enum Patch {
    /// Error messages quote the values of the patch from its text.
    Json(JsonPatch, Bytes),
    Merge(MergePatch),
    Strategic(StrategicPatch),
}

/// The patch type, as given by the content type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PatchType {
    Json,
    Merge,
    Strategic,
    /// An apply configuration in YAML or CBOR.
    Apply(Format),
}

/// Custom resources do not support strategic merge patch, which needs the merge keys of a Go type.
const CUSTOM_TYPES: &str = "the body of the request was in an unknown format - accepted media types include: application/json-patch+json, application/merge-patch+json, application/apply-patch+yaml";

/// Returns the patch type, or fails with 415. The comparison is case-sensitive, as in upstream's router.
fn patch_type(request: &ResourceRequest<'_>) -> Result<PatchType, ApiError> {
    let text = request
        .headers
        .get(http::header::CONTENT_TYPE)
        .and_then(|v| v.to_str().ok())
        .unwrap_or("");

    let custom = request.kind.is_unstructured();
    match text.split(';').next().unwrap_or("").trim() {
        "application/json-patch+json" => Ok(PatchType::Json),
        "application/merge-patch+json" => Ok(PatchType::Merge),
        "application/strategic-merge-patch+json" if !custom => Ok(PatchType::Strategic),
        "application/apply-patch+yaml" => Ok(PatchType::Apply(Format::Yaml)),
        "application/apply-patch+cbor" if request.offer.cbor => Ok(PatchType::Apply(Format::Cbor)),
        _ if custom => {
            let cbor = if request.offer.cbor { ", application/apply-patch+cbor" } else { "" };
            Err(ApiError::unsupported_media_type(format!("{CUSTOM_TYPES}{cbor}")))
        }
        _ => Err(ApiError::unsupported_media_type("415: Unsupported Media Type").with_details(Default::default())),
    }
}

/// Patches an object, or its status.
pub async fn patch(request: &ResourceRequest<'_>, admission: &Chain, payload: Payload) -> Result<Response, ApiError> {
    let (patch, options) = read_patch(request, payload).await?;
    let manager = managed_fields::manager_name(request.headers, &options);
    let write = match patch {
        PatchBody::Apply(_) => Write::new(request, admission, &options, WriteIntent::CreateOrUpdate),
        PatchBody::Patch(_) => Write {
            manager: Some(&manager),
            ..Write::new(request, admission, &options, WriteIntent::Update)
        },
    };

    let decode = |current: Option<&CurrentObject>| {
        let mut object = match (&patch, current) {
            (PatchBody::Apply(config), current) => {
                config.apply_to_current(request, write.subresource, current, &options)?
            }
            (_, None) => return Err(ApiError::no_such_path()),
            (PatchBody::Patch(patch), Some(current)) => apply(request, patch, &current.value, request.kind, &options)?,
        };
        check_convertible(request, &patch, &object, current.map_or(&Value::Null, |current| &current.value))?;
        ensure_namespace_matches(request, &mut object)?;
        check_name(request, &object)?;
        Ok(object)
    };
    let written = write.run(&decode).await?;
    api_response::object(request, written.code, written.json)
}

/// Upstream converts the result of an apply or a strategic merge last, and has no status for that error.
fn check_convertible(
    request: &ResourceRequest<'_>,
    patch: &PatchBody,
    new: &Value,
    old: &Value,
) -> Result<(), ApiError> {
    let Err(mut message) = request.kind.check_convertible(new, old) else {
        return Ok(());
    };

    if let PatchBody::Apply(config) = patch {
        let meta = object_meta(&config.object);
        let kind = request.kind;
        let object =
            format!("{}/{}; {}, Kind={}", meta.namespace(), meta.name(), kind.api_version, kind.descriptor.kind);
        message = format!("failed to convert to unversioned ({object}): {message}");
    }
    Err(patch_error(PatchError::Internal(message)))
}

/// Reads and decodes the patch of a request, and its options.
pub async fn read_patch(
    request: &ResourceRequest<'_>,
    payload: Payload,
) -> Result<(PatchBody, WriteOptions), ApiError> {
    let kind = patch_type(request)?;
    let body = request.base.read_body(payload).await?;
    audit::record_request_body(&body);

    let operation = if matches!(kind, PatchType::Apply(_)) {
        WriteOperation::Apply
    } else {
        WriteOperation::Patch
    };
    let options = WriteOptions::parse(request.query, operation)?;
    let rejection = |error| {
        let checks_syntax = request.app.features().has(Change::PATCH_SYNTAX_MESSAGES);
        if checks_syntax && serde_json::from_slice::<IgnoredAny>(&body).is_err() {
            return ApiError::bad_request("invalid JSON patch");
        }
        patch_error(error)
    };

    let patch = match kind {
        PatchType::Json => PatchBody::Patch(Patch::Json(JsonPatch::decode(&body).map_err(rejection)?, body.clone())),
        PatchType::Merge => PatchBody::Patch(Patch::Merge(MergePatch::decode(&body).map_err(rejection)?)),
        PatchType::Strategic => PatchBody::Patch(Patch::Strategic(StrategicPatch::decode(&body).map_err(rejection)?)),
        PatchType::Apply(Format::Cbor) => PatchBody::Apply(ApplyConfiguration::decode_cbor(request, &body)?),
        PatchType::Apply(_) => PatchBody::Apply(ApplyConfiguration::decode(request, &body)?),
    };
    Ok((patch, options))
}

impl Patch {
    /// Returns what an error message shows: the patched object, or for a strategic merge the patch itself.
    fn format(&self, object: &Value, kind: &Kind) -> String {
        let json = match self {
            Patch::Json(patch, text) => patch.format_patched(text, object, &kind.schema),
            Patch::Merge(patch) => patch.format_patched(object, &kind.schema),
            Patch::Strategic(patch) => return patch.to_go_string(object, &kind.schema),
        };
        // The patch itself may be what has failed.
        String::from_utf8(json.unwrap_or_default()).or_report_bug()
    }
}

/// Applies a patch to an object of a kind and decodes the result by the rules of a request body. The result shares its
/// unchanged parts with `old`.
pub fn apply(
    request: &ResourceRequest<'_>,
    patch: &Patch,
    old: &Value,
    kind: &Kind,
    options: &WriteOptions,
) -> Result<Value, ApiError> {
    let schema = &kind.schema;
    let object = codec::serialized(old, schema);
    let mut strict_errors = match patch {
        Patch::Json(p, _) => p.strict_errors.clone(),
        Patch::Merge(p) => p.strict_errors.clone(),
        Patch::Strategic(p) => p.strict_errors.clone(),
    };
    let mut patched = match patch {
        Patch::Json(p, _) => p.apply(object.clone()).map_err(patch_error)?,
        Patch::Merge(p) => p.apply(object.clone()).map_err(patch_error)?,
        Patch::Strategic(p) => p.apply(object.clone(), schema).map_err(patch_error)?,
    };

    let decode_json = |patched: &Value, json: Vec<u8>| {
        let decode = |json: &[u8]| decode::patched(&request.app.kinds.load().registry, patched, json, kind, old);
        // Which error comes first depends on the order of the keys in upstream's text.
        decode(&json).map_err(|error| decode(patch.format(&object, kind).as_bytes()).err().unwrap_or(error))
    };
    let decoded = match patch {
        // A strategic merge keeps the object's type, even if the patch names another.
        Patch::Strategic(_) => strategic::convert(&mut patched, schema, old),
        Patch::Json(p, _) => decode_json(&patched, p.print(&patched)),
        Patch::Merge(p) => decode_json(&patched, p.print(&patched)),
    };

    let invalid = |message: &str| {
        let error = FieldError::invalid("patch", &patch.format(&object, kind).into(), message);
        ApiError::invalid("", "", "", &[error])
    };

    let release = request.app.features().release();
    let mut decoded = decoded.map_err(|message| invalid(&reword_decoding_error(&message, release)))?;
    strict_errors.append(&mut decoded.strict_errors);
    strict_errors.extend(gated::unknown_fields(&decoded.value, schema, old, release));

    match options.field_validation {
        FieldValidation::Ignore => {}
        FieldValidation::Warn => strict_errors.into_iter().for_each(|e| request.warnings.add(e)),
        FieldValidation::Strict if strict_errors.is_empty() => {}
        FieldValidation::Strict => {
            return Err(invalid(&format!("strict decoding error: {}", strict_errors.join(", "))));
        }
    }

    let mut object = if decoded.value.is_object() {
        decoded.value
    } else {
        kuorum_schema::json!({})
    };
    kind.set_type_meta(&mut object);
    managed_fields::preserve_managed_fields_reset(kind, &patched, &mut object);
    Ok(object)
}

fn patch_error(error: PatchError) -> ApiError {
    match error {
        PatchError::BadRequest(message) => ApiError::bad_request(message).quoting_values("the patch is malformed"),
        PatchError::TooLarge(message) => ApiError::too_large(format!("Request entity too large: {message}")),
        PatchError::Unprocessable(_) | PatchError::TestFailed(_) => {
            tracing::debug!(message = %error, "patch does not apply");
            ApiError::unprocessable()
        }
        PatchError::Internal(message) => {
            ApiError::plain_500(message).quoting_values("the patch does not fit the object")
        }
    }
}
