//! Checks that the size and depth limits are consistent and that work is linear in the request size. With superlinear
//! work, these inputs would take minutes or gigabytes.

use std::assert_matches;

use kuorum_cache_testing::InMemory;
use kuorum_schema::codec::{self, BUILT_IN_DEPTH_MAX, CUSTOM_DEPTH_MAX};
use kuorum_schema::{Value, json};
use kuorum_test_support::wait::Deadline;

use crate::harness::{CONFIG_MAPS, MERGE, Server, TestResponse};
use crate::reports::{APPLY, DEPLOYMENTS, JSON_PATCH, STRATEGIC, deployment, warnings};

const TREES: &str = "/apis/example.org/v1/namespaces/default/trees";
const REVISIONS: &str = "/apis/apps/v1/namespaces/default/controllerrevisions";
const SECRETS: &str = "/api/v1/namespaces/default/secrets";
const OMITTED: &str = "further errors are omitted: the limit is 1000 errors or 1048576 bytes";

fn nested(levels: usize) -> Value {
    (0..levels).fold(json!(1), |inner, _| Value::from_iter([("a", inner)]))
}

fn body(response: &TestResponse) -> Value {
    codec::parse(&response.body).unwrap()
}

fn list(count: usize, item: impl Fn(usize) -> Value) -> Value {
    (0..count).map(item).collect()
}

fn tree(spec: Value) -> Value {
    let mut tree =
        json!({"apiVersion": "example.org/v1", "kind": "Tree", "metadata": {"name": "a", "labels": {"l": "1"}}});
    tree["spec"] = spec;
    tree
}

async fn with_trees(spec: Value) -> Server {
    let server = Server::start().await;
    let properties = json!({"color": {"type": "string"}, "spec": spec});
    let schema = json!({"openAPIV3Schema": {"type": "object", "properties": properties}});
    let version = json!({"name": "v1", "served": true, "storage": true, "schema": schema, "selectableFields": [{"jsonPath": ".color"}]});
    server.create_crd("trees", "Tree", json!([version])).await;
    server
}

fn schemaless() -> Value {
    json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true})
}

/// Creates `object`, which is named `a` and has the label `l`, and then uses every verb and format on it.
async fn exercise(server: &Server, collection: &str, object: &Value, deep_field: &str) {
    let path = format!("{collection}/a");
    server.apply(&path, "first", object).await.is(201);
    let mut read = body(&server.get(&path).await.is(200));
    assert_eq!(read[deep_field], object[deep_field]);

    read["metadata"]["labels"]["put"] = json!("1");
    server.put(&path, &read).await.is(200);
    server
        .patch(&path, MERGE, &json!({"metadata": {"labels": {"merge": "1"}}}))
        .await
        .is(200);

    let test = json!({"op": "test", "path": format!("/{deep_field}"), "value": object[deep_field]});
    server.patch(&path, JSON_PATCH, &json!([test])).await.is(200);
    server.apply(&path, "second", object).await.is(200);

    let yaml = server
        .call_with("GET", &path, &[("accept", "application/yaml")], None::<String>)
        .await
        .is(200);
    let put = server
        .call_with("PUT", &path, &[("content-type", "application/yaml")], Some(yaml.body))
        .await
        .is(200);
    assert_eq!(body(&put)[deep_field], object[deep_field]);

    for accept in [
        "application/json",
        "application/yaml",
        "application/json;as=Table;g=meta.k8s.io;v=v1",
        "application/yaml;as=Table;g=meta.k8s.io;v=v1",
        "application/vnd.kubernetes.protobuf;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1",
    ] {
        let selected = format!("{collection}?labelSelector=l&includeObject=Object");
        let listed = server
            .call_with("GET", &selected, &[("accept", accept)], None::<String>)
            .await
            .is(200);
        assert!(String::from_utf8_lossy(&listed.body).contains("second"), "{accept}");
    }
    server.delete(&path).await.is(200);
}

#[tokio::test]
async fn the_deepest_custom_resource_works_with_every_verb() {
    let server = with_trees(schemaless()).await;
    for levels in [116, 150, CUSTOM_DEPTH_MAX - 1] {
        exercise(&server, TREES, &tree(nested(levels)), "spec").await;
    }

    let too_deep = tree(nested(CUSTOM_DEPTH_MAX));
    for response in [server.post(TREES, &too_deep).await, server.apply(&format!("{TREES}/a"), "m", &too_deep).await] {
        assert!(response.is(400).message().ends_with("exceeded max depth of 256"));
    }
}

#[tokio::test]
async fn the_deepest_built_in_object_works_with_every_verb() {
    let server = Server::start().await;
    let revision = |levels: usize| {
        let metadata = json!({"name": "a", "labels": {"l": "1"}});
        json!({"apiVersion": "apps/v1", "kind": "ControllerRevision", "metadata": metadata, "revision": 1, "data": nested(levels)})
    };
    exercise(&server, REVISIONS, &revision(BUILT_IN_DEPTH_MAX - 1), "data").await;
    let rejected = server.post(REVISIONS, &revision(BUILT_IN_DEPTH_MAX)).await.is(400);
    assert!(rejected.message().ends_with("exceeded max depth of 120"));
}

