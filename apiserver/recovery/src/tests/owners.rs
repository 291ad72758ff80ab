//! Owner references: what they may bring back, and how they get their new UIDs.

use kuorum_schema::{Value, json};

use super::mocks::{History, MockApi, id, object, owned};
use super::{CRD, DATABASE, NAMESPACE, PASSWORD, SETTINGS, names, notes, plan, plan_with, recover, shop};
use crate::metadata::owner_uids;
use crate::{Action, Options};

const VOLUME: &str = "core/persistentvolumes/disk";

/// Returns a history in which `owner` owns the settings and both are deleted, and the revision before that.
fn deleted_with_owner(key: &str, kind: &str, referenced_uid: &str) -> (History, Option<u64>) {
    let mut history = shop();
    let owner = object(key, kind, json!({}));
    let mut settings = owned(object(SETTINGS, "ConfigMap", json!({})), &owner);
    settings["metadata"]["ownerReferences"][0]["uid"] = referenced_uid.into();
    history.put([owner, settings]);

    let revision = history.revision();
    history.delete(key);
    history.delete(SETTINGS);
    (history, Some(revision))
}

fn with_owners() -> Options {
    Options { cluster_scoped_owners: true, ..Options::default() }
}

#[test]
fn reference_with_another_uid_names_no_owner() {
    let (history, revision) = deleted_with_owner(VOLUME, "PersistentVolume", "made-up");
    let plan = plan_with(&history, &MockApi::default(), SETTINGS, revision, with_owners());
    assert_eq!(names(&plan, |_| true), ["shop", "settings"]);
}

#[test]
fn cluster_scoped_owner_is_created_only_on_request() {
    let (history, revision) = deleted_with_owner(VOLUME, "PersistentVolume", VOLUME);
    for target in [NAMESPACE, SETTINGS] {
        let api = MockApi::default();
        let plan = plan(&history, &api, target, revision, false);
        assert!(!names(&plan, Action::is_write).contains(&"disk"));
        assert!(notes(&plan, "settings").contains("owner PersistentVolume/disk"));
        plan.apply(&api);
        assert_eq!(owner_uids(&api.get(SETTINGS)).count(), 0);
    }

    let plan = plan_with(&history, &MockApi::default(), SETTINGS, revision, with_owners());
    assert_eq!(names(&plan, Action::is_write), ["shop", "disk", "settings"]);
    assert_eq!(plan.steps[1].needed_by, Some(id(SETTINGS)));
}

#[test]
fn cluster_scoped_owner_that_exists_stays_the_owner() {
    let (history, revision) = deleted_with_owner(VOLUME, "PersistentVolume", VOLUME);
    let api = MockApi::default();
    api.insert(VOLUME, object(VOLUME, "PersistentVolume", json!({})));
    plan(&history, &api, SETTINGS, revision, false).apply(&api);
    assert_eq!(Vec::from_iter(owner_uids(&api.get(SETTINGS))), [VOLUME]);
}

#[test]
fn permission_is_never_created_as_an_owner() {
    for (key, kind) in [
        ("rbac.authorization.k8s.io/clusterrolebindings/on-call", "ClusterRoleBinding"),
        ("rbac.authorization.k8s.io/rolebindings/shop/on-call", "RoleBinding"),
        ("rbac.authorization.k8s.io/roles/shop/on-call", "Role"),
    ] {
        let (history, revision) = deleted_with_owner(key, kind, key);
        let plan = plan_with(&history, &MockApi::default(), SETTINGS, revision, with_owners());
        assert_eq!(names(&plan, Action::is_write), ["shop", "settings"], "{kind}");
    }
}

#[test]
fn prerequisite_of_a_blocked_object_is_left_out() {
    let mut history = shop();
    let api = MockApi::default();
    let revision = history.revision();
    history.delete(CRD);
    history.delete(DATABASE);
    api.insert(NAMESPACE, object(NAMESPACE, "Namespace", json!({})));
    api.insert(PASSWORD, json!({"metadata": {"uid": PASSWORD, "deletionTimestamp": "now"}}));
    assert!(!plan(&history, &api, PASSWORD, Some(revision), false).has_writes());
}

#[test]
fn object_in_another_namespace_is_no_dependent() {
    let mut history = shop();
    let owner: Value = object(SETTINGS, "ConfigMap", json!({}));
    history.put([owned(object("core/configmaps/shop-2/other", "ConfigMap", json!({})), &owner)]);
    history.delete_all("/shop");
    let plan = plan(&history, &MockApi::default(), NAMESPACE, None, false);
    assert!(!names(&plan, |_| true).contains(&"other"));
}

