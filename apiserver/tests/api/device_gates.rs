//! The feature gates of dynamic resource allocation, in both positions and in every API version.

use kuorum_apiserver_options::Config;
use kuorum_schema::features::Gate;
use kuorum_schema::{Value, json};

use crate::authorization::{as_user_with_type, grant, rule};
use crate::beta_versions::{
    VERSIONS, WITH_ALL_VERSIONS, assert_invalid, claim, claims, object, slice, slices, with_betas,
};
use crate::harness::{MERGE, Server, last_unlocked};
use crate::versions::join;

const CLASSES: &str = "/apis/resource.k8s.io/v1/deviceclasses";

/// Sets a gate in the latest release that does not lock it, and has every version.
fn with_gate(gate: Gate, enabled: bool) -> Config {
    let emulated_version = Some(last_unlocked(gate).min(WITH_ALL_VERSIONS));
    Config {
        emulated_version,
        feature_gates: vec![format!("{gate}={enabled}")],
        ..with_betas()
    }
}

/// Returns the status of a claim that has the device `d`, whose result also has the fields of `result`.
fn allocated(mut result: Value) -> Value {
    let device = json!({"request": "r", "driver": "gpu.example", "pool": "p", "device": "d"});
    result.as_object_mut().unwrap().extend(device.as_object().unwrap().clone());
    json!({"allocation": {"devices": {"results": [result]}}})
}

fn binding_conditions() -> Value {
    json!({"bindingConditions": ["Attached"], "bindingFailureConditions": ["Failed"]})
}

#[tokio::test]
async fn a_device_gains_fields_only_with_their_gate_and_keeps_them_without() {
    let taint = json!({"key": "k", "effect": "NoSchedule", "timeAdded": "2026-01-01T00:00:00Z"});
    let counters = json!([{"counterSet": "s", "counters": {"memory": {"value": "1"}}}]);
    for (gate, fields) in [
        (Gate::DRAConsumableCapacity, json!({"allowMultipleAllocations": true})),
        (Gate::DRADeviceBindingConditions, binding_conditions()),
        (Gate::DRADeviceTaints, json!({"taints": [taint]})),
        (Gate::DRAPartitionableDevices, json!({"consumesCounters": counters})),
    ] {
        let on = Server::with_config(with_gate(gate, true)).await;
        let off = join(&on, with_gate(gate, false)).await;
        for version in VERSIONS {
            let mut sent = slice(version, version, fields.clone());
            let path = slices(version);
            let dropped = off.post(&format!("{path}?dryRun=All"), &sent).await.is(201).json();
            assert_eq!(dropped["spec"], slice(version, version, json!({}))["spec"], "{gate}");
            assert_eq!(on.post(&path, &sent).await.is(201).json()["spec"], sent["spec"], "{gate}");

            sent["spec"]["devices"][0]["name"] = "renamed".into();
            let updated = off.put(&format!("{path}/{version}"), &sent).await.is(200).json();
            assert_eq!(updated["spec"], sent["spec"], "{gate}");
        }
    }
}

#[tokio::test]
async fn a_request_has_fields_only_with_their_gate() {
    for (gate, field, value) in [
        (Gate::DRAConsumableCapacity, "capacity", json!({"requests": {"memory": "1"}})),
        (Gate::DRADeviceTaints, "tolerations", json!([{"operator": "Exists"}])),
    ] {
        for enabled in [false, true] {
            let server = Server::with_config(with_gate(gate, enabled)).await;
            let plain = json!({"allocationMode": "All"});
            let mut full = plain.clone();
            full[field] = value.clone();

            for version in VERSIONS {
                let created = server
                    .post(&claims(version), &claim(version, version, full.clone()))
                    .await
                    .is(201);
                let expected = claim(version, version, if enabled { full.clone() } else { plain.clone() });
                assert_eq!(created.json()["spec"], expected["spec"], "{gate}={enabled}");
            }
        }
    }
}