#[tokio::test]
async fn the_deepest_crd_is_served_and_published() {
    // The schema of `spec` is the eighth level of the CRD.
    let levels = CUSTOM_DEPTH_MAX - 8;
    let map_of = |values: Value, _| Value::from_iter([("type", json!("object")), ("additionalProperties", values)]);
    let server = with_trees((0..levels).fold(json!({"type": "integer"}), map_of)).await;
    exercise(&server, TREES, &tree(nested(levels)), "spec").await;
    assert!(
        server
            .post(TREES, &tree(nested(levels - 1)))
            .await
            .is(422)
            .message()
            .contains("must be of type object")
    );

    for (path, accept) in [
        ("/openapi/v3/apis/example.org/v1", "application/json"),
        ("/openapi/v3/apis/example.org/v1", "application/com.github.proto-openapi.spec.v3@v1.0+protobuf"),
        ("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", "application/yaml"),
    ] {
        let document = server
            .call_with("GET", path, &[("accept", accept)], None::<String>)
            .await
            .is(200);
        assert!(String::from_utf8_lossy(&document.body).contains("color"), "{accept}");
    }

    let crd = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/trees.example.org";
    let protobuf = "application/vnd.kubernetes.protobuf";
    let read = server
        .call_with("GET", crd, &[("accept", protobuf)], None::<String>)
        .await
        .is(200);
    let put = server
        .call_with("PUT", crd, &[("content-type", protobuf)], Some(read.body))
        .await;
    // A controller may have written the status in between.
    assert_matches!(put.code, 200 | 409, "{}", String::from_utf8_lossy(&put.body));
}

#[tokio::test]
async fn the_largest_object_can_be_deleted_one_finalizer_at_a_time() {
    let server = with_trees(schemaless()).await;
    let sized = |bytes: usize| {
        let mut tree = tree(json!({"text": "x".repeat(bytes)}));
        tree["metadata"]["finalizers"] = json!(["a.b/first", "a.b/second"]);
        tree
    };
    let mut bytes = 3 * 1024 * 1024 / 2 - 400;
    let deadline = Deadline::start("an object that fits");
    while server.post(TREES, &sized(bytes)).await.code != 201 {
        deadline.check();
        bytes -= 32;
    }

    let path = format!("{TREES}/a");
    server.delete(&path).await.is(200);
    let grown = server.patch(&path, MERGE, &json!({"color": "red"})).await.is(500);
    assert_eq!(grown.message(), "etcdserver: request is too large");

    for _ in 0..2 {
        server
            .patch(&path, JSON_PATCH, &json!([{"op": "remove", "path": "/metadata/finalizers/0"}]))
            .await
            .is(200);
    }
    server.get(&path).await.is(404);
}

#[tokio::test]
async fn service_node_ports_are_capped_so_that_it_stays_deletable() {
    let server = Server::start().await;
    let ports = |count: usize| list(count, |n| json!({"name": format!("p{n}"), "port": n + 1}));
    let service = json!({"metadata": {"name": "a"}, "spec": {"type": "NodePort", "ports": ports(500)}});
    server.post("/api/v1/namespaces/default/services", &service).await.is(201);
    let path = "/api/v1/namespaces/default/services/a";
    let rejected = server.patch(path, MERGE, &json!({"spec": {"ports": ports(501)}})).await.is(422);
    assert!(rejected.message().ends_with("may not have more than 500 node ports"));
    server.delete(path).await.is(200);
}

#[tokio::test]
async fn an_object_with_many_finalizers_is_deleted_and_changed() {
    let server = Server::start().await;
    let finalizers = list(100_000, |n| json!(format!("a/{n:05}")));
    server
        .post(CONFIG_MAPS, &json!({"metadata": {"name": "a", "finalizers": finalizers}}))
        .await
        .is(201);

    let path = format!("{CONFIG_MAPS}/a");
    server.delete(&path).await.is(200);
    let patched = server.patch(&path, MERGE, &json!({"data": {"k": "v"}})).await.is(200).json();
    assert_eq!(patched["metadata"]["finalizers"], finalizers);
}

