//! Lazy reading must be indistinguishable from the decoder, for every kind.

use std::assert_matches;

use super::*;
use crate::bug;
use crate::codec::{self, decode_json, decode_modified, decode_update, encode_stored};
use crate::protobuf::tests::ValueGenerator;
use crate::{Map, catalog, json, protobuf};

fn stored(value: &Value, schema: &Schema) -> String {
    let mut json = Vec::new();
    encode_stored(value, schema, &mut json);
    String::from_utf8(json).unwrap()
}

fn message(value: &Value, schema: &Schema) -> Vec<u8> {
    let mut message = Vec::new();
    protobuf::encode(value, schema, &mut message);
    message
}

fn decode(json: &str, schema: &Arc<Schema>) -> Result<Value, DecodeError> {
    super::decode(&Document::new(json), schema)
}

fn parse(json: &str) -> Result<Value, DecodeError> {
    super::parse(&Document::new(json))
}

fn pod() -> (String, Arc<Schema>) {
    let schema = catalog().kind("", "v1", "Pod").unwrap();
    let labels: Map = (0..30).map(|n| (format!("f:label-{n:02}"), json!({}))).collect();
    let fields = [json!({"f:metadata": {"f:labels": labels}}), json!({"f:spec": {}}), json!({"f:status": labels})];
    let pod = json!({
        "metadata": {"name": "a", "managedFields": fields.map(|fields| json!({"manager": "m", "fieldsV1": fields}))},
        "spec": {"containers": [{"name": "a", "image": "a"}, {"name": "b", "image": "b"}], "nodeSelector": {"a": "b"}},
        "status": {"phase": "Pending"},
    });
    (stored(&pod, &schema), schema)
}

#[test]
fn every_kind_reads_as_the_decoder_reads_it() {
    let mut generator = ValueGenerator::new(2);
    let mut names: Vec<_> = catalog().kind_names().collect();
    names.sort_unstable();

    for name in names {
        let parts: Vec<&str> = name.split('/').collect();
        let schema = catalog().kind(parts[0], parts[1], parts[2]).unwrap();
        for _ in 0..10 {
            let json = stored(&codec::decode_value(&generator.value(&schema, 0), &schema).unwrap().value, &schema);
            let lazy = decode(&json, &schema).unwrap();
            let eager = decode_json(json.as_bytes(), &schema).unwrap().value;
            assert_eq!(stored(&lazy, &schema), stored(&eager, &schema), "{name}");
            assert_eq!(decode_update(json.as_bytes(), &schema, &lazy).unwrap().value, eager, "{name}");
            assert_eq!(message(&lazy, &schema), message(&eager, &schema), "{name}");
            assert_eq!(lazy, eager, "{name}");
            assert_eq!(parse(&json).unwrap(), codec::parse(json.as_bytes()).unwrap(), "{name}");
        }
    }
}

#[test]
fn members_and_field_sets_are_found_with_the_index() {
    let (json, _) = pod();
    let document = Document::new(&*json);
    for name in ["metadata", "spec"] {
        assert_eq!(document.member(name).unwrap(), member(&json, name).unwrap());
    }

    let entries = codec::parse(json.as_bytes()).unwrap()["metadata"]["managedFields"].clone();
    let found: Vec<_> = document
        .field_sets()
        .map(|text| codec::parse(text.as_bytes()).unwrap())
        .collect();
    assert_eq!(found, [0, 1, 2].map(|entry| entries[entry]["fieldsV1"].clone()));
}

#[test]
fn parts_that_differ_only_in_a_field_set_are_not_equal() {
    let (json, schema) = pod();
    let old = decode(&json, &schema).unwrap();
    let new = json.replace("-29", "-30");
    assert_ne!(decode(&new, &schema).unwrap(), old);
    assert_eq!(stored(&decode_update(new.as_bytes(), &schema, &old).unwrap().value, &schema), new);
}

