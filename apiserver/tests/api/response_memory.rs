//! Responses in indented JSON, YAML and CBOR are encoded while they are sent, with the same bytes as when encoded
//! whole.

use http::Request;
use http_body_util::BodyExt;
use kuorum_apiserver_access::auth::ClientConnection;
use kuorum_apiserver_http::body::Payload;
use kuorum_apiserver_options::Config;
use kuorum_schema::{Value, cbor, codec, json, yaml};

use crate::audit::audited;
use crate::custom_resources::{create_crd, widget, widget_crd};
use crate::harness::{CONFIG_MAPS, MERGE, Server, config_map, without_service_accounts};

const WIDGETS: &str = "/apis/example.com/v1/namespaces/default/widgets";
const INDENTED: &str = "application/json;pretty=1";
const YAML: &str = "application/yaml";
const CBOR: &str = "application/cbor";
const TABLE: &str = ";as=Table;g=meta.k8s.io;v=v1";
const METADATA: &str = ";as=PartialObjectMetadataList;g=meta.k8s.io;v=v1";
const PART_BYTES_MAX: usize = 512 << 10;

/// Returns a Widget of 40 KB that takes over 1 MB when it is indented.
fn deep_widget(name: &str) -> Value {
    let leaves = json!([vec![0; 5000], "line\n".repeat(5000)]);
    widget(name, (0..100).fold(leaves, |inner, _| json!({"a": inner})))
}

async fn create_widgets(server: &Server) {
    create_crd(server, &widget_crd(json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true}))).await;
    for name in ["a", "b"] {
        server.post(WIDGETS, &deep_widget(name)).await.is(201);
    }
}

/// Sends a request, and checks that its response is long and is generated in short parts.
async fn assert_streamed(server: &Server, [method, path, accept]: [&str; 3], body: Option<Value>) {
    let content_type = if method == "PATCH" { MERGE } else { "application/json" };
    let request = Request::builder()
        .method(method)
        .uri(path)
        .header("authorization", "Bearer admin-token");

    let payload = Payload::from(bytes::Bytes::from(body.map(|body| body.to_string()).unwrap_or_default()));
    let request = request
        .header("accept", accept)
        .header("content-type", content_type)
        .body(payload)
        .unwrap();
    let mut response = server
        .app
        .handle(ClientConnection::new(([127, 0, 0, 1], 1).into(), Vec::new()).into(), request)
        .await;
    let case = format!("{method} {path} as {accept}: {}", response.status());
    assert!(response.status().is_success(), "{case}");
    assert_eq!(http_body::Body::size_hint(response.body()).exact(), None, "{case}: the body was encoded whole");

    let mut bytes = 0;
    while let Some(frame) = response.body_mut().frame().await {
        let len = frame.unwrap().into_data().map_or(0, |part| bytes::Buf::remaining(&part));
        assert!(len <= PART_BYTES_MAX, "{case}: a part of {len} bytes");
        bytes += len;
    }
    assert!(bytes > 2 << 20, "{case}: only {bytes} bytes");
}

#[tokio::test]
async fn every_response_with_a_deep_object_is_sent_in_parts() {
    let server = Server::start().await;
    create_widgets(&server).await;
    let one = format!("{WIDGETS}/a");
    let [created, deleted] = [WIDGETS; 2].map(|path| format!("{path}?dryRun=All"));

    for format in [INDENTED, YAML] {
        let double = |mut object: Value| {
            object["spec"]["b"] = object["spec"]["a"].clone();
            object
        };
        assert_streamed(&server, ["POST", &created, format], Some(double(deep_widget("c")))).await;
        assert_streamed(&server, ["PATCH", &one, format], Some(json!({"spec": double(deep_widget("a"))["spec"]})))
            .await;
        assert_streamed(&server, ["PUT", &one, format], Some(server.get(&one).await.json())).await;
        assert_streamed(&server, ["DELETE", &deleted, format], None).await;

        for path in [WIDGETS, &one] {
            assert_streamed(&server, ["GET", path, format], None).await;
            assert_streamed(
                &server,
                ["GET", &format!("{path}?includeObject=Object"), &format!("{format}{TABLE}")],
                None,
            )
            .await;
        }
    }

    // A watch is never indented.
    let watch = server
        .get(&format!("{WIDGETS}?watch=1&timeoutSeconds=1&pretty=true"))
        .await
        .is(200);
    assert!(watch.body.len() < 200_000);
}

#[tokio::test]
async fn an_audited_response_is_sent_in_parts_and_recorded_compactly() {
    let policy = "omitStages: [RequestReceived]\nrules: [{level: RequestResponse, users: [admin], verbs: [list]}]";
    let audited = audited(policy).await;
    create_widgets(&audited.server).await;
    for format in [INDENTED, YAML] {
        assert_streamed(&audited.server, ["GET", WIDGETS, format], None).await;
        assert_eq!(audited.take_one()["responseObject"]["items"][1]["spec"], deep_widget("b")["spec"]);
    }
}

#[tokio::test]
async fn lists_have_the_bytes_of_their_whole_encoding() {
    let gates = vec!["CBORServingAndStorage=true".to_owned()];
    let server = Server::with_config(Config { feature_gates: gates, ..without_service_accounts() }).await;
    create_widgets(&server).await;
    for index in 0..30 {
        server.post(CONFIG_MAPS, &config_map(&format!("c{index}"))).await.is(201);
    }

    let page = format!("{CONFIG_MAPS}?limit=1");
    let empty = format!("{CONFIG_MAPS}?labelSelector=none");
    let get = async |path: &str, accept: String| {
        server
            .call_with("GET", path, &[("accept", &accept)], None::<&str>)
            .await
            .is(200)
            .body
    };

    // The rows of ClusterRoles have no age, which could change between two requests.
    let roles = "/apis/rbac.authorization.k8s.io/v1/clusterroles?limit=3";
    let objects = [WIDGETS, CONFIG_MAPS, &page, &empty]
        .into_iter()
        .flat_map(|path| [(path, ""), (path, METADATA)]);

    for (path, view) in objects.chain([(roles, TABLE), (&*empty, TABLE)]) {
        // Pin the revision, which a controller's write could advance.
        let revision = server.get(path).await.json()["metadata"]["resourceVersion"]
            .as_str()
            .unwrap()
            .to_owned();

        let separator = if path.contains('?') { '&' } else { '?' };
        let path = format!("{path}{separator}resourceVersion={revision}&resourceVersionMatch=Exact");
        let compact = get(&path, format!("application/json{view}")).await;
        let list = codec::parse(&compact).unwrap();
        let mut indented = Vec::new();
        let mut binary = Vec::new();
        codec::pretty(&compact, &mut indented);
        cbor::encode(&list, &mut binary);

        let encodings = [(INDENTED, indented), (YAML, yaml::write(&list).into_bytes()), (CBOR, binary)];
        for (format, whole) in encodings.into_iter().filter(|(format, _)| (*format, view) != (CBOR, TABLE)) {
            assert!(get(&path, format!("{format}{view}")).await == whole, "{path} as {format}{view}");
        }
    }
}
