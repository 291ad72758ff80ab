//! Selectors, Tables and metadata views show the labels that a conversion webhook sets.

use kuorum_schema::{Value, json, protobuf};

use crate::admission_exemptions::enforce;
use crate::custom_resources::CRDS;
use crate::harness::{CONFIG_MAPS, MERGE, TestResponse, config_map};
use crate::webhook_calls::{Fixture, convert, widgets};

const METADATA: &str = "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1";
const METADATA_LIST: &str = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1";
const PROTOBUF_LIST: &str = "application/vnd.kubernetes.protobuf;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1";
const TABLE: &str = "application/json;as=Table;g=meta.k8s.io;v=v1";

/// Stores the widget `a` with the label `shape=stored`, which the webhook changes to `shape=converted`.
async fn start() -> Fixture {
    let fixture = Fixture::start().await;
    fixture.define_widgets().await;
    fixture.serve("/convert", |request| {
        let mut response = convert(request);
        for object in response["convertedObjects"].as_array_mut().unwrap() {
            object["metadata"]["labels"]["shape"] = "converted".into();
        }
        response
    });

    let metadata = json!({"name": "a", "labels": {"shape": "stored"}});
    let widget = json!({"apiVersion": "example.com/v1", "kind": "Widget", "metadata": metadata});
    fixture.server.post(&widgets("v1"), &widget).await.is(201);
    fixture
}

async fn read(fixture: &Fixture, version: &str, suffix: &str, accept: &str) -> TestResponse {
    let path = format!("{}{suffix}", widgets(version));
    fixture
        .server
        .call_with("GET", &path, &[("accept", accept)], None::<String>)
        .await
}

fn events(response: TestResponse) -> Vec<Value> {
    let text = String::from_utf8(response.is(200).body).unwrap();
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

#[tokio::test]
async fn every_view_shows_the_labels_of_the_requested_version() {
    for (suffix, accept, object) in [
        ("/a", METADATA, ""),
        ("/a", TABLE, "/rows/0/object"),
        ("", METADATA_LIST, "/items/0"),
        ("", TABLE, "/rows/0/object"),
        ("?watch=1&timeoutSeconds=1", METADATA, "/object"),
    ] {
        // A new server has cached no conversion.
        let fixture = start().await;
        let response = read(&fixture, "v1beta1", suffix, accept).await.is(200).json();
        let shape = response.pointer(&format!("{object}/metadata/labels/shape"));
        assert_eq!(shape, Some(&json!("converted")), "{suffix} as {accept}");
    }
}

#[tokio::test]
async fn a_protobuf_list_of_metadata_shows_them_too() {
    let fixture = start().await;
    for (version, shape) in [("v1beta1", "converted"), ("v1", "stored")] {
        let body = read(&fixture, version, "", PROTOBUF_LIST).await.is(200).body;
        protobuf::decode_envelope(&body).expect("the envelope has the length of its content");
        assert!(String::from_utf8_lossy(&body).contains(shape), "{version}");
    }
}

#[tokio::test]
async fn selectors_match_the_labels_of_the_requested_version() {
    let fixture = start().await;
    for (version, selector, count) in [
        ("v1beta1", "shape%3Dconverted", 1),
        ("v1beta1", "shape%3Dstored", 0),
        ("v1beta1", "shape!%3Dconverted", 0),
        ("v1", "shape%3Dconverted", 0),
        ("v1", "shape%3Dstored", 1),
    ] {
        for accept in ["application/json", METADATA_LIST] {
            let list = read(&fixture, version, &format!("?labelSelector={selector}"), accept).await;
            assert_eq!(list.is(200).json()["items"].as_array().map_or(0, Vec::len), count, "{selector} in {version}");
        }
    }
}

#[tokio::test]
async fn a_policy_selects_its_params_by_the_labels_of_their_version() {
    for (version, shape, is_selected) in [
        ("v1beta1", "converted", true),
        ("v1beta1", "stored", false),
        ("v1", "converted", false),
        ("v1", "stored", true),
    ] {
        let fixture = start().await;
        let policy = json!({
            "paramKind": {"apiVersion": format!("example.com/{version}"), "kind": "Widget"},
            "validations": [{"expression": "false", "message": "a widget is selected"}],
        });
        let reference = json!({
            "namespace": "default", "selector": {"matchLabels": {"shape": shape}}, "parameterNotFoundAction": "Allow",
        });
        let binding = json!({"validationActions": ["Deny"], "paramRef": reference});
        enforce(&fixture.server, "validating", policy, binding).await;

        let response = fixture.server.post(CONFIG_MAPS, &config_map("c")).await;
        if is_selected {
            let message = response.is(422).message();
            assert!(message.ends_with("a widget is selected"), "{shape} in {version}: {message}");
        } else {
            response.is(201);
        }
    }
}

#[tokio::test]
async fn a_watch_follows_the_converted_labels() {
    let fixture = start().await;
    let path = format!("{}?watch=1&timeoutSeconds=2&labelSelector=shape%3Dconverted,!done", widgets("v1beta1"));
    let watch = fixture.server.watch(&path).await;

    for labels in [json!({"shape": "other"}), json!({"done": "yes"})] {
        let patch = json!({"metadata": {"labels": labels}});
        fixture
            .server
            .patch(&format!("{}/a", widgets("v1")), MERGE, &patch)
            .await
            .is(200);
    }

    let types: Vec<_> = events(watch.await).iter().map(|event| event["type"].clone()).collect();
    assert_eq!(types, ["ADDED", "MODIFIED", "DELETED"]);
}

#[tokio::test]
async fn only_metadata_without_a_selector_is_served_while_the_webhook_fails() {
    let fixture = start().await;
    fixture.serve("/convert", |_| json!({"result": {"status": "Failure", "message": "it is down"}}));

    let list = read(&fixture, "v1beta1", "", METADATA_LIST).await.is(200).json();
    assert_eq!(list["items"][0]["metadata"]["labels"]["shape"], "stored");
    let watched = events(read(&fixture, "v1beta1", "?watch=1&timeoutSeconds=1", METADATA).await);
    assert_eq!(watched[0]["object"]["metadata"]["labels"]["shape"], "stored");

    let message = read(&fixture, "v1beta1", "?labelSelector=shape", METADATA_LIST)
        .await
        .is(500)
        .message();
    assert!(message.contains("it is down"), "{message}");
}

#[tokio::test]
async fn metadata_is_listed_in_time_while_the_webhook_hangs() {
    let fixture = start().await;
    // The kernel accepts its connections, and nothing ever responds.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("https://{}", silent.local_addr().unwrap());
    let patch = json!({"spec": {"conversion": {"webhook": {"clientConfig": {"url": url}}}}});
    fixture
        .server
        .patch(&format!("{CRDS}/widgets.example.com"), MERGE, &patch)
        .await
        .is(200);

    let list = read(&fixture, "v1beta1", "?timeout=4s", METADATA_LIST).await.is(200).json();
    assert_eq!(list["items"][0]["metadata"]["labels"]["shape"], "stored");
}
