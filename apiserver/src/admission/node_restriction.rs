//! NodeRestriction: a node changes itself, its pods and what belongs to them, and nothing by which it could draw other
//! workloads or the secrets of other nodes to itself.

mod audiences;
mod pods;

use std::collections::BTreeSet;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kuorum_kinds::value as json;
use rustls_pki_types::CertificateSigningRequestDer;
use rustls_pki_types::pem::PemObject;
use serde_json::Value;
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::prelude::FromDer;

use super::{Operation, Plugin, Review, Verdict, refuse};
use crate::auth::User;
use crate::status::ApiError;

pub struct NodeRestriction;

const LEASES_OF_NODES: &str = "kube-node-lease";
/// Signers whose certificates say that one is a node.
const NODE_SIGNERS: [&str; 2] = ["kubernetes.io/kubelet-serving", "kubernetes.io/kube-apiserver-client-kubelet"];

/// Labels of Kubernetes that kubelets set on their node, and domains in which they may set any.
const KUBELET_LABELS: [&str; 11] = [
    "kubernetes.io/hostname",
    "topology.kubernetes.io/zone",
    "topology.kubernetes.io/region",
    "failure-domain.beta.kubernetes.io/zone",
    "failure-domain.beta.kubernetes.io/region",
    "beta.kubernetes.io/instance-type",
    "node.kubernetes.io/instance-type",
    "beta.kubernetes.io/os",
    "beta.kubernetes.io/arch",
    "kubernetes.io/os",
    "kubernetes.io/arch",
];
const KUBELET_DOMAINS: [&str; 2] = ["kubelet.kubernetes.io", "node.kubernetes.io"];
/// Labels by which administrators keep nodes apart.
const RESTRICTED_DOMAIN: &str = "node-restriction.kubernetes.io";

impl Plugin for NodeRestriction {
    fn name(&self) -> &'static str {
        "NodeRestriction"
    }

    fn admit<'a>(
        &'a self,
        review: &'a mut Review<'_>,
        object: Option<&'a mut Value>,
        old: Option<&'a Value>,
    ) -> Option<Verdict<'a>> {
        // Deletions are judged where the object is known for sure.
        if !matches!(review.operation, Operation::Create | Operation::Update) {
            return None;
        }
        let node = node_name(review.call.user)?;
        let review: &'a Review<'_> = review;
        if review.is("", "ServiceAccount") && review.subresource == "token" && !node.is_empty() {
            return token_request(review, node, object?);
        }
        restrict(review, node, object.as_deref(), old).err().map(refuse)
    }

    fn validate<'a>(
        &'a self,
        review: &'a Review<'_>,
        _object: Option<&'a Value>,
        old: Option<&'a Value>,
    ) -> Option<Verdict<'a>> {
        if review.operation != Operation::Delete {
            return None;
        }
        let node = node_name(review.call.user)?;
        restrict(review, node, None, old).err().map(refuse)
    }
}

/// The node that a user is; `None`: it is no node. The name may be empty, which is no node's.
fn node_name(user: &User) -> Option<&str> {
    user.name.strip_prefix("system:node:").filter(|_| user.is_in("system:nodes"))
}

fn restrict(review: &Review<'_>, node: &str, object: Option<&Value>, old: Option<&Value>) -> Result<(), ApiError> {
    let no = |why: String| Err(review.refusal(object.unwrap_or(&Value::Null), why));
    if node.is_empty() {
        return no(format!("could not determine node from user {:?}", review.call.user.name));
    }
    let row = &review.kind.row;
    let object = object.unwrap_or(&Value::Null);
    let outcome = match (row.group, row.plural, review.subresource) {
        ("", "pods", "") => return pods::pod(review, node, object, old),
        ("", "pods", "status") => pods::status(review.operation, node, object, old),
        ("", "pods", "eviction") => return pods::eviction(review, node, object),
        ("", "pods", other) => {
            Err(format!("unexpected pod subresource {other:?}, only 'status' and 'eviction' are allowed"))
        }
        ("", "nodes", _) => own_node(review, node, object, old),
        ("", "persistentvolumeclaims", "status") => claim_status(node, object, old),
        ("", "persistentvolumeclaims", _) => Err("may only update PVC status".to_owned()),
        ("coordination.k8s.io", "leases", _) => lease(review, node, object),
        ("storage.k8s.io", "csinodes", _) => {
            let own = named(review, object) == node;
            if own {
                Ok(())
            } else {
                Err("can only access CSINode with the same name as the requesting node".to_owned())
            }
        }
        ("resource.k8s.io", "resourceslices", _) => slice(review.operation, node, object, old),
        ("certificates.k8s.io", "certificatesigningrequests", "") => request_of_node(review, node, object),
        _ => Ok(()),
    };
    outcome.or_else(no)
}

