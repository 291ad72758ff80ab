//! Reads histories in which some versions are unreadable, or unusual.

use bytes::Bytes;
use kuorum_cache::value::pack;
use kuorum_schema::codec::CUSTOM_DEPTH_MAX;
use kuorum_schema::{Value, json};

use super::mocks::{History, MockApi, id, object};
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

fn versions(history: &History, key: &str) -> Vec<Version> {
    let mut versions = Vec::new();
    let mut visit = |version| {
        versions.push(version);
        Ok(())
    };
    history.reader().versions(&id(key), &mut visit).unwrap();
    versions
}

#[test]
fn only_the_chosen_version_must_be_readable() {
    for value in unreadable_values() {
        let mut history = shop();
        let api = MockApi::default();
        history.write(SETTINGS, Some(value.clone()));
        let unreadable = history.revision();
        history.put([object(SETTINGS, "ConfigMap", json!({"data": {"a": "2"}}))]);
        history.delete(SETTINGS);
        recover(&history, &api, SETTINGS);
        assert_eq!(api.get(SETTINGS)["data"]["a"], "2", "{value:?}");

        let versions = versions(&history, SETTINGS);
        let listed = versions
            .iter()
            .map(|version| (operation(None, version), version.unreadable.is_some()));
        assert_eq!(Vec::from_iter(listed), [("create", false), ("update", true), ("update", false), ("delete", false)]);
        assert!(versions[1].readable().is_none());
        assert!(matches!(
            history.reader().object_at(&id(SETTINGS), unreadable),
            Err(Error::Unreadable { .. } | Error::NoKeys { .. })
        ));
    }
}

#[test]
fn later_version_that_is_unreadable_is_not_taken_for_a_deletion() {
    let mut history = shop();
    let api = MockApi::default();
    history.delete(PASSWORD);
    history.write(PASSWORD, Some(RETIRED.into()));
    recover(&history, &api, PASSWORD);
    assert_eq!(api.get(PASSWORD)["kind"], "Secret");
}

#[test]
fn unreadable_crd_hides_only_its_own_resource() {
    let mut history = shop();
    history.write(CRD, Some(RETIRED.into()));
    history.write(&CRD.replace("databases", "queues"), Some(RETIRED.into()));
    assert_eq!(history.reader().resolve("db/orders", "shop").unwrap(), id(DATABASE));
    assert_eq!(history.reader().resolve("ns/shop", "").unwrap(), id(NAMESPACE));
    let error = history.reader().resolve("queue/orders", "shop").unwrap_err().to_string();
    assert!(error.contains("queues.example.com") && error.contains("--encryption-provider-config"), "{error}");
}

#[test]
fn damaged_object_fails_alone_and_only_if_it_is_missing() {
    let mut history = shop();
    let api = MockApi::default();
    history.write(PASSWORD, Some(DAMAGED.into()));
    history.write(&CRD.replace("databases", "queues"), Some(DAMAGED.into()));
    history.delete_all("/shop");
    let is_blocked = |action: &Action| matches!(action, Action::Blocked(reason) if reason.contains("cannot be read"));
    let first = plan(&history, &api, NAMESPACE, None, false);
    assert_eq!(names(&first, is_blocked), ["password"]);

    first.apply(&api);
    assert_eq!(api.get(SETTINGS)["data"]["a"], "1");
    assert_eq!(api.get(DATABASE)["kind"], "Database");

    api.insert(PASSWORD, json!({}));
    assert!(names(&plan(&history, &api, NAMESPACE, None, false), is_blocked).is_empty());
    assert_eq!(names(&plan(&history, &api, NAMESPACE, None, true), is_blocked), ["password"]);
    let error = select(&history.reader(), &id(PASSWORD), None, false).err().unwrap();
    assert!(error.to_string().contains("--revision"), "{error}");
}

#[test]
fn namespace_and_crd_under_a_retired_key_are_taken_from_their_next_version() {
    let mut history = shop();
    let api = MockApi::default();
    history.write(NAMESPACE, Some(RETIRED.into()));
    history.write(CRD, Some(RETIRED.into()));
    history.delete(DATABASE);

    let mut namespace = object(NAMESPACE, "Namespace", json!({}));
    namespace["metadata"]["labels"] = json!({"rotated": "yes"});
    history.put([namespace, crd("example.com")]);
    let selection = select(&history.reader(), &id(DATABASE), None, false).unwrap();
    assert!(selection.warnings.len() == 2 && !selection.is_partial, "{:?}", selection.warnings);

    Plan::new(&selection, &api, Options::default()).unwrap().apply(&api);
    assert_eq!(api.get(NAMESPACE)["metadata"]["labels"]["rotated"], "yes");
    assert_eq!(api.get(DATABASE)["kind"], "Database");
}

#[test]
fn object_that_was_reencrypted_while_terminating_is_recovered() {
    let mut history = shop();
    let api = MockApi::default();
    history.ranges = vec![history.revision() + 1..=history.revision() + 3];
    history.write(SETTINGS, Some(RETIRED.into()));
    history.terminate(SETTINGS);
    history.delete(SETTINGS);
    recover(&history, &api, SETTINGS);
    assert_eq!(api.get(SETTINGS)["data"]["a"], "1");
}

#[test]
fn former_names_and_versions_of_a_crd_still_resolve() {
    let mut history = shop();
    let mut upgraded = crd("example.com");
    upgraded["spec"]["names"]["shortNames"] = json!(["base"]);
    upgraded["spec"]["versions"] = json!([{"name": "v2"}]);
    history.put([upgraded]);
    for name in ["db/orders", "base/orders", "databases.v1.example.com/orders", "databases.v2.example.com/orders"] {
        assert_eq!(history.reader().resolve(name, "shop").unwrap(), id(DATABASE), "{name}");
    }
}

#[test]
fn most_deeply_nested_object_is_shown_and_recovered() {
    let mut history = shop();
    let api = MockApi::default();
    let spec = (1..CUSTOM_DEPTH_MAX).fold(Value::from("leaf"), |inner, _| json!({"a": inner}));
    history.put([object(DATABASE, "Database", json!({"spec": spec}))]);
    history.delete(DATABASE);
    assert!(
        View::default()
            .diff(None, versions(&history, DATABASE)[1].readable())
            .contains("a: leaf")
    );

    recover(&history, &api, DATABASE);
    assert_eq!(api.get(DATABASE)["spec"], spec);
}
