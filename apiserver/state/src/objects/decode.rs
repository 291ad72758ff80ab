//! Decodes a request body into an object of the expected kind, with the error messages of apimachinery's decoders.

use bytes::Bytes;
use kuorum_apiserver_http::audit;
use kuorum_apiserver_http::body::REQUEST_BYTES_MAX;
use kuorum_apiserver_http::request::info::group_version;
use kuorum_apiserver_http::request::negotiate::{Format, join};
use kuorum_apiserver_http::request::options::FieldValidation;
use kuorum_apiserver_http::status::{ApiError, go_package};
use kuorum_kinds::kind::Kind;
use kuorum_kinds::metadata::mistyped_type_meta;
use kuorum_kinds::registry::Registry;
use kuorum_kinds::wording::reword_decoding_error;
use kuorum_schema::Value;
use kuorum_schema::api::meta_v1::PartialObjectMetadata;
use kuorum_schema::codec::{self, DecodeError, Decoded, TypeMeta};
use kuorum_schema::patch::gofmt::quote;
use kuorum_schema::value::name;
use kuorum_schema::{Schema, catalog, cbor, gated, protobuf, yaml};

use crate::context::{ResourceRequest, Warnings};

/// Versions of action bodies that are still accepted although their group no longer serves them.
const OLD_VERSIONS: &[(&str, &str, &str)] = &[("policy", "v1beta1", "Eviction")];

/// What an audit event says in place of a decoder's message, which may quote the body.
const NOT_DECODED: &str = "the body cannot be decoded as the requested kind";

/// Returns the name of a group's scheme in kube-apiserver's error messages.
fn scheme(group: &str) -> &'static str {
    match group {
        "apiextensions.k8s.io" => "k8s.io/apiextensions-apiserver/pkg/apiserver/apiserver.go:55",
        "apiregistration.k8s.io" => "k8s.io/kube-aggregator/pkg/apiserver/scheme/scheme.go:28",
        _ => "pkg/api/legacyscheme/scheme.go:30",
    }
}

/// Returns the error for a custom resource without a `kind`.
fn missing_kind(json: &[u8]) -> String {
    format!("Object 'Kind' is missing in '{}'", String::from_utf8_lossy(json))
}

/// Returns the format of the request body. A missing content type means JSON; an unknown one fails with 415.
pub fn body_format(request: &ResourceRequest<'_>) -> Result<Format, ApiError> {
    let text = request
        .headers
        .get(http::header::CONTENT_TYPE)
        .and_then(|v| v.to_str().ok())
        .unwrap_or("");

    match text.split(';').next().unwrap_or("").trim().to_ascii_lowercase().as_str() {
        "" | "application/json" => Ok(Format::Json),
        "application/yaml" => Ok(Format::Yaml),
        "application/vnd.kubernetes.protobuf" => Ok(Format::Protobuf),
        "application/cbor" if request.offer.cbor => Ok(Format::Cbor),
        _ => Err(ApiError::unsupported_media_type(format!(
            "the body of the request was in an unknown format - accepted media types include: {}",
            join(request.offer.media_types())
        ))),
    }
}

/// The kind that a body is expected to have.
#[derive(Clone, Copy)]
pub struct ExpectedKind<'a> {
    pub group: &'a str,
    pub version: &'a str,
    pub kind: &'a str,
    pub schema: &'a Schema,
}

impl<'a> ExpectedKind<'a> {
    pub fn from_kind(kind: &'a Kind) -> Self {
        ExpectedKind {
            group: kind.descriptor.group,
            version: kind.descriptor.version,
            kind: kind.descriptor.kind,
            schema: &kind.schema,
        }
    }

    fn api_version(self) -> String {
        if self.group.is_empty() {
            self.version.to_owned()
        } else {
            format!("{}/{}", self.group, self.version)
        }
    }

    /// Rejects a body that has this `kind` and `version`. Upstream: `transformDecodeError`.
    fn cannot_handle(self, kind: &str, version: &str, reason: &str) -> ApiError {
        let message = format!("{kind} in version {} cannot be handled as a {}: {reason}", quote(version), self.kind);
        ApiError::bad_request(message).quoting_values(NOT_DECODED)
    }

    /// Rejects a body that has another `api_version`.
    fn version_mismatch(self, api_version: &str) -> ApiError {
        ApiError::bad_request(format!(
            "the API version in the data ({api_version}) does not match the expected API version ({})",
            self.api_version()
        ))
    }
}

/// Decodes a body of the requested kind, and sets its `kind` and `apiVersion`.
pub fn object(request: &ResourceRequest<'_>, body: &Bytes, validation: FieldValidation) -> Result<Value, ApiError> {
    replacement(request, body, validation, &Value::Null)
}

