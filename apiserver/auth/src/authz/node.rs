//! The Node authorizer lets a kubelet read the objects that its pods need and modify its own objects. Upstream:
//! `plugin/pkg/auth/authorizer/node`.

mod graph;
mod identity;
mod references;

pub use graph::{Graph, Referenced};
pub use identity::{NODES, NodeIdentity, USER_PREFIX, node_identity};
pub use references::{PodReferences, VolumeReferences, volume_secrets};

use std::sync::{Arc, OnceLock};

use kuorum_schema::Verb;
use kuorum_schema::changes::Change;
use kuorum_schema::features::{Features, Gate};
use kuorum_schema::request::Attributes;
use kuorum_schema::request::user::User;

use super::decision::{Authorizer, Decision, MaybeDecision, Reason, RuleList};
use super::policy::Condition;
use super::rbac::rule::PolicyRule;

/// The namespace of node Leases.
const LEASE_NAMESPACE: &str = "kube-node-lease";

/// Authorizes requests from nodes, and has no opinion on other users.
pub struct NodeAuthorizer {
    graph: Arc<Graph>,
    features: Arc<OnceLock<Features>>,
    /// The static rules for all nodes, applied to the resources without a dedicated check.
    rules: Vec<(Condition, PolicyRule)>,
}

/// `Err` holds the reason why the request is not allowed, which may be empty.
type NodeDecision = Result<(), String>;

fn not_allowed(reason: &str) -> NodeDecision {
    Err(reason.to_owned())
}

impl NodeAuthorizer {
    pub fn new(graph: Arc<Graph>, features: Arc<OnceLock<Features>>, rules: Vec<(Condition, PolicyRule)>) -> Self {
        NodeAuthorizer { graph, features, rules }
    }

    /// No resource is served before the features are known, so the fallback decides nothing that they would.
    fn features(&self) -> Features {
        self.features.get().copied().unwrap_or_default()
    }

    fn decide(&self, node: &str, a: &Attributes<'_>) -> NodeDecision {
        if !a.is_resource {
            return self.authorize_by_rules(a);
        }

        match (a.group, a.resource) {
            ("", "secrets") => self.authorize_read(node, Referenced::Secret, a),
            ("", "configmaps") => self.authorize_read(node, Referenced::ConfigMap, a),
            ("", "persistentvolumeclaims") if a.subresource == "status" => match a.api_verb() {
                Some(Verb::Update | Verb::Patch) => self.authorize_related(node, Referenced::Claim, a),
                _ => not_allowed("can only get/update/patch this type"),
            },
            ("", "persistentvolumeclaims") => self.authorize_get(node, Referenced::Claim, a),
            ("", "persistentvolumes") => self.authorize_get(node, Referenced::Volume, a),
            ("resource.k8s.io", "resourceclaims") => self.authorize_get(node, Referenced::ResourceClaim, a),
            ("storage.k8s.io", "volumeattachments") => self.authorize_get(node, Referenced::Attachment, a),
            ("", "serviceaccounts") => self.authorize_service_account(node, a),
            ("coordination.k8s.io", "leases") => authorize_lease(node, a),
            ("storage.k8s.io", "csinodes") => authorize_csi_node(node, a, self.features()),
            ("resource.k8s.io", "resourceslices") => self.authorize_resource_slice(node, a),
            ("", "nodes") => authorize_node(node, a),
            ("", "pods") => self.authorize_pod(node, a),
            ("certificates.k8s.io", "podcertificaterequests") => self.authorize_certificate_request(node, a),
            _ => self.authorize_by_rules(a),
        }
    }

    fn authorize_by_rules(&self, a: &Attributes<'_>) -> NodeDecision {
        let allows = |(condition, rule): &(Condition, PolicyRule)| rule.allows(a) && condition.holds(self.features());
        if self.rules.iter().any(allows) { Ok(()) } else { not_allowed("") }
    }

    /// Allows the request if the graph links the object to the node.
    fn authorize_related(&self, node: &str, kind: Referenced, a: &Attributes<'_>) -> NodeDecision {
        if a.name.is_empty() {
            return not_allowed("No Object name found");
        }
        if self.graph.has_path(kind, a.namespace, a.name, node) {
            return Ok(());
        }
        Err(format!("no relationship found between node '{node}' and this object"))
    }

