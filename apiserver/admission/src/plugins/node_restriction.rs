//! The NodeRestriction plugin limits a kubelet to modifying its own Node, its own pods and related objects. It rejects
//! changes that could attract other workloads, or other nodes' secrets, to the node.
//!
//! Upstream: `plugin/pkg/admission/noderestriction`.

mod audiences;
mod pod_certificates;
mod pods;

use std::collections::BTreeSet;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kuorum_apiserver_access::auth::User;
use kuorum_apiserver_http::status::ApiError;
use kuorum_auth::authz::node::{NodeIdentity, USER_PREFIX, node_identity};
use kuorum_kinds::equality;
use kuorum_kinds::metadata::{object_meta, object_meta_mut};
use kuorum_schema::Value;
use kuorum_schema::api::authentication_v1::TokenRequest;
use kuorum_schema::api::certificates_v1::{CertificateSigningRequest, PodCertificateRequest};
use kuorum_schema::api::core_v1::{Node, NodeSpec, PersistentVolumeClaim, Pod};
use kuorum_schema::api::resource_v1::ResourceSlice;
use kuorum_schema::api::storage_v1::CSINode;
use kuorum_schema::features::Gate;
use kuorum_schema::value::Name;
use kuorum_schema::value::name::{METADATA, OWNER_REFERENCES, SPEC, STATUS};
use rustls_pki_types::CertificateSigningRequestDer;
use rustls_pki_types::pem::PemObject;
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::prelude::FromDer;

use crate::{AdmissionFuture, Operation, Plugin, Review, reject};

pub struct NodeRestriction;

const NODE_LEASE_NAMESPACE: &str = "kube-node-lease";
/// Signers that issue certificates with a node identity.
const NODE_SIGNERS: [&str; 2] = ["kubernetes.io/kubelet-serving", "kubernetes.io/kube-apiserver-client-kubelet"];

/// The Kubernetes labels that a kubelet may set on its Node, followed by the domains in which it may set any label.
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
/// The label domain reserved for administrators, for node isolation.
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
    ) -> Option<AdmissionFuture<'a>> {
        // Deletes are checked in the validating phase, where the stored object is available.
        if !matches!(review.operation, Operation::Create | Operation::Update) {
            return None;
        }

        let node = node_name(review.request.user)?;
        let review: &'a Review<'_> = review;
        if review.is_kind("", "ServiceAccount") && review.subresource == "token" && !node.is_empty() {
            return admit_token_request(review, node, TokenRequest::of(object?));
        }
        if review.creates("certificates.k8s.io", "PodCertificateRequest") && !node.is_empty() {
            return Some(Box::pin(pod_certificates::admit_create(review, node, PodCertificateRequest::of(object?))));
        }
        admit_node_request(review, node, object.as_deref(), old).err().map(reject)
    }

    fn validate<'a>(
        &'a self,
        review: &'a Review<'_>,
        _object: Option<&'a Value>,
        old: Option<&'a Value>,
    ) -> Option<AdmissionFuture<'a>> {
        if review.operation != Operation::Delete {
            return None;
        }
        let node = node_name(review.request.user)?;
        admit_node_request(review, node, None, old).err().map(reject)
    }
}

/// Returns the user's node name, or `None` if the user is not a node. An empty name matches no node.
fn node_name(user: &User) -> Option<&str> {
    match node_identity(user) {
        NodeIdentity::NotANode => None,
        NodeIdentity::Unknown => Some(""),
        NodeIdentity::Node(name) => Some(name),
    }
}

