//! Tests of the conversions. Each object is read from protobuf and from JSON.

use crate::untyped::{get, text};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kuorum_kinds::registry::Registry;
use kuorum_schema::json;
use kuorum_schema::protobuf::{wrap_in_envelope, write_nested, write_string};
use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair};

use super::*;
use crate::object::tests::{served, to_protobuf};
use crate::object::{Decoded, Decoder};

static REGISTRY: LazyLock<Registry> = LazyLock::new(|| Registry::builtin().unwrap());
static DECODER: LazyLock<Decoder> = LazyLock::new(Decoder::new);

fn successor(api_version: &str, kind: &str) -> &'static Arc<Kind> {
    let has_kind = |old: &&OldVersion| old.api_version == api_version && old.kinds.iter().any(|(own, _)| *own == kind);
    let (group, version) = OLD_VERSIONS.iter().find(has_kind).unwrap().successor.split_once('/').unwrap();
    REGISTRY.kind(group, version, kind).unwrap()
}

fn decode(api_version: &str, kind: &str, stored: &[u8]) -> Decoded {
    let resource = &REGISTRY.storage_of(successor(api_version, kind)).descriptor;
    let decoded = DECODER.decode(resource.group, resource.plural, stored).unwrap();
    assert_eq!(decoded.dropped_fields, [""; 0], "{api_version} {kind}");
    assert_eq!(decoded.source_version, api_version);
    decoded
}

/// Returns what a front-end serves for an object that was stored in an old version.
fn convert(api_version: &str, kind: &str, mut object: Value) -> Value {
    object["apiVersion"] = api_version.into();
    object["kind"] = kind.into();
    object["metadata"]["name"] = "a".into();
    let schema = layout(api_version, kind).unwrap_or_else(|| Arc::clone(&successor(api_version, kind).schema));
    let from_protobuf = served(&decode(api_version, kind, &to_protobuf(&object, &schema)));
    assert_eq!(from_protobuf, served(&decode(api_version, kind, object.to_string().as_bytes())));
    from_protobuf
}

/// Asserts the values at dotted paths.
#[track_caller]
fn assert_fields(object: &Value, expected: Value) {
    for (path, value) in expected.as_object().unwrap() {
        assert_eq!(get(object, path), value, "{path}");
    }
}

#[test]
fn every_old_kind_converts_to_the_storage_version() {
    for version in OLD_VERSIONS {
        for (kind, _) in version.kinds {
            let stored = REGISTRY.storage_of(successor(version.api_version, kind));
            let object = convert(version.api_version, kind, json!({}));
            assert_fields(&object, json!({"apiVersion": stored.api_version, "kind": kind, "metadata.name": "a"}));
        }
    }
}

#[test]
fn every_layout_is_used_and_refers_to_known_types() {
    let layouts = Catalog::extension(LAYOUTS);
    for name in layouts.kind_names() {
        let (api_version, kind) = name.rsplit_once('/').unwrap();
        assert_eq!(successor(api_version, kind).descriptor.kind, kind);
    }
    for (_, name) in LAYOUTS.split(['\t', '\n']).filter_map(|cell| cell.split_once('@')) {
        assert!(layouts.definition(name).or_else(|| catalog().definition(name)).is_some(), "{name}");
    }
}

#[test]
fn field_numbers_are_those_of_the_old_version() {
    // In v1, field 7 of an endpoint is its zone.
    let hints = |hints: &mut Vec<u8>| write_nested(1, hints, |zone| write_string(1, "z", zone));
    let mut message = Vec::new();
    let mut stored = Vec::new();
    write_nested(2, &mut message, |endpoint| write_nested(7, endpoint, hints));
    wrap_in_envelope("discovery.k8s.io/v1beta1", "EndpointSlice", &message, &mut stored);
    let slice = decode("discovery.k8s.io/v1beta1", "EndpointSlice", &stored).object;
    assert_eq!(slice["endpoints"], json!([{"hints": {"forZones": [{"name": "z"}]}}]));
}