    fn authorize_get(&self, node: &str, kind: Referenced, a: &Attributes<'_>) -> NodeDecision {
        if a.api_verb() != Some(Verb::Get) {
            return not_allowed("can only get individual resources of this type");
        }
        if !a.subresource.is_empty() {
            return not_allowed("cannot get subresource");
        }
        self.authorize_related(node, kind, a)
    }

    /// Authorizes reads of Secrets and ConfigMaps, which kubelets also list and watch by name.
    fn authorize_read(&self, node: &str, kind: Referenced, a: &Attributes<'_>) -> NodeDecision {
        if !matches!(a.api_verb(), Some(Verb::Get | Verb::List | Verb::Watch)) {
            return not_allowed("can only read resources of this type");
        }
        if !a.subresource.is_empty() {
            return not_allowed("cannot read subresource");
        }
        if a.namespace.is_empty() {
            return not_allowed("can only read namespaced object of this type");
        }
        self.authorize_related(node, kind, a)
    }

    /// Kubelets create tokens for their pods' service accounts, and read the accounts for image pulls and pod
    /// certificates.
    fn authorize_service_account(&self, node: &str, a: &Attributes<'_>) -> NodeDecision {
        if a.api_verb() == Some(Verb::Get) && a.subresource.is_empty() {
            let gates = [Gate::KubeletServiceAccountTokenForCredentialProviders, Gate::PodCertificateRequest];
            if !gates.into_iter().any(|gate| self.features().enabled(gate)) {
                return not_allowed("not allowed to get service accounts");
            }
            return self.authorize_read(node, Referenced::ServiceAccount, a);
        }

        if a.api_verb() != Some(Verb::Create) || a.name.is_empty() {
            return not_allowed("can only create tokens for individual service accounts");
        }
        if a.subresource != "token" {
            return not_allowed("can only create token subresource of serviceaccount");
        }
        self.authorize_related(node, Referenced::ServiceAccount, a)
    }

    fn authorize_resource_slice(&self, node: &str, a: &Attributes<'_>) -> NodeDecision {
        if !a.subresource.is_empty() {
            return not_allowed("cannot authorize ResourceSlice subresources");
        }

        match a.api_verb() {
            // NodeRestriction checks the node name, because the object is not available here.
            Some(Verb::Create) => Ok(()),
            Some(Verb::Get | Verb::Update | Verb::Patch | Verb::Delete) => {
                self.authorize_related(node, Referenced::Slice, a)
            }
            Some(Verb::Watch | Verb::List | Verb::DeleteCollection)
                if a.fields.requires_field("spec.nodeName", node) =>
            {
                Ok(())
            }
            Some(Verb::Watch | Verb::List | Verb::DeleteCollection) => {
                not_allowed("can only list/watch/deletecollection resourceslices with nodeName field selector")
            }
            _ => not_allowed(
                "only the following verbs are allowed for a ResourceSlice: get, watch, list, create, update, patch, \
                 delete, deletecollection",
            ),
        }
    }

    fn authorize_certificate_request(&self, node: &str, a: &Attributes<'_>) -> NodeDecision {
        if !self.features().enabled(Gate::PodCertificateRequest) {
            return not_allowed("");
        }
        if !a.subresource.is_empty() {
            return not_allowed("nodes may not access the status subresource of PodCertificateRequests");
        }

        match a.api_verb() {
            // NodeRestriction checks the node and the pod, because the object is not available here.
            Some(Verb::Create) => Ok(()),
            Some(Verb::Get) => self.authorize_related(node, Referenced::CertificateRequest, a),
            Some(Verb::List | Verb::Watch) if a.fields.requires_field("spec.nodeName", node) => Ok(()),
            Some(Verb::List | Verb::Watch) => {
                not_allowed("can only list/watch podcertificaterequests with nodeName field selector")
            }
            _ => Err(format!("nodes may not {} podcertificaterequests", a.verb)),
        }
    }

