//! Sends a ConversionReview and validates the webhook's response.

use std::sync::{Arc, Weak};
use std::time::Duration;

use kuorum_apiserver_http::request::info::group_version;
use kuorum_apiserver_http::status::ApiError;
use kuorum_diagnostics::foreign_text::{ForeignText, Reader, Secrecy};
use kuorum_diagnostics::steps::Step;
use kuorum_kinds::field::Errors;
use kuorum_kinds::kind::Kind;
use kuorum_kinds::metadata::{validate_annotations, validate_labels};
use kuorum_kinds::path::Path;
use kuorum_schema::api::apiextensions_v1::WebhookConversion;
use kuorum_schema::api::meta_v1::{ObjectMeta, PartialObjectMetadata, Status};
use kuorum_schema::request::{Dependency, GuardError};
use kuorum_schema::{Value, json};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::backends::webhook::{Webhook, format_gvk, invalid_response, review_version, secrecy_of};
use crate::context::Request;

const TIMEOUT: Duration = Duration::from_secs(30);

/// The webhook that converts to one version.
pub struct ConversionWebhook {
    kind: Weak<Kind>,
    server: Result<Webhook, String>,
    review_version: &'static str,
    pub lock: tokio::sync::Mutex<()>,
}

/// The webhooks of the current kinds. A changed CRD yields new kinds, and therefore new webhooks.
static WEBHOOKS: Mutex<Vec<Arc<ConversionWebhook>>> = Mutex::new(Vec::new());

pub fn webhook_for(kind: &Arc<Kind>) -> Arc<ConversionWebhook> {
    let mut all = WEBHOOKS.lock();
    if let Some(cached) = all.iter().find(|cached| cached.kind.as_ptr() == Arc::as_ptr(kind)) {
        return cached.clone();
    }

    let settings = WebhookConversion::of(kind.conversion_webhook().unwrap_or(&Value::Null));
    let webhook = Arc::new(ConversionWebhook {
        kind: Arc::downgrade(kind),
        server: Webhook::new(settings.client_config(), &Default::default()),
        review_version: review_version(settings.conversion_review_versions().as_slice()).unwrap_or("v1"),
        lock: Default::default(),
    });
    all.retain(|cached| cached.kind.strong_count() > 0);
    all.push(webhook.clone());
    webhook
}

pub struct ConversionError {
    webhook: Dependency,
    /// The source GroupVersionKind, for the error message.
    pub from: String,
    pub message: ForeignText,
}

impl From<ConversionError> for ApiError {
    fn from(ConversionError { webhook, from, message }: ConversionError) -> Self {
        let message = message.after(&format!("conversion webhook for {from} "));
        ApiError::plain_500(message.shown_to(Reader::Client))
            .quoting(message)
            .caused_by(webhook)
    }
}

/// Converts objects to the version `to`, preserving their order.
pub async fn convert(
    request: &Request,
    to: &Arc<Kind>,
    objects: Vec<Value>,
    deadline: Instant,
) -> Result<Vec<Value>, GuardError<ConversionError>> {
    let Some(first) = objects.first() else { return Ok(objects) };
    request.release_seats();
    request.take_workers().await?;
    let started = Instant::now();
    let secrecy = secrecy_of(&request.app, to);
    let conversion = match webhook_for(to).call(request, to, &objects, secrecy, deadline).await {
        Ok(converted) => validate_all(to, &objects, converted).map_err(|message| {
            ("conversion_webhook_invalid_converted_object_failure", invalid_response(message, secrecy))
        }),
        Err(error) => Err(("conversion_webhook_call_failure", error.into_failure()?.after("failed: "))),
    };

    let (result, failure) = conversion
        .as_ref()
        .map_or_else(|(failure, _)| ("failure", *failure), |_| ("success", ""));
    let labels = [("result", result), ("failure_type", failure)];
    metrics::counter!("apiserver_conversion_webhook_request_total", &labels).increment(1);
    metrics::histogram!("apiserver_conversion_webhook_duration_seconds", &labels).record(started.elapsed());
    let (_, from_version) = group_version(PartialObjectMetadata::of(first).api_version()).unwrap_or_default();
    metrics::histogram!(
        "apiserver_crd_conversion_webhook_duration_seconds",
        "crd_name" => format!("{}.{}", to.descriptor.plural, to.descriptor.group),
        "from_version" => from_version.to_owned(),
        "to_version" => to.descriptor.version,
        "succeeded" => conversion.is_ok().to_string(),
    )
    .record(started.elapsed());
    conversion.map_err(|(_, message)| {
        let webhook = Dependency::ConversionWebhook(to.qualified_resource());
        GuardError::Failed(ConversionError { webhook, from: format_gvk(first), message })
    })
}

