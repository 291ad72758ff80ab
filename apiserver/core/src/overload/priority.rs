//! The order in which requests give way when the CPU is short. Priority levels have shares, but no order.

use kuorum_auth::authz::node::NODES;
use kuorum_schema::Verb;

use crate::auth::{AUTHENTICATED, MASTERS, User};
use crate::request::info::RequestInfo;

/// The group of kubeadm's `admin.conf`.
const KUBEADM_ADMINS: &str = "kubeadm:cluster-admins";
const CONTROL_PLANE_USERS: [&str; 2] = ["system:kube-controller-manager", "system:kube-scheduler"];

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Priority {
    #[default]
    Workload,
    /// Nodes and the control plane.
    System,
    /// Heartbeats, leader election and administrators, which are never shed.
    Critical,
}

impl Priority {
    pub fn of(user: &User, info: &RequestInfo<'_>) -> Self {
        let renews_lease = (info.group, info.resource) == ("coordination.k8s.io", "leases")
            && matches!(info.verb, Verb::Get | Verb::Create | Verb::Update | Verb::Patch);
        // These share the level `node-high` with the Leases, whose seats they would hold during a pause.
        let concerns_node = (info.group, info.resource) == ("", "nodes") && user.is_in(NODES);
        if is_administrator(user) || concerns_node || (renews_lease && user.is_in(AUTHENTICATED)) {
            Priority::Critical
        } else if user.is_in(NODES)
            || user.is_in("system:serviceaccounts:kube-system")
            || CONTROL_PLANE_USERS.contains(&user.name.as_str())
        {
            Priority::System
        } else {
            Priority::Workload
        }
    }
}

pub(super) fn is_administrator(user: &User) -> bool {
    user.is_in(MASTERS) || user.is_in(KUBEADM_ADMINS)
}