fn admit_node_request(
    review: &Review<'_>,
    node: &str,
    object: Option<&Value>,
    old: Option<&Value>,
) -> Result<(), ApiError> {
    let forbid = |reason: String| Err(review.forbidden_for(object.unwrap_or(&Value::Null), reason));
    if node.is_empty() {
        return forbid(format!("could not determine node from user {:?}", review.request.user.name));
    }

    let descriptor = &review.kind.descriptor;
    let object = object.unwrap_or(&Value::Null);
    let result = match (descriptor.group, descriptor.plural, review.subresource) {
        ("", "pods", "") => return pods::admit_pod(review, node, Pod::of(object), old.map(Pod::of)),
        ("", "pods", "status") => pods::admit_pod_status(review.operation, node, Pod::of(object), old.map(Pod::of)),
        ("", "pods", "eviction") => return pods::admit_eviction(review, node, object),
        ("", "pods", other) => {
            Err(format!("unexpected pod subresource {other:?}, only 'status' and 'eviction' are allowed"))
        }
        ("", "nodes", _) => admit_node(review, node, object, old),
        ("", "persistentvolumeclaims", "status") => admit_pvc_status(node, object, old),
        ("", "persistentvolumeclaims", _) => Err("may only update PVC status".to_owned()),
        ("coordination.k8s.io", "leases", _) => admit_lease(review, node, object),
        ("storage.k8s.io", "csinodes", _) => admit_csi_node(review, node, object, old),
        ("resource.k8s.io", "resourceslices", _) => admit_resource_slice(review.operation, node, object, old),
        ("certificates.k8s.io", "certificatesigningrequests", "") => {
            admit_csr(review, node, CertificateSigningRequest::of(object))
        }
        ("certificates.k8s.io", "podcertificaterequests", _) => {
            Err(format!("unexpected operation {}", review.operation))
        }
        _ => Ok(()),
    };
    result.or_else(forbid)
}

/// Returns the object's name: from the body on a create, otherwise from the URL.
fn object_name<'a>(review: &'a Review<'_>, object: &'a Value) -> &'a str {
    if review.operation == Operation::Create {
        object_meta(object).name()
    } else {
        review.name
    }
}

fn admit_csi_node(review: &Review<'_>, node: &str, new: &Value, old: Option<&Value>) -> Result<(), String> {
    if object_name(review, new) != node {
        return Err("can only access CSINode with the same name as the requesting node".to_owned());
    }
    if review.subresource != "status" {
        return Ok(());
    }
    if !review.request.app.features().enabled(Gate::CSIVolumeHealth) {
        return Err("CSIVolumeHealth feature gate is disabled".to_owned());
    }
    if old.is_some_and(|old| equality::equal_field(CSINode::of(new), CSINode::of(old), SPEC)) {
        return Ok(());
    }
    Err(format!("node {node:?} is not allowed to modify CSINode spec via status"))
}

fn admit_node(review: &Review<'_>, node: &str, new: &Value, old: Option<&Value>) -> Result<(), String> {
    let name = object_name(review, new);
    if name != node {
        return Err(format!("node {node:?} is not allowed to modify node {name:?}"));
    }

    match (review.operation, old) {
        (Operation::Create, _) => admit_node_create(node, Node::of(new)),
        (Operation::Update, Some(old)) => admit_node_update(node, Node::of(new), Node::of(old)),
        _ => Ok(()),
    }
}

fn admit_node_create(node: &str, new: &Node) -> Result<(), String> {
    if new.spec().config_source().is_object() {
        return Err(format!("node {node:?} is not allowed to create pods with a non-nil configSource"));
    }

    let labels = forbidden_labels(new.metadata().labels().raw(), &Value::Null);
    if labels.is_empty() {
        return Ok(());
    }
    Err(format!("node {node:?} is not allowed to set the following labels: {}", labels.join(", ")))
}

fn admit_node_update(node: &str, new: &Node, old: &Node) -> Result<(), String> {
    let differs = |field| !equality::equal_field(new.spec(), old.spec(), field);
    if new.spec().config_source().is_object() && differs(NodeSpec::CONFIG_SOURCE) {
        return Err(format!("node {node:?} is not allowed to update configSource to a new non-nil configSource"));
    }
    if differs(NodeSpec::TAINTS) {
        return Err(format!("node {node:?} is not allowed to modify taints"));
    }
    // A reference to a missing owner would make the garbage collector delete the Node, and its taints with it.
    if !equality::equal_field(new.metadata(), old.metadata(), OWNER_REFERENCES) {
        return Err(format!("node {node:?} is not allowed to modify ownerReferences"));
    }

    let labels = forbidden_labels(new.metadata().labels().raw(), old.metadata().labels().raw());
    if labels.is_empty() {
        Ok(())
    } else {
        Err(format!("is not allowed to modify labels: {}", labels.join(", ")))
    }
}

/// Returns the changed labels that a kubelet may not set.
fn forbidden_labels<'a>(new: &'a Value, old: &'a Value) -> Vec<&'a str> {
    let keys = |labels: &'a Value| labels.as_object().into_iter().flatten().map(|(key, _)| key.as_str());
    let all: BTreeSet<&str> = keys(new).chain(keys(old)).collect();
    all.into_iter()
        .filter(|key| new.get(key) != old.get(key) && is_forbidden(key))
        .collect()
}