#[tokio::test]
async fn a_claim_that_depends_on_a_disabled_gate_is_rejected() {
    let alternatives = json!({"name": "r", "firstAvailable": [{"name": "a", "deviceClassName": "gpu"}]});
    let selectors = json!([{"cel": {"expression": "device.allowMultipleAllocations"}}]);
    let selecting = json!({"name": "r", "exactly": {"deviceClassName": "gpu", "selectors": selectors}});
    let distinct = json!({"distinctAttribute": "a.io/b"});

    for (gate, devices, field) in [
        (Gate::DRAPrioritizedList, json!({"requests": [alternatives]}), "requests[0]"),
        (Gate::DRAConsumableCapacity, json!({"constraints": [distinct]}), "constraints[0].matchAttribute"),
        (
            Gate::DRAConsumableCapacity,
            json!({"requests": [selecting]}),
            "requests[0].exactly.selectors[0].cel.expression",
        ),
    ] {
        let sent = object("v1", "ResourceClaim", "c", json!({"devices": devices}));
        let off = Server::with_config(with_gate(gate, false)).await;
        assert_invalid(off.post(&claims("v1"), &sent).await, &format!("spec.devices.{field}"));
        join(&off, with_gate(gate, true)).await.post(&claims("v1"), &sent).await.is(201);
    }
}

#[tokio::test]
async fn a_status_has_fields_only_with_their_gate() {
    let mut reported = allocated(json!({}));
    reported["devices"] = json!([{"driver": "gpu.example", "pool": "p", "device": "d"}]);
    for (gate, status) in [
        (Gate::DRAConsumableCapacity, allocated(json!({"shareID": "01234567-0123-0123-0123-0123456789ab"}))),
        (Gate::DRADeviceBindingConditions, allocated(binding_conditions())),
        (Gate::DRAResourceClaimDeviceStatus, reported),
    ] {
        for enabled in [false, true] {
            let server = Server::with_config(with_gate(gate, enabled)).await;
            for version in VERSIONS {
                server.post(&claims(version), &claim(version, version, json!({}))).await.is(201);
                let path = format!("{}/{version}/status", claims(version));
                let mut stored = server.patch(&path, MERGE, &json!({"status": status})).await.is(200).json();
                // Go serializes `conditions` of a device even if there are none.
                if let Some(devices) = stored["status"].get_mut("devices") {
                    devices[0].as_object_mut().unwrap().remove("conditions");
                }

                let expected = if enabled { status.clone() } else { allocated(json!({})) };
                assert_eq!(stored["status"], expected, "{gate}={enabled}");
            }
        }
    }
}

#[tokio::test]
async fn allocating_needs_the_binding_permission_unless_its_gate_is_off() {
    let status = json!({"status": allocated(json!({}))});
    for (enabled, code) in [(true, 422), (false, 200)] {
        let server = Server::with_config(with_gate(Gate::DRAResourceClaimGranularStatusAuthorization, enabled)).await;
        grant(&server, "plain", &[rule(&["patch"], "resource.k8s.io", &["resourceclaims/status"])]).await;
        for version in VERSIONS {
            server.post(&claims(version), &claim(version, version, json!({}))).await.is(201);
            let path = format!("{}/{version}/status", claims(version));
            as_user_with_type(&server, "plain", "PATCH", &path, MERGE, Some(&status))
                .await
                .is(code);
            server.patch(&path, MERGE, &status).await.is(200);
        }
    }
}

#[tokio::test]
async fn devices_count_as_extended_resources_only_with_their_gate() {
    const QUOTAS: &str = "/api/v1/namespaces/default/resourcequotas";
    for (enabled, code) in [(true, 403), (false, 201)] {
        let server = Server::with_config(with_gate(Gate::DRAExtendedResource, enabled)).await;
        let class = object("v1", "DeviceClass", "gpu", json!({"extendedResourceName": "example.com/gpu"}));
        let class = server.post(CLASSES, &class).await.is(201).json();
        assert_eq!(class["spec"]["extendedResourceName"].is_string(), enabled);

        let _controllers = server.run_controllers("resourcequota-controller");
        let hard = json!({"requests.deviceclass.resource.kubernetes.io/gpu": "1"});
        server
            .post(QUOTAS, &json!({"metadata": {"name": "q"}, "spec": {"hard": hard}}))
            .await
            .is(201);
        server
            .wait_until(&format!("{QUOTAS}/q"), |quota| quota["status"]["used"].is_object())
            .await;

        for version in VERSIONS {
            server
                .post(&claims(version), &claim(version, version, json!({"count": 2})))
                .await
                .is(code);
        }
    }
}

