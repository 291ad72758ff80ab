//! Lists the deletions of a history.

use std::assert_matches;
use std::collections::BTreeMap;

use kuorum_schema::json;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::mocks::{MockApi, MockSource, id, object};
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
fn object_that_was_edited_during_a_series_of_deletions_begins_a_new_group() {
    let mut source = shop();
    source.delete(DEPLOYMENT);
    source.delete(PASSWORD);
    source.edit(SETTINGS, &json!({"data": {"a": "2"}}));
    source.delete(SETTINGS);
    assert_eq!(groups(&source, None, None), ["shop: web password", "shop: settings"]);
}

#[test]
fn write_of_a_status_is_no_edit() {
    let mut source = shop();
    source.delete(SETTINGS);
    source.edit(DEPLOYMENT, &json!({"status": {"unavailableReplicas": 1}}));
    source.delete(DEPLOYMENT);
    assert_eq!(groups(&source, None, None), ["shop: settings web"]);
}

#[test]
fn namespace_or_owner_with_a_later_content_begins_a_new_group() {
    for (cause, name) in [(NAMESPACE, "shop"), (DATABASE, "orders")] {
        for is_edited in [false, true] {
            let mut source = shop();
            source.delete(SETTINGS);
            if is_edited {
                source.edit(PASSWORD, &json!({"data": {"password": "bmV3"}}));
            }
            source.terminate(cause);
            source.delete(PASSWORD);

            let groups = groups(&source, None, None);
            assert_eq!(groups.len(), 1 + usize::from(is_edited), "{groups:?}");
            assert!(groups.last().unwrap().contains(&format!(" {name}")), "{groups:?}");
        }
    }
}

#[test]
fn in_generated_histories_each_object_returns_from_its_group_as_it_was_deleted() {
    for seed in 0..100 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut source = shop();
        let mut live = BTreeMap::new();
        let mut gone = BTreeMap::new();
        for step in 0..20 {
            let key = format!("core/configmaps/shop/c{}", random.random_range(0..6));
            source.paused_ms += random.random_range(0..4000);
            if random.random_bool(0.5)
                && let Some(data) = live.remove(&key)
            {
                source.delete(&key);
                gone.insert(key, (data, None));
            } else {
                let data = json!({"step": step.to_string()});
                source.put([object(&key, "ConfigMap", json!({"data": data}))]);
                gone.remove(&key);
                live.insert(key, data);
            }
        }
        source.terminate(NAMESPACE);
        for (key, data) in live {
            source.delete(&key);
            gone.insert(key, (data, Some(NAMESPACE)));
        }

        let groups = deleted(&source.reader(), None, None).unwrap().groups;
        for (key, (data, cause)) in gone {
            let named = id(cause.unwrap_or(&key));
            let group = groups.iter().find(|group| group.objects.contains(&named)).unwrap();
            let objects = Vec::from_iter(group.objects.iter().cloned());
            let selection = select(&source.reader(), &objects, group.revision, false).unwrap();
            let returned = selection.items.get(&id(&key)).map(|item| &item.object["data"]);
            assert_eq!(returned, Some(&data), "seed {seed}: {key}");
        }
    }
}

#[test]
fn withheld_version_names_no_key_as_its_cause() {
    let mut source = shop();
    source.write(PASSWORD, Some("k8s:enc:withheld:v1:plaintext from before the encryption:".into()));
    source.delete(PASSWORD);
    let unreadable = deleted(&source.reader(), None, None).unwrap().unreadable;
    assert_matches!(&unreadable[..], [Error::Unreadable { cause, .. }] if cause.contains("An earlier backup"));
}

#[test]
fn deletion_that_began_before_the_history_is_listed() {
    let mut source = shop();
    source.terminate(SETTINGS);
    let oldest = source.revision();
    source.delete(SETTINGS);
    let known = oldest..=source.revision();
    source.ranges = vec![known];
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
