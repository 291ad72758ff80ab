//! The resources from which admission plugins and RBAC decide on other requests.
//!
//! Through a follower, a write's result can overtake its event. A client's next request to the same front-end would
//! then be decided without that write, so the response waits for the event.

use kuorum_kinds::kind::Kind;

/// Pods and Nodes are missing, although some guards read them: they change too often to make each write wait.
const RESOURCES: [(&str, &str); 12] = [
    ("", "limitranges"),
    ("", "namespaces"),
    ("", "resourcequotas"),
    ("", "serviceaccounts"),
    ("networking.k8s.io", "ingressclasses"),
    ("node.k8s.io", "runtimeclasses"),
    ("rbac.authorization.k8s.io", "clusterrolebindings"),
    ("rbac.authorization.k8s.io", "clusterroles"),
    ("rbac.authorization.k8s.io", "rolebindings"),
    ("rbac.authorization.k8s.io", "roles"),
    ("scheduling.k8s.io", "priorityclasses"),
    ("storage.k8s.io", "storageclasses"),
];

/// Whether the response to a write of `kind` waits until this front-end's caches have it.
pub fn is_read_by_guards(kind: &Kind) -> bool {
    let descriptor = &kind.descriptor;
    descriptor.configures_admission || RESOURCES.contains(&(descriptor.group, descriptor.plural))
}
