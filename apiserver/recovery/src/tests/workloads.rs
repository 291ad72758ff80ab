//! Recovers workloads in the middle of a rollout, and the quotas that limit them.

use kuorum_schema::{Value, json};

use super::mocks::{MockApi, MockSource, object, owned};
use super::{DEPLOYMENT, NAMESPACE, names, notes, plan, recover, shop};
use crate::Action;
use crate::metadata::owner_uids;

const SET: &str = "apps/statefulsets/shop/db";
const REPLICA_SET: &str = "apps/replicasets/shop/web-1";

fn assert_created_in_order(api: &MockApi, names: &[&str]) {
    assert_eq!(Vec::from_iter(api.created().into_iter().filter(|name| names.contains(&name.as_str()))), names);
}

/// Adds a workload with the revisions `db-1` and `db-2`, and a pod of each given revision.
fn with_revisions(source: &mut MockSource, workload: Value, pods: &[u32]) {
    for number in [1, 2] {
        let key = format!("apps/controllerrevisions/shop/db-{number}");
        source.put([owned(object(&key, "ControllerRevision", json!({"revision": number})), &workload)]);
    }

    for (ordinal, revision) in pods.iter().enumerate() {
        let mut pod = owned(object(&format!("core/pods/shop/pod-{ordinal}"), "Pod", json!({})), &workload);
        pod["metadata"]["labels"] = json!({"controller-revision-hash": format!("db-{revision}")});
        source.put([pod]);
    }
    source.put([workload]);
}

#[test]
fn paused_or_stuck_deployment_returns_with_its_replica_sets() {
    for change in [json!({"paused": true}), json!({"template": {"metadata": {"labels": {"image": "bad"}}}})] {
        let mut source = shop();
        let api = MockApi::default();
        source.edit(REPLICA_SET, &json!({"spec": {"replicas": 3}}));
        source.edit(DEPLOYMENT, &json!({"spec": change}));
        source.delete_all("/shop");
        recover(&source, &api, NAMESPACE);
        assert_created_in_order(&api, &["web-1", "web"]);

        let set = api.get(REPLICA_SET);
        assert_eq!(set["spec"]["replicas"], 3);
        assert_eq!(Vec::from_iter(owner_uids(&set)), ["new deployments/web"]);
        assert_eq!(set["metadata"]["managedFields"], json!([{"manager": "helm"}]));
        assert!(!api.created().contains(&"web-1-a".to_owned()));
    }
}

#[test]
fn replica_set_does_not_return_to_a_deployment_that_has_moved_on() {
    let mut source = shop();
    let api = MockApi::default();
    source.edit(DEPLOYMENT, &json!({"spec": {"paused": true}}));
    let revision = source.revision();
    source.delete(REPLICA_SET);

    let returns =
        |target, revision| names(&plan(&source, &api, target, revision, false), Action::is_write).contains(&"web-1");
    let mut live = source.get(DEPLOYMENT);
    api.insert(DEPLOYMENT, live.clone());
    assert!(returns(NAMESPACE, Some(revision)), "nothing else would give the paused Deployment its pods");

    live["spec"]["paused"] = false.into();
    api.insert(DEPLOYMENT, live);
    assert!(!returns(NAMESPACE, Some(revision)));
    assert!(returns(REPLICA_SET, None), "by name");
}

#[test]
fn workload_in_a_rollout_is_not_created_as_an_owner_without_its_revisions() {
    let mut source = shop();
    source.edit(DEPLOYMENT, &json!({"spec": {"paused": true}}));
    source.delete(REPLICA_SET);
    assert!(!names(&plan(&source, &MockApi::default(), REPLICA_SET, None, false), Action::is_write).contains(&"web"));
}

#[test]
fn stateful_set_returns_with_its_current_revision_and_its_pods() {
    let mut source = shop();
    let api = MockApi::default();
    let status = json!({"currentRevision": "db-1", "updateRevision": "db-2"});
    with_revisions(&mut source, object(SET, "StatefulSet", json!({"status": status})), &[1, 2]);
    source.delete_all("/shop");
    recover(&source, &api, NAMESPACE);
    for part in ["db-1", "db-2", "pod-0", "pod-1"] {
        assert_created_in_order(&api, &[part, "db"]);
    }
    assert_eq!(api.get(SET)["status"], json!({"currentRevision": "db-1"}));
    assert!(!plan(&source, &api, NAMESPACE, None, false).has_writes());
}

