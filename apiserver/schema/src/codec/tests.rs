//! Tests the codec against Go's rules for JSON and against random input.

use std::sync::Arc;

use crate::json;
use proptest::prelude::*;

use super::*;
use crate::json_text::scan;
use crate::{catalog, yaml};

mod recorded;

fn kind(group: &str, version: &str, kind: &str) -> Arc<Schema> {
    catalog()
        .kind(group, version, kind)
        .unwrap_or_else(|| panic!("{group}/{version}/{kind}"))
}

fn decode(schema: &Schema, json: &str) -> Decoded {
    decode_json(json.as_bytes(), schema).unwrap_or_else(|error| panic!("{error}: {json}"))
}

fn encoded(value: &Value, schema: &Schema) -> String {
    let mut out = Vec::new();
    encode(value, schema, &mut out);
    String::from_utf8(out).unwrap()
}

/// Defaulting fills in scaling policies for a nil list but not for an empty one. Go prints neither.
#[test]
fn empty_list_is_distinguished_from_nil_where_defaulting_needs_it() {
    let autoscaler = kind("autoscaling", "v2", "HorizontalPodAutoscaler");
    for (rules, kept) in [
        (r#"{"policies":[]}"#, json!({"policies": []})),
        (r#"{"policies":null}"#, json!({})),
        (r#"{"policies":[],"policies":null}"#, json!({})),
        ("{}", json!({})),
    ] {
        let text = format!(r#"{{"spec":{{"behavior":{{"scaleUp":{rules}}},"metrics":[]}}}}"#);
        let value = decode(&autoscaler, &text).value;
        assert_eq!(value, json!({"spec": {"behavior": {"scaleUp": kept}}}), "{rules}");

        let printed = encoded(&value, &autoscaler);
        assert!(printed.contains(r#""behavior":{"scaleUp":{}}"#), "{printed}");
        let mut stored = Vec::new();
        encode_stored(&value, &autoscaler, &mut stored);
        assert!(!String::from_utf8(stored).unwrap().contains("policies"));
    }
}

#[test]
fn pod_encodes_with_go_field_order_and_zero_values() {
    let pod = kind("", "v1", "Pod");
    let decoded = decode(
        &pod,
        r#"{"spec":{"hostNetwork":false,"priority":0,"containers":[{"image":"i","name":"c","ports":[],"resources":{}}],
            "terminationGracePeriodSeconds":0},"metadata":{"labels":{},"name":"p"},"apiVersion":"v1","kind":"Pod"}"#,
    );

    let expected = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"}, "spec": {
        "containers": [{"image": "i", "name": "c"}], "priority": 0, "terminationGracePeriodSeconds": 0}});
    assert_eq!(decoded.value, expected);
    assert_eq!(
        encoded(&decoded.value, &pod),
        concat!(
            r#"{"kind":"Pod","apiVersion":"v1","metadata":{"name":"p"},"spec":{"containers":[{"name":"c","image":"i","#,
            r#""resources":{}}],"terminationGracePeriodSeconds":0,"priority":0},"status":{}}"#
        )
    );
}

#[test]
fn encode_stored_returns_resource_version_offset() {
    let schema = kind("", "v1", "ConfigMap");
    let full = r#"{"kind":"ConfigMap","apiVersion":"v1","metadata":{"name":"a","uid":"u","resourceVersion":"7","creationTimestamp":"2020-01-01T00:00:00Z"},"data":{"k":"v"}}"#;
    let last = r#"{"kind":"ConfigMap","apiVersion":"v1","metadata":{"resourceVersion":"7","name":"a"}}"#;
    let bare = r#"{"kind":"ConfigMap","apiVersion":"v1","metadata":{"resourceVersion":"7","creationTimestamp":null}}"#;

    for text in [full, last, bare] {
        let value = decode(&schema, text).value;
        let mut out = b"before".to_vec();
        let at = encode_stored(&value, &schema, &mut out) as usize;
        let stored = String::from_utf8(out.split_off(6)).unwrap();
        let mut spliced = stored.clone();
        spliced.insert_str(at, r#""resourceVersion":"7","#);
        assert_eq!(spliced, text);
        assert!(serde_json::from_str::<Value>(&stored).is_ok());
    }
}

#[test]
fn type_mismatch_errors_match_go() {
    let cases: &[(&str, &str, &str)] = &[
        ("ConfigMap", "[]", "json: cannot unmarshal array into Go value of type v1.ConfigMap"),
        (
            "ConfigMap",
            r#"{"metadata":"x"}"#,
            "json: cannot unmarshal string into Go struct field ConfigMap.metadata of type v1.ObjectMeta",
        ),
        (
            "ConfigMap",
            r#"{"metadata":{"generation":1e3}}"#,
            "json: cannot unmarshal number 1e3 into Go struct field ObjectMeta.metadata.generation of type int64",
        ),
        (
            "ConfigMap",
            r#"{"metadata":{"labels":[]}}"#,
            "json: cannot unmarshal array into Go struct field ObjectMeta.metadata.labels of type map[string]string",
        ),
        (
            "ConfigMap",
            r#"{"data":{"k":5},"metadata":3}"#,
            "json: cannot unmarshal number into Go struct field ConfigMap.data of type string",
        ),
        ("ConfigMap", r#"{"binaryData":{"k":"!"}}"#, "illegal base64 data at input byte 0"),
        (
            "Pod",
            r#"{"spec":{"containers":[{"ports":"x"}]}}"#,
            "json: cannot unmarshal string into Go struct field Container.spec.containers.ports of type []v1.ContainerPort",
        ),
        (
            "Pod",
            r#"{"spec":{"containers":[{"ports":[{"containerPort":80.5}]}]}}"#,
            "json: cannot unmarshal number 80.5 into Go struct field ContainerPort.spec.containers.ports.containerPort of type int32",
        ),
        (
            "Pod",
            r#"{"spec":{"priority":3000000000}}"#,
            "json: cannot unmarshal number 3000000000 into Go struct field PodSpec.spec.priority of type int32",
        ),
        (
            "Pod",
            r#"{"spec":{"restartPolicy":1}}"#,
            "json: cannot unmarshal number into Go struct field PodSpec.spec.restartPolicy of type v1.RestartPolicy",
        ),
        // An error from a custom `UnmarshalJSON` takes precedence over earlier mismatches.
        (
            "Pod",
            r#"{"spec":{"priority":"x"},"metadata":{"creationTimestamp":5}}"#,
            "json: cannot unmarshal number into Go struct field ObjectMeta.metadata.creationTimestamp of type string",
        ),
        (
            "Node",
            r#"{"status":{"capacity":{"cpu":"many"}}}"#,
            "quantities must match the regular expression '^([+-]?[0-9.]+)([eEinumkKMGTP]*[-+]?[0-9]*)$'",
        ),
        (
            "Service",
            r#"{"spec":{"ports":[{"targetPort":1.5}]}}"#,
            "json: cannot unmarshal number 1.5 into Go struct field ServicePort.spec.ports.targetPort of type int32",
        ),
        (
            "Service",
            r#"{"spec":{"ports":[{"targetPort":true}]}}"#,
            "json: cannot unmarshal bool into Go struct field ServicePort.spec.ports.targetPort of type int32",
        ),
    ];

    for (name, json, expected) in cases {
        let error = decode_json(json.as_bytes(), &kind("", "v1", name)).unwrap_err();
        assert_eq!(error, DecodeError::Type((*expected).to_owned()), "{json}");
    }
}

#[test]
fn error_paths_include_embedded_structs() {
    let pod = |spec: &str| format!(r#"{{"spec":{{{spec}}}}}"#);
    let volume = |source: &str| pod(&format!(r#""volumes":[{{"name":"v",{source}}}]"#));
    let container = |fields: &str| pod(&format!(r#""containers":[{{"name":"c",{fields}}}]"#));

    for ((group, version, name), json, shape, location) in [
        (
            ("", "v1", "Pod"),
            volume(r#""configMap":{"defaultMode":"0644"}"#),
            "string",
            "ConfigMapVolumeSource.spec.volumes.VolumeSource.configMap.defaultMode of type int32",
        ),
        (
            ("", "v1", "Pod"),
            volume(r#""secret":5"#),
            "number",
            "Volume.spec.volumes.VolumeSource.secret of type v1.SecretVolumeSource",
        ),
        (
            ("", "v1", "Pod"),
            volume(r#""configMap":{"name":5}"#),
            "number",
            "ConfigMapVolumeSource.spec.volumes.VolumeSource.configMap.LocalObjectReference.name of type string",
        ),
        (
            ("", "v1", "Pod"),
            container(r#""livenessProbe":{"httpGet":{"port":true}}"#),
            "bool",
            "HTTPGetAction.spec.containers.livenessProbe.ProbeHandler.httpGet.port of type int32",
        ),
        (
            ("", "v1", "Pod"),
            container(r#""env":[{"valueFrom":{"secretKeyRef":{"name":1}}}]"#),
            "number",
            "SecretKeySelector.spec.containers.env.valueFrom.secretKeyRef.LocalObjectReference.name of type string",
        ),
        (
            ("", "v1", "Pod"),
            pod(r#""ephemeralContainers":[{"image":1}]"#),
            "number",
            "EphemeralContainer.spec.ephemeralContainers.EphemeralContainerCommon.image of type string",
        ),
        (
            ("networking.k8s.io", "v1", "Ingress"),
            pod(r#""rules":[{"http":"x"}]"#),
            "string",
            "IngressRule.spec.rules.IngressRuleValue.http of type v1.HTTPIngressRuleValue",
        ),
        (
            ("admissionregistration.k8s.io", "v1", "ValidatingAdmissionPolicy"),
            pod(r#""matchConstraints":{"resourceRules":[{"apiGroups":"x"}]}"#),
            "string",
            "NamedRuleWithOperations.spec.matchConstraints.resourceRules.RuleWithOperations.Rule.apiGroups of type []string",
        ),
        (
            ("apps", "v1", "StatefulSet"),
            pod(r#""volumeClaimTemplates":[{"kind":1}]"#),
            "number",
            "PersistentVolumeClaim.spec.volumeClaimTemplates.TypeMeta.kind of type string",
        ),
        // A custom `UnmarshalJSON` runs a nested decoder, whose path is appended to the outer one.
        (
            ("apiextensions.k8s.io", "v1", "CustomResourceDefinition"),
            pod(r#""versions":[{"schema":{"openAPIV3Schema":{"additionalProperties":{"maxLength":"x"}}}}]"#),
            "string",
            "JSONSchemaProps.spec.versions.schema.openAPIV3Schema.additionalProperties.maxLength of type int64",
        ),
    ] {
        let error = decode_json(json.as_bytes(), &kind(group, version, name)).unwrap_err();
        assert_eq!(
            error.to_string(),
            format!("json: cannot unmarshal {shape} into Go struct field {location}"),
            "{json}"
        );
    }
}

#[test]
fn a_syntax_error_comes_before_a_wrong_type() {
    let error = decode_json(br#"{"metadata":5} x"#, &kind("", "v1", "ConfigMap")).unwrap_err();
    assert_eq!(error, DecodeError::Syntax("invalid character 'x' after top-level value".into()));
}

#[test]
fn unknown_and_duplicate_fields() {
    let pod = kind("", "v1", "Pod");
    let decoded = decode(
        &pod,
        r#"{"metadata":{"labels":{"x":"1","x":"2"}},"spec":{"containers":[{"image":"i","image":"j","imagee":1,
            "env":[{"name":"A"},{"name":"B","bad":{"deep":[1,{}]}}]}],"bogus":1,"bogus":2},"status":{"what":1},"x":{}}"#,
    );
    assert_eq!(
        decoded.strict_errors,
        [
            r#"duplicate field "metadata.labels.x""#,
            r#"duplicate field "spec.containers[0].image""#,
            r#"unknown field "spec.containers[0].imagee""#,
            r#"unknown field "spec.containers[0].env[1].bad""#,
            r#"unknown field "spec.bogus""#,
            r#"unknown field "status.what""#,
            r#"unknown field "x""#,
        ]
    );
    assert_eq!(decoded.value["metadata"]["labels"]["x"], "2");
    assert_eq!(decoded.value["spec"]["containers"][0]["image"], "j");
}

#[test]
fn strict_errors_are_bounded() {
    let members: Vec<String> = (0..300).map(|at| format!(r#""x{at}":1"#)).collect();
    let decoded = decode(&kind("", "v1", "ConfigMap"), &format!("{{{}}}", members.join(",")));
    assert_eq!(decoded.strict_errors.len(), STRICT_ERRORS_MAX);
}

#[test]
fn a_repeated_struct_is_merged() {
    let decoded = decode(&kind("", "v1", "ConfigMap"), r#"{"metadata":{"name":"a"},"metadata":{"labels":{"x":"y"}}}"#);
    assert_eq!(decoded.value, json!({"metadata": {"name": "a", "labels": {"x": "y"}}}));
}

#[test]
fn null_handling_matches_go() {
    let map = decode(&kind("", "v1", "ConfigMap"), r#"{"metadata":null,"data":{"a":null},"immutable":null}"#);
    assert_eq!(map.value, json!({"data": {"a": ""}}));
    assert_eq!(decode(&kind("", "v1", "ConfigMap"), "null").value, json!({}));
    let pod = decode(&kind("", "v1", "Pod"), r#"{"spec":{"containers":[null]},"metadata":{"finalizers":[null]}}"#);
    assert_eq!(pod.value, json!({"spec": {"containers": [{}]}, "metadata": {"finalizers": [""]}}));
}

#[test]
fn explicit_empty_list_is_kept_until_stored() {
    let schema = kind("rbac.authorization.k8s.io", "v1", "ClusterRole");
    let role = decode(&schema, r#"{"rules":[],"metadata":{"finalizers":[]}}"#);
    assert_eq!(role.value, json!({"rules": []}));
    assert!(encoded(&role.value, &schema).ends_with(r#""rules":[]}"#));
    let mut stored = Vec::new();
    encode_stored(&role.value, &schema, &mut stored);
    assert!(String::from_utf8(stored).unwrap().ends_with(r#""rules":null}"#));

    // CRDs are stored as JSON.
    let schema = kind("apiextensions.k8s.io", "v1", "CustomResourceDefinition");
    let mut stored = Vec::new();
    encode_stored(&json!({"status": {"storedVersions": []}}), &schema, &mut stored);
    assert!(String::from_utf8(stored).unwrap().contains(r#""storedVersions":[]"#));
}

#[test]
fn string_decoding_matches_go() {
    let schema = kind("", "v1", "ConfigMap");
    let value =
        decode_json(b"{\"data\":{\"k\":\"\xff\xfe\",\"s\":\"\\ud800\",\"p\":\"\\ud83d\\ude00\"}}", &schema).unwrap();
    assert_eq!(value.value["data"], json!({"k": "\u{fffd}\u{fffd}", "s": "\u{fffd}", "p": "😀"}));
}

#[test]
fn quantities_and_times_are_canonical() {
    let pvc = decode(
        &kind("", "v1", "PersistentVolumeClaim"),
        r#"{"metadata":{"creationTimestamp":"2020-01-01T01:00:00+01:00"},
            "spec":{"resources":{"requests":{"storage":"0.5Gi","x":1000}}}}"#,
    );
    assert_eq!(pvc.value["spec"]["resources"]["requests"], json!({"storage": "512Mi", "x": "1k"}));
    assert_eq!(pvc.value["metadata"]["creationTimestamp"], "2020-01-01T00:00:00Z");
}

#[test]
fn json_schemas_hold_schemas_booleans_and_lists() {
    let schema = kind("apiextensions.k8s.io", "v1", "CustomResourceDefinition");
    let props = |props: &str| {
        format!(r#"{{"spec":{{"versions":[{{"schema":{{"openAPIV3Schema":{{"properties":{{"a":{props}}}}}}}}}]}}}}"#)
    };
    let decoded =
        decode(&schema, &props(r#"{"additionalProperties":{"type":"string","odd":1},"default":{"b":1,"a":2}}"#));
    assert!(decoded.strict_errors.is_empty());

    let text = encoded(&decoded.value, &schema);
    assert!(text.contains(r#""a":{"default":{"a":2,"b":1},"additionalProperties":{"type":"string"}}"#), "{text}");
    assert!(decode_json(props(r#"{"additionalProperties":true}"#).as_bytes(), &schema).is_ok());

    let error = decode_json(props(r#"{"additionalProperties":5}"#).as_bytes(), &schema).unwrap_err();
    assert_eq!(error, DecodeError::Type("boolean or JSON schema expected".into()));
    let warned = decode(&schema, &props(r#"{"x-kubernetes-bogus":1}"#));
    let expected = r#"unknown field "spec.versions[0].schema.openAPIV3Schema.properties.a.x-kubernetes-bogus""#;
    assert_eq!(warned.strict_errors, [expected]);
}

#[test]
fn type_meta_matches_upstream() {
    let meta = |json: &str| type_meta(json.as_bytes());
    let expected = TypeMeta { api_version: "apps/v1".into(), kind: "X".into() };
    assert_eq!(meta(r#"{"a":[{}],"kind":"X","apiversion":"apps/v1"}"#), Ok(expected));
    assert_eq!(meta("null"), Ok(TypeMeta::default()));
    assert_eq!(
        meta(r#"{"apiVersion":1,"kind":"ConfigMap"}"#).unwrap_err().to_string(),
        "json: cannot unmarshal number into Go struct field .apiVersion of type string"
    );
    assert_eq!(meta("").unwrap_err().to_string(), "unexpected end of JSON input");

    let array = r#"json: cannot unmarshal array into Go value of type struct { APIVersion string "json:\"apiVersion,omitempty\""; Kind string "json:\"kind,omitempty\"" }"#;
    assert_eq!(meta("[]").unwrap_err().to_string(), array);
}

#[test]
fn yaml_follows_the_json_decoding_rules() {
    let schema = kind("", "v1", "ConfigMap");
    let decoded = yaml::decode(b"metadata: {name: a1, bogus: 1}\ndata: {a: b, a: c}\nzzz: 1\n", &schema).unwrap();
    assert_eq!(decoded.value, json!({"metadata": {"name": "a1"}, "data": {"a": "c"}}));

    let expected =
        [r#"line 2: key "a" already set in map"#, r#"unknown field "metadata.bogus""#, r#"unknown field "zzz""#];
    assert_eq!(decoded.strict_errors, expected);
    let error = yaml::decode(b"a: [", &schema).map(drop).unwrap_err().to_string();
    assert!(error.contains("did not find expected node content"), "{error}");
    assert_eq!(yaml::decode(b"# only a comment\n", &schema).unwrap().value, json!({}));
}

#[test]
fn summarize_truncates_and_hex_encodes() {
    assert_eq!(summarize(b""), "<empty>");
    assert_eq!(summarize(b"[]"), "5b5d");
    let long = br#"{"apiVersion":"v1","kind":"ConfigMap"}"#;
    assert_eq!(summarize(long), r#"{"apiVersion":"v1","kind":"Con ..."#);
}

#[test]
fn deep_values_are_rejected_without_stack_overflow() {
    let schema = kind("", "v1", "ConfigMap");
    let dropped = |depth: usize| format!(r#"{{"x":{}1{}}}"#, "[".repeat(depth), "]".repeat(depth));
    assert!(decode_json(dropped(9_000).as_bytes(), &schema).is_ok());
    let error = decode_json(dropped(12_000).as_bytes(), &schema).unwrap_err();
    assert_eq!(error, DecodeError::Syntax("invalid character '[' exceeded max depth".into()));

    let revision = kind("apps", "v1", "ControllerRevision");
    let kept = |depth: usize| format!(r#"{{"data":{}1{}}}"#, "[".repeat(depth), "]".repeat(depth));
    assert!(decode_json(kept(BUILT_IN_DEPTH_MAX - 1).as_bytes(), &revision).is_ok());
    let error = decode_json(kept(BUILT_IN_DEPTH_MAX + 1).as_bytes(), &revision)
        .map(drop)
        .unwrap_err()
        .to_string();
    assert!(error.contains("exceeded max depth"), "{error}");
}

proptest! {
    #[test]
    fn random_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        let schema = kind("", "v1", "Pod");
        let _ = decode_json(&bytes, &schema);
        let _ = type_meta(&bytes);
        summarize(&bytes);
    }

    /// Mutations of a real document reach deeper code than random bytes. Also checks that the fast reader and the
    /// scanner agree.
    #[test]
    fn damaged_documents_never_panic(at in 0_usize..400, with in prop::sample::select(b"{}[]\",:\\0-9.eEtfn \x00\xff".to_vec()), cut in 0_usize..400) {
        let text = br#"{"apiVersion":"v1","kind":"Pod","metadata":{"name":"p","labels":{"a":"b"},"creationTimestamp":null},"spec":{"containers":[{"name":"c","image":"i","ports":[{"containerPort":80}],"resources":{"limits":{"cpu":"1","memory":1.5e3}},"env":[{"name":"A","value":"\u00e9"}]}],"volumes":[{"name":"v","emptyDir":{}}],"priority":-0,"unknown":[true,false,null,{"a":[]}]}}"#;
        let mut bytes = text.to_vec();
        if let Some(byte) = bytes.get_mut(at) {
            *byte = with;
        }
        bytes.truncate(bytes.len() - cut.saturating_sub(200).min(bytes.len()));
        match decode_json(&bytes, &kind("", "v1", "Pod")) {
            Err(DecodeError::Syntax(message)) => {
                prop_assert_eq!(scan::check(&bytes).unwrap_err(), message);
            }
            Ok(_) | Err(DecodeError::Type(_)) => prop_assert!(scan::check(&bytes).is_ok()),
        }
    }

    #[test]
    fn encoded_objects_round_trip(name in "[a-z]{0,9}", replicas in any::<i32>(), data in prop::collection::btree_map(".*", ".*", 0..5)) {
        let schema = kind("apps", "v1", "Deployment");
        let value = json!({"metadata": {"name": name, "annotations": data}, "spec": {"replicas": replicas}});
        let first = decode_value(&value, &schema).unwrap().value;
        let text = encoded(&first, &schema);
        prop_assert_eq!(decode(&schema, &text).value, first);
    }
}

#[test]
fn bytes_may_be_a_list_of_numbers() {
    let schema = crate::catalog().kind("", "v1", "Secret").unwrap();
    let decode = |list: &str| decode_json(format!(r#"{{"data":{{"k":{list}}}}}"#).as_bytes(), &schema);
    for (list, base64) in [("[]", ""), ("[104, 105]", "aGk="), ("[ null,255 ]", "AP8=")] {
        assert_eq!(decode(list).unwrap().value["data"]["k"], base64, "{list}");
    }
    for (list, found) in [("[256]", "number 256"), ("[-1]", "number -1"), ("[1.0]", "number 1.0"), ("[[1]]", "array")] {
        let expected = format!("json: cannot unmarshal {found} into Go struct field Secret.data of type uint8");
        assert_eq!(decode(list).unwrap_err().to_string(), expected);
    }
}

#[test]
fn empty_fields_are_visible_only_as_sent() {
    let schema = crate::catalog().definition("io.k8s.api.core.v1.Container").unwrap();
    let decode = |json: &str| decode_json(json.as_bytes(), &schema).unwrap().value;
    let empty = decode(r#"{"args": [], "resources": {"limits": {}}}"#);
    let nil = decode(r#"{"args": null, "resources": {}, "image": ""}"#);
    assert_eq!(empty, nil);
    assert!(empty.as_sent("args").is_array() && empty.as_sent("resources").as_sent("limits").is_object());
    assert!(empty.has_sent_empty() && !nil.has_sent_empty());
}

#[test]
fn fields_that_are_not_a_set_are_kept() {
    let schema = crate::catalog()
        .definition("io.k8s.apimachinery.pkg.apis.meta.v1.ManagedFieldsEntry")
        .unwrap();
    let json = br#"{"fieldsV1":{"a":1}}"#;
    let mut out = Vec::new();
    encode(&decode_json(json, &schema).unwrap().value, &schema, &mut out);
    assert_eq!(out, json);
}
