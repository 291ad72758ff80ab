//! What a node does with pods: it makes and deletes mirror pods, says how its pods are, and evicts them.

use kuorum_kinds::value as json;
use serde_json::Value;

use crate::admission::read::{Class, Name};
use crate::admission::{Operation, Review, references};
use crate::status::ApiError;

const PODS: Name = Name("", "v1", "pods");
const NODES: Name = Name("", "v1", "nodes");
const MIRROR: &str = "kubernetes.io/config.mirror";

pub fn pod(review: &Review<'_>, node: &str, pod: &Value, old: Option<&Value>) -> Result<(), ApiError> {
    let no = |why: String| review.refusal(pod, why);
    match review.operation {
        Operation::Create => {
            let uid = mirror_owner(node, pod).map_err(no)?;
            let found = NODES.get::<Class>(review.call, node);
            let found = found.map_err(|e| no(format!("error looking up node {node} to verify uid: {e}")))?;
            let own = found.ok_or_else(|| ApiError::not_found("", "node", node))?.metadata.uid;
            if uid != own {
                return Err(no(format!("node {node} UID mismatch: expected {uid} got {own}")));
            }
            match references::first(pod) {
                None => Ok(()),
                Some(what) => Err(no(format!("node {node:?} can not create pods that reference {what}"))),
            }
        }
        Operation::Delete if old.is_some_and(|old| json::text(old, "spec.nodeName") == node) => Ok(()),
        Operation::Delete => Err(no(format!("node {node:?} can only delete pods with spec.nodeName set to itself"))),
        other => Err(no(format!(
            "unexpected operation {:?}, node {node:?} can only create and delete mirror pods",
            other.to_string()
        ))),
    }
}

/// The uid that the owner of a mirror pod, which is the node, is said to have.
fn mirror_owner<'a>(node: &str, pod: &'a Value) -> Result<&'a str, String> {
    if json::get(pod, "metadata.annotations").get(MIRROR).is_none() {
        return Err(format!("pod does not have {MIRROR:?} annotation, node {node:?} can only create mirror pods"));
    }
    if json::text(pod, "spec.nodeName") != node {
        return Err(format!("node {node:?} can only create pods with spec.nodeName set to itself"));
    }
    let owner = match json::items(pod, "metadata.ownerReferences") {
        [] => return Err(format!("node {node:?} can only create pods with an owner reference set to itself")),
        [owner] => owner,
        _ => return Err(format!("node {node:?} can only create pods with a single owner reference set to itself")),
    };
    let is_node = json::text(owner, "apiVersion") == "v1" && json::text(owner, "kind") == "Node";
    if !is_node || json::text(owner, "name") != node {
        return Err(format!("node {node:?} can only create pods with an owner reference set to itself"));
    }
    if !json::flag(owner, "controller") {
        return Err(format!("node {node:?} can only create pods with a controller owner reference set to itself"));
    }
    if json::flag(owner, "blockOwnerDeletion") {
        return Err(format!("node {node:?} must not set blockOwnerDeletion on an owner reference"));
    }
    Ok(json::text(owner, "uid"))
}

pub fn status(operation: Operation, node: &str, new: &Value, old: Option<&Value>) -> Result<(), String> {
    let Some(old) = old.filter(|_| operation == Operation::Update) else {
        return Err(format!("unexpected operation {:?}", operation.to_string()));
    };
    if json::text(old, "spec.nodeName") != node {
        return Err(format!("node {node:?} can only update pod status for pods with spec.nodeName set to itself"));
    }
    const FIXED: [(&str, &str); 4] = [
        ("metadata.labels", "labels through pod status"),
        ("status.resourceClaimStatuses", "resource claim statues"),
        ("status.extendedResourceClaimStatus", "extended resource claim status"),
        ("status.nodeAllocatableResourceClaimStatuses", "node allocatable resource claim statuses"),
    ];
    match FIXED.iter().find(|(path, _)| !json::equal(json::get(new, path), json::get(old, path))) {
        None => Ok(()),
        Some((_, what)) => Err(format!("node {node:?} cannot update {what}")),
    }
}

pub fn eviction(review: &Review<'_>, node: &str, eviction: &Value) -> Result<(), ApiError> {
    if review.operation != Operation::Create {
        return Err(review.forbidden(format!("unexpected operation {}", review.operation)));
    }
    let name = match review.name {
        "" => json::text(eviction, "metadata.name"),
        name => name,
    };
    if name.is_empty() {
        return Err(review.forbidden("could not determine pod from request data"));
    }
    if json::text(&find(review, name)?, "spec.nodeName") == node {
        return Ok(());
    }
    Err(review.forbidden(format!("node {node} can only evict pods with spec.nodeName set to itself")))
}

/// A pod of the request's namespace, or 404.
pub fn find(review: &Review<'_>, name: &str) -> Result<Value, ApiError> {
    let pod = PODS.get_in::<Value>(review.call, review.namespace, name)?;
    pod.ok_or_else(|| ApiError::not_found("", "pod", name))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn mirror(metadata: Value, spec: Value) -> Value {
        let mut pod = json!({
            "metadata": {
                "annotations": {MIRROR: "x"},
                "ownerReferences": [{"apiVersion": "v1", "kind": "Node", "name": "a", "uid": "u", "controller": true}],
            },
            "spec": {"nodeName": "a"},
        });
        pod["metadata"].as_object_mut().unwrap().extend(metadata.as_object().unwrap().clone());
        pod["spec"].as_object_mut().unwrap().extend(spec.as_object().unwrap().clone());
        pod
    }

    #[test]
    fn nodes_make_mirror_pods_only() {
        let owner = |change: Value| {
            let mut owner = json!({"apiVersion": "v1", "kind": "Node", "name": "a", "uid": "u", "controller": true});
            owner.as_object_mut().unwrap().extend(change.as_object().unwrap().clone());
            json!({"ownerReferences": [owner]})
        };
        let two = json!({"ownerReferences": [{}, {}]});
        let rows = [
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
        for (pod, part) in rows {
            let outcome = mirror_owner("a", &pod);
            assert_eq!(outcome.is_ok(), part.is_empty(), "{pod}");
            assert!(outcome.err().unwrap_or_default().contains(part), "{pod}");
        }
    }

    #[test]
    fn status_is_all_that_is_changed() {
        let pod = |node: &str, labels: Value, claims: Value| json!({"metadata": {"labels": labels}, "spec": {"nodeName": node}, "status": {"resourceClaimStatuses": claims}});
        let old = pod("a", json!({"x": "y"}), json!([]));
        let check = |new: &Value, old: &Value| status(Operation::Update, "a", new, Some(old)).err().unwrap_or_default();
        assert_eq!(check(&old, &old), "");
        assert!(check(&old, &pod("b", json!({"x": "y"}), json!([]))).contains("spec.nodeName set to itself"));
        assert!(check(&pod("a", json!({}), json!([])), &old).contains("cannot update labels through pod status"));
        assert!(check(&pod("a", json!({"x": "y"}), json!([{"name": "c"}])), &old).contains("resource claim"));
    }
}
