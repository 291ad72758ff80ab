//! Owner references: what they may bring back, and how they get their new UIDs.

use kuorum_schema::{Value, json};

use super::mocks::{MockApi, MockSource, id, object, owned};
use super::{CRD, DATABASE, NAMESPACE, PASSWORD, SETTINGS, names, notes, plan, plan_with, recover, shop};
use crate::metadata::owner_uids;
use crate::{Action, Options};

const VOLUME: &str = "core/persistentvolumes/disk";

/// Returns a source in which `owner` owns the settings and both are deleted, and the revision before that.
fn deleted_with_owner(key: &str, kind: &str, referenced_uid: &str) -> (MockSource, Option<u64>) {
    let mut source = shop();
    let owner = object(key, kind, json!({}));
    let mut settings = owned(object(SETTINGS, "ConfigMap", json!({})), &owner);
    settings["metadata"]["ownerReferences"][0]["uid"] = referenced_uid.into();
    source.put([owner, settings]);

    let revision = source.revision();
    source.delete(key);
    source.delete(SETTINGS);
    (source, Some(revision))
}

fn with_owners() -> Options {
    Options { cluster_scoped_owners: true, ..Options::default() }
}

#[test]
fn reference_with_another_uid_names_no_owner() {
    let (source, revision) = deleted_with_owner(VOLUME, "PersistentVolume", "made-up");
    let plan = plan_with(&source, &MockApi::default(), SETTINGS, revision, with_owners());
    assert_eq!(names(&plan, |_| true), ["shop", "settings"]);
}

#[test]
fn cluster_scoped_owner_is_created_only_on_request() {
    let (source, revision) = deleted_with_owner(VOLUME, "PersistentVolume", VOLUME);
    for target in [NAMESPACE, SETTINGS] {
        let api = MockApi::default();
        let plan = plan(&source, &api, target, revision, false);
        assert!(!names(&plan, Action::is_write).contains(&"disk"));
        assert!(notes(&plan, "settings").contains("owner PersistentVolume/disk"));
        plan.apply(&api);
        assert_eq!(owner_uids(&api.get(SETTINGS)).count(), 0);
    }

    let plan = plan_with(&source, &MockApi::default(), SETTINGS, revision, with_owners());
    assert_eq!(names(&plan, Action::is_write), ["shop", "disk", "settings"]);
    assert_eq!(plan.steps[1].needed_by, Some(id(SETTINGS)));
}

#[test]
fn cluster_scoped_owner_that_exists_stays_the_owner() {
    let (source, revision) = deleted_with_owner(VOLUME, "PersistentVolume", VOLUME);
    let api = MockApi::default();
    api.insert(VOLUME, object(VOLUME, "PersistentVolume", json!({})));
    plan(&source, &api, SETTINGS, revision, false).apply(&api);
    assert_eq!(Vec::from_iter(owner_uids(&api.get(SETTINGS))), [VOLUME]);
}

#[test]
fn permission_is_never_created_as_an_owner() {
    for (key, kind) in [
        ("rbac.authorization.k8s.io/clusterrolebindings/on-call", "ClusterRoleBinding"),
        ("rbac.authorization.k8s.io/rolebindings/shop/on-call", "RoleBinding"),
        ("rbac.authorization.k8s.io/roles/shop/on-call", "Role"),
    ] {
        let (source, revision) = deleted_with_owner(key, kind, key);
        let plan = plan_with(&source, &MockApi::default(), SETTINGS, revision, with_owners());
        assert_eq!(names(&plan, Action::is_write), ["shop", "settings"], "{kind}");
    }
}

#[test]
fn prerequisite_of_a_blocked_object_is_left_out() {
    let mut source = shop();
    let api = MockApi::default();
    let revision = source.revision();
    source.delete(CRD);
    source.delete(DATABASE);
    api.insert(NAMESPACE, object(NAMESPACE, "Namespace", json!({})));
    api.insert(PASSWORD, json!({"metadata": {"uid": PASSWORD, "deletionTimestamp": "now"}}));
    assert!(!plan(&source, &api, PASSWORD, Some(revision), false).has_writes());
}

#[test]
fn object_in_another_namespace_is_no_dependent() {
    let mut source = shop();
    let owner: Value = object(SETTINGS, "ConfigMap", json!({}));
    source.put([owned(object("core/configmaps/shop-2/other", "ConfigMap", json!({})), &owner)]);
    source.delete_all("/shop");
    let plan = plan(&source, &MockApi::default(), NAMESPACE, None, false);
    assert!(!names(&plan, |_| true).contains(&"other"));
}