/// Like [`object`], for a body that replaces the stored object `old`, whose unchanged parts it shares.
pub fn replacement(
    request: &ResourceRequest<'_>,
    body: &Bytes,
    validation: FieldValidation,
    old: &Value,
) -> Result<Value, ApiError> {
    if request.kind.is_unstructured() {
        return decode_custom_resource(request, body, validation, old);
    }

    let served = request.app.kinds.load();
    let expected = ExpectedKind::from_kind(request.kind);
    let object =
        typed_replacement(&served.registry, body, body_format(request)?, expected, validation, request.warnings, old)?;
    request
        .kind
        .check_convertible(&object, old)
        .map_err(|reason| expected.cannot_handle(expected.kind, expected.version, &reason))?;
    Ok(object)
}

/// Decodes a custom resource. The body must have a `kind`; validation later checks that it is the right one.
fn decode_custom_resource(
    request: &ResourceRequest<'_>,
    body: &Bytes,
    validation: FieldValidation,
    old: &Value,
) -> Result<Value, ApiError> {
    let format = body_format(request)?;
    let expected = ExpectedKind::from_kind(request.kind);
    if format == Format::Protobuf {
        return Err(ApiError::unsupported_media_type(
            "the body of the request was in an unknown format - accepted media types include: application/json, application/yaml",
        ));
    }

    let meta = type_meta(body, format, expected)?;
    if meta.kind.is_empty() {
        return Err(unrecognized_error(expected, &missing_kind(body), body));
    }
    if meta.api_version != request.kind.api_version {
        return Err(expected.version_mismatch(&meta.api_version));
    }

    let cannot_handle = |reason: &str| expected.cannot_handle(&meta.kind, expected.version, reason);
    let DecodedBody { decoded, duplicate_keys } =
        decode(body, format, expected.schema, old).map_err(|error| cannot_handle(&error.to_string()))?;
    let decoded = well_formed(decoded).map_err(|reason| cannot_handle(&reason))?;
    apply_field_validation(&decoded, &duplicate_keys, validation, request.warnings)
        .map_err(|errors| cannot_handle(&format!("strict decoding error: {errors}")))?;
    audit::record_request_object(&decoded.value, |value| {
        let mut json = Vec::new();
        codec::encode(value, expected.schema, &mut json);
        json
    });
    Ok(decoded.value)
}

/// Rejects a custom resource that is [`Decoded::malformed`].
fn well_formed(mut decoded: Decoded) -> Result<Decoded, String> {
    decoded.malformed.take().map_or(Ok(decoded), Err)
}

/// Decodes a body of the expected kind.
pub fn typed(
    registry: &Registry,
    body: &Bytes,
    format: Format,
    expected: ExpectedKind<'_>,
    validation: FieldValidation,
    warnings: &Warnings,
) -> Result<Value, ApiError> {
    typed_replacement(registry, body, format, expected, validation, warnings, &Value::Null)
}

fn typed_replacement(
    registry: &Registry,
    body: &Bytes,
    format: Format,
    expected: ExpectedKind<'_>,
    validation: FieldValidation,
    warnings: &Warnings,
    old: &Value,
) -> Result<Value, ApiError> {
    let meta = type_meta(body, format, expected)?;
    let gvk = resolve_gvk(&meta.api_version, &meta.kind, expected).ok_or_else(|| {
        unrecognized_error(expected, &format!("unexpected GroupVersion string: {}", meta.api_version), body)
    })?;
    let (group, version, kind) = gvk;
    let same = group == expected.group
        && kind == expected.kind
        && (version == expected.version || OLD_VERSIONS.contains(&gvk));

    let cannot_handle = |reason: &str| expected.cannot_handle(kind, version, reason);
    if !same {
        let is_known = registry.kind(group, version, kind).is_some() || catalog().kind(group, version, kind).is_some();
        if group == expected.group && kind == expected.kind && is_known {
            return Err(wrong_version_error(registry, body, format, expected, &meta.api_version, warnings));
        }
        return Err(cannot_handle(&wrong_kind_message(gvk, expected, |schema| {
            decode(body, format, schema, &Value::Null).map(|body| body.decoded)
        })));
    }

    let release = registry.features().release();
    let DecodedBody { mut decoded, duplicate_keys } = decode(body, format, expected.schema, old)
        .map_err(|e| cannot_handle(&reword_decoding_error(&e.to_string(), release)))?;
    if format != Format::Protobuf {
        decoded
            .strict_errors
            .extend(gated::unknown_fields(&decoded.value, expected.schema, old, release));
    }

    apply_field_validation(&decoded, &duplicate_keys, validation, warnings)
        .map_err(|errors| cannot_handle(&format!("strict decoding error: {errors}")))?;
    let mut value = decoded.value;
    if let Value::Object(map) = &mut value {
        map.insert(name::API_VERSION, expected.api_version().into());
        map.insert(name::KIND, expected.kind.into());
    } else {
        value = kuorum_schema::json!({});
    }

    audit::record_request_object(&value, |value| {
        let mut defaulted = value.clone();
        if let Some(kind) = registry.known_kind(expected.group, expected.version, expected.kind) {
            // The write fails if that does not suffice.
            let _ = kind.default_within(&mut defaulted, REQUEST_BYTES_MAX);
        }
        let mut json = Vec::new();
        codec::encode(&defaulted, expected.schema, &mut json);
        json
    });
    Ok(value)
}