#[test]
fn crds_repeat_shared_fields_in_each_version() {
    let convert = |spec| convert("apiextensions.k8s.io/v1beta1", "CustomResourceDefinition", json!({"spec": spec}));
    let schema = json!({"openAPIV3Schema": {"type": "object", "default": {"a": 1}}});
    let column = |path: &str| json!([{"name": "A", "type": "string", path: ".a"}]);
    let crd = convert(json!({"version": "v1", "validation": schema, "selectableFields": [{"jsonPath": ".a"}],
        "preserveUnknownFields": false, "subresources": {"status": {}},
        "versions": [{"name": "v1", "additionalPrinterColumns": column("JSONPath")}, {"name": "v2", "storage": true}],
        "conversion": {"strategy": "Webhook", "webhookClientConfig": {"service": {"namespace": "n", "name": "s"}}}}));
    for version in [&crd["spec"]["versions"][0], &crd["spec"]["versions"][1]] {
        let expected = json!({"schema": schema, "subresources.status": {}, "selectableFields": [{"jsonPath": ".a"}]});
        assert_fields(version, expected);
    }
    assert_eq!(crd["spec"]["versions"][0]["additionalPrinterColumns"], column("jsonPath"));

    let webhook = json!({"clientConfig": {"service": {"namespace": "n", "name": "s", "port": 443}},
        "conversionReviewVersions": ["v1beta1"]});
    assert_fields(&crd, json!({"spec.conversion.webhook": webhook, "spec.preserveUnknownFields": null}));

    let oldest = convert(json!({"version": "v1", "additionalPrinterColumns": column("JSONPath")}));
    let version =
        json!({"name": "v1", "served": true, "storage": true, "additionalPrinterColumns": column("jsonPath")});
    let expected = json!({"spec.versions": [version], "spec.scope": "Namespaced", "spec.preserveUnknownFields": true,
        "spec.conversion": {"strategy": "None"}, "status.storedVersions": ["v1"]});
    assert_fields(&oldest, expected);
}

#[test]
fn workloads_get_the_defaults_of_their_version() {
    let labels = json!({"app": "a"});
    let workload = json!({"spec": {"template": {"metadata": {"labels": labels}}}});
    let one = json!({"maxUnavailable": 1, "maxSurge": 1});
    let quarter = json!({"maxUnavailable": "25%", "maxSurge": "25%"});

    for (api_version, kind, expected) in [
        ("extensions/v1beta1", "Deployment", json!({"strategy.rollingUpdate": one, "revisionHistoryLimit": i32::MAX})),
        ("extensions/v1beta1", "Deployment", json!({"progressDeadlineSeconds": i32::MAX})),
        ("apps/v1beta1", "Deployment", json!({"strategy.rollingUpdate": quarter, "revisionHistoryLimit": 2})),
        ("extensions/v1beta1", "DaemonSet", json!({"updateStrategy": {"type": "OnDelete"}})),
        ("apps/v1beta1", "StatefulSet", json!({"updateStrategy": {"type": "OnDelete"}})),
        ("extensions/v1beta1", "ReplicaSet", json!({"replicas": 1, "template.spec.dnsPolicy": "ClusterFirst"})),
    ] {
        let object = convert(api_version, kind, workload.clone());
        assert_fields(&object["spec"], expected);
        assert_fields(&object, json!({"metadata.labels": labels, "spec.selector.matchLabels": labels}));
    }
}

#[test]
fn removed_workload_fields_become_annotations() {
    for (kind, spec, annotations) in [
        ("Deployment", json!({"rollbackTo": {"revision": 4}}), json!({"deprecated.deployment.rollback.to": "4"})),
        ("DaemonSet", json!({"templateGeneration": 3}), json!({"deprecated.daemonset.template.generation": "3"})),
    ] {
        assert_eq!(convert("extensions/v1beta1", kind, json!({"spec": spec}))["metadata"]["annotations"], annotations);
    }
}

#[test]
fn autoscalers_get_their_fields_from_annotations() {
    let annotations = json!({
        "autoscaling.alpha.kubernetes.io/conditions": r#"[{"type":"AbleToScale","status":"True"}]"#,
        "autoscaling.alpha.kubernetes.io/current-metrics":
            r#"[{"type":""},{"type":"Resource",
                "resource":{"name":"cpu","currentAverageUtilization":0,"currentAverageValue":"0"}}]"#,
    });

    let hpa = json!({"metadata": {"annotations": annotations}, "spec": {"targetCPUUtilizationPercentage": 50}});
    let cpu = |part: &str, value| json!({"type": "Resource", "resource": {"name": "cpu", part: value}});
    let expected = json!({
        "metadata.annotations": null,
        "spec.minReplicas": 1,
        "spec.metrics": [cpu("target", json!({"type": "Utilization", "averageUtilization": 50}))],
        "status.currentMetrics": [{"type": ""}, cpu("current", json!({"averageUtilization": 0, "averageValue": "0"}))],
        "status.conditions": [{"type": "AbleToScale", "status": "True", "lastTransitionTime": null}],
    });
    assert_fields(&convert("autoscaling/v1", "HorizontalPodAutoscaler", hpa), expected);
}

#[test]
fn disruption_budgets_keep_the_meaning_of_their_selector() {
    let key = "pdb.kubernetes.io/deprecated-v1beta1-empty-selector-match";
    let marked = |operator| json!({"matchExpressions": [{"key": key, "operator": operator}]});
    let labels = json!({"matchLabels": {"a": "b"}});
    for (old, new) in [
        (json!({}), marked("Exists")),
        (marked("DoesNotExist"), json!({})),
        (labels.clone(), labels),
        (json!(null), json!(null)),
    ] {
        let budget = convert("policy/v1beta1", "PodDisruptionBudget", json!({"spec": {"selector": old}}));
        assert_eq!(budget["spec"]["selector"], new);
    }
}