/// The name of the object: the path's, or on a create its own.
fn named<'a>(review: &'a Review<'_>, object: &'a Value) -> &'a str {
    if review.operation == Operation::Create { json::text(object, "metadata.name") } else { review.name }
}

fn own_node(review: &Review<'_>, node: &str, new: &Value, old: Option<&Value>) -> Result<(), String> {
    let name = named(review, new);
    if name != node {
        return Err(format!("node {node:?} is not allowed to modify node {name:?}"));
    }
    match (review.operation, old) {
        (Operation::Create, _) => new_node(node, new),
        (Operation::Update, Some(old)) => changed_node(node, new, old),
        _ => Ok(()),
    }
}

fn new_node(node: &str, new: &Value) -> Result<(), String> {
    if json::get(new, "spec.configSource").is_object() {
        return Err(format!("node {node:?} is not allowed to create pods with a non-nil configSource"));
    }
    let labels = forbidden_labels(json::get(new, "metadata.labels"), &Value::Null);
    if labels.is_empty() {
        return Ok(());
    }
    Err(format!("node {node:?} is not allowed to set the following labels: {}", labels.join(", ")))
}

fn changed_node(node: &str, new: &Value, old: &Value) -> Result<(), String> {
    let differs = |path: &str| !json::equal(json::get(new, path), json::get(old, path));
    if json::get(new, "spec.configSource").is_object() && differs("spec.configSource") {
        return Err(format!("node {node:?} is not allowed to update configSource to a new non-nil configSource"));
    }
    if differs("spec.taints") {
        return Err(format!("node {node:?} is not allowed to modify taints"));
    }
    // An owner that does not exist has the garbage collector delete the node, and the taints with it.
    if differs("metadata.ownerReferences") {
        return Err(format!("node {node:?} is not allowed to modify ownerReferences"));
    }
    let labels = forbidden_labels(json::get(new, "metadata.labels"), json::get(old, "metadata.labels"));
    if labels.is_empty() { Ok(()) } else { Err(format!("is not allowed to modify labels: {}", labels.join(", "))) }
}

/// Labels that differ and are not a kubelet's to set.
fn forbidden_labels<'a>(new: &'a Value, old: &'a Value) -> Vec<&'a str> {
    let keys = |labels: &'a Value| labels.as_object().into_iter().flatten().map(|(key, _)| key.as_str());
    let all: BTreeSet<&str> = keys(new).chain(keys(old)).collect();
    all.into_iter().filter(|key| new.get(key) != old.get(key) && is_forbidden(key)).collect()
}

fn is_forbidden(label: &str) -> bool {
    let domain = label.split_once('/').map_or("", |(domain, _)| domain);
    let within = |parent: &str| domain.strip_suffix(parent).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'));
    let of_kubelets = KUBELET_LABELS.contains(&label) || KUBELET_DOMAINS.iter().any(|d| within(d));
    within(RESTRICTED_DOMAIN) || ((within("kubernetes.io") || within("k8s.io")) && !of_kubelets)
}

/// What a node says about a volume: its size and how resizing goes on.
fn claim_status(node: &str, new: &Value, old: Option<&Value>) -> Result<(), String> {
    const OWN: [&str; 4] = ["capacity", "conditions", "allocatedResourceStatuses", "allocatedResources"];
    let Some(old) = old else { return Err("unexpected operation \"CREATE\"".to_owned()) };
    let rest = |claim: &Value| {
        let mut claim = claim.clone();
        if let Some(status) = json::existing(&mut claim, "status") {
            for key in OWN {
                json::remove(status, key);
            }
        }
        if let Some(meta) = json::existing(&mut claim, "metadata") {
            json::remove(meta, "resourceVersion");
            json::remove(meta, "managedFields");
        }
        claim
    };
    let (new, old) = (rest(new), rest(old));
    if json::equal(&new, &old) {
        return Ok(());
    }
    let differing =
        ["metadata", "spec", "status"].iter().filter(|part| !json::equal(json::get(&new, part), json::get(&old, part)));
    let differing: Vec<&str> = differing.copied().collect();
    Err(format!(
        "node {node:?} is not allowed to update fields other than status.quantity and status.conditions: {}",
        differing.join(", ")
    ))
}

