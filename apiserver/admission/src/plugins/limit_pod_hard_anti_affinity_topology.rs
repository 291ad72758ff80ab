//! The LimitPodHardAntiAffinityTopology plugin allows required pod anti-affinity only per node, so that a pod cannot
//! claim a whole zone.

use kuorum_schema::Value;
use kuorum_schema::api::core_v1::Pod;

use crate::{AdmissionFuture, Operation, Plugin, Review, reject};

pub struct LimitPodHardAntiAffinityTopology;

const HOSTNAME: &str = "kubernetes.io/hostname";

impl Plugin for LimitPodHardAntiAffinityTopology {
    fn name(&self) -> &'static str {
        "LimitPodHardAntiAffinityTopology"
    }

    fn validate<'a>(
        &'a self,
        review: &'a Review<'_>,
        object: Option<&'a Value>,
        _old: Option<&'a Value>,
    ) -> Option<AdmissionFuture<'a>> {
        if !review.is_operation_on(&[Operation::Create, Operation::Update], "", "Pod") {
            return None;
        }

        let key = disallowed_topology_key(Pod::of(object?))?;
        let reason = format!(
            "affinity.PodAntiAffinity.RequiredDuringScheduling has TopologyKey {key} but only key {HOSTNAME} is allowed"
        );
        Some(reject(review.forbidden(reason)))
    }
}

/// Returns the first topology key of a required anti-affinity term that is not the hostname.
fn disallowed_topology_key(pod: &Pod) -> Option<&str> {
    pod.spec()
        .affinity()
        .pod_anti_affinity()
        .required_during_scheduling_ignored_during_execution()
        .iter()
        .map(|term| term.topology_key())
        .find(|key| *key != HOSTNAME)
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;

    #[test]
    fn required_terms_must_use_the_hostname_key() {
        let pod = |kind: &str, keys: &[&str]| {
            let terms: Vec<Value> = keys.iter().map(|key| json!({"topologyKey": key})).collect();
            json!({"spec": {"affinity": {"podAntiAffinity": {kind: terms}}}})
        };

        let required = "requiredDuringSchedulingIgnoredDuringExecution";
        assert_eq!(disallowed_topology_key(Pod::of(&json!({"spec": {}}))), None);
        assert_eq!(disallowed_topology_key(Pod::of(&pod(required, &[HOSTNAME]))), None);
        assert_eq!(disallowed_topology_key(Pod::of(&pod(required, &[HOSTNAME, "zone"]))), Some("zone"));
        assert_eq!(
            disallowed_topology_key(Pod::of(&pod("preferredDuringSchedulingIgnoredDuringExecution", &["zone"]))),
            None
        );
    }
}