/// The database is deleted, and the garbage collector has not reached its password, which owns the settings.
fn with_surviving_dependents() -> (History, MockApi) {
    let mut history = shop();
    let api = MockApi::default();
    history.put([owned(history.get(SETTINGS), &history.get(PASSWORD))]);
    history.delete(DATABASE);
    [CRD, NAMESPACE, PASSWORD, SETTINGS]
        .into_iter()
        .for_each(|key| api.insert(key, history.get(key)));
    (history, api)
}

#[test]
fn dependent_that_has_survived_gets_the_new_uid_and_keeps_its_content() {
    let (history, api) = with_surviving_dependents();
    let mut edited = history.get(PASSWORD);
    edited["data"] = json!({"password": "bmV3"});
    api.insert(PASSWORD, edited);
    let first = plan(&history, &api, DATABASE, None, true);
    assert_eq!(names(&first, |action| *action == Action::Patch), ["password"]);

    first.apply(&api);
    let password = api.get(PASSWORD);
    assert_eq!(Vec::from_iter(owner_uids(&password)), ["new databases/orders"]);
    assert_eq!(password["data"]["password"], "bmV3");
    assert_eq!(password["metadata"]["managedFields"], json!([{"manager": "helm"}]));
    assert!(!plan(&history, &api, DATABASE, None, true).has_writes());
}

#[test]
fn dependent_that_is_collected_after_the_plan_is_created() {
    let (history, api) = with_surviving_dependents();
    let plan = plan(&history, &api, DATABASE, None, false);
    api.remove(PASSWORD);
    plan.apply(&api);
    assert_eq!(Vec::from_iter(owner_uids(&api.get(PASSWORD))), ["new databases/orders"]);
    assert_eq!(Vec::from_iter(owner_uids(&api.get(SETTINGS))), ["new secrets/password"]);
}

#[test]
fn surviving_replica_set_keeps_its_pods() {
    let mut history = shop();
    let api = MockApi::default();
    let deployment = "apps/deployments/shop/web";
    let set = "apps/replicasets/shop/web-1";
    history.delete(deployment);
    [NAMESPACE, set, "core/pods/shop/web-1-a"]
        .into_iter()
        .for_each(|key| api.insert(key, history.get(key)));
    recover(&history, &api, deployment);
    assert_eq!(Vec::from_iter(owner_uids(&api.get(set))), ["new deployments/web"]);
}

#[test]
fn orphaned_dependent_is_named_and_left_alone() {
    let (history, api) = with_surviving_dependents();
    api.insert(PASSWORD, object(PASSWORD, "Secret", json!({})));
    let plan = plan(&history, &api, DATABASE, None, false);
    assert_eq!(notes(&plan, "password"), "it no longer names its owner Database/orders");
    plan.apply(&api);
    assert_eq!(owner_uids(&api.get(PASSWORD)).count(), 0);
}

#[test]
fn object_of_a_deleted_namespace_returns_with_dependents_that_went_before_it() {
    let mut history = shop();
    let api = MockApi::default();
    history.terminate(NAMESPACE);
    history.delete_all("/shop/");
    history.delete(NAMESPACE);
    assert!(history.revision_of(PASSWORD) < history.revision_of(DATABASE));
    assert!(names(&plan(&history, &api, DATABASE, None, false), Action::is_write).contains(&"password"));
}

#[test]
fn naming_the_target_as_an_owner_brings_back_no_other_namespace() {
    let other = "core/namespaces/other";
    let miner = "apps/deployments/other/miner";
    for deleted in [&[miner][..], &[other, miner], &[NAMESPACE, other, miner]] {
        let mut history = shop();
        let api = MockApi::default();
        let dependent = owned(object(miner, "Deployment", json!({})), &history.get(NAMESPACE));
        history.put([object(other, "Namespace", json!({})), dependent]);
        let revision = history.revision();
        if !deleted.contains(&other) {
            api.insert(other, history.get(other));
        }

        deleted.iter().for_each(|key| history.delete(key));
        let plan = plan(&history, &api, NAMESPACE, Some(revision), false);
        let written = names(&plan, Action::is_write);
        assert!(!written.contains(&"other") && !written.contains(&"miner"), "{deleted:?}");
    }
}
