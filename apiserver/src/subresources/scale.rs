//! The scale subresource: an `autoscaling/v1` Scale as a view of an object's replicas.

use std::sync::Arc;

use bytes::Bytes;
use http::StatusCode;
use kuorum_apiserver_admission::Chain;
use kuorum_apiserver_http::body::Payload;
use kuorum_apiserver_http::request::options::{WriteOperation, WriteOptions};
use kuorum_apiserver_http::response::Response;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::context::ResourceRequest;
use kuorum_apiserver_state::objects::identity::{
    DUPLICATE_OWNERS, check_name, dedup_owner_references, ensure_namespace_matches, uid_of,
};
use kuorum_apiserver_state::objects::managed_fields::{self, FieldManager};
use kuorum_apiserver_state::objects::{CurrentObject, ObjectStorage, decode};
use kuorum_apiserver_state::response::api_response;
use kuorum_kinds::custom;
use kuorum_kinds::descriptor::ResourceDescriptor;
use kuorum_kinds::field::{Errors, FieldError, name_is_dns_subdomain};
use kuorum_kinds::hooks::Hooks;
use kuorum_kinds::kind::Kind;
use kuorum_kinds::metadata::{self, object_meta, object_meta_mut};
use kuorum_kinds::path::Path;
use kuorum_schema::api::autoscaling_v1::{Scale, ScaleSpec, ScaleStatus};
use kuorum_schema::api::meta_v1::{LabelSelector, ObjectMeta};
use kuorum_schema::changes::Change;
use kuorum_schema::fields::{ScaleHandler, managed_fields_of, set_managed_fields, take_managed_fields};
use kuorum_schema::selector::Selector;
use kuorum_schema::value::name::{REPLICAS, SELECTOR, SPEC, STATUS};
use kuorum_schema::{Value, Verb, codec, json, object};

use crate::verbs::patch::{self, PatchBody};
use crate::write::{SubresourceView, Write, WriteIntent, WriteResult};

/// The subresource name in `managedFields`.
const SUBRESOURCE: &str = "scale";

/// What a patch sees of a custom resource that has no replica count. A write must replace it.
const ABSENT_REPLICAS: i64 = i32::MIN as i64;

const SCALE_VIEW: SubresourceView = SubresourceView {
    kind: ("autoscaling", "v1", "Scale"),
    to_view: to_scale,
    to_managed_view: to_managed_scale,
    to_parent,
};

/// The error for a body of the wrong kind when scaling a custom resource.
const KIND_NOT_REGISTERED: &str =
    "no kind is registered for the type v1.Scale in scheme \"pkg/apiserver/customresource_handler.go:782\"";

/// Reads, replaces or patches the Scale of an object.
pub async fn handle(
    request: &ResourceRequest<'_>,
    admission: &Chain,
    verb: Verb,
    payload: Payload,
) -> Result<Response, ApiError> {
    let kind = scale_kind(request.kind)?;
    if verb == Verb::Get {
        let objects = ObjectStorage::new(request)?;
        let current = objects.decode(crate::verbs::get::find(&objects).await?)?;
        if let Some(custom) = request.kind.scale_paths()
            && custom.replicas.get(&current.value).is_none()
        {
            let message = format!("the spec replicas field \"{}\" does not exist", custom.replicas);
            return Err(ApiError::internal(message));
        }
        return scale_response(request, &kind, StatusCode::OK, &current.value);
    }

    let (body, options) = if verb == Verb::Patch {
        let (patch, options) = patch::read_patch(request, payload).await?;
        (ScaleBody::Patch(patch), options)
    } else {
        let body = request.base.read_body(payload).await?;
        let format = decode::body_format(request)?;
        let options = WriteOptions::parse(request.query, WriteOperation::Update)?;
        let expected = decode::ExpectedKind::from_kind(&kind);
        let scale = {
            let served = request.app.kinds.load();
            decode::typed(&served.registry, &body, format, expected, options.field_validation, request.warnings)
        };

        let mut scale = scale.map_err(|error| match request.kind.scale_paths() {
            // The scheme for custom resources only knows Scale, so upstream's error differs.
            Some(_) if !decode::is_kind(&body, format, expected) => ApiError::bad_request(KIND_NOT_REGISTERED),
            _ => error,
        })?;
        ensure_namespace_matches(request, &mut scale)?;
        check_name(request, &scale)?;
        dedup_owner_references(request, &mut scale, DUPLICATE_OWNERS);
        (ScaleBody::Scale(scale), options)
    };

    let changed = update_replicas(request, admission, &kind, &body, &options).await?;
    let object = kuorum_schema::codec::parse(&changed.json).map_err(ApiError::internal)?;
    scale_response(request, &kind, StatusCode::OK, &object)
}

/// The request body of a write to `/scale`.
enum ScaleBody {
    Scale(Value),
    Patch(PatchBody),
}

