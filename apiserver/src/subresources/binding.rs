//! Binding, which assigns a pod to a node. Upstream: `BindingREST`.

use http::StatusCode;
use kuorum_apiserver_admission::{Chain, Operation, Review};
use kuorum_apiserver_http::body::Payload;
use kuorum_apiserver_http::request::info::RequestInfo;
use kuorum_apiserver_http::request::options::{WriteOperation, WriteOptions};
use kuorum_apiserver_http::request::target::{Segment, Target};
use kuorum_apiserver_http::response::Response;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::context::ResourceRequest;
use kuorum_apiserver_state::objects::conditions::set_condition;
use kuorum_apiserver_state::objects::identity::ensure_namespace_matches;
use kuorum_apiserver_state::objects::{CurrentObject, ObjectStorage, fence};
use kuorum_apiserver_state::response::api_response;
use kuorum_kinds::builtin::core_v1::binding;
use kuorum_kinds::field::FieldError;
use kuorum_kinds::metadata::{object_meta, object_meta_mut};
use kuorum_schema::api::core_v1::{Binding, Pod, PodCondition};
use kuorum_schema::features::Gate;
use kuorum_schema::{Value, object};

use super::action;
use crate::write::{Write, WriteIntent};

/// POST pods/binding.
pub async fn bind(request: &ResourceRequest<'_>, admission: &Chain, payload: Payload) -> Result<Response, ApiError> {
    let (object, options) = action::decode_body(request, payload, ("", "v1", "Binding"), |_| ()).await?;
    if object_meta(&object).name() != request.info.name() {
        return Err(ApiError::bad_request("name in URL does not match name in Binding object"));
    }
    let review = Review::new(request, Operation::Create, options.dry_run).with_object_kind("", "v1", "Binding");
    assign(request, admission, review, &object, &options).await
}

/// POST bindings: like [`bind`], with the pod named in the body. The body's UID is cleared, as for any new object.
pub async fn bind_object(
    request: &ResourceRequest<'_>,
    admission: &Chain,
    mut object: Value,
) -> Result<Response, ApiError> {
    ensure_namespace_matches(request, &mut object)?;
    object_meta_mut(&mut object).uid_mut().remove();
    let options = WriteOptions::parse(request.query, WriteOperation::Create)?;
    fence(request.app, request.deadline).await?;

    let served = request.app.kinds.load_full();
    let pods = served.registry.resource("", "v1", "pods").ok_or_else(ApiError::no_such_path)?;
    let name = Segment::new(object_meta(&object).name());
    let (Some(name), Some(subresource)) = (name, Segment::new("binding")) else {
        return Err(ApiError::bad_request("Name parameter required."));
    };

    let target = Target::Subresource { name, subresource, rest: "" };
    let info = RequestInfo { resource: "pods", target, ..request.info.clone() };
    let review = Review::new(request, Operation::Create, options.dry_run).with_name(info.name());
    assign(&ResourceRequest { info: &info, kind: pods, ..*request }, admission, review, &object, &options).await
}

async fn assign(
    request: &ResourceRequest<'_>,
    admission: &Chain,
    mut review: Review<'_>,
    binding: &Value,
    options: &WriteOptions,
) -> Result<Response, ApiError> {
    let mut binding = binding.clone();
    let objects = ObjectStorage::new(request)?;

    admission.admit(&mut review, Some(&mut binding), None).await?;
    let binding = Binding::of(&binding);
    let node = binding.target().name().to_owned();
    let errors = binding::validate(binding, request.app.features());
    if !errors.is_empty() {
        // Upstream returns these errors without wrapping them in an `Invalid` status, which yields a 500.
        let texts: Vec<String> = errors.iter().map(FieldError::full_message).collect();
        let [one] = &texts[..] else {
            return Err(ApiError::plain_500(format!("[{}]", texts.join(", "))));
        };
        return Err(ApiError::plain_500(one.clone()));
    }

    admission.validate(&review, Some(binding), None).await?;
    let decode = |current: Option<&CurrentObject>| {
        let Some(current) = current else {
            return Err(ApiError::no_such_path());
        };

        // The scheduler identifies the pod that it scheduled, so a recreated pod with the same name must not be bound.
        let version = current.object.revision().to_string();
        let requested = binding.metadata();
        for (field, expected, actual) in [
            ("UID", requested.uid(), object_meta(&current.value).uid()),
            ("ResourceVersion", requested.resource_version(), version.as_str()),
        ] {
            if !expected.is_empty() && expected != actual {
                return Err(objects.precondition_failed(field, expected, actual, options.dry_run));
            }
        }

        let pod = bound_pod(request, &current.value, binding, &node)?;
        let errors = binding::validate_bound_pod(Pod::of(&pod), Pod::of(&current.value), request.app.features());
        if errors.is_empty() {
            Ok(pod)
        } else {
            Err(ApiError::invalid("", "Binding", "", &errors))
        }
    };

    let write = Write {
        admission: None,
        ..Write::new(request, admission, options, WriteIntent::Update)
    };
    let written = write.run(&decode).await?;
    Ok(api_response::success(request, StatusCode::CREATED, Some(written.revision)))
}

/// Returns the pod with its node assigned.
fn bound_pod(request: &ResourceRequest<'_>, pod: &Value, binding: &Value, node: &str) -> Result<Value, ApiError> {
    let name = request.info.name();
    let conflict = |reason: String| Err(ApiError::conflict("", "pods/binding", name, reason));
    if object_meta(pod).deletion_timestamp().is_some() {
        return conflict(format!("pod {name} is being deleted, cannot be assigned to a host"));
    }

    let before = Pod::of(pod).spec().node_name();
    if !before.is_empty() {
        return conflict(format!("pod {name} is already assigned to node {before:?}"));
    }
    if !Pod::of(pod).spec().scheduling_gates().is_empty() {
        return conflict(format!("pod {name} has non-empty .spec.schedulingGates"));
    }

    let mut pod = pod.clone();
    Pod::of_mut(&mut pod).spec_mut().or_insert().node_name_mut().set(node);
    for (key, value) in object_meta(binding).annotations().iter() {
        object_meta_mut(&mut pod).annotations_mut().insert(key, value);
    }

    let features = request.app.features();
    if features.enabled(Gate::PodTopologyLabelsAdmission) {
        for (key, value) in object_meta(binding).labels().iter() {
            object_meta_mut(&mut pod).labels_mut().insert(key, value);
        }
    }

    let status = Pod::of_mut(&mut pod).status_mut().or_insert();
    // The nominated node is obsolete once the pod is bound.
    if features.enabled(Gate::ClearingNominatedNodeNameAfterBinding) {
        status.nominated_node_name_mut().remove();
    }
    set_condition(status, object!(PodCondition { TYPE: "PodScheduled", STATUS: "True" }));
    Ok(pod)
}