#[test]
fn a_protobuf_update_shares_the_field_sets_that_it_sends_back() {
    let (json, schema) = pod();
    let old = decode(&json, &schema).unwrap();
    let mut new = old.clone();
    new["metadata"]["managedFields"][2]["fieldsV1"]["f:status"]["f:new"] = json!({});
    let message = message(&new, &schema);
    let decoded = protobuf::decode_update(&message, &schema, &old).unwrap();
    assert_eq!(decoded, protobuf::decode(&message, &schema).unwrap());

    let is_shared = |entry: usize| decoded["metadata"]["managedFields"][entry]["fieldsV1"].is_stored();
    assert_eq!([0, 1, 2].map(is_shared), [true, true, false]);
}

#[test]
fn a_patched_object_shares_everything_but_the_path_of_its_change() {
    let (json, schema) = pod();
    let old = decode(&json, &schema).unwrap();
    let mut patched = parse(&json).unwrap();
    patched["spec"]["containers"][1]["image"] = "c".into();

    let new = decode_modified(&patched, &schema, &old).unwrap().value;
    for (path, shared) in [
        ("/metadata", true),
        ("/status", true),
        ("/spec", false),
        ("/spec/nodeSelector", true),
        ("/spec/containers/0", true),
        ("/spec/containers/1", false),
    ] {
        assert_eq!(new.pointer(path).unwrap().is_stored(), shared, "{path}");
    }
    assert_eq!(stored(&new, &schema), json.replace(r#""image":"b""#, r#""image":"c""#));
}

/// JSON Patch can move a part of the stored object to a field of another type.
#[test]
fn a_moved_part_is_decoded_as_its_new_type() {
    let (json, schema) = pod();
    let old = decode(&json, &schema).unwrap();
    let mut patched = parse(&json).unwrap();
    patched["status"] = patched["spec"]["nodeSelector"].clone();
    let decoded = decode_modified(&patched, &schema, &old).unwrap();
    assert_eq!(decoded.strict_errors, [r#"unknown field "status.a""#]);

    patched["spec"]["nodeSelector"] = patched["metadata"].clone();
    assert_matches!(decode_modified(&patched, &schema, &old), Err(DecodeError::Type(_)));
}

#[test]
fn an_unmodified_part_keeps_the_fields_of_a_later_release() {
    let (json, schema) = pod();
    let json = json.replace(r#""image":"b""#, r#""image":"b","future":[1]"#);
    let mut object = decode(&json, &schema).unwrap();
    assert_eq!(object["spec"]["containers"][1], json!({"name": "b", "image": "b"}));
    object["status"]["phase"] = "Running".into();
    assert_eq!(stored(&object, &schema), json.replace("Pending", "Running"));
}

#[test]
fn text_with_unknown_fields_or_null_items_has_the_message_of_its_value() {
    let (json, schema) = pod();
    for (from, to) in
        [(r#""image":"b""#, r#""future":[1],"image":"b""#), (r#""containers":["#, r#""containers":[null,"#)]
    {
        let json = json.replace(from, to);
        let expected = message(&decode_json(json.as_bytes(), &schema).unwrap().value, &schema);
        assert_eq!(message(&decode(&json, &schema).unwrap(), &schema), expected, "{to}");
        assert_eq!(message(&parse(&json).unwrap(), &schema), expected, "{to}");
    }
}

#[test]
fn damaged_or_deep_text_does_not_panic() {
    let (json, schema) = pod();
    for len in 0..json.len() {
        assert_matches!(decode(&json[..len], &schema), Err(DecodeError::Syntax(_)));
        for replacement in ["\"", "\\", "]", "{", "é"] {
            let damaged = [&json[..len], replacement, &json[len + 1..]].concat();
            let _ = bug::expect(|| parse(&damaged).map(|value| value.to_string()));
            let _ = bug::expect(|| decode(&damaged, &schema).map(|value| message(&value, &schema)));
        }
    }

    let deep = format!(r#"{{"a":{}{}}}"#, "[".repeat(100_000), "]".repeat(100_000));
    let written = bug::expect(|| bug::detect(|| parse(&deep).unwrap().to_string()));
    assert!(written.is_err(), "the truncated text must not pass for the value");
}

#[test]
fn a_member_is_found_by_its_name_at_the_top_level_only() {
    let json = r#"{"a":{"b":1},"c":"\"b\":","b":[2],"d":true}"#;
    assert_eq!(["b", "d", "e"].map(|name| member(json, name)), [Some("[2]"), Some("true"), None]);
}
