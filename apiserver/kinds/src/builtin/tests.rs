//! Both positions of the feature gates of the workload, network and storage kinds, and the rules that differ between
//! releases. Each write runs the steps of a request: defaulting, preparation and validation.

mod pods;
mod workloads;
mod writes;

use kuorum_schema::features::{Features, Gate, Release};
use kuorum_schema::{Value, json};

use crate::field::{Errors, FieldError};
use crate::hooks::Context;
use crate::kind::Kind;

/// The stored object, or the validation errors.
type Outcome = Result<Value, String>;

/// Returns the features of the latest release in which `gate` can be off and on, in that order.
fn positions(gate: Gate) -> [Features; 2] {
    let mut pairs = Release::all().map(|release| [false, true].map(|on| Features::defaults(release).with(gate, on)));
    pairs
        .rfind(|[off, on]| off != on)
        .unwrap_or_else(|| panic!("{gate} cannot be changed"))
}

fn releases() -> [Features; 2] {
    [Release::BASELINE, Release::LATEST].map(Features::defaults)
}

fn kind_of(object: &Value, features: Features) -> Kind {
    let descriptor = super::GROUP_VERSIONS
        .iter()
        .flat_map(|group| group.kinds)
        .find(|kind| object["kind"] == kind.kind && object["apiVersion"].as_str() == Some(&kind.api_version()))
        .unwrap();
    let schema = kuorum_schema::catalog()
        .kind(descriptor.group, descriptor.version, descriptor.kind)
        .unwrap();
    Kind::new(descriptor.under(features), schema)
}

fn prepare_and_validate(kind: &Kind, object: &mut Value, old: Option<&Value>, context: &Context) -> Errors {
    if let Some(old) = old {
        kind.prepare_update(object, old, context);
        kind.validate_update(object, old, context)
    } else {
        kind.prepare_create(object, context);
        kind.validate_create(object, context)
    }
}

fn write(mut object: Value, old: Option<&Value>, subresource: &str, features: Features) -> Outcome {
    let kind = kind_of(&object, features);
    let context = Context { subresource, features, ..Context::default() };
    kind.default(&mut object);
    let errors = prepare_and_validate(&kind, &mut object, old, &context);
    if errors.is_empty() {
        return Ok(object);
    }
    Err(errors.iter().map(FieldError::full_message).collect::<Vec<_>>().join("\n"))
}

fn create(object: &Value, features: Features) -> Outcome {
    write(object.clone(), None, "", features)
}

fn update(old: &Value, subresource: &str, patch: Value, features: Features) -> Outcome {
    write(merged(old.clone(), &patch), Some(old), subresource, features)
}

/// Merges objects recursively, and lists by position.
fn merged(mut base: Value, patch: &Value) -> Value {
    match (&mut base, patch) {
        (Value::Object(members), Value::Object(changes)) => {
            for (key, change) in changes {
                let member = members.get(key.as_str()).cloned().unwrap_or_default();
                members.insert(key.clone(), merged(member, change));
            }
        }
        (Value::Array(items), Value::Array(changes)) => {
            items
                .iter_mut()
                .zip(changes.iter())
                .for_each(|(item, change)| *item = merged(item.clone(), change));
        }
        _ => return patch.clone(),
    }
    base
}

#[track_caller]
fn assert_rejected(outcome: Outcome, message: &str) {
    let errors = outcome.expect_err(message);
    assert!(errors.contains(message), "{message:?} is not in:\n{errors}");
}

fn object(api_version: &str, kind: &str, body: Value) -> Value {
    let mut metadata = json!({"name": "a", "resourceVersion": "1"});
    if !matches!(kind, "Node" | "PersistentVolume") {
        metadata["namespace"] = "default".into();
    }
    merged(json!({"apiVersion": api_version, "kind": kind, "metadata": metadata}), &body)
}

fn pod_spec(more: &Value) -> Value {
    merged(json!({"containers": [{"name": "c", "image": "i"}]}), more)
}

fn pod(spec: Value) -> Value {
    object("v1", "Pod", json!({"spec": pod_spec(&spec)}))
}

