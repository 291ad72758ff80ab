//! Recovers several named objects at once.

use std::assert_matches;

use kuorum_schema::{Value, json};

use super::mocks::{MockApi, MockSource, id, object, owned};
use super::{CRD, DATABASE, DEPLOYMENT, NAMESPACE, SETTINGS, names, shop};
use crate::{Action, Error, Options, Plan, Result, select};

pub(super) const RELEASE: &str = "core/secrets/shop/sh.helm.release.v1.web.v1";
pub(super) const CLUSTER_ROLE: &str = "rbac.authorization.k8s.io/clusterroles/web";
const BINDING: &str = "rbac.authorization.k8s.io/rolebindings/shop/team";

pub(super) fn of_release(key: &str, kind: &str) -> Value {
    let mut object = object(key, kind, json!({}));
    object["metadata"]["annotations"] = json!({"meta.helm.sh/release-namespace": "shop"});
    object
}

/// Returns a source in which Helm has uninstalled a release.
pub(super) fn uninstalled() -> MockSource {
    let mut source = shop();
    let status = |status: &str| json!({"metadata": {"labels": {"status": status}}});
    source.put([object(RELEASE, "Secret", json!({"type": "helm.sh/release.v1"}))]);
    source.put([of_release(CLUSTER_ROLE, "ClusterRole")]);
    source.edit(RELEASE, &status("deployed"));

    source.edit(RELEASE, &status("uninstalling"));
    [DEPLOYMENT, CLUSTER_ROLE, SETTINGS, RELEASE]
        .into_iter()
        .for_each(|key| source.delete(key));
    source.delete_all("/web-1");
    source
}

fn plan(source: &MockSource, api: &MockApi, targets: &[&str], revision: Option<u64>) -> Result<Plan> {
    let targets = Vec::from_iter(targets.iter().map(|key| id(key)));
    Plan::new(&select(&source.reader(), &targets, revision, false)?, api, Options::default())
}

#[test]
fn helm_release_returns_as_it_was_before_its_uninstallation() {
    let source = uninstalled();
    let api = MockApi::default();
    api.insert(NAMESPACE, source.get(NAMESPACE));
    let plan = plan(&source, &api, &[SETTINGS, DEPLOYMENT, RELEASE, CLUSTER_ROLE, SETTINGS], None).unwrap();
    assert_eq!(names(&plan, Action::is_write), ["web", "settings", "sh.helm.release.v1.web.v1", "web"]);
    plan.apply(&api);
    assert_eq!(api.get(RELEASE)["metadata"]["labels"]["status"], "deployed");
}

#[test]
fn object_does_not_return_in_an_older_version_for_the_sake_of_another() {
    let mut source = shop();
    let api = MockApi::default();
    let before = source.revision();
    source.delete(DEPLOYMENT);
    source.edit(SETTINGS, &json!({"data": {"a": "2"}}));
    source.delete(SETTINGS);
    let error = plan(&source, &api, &[SETTINGS, DEPLOYMENT], None).err();
    assert_matches!(error, Some(Error::NoCommonMoment { revision, .. }) if revision == before);

    plan(&source, &api, &[SETTINGS, DEPLOYMENT], Some(before)).unwrap().apply(&api);
    assert_eq!(api.get(SETTINGS)["data"]["a"], "1");
}

#[test]
fn each_name_has_to_be_of_a_deleted_object_that_existed_at_the_moment() {
    let mut source = shop();
    let later = "core/configmaps/shop/later";
    source.delete(SETTINGS);
    source.put([object(later, "ConfigMap", json!({}))]);
    source.delete(later);

    let error = |other| plan(&source, &MockApi::default(), &[SETTINGS, other], None).err();
    assert_matches!(error(DEPLOYMENT), Some(Error::NotDeleted(named)) if named == id(DEPLOYMENT));
    assert_matches!(error("core/pods/shop/typo"), Some(Error::NoHistory(_)));
    assert_matches!(error(later), Some(Error::Absent { id: named, .. }) if named == id(later));
}

#[test]
fn namespace_and_crd_bring_the_contents_of_both() {
    let mut source = shop();
    let elsewhere = "example.com/databases/store/stock";
    source.put([object("core/namespaces/store", "Namespace", json!({})), object(elsewhere, "Database", json!({}))]);
    [CRD, DATABASE, elsewhere].into_iter().for_each(|key| source.delete(key));
    source.delete_all("/shop");

    let plan = plan(&source, &MockApi::default(), &[NAMESPACE, CRD], None).unwrap();
    let expected = ["databases.example.com", "shop", "store", "settings", "password", "orders", "stock", "web"];
    assert_eq!(names(&plan, Action::is_write), expected);
}

#[test]
fn deletion_of_one_target_does_not_hide_a_revocation_in_another() {
    let mut source = shop();
    let subjects = |names: &[&str]| {
        let subjects: Value = names.iter().map(|name| json!({"kind": "User", "name": *name})).collect();
        json!({"subjects": subjects})
    };
    source.put([of_release(CLUSTER_ROLE, "ClusterRole"), object(BINDING, "RoleBinding", subjects(&["ann", "bob"]))]);
    source.delete(CLUSTER_ROLE);
    source.edit(BINDING, &subjects(&["ann"]));
    source.delete_all("/shop");

    let api = MockApi::default();
    plan(&source, &api, &[NAMESPACE, CLUSTER_ROLE], None).unwrap().apply(&api);
    assert_eq!(api.get(BINDING)["subjects"], subjects(&["ann"])["subjects"]);
}

#[test]
fn namespaced_target_does_not_bring_back_a_namespace_that_only_an_owner_reference_leads_to() {
    let mut source = shop();
    let role = of_release(CLUSTER_ROLE, "ClusterRole");
    let planted = owned(object("core/configmaps/former/planted", "ConfigMap", json!({})), &role);
    source.put([object("core/namespaces/former", "Namespace", json!({})), role, planted]);
    source.delete(CLUSTER_ROLE);
    source.delete_all("/former");
    source.delete(SETTINGS);

    let plan = plan(&source, &MockApi::default(), &[SETTINGS, CLUSTER_ROLE], None).unwrap();
    assert_eq!(names(&plan, Action::is_write), ["shop", "web", "settings"]);
}
