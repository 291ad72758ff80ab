//! Tests of the encodings, the read hooks and custom objects.

use std::assert_matches;

use kuorum_schema::json;
use kuorum_schema::{catalog, cbor, protobuf};

use super::*;

/// Encodes an object as kube-apiserver stores it.
pub fn to_protobuf(object: &Value, schema: &Schema) -> Vec<u8> {
    let mut message = Vec::new();
    let mut stored = Vec::new();
    protobuf::encode(object, schema, &mut message);
    protobuf::wrap_in_envelope(text(object, "apiVersion"), text(object, "kind"), &message, &mut stored);
    stored
}

/// Returns the object that a front-end would serve at revision 7.
pub fn served(decoded: &Decoded) -> Value {
    let (offset, json) = value::unpack(&decoded.value).unwrap();
    codec::parse(&value::splice(json, offset, 7)).unwrap()
}

fn decode_json(decoder: &Decoder, group: &str, plural: &str, object: &Value) -> Decoded {
    decoder.decode(group, plural, object.to_string().as_bytes()).unwrap()
}

fn core_object(kind: &str, spec: Value) -> Value {
    json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": "a"}, "spec": spec})
}

#[test]
fn the_keys_of_managed_fields_get_the_spelling_of_a_front_end() {
    let owning = |key: &str| json!({"f:metadata": {"f:finalizers": {key: {}}}});
    let metadata = json!({"name": "a", "managedFields": [{"manager": "m", "fieldsV1": owning(r#"v:"a<b""#)}]});
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata});

    let imported = served(&decode_json(&Decoder::new(), "", "secrets", &secret));
    assert_eq!(imported["metadata"]["managedFields"][0]["fieldsV1"], owning(r#"v:"a\u003cb""#));
}

#[test]
fn every_encoding_gives_the_same_value_with_its_metadata() {
    let metadata = json!({"name": "a", "namespace": "n", "uid": "u", "generation": 3, "resourceVersion": "1",
        "selfLink": "/old", "creationTimestamp": "2020-01-02T03:04:05Z", "deletionTimestamp": "2021-01-02T03:04:05Z",
        "deletionGracePeriodSeconds": 0, "finalizers": ["example.com/keep"],
        "managedFields": [{"manager": "m", "operation": "Apply", "fieldsV1": {"f:data": {"f:k": {}}}}]});
    let mut secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": {"k": "AP8="}});
    let mut in_cbor = Vec::new();
    cbor::encode(&secret, &mut in_cbor);

    let encodings = [
        to_protobuf(&secret, &catalog().kind("", "v1", "Secret").unwrap()),
        secret.to_string().into_bytes(),
        in_cbor,
        format!("apiVersion: v1\nkind: Secret\nmetadata: {metadata}\ndata:\n  k: AP8=\n").into_bytes(),
    ];
    secret["type"] = "Opaque".into();
    secret["metadata"]["resourceVersion"] = "7".into();

    let decoder = Decoder::new();
    for stored in encodings {
        let decoded = decoder.decode("", "secrets", &stored).unwrap();
        assert_eq!(served(&decoded), secret);
        assert_eq!(decoded.object["metadata"].get("resourceVersion"), None);
        assert_eq!((decoded.source_version.as_str(), decoded.dropped_fields.len()), ("v1", 0));
        assert_eq!(decoder.decode("", "secrets", to_etcd(&decoded.value).unwrap()).unwrap().value, decoded.value);
    }
}

#[test]
fn unknown_fields_are_dropped_and_named() {
    let decoder = Decoder::new();
    let pod = core_object("Pod", json!({"containers": [{"name": "c", "future": 1}]}));
    let decoded = decode_json(&decoder, "", "pods", &pod);
    assert_eq!(decoded.dropped_fields, ["spec.containers[].future"]);
    assert_eq!(served(&decoded)["spec"]["containers"][0].get("future"), None);

    let mut message = Vec::new();
    let mut stored = Vec::new();
    protobuf::write_nested(2, &mut message, |spec| protobuf::write_string(99, "future", spec));
    protobuf::wrap_in_envelope("v1", "Pod", &message, &mut stored);
    assert_eq!(decoder.decode("", "pods", &stored).unwrap().dropped_fields, ["field 99 of PodSpec"]);
}

#[test]
fn errors_name_the_cause() {
    let decoder = Decoder::new();
    let cases: [(&str, &str, &[u8], &str); 8] = [
        ("", "pods", b"", "not a Kubernetes object"),
        ("", "secrets", b"password: [hunter2", "not a Kubernetes object"),
        ("", "pods", b"k8s\0\x0a\x7f", "malformed: unexpected EOF"),
        ("", "pods", br#"{"apiVersion":"v1","kind":"Pod","spec":1}"#, "malformed: json: cannot unmarshal number"),
        ("", "pods", br#"{"apiVersion":"v1","kind":"Node"}"#, r#"kind "Node", which cannot be converted to v1 Pod"#),
        ("batch", "cronjobs", br#"{"apiVersion":"batch/v2alpha1","kind":"CronJob"}"#, r#""batch/v2alpha1""#),
        ("policy", "podsecuritypolicies", b"k8s\0\x12\x00", "not built in"),
        ("example.com", "things", br#"{"apiVersion":"example.org/v1","kind":"Thing"}"#, "not built in"),
    ];

    for (group, plural, stored, cause) in cases {
        let error = decoder.decode(group, plural, stored).unwrap_err().to_string();
        assert!(error.contains(cause) && !error.contains("hunter2"), "{error}");
    }

    assert_matches!(to_etcd(&Bytes::from_static(b"k8s:enc:aescbc:v1:")), Err(DecodeError::StoredFormat(_)));
    assert_matches!(to_etcd(&value::pack(b"{}", 1)), Err(DecodeError::UnknownFormat));
    assert_matches!(to_etcd(&value::pack(b"{\"kind", 1)), Err(DecodeError::Malformed(_)));
}

#[test]
fn old_services_get_their_ip_families() {
    let mut decoder = Decoder::new();
    decoder.set_primary_ip_family(&core_object("Service", json!({"clusterIP": "fd00::1"})));
    for (spec, addresses, families, policy) in [
        (json!({"clusterIP": "10.0.0.5"}), json!(["10.0.0.5"]), json!(["IPv4"]), json!("SingleStack")),
        (json!({"clusterIP": "None", "selector": {"a": "b"}}), json!(["None"]), json!(["IPv6"]), json!("SingleStack")),
        (json!({"clusterIP": "None"}), json!(["None"]), json!(["IPv6", "IPv4"]), json!("RequireDualStack")),
        (json!({"type": "ExternalName"}), Value::Null, Value::Null, Value::Null),
    ] {
        let spec = &served(&decode_json(&decoder, "", "services", &core_object("Service", spec)))["spec"];
        assert_eq!(
            [&spec["clusterIPs"], &spec["ipFamilies"], &spec["ipFamilyPolicy"]],
            [&addresses, &families, &policy]
        );
    }
}

#[test]
fn reading_completes_services_claims_and_pods() {
    let decoder = Decoder::new();
    let read = |plural, object: &Value| served(&decode_json(&decoder, "", plural, object));
    for (service_type, mode) in [("LoadBalancer", json!("VIP")), ("ClusterIP", Value::Null)] {
        let mut service = core_object("Service", json!({"type": service_type}));
        service["status"] = json!({"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}});
        assert_eq!(read("services", &service)["status"]["loadBalancer"]["ingress"][0]["ipMode"], mode);
    }

    let external = core_object("Service", json!({"type": "ExternalName", "internalTrafficPolicy": "Cluster"}));
    assert_eq!(read("services", &external)["spec"].get("internalTrafficPolicy"), None);

    let source = json!({"apiGroup": null, "kind": "PersistentVolumeClaim", "name": "b"});
    let claim = core_object("PersistentVolumeClaim", json!({"dataSource": source}));
    assert_eq!(read("persistentvolumeclaims", &claim)["spec"]["dataSourceRef"], source);

    let pod = core_object("Pod", json!({"terminationGracePeriodSeconds": -5}));
    assert_eq!(read("pods", &pod)["spec"]["terminationGracePeriodSeconds"], 1);
}

/// Returns a decoder with a CRD whose `spec` has only the defaulted field `size`.
fn decoder_with_crd(generation: u32, preserves_unknown_fields: bool) -> Decoder {
    let spec = json!({"type": "object", "properties": {"size": {"type": "integer", "default": 1}}});
    let names = json!({"plural": "things", "kind": "Thing"});
    let crd = json!({"apiVersion": "apiextensions.k8s.io/v1beta1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "things.example.com", "generation": generation},
        "spec": {"group": "example.com", "names": names, "preserveUnknownFields": preserves_unknown_fields,
            "versions": [{"name": "v2", "served": true, "storage": true}, {"name": "v1", "served": true}],
            "validation": {"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}}},
        "status": {"acceptedNames": names}});

    let mut decoder = Decoder::new();
    decoder.add_crd(&decode_json(&decoder, "apiextensions.k8s.io", "customresourcedefinitions", &crd).object);
    assert!(decoder.has_resource("example.com", "things"));
    decoder
}

fn thing(version: &str, spec: Value) -> Value {
    json!({"apiVersion": format!("example.com/{version}"), "kind": "Thing",
        "metadata": {"name": "a", "generation": 2, "resourceVersion": "7"}, "spec": spec})
}

#[test]
fn custom_objects_keep_their_version_and_fields_for_the_front_end_to_prune() {
    let object = thing("v1", json!({"removed": {"null": null, "zero": 0, "empty": []}}));
    for decoder in [decoder_with_crd(2, false), Decoder::new()] {
        let decoded = decode_json(&decoder, "example.com", "things", &object);
        assert_eq!(served(&decoded), object);
        assert_eq!((decoded.source_version.as_str(), decoded.dropped_fields.len()), ("example.com/v1", 0));
    }
}

#[test]
fn custom_objects_of_an_unchanged_crd_are_pruned_and_defaulted() {
    let object = thing("v2", json!({"removed": true}));
    let decoded = decode_json(&decoder_with_crd(1, false), "example.com", "things", &object);
    assert_eq!(served(&decoded), thing("v2", json!({"size": 1})));
    assert_eq!(decoded.dropped_fields, ["spec.removed"]);
}

#[test]
fn a_crd_that_preserves_unknown_fields_prunes_nothing() {
    let mut object = thing("v2", json!({"size": null, "other": {"a": null}}));
    object["status"] = json!({"ready": true});
    assert_eq!(served(&decode_json(&decoder_with_crd(1, true), "example.com", "things", &object)), object);
}

#[test]
fn the_metadata_of_custom_objects_is_repaired() {
    let mut object = thing("v1", json!({}));
    object["metadata"] = json!({"name": "a", "labels": {"number": 1}, "clusterName": "c"});
    let decoded = decode_json(&decoder_with_crd(2, false), "example.com", "things", &object);
    assert_eq!(served(&decoded)["metadata"], json!({"name": "a", "generation": 1, "resourceVersion": "7"}));
    assert_eq!(decoded.dropped_fields, ["metadata.labels", "metadata.clusterName"]);
}
