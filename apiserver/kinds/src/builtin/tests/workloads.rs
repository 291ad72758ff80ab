//! The corners of the strategies of apps, batch, autoscaling and policy, and of ReplicationController.

use super::*;

fn job(spec: Value) -> Value {
    let base = json!({"template": {"spec": pod_spec(&json!({"restartPolicy": "Never"}))}});
    object("batch/v1", "Job", json!({"metadata": {"uid": "u"}, "spec": merged(base, &spec)}))
}

fn budget(spec: Value) -> Value {
    object("policy/v1", "PodDisruptionBudget", json!({"spec": spec}))
}

fn controller(metadata: Value) -> Value {
    let template = json!({"metadata": {"labels": {"a": "b"}}, "spec": pod_spec(&json!({}))});
    object("v1", "ReplicationController", json!({"metadata": metadata, "spec": {"template": template}}))
}

#[test]
fn objects_that_predate_a_rule_stay_updatable() {
    let features = Features::default();
    let selector =
        json!({"selector": {"matchExpressions": [{"key": "k", "operator": "NotIn", "values": ["no value"]}]}});
    let metric = json!({"type": "Object", "external": null, "object": {
        "describedObject": {"apiVersion": "a/b/c", "kind": "K", "name": "n"},
        "metric": {"name": "m"},
        "target": {"type": "Value", "value": "1"},
    }});

    for (valid, flaw) in [
        (workload("DaemonSet", json!({}), &json!({})), &selector),
        (job(json!({})), &selector),
        (budget(json!({})), &selector),
        (stateful_set(json!({})), &json!({"template": {"spec": {"dnsPolicy": "unknown"}}})),
        (autoscaler(json!({})), &json!({"metrics": [metric]})),
    ] {
        let valid = create(&valid, features).unwrap();
        let invalid = merged(valid.clone(), &json!({"spec": flaw}));
        assert_rejected(write(invalid.clone(), Some(&valid), "", features), " value: \"");
        update(&invalid, "", relabel(), features).unwrap();
    }
}

#[test]
fn the_rollback_annotation_is_part_of_the_spec() {
    const KEY: &str = "deprecated.deployment.rollback.to";
    let old = create(&workload("Deployment", json!({}), &json!({})), Features::default()).unwrap();
    let annotate = |subresource: &str, text: &str| {
        let new = update(&old, subresource, json!({"metadata": {"annotations": {KEY: text}}}), Features::default());
        new.map(|new| new["metadata"]["annotations"][KEY].clone())
    };
    assert_eq!(annotate("", "+07").unwrap(), "7");
    assert!(annotate("", "").unwrap().is_null() && annotate("status", "7").unwrap().is_null());
    assert_rejected(annotate("", "-1"), "spec.rollback.version: Invalid value: -1");
}

#[test]
fn invalid_objects_have_exactly_the_causes_of_upstream() {
    let pods = json!({"metric": {"name": "m"}, "target": {"type": "AverageValue", "averageValue": "0"}});
    let claim = json!({"metadata": {"name": "data"}, "spec": {
        "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1"}},
    }});

    let volumes = json!({"volumes": [{"name": "v"}, {"name": "v"}]});
    for (invalid, fields) in [
        (
            autoscaler(json!({"metrics": [{"type": "Pods", "external": null, "pods": pods}]})),
            &["spec.metrics[0].pods.target.averageValue"][..],
        ),
        (
            workload("StatefulSet", json!({"volumeClaimTemplates": [claim]}), &volumes),
            &["spec.template.spec.volumes[2].name"],
        ),
        (job(json!({"completionMode": "", "backoffLimitPerIndex": 1})), &["spec.completionMode"]),
        (
            job(json!({"template": {"metadata": {"labels": {"job-name": ""}}}})),
            &["spec.template.metadata.labels[job-name]"],
        ),
        (merged(job(json!({})), &json!({"metadata": {"name": "j".repeat(64)}})), &["spec.template.labels"; 2]),
        (budget(json!({"minAvailable": "9".repeat(20) + "%"})), &["spec.minAvailable"]),
        (controller(json!({"generateName": "a/"})), &["metadata.generateName"]),
    ] {
        let errors = create(&invalid, Features::default()).unwrap_err();
        assert_eq!(errors.lines().filter_map(|line| line.split(':').next()).collect::<Vec<_>>(), fields);
    }
}

#[test]
fn the_legacy_label_stays_in_a_budget_only_to_match_nothing() {
    for (operator, stays) in [("Exists", true), ("DoesNotExist", false)] {
        let key = "pdb.kubernetes.io/deprecated-v1beta1-empty-selector-match";
        let sent = budget(json!({"selector": {"matchExpressions": [{"key": key, "operator": operator}]}}));
        assert_eq!(create(&sent, Features::default()).unwrap().to_string().contains(key), stays);
    }
}

#[test]
fn later_releases_ignore_the_name_prefix_of_a_replication_controller() {
    let sent = controller(json!({"generateName": "A"}));
    assert_rejected(create(&sent, Features::defaults(Release::OLDEST)), "metadata.generateName");
    create(&sent, Features::default()).unwrap();
}

#[test]
fn a_non_convertible_selector_cannot_change() {
    let sent = controller(json!({"annotations": {"non-convertible.kubernetes.io/spec.selector": ""}}));
    let old = create(&sent, Features::default()).unwrap();
    let outcome = update(&old, "", json!({"spec": {"selector": {"a": "c"}}}), Features::default());
    assert_rejected(outcome, "cannot update non-convertible selector");
}
