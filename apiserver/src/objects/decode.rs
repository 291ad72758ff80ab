//! From a request body to an object of the expected kind, with the refusals of apimachinery's decoders.

use bytes::Bytes;
use kuorum_kinds::kind::Kind;
use kuorum_kinds::registry::Registry;
use kuorum_kinds::value as json;
use kuorum_schema::codec::{self, DecodeError, Decoded, TypeMeta};
use kuorum_schema::{Schema, catalog, cbor, protobuf, yaml};
use serde_json::Value;

use crate::audit;
use crate::call::{Call, Warnings};
use crate::request::info::group_version;
use crate::request::negotiate::{Format, join};
use crate::request::options::FieldValidation;
use crate::status::{ApiError, package};

/// Versions of action bodies that are still taken, although their group no longer serves them.
const OLD_VERSIONS: &[(&str, &str, &str)] = &[("policy", "v1beta1", "Eviction")];

/// Where the real server keeps its types, as its messages say.
const SCHEME: &str = "pkg/api/legacyscheme/scheme.go:30";

/// The format of a request body; an absent content type is JSON, an unknown one 415.
pub fn format(call: &Call<'_>) -> Result<Format, ApiError> {
    let text = call.headers.get(http::header::CONTENT_TYPE).and_then(|v| v.to_str().ok()).unwrap_or("");
    match text.split(';').next().unwrap_or("").trim().to_ascii_lowercase().as_str() {
        "" | "application/json" => Ok(Format::Json),
        "application/yaml" => Ok(Format::Yaml),
        "application/vnd.kubernetes.protobuf" => Ok(Format::Protobuf),
        "application/cbor" if call.offer.cbor => Ok(Format::Cbor),
        _ => Err(ApiError::unsupported_media_type(format!(
            "the body of the request was in an unknown format - accepted media types include: {}",
            join(call.offer.media_types())
        ))),
    }
}

/// What a body is expected to be.
#[derive(Clone, Copy)]
pub struct Expected<'a> {
    pub group: &'a str,
    pub version: &'a str,
    pub kind: &'a str,
    pub schema: &'a Schema,
}

impl<'a> Expected<'a> {
    pub fn of(kind: &'a Kind) -> Self {
        Expected { group: kind.row.group, version: kind.row.version, kind: kind.row.kind, schema: &kind.schema }
    }
}

/// Decodes a body of the call's kind. `kind` and `apiVersion` are set in the result.
pub fn object(call: &Call<'_>, body: &Bytes, validation: FieldValidation) -> Result<Value, ApiError> {
    if call.kind.is_unstructured() {
        return custom(call, body, validation);
    }
    let served = call.app.kinds.load();
    let expected = Expected::of(call.kind);
    typed(&served.registry, body, format(call)?, expected, validation, call.warnings)
}

/// Decodes a custom resource, which must say what it is: whether it is of the call's kind is for its validation.
fn custom(call: &Call<'_>, body: &Bytes, validation: FieldValidation) -> Result<Value, ApiError> {
    let (format, expected) = (format(call)?, Expected::of(call.kind));
    if format == Format::Protobuf {
        return Err(ApiError::unsupported_media_type(
            "the body of the request was in an unknown format - accepted media types include: application/json, application/yaml",
        ));
    }
    let meta = type_meta(body, format, expected)?;
    if meta.kind.is_empty() {
        let why = format!("Object 'Kind' is missing in '{}'", String::from_utf8_lossy(body));
        return Err(unrecognized(expected, &why, body));
    }
    let wanted = &call.kind.api_version;
    if meta.api_version != *wanted {
        return Err(ApiError::bad_request(format!(
            "the API version in the data ({}) does not match the expected API version ({wanted})",
            meta.api_version
        )));
    }
    let cannot = |why: &str| {
        let (kind, version) = (&meta.kind, expected.version);
        ApiError::bad_request(format!("{kind} in version {version:?} cannot be handled as a {}: {why}", expected.kind))
    };
    let decoded = decode(body, format, expected.schema).map_err(|e| cannot(&e.to_string()))?;
    strict(&decoded, validation, call.warnings)
        .map_err(|errors| cannot(&format!("strict decoding error: {errors}")))?;
    audit::request_object(&decoded.value, |value| {
        let mut json = Vec::new();
        codec::encode(value, expected.schema, &mut json);
        json
    });
    Ok(decoded.value)
}