/// Tokens are for pods on the node, and for audiences that these use.
fn token_request<'a>(review: &'a Review<'_>, node: &str, request: &'a Value) -> Option<Verdict<'a>> {
    let unused = pod_of_token(review, node, request)
        .and_then(|pod| audiences::unused(review, request, &pod).map_err(|why| review.forbidden(why)));
    match unused {
        Ok(None) => None,
        Ok(Some(audience)) => {
            Some(Box::pin(
                async move { audiences::permit(review, audience).await.map_err(|why| review.forbidden(why)) },
            ))
        }
        Err(error) => Some(refuse(error)),
    }
}

fn pod_of_token(review: &Review<'_>, node: &str, request: &Value) -> Result<Value, ApiError> {
    let no = |why: &str| Err(review.forbidden(why));
    let bound = json::get(request, "spec.boundObjectRef");
    let (name, uid) = (json::text(bound, "name"), json::text(bound, "uid"));
    if json::text(bound, "apiVersion") != "v1" || json::text(bound, "kind") != "Pod" || name.is_empty() {
        return no("node requested token not bound to a pod");
    }
    if uid.is_empty() {
        return no("node requested token with a pod binding without a uid");
    }
    let pod = pods::find(review, name)?;
    if json::text(&pod, "metadata.uid") != uid {
        return no(&format!(
            "the UID in the bound object reference ({uid}) does not match the UID in record. The object might have been deleted and then recreated"
        ));
    }
    if json::text(&pod, "spec.nodeName") != node {
        return no("node requested token bound to a pod scheduled on a different node");
    }
    Ok(pod)
}

fn lease(review: &Review<'_>, node: &str, lease: &Value) -> Result<(), String> {
    if review.namespace != LEASES_OF_NODES {
        return Err(format!("can only access leases in the {LEASES_OF_NODES:?} system namespace"));
    }
    if named(review, lease) != node {
        return Err("can only access node lease with the same name as the requesting node".to_owned());
    }
    Ok(())
}

fn slice(operation: Operation, node: &str, new: &Value, old: Option<&Value>) -> Result<(), String> {
    let (slice, verb) = match operation {
        Operation::Create => (new, "create"),
        Operation::Delete => (old.unwrap_or(&Value::Null), "delete"),
        _ => return Ok(()),
    };
    if json::text(slice, "spec.nodeName") == node {
        return Ok(());
    }
    Err(format!("can only {verb} ResourceSlice with the same NodeName as the requesting node"))
}

fn request_of_node(review: &Review<'_>, node: &str, csr: &Value) -> Result<(), String> {
    let of_node = NODE_SIGNERS.contains(&json::text(csr, "spec.signerName"));
    if review.operation != Operation::Create || !of_node {
        return Ok(());
    }
    let name = common_name(json::text(csr, "spec.request")).map_err(|why| format!("unable to parse csr: {why}"))?;
    let own = format!("system:node:{node}");
    if name == own { Ok(()) } else { Err(format!("can only create a node CSR with CN={own}")) }
}