/// Whether a body has the expected `kind`, or none.
pub fn is_kind(body: &Bytes, format: Format, expected: ExpectedKind<'_>) -> bool {
    type_meta(body, format, expected).is_ok_and(|meta| meta.kind.is_empty() || meta.kind == expected.kind)
}

/// Returns a body's group, version and kind, defaulting to the expected ones. Returns `None` for a malformed
/// `apiVersion`.
fn resolve_gvk<'a>(
    api_version: &'a str,
    kind: &'a str,
    expected: ExpectedKind<'a>,
) -> Option<(&'a str, &'a str, &'a str)> {
    let (group, version) = if api_version.is_empty() {
        (expected.group, expected.version)
    } else {
        group_version(api_version)?
    };
    Some((group, version, if kind.is_empty() { expected.kind } else { kind }))
}

/// Builds the error message for a body of another kind. Go first decodes the body as that kind, so those errors take
/// precedence.
fn wrong_kind_message(
    (group, version, kind): (&str, &str, &str),
    expected: ExpectedKind<'_>,
    decode: impl FnOnce(&Schema) -> Result<Decoded, DecodeError>,
) -> String {
    let Some(schema) = catalog().kind(group, version, kind) else {
        let api_version = if group.is_empty() {
            version.to_owned()
        } else {
            format!("{group}/{version}")
        };
        let [kind, api_version, scheme] = [kind, api_version.as_str(), scheme(expected.group)].map(quote);
        return format!("no kind {kind} is registered for version {api_version} in scheme {scheme}");
    };

    match decode(&schema) {
        Err(error) => error.to_string(),
        Ok(_) => format!(
            "converting ({version}.{kind}) to ({}.{}): unknown conversion",
            go_package(expected.group),
            expected.kind
        ),
    }
}

/// Decodes a patched copy of `old`. If the patch changed its version, it is converted back; a changed kind is rejected.
pub fn patched(registry: &Registry, object: &Value, text: &[u8], kind: &Kind, old: &Value) -> Result<Decoded, String> {
    let expected = ExpectedKind::from_kind(kind);
    let decode = |schema: &Schema| codec::decode_update(text, schema, old);
    if mistyped_type_meta(object).is_some() {
        codec::type_meta(text).map_err(|reason| format!("couldn't get version/kind; json parse error: {reason}"))?;
    }

    if kind.is_unstructured() {
        if !object[name::KIND].is_set() {
            return Err(missing_kind(text));
        }
        // Custom resource validation reports a changed kind.
        return decode(expected.schema).map_err(|e| e.to_string()).and_then(well_formed);
    }

    let type_meta = PartialObjectMetadata::of(object);
    if type_meta.api_version().is_empty() {
        return Ok(as_internal_type(object));
    }

    let gvk = resolve_gvk(type_meta.api_version(), type_meta.kind(), expected);
    let Some(gvk) = gvk.filter(|gvk| *gvk != (expected.group, expected.version, expected.kind)) else {
        let decoded = decode(expected.schema).map_err(|e| e.to_string())?;
        return kind.check_convertible(&decoded.value, old).map(|()| decoded);
    };

    let (patched_group, patched_version, patched_kind) = gvk;
    let version = registry.known_kind(patched_group, patched_version, patched_kind);
    let Some(version) = version.filter(|other| other.storage_prefix == kind.storage_prefix) else {
        return Err(wrong_kind_message(gvk, expected, decode));
    };

    let mut decoded = decode(&version.schema).map_err(|e| e.to_string())?;
    version.to_storage(&mut decoded.value);
    kind.from_storage(&mut decoded.value);
    Ok(decoded)
}

/// Upstream decodes a patched object without an `apiVersion` into its internal type, whose fields have other names.
fn as_internal_type(object: &Value) -> Decoded {
    let keys = object.as_object().into_iter().flat_map(|members| members.keys());
    let unknown = keys
        .filter(|key| **key != name::API_VERSION && **key != name::KIND)
        .take(codec::STRICT_ERRORS_MAX);
    Decoded {
        strict_errors: unknown.map(|key| format!("unknown field {}", quote(key.as_str()))).collect(),
        ..Decoded::default()
    }
}