/// Decodes a body of the expected kind.
pub fn typed(
    registry: &Registry,
    body: &Bytes,
    format: Format,
    expected: Expected<'_>,
    validation: FieldValidation,
    warnings: &Warnings,
) -> Result<Value, ApiError> {
    let meta = type_meta(body, format, expected)?;
    let named = named(&meta.api_version, &meta.kind, expected).ok_or_else(|| {
        unrecognized(expected, &format!("unexpected GroupVersion string: {}", meta.api_version), body)
    })?;
    let (group, version, kind) = named;
    let same = group == expected.group
        && kind == expected.kind
        && (version == expected.version || OLD_VERSIONS.contains(&named));
    let cannot = |why: &str| {
        ApiError::bad_request(format!("{kind} in version {version:?} cannot be handled as a {}: {why}", expected.kind))
    };
    if !same {
        let known = registry.kind(group, version, kind).is_some() || catalog().kind(group, version, kind).is_some();
        if group == expected.group && kind == expected.kind && known {
            return Err(other_version(registry, body, format, expected, &meta.api_version, warnings));
        }
        return Err(cannot(&other_kind(named, expected, |schema| decode(body, format, schema))));
    }
    let decoded = decode(body, format, expected.schema).map_err(|e| cannot(&e.to_string()))?;
    strict(&decoded, validation, warnings).map_err(|errors| cannot(&format!("strict decoding error: {errors}")))?;
    let mut value = decoded.value;
    if let Value::Object(map) = &mut value {
        let api_version = if expected.group.is_empty() {
            expected.version.to_owned()
        } else {
            format!("{}/{}", expected.group, expected.version)
        };
        map.insert("apiVersion".to_owned(), api_version.into());
        map.insert("kind".to_owned(), expected.kind.into());
    } else {
        value = serde_json::json!({});
    }
    audit::request_object(&value, |value| {
        let mut shown = value.clone();
        if let Some(kind) = registry.kind(expected.group, expected.version, expected.kind) {
            kind.default(&mut shown);
        }
        let mut json = Vec::new();
        codec::encode(&shown, expected.schema, &mut json);
        json
    });
    Ok(value)
}

/// Whether a body says that it is of the expected kind, or says nothing.
pub fn is_kind(body: &Bytes, format: Format, expected: Expected<'_>) -> bool {
    type_meta(body, format, expected).is_ok_and(|meta| meta.kind.is_empty() || meta.kind == expected.kind)
}

/// Group, version and kind that a body names; what it leaves out is as expected. `None`: a version of three parts.
fn named<'a>(api_version: &'a str, kind: &'a str, expected: Expected<'a>) -> Option<(&'a str, &'a str, &'a str)> {
    let (group, version) =
        if api_version.is_empty() { (expected.group, expected.version) } else { group_version(api_version)? };
    Some((group, version, if kind.is_empty() { expected.kind } else { kind }))
}

/// Why a body of another kind is refused. Go decodes it by the kind that it names, and complains of that first.
fn other_kind(
    (group, version, kind): (&str, &str, &str),
    expected: Expected<'_>,
    decode: impl FnOnce(&Schema) -> Result<Decoded, DecodeError>,
) -> String {
    let Some(schema) = catalog().kind(group, version, kind) else {
        let api_version = if group.is_empty() { version.to_owned() } else { format!("{group}/{version}") };
        return format!("no kind {kind:?} is registered for version {api_version:?} in scheme {SCHEME:?}");
    };
    match decode(&schema) {
        Err(error) => error.to_string(),
        Ok(_) => format!(
            "converting ({version}.{kind}) to ({}.{}): unknown conversion",
            package(expected.group),
            expected.kind
        ),
    }
}

