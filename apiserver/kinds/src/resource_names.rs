//! The standard (unqualified) resource names, for validation and quotas.

/// The compute resources. A quota on one of them requires every container to specify it.
pub const COMPUTE: [&str; 6] = ["cpu", "memory", "requests.cpu", "requests.memory", "limits.cpu", "limits.memory"];
pub const EPHEMERAL_STORAGE: [&str; 3] =
    ["ephemeral-storage", "requests.ephemeral-storage", "limits.ephemeral-storage"];
pub const SERVICE_RESOURCES: [&str; 3] = ["services", "services.nodeports", "services.loadbalancers"];
pub const CLAIM_RESOURCES: [&str; 2] = ["persistentvolumeclaims", "requests.storage"];
const OBJECT_COUNTS: [&str; 6] =
    ["pods", "resourcequotas", "replicationcontrollers", "secrets", "configmaps", "persistentvolumeclaims"];

/// Returns whether the resource's quantities must be integers. Upstream: `IsIntegerResourceName`.
pub fn is_integer_resource(name: &str) -> bool {
    OBJECT_COUNTS.contains(&name) || SERVICE_RESOURCES.contains(&name)
}

/// Returns whether pods consume the resource, not counting huge pages.
pub fn is_pod_resource(name: &str) -> bool {
    name == "pods" || COMPUTE.contains(&name) || EPHEMERAL_STORAGE.contains(&name)
}

/// Upstream: `IsStandardQuotaResourceName`.
pub fn is_quota_resource(name: &str) -> bool {
    is_pod_resource(name)
        || is_integer_resource(name)
        || CLAIM_RESOURCES.contains(&name)
        || name.starts_with("hugepages-")
        || name.starts_with("requests.hugepages-")
}

/// Upstream: `IsStandardResourceName`.
pub fn is_standard(name: &str) -> bool {
    name == "storage" || is_quota_resource(name)
}

/// Upstream: `IsLimitOnlyResource`.
pub fn is_limit_only(name: &str) -> bool {
    matches!(name, "swap" | "pids")
}

/// Returns whether a device may stand for some of a node's resource. Upstream: `IsNodeAllocatableResourceName`.
pub fn is_node_allocatable(name: &str) -> bool {
    matches!(name, "cpu" | "memory" | "ephemeral-storage") || name.starts_with("hugepages-")
}
