//! The ExtendedResourceToleration plugin adds a toleration for each extended resource that a pod requests. Nodes with
//! special hardware can then be tainted with the resource name to repel other pods.

use std::collections::{BTreeSet, HashSet};

use kuorum_schema::api::core_v1::{Pod, PodSpec, Toleration};
use kuorum_schema::{Value, object};

use crate::resource_list::is_extended;
use crate::{AdmissionFuture, Operation, Plugin, Review};

pub struct ExtendedResourceToleration;

impl Plugin for ExtendedResourceToleration {
    fn name(&self) -> &'static str {
        "ExtendedResourceToleration"
    }

    fn admit<'a>(
        &'a self,
        review: &'a mut Review<'_>,
        object: Option<&'a mut Value>,
        _old: Option<&'a Value>,
    ) -> Option<AdmissionFuture<'a>> {
        if review.is_operation_on(&[Operation::Create, Operation::Update], "", "Pod") {
            add_tolerations(Pod::of_mut(object?).spec_mut().existing()?);
        }
        None
    }
}

fn add_tolerations(spec: &mut PodSpec) {
    let requested: BTreeSet<String> = spec
        .containers()
        .iter()
        .chain(spec.init_containers())
        .flat_map(|container| container.resources().requests().keys())
        .filter(|name| is_extended(name))
        .map(str::to_owned)
        .collect();

    let existing: HashSet<Value> = spec.tolerations().as_slice().iter().cloned().collect();
    for name in requested {
        let toleration = object!(Toleration { KEY: name, OPERATOR: "Exists", EFFECT: "NoSchedule" });
        if !existing.contains(&toleration) {
            spec.tolerations_mut().push(toleration);
        }
    }
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;

    #[test]
    fn extended_resources_are_tolerated_once() {
        let mut spec = json!({
            "containers": [{"resources": {"requests": {"cpu": "1", "ex.io/b": "1", "ex.io/a": "1"}}}],
            "initContainers": [{"resources": {"requests": {"ex.io/b": "1"}}}],
            "tolerations": [{"key": "own"}],
        });
        let exists = |key: &str| json!({"key": key, "operator": "Exists", "effect": "NoSchedule"});
        for _ in 0..2 {
            add_tolerations(PodSpec::of_mut(&mut spec));
            assert_eq!(spec["tolerations"], json!([{"key": "own"}, exists("ex.io/a"), exists("ex.io/b")]));
        }
    }
}
