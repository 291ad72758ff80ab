//! The ExtendedResourceToleration plugin adds a toleration for each extended resource that a pod requests. Nodes with
//! special hardware can then be tainted with the resource name to repel other pods.

use std::collections::{BTreeSet, HashSet};

use kuorum_kinds::value as json;
use kuorum_schema::{Value, json};

use super::resource_list::is_extended;
use super::{AdmissionFuture, Operation, Plugin, Review};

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
            add_tolerations(json::existing(object?, "spec")?);
        }
        None
    }
}

fn add_tolerations(spec: &mut Value) {
    let requested: BTreeSet<String> = ["containers", "initContainers"]
        .iter()
        .flat_map(|list| json::items(spec, list))
        .flat_map(|container| json::entries(container, "resources.requests"))
        .filter(|(name, _)| is_extended(name))
        .map(|(name, _)| name.to_owned())
        .collect();
    let existing: HashSet<Value> = json::items(spec, "tolerations").iter().cloned().collect();
    for name in requested {
        let toleration = json!({"key": name, "operator": "Exists", "effect": "NoSchedule"});
        if !existing.contains(&toleration) {
            super::append(spec, "tolerations", toleration);
        }
    }
}

#[cfg(test)]
mod tests {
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
            add_tolerations(&mut spec);
            assert_eq!(spec["tolerations"], json!([{"key": "own"}, exists("ex.io/a"), exists("ex.io/b")]));
        }
    }
}
