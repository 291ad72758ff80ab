//! Lists the deletions of a history.

use std::assert_matches;

use kuorum_schema::json;

use super::mocks::{MockApi, MockSource, object};
use super::several::uninstalled;
use super::{CRD, DATABASE, DEPLOYMENT, NAMESPACE, PASSWORD, SETTINGS, shop};
use crate::{Error, Options, Plan, deleted, select};

const OTHER: &str = "core/configmaps/shop-2/other";

/// Returns the namespace and the names of each group, and checks that it can be recovered.
fn groups(source: &MockSource, namespace: Option<&str>, since_ms: Option<u64>) -> Vec<String> {
    let groups = deleted(&source.reader(), namespace, since_ms).unwrap().groups;
    let described = groups.into_iter().map(|group| {
        let objects = Vec::from_iter(group.objects);
        let selection = select(&source.reader(), &objects, group.revision, false).unwrap();
        assert!(
            Plan::new(&selection, &MockApi::default(), Options::default())
                .unwrap()
                .has_writes()
        );
        format!("{}: {}", group.namespace, Vec::from_iter(objects.iter().map(|id| id.name.as_str())).join(" "))
    });
    described.collect()
}

#[test]
fn uninstalled_release_is_one_group_with_its_cluster_scoped_objects() {
    let mut source = uninstalled();
    let unrelated = "rbac.authorization.k8s.io/clusterrolebindings/revoked";
    source.put([object(unrelated, "ClusterRoleBinding", json!({}))]);
    source.delete(unrelated);
    source.delete(OTHER);

    let release = "shop: web settings web sh.helm.release.v1.web.v1";
    assert_eq!(groups(&source, None, None), [release, ": revoked", "shop-2: other"]);
    assert_eq!(groups(&source, Some("shop"), None), [release]);
}

#[test]
fn what_returns_with_a_namespace_a_crd_or_an_owner_is_not_named() {
    for (cause, expected) in [(NAMESPACE, "shop: shop"), (CRD, ": databases.example.com"), (DATABASE, "shop: orders")] {
        let mut source = shop();
        source.terminate(cause);
        source.delete(DATABASE);
        source.delete(PASSWORD);
        assert_eq!(groups(&source, None, None), [expected]);
    }
}

#[test]
fn what_exists_again_or_comes_and_goes_is_not_listed() {
    let mut source = shop();
    let settings = source.get(SETTINGS);
    source.put([object("core/events/shop/e", "Event", json!({}))]);
    for key in [SETTINGS, "core/events/shop/e", "batch/jobs/shop/migrate", "core/pods/shop/web-1-a"] {
        source.delete(key);
    }
    source.put([settings]);
    assert_eq!(groups(&source, None, None), [""; 0]);
}

#[test]
fn pause_or_later_object_begins_a_new_group() {
    let mut source = shop();
    let later = "core/configmaps/shop/later";
    source.delete(SETTINGS);
    source.paused_ms = 60_000;
    source.delete(DEPLOYMENT);
    source.put([object(later, "ConfigMap", json!({}))]);
    source.delete(later);
    assert_eq!(groups(&source, None, None), ["shop: settings", "shop: web", "shop: later"]);
    assert_eq!(groups(&source, None, Some(60_000)), ["shop: web", "shop: later"]);

    source.paused_ms = 7_200_000;
    source.delete(OTHER);
    assert_eq!(groups(&source, None, None), ["shop-2: other"]);
}

#[test]
fn object_that_was_edited_during_a_long_series_of_deletions_begins_a_new_group() {
    let mut source = shop();
    source.delete(DEPLOYMENT);
    source.paused_ms = 8_000;
    source.delete(PASSWORD);
    source.paused_ms = 16_000;
    source.edit(SETTINGS, &json!({"data": {"a": "2"}}));
    source.delete(SETTINGS);
    assert_eq!(groups(&source, None, None), ["shop: web password", "shop: settings"]);
}

#[test]
fn deletion_that_began_before_the_history_is_listed() {
    let mut source = shop();
    source.terminate(SETTINGS);
    let oldest = source.revision();
    source.delete(SETTINGS);
    source.ranges = Vec::from([oldest..=source.revision()]);
    assert_eq!(groups(&source, None, None), ["shop: settings"]);
}

#[test]
fn unreadable_object_is_reported_and_in_no_command() {
    let mut source = shop();
    source.write(PASSWORD, Some("k8s:enc:aescbc:v1:key:...".into()));
    source.delete(PASSWORD);
    source.delete(SETTINGS);
    assert_eq!(groups(&source, None, None), ["shop: settings"]);
    let unreadable = deleted(&source.reader(), None, None).unwrap().unreadable;
    assert_matches!(&unreadable[..], [Error::Unreadable { id, .. }] if id.name == "password");
}