fn workload(kind: &str, spec: Value, template_spec: &Value) -> Value {
    let template = json!({"metadata": {"labels": {"a": "b"}}, "spec": pod_spec(template_spec)});
    let base = json!({"selector": {"matchLabels": {"a": "b"}}, "template": template});
    object("apps/v1", kind, json!({"spec": merged(base, &spec)}))
}

fn stateful_set(spec: Value) -> Value {
    workload("StatefulSet", spec, &json!({}))
}

fn autoscaler(spec: Value) -> Value {
    let target = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "d"});
    let metric = json!({"metric": {"name": "queue"}, "target": {"type": "Value", "value": "1"}});
    let base =
        json!({"scaleTargetRef": target, "maxReplicas": 3, "metrics": [{"type": "External", "external": metric}]});
    object("autoscaling/v2", "HorizontalPodAutoscaler", json!({"spec": merged(base, &spec)}))
}

fn relabel() -> Value {
    json!({"metadata": {"labels": {"changed": "yes"}}})
}

/// Asserts that `object` needs the gate to be created, and stays updatable without it.
#[track_caller]
fn assert_needs(gate: Gate, object: &Value, message: &str) {
    let [off, on] = positions(gate);
    assert_rejected(create(object, off), message);
    update(&create(object, on).unwrap(), "", relabel(), off).unwrap();
}

#[test]
fn pod_specs_that_need_a_gate_stay_updatable_without_it() {
    let rules = |action: &str| json!([{"action": action, "exitCodes": {"operator": "In", "values": [1]}}]);
    let sidecar = json!({"name": "s", "image": "i", "restartPolicy": "Always", "restartPolicyRules": rules("Restart")});
    let from_file = json!({"name": "A", "valueFrom": {"fileKeyRef": {"volumeName": "v", "path": "p", "key": "k"}}});

    for (gate, spec, message) in [
        (
            Gate::SELinuxMount,
            json!({"securityContext": {"seLinuxChangePolicy": "MountOption"}}),
            r#"Unsupported value: "MountOption": supported values: "Recursive""#,
        ),
        (
            Gate::TaintTolerationComparisonOperators,
            json!({"tolerations": [{"key": "k", "operator": "Gt", "value": "5"}]}),
            r#"tolerations[0].operator: Unsupported value: "Gt""#,
        ),
        (
            Gate::UserNamespacesHostNetworkSupport,
            json!({"hostNetwork": true, "hostUsers": false}),
            "hostNetwork: Forbidden: when `hostUsers` is false",
        ),
        (
            Gate::RestartAllContainersOnContainerExits,
            json!({"containers": [{"restartPolicy": "Never", "restartPolicyRules": rules("RestartAllContainers")}]}),
            r#"Unsupported value: "RestartAllContainers""#,
        ),
        (
            Gate::RestartAllContainersOnContainerExits,
            json!({"initContainers": [sidecar]}),
            "restartPolicyRules are not allowed for init containers with restart policy Always",
        ),
        (
            Gate::EnvFiles,
            json!({"containers": [{"env": [from_file]}], "volumes": [{"name": "v", "emptyDir": {}}]}),
            "`configMapKeyRef` or `secretKeyRef`",
        ),
    ] {
        assert_needs(gate, &workload("Deployment", json!({}), &spec), message);
        assert_needs(gate, &pod(spec), message);
    }
}

#[test]
fn pod_fields_are_dropped_unless_enabled_or_in_use() {
    let spread = json!({"maxSkew": 1, "topologyKey": "z", "whenUnsatisfiable": "DoNotSchedule", "labelSelector": {}, "matchLabelKeys": ["k"]});
    for (gate, spec, pointer) in [
        (Gate::PodLevelResources, json!({"resources": {"limits": {"cpu": "1"}}}), "/spec/resources"),
        (
            Gate::ContainerRestartRules,
            json!({"containers": [{"restartPolicy": "Never"}]}),
            "/spec/containers/0/restartPolicy",
        ),
        (
            Gate::ContainerStopSignals,
            json!({"os": {"name": "linux"}, "containers": [{"lifecycle": {"stopSignal": "SIGUSR1"}}]}),
            "/spec/containers/0/lifecycle",
        ),
        (
            Gate::MatchLabelKeysInPodTopologySpread,
            json!({"topologySpreadConstraints": [spread]}),
            "/spec/topologySpreadConstraints/0/matchLabelKeys",
        ),
    ] {
        let [off, on] = positions(gate);
        let pod = pod(spec);
        assert_eq!(create(&pod, off).unwrap().pointer(pointer), None, "{gate}");
        let updated = update(&create(&pod, on).unwrap(), "", relabel(), off).unwrap();
        assert!(updated.pointer(pointer).is_some(), "{gate}");
    }
}

