//! Wire formats other than JSON: protobuf, CBOR, gzip and watches over WebSocket.

use std::io::Read;

use futures_util::StreamExt;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE, ETAG};
use kuorum_apiserver_options::Config;
use kuorum_schema::features::Release;
use kuorum_schema::{Value, json};
use kuorum_schema::{catalog, cbor, protobuf};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::Role;

use crate::harness::{CONFIG_MAPS, Server, TestResponse, config_map, emulating, without_service_accounts};
use crate::serving::{TLS12_AND_13, connect};
use crate::tls::{Pki, config, start_with};

const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";
const CBOR: &str = "application/cbor";
const PODS: &str = "/api/v1/namespaces/default/pods";

async fn get_with_headers(server: &Server, path: &str, headers: &[(&str, &str)]) -> TestResponse {
    server.call_with("GET", path, headers, None::<String>).await
}

fn content_type(response: &TestResponse) -> &str {
    response.headers[CONTENT_TYPE].to_str().unwrap()
}

fn unzipped(response: &TestResponse) -> Vec<u8> {
    let mut plain = Vec::new();
    flate2::read::GzDecoder::new(&*response.body).read_to_end(&mut plain).unwrap();
    plain
}

#[tokio::test]
async fn discovery_in_protobuf() {
    let server = Server::start().await;
    let accept = format!("{PROTOBUF};g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList");
    let response = get_with_headers(&server, "/apis", &[("accept", &accept)]).await.is(200);
    assert_eq!(content_type(&response), accept);

    let envelope = protobuf::decode_envelope(&response.body).unwrap();
    let schema = catalog().kind("apidiscovery.k8s.io", "v2", "APIGroupDiscoveryList").unwrap();
    let decoded = protobuf::decode(envelope.raw, &schema).unwrap();

    let json = get_with_headers(&server, "/apis", &[("accept", &accept.replace(PROTOBUF, "application/json"))])
        .await
        .is(200);
    let resources = |document: &Value| -> Vec<Value> {
        let versions = document["items"]
            .as_array()
            .unwrap()
            .iter()
            .flat_map(|group| group["versions"].as_array().unwrap());
        versions
            .flat_map(|version| version["resources"].as_array().unwrap())
            .map(|resource| json!([resource["resource"], resource["verbs"], resource["shortNames"]]))
            .collect()
    };
    assert_eq!(resources(&decoded), resources(&json.json()));
    assert_eq!(response.headers[ETAG], json.headers[ETAG]);
}

/// Returns the items of the list of Pods in protobuf, without their `apiVersion` and `kind`.
async fn protobuf_pods(server: &Server, accept: &str) -> Vec<Value> {
    let response = get_with_headers(server, PODS, &[("accept", accept)]).await.is(200);
    assert!(response.body.len() > 128 << 10, "the list must have several parts");
    // A PartialObjectMetadataList has the field numbers of every other list.
    let schema = catalog().kind("", "v1", "PodList").unwrap();
    let list = protobuf::decode(protobuf::decode_envelope(&response.body).unwrap().raw, &schema).unwrap();
    list["items"].as_array().unwrap().clone()
}

#[tokio::test]
async fn long_lists_have_the_same_objects_in_every_format() {
    let server = Server::with_config(without_service_accounts()).await;
    let summary = |pod: &Value| json!([pod["metadata"], pod["spec"]["containers"][0]["env"]]);
    let mut created = Vec::new();

    for number in 30..=110 {
        // The cache holds no message of the last Pod, so its lists are encoded while they are sent.
        let value = "v".repeat(if number == 110 { 1000 } else { 1 });
        let env: Vec<_> = (0..number)
            .map(|at| json!({"name": format!("V{at}"), "value": value}))
            .collect();
        let spec = json!({"containers": [{"name": "c", "image": "i", "env": env}]});
        let pod = json!({"metadata": {"name": format!("p{number:03}")}, "spec": spec});
        created.push(summary(&server.post(PODS, &pod).await.is(201).json()));
        if number < 109 {
            continue;
        }

        let json = server.get(PODS).await.is(200).json();
        assert_eq!(Vec::from_iter(json["items"].as_array().unwrap().iter().map(summary)), created);
        assert_eq!(Vec::from_iter(protobuf_pods(&server, PROTOBUF).await.iter().map(summary)), created);

        let accept = format!("{PROTOBUF};as=PartialObjectMetadataList;g=meta.k8s.io;v=v1");
        let partial = protobuf_pods(&server, &accept).await;
        assert!(partial.iter().map(|pod| &pod["metadata"]).eq(created.iter().map(|pod| &pod[0])));
        let (_, pods) = server.app.resource_named("", "v1", "pods").unwrap();
        assert_eq!(pods.view().unwrap().snapshot().iter().all(|pod| pod.has_cached_message()), number == 109);
    }
}

