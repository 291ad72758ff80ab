//! The request as webhooks and CEL expressions receive it: converted to the version that they match, and serialized as
//! Go would serialize it.

use std::sync::Arc;

use kuorum_apiserver_http::request::options::WriteOperation;
use kuorum_apiserver_http::response::parse_own;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::backends::webhook::format_gvk;
use kuorum_apiserver_state::conversion;
use kuorum_apiserver_state::objects::omit_empty;
use kuorum_kinds::descriptor::ResourceDescriptor;
use kuorum_kinds::kind::Kind;
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::api::admission_v1::AdmissionRequest;
use kuorum_schema::api::authentication_v1::UserInfo;
use kuorum_schema::api::meta_v1::{GroupVersionKind, GroupVersionResource, PartialObjectMetadata};
use kuorum_schema::fields::{ManagedFields, managed_fields_of, set_managed_fields, take_managed_fields};
use kuorum_schema::{Schema, Value, codec, json, object};

use crate::{Operation, Review};

/// A request and its objects in one API version. Upstream: `VersionedAttributes`.
#[derive(Clone)]
pub struct VersionedRequest {
    version: Arc<Kind>,
    /// `None` for the options object of a CONNECT request.
    pub schema: Option<Arc<Schema>>,
    /// Whether the objects are custom resources, which are pruned only when they are converted or stored.
    pub is_unstructured: bool,
    /// The `request` of an AdmissionReview, with an empty uid and without objects.
    pub request: Value,
    pub object: Value,
    pub old: Value,
}

/// Caches the conversions of a request, one per API version.
#[derive(Default)]
pub struct VersionedRequests(Vec<Arc<VersionedRequest>>);

impl VersionedRequests {
    pub async fn get(
        &mut self,
        review: &Review<'_>,
        version: &Arc<Kind>,
        object: Option<&Value>,
        old: Option<&Value>,
    ) -> Result<Arc<VersionedRequest>, ApiError> {
        if let Some(cached) = self.0.iter().find(|cached| Arc::ptr_eq(&cached.version, version)) {
            return Ok(cached.clone());
        }

        let versioned = Arc::new(
            VersionedRequest::new(review, version, object, old)
                .await
                .map_err(|error| error.map_final(ApiError::internal))?,
        );
        self.0.push(versioned.clone());
        Ok(versioned)
    }

    /// Replaces `object` with `mutated`, which was derived from `versioned`. Returns whether the object changed.
    pub async fn apply_mutation(
        &mut self,
        review: &mut Review<'_>,
        versioned: &VersionedRequest,
        mut mutated: Value,
        object: &mut Value,
    ) -> Result<bool, ApiError> {
        review.had_labels = !object_meta(&mutated).labels().is_empty();

        let is_custom = versioned.version.is_unstructured();
        if versioned.object
            == if is_custom {
                mutated.clone()
            } else {
                versioned.normalize(&mutated)
            }
        {
            return Ok(false);
        }

        self.0.clear();
        restore_invalid_managed_fields(review, &mut mutated, object);
        if has_resource_kind(review) {
            versioned.version.default(&mut mutated);
            if !Arc::ptr_eq(&versioned.version, review.request.kind) {
                // The next webhook or policy for this version sees the result without a round trip.
                self.0
                    .push(Arc::new(VersionedRequest { object: versioned.normalize(&mutated), ..versioned.clone() }));
                mutated = convert(review, &versioned.version, review.request.kind, mutated).await?;
                if !is_custom {
                    mutated = codec::decode_value(&mutated, &review.kind.schema)
                        .map_err(ApiError::internal)?
                        .value;
                }
            }
            review.kind.set_type_meta(&mut mutated);
        } else if is_custom && let Some(schema) = &versioned.schema {
            // The Scale of a custom resource is unstructured too, until the pass ends.
            self.0
                .push(Arc::new(VersionedRequest { object: mutated.clone(), ..versioned.clone() }));
            mutated = codec::decode_value(&mutated, schema).map_err(ApiError::internal)?.value;
        }

        *object = mutated;
        Ok(true)
    }
}

impl VersionedRequest {
    async fn new(
        review: &Review<'_>,
        version: &Arc<Kind>,
        object: Option<&Value>,
        old: Option<&Value>,
    ) -> Result<Self, ApiError> {
        let (group, body_version, kind) = review.object_kind;
        let schema = if has_resource_kind(review) {
            Some(Arc::clone(&version.schema))
        } else {
            kuorum_schema::catalog().kind(group, body_version, kind)
        };

        let mut versioned = VersionedRequest {
            version: version.clone(),
            schema,
            is_unstructured: has_resource_kind(review) && version.is_unstructured(),
            request: admission_request(review, version),
            object: Value::Null,
            old: Value::Null,
        };
        versioned.object = versioned.convert(review, object).await?;
        versioned.old = versioned.convert(review, old).await?;
        Ok(versioned)
    }

    async fn convert(&self, review: &Review<'_>, object: Option<&Value>) -> Result<Value, ApiError> {
        let Some(object) = object else { return Ok(Value::Null) };
        if !has_resource_kind(review) || Arc::ptr_eq(&self.version, review.request.kind) {
            return Ok(self.normalize(object));
        }
        Ok(self.normalize(&convert(review, review.request.kind, &self.version, object.clone()).await?))
    }

