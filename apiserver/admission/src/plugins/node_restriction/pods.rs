//! The pod operations allowed to a node: creating mirror pods, and deleting, evicting and updating the status of its
//! own pods.

use kuorum_apiserver_http::status::ApiError;
use kuorum_kinds::equality;
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::Value;
use kuorum_schema::api::core_v1::{Pod, PodStatus};
use kuorum_schema::api::meta_v1::OwnerReference;
use kuorum_schema::value::Name;

use crate::lister::{Lister, PartialObject};
use crate::{Operation, Review, references};

pub const PODS: Lister = Lister("", "v1", "pods");
pub const NODES: Lister = Lister("", "v1", "nodes");
pub const MIRROR_ANNOTATION: &str = "kubernetes.io/config.mirror";

/// The fields of a pod's status that a node may not change, each with its description.
const PROTECTED_STATUS: [(Name, &str); 3] = [
    (PodStatus::RESOURCE_CLAIM_STATUSES, "resource claim statues"),
    (PodStatus::EXTENDED_RESOURCE_CLAIM_STATUS, "extended resource claim status"),
    (PodStatus::NODE_ALLOCATABLE_RESOURCE_CLAIM_STATUSES, "node allocatable resource claim statuses"),
];

pub fn admit_pod(review: &Review<'_>, node: &str, pod: &Pod, old: Option<&Pod>) -> Result<(), ApiError> {
    let forbid = |reason: String| review.forbidden_for(pod, reason);
    match review.operation {
        Operation::Create => {
            let uid = mirror_pod_owner_uid(node, pod).map_err(forbid)?;
            let node_object = NODES.get::<PartialObject>(review.request, node);
            let node_object = node_object.map_err(|error| {
                error.map_final(|error| forbid(format!("error looking up node {node} to verify uid: {error}")))
            })?;
            let node_uid = node_object.ok_or_else(|| ApiError::not_found("", "node", node))?.metadata.uid;
            if uid != node_uid {
                return Err(forbid(format!("node {node} UID mismatch: expected {uid} got {node_uid}")));
            }

            match references::first_reference(pod) {
                None => Ok(()),
                Some(description) => {
                    Err(forbid(format!("node {node:?} can not create pods that reference {description}")))
                }
            }
        }
        Operation::Delete if old.is_some_and(|old| old.spec().node_name() == node) => Ok(()),
        Operation::Delete => {
            Err(forbid(format!("node {node:?} can only delete pods with spec.nodeName set to itself")))
        }
        other => Err(forbid(format!(
            "unexpected operation {:?}, node {node:?} can only create and delete mirror pods",
            other.to_string()
        ))),
    }
}

/// Validates a mirror pod's owner reference, which must name the node, and returns the UID in it.
fn mirror_pod_owner_uid<'a>(node: &str, pod: &'a Pod) -> Result<&'a str, String> {
    if !pod.metadata().annotations().contains_key(MIRROR_ANNOTATION) {
        return Err(format!(
            "pod does not have {MIRROR_ANNOTATION:?} annotation, node {node:?} can only create mirror pods"
        ));
    }
    if pod.spec().node_name() != node {
        return Err(format!("node {node:?} can only create pods with spec.nodeName set to itself"));
    }

    let owner = match pod.metadata().owner_references().as_slice() {
        [] => return Err(format!("node {node:?} can only create pods with an owner reference set to itself")),
        [owner] => OwnerReference::of(owner),
        _ => return Err(format!("node {node:?} can only create pods with a single owner reference set to itself")),
    };

    let is_node = owner.api_version() == "v1" && owner.kind() == "Node";
    if !is_node || owner.name() != node {
        return Err(format!("node {node:?} can only create pods with an owner reference set to itself"));
    }
    if !owner.controller().unwrap_or_default() {
        return Err(format!("node {node:?} can only create pods with a controller owner reference set to itself"));
    }
    if owner.block_owner_deletion().unwrap_or_default() {
        return Err(format!("node {node:?} must not set blockOwnerDeletion on an owner reference"));
    }
    Ok(owner.uid())
}

pub fn admit_pod_status(operation: Operation, node: &str, new: &Pod, old: Option<&Pod>) -> Result<(), String> {
    let old = match old {
        Some(old) if operation == Operation::Update => old,
        _ => return Err(format!("unexpected operation {:?}", operation.to_string())),
    };
    if old.spec().node_name() != node {
        return Err(format!("node {node:?} can only update pod status for pods with spec.nodeName set to itself"));
    }
    if new.metadata().labels() != old.metadata().labels() {
        return Err(format!("node {node:?} cannot update labels through pod status"));
    }

    match PROTECTED_STATUS
        .iter()
        .find(|(field, _)| !equality::equal_field(new.status(), old.status(), *field))
    {
        None => Ok(()),
        Some((_, description)) => Err(format!("node {node:?} cannot update {description}")),
    }
}