#[tokio::test]
async fn openapi_is_cached_by_its_hash() {
    let server = Server::start().await;
    let index = get_with_headers(&server, "/openapi/v3", &[]).await.is(200).json();
    let address = index["paths"]["apis/apps/v1"]["serverRelativeURL"].as_str().unwrap().to_owned();
    let plain = get_with_headers(&server, &address, &[]).await.is(200);
    assert_eq!(plain.headers["cache-control"], "public, immutable");

    let zipped = get_with_headers(&server, &address, &[("accept-encoding", "gzip")])
        .await
        .is(200);
    assert_eq!(zipped.headers[CONTENT_ENCODING], "gzip");
    assert_eq!(unzipped(&zipped), plain.body);

    let tag = plain.headers[ETAG].to_str().unwrap();
    assert!(
        get_with_headers(&server, &address, &[("if-none-match", tag)])
            .await
            .is(304)
            .body
            .is_empty()
    );

    let moved = get_with_headers(&server, "/openapi/v3/apis/apps/v1?hash=old", &[])
        .await
        .is(301);
    assert_eq!(moved.headers["location"], address.as_str());

    let accept = "application/com.github.proto-openapi.spec.v3@v1.0+protobuf";
    let message = get_with_headers(&server, &address, &[("accept", accept)]).await.is(200);
    assert_eq!(content_type(&message), "application/com.github.proto-openapi.spec.v3.v1.0+protobuf");
    assert!(message.body.starts_with(b"\x0a\x053.0.0"), "{:?}", &message.body[..8]);
    assert_eq!(message.headers[ETAG], tag);
}

#[tokio::test]
async fn groups_are_discovered_in_cbor_from_1_37() {
    let aggregated = format!("{CBOR};g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList");
    for (minor, code) in [(36, 406), (37, 200)] {
        let feature_gates = vec!["CBORServingAndStorage=true".to_owned()];
        let server = Server::with_config(Config { feature_gates, ..emulating(Release::new(minor)) }).await;
        for (path, accept, kind) in [
            ("/api", CBOR, "APIVersions"),
            ("/apis", CBOR, "APIGroupList"),
            ("/apis", aggregated.as_str(), "APIGroupDiscoveryList"),
            ("/apis/batch", CBOR, "APIGroup"),
        ] {
            let response = get_with_headers(&server, path, &[("accept", accept)]).await.is(code);
            if code == 200 {
                assert_eq!(content_type(&response), accept);
                assert_eq!(cbor::decode(&response.body).unwrap()["kind"], kind);
            }
        }
    }
}

#[tokio::test]
async fn cbor_requires_its_feature_gate() {
    let server = Server::start().await;
    let path = format!("{CONFIG_MAPS}/a");
    get_with_headers(&server, &path, &[("accept", CBOR)]).await.is(406);
    server
        .call_with("POST", CONFIG_MAPS, &[("content-type", CBOR)], Some("x"))
        .await
        .is(415);

    let gates = vec!["CBORServingAndStorage=true".to_owned()];
    let server = Server::with_config(Config { feature_gates: gates, ..without_service_accounts() }).await;
    let mut body = Vec::new();
    cbor::encode(&config_map("a"), &mut body);
    let headers = [("content-type", CBOR), ("accept", CBOR)];
    let created = server.call_with("POST", CONFIG_MAPS, &headers, Some(body)).await.is(201);
    assert_eq!(content_type(&created), CBOR);
    assert_eq!(cbor::decode(&created.body).unwrap(), server.get(&path).await.is(200).json());

    let list = get_with_headers(&server, CONFIG_MAPS, &[("accept", CBOR)]).await.is(200);
    assert_eq!(cbor::decode(&list.body).unwrap()["kind"], "ConfigMapList");
    let resources = get_with_headers(&server, "/apis/batch/v1", &[("accept", CBOR)]).await.is(200);
    assert_eq!(cbor::decode(&resources.body).unwrap()["kind"], "APIResourceList");

    let mut configuration = Vec::new();
    let applied = json!({"apiVersion": "v1", "kind": "ConfigMap", "data": {"applied": "1"}});
    cbor::encode(&applied, &mut configuration);
    let apply = [("content-type", "application/apply-patch+cbor")];
    let applied = server
        .call_with("PATCH", &format!("{path}?fieldManager=me"), &apply, Some(configuration))
        .await;
    assert_eq!(applied.is(200).json()["data"], json!({"k": "v", "applied": "1"}));

    let watch = get_with_headers(&server, &format!("{CONFIG_MAPS}?watch=1&timeoutSeconds=1"), &[("accept", CBOR)])
        .await
        .is(200);
    assert_eq!(content_type(&watch), "application/cbor-seq");
    let first = &watch.body[..cbor::first_item_len(&watch.body).unwrap()];
    assert_eq!(cbor::decode(first).unwrap()["type"], "ADDED");
}