impl ScaleBody {
    /// Computes the new Scale, including its `managedFields`, from the current one.
    fn new_scale(
        &self,
        request: &ResourceRequest<'_>,
        kind: &Arc<Kind>,
        current: &Value,
        options: &WriteOptions,
    ) -> Result<Value, ApiError> {
        let request = &ResourceRequest { kind, ..*request };
        let field_manager = FieldManager::new(request, SUBRESOURCE);
        let mut scale = match self {
            ScaleBody::Patch(PatchBody::Apply(config)) => {
                return config.apply(request, &field_manager, Some(current), options);
            }
            ScaleBody::Patch(PatchBody::Patch(patch)) => patch::apply(request, patch, current, kind, options)?,
            ScaleBody::Scale(scale) => scale.clone(),
        };
        field_manager.update(Some(current), &mut scale, &managed_fields::manager_name(request.headers, options));
        Ok(scale)
    }
}

/// Updates the object's replicas to those of the new Scale.
async fn update_replicas(
    request: &ResourceRequest<'_>,
    admission: &Chain,
    kind: &Arc<Kind>,
    body: &ScaleBody,
    options: &WriteOptions,
) -> Result<WriteResult, ApiError> {
    // The parent object is written as a normal update, so its hooks see no subresource.
    let uid = match body {
        ScaleBody::Scale(scale) => uid_of(scale),
        ScaleBody::Patch(_) => None,
    };
    let write = Write {
        uid,
        subresource_view: Some(SCALE_VIEW),
        subresource: "",
        ..Write::new(request, admission, options, WriteIntent::Update)
    };

    let decode = |current: Option<&CurrentObject>| {
        let Some(current) = current else {
            return Err(ApiError::no_such_path());
        };

        let mut scale = body.new_scale(request, kind, &to_managed_scale(request, &current.value), options)?;
        kind.set_type_meta(&mut scale);
        ensure_namespace_matches(request, &mut scale)?;
        check_name(request, &scale)?;
        Ok(scale)
    };
    write.run(&decode).await
}