fn is_forbidden(label: &str) -> bool {
    let domain = label.split_once('/').map_or("", |(domain, _)| domain);
    let within = |parent: &str| {
        domain
            .strip_suffix(parent)
            .is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
    };
    let is_kubelet_label = KUBELET_LABELS.contains(&label) || KUBELET_DOMAINS.iter().any(|d| within(d));
    within(RESTRICTED_DOMAIN) || ((within("kubernetes.io") || within("k8s.io")) && !is_kubelet_label)
}

/// Allows a node to update only the capacity and the resize progress in a PVC's status. Upstream: `admitPVCStatus`.
fn admit_pvc_status(node: &str, new: &Value, old: Option<&Value>) -> Result<(), String> {
    let Some(old) = old else {
        return Err("unexpected operation \"CREATE\"".to_owned());
    };

    let without_node_fields = |claim: &Value| {
        let mut claim = claim.clone();
        let status = PersistentVolumeClaim::of_mut(&mut claim).status_mut().or_insert();
        status.capacity_mut().remove();
        status.conditions_mut().remove();
        status.allocated_resource_statuses_mut().remove();
        status.allocated_resources_mut().remove();

        let meta = object_meta_mut(&mut claim);
        meta.resource_version_mut().remove();
        meta.managed_fields_mut().remove();
        claim
    };

    let new = without_node_fields(new);
    let old = without_node_fields(old);
    let new = PersistentVolumeClaim::of(&new);
    let old = PersistentVolumeClaim::of(&old);
    if equality::equal(new, old) {
        return Ok(());
    }

    let differing = [METADATA, SPEC, STATUS]
        .into_iter()
        .filter(|part| !equality::equal_field(new, old, *part));
    let differing: Vec<&str> = differing.map(Name::as_str).collect();
    Err(format!(
        "node {node:?} is not allowed to update fields other than status.quantity and status.conditions: {}",
        differing.join(", ")
    ))
}

/// Allows a token only if it is bound to a pod on the node, and only for a permitted audience. Upstream:
/// `admitServiceAccount`.
fn admit_token_request<'a>(
    review: &'a Review<'_>,
    node: &str,
    request: &'a TokenRequest,
) -> Option<AdmissionFuture<'a>> {
    let unreferenced = bound_pod(review, node, request).and_then(|pod| {
        if !review
            .request
            .app
            .features()
            .enabled(Gate::ServiceAccountNodeAudienceRestriction)
        {
            return Ok(None);
        }
        audiences::unreferenced_audience(review, request, Pod::of(&pod))
    });

    match unreferenced {
        Ok(None) => None,
        Ok(Some(audience)) => Some(Box::pin(audiences::authorize_audience(review, audience))),
        Err(error) => Some(reject(error)),
    }
}

fn bound_pod(review: &Review<'_>, node: &str, request: &TokenRequest) -> Result<Value, ApiError> {
    let forbid = |reason: &str| Err(review.forbidden(reason));
    let bound = request.spec().bound_object_ref();
    let name = bound.name();
    let uid = bound.uid();
    if bound.api_version() != "v1" || bound.kind() != "Pod" || name.is_empty() {
        return forbid("node requested token not bound to a pod");
    }
    if uid.is_empty() {
        return forbid("node requested token with a pod binding without a uid");
    }

    let pod = pods::get_pod(review, name)?;
    if object_meta(&pod).uid() != uid {
        return forbid(&format!(
            "the UID in the bound object reference ({uid}) does not match the UID in record. The object might have been deleted and then recreated"
        ));
    }
    if Pod::of(&pod).spec().node_name() != node {
        return forbid("node requested token bound to a pod scheduled on a different node");
    }
    Ok(pod)
}

fn admit_lease(review: &Review<'_>, node: &str, lease: &Value) -> Result<(), String> {
    if review.namespace != NODE_LEASE_NAMESPACE {
        return Err(format!("can only access leases in the {NODE_LEASE_NAMESPACE:?} system namespace"));
    }
    if object_name(review, lease) != node {
        return Err("can only access node lease with the same name as the requesting node".to_owned());
    }
    Ok(())
}