#[tokio::test]
async fn yaml_has_no_watch() {
    let server = Server::start().await;
    let rejected = get_with_headers(&server, &format!("{CONFIG_MAPS}?watch=1"), &[("accept", "application/yaml")])
        .await
        .is(406);
    let rejected = String::from_utf8(rejected.body).unwrap();
    assert!(rejected.contains("application/json;stream=watch"), "{rejected}");
}

/// Reads the head of an HTTP response.
async fn read_head(stream: &mut (impl tokio::io::AsyncRead + Unpin)) -> String {
    use tokio::io::AsyncReadExt;
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap());
    }
    String::from_utf8(head).unwrap()
}

#[tokio::test]
async fn a_watch_over_websocket() {
    use tokio::io::AsyncWriteExt;
    let pki = Pki::new();
    std::fs::write(pki.path("tokens.csv"), "secret,admin,admin,system:masters\n").unwrap();

    let tokens = Some(pki.path("tokens.csv"));
    let running = start_with(Config { token_auth_file: tokens, ..config(&pki) }).await;
    for (accept, binary) in [("application/json", false), (PROTOBUF, true)] {
        let mut stream = connect(&pki, running.address, "localhost", TLS12_AND_13, b"http/1.1")
            .await
            .unwrap();
        let request = format!(
            "GET /api/v1/namespaces?watch=true&timeoutSeconds=1 HTTP/1.1\r\nHost: localhost\r\nOrigin: https://localhost\r\n\
             Authorization: Bearer secret\r\nAccept: {accept}\r\nConnection: keep-alive, Upgrade\r\nUpgrade: websocket\r\n\
             Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
        );
        stream.write_all(request.as_bytes()).await.unwrap();

        let head = read_head(&mut stream).await;
        assert!(head.starts_with("HTTP/1.1 101"), "{head}");
        assert!(head.contains(&derive_accept_key(b"dGhlIHNhbXBsZSBub25jZQ==")), "{head}");

        let mut socket = WebSocketStream::from_raw_socket(stream, Role::Client, None).await;
        let mut events = 0;
        // The watch times out and the connection is closed cleanly.
        while let Some(message) = socket.next().await {
            match message.unwrap() {
                Message::Text(text) if !binary => {
                    let event: Value = serde_json::from_str(&text).unwrap();
                    assert_eq!((&event["type"], &event["object"]["kind"]), (&json!("ADDED"), &json!("Namespace")));
                }
                Message::Binary(event) if binary => assert!(event.starts_with(b"\x0a\x05ADDED")),
                Message::Close(_) => break,
                other => panic!("{other:?}"),
            }
            events += 1;
        }
        assert!(events >= 4, "{events} namespaces");
    }

    running.shutdown.cancel();
    running.task.await.unwrap().unwrap();
}

#[tokio::test]
async fn an_empty_table_has_null_rows_if_its_kind_has_no_printer() {
    let server = Server::start().await;
    let accept = [("accept", "application/json;as=Table;v=v1;g=meta.k8s.io")];
    let rows = async |path: &str| get_with_headers(&server, path, &accept).await.is(200).json()["rows"].clone();
    let ranges = "/api/v1/namespaces/default/limitranges";
    assert_eq!(rows("/api/v1/pods").await, json!([]));
    assert!(rows(ranges).await.is_null());

    server.post(ranges, &json!({"metadata": {"name": "a"}})).await.is(201);
    assert_eq!(rows(ranges).await[0]["cells"][0], "a");
}

#[tokio::test]
async fn duplicate_yaml_keys_are_one_error_or_several_warnings() {
    let server = Server::start().await;
    let yaml = [("content-type", "application/yaml")];
    let body = "metadata:\n  name: a\n  name: b\n  name: c\n";
    let strict = format!("{CONFIG_MAPS}?fieldValidation=Strict");
    let message = server.call_with("POST", &strict, &yaml, Some(body)).await.is(400).message();
    assert!(
        message.contains("yaml: unmarshal errors:\n  line 3: key \"name\" already set in map\n  line 4"),
        "{message}"
    );

    let created = server.call_with("POST", CONFIG_MAPS, &yaml, Some(body)).await.is(201);
    assert_eq!(created.headers.get_all("warning").iter().count(), 2);
}
