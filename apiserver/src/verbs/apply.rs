//! Server-side apply. The apply configuration is parsed once and merged into the current object on each attempt.

use bytes::Bytes;
use kuorum_apiserver_http::request::options::{FieldValidation, WriteOptions};
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::context::ResourceRequest;
use kuorum_apiserver_state::objects::CurrentObject;
use kuorum_apiserver_state::objects::managed_fields::FieldManager;
use kuorum_kinds::builtin::core_v1::service::with_unused_traffic_policy;
use kuorum_kinds::metadata::{object_meta, object_meta_mut};
use kuorum_schema::changes::Change;
use kuorum_schema::{Map, Value};
use kuorum_schema::{cbor, yaml};

use crate::write::empty_metadata_maps;

/// What an audit event says in place of a decoder's message, which may quote the body.
const MALFORMED: &str = "the apply configuration is malformed";

/// An apply configuration, as sent by the client.
pub struct ApplyConfiguration {
    pub object: Value,
    /// Messages about duplicate keys, such as `line 4: key "k" already set in map`.
    duplicates: Vec<String>,
    strict_error: Option<String>,
}

impl ApplyConfiguration {
    /// Parses YAML, which includes JSON. Fails with 400 if the body is invalid or not an object.
    pub fn decode(request: &ResourceRequest<'_>, body: &Bytes) -> Result<Self, ApiError> {
        let decode_error = |reason: String| decode_error(request, "decoding", &reason);
        let document = yaml::to_json(body).map_err(|reason| {
            // kube-apiserver's first check takes whatever begins with a brace for JSON, and lets it pass.
            if request.app.features().has(Change::PATCH_SYNTAX_MESSAGES) && !body.trim_ascii_start().starts_with(b"{") {
                return ApiError::bad_request(format!("error encoding patch: {reason}")).quoting_values(MALFORMED);
            }
            decode_error(format!("error converting YAML to JSON: {reason}"))
        })?;
        let strict_error = document.strict_error();
        let object = into_object(document.value)
            .map_err(|reason| decode_error(format!("error unmarshaling JSON: while decoding JSON: {reason}")))?;
        Ok(ApplyConfiguration { object, duplicates: document.duplicates, strict_error })
    }

    /// Parses CBOR, which cannot have duplicate keys.
    pub fn decode_cbor(request: &ResourceRequest<'_>, body: &Bytes) -> Result<Self, ApiError> {
        let decode_error = |reason: String| decode_error(request, "decoding", &reason);
        let value = cbor::decode(body).map_err(|reason| decode_error(reason.to_string()))?;
        Ok(ApplyConfiguration {
            object: into_object(value).map_err(decode_error)?,
            duplicates: Vec::new(),
            strict_error: None,
        })
    }

    /// Applies `fieldValidation` to duplicate keys. Unknown fields are always rejected by the schema.
    fn validate(&self, request: &ResourceRequest<'_>, validation: FieldValidation) -> Result<(), ApiError> {
        match (validation, &self.strict_error) {
            (FieldValidation::Strict, Some(reason)) => {
                Err(decode_error(request, "strict decoding", &format!("error converting YAML to JSON: {reason}")))
            }
            (FieldValidation::Warn, Some(_)) => {
                self.duplicates
                    .iter()
                    .for_each(|duplicate| request.warnings.add(duplicate.clone()));
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Merges the configuration into `live`, which is `None` if the object does not exist.
    pub fn apply(
        &self,
        request: &ResourceRequest<'_>,
        field_manager: &FieldManager<'_>,
        live: Option<&Value>,
        options: &WriteOptions,
    ) -> Result<Value, ApiError> {
        let object = field_manager.apply(live, &self.object, &options.field_manager, options.force == Some(true))?;
        self.validate(request, options.field_validation)?;
        Ok(object)
    }

    /// Like [`ApplyConfiguration::apply`], for an object of the requested kind.
    pub fn apply_to_current(
        &self,
        request: &ResourceRequest<'_>,
        subresource: &str,
        current: Option<&CurrentObject>,
        options: &WriteOptions,
    ) -> Result<Value, ApiError> {
        let field_manager = FieldManager::new(request, subresource);
        let live = current.map(|current| &current.value);
        let service = match live {
            Some(live) if request.kind.descriptor.allocates => with_unused_traffic_policy(live, &self.object),
            _ => None,
        };
        let mut object = self.apply(request, &field_manager, service.as_ref().or(live), options)?;

        if request.kind.is_unstructured() {
            // A mutating policy may rely on these to add a label or an annotation.
            for name in empty_metadata_maps(&self.object) {
                if object_meta(&object).member(name).is_null() {
                    object_meta_mut(&mut object).set_member(name, Map::new().into());
                }
            }
        }

        let uid = object_meta(&object).uid();
        if current.is_none() && !uid.is_empty() {
            let descriptor = &request.kind.descriptor;
            let reason =
                format!("uid mismatch: the provided object specified uid {uid}, and no existing object was found");
            return Err(ApiError::conflict(descriptor.group, descriptor.plural, request.info.name(), reason));
        }
        Ok(object)
    }
}

/// Where kube-apiserver's message says YAML, it does so for CBOR too.
fn decode_error(request: &ResourceRequest<'_>, step: &str, reason: &str) -> ApiError {
    let subject = if request.app.features().has(Change::PATCH_SYNTAX_MESSAGES) {
        "patch"
    } else {
        "YAML"
    };
    ApiError::bad_request(format!("error {step} {subject}: {reason}")).quoting_values(MALFORMED)
}

/// Converts the document to an object, treating null as an empty one.
fn into_object(document: Value) -> Result<Value, String> {
    let kind = match document {
        Value::Null => return Ok(Value::Object(Map::new())),
        Value::Object(_) => return Ok(document),
        _ => kuorum_schema::patch::gofmt::json_kind(&document),
    };
    Err(format!("json: cannot unmarshal {kind} into Go value of type map[string]interface {{}}"))
}
