//! The names of resources without a domain, for validation and for quotas.

/// What a quota of one of these asks every container to state.
pub const COMPUTE: [&str; 6] = ["cpu", "memory", "requests.cpu", "requests.memory", "limits.cpu", "limits.memory"];
pub const EPHEMERAL_STORAGE: [&str; 3] =
    ["ephemeral-storage", "requests.ephemeral-storage", "limits.ephemeral-storage"];
pub const OF_SERVICES: [&str; 3] = ["services", "services.nodeports", "services.loadbalancers"];
pub const OF_CLAIMS: [&str; 2] = ["persistentvolumeclaims", "requests.storage"];
const OBJECT_COUNTS: [&str; 6] =
    ["pods", "resourcequotas", "replicationcontrollers", "secrets", "configmaps", "persistentvolumeclaims"];

/// Whether amounts of it are whole numbers.
pub fn is_counted(name: &str) -> bool {
    OBJECT_COUNTS.contains(&name) || OF_SERVICES.contains(&name)
}

/// Whether pods use it; huge pages aside.
pub fn is_of_pods(name: &str) -> bool {
    name == "pods" || COMPUTE.contains(&name) || EPHEMERAL_STORAGE.contains(&name)
}

/// Whether a quota can limit it.
pub fn is_of_quotas(name: &str) -> bool {
    is_of_pods(name)
        || is_counted(name)
        || OF_CLAIMS.contains(&name)
        || name.starts_with("hugepages-")
        || name.starts_with("requests.hugepages-")
}

/// Whether it means something anywhere in the API.
pub fn is_standard(name: &str) -> bool {
    name == "storage" || is_of_quotas(name)
}