    fn authorize_pod(&self, node: &str, a: &Attributes<'_>) -> NodeDecision {
        match (a.subresource, a.api_verb()) {
            ("", Some(Verb::Get)) => self.authorize_get(node, Referenced::Pod, a),
            ("", Some(Verb::List | Verb::Watch)) => {
                if a.fields.requires_field("spec.nodeName", node) {
                    return Ok(());
                }
                if !a.name.is_empty() {
                    return self.authorize_related(node, Referenced::Pod, a);
                }
                not_allowed("can only list/watch pods with spec.nodeName field selector")
            }
            // Mirror pods, status updates and evictions. NodeRestriction limits these to the node's own pods.
            ("", Some(Verb::Create | Verb::Delete))
            | ("status", Some(Verb::Update | Verb::Patch))
            | ("eviction", Some(Verb::Create)) => Ok(()),
            _ => not_allowed(""),
        }
    }
}

fn authorize_lease(node: &str, a: &Attributes<'_>) -> NodeDecision {
    if !matches!(a.api_verb(), Some(Verb::Get | Verb::Create | Verb::Update | Verb::Patch | Verb::Delete)) {
        return not_allowed("can only get, create, update, patch, or delete a node lease");
    }
    if a.namespace != LEASE_NAMESPACE {
        return Err(format!("can only access leases in the {LEASE_NAMESPACE:?} system namespace"));
    }
    // The name of a new Lease is not available here.
    if a.api_verb() != Some(Verb::Create) && a.name != node {
        return not_allowed("can only access node lease with the same name as the requesting node");
    }
    Ok(())
}

fn authorize_csi_node(node: &str, a: &Attributes<'_>, features: Features) -> NodeDecision {
    let is_known_verb =
        matches!(a.api_verb(), Some(Verb::Get | Verb::Create | Verb::Update | Verb::Patch | Verb::Delete));
    if a.subresource == "status" && features.has(Change::CSI_NODE_STATUS) {
        if !features.enabled(Gate::CSIVolumeHealth) {
            return not_allowed("CSINode status access requires CSIVolumeHealth feature");
        }
        if !matches!(a.api_verb(), Some(Verb::Get | Verb::Update | Verb::Patch)) {
            return not_allowed("can only get, update, or patch CSINode status");
        }
    } else if !a.subresource.is_empty() && (is_known_verb || features.has(Change::CSI_NODE_STATUS)) {
        return not_allowed("cannot authorize CSINode subresources");
    } else if !is_known_verb {
        return not_allowed("can only get, create, update, patch, or delete a CSINode");
    }

    if a.api_verb() != Some(Verb::Create) && a.name != node {
        return not_allowed("can only access CSINode with the same name as the requesting node");
    }
    Ok(())
}

fn authorize_node(node: &str, a: &Attributes<'_>) -> NodeDecision {
    match (a.subresource, a.api_verb()) {
        // NodeRestriction limits these to the node's own Node object.
        ("", Some(Verb::Create | Verb::Update | Verb::Patch)) | ("status", Some(Verb::Update | Verb::Patch)) => Ok(()),
        ("", Some(Verb::Get | Verb::List | Verb::Watch)) => match a.name {
            name if name == node => Ok(()),
            "" => Err(format!("node '{node}' cannot read all nodes, only its own Node object")),
            other => Err(format!("node '{node}' cannot read '{other}', only its own Node object")),
        },
        _ => not_allowed(""),
    }
}

impl Authorizer for NodeAuthorizer {
    fn authorize<'a>(&'a self, attributes: &'a Attributes<'a>) -> MaybeDecision<'a> {
        MaybeDecision::Ready(match node_identity(attributes.user) {
            NodeIdentity::NotANode => Decision::none(),
            NodeIdentity::Unknown => {
                let user = kuorum_go_syntax::quote(&attributes.user.name);
                Decision::no_opinion(format!("unknown node for user {user}"))
            }
            NodeIdentity::Node(node) => match self.decide(node, attributes) {
                Ok(()) => Decision::Allow(Reason::None),
                Err(reason) => Decision::no_opinion(reason),
            },
        })
    }

    fn rules(&self, user: &User, _: &str, list: &mut RuleList) {
        if node_identity(user) != NodeIdentity::NotANode {
            list.incomplete = true;
            list.errors
                .push("node authorizer does not support user rule resolution".to_owned());
        }
    }
}

#[cfg(test)]
mod tests;