/// The common name of a request, which is PEM in base64; empty where there is none or more than one.
fn common_name(request: &str) -> Result<String, String> {
    let pem = STANDARD.decode(request).map_err(|e| e.to_string())?;
    let der = CertificateSigningRequestDer::from_pem_slice(&pem)
        .map_err(|_| "PEM block type must be CERTIFICATE REQUEST".to_owned())?;
    let (_, parsed) = X509CertificationRequest::from_der(&der).map_err(|e| e.to_string())?;
    let mut names = parsed.certification_request_info.subject.iter_common_name();
    match (names.next(), names.next()) {
        (Some(name), None) => name.as_str().map(str::to_owned).map_err(|e| e.to_string()),
        _ => Ok(String::new()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn nodes_are_known_by_name_and_group() {
        let user = |name: &str, group: &str| User { name: name.into(), groups: vec![group.into()], ..User::default() };
        assert_eq!(node_name(&user("system:node:a", "system:nodes")), Some("a"));
        assert_eq!(node_name(&user("system:node:", "system:nodes")), Some(""));
        assert_eq!(node_name(&user("system:node:a", "system:masters")), None);
        assert_eq!(node_name(&user("a", "system:nodes")), None);
    }

    #[test]
    fn a_node_does_not_change_what_is_said_about_it() {
        let node = |metadata: Value, spec: Value| json!({"metadata": metadata, "spec": spec});
        let old = node(json!({"labels": {"a": "b", "kubernetes.io/hostname": "h"}}), json!({"taints": [{"key": "k"}]}));
        let with = |metadata: Value| node(metadata, json!({"taints": [{"key": "k"}]}));
        let labels = |labels: Value| with(json!({"labels": labels}));
        let rows = [
            (old.clone(), ""),
            (
                labels(
                    json!({"a": "c", "kubernetes.io/hostname": "i", "node.kubernetes.io/x": "y", "a.kubelet.kubernetes.io/b": "c"}),
                ),
                "",
            ),
            (
                labels(json!({"a": "b", "kubernetes.io/hostname": "h", "node-restriction.kubernetes.io/x": "y"})),
                "modify labels: node-restriction.kubernetes.io/x",
            ),
            (
                labels(json!({"foo.node-restriction.kubernetes.io/x": "y"})),
                "modify labels: foo.node-restriction.kubernetes.io/x",
            ),
            (
                labels(json!({"node-role.kubernetes.io/control-plane": "", "x.k8s.io/y": ""})),
                "modify labels: node-role.kubernetes.io/control-plane, x.k8s.io/y",
            ),
            (node(json!({"labels": {"a": "b", "kubernetes.io/hostname": "h"}}), json!({})), "modify taints"),
            (
                with(
                    json!({"labels": {"a": "b", "kubernetes.io/hostname": "h"}, "ownerReferences": [{"uid": "gone"}]}),
                ),
                "modify ownerReferences",
            ),
        ];
        for (new, part) in rows {
            let outcome = changed_node("n", &new, &old);
            assert_eq!(outcome.is_ok(), part.is_empty(), "{new}");
            assert!(outcome.err().unwrap_or_default().contains(part), "{new}");
        }
        assert!(new_node("n", &labels(json!({"kubernetes.io/os": "linux"}))).is_ok());
        let why = new_node("n", &labels(json!({"x.kubernetes.io/y": ""}))).unwrap_err();
        assert_eq!(why, "node \"n\" is not allowed to set the following labels: x.kubernetes.io/y");
    }

    #[test]
    fn a_claims_size_is_all_that_is_changed() {
        let claim = |size: &str, label: &str| json!({"metadata": {"labels": {"l": label}}, "status": {"capacity": {"storage": size}}});
        assert!(claim_status("a", &claim("2Gi", "x"), Some(&claim("1Gi", "x"))).is_ok());
        assert!(
            claim_status("a", &claim("1Gi", "y"), Some(&claim("1Gi", "x")))
                .unwrap_err()
                .ends_with("status.conditions: metadata")
        );
    }

    #[test]
    fn slices_are_of_the_node() {
        let slice_of = |node: &str| json!({"spec": {"nodeName": node}});
        assert!(slice(Operation::Create, "a", &slice_of("a"), None).is_ok());
        assert!(slice(Operation::Create, "a", &slice_of("b"), None).is_err());
        assert!(slice(Operation::Delete, "a", &Value::Null, Some(&slice_of("b"))).is_err());
        assert!(slice(Operation::Update, "a", &slice_of("b"), Some(&slice_of("b"))).is_ok());
    }

    #[test]
    fn certificates_are_asked_for_in_the_nodes_name() {
        let key = rcgen::KeyPair::generate().unwrap();
        let request = |names: &[&str]| {
            let mut params = rcgen::CertificateParams::default();
            params.distinguished_name = rcgen::DistinguishedName::new();
            for name in names {
                params.distinguished_name.push(rcgen::DnType::CommonName, *name);
            }
            STANDARD.encode(params.serialize_request(&key).unwrap().pem().unwrap())
        };
        assert_eq!(common_name(&request(&["system:node:a"])), Ok("system:node:a".to_owned()));
        assert_eq!(common_name(&request(&[])), Ok(String::new()));
        assert!(common_name("!").is_err());
    }
}