fn admit_resource_slice(operation: Operation, node: &str, new: &Value, old: Option<&Value>) -> Result<(), String> {
    let (slice, verb) = match operation {
        Operation::Create => (new, "create"),
        Operation::Delete => (old.unwrap_or(&Value::Null), "delete"),
        _ => return Ok(()),
    };
    if ResourceSlice::of(slice).spec().node_name().unwrap_or_default() == node {
        return Ok(());
    }
    Err(format!("can only {verb} ResourceSlice with the same NodeName as the requesting node"))
}

fn admit_csr(review: &Review<'_>, node: &str, csr: &CertificateSigningRequest) -> Result<(), String> {
    let is_node_signer = NODE_SIGNERS.contains(&csr.spec().signer_name());
    let is_exempt = review
        .request
        .app
        .features()
        .enabled(Gate::AllowInsecureKubeletCertificateSigningRequests);
    if review.operation != Operation::Create || !is_node_signer || is_exempt {
        return Ok(());
    }

    let name = common_name(csr.spec().request()).map_err(|reason| format!("unable to parse csr: {reason}"))?;
    let expected = format!("{USER_PREFIX}{node}");
    if name == expected {
        Ok(())
    } else {
        Err(format!("can only create a node CSR with CN={expected}"))
    }
}

/// Returns the common name of a base64-encoded PEM certificate request, or an empty string unless there is exactly one.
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
    use kuorum_schema::json;

    use super::*;

    #[test]
    fn nodes_are_identified_by_name_and_group() {
        let user = |name: &str, group: &str| User {
            name: name.into(),
            groups: vec![group.into()],
            ..User::default()
        };
        assert_eq!(node_name(&user("system:node:a", "system:nodes")), Some("a"));
        assert_eq!(node_name(&user("system:node:", "system:nodes")), Some(""));
        assert_eq!(node_name(&user("system:node:a", "system:masters")), None);
        assert_eq!(node_name(&user("a", "system:nodes")), None);
    }

    #[test]
    fn nodes_cannot_change_restricted_labels_taints_or_owners() {
        let node = |metadata: Value, spec: Value| json!({"metadata": metadata, "spec": spec});
        let old = node(json!({"labels": {"a": "b", "kubernetes.io/hostname": "h"}}), json!({"taints": [{"key": "k"}]}));
        let with = |metadata: Value| node(metadata, json!({"taints": [{"key": "k"}]}));
        let labels = |labels: Value| with(json!({"labels": labels}));
        let cases = [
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

        for (new, part) in cases {
            let result = admit_node_update("n", Node::of(&new), Node::of(&old));
            assert_eq!(result.is_ok(), part.is_empty(), "{new}");
            assert!(result.err().unwrap_or_default().contains(part), "{new}");
        }
        assert!(admit_node_create("n", Node::of(&labels(json!({"kubernetes.io/os": "linux"})))).is_ok());

        let reason = admit_node_create("n", Node::of(&labels(json!({"x.kubernetes.io/y": ""})))).unwrap_err();
        assert_eq!(reason, "node \"n\" is not allowed to set the following labels: x.kubernetes.io/y");
    }

    #[test]
    fn nodes_can_update_only_the_size_of_a_claim() {
        let claim = |size: &str, label: &str| json!({"metadata": {"labels": {"l": label}}, "status": {"capacity": {"storage": size}}});
        assert!(admit_pvc_status("a", &claim("2Gi", "x"), Some(&claim("1Gi", "x"))).is_ok());
        assert!(
            admit_pvc_status("a", &claim("1Gi", "y"), Some(&claim("1Gi", "x")))
                .unwrap_err()
                .ends_with("status.conditions: metadata")
        );
    }

    #[test]
    fn resource_slices_must_belong_to_the_node() {
        let slice_of = |node: &str| json!({"spec": {"nodeName": node}});
        assert!(admit_resource_slice(Operation::Create, "a", &slice_of("a"), None).is_ok());

        let error = admit_resource_slice(Operation::Create, "a", &slice_of("b"), None).unwrap_err();
        assert!(error.contains("can only create ResourceSlice"), "{error}");

        let error = admit_resource_slice(Operation::Delete, "a", &Value::Null, Some(&slice_of("b"))).unwrap_err();
        assert!(error.contains("can only delete ResourceSlice"), "{error}");
        assert!(admit_resource_slice(Operation::Update, "a", &slice_of("b"), Some(&slice_of("b"))).is_ok());
    }

    #[test]
    fn common_name_is_read_from_the_csr() {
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

        let not_base64 = STANDARD.decode("!").unwrap_err();
        assert_eq!(common_name("!"), Err(not_base64.to_string()));
    }
}