#[test]
fn ingress_backends_are_nested() {
    let resource = json!({"resource": {"apiGroup": "example.com", "kind": "Bucket", "name": "b"}});
    let paths =
        json!([{"backend": {"serviceName": "s", "servicePort": "http"}}, {"pathType": "Exact", "backend": resource}]);
    let spec = json!({"backend": {"serviceName": "s", "servicePort": 80}, "rules": [{"http": {"paths": paths}}]});
    let paths = json!([{"pathType": "ImplementationSpecific",
        "backend": {"service": {"name": "s", "port": {"name": "http"}}}},
        {"pathType": "Exact", "backend": resource}]);
    let expected = json!({"defaultBackend": {"service": {"name": "s", "port": {"number": 80}}},
        "rules": [{"http": {"paths": paths}}]});
    for api_version in ["extensions/v1beta1", "networking.k8s.io/v1beta1"] {
        assert_eq!(convert(api_version, "Ingress", json!({"spec": spec}))["spec"], expected);
    }
}

#[test]
fn defaults_that_only_v1_has_are_not_applied() {
    let policy =
        convert("extensions/v1beta1", "NetworkPolicy", json!({"spec": {"egress": [{"ports": [{"port": 53}]}]}}));
    assert_fields(
        &policy["spec"],
        json!({"egress": [{"ports": [{"port": 53}]}], "policyTypes": ["Ingress", "Egress"]}),
    );

    let parameters = json!({"kind": "Settings", "name": "s"});
    let class = convert("networking.k8s.io/v1beta1", "IngressClass", json!({"spec": {"parameters": parameters}}));
    assert_fields(&class["spec"]["parameters"], json!({"name": "s", "scope": null}));
}

#[test]
fn endpoint_topology_is_split() {
    let host = json!({"kubernetes.io/hostname": "n"});
    let endpoints = json!([{"nodeName": "n",
        "topology": {"kubernetes.io/hostname": "n", "topology.kubernetes.io/zone": "z"}},
        {"topology": host}]);
    let slice = convert("discovery.k8s.io/v1beta1", "EndpointSlice", json!({"endpoints": endpoints}));
    assert_fields(&slice["endpoints"][0], json!({"zone": "z", "nodeName": "n", "deprecatedTopology": null}));
    assert_fields(&slice["endpoints"][1], json!({"zone": null, "nodeName": null, "deprecatedTopology": host}));
}

#[test]
fn admission_kinds_get_the_defaults_of_their_version() {
    for kind in ["MutatingWebhookConfiguration", "ValidatingWebhookConfiguration"] {
        let configuration = convert("admissionregistration.k8s.io/v1beta1", kind, json!({"webhooks": [{"name": "w"}]}));
        let expected = json!({"failurePolicy": "Ignore", "matchPolicy": "Exact", "sideEffects": "Unknown",
            "timeoutSeconds": 30, "admissionReviewVersions": ["v1beta1"], "objectSelector": {}});
        assert_fields(&configuration["webhooks"][0], expected);
    }

    let binding = json!({"spec": {"paramRef": {"name": "p"}}});
    let binding = convert("admissionregistration.k8s.io/v1alpha1", "ValidatingAdmissionPolicyBinding", binding);
    assert_eq!(binding["spec"]["paramRef"]["parameterNotFoundAction"], "Deny");
}

#[test]
fn priority_levels_keep_their_shares() {
    let zero = json!({"flowcontrol.k8s.io/v1beta3-preserve-zero-concurrency-shares": ""});
    for (version, annotations, limited, shares) in [
        ("v1beta1", json!({}), json!({"assuredConcurrencyShares": 5}), 5),
        ("v1beta2", json!({}), json!({}), 30),
        ("v1beta3", json!({}), json!({}), 30),
        ("v1beta3", zero, json!({}), 0),
    ] {
        let level = json!({"metadata": {"annotations": annotations}, "spec": {"limited": limited}});
        let level = convert(&format!("flowcontrol.apiserver.k8s.io/{version}"), "PriorityLevelConfiguration", level);
        assert_fields(&level, json!({"spec.limited.nominalConcurrencyShares": shares, "metadata.annotations": null}));
    }
}