#[tokio::test]
async fn the_scheduler_reads_taint_rules_only_with_their_gate() {
    for enabled in [false, true] {
        let server = Server::with_config(with_gate(Gate::DRADeviceTaintRules, enabled)).await;
        let scheduler = [("impersonate-user", "system:kube-scheduler")];
        let rules = server.call_with("GET", "/apis/resource.k8s.io/v1/devicetaintrules", &scheduler, None::<String>);
        rules.await.is(if enabled { 200 } else { 403 });
    }
}

#[tokio::test]
async fn alpha_fields_are_dropped_by_default() {
    let server = Server::with_config(with_betas()).await;
    for version in VERSIONS {
        let memory = json!({"memory": {"overhead": {"perPod": "1"}}});
        let mut sent = slice(version, version, json!({"nodeAllocatableResources": memory}));
        sent["spec"]["skipNodeOperations"] = json!(["*"]);
        sent["spec"]["partitionTypeAttribute"] = "gpu.example/profile".into();
        let created = server.post(&slices(version), &sent).await.is(201).json();
        assert_eq!(created["spec"], slice(version, version, json!({}))["spec"]);

        let derived = json!([{"name": "gpu.example/numa", "expression": "1"}]);
        let sent = claim(version, version, json!({"allocationMode": "All", "derivedAttributes": derived}));
        let created = server.post(&claims(version), &sent).await.is(201).json();
        assert_eq!(created["spec"], claim(version, version, json!({"allocationMode": "All"}))["spec"]);
    }
}

#[tokio::test]
async fn every_node_of_a_device_for_node_resources_declares_the_feature() {
    let server = Server::with_config(with_gate(Gate::DRANodeAllocatableResources, true)).await;
    for (name, declared) in [("new", json!(["DRANodeAllocatableResources"])), ("old", json!([]))] {
        let node =
            json!({"metadata": {"name": name, "labels": {"age": name}}, "status": {"declaredFeatures": declared}});
        server.post("/api/v1/nodes", &node).await.is(201);
    }

    let selector = |list: &str, key: &str, operator: &str| {
        let requirement = json!({"key": key, "operator": operator, "values": ["new"]});
        json!({"nodeSelectorTerms": [{list: [requirement]}]})
    };
    let unsupported = r#"node "old" does not support DRANodeAllocatableResources feature"#;
    for version in VERSIONS {
        for (field, value, rejection) in [
            ("nodeName", json!("new"), None),
            ("nodeName", json!("old"), Some(unsupported)),
            ("nodeName", json!("gone"), Some(r#"node "gone" not found for device "d""#)),
            ("allNodes", json!(true), Some(unsupported)),
            ("nodeSelector", selector("matchExpressions", "age", "In"), None),
            ("nodeSelector", selector("matchExpressions", "age", "NotIn"), Some(unsupported)),
            ("nodeSelector", selector("matchFields", "metadata.name", "In"), None),
            ("nodeSelector", selector("matchFields", "metadata.name", "NotIn"), Some(unsupported)),
        ] {
            let mut device = json!({"nodeAllocatableResources": {"memory": {"overhead": {"perPod": "1"}}}});
            let mut whole = slice(version, "s", device.clone());
            whole["spec"]["nodeName"] = Value::Null;
            whole["spec"][field] = value.clone();

            device[field] = value;
            let mut per_device = slice(version, "s", device);
            per_device["spec"]["nodeName"] = Value::Null;
            per_device["spec"]["perDeviceNodeSelection"] = true.into();

            for sent in [whole, per_device] {
                let response = server.post(&format!("{}?dryRun=All", slices(version)), &sent).await;
                let message = response.is(if rejection.is_some() { 403 } else { 201 }).message();
                assert!(message.ends_with(rejection.unwrap_or_default()), "{sent}: {message}");
            }
        }
    }
}
