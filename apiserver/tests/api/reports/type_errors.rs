//! Values of the wrong type, in each kind of request.

use kuorum_schema::json;

use super::{DEPLOYMENTS, STRATEGIC, deployment, format_status, start};
use crate::harness::{CONFIG_MAPS, MERGE, config_map};

/// A tool writes an unquoted hash that happens to be a number.
#[tokio::test]
async fn a_number_in_a_config_map() {
    let server = start().await;
    server.post(CONFIG_MAPS, &config_map("a")).await.is(201);
    let path = format!("{CONFIG_MAPS}/a");

    for (data, expected) in [
        (json!({"z": "t", "hash": 340914}), r#""map[data:map[hash:340914 z:t]]": cannot convert int64 to string"#),
        (json!({"on": true}), r#""map[data:map[on:true]]": unrecognized type: string"#),
        (json!({"v": 1.1}), r#""map[data:map[v:1.1]]": unrecognized type: string"#),
    ] {
        let rejected = server.patch(&path, STRATEGIC, &json!({"data": data})).await;
        assert_eq!(
            format_status(&rejected),
            format!(r#"422 Invalid:  "" is invalid: patch: Invalid value: {expected}"#)
        );
    }

    let rejected = format_status(&server.patch(&path, MERGE, &json!({"data": {"hash": 340914}})).await);
    assert!(rejected.contains(r#"Invalid value: "{\"apiVersion\":\"v1\",\"data\":{\"hash\":340914,"#), "{rejected}");
    assert!(rejected.ends_with("json: cannot unmarshal number into Go struct field ConfigMap.data of type string"));

    let rejected = format_status(
        &server
            .post(CONFIG_MAPS, &json!({"metadata": {"name": "b"}, "data": {"hash": 340914}}))
            .await,
    );
    assert_eq!(
        rejected,
        r#"400 BadRequest: ConfigMap in version "v1" cannot be handled as a ConfigMap: json: cannot unmarshal number into Go struct field ConfigMap.data of type string"#
    );

    let mut configuration = config_map("a");
    configuration["data"] = json!({"hash": 340914});
    let rejected = format_status(&server.apply(&path, "x", &configuration).await);
    assert!(
        rejected.ends_with(".data.hash: expected string, got &value.valueUnstructured{Value:340914}"),
        "{rejected}"
    );
}

#[tokio::test]
async fn replicas_of_the_wrong_type() {
    let server = start().await;
    server.post(DEPLOYMENTS, &deployment("d", json!({}))).await.is(201);
    let path = format!("{DEPLOYMENTS}/d");
    for (replicas, expected) in [
        (r#""3""#, r#""map[spec:map[replicas:3]]": unrecognized type: int32"#),
        ("2.5", r#""map[spec:map[replicas:2.5]]": cannot convert float64 to int32"#),
    ] {
        let patch = format!(r#"{{"spec":{{"replicas":{replicas}}}}}"#);
        let rejected = server
            .call_with("PATCH", &path, &[("content-type", STRATEGIC)], Some(patch))
            .await;
        assert!(format_status(&rejected).ends_with(expected), "{}", format_status(&rejected));
    }

    let integral_float = r#"{"spec":{"replicas":2.0}}"#;
    let patched = server
        .call_with("PATCH", &path, &[("content-type", STRATEGIC)], Some(integral_float))
        .await
        .is(200);
    assert_eq!(patched.json()["spec"]["replicas"], 2);

    let expected = "json: cannot unmarshal number 2.0 into Go struct field DeploymentSpec.spec.replicas of type int32";
    let add = r#"[{"op":"add","path":"/spec/replicas","value":2.0}]"#;
    for (kind, patch) in [(MERGE, integral_float), (super::JSON_PATCH, add)] {
        let rejected = format_status(&server.call_with("PATCH", &path, &[("content-type", kind)], Some(patch)).await);
        assert!(rejected.contains(r#"\"replicas\":2.0"#) && rejected.ends_with(expected), "{rejected}");
    }
}

#[tokio::test]
async fn quoted_default_mode() {
    let server = start().await;
    let mut quoted = deployment("e", json!({}));
    quoted["spec"]["template"]["spec"]["volumes"] =
        json!([{"name": "v", "configMap": {"name": "a", "defaultMode": "0644"}}]);

    let rejected = server.post(DEPLOYMENTS, &quoted).await.is(400).message();
    assert!(
        rejected.ends_with(
            "ConfigMapVolumeSource.spec.template.spec.volumes.VolumeSource.configMap.defaultMode of type int32"
        ),
        "{rejected}"
    );
}