pub fn admit_eviction(review: &Review<'_>, node: &str, eviction: &Value) -> Result<(), ApiError> {
    if review.operation != Operation::Create {
        return Err(review.forbidden(format!("unexpected operation {}", review.operation)));
    }

    let name = match review.name {
        "" => object_meta(eviction).name(),
        name => name,
    };
    if name.is_empty() {
        return Err(review.forbidden("could not determine pod from request data"));
    }
    if Pod::of(&get_pod(review, name)?).spec().node_name() == node {
        return Ok(());
    }
    Err(review.forbidden(format!("node {node} can only evict pods with spec.nodeName set to itself")))
}

/// Returns a pod in the request's namespace, or 404.
pub fn get_pod(review: &Review<'_>, name: &str) -> Result<Value, ApiError> {
    let pod = PODS.get_in::<Value>(review.request, review.namespace, name)?;
    pod.ok_or_else(|| ApiError::not_found("", "pod", name))
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;

    fn mirror(metadata: Value, spec: Value) -> Value {
        let mut pod = json!({
            "metadata": {
                "annotations": {MIRROR_ANNOTATION: "x"},
                "ownerReferences": [{"apiVersion": "v1", "kind": "Node", "name": "a", "uid": "u", "controller": true}],
            },
            "spec": {"nodeName": "a"},
        });
        pod["metadata"]
            .as_object_mut()
            .unwrap()
            .extend(metadata.as_object().unwrap().clone());
        pod["spec"].as_object_mut().unwrap().extend(spec.as_object().unwrap().clone());
        pod
    }

    #[test]
    fn nodes_can_create_only_mirror_pods() {
        let owner = |change: Value| {
            let mut owner = json!({"apiVersion": "v1", "kind": "Node", "name": "a", "uid": "u", "controller": true});
            owner.as_object_mut().unwrap().extend(change.as_object().unwrap().clone());
            json!({"ownerReferences": [owner]})
        };

        let two = json!({"ownerReferences": [{}, {}]});
        let cases = [
            (mirror(json!({}), json!({})), ""),
            (
                mirror(json!({"annotations": {}}), json!({})),
                "pod does not have \"kubernetes.io/config.mirror\" annotation",
            ),
            (mirror(json!({}), json!({"nodeName": "b"})), "spec.nodeName set to itself"),
            (mirror(json!({"ownerReferences": []}), json!({})), "an owner reference set to itself"),
            (mirror(two, json!({})), "a single owner reference set to itself"),
            (mirror(owner(json!({"name": "b"})), json!({})), "an owner reference set to itself"),
            (mirror(owner(json!({"kind": "Pod"})), json!({})), "an owner reference set to itself"),
            (mirror(owner(json!({"controller": false})), json!({})), "a controller owner reference"),
            (mirror(owner(json!({"blockOwnerDeletion": true})), json!({})), "must not set blockOwnerDeletion"),
        ];

        for (pod, part) in cases {
            let result = mirror_pod_owner_uid("a", Pod::of(&pod));
            assert_eq!(result.is_ok(), part.is_empty(), "{pod}");
            assert!(result.err().unwrap_or_default().contains(part), "{pod}");
        }
    }

    #[test]
    fn status_updates_cannot_change_protected_fields() {
        let pod = |node: &str, labels: Value, claims: Value| json!({"metadata": {"labels": labels}, "spec": {"nodeName": node}, "status": {"resourceClaimStatuses": claims}});
        let old = pod("a", json!({"x": "y"}), json!([]));
        let check = |new: &Value, old: &Value| {
            admit_pod_status(Operation::Update, "a", Pod::of(new), Some(Pod::of(old)))
                .err()
                .unwrap_or_default()
        };
        assert_eq!(check(&old, &old), "");
        assert!(check(&old, &pod("b", json!({"x": "y"}), json!([]))).contains("spec.nodeName set to itself"));
        assert!(check(&pod("a", json!({}), json!([])), &old).contains("cannot update labels through pod status"));
        assert!(check(&pod("a", json!({"x": "y"}), json!([{"name": "c"}])), &old).contains("resource claim"));
    }
}