/// The database is deleted, and the garbage collector has not reached its password, which owns the settings.
fn with_surviving_dependents() -> (MockSource, MockApi) {
    let mut source = shop();
    let api = MockApi::default();
    source.put([owned(source.get(SETTINGS), &source.get(PASSWORD))]);
    source.delete(DATABASE);
    [CRD, NAMESPACE, PASSWORD, SETTINGS]
        .into_iter()
        .for_each(|key| api.insert(key, source.get(key)));
    (source, api)
}

#[test]
fn dependent_that_has_survived_gets_the_new_uid_and_keeps_its_content() {
    let (source, api) = with_surviving_dependents();
    let mut edited = source.get(PASSWORD);
    edited["data"] = json!({"password": "bmV3"});
    api.insert(PASSWORD, edited);
    let first = plan(&source, &api, DATABASE, None, true);
    assert_eq!(names(&first, |action| *action == Action::Patch), ["password"]);

    first.apply(&api);
    let password = api.get(PASSWORD);
    assert_eq!(Vec::from_iter(owner_uids(&password)), ["new databases/orders"]);
    assert_eq!(password["data"]["password"], "bmV3");
    assert_eq!(password["metadata"]["managedFields"], json!([{"manager": "helm"}]));
    assert!(!plan(&source, &api, DATABASE, None, true).has_writes());
}

#[test]
fn dependent_that_is_collected_after_the_plan_is_created() {
    let (source, api) = with_surviving_dependents();
    let plan = plan(&source, &api, DATABASE, None, false);
    api.remove(PASSWORD);
    plan.apply(&api);
    assert_eq!(Vec::from_iter(owner_uids(&api.get(PASSWORD))), ["new databases/orders"]);
    assert_eq!(Vec::from_iter(owner_uids(&api.get(SETTINGS))), ["new secrets/password"]);
}

#[test]
fn surviving_replica_set_keeps_its_pods() {
    let mut source = shop();
    let api = MockApi::default();
    let deployment = "apps/deployments/shop/web";
    let set = "apps/replicasets/shop/web-1";
    source.delete(deployment);
    [NAMESPACE, set, "core/pods/shop/web-1-a"]
        .into_iter()
        .for_each(|key| api.insert(key, source.get(key)));
    recover(&source, &api, deployment);
    assert_eq!(Vec::from_iter(owner_uids(&api.get(set))), ["new deployments/web"]);
}

#[test]
fn orphaned_dependent_is_named_and_left_alone() {
    let (source, api) = with_surviving_dependents();
    api.insert(PASSWORD, object(PASSWORD, "Secret", json!({})));
    let plan = plan(&source, &api, DATABASE, None, false);
    assert_eq!(notes(&plan, "password"), "it no longer names its owner Database/orders");
    plan.apply(&api);
    assert_eq!(owner_uids(&api.get(PASSWORD)).count(), 0);
}

#[test]
fn object_of_a_deleted_namespace_returns_with_dependents_that_went_before_it() {
    let mut source = shop();
    let api = MockApi::default();
    source.terminate(NAMESPACE);
    source.delete_all("/shop/");
    source.delete(NAMESPACE);
    assert!(source.revision_of(PASSWORD) < source.revision_of(DATABASE));
    assert!(names(&plan(&source, &api, DATABASE, None, false), Action::is_write).contains(&"password"));
}

#[test]
fn naming_the_target_as_an_owner_brings_back_no_other_namespace() {
    let other = "core/namespaces/other";
    let miner = "apps/deployments/other/miner";
    for deleted in [&[miner][..], &[other, miner], &[NAMESPACE, other, miner]] {
        let mut source = shop();
        let api = MockApi::default();
        let dependent = owned(object(miner, "Deployment", json!({})), &source.get(NAMESPACE));
        source.put([object(other, "Namespace", json!({})), dependent]);
        let revision = source.revision();
        if !deleted.contains(&other) {
            api.insert(other, source.get(other));
        }

        deleted.iter().for_each(|key| source.delete(key));
        let plan = plan(&source, &api, NAMESPACE, Some(revision), false);
        let written = names(&plan, Action::is_write);
        assert!(!written.contains(&"other") && !written.contains(&"miner"), "{deleted:?}");
    }
}
