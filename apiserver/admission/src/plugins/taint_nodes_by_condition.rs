//! The TaintNodesByCondition plugin taints new nodes as not ready, so that no pods are scheduled on them before they
//! report readiness.

use kuorum_schema::api::core_v1::{Node, NodeSpec, Taint};
use kuorum_schema::{Value, object};

use crate::{AdmissionFuture, Plugin, Review};

pub struct TaintNodesByCondition;

const NOT_READY: &str = "node.kubernetes.io/not-ready";
const EFFECT: &str = "NoSchedule";

impl Plugin for TaintNodesByCondition {
    fn name(&self) -> &'static str {
        "TaintNodesByCondition"
    }

    fn admit<'a>(
        &'a self,
        review: &'a mut Review<'_>,
        object: Option<&'a mut Value>,
        _old: Option<&'a Value>,
    ) -> Option<AdmissionFuture<'a>> {
        if review.creates("", "Node") {
            add_not_ready_taint(Node::of_mut(object?).spec_mut().or_insert());
        }
        None
    }
}

fn add_not_ready_taint(spec: &mut NodeSpec) {
    let is_not_ready = |t: &Taint| t.key() == NOT_READY && t.effect() == EFFECT;
    if !spec.taints().iter().any(is_not_ready) {
        spec.taints_mut().push(object!(Taint { KEY: NOT_READY, EFFECT: EFFECT }));
    }
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;

    #[test]
    fn taints_once() {
        let not_ready = json!({"key": NOT_READY, "effect": EFFECT});
        let cases = [
            (json!({}), json!([not_ready])),
            (json!({"taints": [not_ready]}), json!([not_ready])),
            (
                json!({"taints": [{"key": NOT_READY, "effect": "NoExecute"}]}),
                json!([{"key": NOT_READY, "effect": "NoExecute"}, not_ready]),
            ),
        ];
        for (mut spec, expected) in cases {
            add_not_ready_taint(NodeSpec::of_mut(&mut spec));
            assert_eq!(spec["taints"], expected);
        }
    }
}