    fn normalize(&self, object: &Value) -> Value {
        let schema = match &self.schema {
            Some(schema) if !self.is_unstructured => schema,
            _ => return object.clone(),
        };
        let mut text = Vec::with_capacity(8 << 10);
        codec::encode(object, schema, &mut text);

        // A policy reads few parts, and a webhook gets the text.
        parse_own(&text)
    }

    /// Decodes a patched object like a request body. Returns the object and its strict decoding errors.
    pub fn decode(&self, mut patched: Value) -> Result<(Value, Vec<String>), ApiError> {
        let Some(schema) = &self.schema else {
            return Ok((patched, Vec::new()));
        };

        // A webhook that re-encodes the object with its own types may lose these. A Go type implies them.
        let original = PartialObjectMetadata::of(&self.object);
        if patched.is_object() && !self.is_unstructured {
            let patched = PartialObjectMetadata::of_mut(&mut patched);
            patched.api_version_mut().set_default(original.api_version());
            patched.kind_mut().set_default(original.kind());
        }

        let result = PartialObjectMetadata::of(&patched);
        if !result.is_object() || (result.api_version(), result.kind()) != (original.api_version(), original.kind()) {
            return Err(ApiError::internal(format!(
                "the patch turns a {} into a {}",
                format_gvk(&self.object),
                format_gvk(&patched)
            )));
        }

        // Decode from text, because only that path enforces the nesting limit.
        let mut text = Vec::with_capacity(8 << 10);
        codec::print_verbatim(&patched, &mut text);

        let decoded = codec::decode_json(&text, schema).map_err(ApiError::internal)?;
        if self.version.is_unstructured() {
            // A part that the patch has moved must not pass for a stored one, which is already defaulted and pruned.
            return Ok((codec::parse(&text).map_err(ApiError::internal)?, Vec::new()));
        }
        Ok((decoded.value, decoded.strict_errors))
    }
}

/// Without a conversion webhook, admission sees all fields of a custom resource in every version.
async fn convert(review: &Review<'_>, from: &Kind, to: &Arc<Kind>, mut object: Value) -> Result<Value, ApiError> {
    if to.is_unstructured() && to.conversion_webhook().is_none() {
        PartialObjectMetadata::of_mut(&mut object)
            .api_version_mut()
            .set(to.api_version.as_str());
        return Ok(object);
    }
    conversion::convert_between(review.request, from, to, object).await
}

/// Reverts, with a warning, a mutation that corrupts `managedFields`. Webhooks built on outdated types drop parts of
/// it.
fn restore_invalid_managed_fields(review: &Review<'_>, mutated: &mut Value, before: &Value) {
    let managed_fields = managed_fields_of(before);
    if managed_fields_of(mutated) != managed_fields
        && let Err(reason) = ManagedFields::decode(managed_fields_of(mutated).clone())
    {
        take_managed_fields(mutated);
        set_managed_fields(mutated, (!managed_fields.is_null()).then(|| managed_fields.clone()));
        review.request.warnings.add(format!(
            ".metadata.managedFields was in an invalid state after admission; this could be caused by an outdated \
             mutating admission controller; please fix your requests: {reason}"
        ));
    }
}

/// Whether the object has the resource's own kind, as opposed to a Scale, Binding or similar, which have only one
/// version.
fn has_resource_kind(review: &Review<'_>) -> bool {
    let descriptor = &review.kind.descriptor;
    review.object_kind == (descriptor.group, descriptor.version, descriptor.kind)
}

fn admission_request(review: &Review<'_>, version: &Kind) -> Value {
    let kind = |(group, version, kind): (&str, &str, &str)| {
        object!(GroupVersionKind { GROUP: group, VERSION: version, KIND: kind })
    };
    let resource = |descriptor: &ResourceDescriptor| {
        object!(GroupVersionResource {
            GROUP: descriptor.group,
            VERSION: descriptor.version,
            RESOURCE: descriptor.plural
        })
    };

    let descriptor = &version.descriptor;
    let user = review.user;
    let user = object!(UserInfo {
        USERNAME: user.name,
        UID: user.uid,
        GROUPS: user.groups,
        EXTRA: user.extra
    });

    let mut request = omit_empty(object!(AdmissionRequest {
        KIND: kind(if has_resource_kind(review) {
            (descriptor.group, descriptor.version, descriptor.kind)
        } else {
            review.object_kind
        }),
        RESOURCE: resource(descriptor),
        SUB_RESOURCE: review.subresource,
        REQUEST_KIND: kind(review.object_kind),
        REQUEST_RESOURCE: resource(&review.kind.descriptor),
        REQUEST_SUB_RESOURCE: review.subresource,
        NAME: review.requested_name(),
        NAMESPACE: review.namespace,
        OPERATION: review.operation.as_str(),
        USER_INFO: omit_empty(user),
        DRY_RUN: review.dry_run,
        OPTIONS: options(review),
    }));
    request.set_member(AdmissionRequest::UID, "".into());
    request
}

fn options(review: &Review<'_>) -> Value {
    let options_kind = match review.operation {
        Operation::Create => WriteOperation::Create,
        Operation::Update => WriteOperation::Update,
        Operation::Delete | Operation::Connect => return review.delete_options.cloned().unwrap_or_default(),
    };

    let query = review.request.query;
    omit_empty(json!({
        "apiVersion": "meta.k8s.io/v1",
        "kind": options_kind.kind(),
        "dryRun": query.all("dryRun").collect::<Vec<_>>(),
        "fieldManager": query.text("fieldManager"),
        "fieldValidation": query.text("fieldValidation"),
    }))
}