#[tokio::test]
async fn all_terms_on_one_field_must_hold() {
    let server = Server::start().await;
    for (name, kind) in [("a", "x"), ("b", "y"), ("c", "z")] {
        server
            .post(SECRETS, &json!({"metadata": {"name": name}, "type": kind}))
            .await
            .is(201);
    }

    let many: String = (0..4000).map(|n| format!("type!={n},")).collect();
    for (terms, expected) in [
        ("type!=x,type!=y", &["c"][..]),
        ("type=x,type=x", &["a"]),
        ("type=x,type=x,type=y", &[]),
        ("type=x,type!=x", &[]),
    ] {
        let listed = server
            .get(&format!("{SECRETS}?fieldSelector={many}{terms}"))
            .await
            .is(200)
            .json();
        let names: Vec<&str> = listed["items"]
            .as_array()
            .unwrap()
            .iter()
            .filter_map(|item| item["metadata"]["name"].as_str())
            .collect();
        assert_eq!(names, expected, "{terms}");
    }
}

#[tokio::test]
async fn errors_with_large_values_are_truncated() {
    let server = Server::start().await;
    let owner = |n| json!({"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": format!("{n}"), "controller": true});
    let owned = json!({"metadata": {"name": "a", "ownerReferences": list(20_000, owner)}});
    let claims = deployment("a", json!({"resources": {"claims": list(50_000, |n| json!({"name": format!("c{n}")}))}}));
    for (path, object) in [(CONFIG_MAPS, owned), (DEPLOYMENTS, claims)] {
        let rejected = server.post(path, &object).await.is(422);
        assert!(rejected.body.len() < 8 << 20, "{}", rejected.body.len());
        assert!(rejected.message().contains(OMITTED));
    }
}

#[tokio::test]
async fn conflicts_under_a_long_key_are_truncated() {
    let server = with_trees(schemaless()).await;
    let spec = |value: u8| {
        let fields: Value = (0..20_000).map(|n| (format!("f{n}"), value)).collect();
        tree(Value::from_iter([("k".repeat(300_000), fields)]))
    };
    let path = format!("{TREES}/a");
    server.apply(&path, "first", &spec(1)).await.is(201);
    let message = server.apply(&path, "second", &spec(2)).await.is(409).message();
    assert!(message.starts_with("Apply failed with 20000 conflicts") && message.ends_with(OMITTED));
}

#[tokio::test]
async fn duplicate_key_warnings_are_bounded() {
    let server = Server::start().await;
    let yaml = format!("apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: a}}\ndata:\n{}", "  k: v\n".repeat(200_000));
    let path = format!("{CONFIG_MAPS}/a?fieldManager=m");
    let applied = server
        .call_with("PATCH", &path, &[("content-type", APPLY)], Some(yaml))
        .await
        .is(201);
    let warnings = warnings(&applied);
    assert!(warnings.len() < 200 && warnings[1].contains("line 7"), "{warnings:?}");
}

#[tokio::test]
async fn repeated_strategic_merges_into_one_item_are_bounded() {
    let server = Server::start().await;
    let env = list(2000, |n| json!({"name": format!("e{n}")}));
    server.post(DEPLOYMENTS, &deployment("a", json!({"env": env}))).await.is(201);

    let patch = |times: usize| {
        let containers = list(times, |_| json!({"name": "c", "env": [{"name": "e0", "value": "v"}]}));
        json!({"spec": {"template": {"spec": {"containers": containers}}}})
    };
    let path = format!("{DEPLOYMENTS}/a");
    server.patch(&path, STRATEGIC, &patch(3)).await.is(200);
    assert_eq!(
        server.patch(&path, STRATEGIC, &patch(1000)).await.is(413).message(),
        "Request entity too large: items with the same name exceed the limit of 16 times the size of their list"
    );
}

#[tokio::test]
async fn the_error_for_a_review_does_not_grow_with_its_metadata() {
    let server = Server::start().await;
    let same = vec![json!({}); 20_000];
    let distinct = (0..20_000).map(|uid| json!({"uid": uid.to_string()})).collect();
    for (owners, bytes_max) in [(same, 2 << 10), (distinct, 1 << 20)] {
        let review = json!({"metadata": {"ownerReferences": owners}, "spec": {"resourceAttributes": {"verb": "get"}}});
        let rejected = server
            .post("/apis/authorization.k8s.io/v1/selfsubjectaccessreviews", &review)
            .await
            .is(422);
        assert!(rejected.message().ends_with("must be empty"));
        assert!(rejected.body.len() < bytes_max, "{} bytes", rejected.body.len());
    }
}

#[tokio::test]
async fn the_store_raises_the_size_limit_up_to_that_of_etcds_client() {
    let server = Server::start().await;
    let cache = server.cache.memory_backend().unwrap();
    let sized =
        |bytes: usize| json!({"metadata": {"generateName": "a"}, "revision": 1, "data": {"text": "x".repeat(bytes)}});

    cache.set_request_limit(1_900_000);
    server.post(REVISIONS, &sized(1_800_000)).await.is(201);
    assert_eq!(server.post(REVISIONS, &sized(2_000_000)).await.is(500).message(), "etcdserver: request is too large");

    cache.set_request_limit(10 << 20);
    let message = server.post(REVISIONS, &sized(2_200_000)).await.is(500).message();
    assert!(message.contains("trying to send message larger than max"), "{message}");
}
