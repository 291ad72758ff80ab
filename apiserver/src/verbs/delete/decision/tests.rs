//! Tests of the decision between immediate and graceful deletion.

use std::assert_matches;
use std::sync::Arc;

use kuorum_kinds::registry::Registry;
use kuorum_schema::json;

use super::*;

const NOW: i64 = 1_700_000_000;

fn kind(group: &str, version: &str, plural: &str) -> Arc<Kind> {
    let registry = Registry::builtin().unwrap();
    registry.resource(group, version, plural).unwrap().clone()
}

fn pod(node: &str, grace: i64) -> Value {
    json!({"metadata": {"name": "p", "generation": 1}, "spec": {"nodeName": node, "terminationGracePeriodSeconds": grace}})
}

#[test]
fn a_huge_grace_period_ends_with_the_year_9999_and_can_be_shortened() {
    let pods = kind("", "v1", "pods");
    let with_grace = |seconds| DeleteOptions { grace_period_seconds: seconds, ..Default::default() };
    for (requested, in_spec) in [(Some(999_999_999_999), 30), (Some(i64::MAX), 30), (None, i64::MAX)] {
        let DeleteDecision::Mark(marked) = decide(&pods, &pod("n", in_spec), &with_grace(requested), NOW) else {
            panic!()
        };
        assert_eq!(marked["metadata"]["deletionTimestamp"], "9999-12-31T23:59:59Z");

        let DeleteDecision::Mark(shorter) = decide(&pods, &marked, &with_grace(Some(30)), NOW) else {
            panic!()
        };
        assert_eq!(shorter["metadata"]["deletionTimestamp"].as_str().unwrap_or_default(), timestamp(NOW + 30));
    }
}

#[test]
fn grace_period_of_a_scheduled_pod_can_only_shrink() {
    let pods = kind("", "v1", "pods");
    let DeleteDecision::Mark(marked) = decide(&pods, &pod("n", 30), &DeleteOptions::default(), NOW) else {
        panic!()
    };
    assert_eq!(marked["metadata"]["deletionGracePeriodSeconds"].as_i64(), Some(30));
    assert_eq!(marked["metadata"]["generation"].as_i64(), Some(2));

    let with_grace = |seconds| DeleteOptions { grace_period_seconds: Some(seconds), ..Default::default() };
    assert_eq!(decide(&pods, &marked, &with_grace(60), NOW), DeleteDecision::Pending);
    assert_eq!(decide(&pods, &marked, &DeleteOptions::default(), NOW), DeleteDecision::Pending);

    let DeleteDecision::Mark(shorter) = decide(&pods, &marked, &with_grace(5), NOW) else {
        panic!()
    };
    assert_eq!(shorter["metadata"]["deletionTimestamp"].as_str().unwrap_or_default(), timestamp(NOW + 5));
    assert_eq!(shorter["metadata"]["generation"].as_i64(), Some(2));
    assert_matches!(decide(&pods, &shorter, &with_grace(0), NOW), DeleteDecision::Remove(Some(_)));

    // The deletion timestamp is never moved into the past.
    let DeleteDecision::Mark(late) = decide(&pods, &marked, &with_grace(5), NOW + 20) else {
        panic!()
    };
    assert_eq!(late["metadata"]["deletionTimestamp"].as_str().unwrap_or_default(), timestamp(NOW + 20));
    assert_eq!(late["metadata"]["deletionGracePeriodSeconds"].as_i64(), Some(1));
}

#[test]
fn unscheduled_pod_is_removed_immediately_unless_it_has_finalizers() {
    let pods = kind("", "v1", "pods");
    assert_matches!(decide(&pods, &pod("", 30), &DeleteOptions::default(), NOW), DeleteDecision::Remove(Some(_)));
    let mut held = pod("", 30);
    held["metadata"]["finalizers"] = json!(["example.com/f"]);
    assert_matches!(decide(&pods, &held, &DeleteOptions::default(), NOW), DeleteDecision::Mark(_));
}

#[test]
fn policies_become_finalizers() {
    let deployments = kind("apps", "v1", "deployments");
    let object = json!({"metadata": {"name": "d", "generation": 1}});
    let finalizers = |object: &Value, policy| {
        let options = DeleteOptions { propagation_policy: policy, ..Default::default() };
        match decide(&deployments, object, &options, NOW) {
            DeleteDecision::Mark(marked) => marked["metadata"]["finalizers"].clone(),
            other => {
                assert_eq!(other, DeleteDecision::Remove(None));
                Value::Null
            }
        }
    };
    assert_eq!(finalizers(&object, Some(PropagationPolicy::Foreground)), json!(["foregroundDeletion"]));
    assert_eq!(finalizers(&object, Some(PropagationPolicy::Orphan)), json!(["orphan"]));
    assert_eq!(finalizers(&object, Some(PropagationPolicy::Background)), Value::Null);
    assert_eq!(finalizers(&object, None), Value::Null);

    // A second delete may change the policy.
    let waiting = json!({"metadata": {"name": "d", "finalizers": ["foregroundDeletion"]}});
    assert_eq!(finalizers(&waiting, None), json!(["foregroundDeletion"]));
    assert_eq!(finalizers(&waiting, Some(PropagationPolicy::Background)), Value::Null);
    let jobs = kind("batch", "v1", "jobs");
    assert_matches!(decide(&jobs, &object, &DeleteOptions::default(), NOW), DeleteDecision::Mark(_));
}

#[test]
fn a_namespace_is_marked_first() {
    let namespaces = kind("", "v1", "namespaces");
    let object =
        json!({"metadata": {"name": "a"}, "spec": {"finalizers": ["kubernetes"]}, "status": {"phase": "Active"}});
    let DeleteDecision::Mark(marked) = decide(&namespaces, &object, &DeleteOptions::default(), NOW) else {
        panic!()
    };
    assert_eq!(marked["status"]["phase"].as_str().unwrap_or_default(), "Terminating");
    assert_eq!(&marked["metadata"]["finalizers"], &Value::Null);
    assert_eq!(decide(&namespaces, &marked, &DeleteOptions::default(), NOW), DeleteDecision::Pending);
}

#[test]
fn namespace_gets_the_finalizer_of_the_propagation_policy() {
    let namespaces = kind("", "v1", "namespaces");
    let object = json!({"metadata": {"name": "a", "finalizers": ["example.com/f", "orphan"]}});
    let policy = |policy| DeleteOptions { propagation_policy: Some(policy), ..Default::default() };
    let orphans = |orphan| DeleteOptions { orphan_dependents: Some(orphan), ..Default::default() };

    for (options, want) in [
        (DeleteOptions::default(), json!(["example.com/f", "orphan"])),
        (policy(PropagationPolicy::Orphan), json!(["example.com/f", "orphan"])),
        (policy(PropagationPolicy::Background), json!(["example.com/f"])),
        (policy(PropagationPolicy::Foreground), json!(["example.com/f", "foregroundDeletion"])),
        (orphans(true), json!(["example.com/f", "orphan"])),
        (orphans(false), json!(["example.com/f", "foregroundDeletion"])),
    ] {
        let DeleteDecision::Mark(marked) = decide(&namespaces, &object, &options, NOW) else {
            panic!()
        };
        assert_eq!(&marked["metadata"]["finalizers"], &want, "{options:?}");
    }
}
