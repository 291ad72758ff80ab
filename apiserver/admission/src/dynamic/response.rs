//! Parses the `response` of an AdmissionReview as leniently as Go does, because existing webhooks rely on that.

use kuorum_apiserver_state::backends::webhook::format_gvk;
use kuorum_schema::api::Entries;
use kuorum_schema::api::admission_v1::{AdmissionResponse, AdmissionReview};
use kuorum_schema::patch::{JsonPatch, gofmt};
use kuorum_schema::text::decode_base64;
use kuorum_schema::value::ToValue;
use kuorum_schema::{Value, catalog, codec, object};

use crate::latency::Phase;

/// Maximum number of warnings, and of audit annotations, taken from one response.
const ENTRIES_MAX: usize = 1024;

pub struct WebhookResponse<'a> {
    uid: &'a str,
    pub allowed: bool,
    pub status: Value,
    pub patch: Vec<u8>,
    patch_type: Option<&'a str>,
    pub audit_annotations: Vec<(&'a str, &'a str)>,
    pub warnings: Vec<&'a str>,
}

impl<'a> WebhookResponse<'a> {
    /// Parses the response. Returns `None` if the review has none.
    pub fn parse(review: &'a Value) -> Result<Option<Self>, String> {
        let response = AdmissionReview::of(review).response();
        if !response.is_object() {
            return Ok(None);
        }

        let text = |field, value| typed_field(field, value, "string", Value::as_str).map(Option::unwrap_or_default);
        typed_field("auditAnnotations", response.audit_annotations().raw(), "map[string]string", Value::as_object)?;
        typed_field("warnings", response.warnings().raw(), "[]string", Value::as_array)?;

        let annotations = Entries::<&Value>::of(response.audit_annotations().raw())
            .iter()
            .map(|(key, value)| text("auditAnnotations", value).map(|value| (key, value)));

        let warnings = response.warnings().as_slice().iter().map(|warning| text("warnings", warning));
        Ok(Some(WebhookResponse {
            uid: typed_field("uid", &response[AdmissionResponse::UID], "types.UID", Value::as_str)?.unwrap_or_default(),
            allowed: typed_field("allowed", &response[AdmissionResponse::ALLOWED], "bool", Value::as_bool)?
                .unwrap_or_default(),
            status: decode_status(response.status())?,
            patch: patch_bytes(&response[AdmissionResponse::PATCH])?,
            patch_type: typed_field(
                "patchType",
                &response[AdmissionResponse::PATCH_TYPE],
                "v1.PatchType",
                Value::as_str,
            )?,
            audit_annotations: annotations.take(ENTRIES_MAX).collect::<Result<_, _>>()?,
            warnings: warnings.take(ENTRIES_MAX).collect::<Result<_, _>>()?,
        }))
    }

    /// Applies the checks that `admission.k8s.io/v1` requires. Upstream: `VerifyAdmissionResponse`.
    pub fn verify(&self, review: &Value, uid: &str, phase: Phase) -> Result<(), String> {
        const TYPE: &str = "admission.k8s.io/v1, Kind=AdmissionReview";
        let response_uid = self.uid;
        if response_uid != uid {
            return Err(format!("expected response.uid={uid:?}, got {response_uid:?}"));
        }
        if format_gvk(review) != TYPE {
            return Err(format!("expected webhook response of {TYPE}, got {}", format_gvk(review)));
        }

        let error = match (phase, self.patch.first(), self.patch_type) {
            (Phase::Validate, Some(_), _) => "validating webhook may not return response.patch",
            (Phase::Validate, _, Some(_)) => "validating webhook may not return response.patchType",
            (Phase::Admit, Some(_), None) => "webhook returned response.patch but not response.patchType",
            (Phase::Admit, None, Some(_)) => "webhook returned response.patchType but not response.patch",
            (Phase::Admit, _, Some("")) => "webhook returned invalid response.patchType of \"\"",
            _ => return Ok(()),
        };
        Err(error.to_owned())
    }

    /// Decodes the patch. Returns `None` if it has no operations.
    pub fn json_patch(&self, version: &str) -> Result<Option<JsonPatch>, String> {
        if self.patch.is_empty() {
            return Ok(None);
        }

        let patch = JsonPatch::decode_from_webhook(&self.patch)
            .map_err(|reason| format!("received undecodable patch in webhook response: {reason}"))?;
        match self.patch_type {
            _ if patch.is_empty() => Ok(None),
            Some(other) if version == "v1" && other != "JSONPatch" => Err(format!("unsupported patch type {other:?}")),
            _ => Ok(Some(patch)),
        }
    }
}

/// Decodes `response.status` by its Go type.
fn decode_status(status: &Value) -> Result<Value, String> {
    if status.is_null() {
        return Ok(Value::Null);
    }

    let schema = catalog()
        .kind("admission.k8s.io", "v1", "AdmissionReview")
        .ok_or("the catalog has no AdmissionReview")?;
    let review =
        codec::decode_value(&object!(AdmissionReview { RESPONSE: AdmissionResponse { STATUS: status } }), &schema);
    Ok(AdmissionReview::of(&review.map_err(|error| error.to_string())?.value)
        .response()
        .status()
        .to_value())
}

/// Reads a field of the given Go type. Returns `None` for `null`, which Go accepts for any type.
fn typed_field<'a, T>(
    field: &str,
    value: &'a Value,
    go_type: &str,
    read: impl FnOnce(&'a Value) -> Option<T>,
) -> Result<Option<T>, String> {
    match read(value) {
        None if !value.is_null() => Err(format!(
            "json: cannot unmarshal {} into Go struct field AdmissionResponse.response.{field} of type {go_type}",
            gofmt::json_kind(value)
        )),
        found => Ok(found),
    }
}

/// Decodes a patch given as base64 or, as kube-rs sends it, as an array of numbers.
fn patch_bytes(patch: &Value) -> Result<Vec<u8>, String> {
    if let Value::Array(numbers) = patch {
        let byte = |number| typed_field("patch", number, "uint8", |number| u8::try_from(number.as_u64()?).ok());
        return numbers
            .iter()
            .map(|number| byte(number).map(Option::unwrap_or_default))
            .collect();
    }

    decode_base64(typed_field("patch", patch, "[]uint8", Value::as_str)?.unwrap_or_default()).map_err(|error| {
        let offset = if let base64::DecodeError::InvalidByte(offset, _) = error {
            offset
        } else {
            0
        };
        kuorum_schema::messages::illegal_base64(offset)
    })
}