#[test]
fn enabled_pod_features_are_validated() {
    let signal = |os: Value| json!({"os": os, "containers": [{"lifecycle": {"stopSignal": "SIGUSR1"}}]});
    let compared = |value: &str| json!({"tolerations": [{"key": "k", "operator": "Lt", "value": value}]});
    let certificate = |source: Value| {
        let source = merged(json!({"signerName": "example.com/a", "keyType": "ED25519"}), &source);
        json!({"volumes": [{"name": "v", "projected": {"sources": [{"podCertificate": source}]}}]})
    };

    let signals = Gate::ContainerStopSignals;
    let comparisons = Gate::TaintTolerationComparisonOperators;
    let certificates = Gate::PodCertificateRequest;
    create(&pod(certificate(json!({"credentialBundlePath": "b"}))), positions(certificates)[1]).unwrap();

    for (gate, spec, message) in [
        (signals, signal(Value::Null), "may not be set for containers with empty `spec.os.name`"),
        (signals, signal(json!({"name": "windows"})), r#"supported values: "SIGKILL", "SIGTERM""#),
        (comparisons, compared("05"), "must be a valid decimal integer in canonical form"),
        (comparisons, compared("9223372036854775808"), "value out of range"),
        (certificates, certificate(json!({})), "specify at least one of credentialBundlePath"),
        (certificates, certificate(json!({"keyPath": "k", "keyType": "DSA"})), r#"keyType: Unsupported value: "DSA""#),
        (certificates, certificate(json!({"keyPath": "k", "maxExpirationSeconds": 60})), "must be >= 3600"),
        (
            certificates,
            certificate(json!({"keyPath": "k", "certificateChainPath": "k"})),
            "conflicting duplicate paths",
        ),
        (certificates, certificate(json!({"keyPath": "../k"})), "must not contain '..'"),
    ] {
        assert_rejected(create(&pod(spec), positions(gate)[1]), message);
    }
}

#[test]
fn spread_keys_are_merged_into_the_selector_only_with_the_gate() {
    let spread = json!({"maxSkew": 1, "topologyKey": "z", "whenUnsatisfiable": "DoNotSchedule", "labelSelector": {}, "matchLabelKeys": ["k"]});
    let pod = merged(pod(json!({"topologySpreadConstraints": [spread]})), &json!({"metadata": {"labels": {"k": "v"}}}));
    let [off, on] = positions(Gate::MatchLabelKeysInPodTopologySpreadSelectorMerge);
    let expressions = "/spec/topologySpreadConstraints/0/labelSelector/matchExpressions";
    assert_eq!(create(&pod, off).unwrap().pointer(expressions), None);

    let with_keys = create(&pod, on).unwrap();
    assert_eq!(with_keys.pointer(expressions), Some(&json!([{"key": "k", "operator": "In", "values": ["v"]}])));
    assert_rejected(create(&with_keys, off), "exists in both matchLabelKeys and labelSelector");
    update(&with_keys, "", relabel(), off).unwrap();
}

#[test]
fn deletion_cost_is_checked_with_the_gate_unless_already_invalid() {
    let annotations = json!({"metadata": {"annotations": {"controller.kubernetes.io/pod-deletion-cost": "high"}}});
    let pod = merged(pod(json!({})), &annotations);
    let [off, on] = positions(Gate::PodDeletionCost);
    assert_rejected(create(&pod, on), "must be a 32bit integer");
    update(&create(&pod, off).unwrap(), "", relabel(), on).unwrap();
}

#[test]
fn resizing_the_pod_or_an_init_container_needs_its_gate() {
    let cpu = |amount: &str| json!({"resources": {"requests": {"cpu": amount}}});
    let init = |amount: &str| json!({"initContainers": [merged(json!({"name": "i", "image": "i"}), &cpu(amount))]});
    for (gate, before, after, message) in [
        (
            Gate::InPlacePodLevelResourcesVerticalScaling,
            cpu("1"),
            cpu("2"),
            "resize of pods with pod-level resources is forbidden",
        ),
        (
            Gate::InPlacePodVerticalScalingInitContainers,
            init("1"),
            init("2"),
            "non-sidecar init containers are immutable",
        ),
    ] {
        let [off, on] = positions(gate);
        let old = create(&pod(before), on).unwrap();
        assert_rejected(update(&old, "resize", json!({"spec": after}), off), message);
        assert_eq!(update(&old, "resize", json!({"spec": after}), on).unwrap()["metadata"]["generation"], 2, "{gate}");
    }
}

#[test]
fn the_defaulting_fix_completes_and_keeps_pod_level_resources() {
    let limited = json!({"resources": {"limits": {"cpu": "2"}, "requests": {"cpu": "1"}}});
    let pod = pod(json!({"resources": {"requests": {"cpu": "1"}}, "containers": [limited]}));
    let [off, on] = positions(Gate::PodLevelResourcesFixDefaulting);
    assert_eq!(create(&pod, off).unwrap()["spec"]["resources"]["limits"], Value::Null);

    let old = create(&pod, on).unwrap();
    assert_eq!(old["spec"]["resources"]["limits"], json!({"cpu": "2"}));
    let omitted = json!({"spec": {"resources": null}});
    assert_eq!(update(&old, "", omitted.clone(), on).unwrap()["spec"]["resources"], old["spec"]["resources"]);
    assert_rejected(update(&old, "", omitted, off), "pod updates may not change fields");
}

#[test]
fn a_bound_pod_may_be_nominated_only_without_the_gate() {
    let [off, on] = positions(Gate::ClearingNominatedNodeNameAfterBinding);
    let old = create(&pod(json!({"nodeName": "n"})), on).unwrap();
    let patch = json!({"status": {"nominatedNodeName": "m"}});
    update(&old, "status", patch.clone(), off).unwrap();
    assert_rejected(update(&old, "status", patch, on), "already bound to a node");
}

#[test]
fn templates_need_an_image_reference_unless_they_already_lack_one() {
    let [old, new] = releases();
    let deployment = workload("Deployment", json!({}), &json!({"volumes": [{"name": "v", "image": {}}]}));
    assert_rejected(create(&deployment, new), "volumes[0].image.reference: Required value");
    update(&create(&deployment, old).unwrap(), "", relabel(), new).unwrap();
}

#[test]
fn a_template_with_sys_admin_may_later_forbid_escalation() {
    let [old, new] = releases();
    let context = |context: Value| json!({"containers": [{"securityContext": context}]});
    let admin = workload("Deployment", json!({}), &context(json!({"capabilities": {"add": ["CAP_SYS_ADMIN"]}})));
    let patch = json!({"spec": {"template": {"spec": context(json!({"allowPrivilegeEscalation": false}))}}});
    assert_rejected(create(&merged(admin.clone(), &patch), new), "CAP_SYS_ADMIN");

    let admin = create(&admin, old).unwrap();
    assert_rejected(update(&admin, "", patch.clone(), old), "CAP_SYS_ADMIN");
    update(&admin, "", patch, new).unwrap();
}

#[test]
fn errors_show_the_internal_structs_of_the_release() {
    let bundle = json!({"name": "a", "signerName": "a.io/b", "path": "p"});
    let sent = pod(json!({"volumes": [{"name": "v", "projected": {"sources": [{"clusterTrustBundle": bundle}]}}]}));
    for (features, end) in releases().into_iter().zip([r#""Path":"p"}"#, r#""Path":"p","User":null}"#]) {
        let features = features
            .with(Gate::ClusterTrustBundle, true)
            .with(Gate::ClusterTrustBundleProjection, true);
        assert_rejected(create(&sent, features), end);
    }
}

#[test]
fn max_unavailable_is_dropped_or_defaulted_and_validated() {
    let [off, on] = positions(Gate::MaxUnavailableStatefulSet);
    let with = |value: Value| stateful_set(json!({"updateStrategy": {"rollingUpdate": {"maxUnavailable": value}}}));
    let stored =
        |outcome: Outcome| outcome.unwrap()["spec"]["updateStrategy"]["rollingUpdate"]["maxUnavailable"].clone();
    assert_eq!(stored(create(&with(0.into()), off)), Value::Null);
    assert_eq!(stored(create(&stateful_set(json!({})), on)), 1);
    assert_eq!(stored(update(&create(&with("50%".into()), on).unwrap(), "", relabel(), off)), "50%");

    for (value, message) in [
        (Value::from(0), "cannot be 0"),
        ("0%".into(), "cannot be 0"),
        ((-1).into(), "must be greater than or equal to 0"),
        ("101%".into(), "must not be greater than 100%"),
    ] {
        assert_rejected(create(&with(value), on), message);
    }

    // Turning the gate on starts no new generation.
    let mut read = create(&stateful_set(json!({})), off).unwrap();
    kind_of(&read, on).from_storage(&mut read);
    let upgraded = update(&read, "", relabel(), on).unwrap();
    assert_eq!(upgraded["metadata"]["generation"], 1);
    assert_eq!(update(&upgraded, "", json!({"spec": {"replicas": 2}}), on).unwrap()["metadata"]["generation"], 2);
}

#[test]
fn the_recreate_strategy_needs_its_gate() {
    let set = stateful_set(json!({"updateStrategy": {"type": "Recreate"}}));
    assert_needs(Gate::StatefulSetRecreateStrategy, &set, "must be 'RollingUpdate' or 'OnDelete'");
}

#[test]
fn later_releases_name_the_immutable_field_of_a_stateful_set() {
    let messages =
        ["spec: Forbidden: updates to statefulset spec", "spec.serviceName: Invalid value: null: field is immutable"];
    for (features, message) in releases().into_iter().zip(messages) {
        let old = create(&stateful_set(json!({})), features).unwrap();
        assert_rejected(update(&old, "", json!({"spec": {"serviceName": "s"}}), features), message);
    }
}

#[test]
fn scaling_to_zero_needs_its_gate_and_a_metric_that_exists_without_pods() {
    let to_zero = autoscaler(json!({"minReplicas": 0}));
    assert_needs(
        Gate::HPAScaleToZero,
        &to_zero,
        "spec.minReplicas: Invalid value: 0: must be greater than or equal to 1",
    );

    let [_, on] = positions(Gate::HPAScaleToZero);
    assert_rejected(create(&autoscaler(json!({"minReplicas": -1})), on), "must be greater than or equal to 0");
    assert_rejected(
        create(&autoscaler(json!({"minReplicas": 0, "metrics": null})), on),
        "at least one Object or External",
    );
}

#[test]
fn autoscalers_count_generations_only_with_the_gate() {
    for (features, expected) in positions(Gate::HPAGeneration).into_iter().zip([[None; 3], [1, 1, 2].map(Some)]) {
        let created = create(&autoscaler(json!({})), features).unwrap();
        let relabeled = update(&created, "", relabel(), features).unwrap();
        let scaled = update(&created, "", json!({"spec": {"maxReplicas": 4}}), features).unwrap();
        assert_eq!([created, relabeled, scaled].map(|hpa| hpa["metadata"]["generation"].as_i64()), expected);
    }
}

#[test]
fn autoscaler_conditions_have_a_non_negative_generation() {
    let [_, features] = releases();
    let old = create(&autoscaler(json!({})), features).unwrap();
    let status =
        json!({"status": {"conditions": [{"type": "AbleToScale", "status": "True", "observedGeneration": -1}]}});
    assert_rejected(
        update(&old, "status", status, features),
        "status.conditions[0].observedGeneration: Invalid value: -1",
    );
}

#[test]
fn ambiguous_addresses_are_accepted_only_without_strict_validation() {
    let [off, on] = positions(Gate::StrictIPCIDRValidation);
    let ip = "010.0.0.1";
    let cidr = "10.0.0.1/8";
    let service =
        |spec: Value| object("v1", "Service", json!({"spec": merged(json!({"ports": [{"port": 80}]}), &spec)}));
    let slice = |ip: &str| {
        object(
            "discovery.k8s.io/v1",
            "EndpointSlice",
            json!({"addressType": "IPv4", "endpoints": [{"addresses": [ip]}]}),
        )
    };

    let peer = json!({"ipBlock": {"cidr": cidr}});
    for (object, message) in [
        (pod(json!({"hostAliases": [{"ip": ip}]})), "leading 0s"),
        (pod(json!({"dnsConfig": {"nameservers": [ip]}})), "leading 0s"),
        (service(json!({"externalIPs": [ip]})), "leading 0s"),
        (service(json!({"type": "LoadBalancer", "loadBalancerSourceRanges": [cidr]})), "beyond the prefix"),
        (object("v1", "Endpoints", json!({"subsets": [{"addresses": [{"ip": ip}]}]})), "leading 0s"),
        (object("v1", "Node", json!({"spec": {"podCIDRs": [cidr]}})), "beyond the prefix"),
        (slice(ip), "leading 0s"),
        (slice("::ffff:10.0.0.1"), "IPv4-mapped"),
        (
            object("networking.k8s.io/v1", "NetworkPolicy", json!({"spec": {"ingress": [{"from": [peer]}]}})),
            "beyond the prefix",
        ),
    ] {
        create(&object, off).unwrap();
        assert_rejected(create(&object, on), message);
    }
}

fn ingress(service: &str) -> Value {
    let backend = json!({"service": {"name": service, "port": {"number": 80}}});
    object("networking.k8s.io/v1", "Ingress", json!({"spec": {"defaultBackend": backend}}))
}

#[test]
fn ambiguous_addresses_in_a_status_survive_strict_validation() {
    let [off, on] = positions(Gate::StrictIPCIDRValidation);
    for (object, status) in [
        (pod(json!({})), json!({"status": {"podIPs": [{"ip": "010.0.0.1"}]}})),
        (ingress("s"), json!({"status": {"loadBalancer": {"ingress": [{"ip": "010.0.0.1"}]}}})),
    ] {
        let old = create(&object, on).unwrap();
        assert_rejected(update(&old, "status", status.clone(), on), "leading 0s");
        update(&update(&old, "status", status, off).unwrap(), "status", relabel(), on).unwrap();
    }
}

#[test]
fn service_names_may_start_with_a_digit_only_with_the_gate() {
    let service = object("v1", "Service", json!({"metadata": {"name": "1a"}, "spec": {"ports": [{"port": 80}]}}));
    assert_needs(Gate::RelaxedServiceNameValidation, &service, "a DNS-1035 label");
    assert_needs(Gate::RelaxedServiceNameValidation, &ingress("1a"), "a DNS-1035 label");
}

#[test]
fn volume_node_affinity_is_mutable_only_with_the_gate() {
    let affinity = |zone: &str| {
        let term = json!({"matchExpressions": [{"key": "zone", "operator": "In", "values": [zone]}]});
        json!({"spec": {"nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}})
    };
    let spec =
        json!({"spec": {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}, "local": {"path": "/a"}}});
    let [off, on] = positions(Gate::MutablePVNodeAffinity);
    let old = create(&object("v1", "PersistentVolume", merged(spec, &affinity("a"))), off).unwrap();
    assert_rejected(update(&old, "", affinity("b"), off), "field is immutable");
    update(&old, "", affinity("b"), on).unwrap();

    let required = json!({"nodeSelectorTerms": [{"matchExpressions": [{"key": ""}]}]});
    let errors = update(&old, "", json!({"spec": {"nodeAffinity": {"required": required}}}), off).unwrap_err();
    assert!(!errors.contains("field is immutable"), "{errors}");
}