#[test]
fn pods_of_a_finished_rollout_are_left_to_the_controller() {
    let mut source = shop();
    let api = MockApi::default();
    with_revisions(&mut source, object(SET, "StatefulSet", json!({})), &[2, 2]);
    source.delete(SET);
    assert_eq!(names(&plan(&source, &api, SET, None, false), Action::is_write), ["shop", "db-1", "db-2", "db"]);
}

#[test]
fn unfinished_rollout_of_a_daemon_set_is_halted() {
    let mut source = shop();
    let api = MockApi::default();
    let key = "apps/daemonsets/shop/db";
    let spec = json!({"updateStrategy": {"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": 1}}});
    with_revisions(&mut source, object(key, "DaemonSet", json!({"spec": spec})), &[1, 2]);
    source.delete_all("/shop");
    let plan = plan(&source, &api, NAMESPACE, None, false);
    assert!(notes(&plan, "db").contains("OnDelete"));

    plan.apply(&api);
    assert_created_in_order(&api, &["pod-0", "db"]);
    assert_eq!(api.get(key)["spec"]["updateStrategy"], json!({"type": "OnDelete"}));
    assert!(!super::plan(&source, &api, NAMESPACE, None, true).has_writes(), "an overwrite leaves it halted");
}

#[test]
fn replica_set_with_an_edited_template_returns_with_its_pods() {
    let mut source = shop();
    let api = MockApi::default();
    let running = |image: &str| json!({"spec": {"containers": [{"image": image}]}});
    let set = object("apps/replicasets/shop/bare", "ReplicaSet", json!({"spec": {"template": running("app:2")}}));
    source.put([owned(object("core/pods/shop/bare-a", "Pod", running("app:1")), &set), set]);
    source.delete_all("/shop");
    recover(&source, &api, NAMESPACE);
    assert_created_in_order(&api, &["bare-a", "bare"]);
}

#[test]
fn earlier_moment_does_not_scale_away_claims() {
    for (policy, replicas) in [("Delete", 3), ("Retain", 1)] {
        let mut source = shop();
        let api = MockApi::default();
        let spec = json!({"replicas": 1, "persistentVolumeClaimRetentionPolicy": {"whenScaled": policy}});
        source.put([object(SET, "StatefulSet", json!({"spec": spec}))]);

        let revision = source.revision();
        source.edit(SET, &json!({"spec": {"replicas": 3}}));
        api.insert(SET, source.get(SET));
        for api in [api, MockApi::default()] {
            plan(&source, &api, SET, Some(revision), true).apply(&api);
            assert_eq!(api.get(SET)["spec"]["replicas"], replicas);
        }
    }
}

#[test]
fn quota_precedes_workloads_and_admits_what_it_had_admitted() {
    let mut source = shop();
    let api = MockApi::default();
    let key = "core/resourcequotas/shop/limits";
    let hard = json!({"pods": "3", "count/deployments.apps": "0"});
    let status = json!({"hard": hard, "used": {"pods": "3", "count/deployments.apps": "1"}});
    let quota = object(key, "ResourceQuota", json!({"spec": {"hard": hard}, "status": status}));
    source.put([owned(quota, &source.get(super::DATABASE))]);
    source.delete_all("/shop");

    let plan = plan(&source, &api, NAMESPACE, None, false);
    let created = plan
        .manifests()
        .into_iter()
        .find(|object| object["kind"] == "ResourceQuota")
        .unwrap();
    assert_eq!(created["spec"]["hard"], json!({"pods": "3", "count/deployments.apps": "1"}));

    plan.apply(&api);
    assert_created_in_order(&api, &["settings", "limits", "web"]);
    assert_eq!(api.get(key)["spec"]["hard"], hard);
    assert_eq!(Vec::from_iter(owner_uids(&api.get(key))), ["new databases/orders"]);
}

#[test]
fn workload_that_a_quota_had_held_back_returns_last() {
    let mut source = shop();
    let api = MockApi::default();
    let status = json!({"conditions": [{"type": "ReplicaFailure", "status": "True"}]});
    source.put([object("apps/deployments/shop/many", "Deployment", json!({"status": status}))]);
    with_revisions(&mut source, object(SET, "StatefulSet", json!({})), &[1]);
    source.delete_all("/shop");
    let plan = plan(&source, &api, NAMESPACE, None, false);
    assert!(notes(&plan, "many").contains("may take quota"));

    plan.apply(&api);
    assert_created_in_order(&api, &["pod-0", "web", "many"]);
}
