//! ResourceQuotas. A quota is in effect before the first workload is created, and admits what it had admitted.

use kuorum_schema::Value;
use kuorum_schema::api::core_v1::ResourceQuota;
use kuorum_schema::quantity::Quantity;

use super::Creation;

pub(crate) const QUOTAS: &str = "resourcequotas";

/// A quota that was lowered below its usage starts with limits that cover the usage. They are lowered at the end.
pub(super) fn prepare(quota: &Value, creation: &mut Creation) {
    let quantity = |value: &Value| Quantity::parse(value.as_str()?).ok();
    let mut hard = quota["spec"]["hard"].clone();
    let mut exceeded = Vec::new();
    for (resource, limit) in hard.as_object_mut().into_iter().flatten() {
        let used = &quota["status"]["used"][resource];
        if quantity(used) > quantity(limit) {
            *limit = used.clone();
            exceeded.push(resource.to_string());
        }
    }

    if !exceeded.is_empty() {
        creation.spec.push(("hard", hard));
        creation.note(format!(
            "its limit on {} was exceeded, so controllers may not recreate all pods",
            exceeded.join(", ")
        ));
    }
}

/// Admission enforces the limits in the status, which the quota controller writes.
pub(crate) fn is_in_effect(quota: &ResourceQuota) -> bool {
    quota.spec().hard().is_empty() || !quota.status().hard().is_empty()
}
