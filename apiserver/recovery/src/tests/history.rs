//! Reads histories in which some versions are unreadable, or unusual.

use std::assert_matches;

use bytes::Bytes;
use kuorum_cache::value::pack;
use kuorum_schema::codec::CUSTOM_DEPTH_MAX;
use kuorum_schema::{Value, json};

use super::mocks::{MockApi, MockSource, id, object};
use super::{CRD, DATABASE, NAMESPACE, PASSWORD, SETTINGS, crd, names, plan, recover, shop};
use crate::history::{View, operation};
use crate::{Action, Error, Options, Plan, Version, select};

const RETIRED: &str = "k8s:enc:aesgcm:v1:retired:...";
const DAMAGED: &str = "\x07 another format";

fn unreadable_values() -> [Bytes; 8] {
    [
        RETIRED.into(),
        "k8s:enc:kms:v2:vault:...".into(),
        Bytes::new(),
        DAMAGED.into(),
        pack(br#"{"apiVersion":"v1","metadata":{"#, 0),
        pack(b"{\"apiVersion\":\"\xff\",\"metadata\":{}}", 0),
        pack(br#"{"apiVersion":"v1","metadata":[]}"#, 0),
        pack(b"[]", 0),
    ]
}

fn versions(source: &MockSource, key: &str) -> Vec<Version> {
    let mut versions = Vec::new();
    let mut visit = |version| {
        versions.push(version);
        Ok(())
    };
    source.reader().versions(&id(key), &mut visit).unwrap();
    versions
}

#[test]
fn only_the_chosen_version_must_be_readable() {
    for value in unreadable_values() {
        let mut source = shop();
        let api = MockApi::default();
        source.write(SETTINGS, Some(value.clone()));
        let unreadable = source.revision();
        source.put([object(SETTINGS, "ConfigMap", json!({"data": {"a": "2"}}))]);
        source.delete(SETTINGS);
        recover(&source, &api, SETTINGS);
        assert_eq!(api.get(SETTINGS)["data"]["a"], "2", "{value:?}");

        let versions = versions(&source, SETTINGS);
        let listed = versions
            .iter()
            .map(|version| (operation(None, version), version.unreadable.is_some()));
        assert_eq!(Vec::from_iter(listed), [("create", false), ("update", true), ("update", false), ("delete", false)]);
        assert!(versions[1].readable().is_none());
        assert_matches!(
            source.reader().object_at(&id(SETTINGS), unreadable),
            Err(Error::Unreadable { .. } | Error::NoKeys { .. })
        );
    }
}

#[test]
fn later_version_that_is_unreadable_is_not_taken_for_a_deletion() {
    let mut source = shop();
    let api = MockApi::default();
    source.delete(PASSWORD);
    source.write(PASSWORD, Some(RETIRED.into()));
    recover(&source, &api, PASSWORD);
    assert_eq!(api.get(PASSWORD)["kind"], "Secret");
}

#[test]
fn unreadable_crd_hides_only_its_own_resource() {
    let mut source = shop();
    source.write(CRD, Some(RETIRED.into()));
    source.write(&CRD.replace("databases", "queues"), Some(RETIRED.into()));
    assert_eq!(source.reader().resolve("db/orders", "shop").unwrap(), id(DATABASE));
    assert_eq!(source.reader().resolve("ns/shop", "").unwrap(), id(NAMESPACE));
    let error = source.reader().resolve("queue/orders", "shop").unwrap_err().to_string();
    assert!(error.contains("queues.example.com") && error.contains("--encryption-provider-config"), "{error}");
}

#[test]
fn damaged_object_fails_alone_and_only_if_it_is_missing() {
    let mut source = shop();
    let api = MockApi::default();
    source.write(PASSWORD, Some(DAMAGED.into()));
    source.write(&CRD.replace("databases", "queues"), Some(DAMAGED.into()));
    source.delete_all("/shop");
    let is_blocked = |action: &Action| matches!(action, Action::Blocked(reason) if reason.contains("cannot be read"));
    let first = plan(&source, &api, NAMESPACE, None, false);
    assert_eq!(names(&first, is_blocked), ["password"]);

    first.apply(&api);
    assert_eq!(api.get(SETTINGS)["data"]["a"], "1");
    assert_eq!(api.get(DATABASE)["kind"], "Database");

    api.insert(PASSWORD, json!({}));
    assert!(names(&plan(&source, &api, NAMESPACE, None, false), is_blocked).is_empty());
    assert_eq!(names(&plan(&source, &api, NAMESPACE, None, true), is_blocked), ["password"]);
    let error = select(&source.reader(), &[id(PASSWORD)], None, false).err().unwrap();
    assert!(error.to_string().contains("--revision"), "{error}");
}

#[test]
fn namespace_and_crd_under_a_retired_key_are_taken_from_their_next_version() {
    let mut source = shop();
    let api = MockApi::default();
    source.write(NAMESPACE, Some(RETIRED.into()));
    source.write(CRD, Some(RETIRED.into()));
    source.delete(DATABASE);

    let mut namespace = object(NAMESPACE, "Namespace", json!({}));
    namespace["metadata"]["labels"] = json!({"rotated": "yes"});
    source.put([namespace, crd("example.com")]);
    let selection = select(&source.reader(), &[id(DATABASE)], None, false).unwrap();
    assert!(selection.warnings.len() == 2 && !selection.is_partial, "{:?}", selection.warnings);

    Plan::new(&selection, &api, Options::default()).unwrap().apply(&api);
    assert_eq!(api.get(NAMESPACE)["metadata"]["labels"]["rotated"], "yes");
    assert_eq!(api.get(DATABASE)["kind"], "Database");
}

#[test]
fn object_that_was_reencrypted_while_terminating_is_recovered() {
    let mut source = shop();
    let api = MockApi::default();
    source.ranges.push(source.revision() + 1..=source.revision() + 3);
    source.write(SETTINGS, Some(RETIRED.into()));
    source.terminate(SETTINGS);
    source.delete(SETTINGS);
    recover(&source, &api, SETTINGS);
    assert_eq!(api.get(SETTINGS)["data"]["a"], "1");
}

#[test]
fn former_names_and_versions_of_a_crd_still_resolve() {
    let mut source = shop();
    let mut upgraded = crd("example.com");
    upgraded["spec"]["names"]["shortNames"] = json!(["base"]);
    upgraded["spec"]["versions"] = json!([{"name": "v2"}]);
    source.put([upgraded]);
    for name in ["db/orders", "base/orders", "databases.v1.example.com/orders", "databases.v2.example.com/orders"] {
        assert_eq!(source.reader().resolve(name, "shop").unwrap(), id(DATABASE), "{name}");
    }
}

#[test]
fn most_deeply_nested_object_is_shown_and_recovered() {
    let mut source = shop();
    let api = MockApi::default();
    let spec = (1..CUSTOM_DEPTH_MAX).fold(Value::from("leaf"), |inner, _| json!({"a": inner}));
    source.put([object(DATABASE, "Database", json!({"spec": spec}))]);
    source.delete(DATABASE);
    assert!(
        View::default()
            .diff(None, versions(&source, DATABASE)[1].readable())
            .contains("a: leaf")
    );

    recover(&source, &api, DATABASE);
    assert_eq!(api.get(DATABASE)["spec"], spec);
}