/// Runs `work` on the mapping between the managed fields of `object` and those of its Scale.
fn with_scale_handler<T>(
    request: &ResourceRequest<'_>,
    object: &Value,
    work: impl FnOnce(&ScaleHandler<'_>) -> T,
) -> T {
    let replicas = &|api_version: &str| {
        managed_fields::kind_in_version(request, api_version).map(|kind| kind.replicas_path().unwrap_or_default())
    };
    work(&ScaleHandler {
        managed: managed_fields_of(object),
        api_version: &request.kind.api_version,
        replicas,
    })
}

/// Builds the Scale of an object, with the managers of its replicas.
fn to_managed_scale(request: &ResourceRequest<'_>, object: &Value) -> Value {
    let mut scale = to_scale(request.kind, object);
    if request
        .kind
        .scale_paths()
        .is_some_and(|paths| paths.replicas.get(object).is_none())
    {
        scale[SPEC][REPLICAS] = ABSENT_REPLICAS.into();
    }

    set_managed_fields(&mut scale, with_scale_handler(request, object, |handler| handler.to_scale()));
    scale
}

/// Validates a Scale, and returns `current` with its replicas and their managers.
fn to_parent(request: &ResourceRequest<'_>, scale: &Value, current: &Value) -> Result<Value, ApiError> {
    let replicas = Scale::of(scale).spec().replicas();
    match request.kind.scale_paths() {
        None => {
            validate(request, scale)?;
            check_uid(request, scale, current)?;
        }
        Some(paths) if replicas == ABSENT_REPLICAS => {
            return Err(ApiError::bad_request(format!(
                "the spec replicas field \"{}\" cannot be empty",
                paths.replicas
            )));
        }
        // The schema of a custom resource validates the replica count.
        Some(_) => {}
    }

    let managed_fields = with_scale_handler(request, current, |handler| handler.from_scale(managed_fields_of(scale)));
    let mut object = current.clone();
    set_replicas(request.kind, replicas, &mut object);
    take_managed_fields(&mut object);
    set_managed_fields(&mut object, managed_fields);

    // A `resourceVersion` from the client is a precondition. Without one the update is unconditional.
    let version = object_meta(scale).resource_version();
    if !version.is_empty() {
        object_meta_mut(&mut object).resource_version_mut().set(version);
    }
    Ok(object)
}

/// Upstream: `ValidateScale`.
fn validate(request: &ResourceRequest<'_>, scale: &Value) -> Result<(), ApiError> {
    let meta = object_meta(scale);
    let mut errors = Errors::new();
    let features = request.app.features();
    if features.has(Change::UNCHECKED_SCALE_METADATA) {
        metadata::validate_managed_fields(
            meta.managed_fields(),
            &Path::new("metadata.managedFields"),
            features,
            &mut errors,
        );
    } else {
        let scope = metadata::Scope::Namespaced;
        metadata::validate_at(meta, &Path::METADATA, scope, name_is_dns_subdomain, features, &mut errors);
        metadata::validate_standard_finalizers(meta, &mut errors);
    }

    let replicas = Scale::of(scale).spec().replicas();
    if replicas < 0 {
        errors.push(FieldError::invalid("spec.replicas", &replicas.into(), "must be greater than or equal to 0"));
    }

    if errors.is_empty() {
        Ok(())
    } else {
        Err(ApiError::invalid("autoscaling", "Scale", request.info.name(), &errors))
    }
}

/// Treats the UID in a patched Scale as a precondition.
fn check_uid(request: &ResourceRequest<'_>, scale: &Value, object: &Value) -> Result<(), ApiError> {
    let desired = object_meta(scale).uid();
    let uid = object_meta(object).uid();
    if desired.is_empty() || desired == uid {
        return Ok(());
    }

    let message = format!("Precondition failed: UID in precondition: {desired}, UID in object meta: {uid}");
    let descriptor = &request.kind.descriptor;
    Err(ApiError::conflict(
        descriptor.group,
        &format!("{}/{SUBRESOURCE}", descriptor.plural),
        request.info.name(),
        message,
    ))
}

/// Builds the Scale of an object.
fn to_scale(kind: &Kind, object: &Value) -> Value {
    let fields = [
        ObjectMeta::NAME,
        ObjectMeta::NAMESPACE,
        ObjectMeta::UID,
        ObjectMeta::RESOURCE_VERSION,
        ObjectMeta::CREATION_TIMESTAMP,
    ];
    let metadata: Value = fields
        .into_iter()
        .map(|field| (field, object_meta(object)[field].clone()))
        .filter(|(_, value)| value.is_set())
        .collect();

    let (desired, actual, selector) = match kind.scale_paths() {
        Some(custom) => {
            let number = |path: &custom::FieldPath| path.get(object).and_then(Value::as_i64);
            let selector = custom.selector.as_ref().and_then(|path| path.get(object)?.as_str());
            (number(&custom.replicas), number(&custom.status_replicas), selector.unwrap_or_default().to_owned())
        }
        None => {
            let spec = &object[SPEC];
            let status = &object[STATUS];
            (spec[REPLICAS].as_i64(), status[REPLICAS].as_i64(), selector_text(&spec[SELECTOR]))
        }
    };

    let mut spec = json!({});
    if let Some(replicas) = desired.filter(|r| *r != 0) {
        ScaleSpec::of_mut(&mut spec).replicas_mut().set(replicas);
    }

    let mut status = object!(ScaleStatus { REPLICAS: actual.unwrap_or(0) });
    if !selector.is_empty() {
        ScaleStatus::of_mut(&mut status).selector_mut().set(selector);
    }

    object!(Scale {
        API_VERSION: "autoscaling/v1",
        KIND: "Scale",
        METADATA: metadata,
        SPEC: spec,
        STATUS: status
    })
}

/// Formats a selector as a string. A ReplicationController's selector is a plain label map.
fn selector_text(selector: &Value) -> String {
    let is_label_selector =
        selector.get(LabelSelector::MATCH_LABELS).is_some() || selector.get(LabelSelector::MATCH_EXPRESSIONS).is_some();
    let selector = if is_label_selector || !selector.is_object() {
        selector.clone()
    } else {
        object!(LabelSelector { MATCH_LABELS: selector })
    };
    Selector::from_label_selector(&selector)
        .map(|s| s.to_string())
        .unwrap_or_default()
}

fn scale_response(
    request: &ResourceRequest<'_>,
    kind: &Arc<Kind>,
    code: StatusCode,
    object: &Value,
) -> Result<Response, ApiError> {
    let mut out = Vec::with_capacity(512);
    codec::encode(&to_scale(request.kind, object), &kind.schema, &mut out);
    api_response::object_of_kind(request, kind, code, Bytes::from(out))
}

/// Builds the Scale kind, which is not in the registry because it is not a resource.
fn scale_kind(parent: &Kind) -> Result<Arc<Kind>, ApiError> {
    let schema = kuorum_schema::catalog()
        .kind("autoscaling", "v1", "Scale")
        .ok_or_else(|| ApiError::internal("the catalog has no autoscaling/v1 Scale"))?;

    let table = if parent.custom.is_some() {
        kuorum_kinds::scale::CUSTOM_TABLE
    } else {
        kuorum_kinds::scale::TABLE
    };

    let hooks = Hooks { table: Some(table), ..Hooks::NONE };
    let descriptor = ResourceDescriptor {
        group: "autoscaling",
        version: "v1",
        kind: "Scale",
        plural: "scales",
        hooks,
        ..ResourceDescriptor::NAMESPACED
    };
    Ok(Arc::new(Kind::new(descriptor, schema)))
}

fn set_replicas(kind: &Kind, replicas: i64, object: &mut Value) {
    if let Some(paths) = kind.scale_paths() {
        paths.replicas.set(object, replicas.into());
    } else {
        object[SPEC][REPLICAS] = replicas.into();
    }
}
