//! The DefaultTolerationSeconds plugin adds time-limited tolerations for the not-ready and unreachable taints to pods
//! that have none.

use kuorum_schema::api::core_v1::{Pod, Toleration};
use kuorum_schema::{Value, object};

use crate::{AdmissionFuture, Operation, Plugin, Review};

pub struct DefaultTolerationSeconds;

const NOT_READY: &str = "node.kubernetes.io/not-ready";
const UNREACHABLE: &str = "node.kubernetes.io/unreachable";

impl Plugin for DefaultTolerationSeconds {
    fn name(&self) -> &'static str {
        "DefaultTolerationSeconds"
    }

    fn admit<'a>(
        &'a self,
        review: &'a mut Review<'_>,
        object: Option<&'a mut Value>,
        _old: Option<&'a Value>,
    ) -> Option<AdmissionFuture<'a>> {
        let is_write = matches!(review.operation, Operation::Create | Operation::Update);
        if is_write && review.is_kind("", "Pod") && review.subresource.is_empty() {
            let config = &review.request.app.config;
            let seconds = [
                (NOT_READY, config.default_not_ready_toleration_seconds),
                (UNREACHABLE, config.default_unreachable_toleration_seconds),
            ];
            add_default_tolerations(Pod::of_mut(object?), seconds);
        }
        None
    }
}

/// Adds a toleration with the given `tolerationSeconds` for each taint that the pod does not tolerate yet.
fn add_default_tolerations(pod: &mut Pod, defaults: [(&str, i64); 2]) {
    for (taint, seconds) in defaults {
        let covers =
            |t: &Toleration| (t.key() == taint || t.key().is_empty()) && matches!(t.effect(), "" | "NoExecute");
        if !pod.spec().tolerations().iter().any(covers) {
            let toleration = object!(Toleration {
                KEY: taint,
                OPERATOR: "Exists",
                EFFECT: "NoExecute",
                TOLERATION_SECONDS: seconds
            });
            pod.spec_mut().or_insert().tolerations_mut().push(toleration);
        }
    }
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;

    #[test]
    fn adds_only_missing_tolerations() {
        let not_ready = NOT_READY;
        let unreachable = UNREACHABLE;
        let cases = [
            (json!(null), vec![not_ready, unreachable]),
            (json!([{"operator": "Exists"}]), vec![]),
            (json!([{"operator": "Exists", "effect": "NoExecute"}]), vec![]),
            (json!([{"operator": "Exists", "effect": "NoSchedule"}]), vec![not_ready, unreachable]),
            (json!([{"key": not_ready, "effect": "NoExecute"}]), vec![unreachable]),
            (json!([{"key": not_ready, "effect": "NoSchedule"}]), vec![not_ready, unreachable]),
            (json!([{"key": unreachable}]), vec![not_ready]),
            (json!([{"key": "other"}]), vec![not_ready, unreachable]),
        ];

        for (existing, added) in cases {
            let before = existing.as_array().map_or(0, Vec::len);
            let mut pod = json!({"spec": {"tolerations": existing}});
            add_default_tolerations(Pod::of_mut(&mut pod), [(NOT_READY, 60), (UNREACHABLE, 70)]);
            let after = Pod::of(&pod).spec().tolerations().as_slice();
            let keys: Vec<&str> = after[before..].iter().map(|t| Toleration::of(t).key()).collect();
            assert_eq!(keys, added, "{existing}");

            let seconds = |t: &Value| if t["key"] == NOT_READY { 60 } else { 70 };
            let added = after[before..].iter();
            assert!(
                added
                    .into_iter()
                    .all(|t| t["tolerationSeconds"] == seconds(t) && t["effect"] == "NoExecute")
            );
        }
    }
}
