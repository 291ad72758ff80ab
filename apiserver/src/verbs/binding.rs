//! Binding: a pod is assigned to a node.

use http::StatusCode;
use kuorum_kinds::field::FieldError;
use kuorum_kinds::value as json;
use serde_json::{Value, json};

use super::action::{self, set_condition};
use crate::admission::{Chain, Operation, Review};
use crate::answer::reply;
use crate::body::Payload;
use crate::call::{Call, Response};
use crate::objects::identity::match_namespace;
use crate::objects::{Current, Objects, fence};
use crate::request::info::RequestInfo;
use crate::request::options::{WriteOptions, Writing};
use crate::request::target::{Segment, Target};
use crate::status::ApiError;
use crate::write::{Intent, Write};

/// POST pods/binding.
pub async fn bind(call: &Call<'_>, admission: &Chain, payload: Payload) -> Result<Response, ApiError> {
    let (object, options) = action::body(call, payload, ("", "v1", "Binding"), |_| ()).await?;
    if json::text(&object, "metadata.name") != call.info.name() {
        return Err(ApiError::bad_request("name in URL does not match name in Binding object"));
    }
    let review = Review::new(call, Operation::Create, options.dry_run).of_kind("", "v1", "Binding");
    assign(call, admission, review, &object, &options).await
}

/// POST bindings: as [`bind`], the pod named by the object. Its uid is none of the pod's: new objects have none.
pub async fn bind_object(call: &Call<'_>, admission: &Chain, mut object: Value) -> Result<Response, ApiError> {
    match_namespace(call, &mut object)?;
    if let Some(meta) = json::existing(&mut object, "metadata") {
        json::remove(meta, "uid");
    }
    let options = WriteOptions::parse(call.query, Writing::Create)?;
    fence(call.app, call.deadline).await?;
    let served = call.app.kinds.load_full();
    let pods = served.registry.resource("", "v1", "pods").ok_or_else(ApiError::no_such_path)?;
    let name = Segment::new(json::text(&object, "metadata.name"));
    let (Some(name), Some(subresource)) = (name, Segment::new("binding")) else {
        return Err(ApiError::bad_request("Name parameter required."));
    };
    let target = Target::Subresource { name, subresource, rest: "" };
    let info = RequestInfo { resource: "pods", target, ..call.info.clone() };
    let review = Review::new(call, Operation::Create, options.dry_run).named(info.name());
    assign(&Call { info: &info, kind: pods, ..*call }, admission, review, &object, &options).await
}

async fn assign(
    call: &Call<'_>,
    admission: &Chain,
    mut review: Review<'_>,
    binding: &Value,
    options: &WriteOptions,
) -> Result<Response, ApiError> {
    let mut binding = binding.clone();
    let objects = Objects::of(call)?;

    admission.admit(&mut review, Some(&mut binding), None).await?;
    let binding = &binding;
    let node = json::text(binding, "target.name").to_owned();
    let mut errors = Vec::new();
    if !matches!(json::text(binding, "target.kind"), "" | "Node") {
        let shown = json::get(binding, "target.kind");
        errors.push(FieldError::not_supported("target.kind", shown, &["Node", "<empty>"]));
    }
    if node.is_empty() {
        errors.push(FieldError::required("target.name", ""));
    }
    if !errors.is_empty() {
        // Nothing makes this an answer about an object there.
        let texts: Vec<String> = errors.iter().map(FieldError::full).collect();
        let [one] = &texts[..] else { return Err(ApiError::plain_500(format!("[{}]", texts.join(", ")))) };
        return Err(ApiError::plain_500(one.clone()));
    }
    admission.validate(&review, Some(binding), None).await?;
    let decode = |current: Option<&Current>| {
        let Some(current) = current else { return Err(ApiError::no_such_path()) };
        // The scheduler says which pod it has looked at: another of that name is none of its business.
        let version = current.object.revision().to_string();
        for (what, key, actual) in [
            ("UID", "uid", json::text(&current.value, "metadata.uid")),
            ("ResourceVersion", "resourceVersion", version.as_str()),
        ] {
            let wanted = json::text(json::get(binding, "metadata"), key);
            if !wanted.is_empty() && wanted != actual {
                return Err(objects.other_than(what, wanted, actual));
            }
        }
        bound(call, &current.value, binding, &node)
    };
    Write { admission: None, ..Write::new(call, admission, options, Intent::Change) }.run(&decode).await?;
    Ok(reply::success(call, StatusCode::CREATED))
}

/// The pod, assigned to its node.
fn bound(call: &Call<'_>, pod: &Value, binding: &Value, node: &str) -> Result<Value, ApiError> {
    let name = call.info.name();
    let conflict = |why: String| Err(ApiError::conflict("", "pods/binding", name, why));
    if json::is_set(pod, "metadata.deletionTimestamp") {
        return conflict(format!("pod {name} is being deleted, cannot be assigned to a host"));
    }
    let before = json::text(pod, "spec.nodeName");
    if !before.is_empty() {
        return conflict(format!("pod {name} is already assigned to node {before:?}"));
    }
    if json::is_set(pod, "spec.schedulingGates") {
        return conflict(format!("pod {name} has non-empty .spec.schedulingGates"));
    }
    let mut pod = pod.clone();
    if let Some(spec) = json::child(&mut pod, "spec") {
        json::set(spec, "nodeName", node);
    }
    for map in ["annotations", "labels"] {
        for (key, value) in json::entries(binding, &format!("metadata.{map}")) {
            if let Some(own) = json::child(&mut pod, "metadata").and_then(|m| json::child(m, map)) {
                json::set(own, key, value.clone());
            }
        }
    }
    if let Some(status) = json::child(&mut pod, "status") {
        // The place is found; where it was hoped for says nothing any more.
        json::remove(status, "nominatedNodeName");
        set_condition(status, json!({"type": "PodScheduled", "status": "True"}));
    }
    Ok(pod)
}