/// Rejects a body in another version of the kind, after warning about its unknown fields.
fn wrong_version_error(
    registry: &Registry,
    body: &Bytes,
    format: Format,
    expected: ExpectedKind<'_>,
    api_version: &str,
    warnings: &Warnings,
) -> ApiError {
    let (group, version) = group_version(api_version).unwrap_or_default();
    if let Some(kind) = registry.known_kind(group, version, expected.kind)
        && let Ok(DecodedBody { decoded, duplicate_keys }) = decode(body, format, &kind.schema, &Value::Null)
    {
        add_warnings(&decoded, &duplicate_keys, warnings);
    }
    expected.version_mismatch(api_version)
}

struct DecodedBody {
    decoded: Decoded,
    /// The errors for duplicate keys in YAML. The decoder cannot find them, because the parser keeps only the last.
    duplicate_keys: Vec<String>,
}

fn decode(body: &[u8], format: Format, schema: &Schema, old: &Value) -> Result<DecodedBody, DecodeError> {
    let mut duplicate_keys = Vec::new();
    let decoded = match format {
        Format::Json => codec::decode_update(body, schema, old)?,
        Format::Cbor => codec::decode_value(&cbor::decode_as(body, schema)?, schema)?,
        Format::Protobuf => {
            // Protobuf reports no unknown or duplicate fields.
            let value = protobuf::decode_update(protobuf::decode_envelope(body)?.raw, schema, old)?;
            Decoded { value, ..Decoded::default() }
        }
        Format::Yaml => {
            let document = yaml::to_json(body).map_err(|e| DecodeError::Syntax(e.to_string()))?;
            duplicate_keys = document.duplicates;
            codec::decode_value(&document.value, schema)?
        }
    };
    Ok(DecodedBody { decoded, duplicate_keys })
}

/// Applies `fieldValidation` to the strict decoding errors: ignores them, warns, or fails with the list.
fn apply_field_validation(
    decoded: &Decoded,
    duplicate_keys: &[String],
    validation: FieldValidation,
    warnings: &Warnings,
) -> Result<(), String> {
    match validation {
        FieldValidation::Ignore => {}
        FieldValidation::Warn => add_warnings(decoded, duplicate_keys, warnings),
        FieldValidation::Strict => {
            let mut errors = Vec::from_iter(yaml::duplicate_keys_error(duplicate_keys));
            errors.extend_from_slice(&decoded.strict_errors);
            if !errors.is_empty() {
                return Err(errors.join(", "));
            }
        }
    }
    Ok(())
}

/// Warns about each duplicate key and each strict decoding error. Upstream: `parseYAMLWarnings`.
fn add_warnings(decoded: &Decoded, duplicate_keys: &[String], warnings: &Warnings) {
    for error in duplicate_keys.iter().chain(&decoded.strict_errors) {
        warnings.add(error.clone());
    }
}

/// Extracts `apiVersion` and `kind` from an arbitrary body.
fn type_meta(body: &Bytes, format: Format, expected: ExpectedKind<'_>) -> Result<TypeMeta, ApiError> {
    let version_kind = |e: DecodeError| {
        unrecognized_error(expected, &format!("couldn't get version/kind; json parse error: {e}"), body)
    };

    let is_custom = expected.schema.as_object().is_some_and(|object| object.embedded_resource());
    let read = if is_custom { codec::exact_type_meta } else { codec::type_meta };
    match format {
        Format::Json => read(body).map_err(version_kind),
        Format::Protobuf => {
            let envelope =
                protobuf::decode_envelope(body).map_err(|e| unrecognized_error(expected, &e.to_string(), body))?;
            Ok(envelope.type_meta)
        }
        Format::Cbor => {
            let reason = |e: DecodeError| format!("unable to determine group/version/kind: {e}");
            let value = cbor::decode(body).map_err(|e| unrecognized_error(expected, &reason(e), body))?;
            read(value.to_string().as_bytes()).map_err(version_kind)
        }
        Format::Yaml => {
            let value = yaml::to_json(body).map_err(|e| unrecognized_error(expected, &e.to_string(), body))?;
            read(value.value.to_string().as_bytes()).map_err(version_kind)
        }
    }
}

fn unrecognized_error(expected: ExpectedKind<'_>, reason: &str, body: &[u8]) -> ApiError {
    ApiError::bad_request(format!(
        "the object provided is unrecognized (must be of type {}): {reason} ({})",
        expected.kind,
        codec::summarize(body)
    ))
    .quoting_values(NOT_DECODED)
}
