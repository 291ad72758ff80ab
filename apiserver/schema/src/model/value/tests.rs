use std::collections::BTreeMap;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;
use crate::json;

#[test]
fn a_value_is_as_small_as_a_string() {
    assert_eq!((size_of::<Value>(), size_of::<Key>()), (24, 24));
}

#[test]
fn a_write_copies_only_its_path() {
    let old = json!({"spec": {"containers": [{"name": "a"}]}, "status": {"phase": "Pending", "conditions": [1]}});
    let mut new = old.clone();
    new["status"]["phase"] = "Running".into();
    assert_eq!((&old["status"]["phase"], &new["status"]["phase"]), (&json!("Pending"), &json!("Running")));
    assert!(new["spec"].is_shared_with(&old["spec"]));
    assert!(new["status"]["conditions"].is_shared_with(&old["status"]["conditions"]));
    assert!(!new["status"].is_shared_with(&old["status"]));
}

#[test]
fn removing_an_absent_key_keeps_the_map_shared() {
    let old = json!({"a": 1});
    let mut new = old.clone();
    assert!(new.get_mut("b").is_none() && new.as_object_mut().unwrap().remove("b").is_none());
    assert!(new.is_shared_with(&old));
}

#[test]
fn the_macro_builds_what_the_parser_reads() {
    let key = "k";
    let numbers = vec![1, 2];
    let value =
        json!({key: [null, -1, 2.5, {}, [], true], "b": numbers, ("c".to_owned()): key.len() + 1, "d": None::<bool>});
    let text = r#"{"b":[1,2],"c":2,"d":null,"k":[null,-1,2.5,{},[],true]}"#;
    assert_eq!(value.to_string(), text);
    assert_eq!(value, serde_json::from_str::<Value>(text).unwrap());
    assert_eq!(value.pointer("/k/2"), Some(&json!(2.5)));
}

/// Keys from a small alphabet, among them field names as text and as a [`Name`].
fn key() -> impl Strategy<Value = Key> {
    let names = prop::sample::select(vec![name::IMAGE, name::NAME, name::NAMESPACE, name::SPEC]);
    prop_oneof![
        1 => names.clone().prop_map(Key::from),
        1 => names.prop_map(|name| name.as_str().into()),
        8 => "[h-o]{1,2}".prop_map(Key::from),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn a_map_behaves_like_a_btree_map(steps in prop::collection::vec((key(), prop::option::weighted(0.8, 0..9)), 0..150)) {
        let mut map = Map::new();
        let mut model = BTreeMap::new();
        for (key, number) in steps {
            match number.map(Value::from) {
                Some(value) => prop_assert_eq!(map.insert(&key, value.clone()), model.insert(key.to_string(), value)),
                None => prop_assert_eq!(map.remove(&key), model.remove(key.as_str())),
            }
            prop_assert_eq!(map.get(name::NAME), model.get("name"));
        }
        prop_assert!(map.iter().map(|(key, value)| (key.to_string(), value.clone())).eq(model));
    }
}