impl ConversionWebhook {
    async fn call(
        &self,
        request: &Request,
        to: &Kind,
        objects: &[Value],
        secrecy: Secrecy,
        deadline: Instant,
    ) -> Result<Vec<Value>, GuardError<ForeignText>> {
        let uid = uuid::Uuid::new_v4().to_string();
        let review = json!({
            "apiVersion": format!("apiextensions.k8s.io/{}", self.review_version),
            "kind": "ConversionReview",
            "request": {"uid": uid, "desiredAPIVersion": to.api_version, "objects": objects},
        });
        let span = request.span.call("Call conversion webhook");
        span.set_text("resource", to.descriptor.plural);
        span.set_number("objects", objects.len() as u64);

        let server = self
            .server
            .as_ref()
            .map_err(|cause| GuardError::Failed(ForeignText::own(cause)))?;
        let _step = Step::Call(Dependency::ConversionWebhook(to.qualified_resource())).begin();
        let call = server.post(request, review.to_string().into(), secrecy, TIMEOUT, deadline, &span);
        let response_review = call.await.map_err(|error| error.map(|failure| failure.message))?;
        self.converted_objects(&review, &response_review)
            .map_err(|cause| GuardError::Failed(invalid_response(cause, secrecy)))
    }

    fn converted_objects(&self, review: &Value, response_review: &Value) -> Result<Vec<Value>, String> {
        let strict = self.review_version == "v1";
        let uid = review["request"]["uid"].as_str().unwrap_or_default();
        if strict && format_gvk(response_review) != format_gvk(review) {
            return Err(format!(
                "expected webhook response of {}, got {}",
                format_gvk(review),
                format_gvk(response_review)
            ));
        }

        // The catalog has no ConversionReview.
        let response = response_review
            .get("response")
            .filter(|response| response.is_object())
            .ok_or("no response provided")?;
        if strict && response["uid"] != uid {
            return Err(format!(
                "expected response.uid={uid:?}, got {:?}",
                response["uid"].as_str().unwrap_or_default()
            ));
        }

        let result = Status::of(&response["result"]);
        match (result.status(), result.message()) {
            ("Success", _) => Ok(response["convertedObjects"].as_array().cloned().unwrap_or_default()),
            (status, "") => Err(format!("response.result.status was '{status}', not 'Success'")),
            (_, message) => Err(message.to_owned()),
        }
    }
}

fn validate_all(to: &Kind, originals: &[Value], converted: Vec<Value>) -> Result<Vec<Value>, String> {
    if converted.len() != originals.len() {
        return Err(format!("returned {} objects, expected {}", converted.len(), originals.len()));
    }

    originals
        .iter()
        .zip(converted)
        .enumerate()
        .map(|(index, (original, converted))| validate_converted(to, index, original, converted))
        .collect()
}

/// Validates a converted object. Within `metadata`, a webhook may only change labels and annotations.
fn validate_converted(to: &Kind, index: usize, original: &Value, mut converted: Value) -> Result<Value, String> {
    let sent = PartialObjectMetadata::of(original);
    let returned = PartialObjectMetadata::of(&converted);
    for (label, expected, received) in
        [("groupVersion", to.api_version.as_str(), returned.api_version()), ("kind", sent.kind(), returned.kind())]
    {
        if received != expected {
            return Err(format!(
                "returned invalid object at index {index}: invalid {label} (expected {expected}, received {received})"
            ));
        }
    }

    let sent = sent.metadata();
    let returned = returned.metadata();
    for (label, expected, received) in [
        ("name", sent.name(), returned.name()),
        ("namespace", sent.namespace(), returned.namespace()),
        ("UID", sent.uid(), returned.uid()),
    ] {
        if received != expected {
            return Err(format!("returned invalid object: must have the same {label}: {expected} != {received}"));
        }
    }

    let mut metadata = Value::clone(sent);
    for (key, validate) in
        [(ObjectMeta::LABELS, validate_labels as Validate), (ObjectMeta::ANNOTATIONS, validate_annotations)]
    {
        if returned[key] != metadata[key] {
            validate_string_map(key.as_str(), &returned[key], validate)
                .map_err(|message| format!("returned invalid metadata: {message}"))?;
            metadata.set_member(key, returned[key].clone());
        }
    }

    PartialObjectMetadata::of_mut(&mut converted).metadata_mut().set(metadata);
    kuorum_schema::custom::prune(&converted, &to.schema)
        .map_err(|message| format!("returned invalid object at index {index}: {message}"))
}

type Validate = fn(&Value, &Path, &mut Errors);

fn validate_string_map(key: &str, map: &Value, validate: Validate) -> Result<(), String> {
    if !map.is_object() && !map.is_null() {
        return Err(format!("invalid metadata.{key} of type {} in converted object", go_type(map)));
    }
    if let Some((name, value)) = map.as_object().into_iter().flatten().find(|(_, value)| !value.is_string()) {
        return Err(format!("metadata.{key}[{name}] must be a string, but is {} in converted object", go_type(value)));
    }

    let mut errors = Errors::new();
    validate(map, &Path::new("metadata").child(key), &mut errors);
    errors.first().map_or(Ok(()), |error| Err(error.full_message()))
}

fn go_type(value: &Value) -> &'static str {
    match value {
        Value::Null => "<nil>",
        Value::Bool(_) => "bool",
        Value::Number(number) if number.is_i64() => "int64",
        Value::Number(_) => "float64",
        Value::String(_) => "string",
        Value::Array(_) => "[]interface {}",
        Value::Object(_) => "map[string]interface {}",
    }
}