#[test]
fn alpha_subjects_get_groups() {
    const RBAC: &str = "rbac.authorization.k8s.io";
    let subjects = json!([{"kind": "User", "name": "*"}, {"kind": "ServiceAccount", "apiVersion": "v1", "name": "s"},
        {"kind": "Robot", "apiVersion": "example.com/v1", "name": "r"}]);
    let expected = json!([{"kind": "Group", "apiGroup": RBAC, "name": "system:authenticated"},
        {"kind": "ServiceAccount", "name": "s"}, {"kind": "Robot", "apiGroup": "example.com", "name": "r"}]);
    assert_eq!(
        convert(&format!("{RBAC}/v1alpha1"), "RoleBinding", json!({"subjects": subjects}))["subjects"],
        expected
    );
}

#[test]
fn alpha_runtime_classes_lose_their_spec() {
    let overhead = json!({"podFixed": {"cpu": "1"}});
    let class = json!({"spec": {"runtimeHandler": "runc", "overhead": overhead}});
    assert_fields(
        &convert("node.k8s.io/v1alpha1", "RuntimeClass", class),
        json!({"handler": "runc", "overhead": overhead}),
    );
}

#[test]
fn device_requests_are_nested_and_devices_flattened() {
    let alternatives =
        json!({"name": "b", "firstAvailable": [{"name": "c", "deviceClassName": "gpu", "allocationMode": "All"}]});
    let spec = json!({"devices": {"requests": [{"name": "a", "deviceClassName": "gpu"}, alternatives]}});
    let exactly = json!({"deviceClassName": "gpu", "allocationMode": "ExactCount", "count": 1});
    let expected = json!({"devices": {"requests": [{"name": "a", "exactly": exactly}, alternatives]}});
    let convert = |kind, spec| convert("resource.k8s.io/v1beta1", kind, json!({"spec": spec}))["spec"].take();
    assert_eq!(convert("ResourceClaim", spec.clone()), expected);
    assert_eq!(convert("ResourceClaimTemplate", json!({"spec": spec}))["spec"], expected);

    let attributes = json!({"index": {"int": 0}});
    let slice = convert(
        "ResourceSlice",
        json!({"allNodes": true, "devices": [{"name": "d", "basic": {"attributes": attributes}}]}),
    );
    assert_fields(
        &slice,
        json!({"nodeName": null, "allNodes": true, "devices": [{"name": "d", "attributes": attributes}]}),
    );
}

#[test]
fn signing_requests_get_a_signer() {
    let request = |organization: &str, hosts: &[&str]| {
        let mut params = CertificateParams::new(hosts.iter().map(|host| host.to_string()).collect::<Vec<_>>()).unwrap();
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::OrganizationName, organization);
        params.distinguished_name.push(DnType::CommonName, "system:node:a");
        STANDARD.encode(params.serialize_request(&KeyPair::generate().unwrap()).unwrap().pem().unwrap())
    };

    for (request, usage, signer) in [
        (request("system:nodes", &[]), "client auth", "kubernetes.io/kube-apiserver-client-kubelet"),
        (request("system:nodes", &["a"]), "server auth", "kubernetes.io/kubelet-serving"),
        (request("system:nodes", &["a"]), "client auth", "kubernetes.io/legacy-unknown"),
        (request("system:masters", &[]), "client auth", "kubernetes.io/legacy-unknown"),
        (STANDARD.encode("no PEM"), "client auth", "kubernetes.io/legacy-unknown"),
    ] {
        let csr = json!({"spec": {"request": request, "usages": ["digital signature", "key encipherment", usage]},
            "status": {"conditions": [{"type": "Approved"}]}});
        let csr = convert("certificates.k8s.io/v1beta1", "CertificateSigningRequest", csr);
        assert_eq!(text(&csr, "spec.signerName"), signer);
        assert_eq!(csr["status"]["conditions"][0]["status"], "True");
    }
}

/// Checks the layouts against Go: its samples set every field, and must decode alike from protobuf and from JSON.
#[test]
fn gos_samples_decode_without_loss() {
    let Some(directory) = kuorum_test_support::tools::upstream_fixtures() else {
        return;
    };

    let mut count = 0;
    for version in OLD_VERSIONS {
        for (kind, _) in version.kinds {
            let name = format!("{}.{kind}", version.api_version.replace('/', "."));
            let read = |extension| std::fs::read(directory.join(format!("{name}.{extension}")));
            let (Ok(protobuf), Ok(json)) = (read("pb"), read("json")) else {
                continue;
            };
            let [from_protobuf, from_json] = [protobuf, json].map(|stored| decode(version.api_version, kind, &stored));
            assert_eq!(served(&from_protobuf), served(&from_json), "{name}");

            let schema = &REGISTRY.storage_of(successor(version.api_version, kind)).schema;
            let unconverted = kuorum_schema::codec::decode_value(&from_json.object, schema)
                .unwrap()
                .strict_errors;
            assert_eq!(unconverted, [""; 0], "{name}");
            count += 1;
        }
    }

    println!("{count} samples");
    assert!(count > 0);
}
