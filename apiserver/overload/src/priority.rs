//! A request's share of the CPU while that is short. It follows from the user and from the FlowSchema.

use kuorum_apiserver_http::connection_priority::ConnectionPriority;
use kuorum_apiserver_http::request::info::RequestInfo;
use kuorum_auth::authz::node::NODES;
use kuorum_fairness::spec::EXEMPT;
use kuorum_schema::request::user::{MASTERS, User};

/// The group of kubeadm's `admin.conf`.
const KUBEADM_ADMINS: &str = "kubeadm:cluster-admins";
const CONTROL_PLANE_USERS: [&str; 2] = ["system:kube-controller-manager", "system:kube-scheduler"];
pub const PROBE_PATHS: [&str; 3] = ["/healthz", "/livez", "/readyz"];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Priority {
    /// Health checks of users without a higher priority. Anybody can choose the path, so it earns the smallest share,
    /// but one for which no other request competes.
    Probe,
    Workload,
    /// Nodes and the control plane.
    System,
    /// The requests of nodes for their Leases and Nodes.
    Heartbeat,
    /// Administrators and leader elections, which are too few to wait behind thousands of nodes.
    Critical,
}

impl Priority {
    pub const ALL: [Priority; 5] =
        [Priority::Probe, Priority::Workload, Priority::System, Priority::Heartbeat, Priority::Critical];

    /// `level` is the name of the request's priority level, if it has one.
    pub fn of(user: &User, info: &RequestInfo<'_>, level: Option<&str>) -> Self {
        let by_user = Self::of_user(user, info);
        if by_user == Priority::Workload && is_probe(info.path) {
            return Priority::Probe;
        }

        by_user.max(match level {
            Some(EXEMPT | "leader-election") if !is_probe(info.path) => Priority::Critical,
            Some("node-high") if !is_probe(info.path) => Priority::Heartbeat,
            Some("system" | "workload-high") => Priority::System,
            _ => Priority::Workload,
        })
    }

    /// Follows the default FlowSchemas, for a front-end that has not loaded them or runs without them.
    fn of_user(user: &User, info: &RequestInfo<'_>) -> Self {
        let is_node = user.is_in(NODES);
        let is_system = is_node
            || user.is_in("system:serviceaccounts:kube-system")
            || CONTROL_PLANE_USERS.contains(&user.name.as_str());
        match (info.group, info.resource) {
            _ if is_administrator(user) => Priority::Critical,
            ("coordination.k8s.io", "leases") | ("", "nodes") if is_node => Priority::Heartbeat,
            ("coordination.k8s.io", "leases") if is_system => Priority::Critical,
            _ if is_system => Priority::System,
            _ => Priority::Workload,
        }
    }

    pub fn name(self) -> &'static str {
        ["probe", "workload", "system", "heartbeat", "critical"][self as usize]
    }
}

impl From<Priority> for ConnectionPriority {
    fn from(priority: Priority) -> Self {
        match priority {
            Priority::Critical => ConnectionPriority::Critical,
            _ => ConnectionPriority::Ordinary,
        }
    }
}

/// Whether a path is that of a health endpoint, or starts like one.
pub fn is_probe(path: &str) -> bool {
    PROBE_PATHS.iter().any(|endpoint| path.starts_with(endpoint))
}

pub(super) fn is_administrator(user: &User) -> bool {
    user.is_in(MASTERS) || user.is_in(KUBEADM_ADMINS)
}

#[cfg(test)]
mod tests {
    use http::Method;
    use kuorum_apiserver_http::request::info::request_info;
    use kuorum_apiserver_http::request::query::Query;

    use super::*;

    #[test]
    fn no_path_raises_a_strangers_priority() {
        let lease = "/apis/coordination.k8s.io/v1/namespaces/default/leases/a";
        let [nobody, manager] = ["nobody", "system:kube-controller-manager"].map(|name| User::new(name, &[]));
        let node = User::new("system:node:a", &[NODES.to_owned()]);
        for (user, path, level, expected) in [
            (&nobody, "/livez", Some(EXEMPT), Priority::Probe),
            (&nobody, lease, Some("global-default"), Priority::Workload),
            (&nobody, lease, Some("leader-election"), Priority::Critical),
            (&node, lease, None, Priority::Heartbeat),
            (&node, lease, Some("node-high"), Priority::Heartbeat),
            (&manager, lease, None, Priority::Critical),
            (&manager, "/livez", Some(EXEMPT), Priority::System),
            (&manager, "/api/v1/pods", Some("custom"), Priority::System),
        ] {
            let query = Query::parse("");
            assert_eq!(Priority::of(user, &request_info(&Method::GET, path, &query), level), expected, "{path}");
        }
    }
}