/// Decodes a patched object from its text. It may have become another version of its kind, which is converted back;
/// another kind is refused.
pub fn patched(registry: &Registry, object: &Value, text: &[u8], kind: &Kind) -> Result<Decoded, String> {
    let expected = Expected::of(kind);
    let decode = |schema: &Schema| codec::decode_json(text, schema);
    if kind.is_unstructured() {
        // Its own validation has something to say about another kind.
        return decode(expected.schema).map_err(|e| e.to_string());
    }
    if ["apiVersion", "kind"].iter().any(|key| !matches!(json::get(object, key), Value::Null | Value::String(_))) {
        codec::type_meta(text).map_err(|why| format!("couldn't get version/kind; json parse error: {why}"))?;
    }
    let named = named(json::text(object, "apiVersion"), json::text(object, "kind"), expected);
    let Some(named) = named.filter(|named| *named != (expected.group, expected.version, expected.kind)) else {
        return decode(expected.schema).map_err(|e| e.to_string());
    };
    let version = registry.kind(named.0, named.1, named.2);
    let Some(version) = version.filter(|other| other.storage_prefix == kind.storage_prefix) else {
        return Err(other_kind(named, expected, decode));
    };
    let mut decoded = decode(&version.schema).map_err(|e| e.to_string())?;
    version.to_storage(&mut decoded.value);
    kind.from_storage(&mut decoded.value);
    Ok(decoded)
}

/// Another version of the same kind is decoded (its unknown fields are warned about) and then refused.
fn other_version(
    registry: &Registry,
    body: &Bytes,
    format: Format,
    expected: Expected<'_>,
    api_version: &str,
    warnings: &Warnings,
) -> ApiError {
    let (group, version) = group_version(api_version).unwrap_or_default();
    if let Some(kind) = registry.kind(group, version, expected.kind)
        && let Ok(decoded) = decode(body, format, &kind.schema)
    {
        let _ = strict(&decoded, FieldValidation::Warn, warnings);
    }
    let want = if expected.group.is_empty() {
        expected.version.to_owned()
    } else {
        format!("{}/{}", expected.group, expected.version)
    };
    ApiError::bad_request(format!(
        "the API version in the data ({api_version}) does not match the expected API version ({want})"
    ))
}

fn decode(body: &[u8], format: Format, schema: &Schema) -> Result<Decoded, DecodeError> {
    match format {
        Format::Json => codec::decode_json(body, schema),
        Format::Cbor => codec::decode_value(&cbor::decode(body)?, schema),
        // A message has no unknown or repeated fields to complain of, but its values follow the same rules.
        Format::Protobuf => codec::decode_value(&protobuf::decode(protobuf::open(body)?.raw, schema)?, schema),
        Format::Yaml => {
            let document = yaml::to_json(body).map_err(|e| DecodeError::Syntax(e.to_string()))?;
            let mut decoded = codec::decode_value(&document.value, schema)?;
            // A mapping keeps the last of two equal keys; that there were two is known from the text alone.
            decoded.strict_errors.splice(0..0, document.duplicates);
            Ok(decoded)
        }
    }
}

/// Applies `fieldValidation` to what strict decoding found; the error lists it.
pub fn strict(decoded: &Decoded, validation: FieldValidation, warnings: &Warnings) -> Result<(), String> {
    match validation {
        FieldValidation::Ignore => {}
        FieldValidation::Warn => decoded.strict_errors.iter().for_each(|e| warnings.add(e.clone())),
        FieldValidation::Strict if decoded.strict_errors.is_empty() => {}
        FieldValidation::Strict => return Err(decoded.strict_errors.join(", ")),
    }
    Ok(())
}

/// `apiVersion` and `kind` of a body that may be anything.
fn type_meta(body: &Bytes, format: Format, expected: Expected<'_>) -> Result<TypeMeta, ApiError> {
    let version_kind =
        |e: DecodeError| unrecognized(expected, &format!("couldn't get version/kind; json parse error: {e}"), body);
    match format {
        Format::Json => codec::type_meta(body).map_err(version_kind),
        Format::Protobuf => {
            let envelope = protobuf::open(body).map_err(|e| unrecognized(expected, &e.to_string(), body))?;
            Ok(envelope.type_meta)
        }
        Format::Cbor => {
            let why = |e: DecodeError| format!("unable to determine group/version/kind: {e}");
            let value = cbor::decode(body).map_err(|e| unrecognized(expected, &why(e), body))?;
            codec::type_meta(value.to_string().as_bytes()).map_err(version_kind)
        }
        Format::Yaml => {
            let value = yaml::to_json(body).map_err(|e| unrecognized(expected, &e.to_string(), body))?;
            codec::type_meta(value.value.to_string().as_bytes()).map_err(version_kind)
        }
    }
}

fn unrecognized(expected: Expected<'_>, why: &str, body: &[u8]) -> ApiError {
    ApiError::bad_request(format!(
        "the object provided is unrecognized (must be of type {}): {why} ({})",
        expected.kind,
        codec::summarize(body)
    ))
}
