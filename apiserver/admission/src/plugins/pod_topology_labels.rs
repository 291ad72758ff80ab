//! The PodTopologyLabels plugin copies a node's zone and region labels to its pods, so that containers can read them
//! through the downward API.
//!
//! The node's values overwrite those of the pod or its Binding, so that a pod cannot claim to be in another zone.

use kuorum_kinds::metadata::object_meta_mut;
use kuorum_schema::Value;
use kuorum_schema::api::core_v1::{Binding, Pod};
use kuorum_schema::features::Gate;

use crate::lister::{Lister, Metadata, PartialObject};
use crate::{AdmissionFuture, Operation, Plugin, Review, reject};

pub struct PodTopologyLabels;

const NODES: Lister = Lister("", "v1", "nodes");
const TOPOLOGY_LABELS: [&str; 2] = ["topology.kubernetes.io/zone", "topology.kubernetes.io/region"];

impl Plugin for PodTopologyLabels {
    fn name(&self) -> &'static str {
        "PodTopologyLabels"
    }

    fn admit<'a>(
        &'a self,
        review: &'a mut Review<'_>,
        object: Option<&'a mut Value>,
        _old: Option<&'a Value>,
    ) -> Option<AdmissionFuture<'a>> {
        if review.operation != Operation::Create || !review.is_kind("", "Pod") {
            return None;
        }

        let object = object?;
        // The labels of a Binding are later copied to its pod.
        let target = Binding::of(object).target();
        let node = match review.subresource {
            "" => Pod::of(object).spec().node_name(),
            "binding" if target.kind() == "Node" => target.name(),
            _ => return None,
        };
        if node.is_empty() || !review.request.app.features().enabled(Gate::PodTopologyLabelsAdmission) {
            return None;
        }

        match NODES.get::<PartialObject>(review.request, node) {
            Ok(node) => {
                copy_topology_labels(object, &node?.metadata);
                None
            }
            Err(error) => Some(reject(error)),
        }
    }
}

/// Copies the node's topology labels to a pod or Binding.
fn copy_topology_labels(object: &mut Value, node: &Metadata) {
    for key in TOPOLOGY_LABELS {
        let Some(value) = node.labels.get(key) else { continue };
        object_meta_mut(object).labels_mut().insert(key, value.as_str());
    }
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;

    #[test]
    fn copies_zone_and_region() {
        let zone = |zone: &str| json!({"metadata": {"labels": {"topology.kubernetes.io/zone": zone}}});
        let none = json!({"metadata": {}});
        let node: PartialObject = kuorum_schema::value::from_value(&json!({
            "metadata": {"labels": {"topology.kubernetes.io/zone": "z", "other": "x"}}
        }))
        .unwrap();

        let cases = [(none, zone("z")), (zone("mine"), zone("z"))];
        for (mut object, expected) in cases {
            copy_topology_labels(&mut object, &node.metadata);
            assert_eq!(object, expected);
        }
    }
}
