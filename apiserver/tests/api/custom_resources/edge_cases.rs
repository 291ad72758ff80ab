//! Unusual CRDs and unusual requests for their objects.

use kuorum_schema::json;

use super::{APPLY, CRDS, WIDGETS, create_crd, widget, widget_crd};
use crate::harness::{MERGE, Server};

#[tokio::test]
async fn every_unknown_and_duplicate_field_is_named_in_order() {
    let server = Server::start().await;
    let embedded =
        json!({"type": "object", "x-kubernetes-embedded-resource": true, "x-kubernetes-preserve-unknown-fields": true});
    create_crd(&server, &widget_crd(json!({"type": "object", "properties": {"inner": embedded}}))).await;

    let body = r#"{"apiVersion": "example.com/v1", "kind": "Widget", "spec": {
        "inner": {"apiVersion": "v1", "kind": "K", "metadata": {"x": 1}, "kept": 1, "kept": 2},
        "z": 1, "z": 2, "y": 3
    }, "metadata": {"name": "a", "w": 1}}"#;
    let rejected = server
        .call_with("POST", &format!("{WIDGETS}?fieldValidation=Strict"), &[], Some(body))
        .await;

    let expected = [
        r#"duplicate field "spec.inner.kept""#,
        r#"duplicate field "spec.z""#,
        r#"unknown field "metadata.w""#,
        r#"unknown field "spec.y""#,
        r#"unknown field "spec.z""#,
        r#"unknown field "spec.inner.metadata.x""#,
    ];
    let message = rejected.is(400).message();
    assert!(message.ends_with(&format!("strict decoding error: {}", expected.join(", "))), "{message}");

    server.post(WIDGETS, &widget("a", json!({}))).await.is(201);
    let patch = r#"[
        {"op": "add", "path": "/spec/a", "value": 1, "note": "x"},
        {"op": "add", "path": "/spec/b", "path": "/spec/c", "value": 1}
    ]"#;

    let path = format!("{WIDGETS}/a?fieldValidation=Strict");
    let headers = [("content-type", "application/json-patch+json")];
    let expected = [
        r#"json patch unknown field "[0].note""#,
        r#"json patch duplicate field "[1].path""#,
        r#"unknown field "spec.a""#,
        r#"unknown field "spec.c""#,
    ];
    let message = server.call_with("PATCH", &path, &headers, Some(patch)).await.is(422).message();
    assert!(message.ends_with(&format!("strict decoding error: {}", expected.join(", "))), "{message}");
}

#[tokio::test]
async fn metadata_that_is_written_through_the_status_of_a_crd_has_a_manager() {
    let server = Server::start().await;
    create_crd(&server, &widget_crd(json!({"type": "object"}))).await;
    let path = format!("{CRDS}/widgets.example.com/status?fieldManager=labeler");
    let crd = server
        .patch(&path, MERGE, &json!({"metadata": {"labels": {"a": "b"}}}))
        .await
        .is(200)
        .json();
    assert_eq!(crd["metadata"]["labels"]["a"], "b");

    let entry = crd["metadata"]["managedFields"]
        .as_array()
        .unwrap()
        .iter()
        .find(|entry| entry["manager"] == "labeler");
    assert_eq!(entry.unwrap()["fieldsV1"]["f:metadata"]["f:labels"]["f:a"], json!({}));
}

#[tokio::test]
async fn a_custom_kind_does_not_take_the_openapi_name_of_a_built_in_type() {
    let server = Server::start().await;
    let mut crd = widget_crd(json!({"type": "boolean"}));
    crd["metadata"] =
        json!({"name": "pods.core.api.k8s.io", "annotations": {"api-approved.kubernetes.io": "unapproved"}});
    crd["spec"]["group"] = json!("core.api.k8s.io");
    crd["spec"]["names"] = json!({"plural": "pods", "kind": "Pod"});
    create_crd(&server, &crd).await;

    let response = server.get("/openapi/v2").await.is(200);
    assert_eq!(
        String::from_utf8_lossy(&response.body)
            .matches(r#""io.k8s.api.core.v1.Pod":"#)
            .count(),
        1
    );

    let document = response.json();
    let spec = |name: &str| document["definitions"][name]["properties"]["spec"].clone();
    assert_eq!(spec("io.k8s.api.core.v1.Pod")["$ref"], "#/definitions/io.k8s.api.core.v1.PodSpec");
    assert_eq!(spec("io.k8s.api.core.v1.Pod_v2")["type"], "boolean");
    let get = &document["paths"]["/apis/core.api.k8s.io/v1/namespaces/{namespace}/pods/{name}"]["get"];
    assert_eq!(get["responses"]["200"]["schema"]["$ref"], "#/definitions/io.k8s.api.core.v1.Pod_v2");
}

#[tokio::test]
async fn a_built_in_group_version_hides_a_crd_without_objects() {
    let server = Server::start().await;
    let mut crd = widget_crd(json!({"type": "object"}));
    crd["metadata"] =
        json!({"name": "widgets.node.k8s.io", "annotations": {"api-approved.kubernetes.io": "unapproved"}});
    crd["spec"]["group"] = json!("node.k8s.io");

    let schema = json!({"openAPIV3Schema": {"type": "object"}});
    crd["spec"]["versions"]
        .as_array_mut()
        .unwrap()
        .push(json!({"name": "v9", "served": true, "schema": schema}));

    create_crd(&server, &crd).await;
    server.get("/apis/node.k8s.io/v1/widgets").await.is(404);
    assert!(
        !server
            .get("/apis/node.k8s.io/v1")
            .await
            .is(200)
            .json()
            .to_string()
            .contains("widgets")
    );

    let object = json!({"apiVersion": "node.k8s.io/v9", "kind": "Widget", "metadata": {"name": "a"}});
    server
        .post("/apis/node.k8s.io/v9/namespaces/default/widgets", &object)
        .await
        .is(201);

    let only_v1 = json!({"spec": {"versions": [crd["spec"]["versions"][0]]}});
    server
        .patch(&format!("{CRDS}/widgets.node.k8s.io"), MERGE, &only_v1)
        .await
        .is(200);
    server.get("/apis/node.k8s.io/v1/namespaces/default/widgets/a").await.is(200);
}

#[tokio::test]
async fn a_null_status_is_accepted() {
    let server = Server::start().await;
    let mut crd = widget_crd(json!({"type": "object"}));
    crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["status"] = json!({"type": "object"});
    create_crd(&server, &crd).await;

    let mut object = widget("a", json!({}));
    server.post(WIDGETS, &object).await.is(201);
    object["status"] = json!(null);
    server
        .patch(&format!("{WIDGETS}/a/status?fieldManager=m"), APPLY, &object)
        .await
        .is(200);

    let cleared = server
        .patch(&format!("{CRDS}/widgets.example.com/status"), MERGE, &json!({"status": null}))
        .await;
    assert_eq!(cleared.is(200).json()["status"]["storedVersions"], json!(["v1"]));
}

#[tokio::test]
async fn a_mistyped_object_is_still_checked_by_its_rules_and_scale_paths() {
    let server = Server::start().await;
    let mut crd = widget_crd(json!({"type": "object", "x-kubernetes-validations": [{"rule": "false"}]}));
    crd["spec"]["versions"][0]["subresources"]["scale"] =
        json!({"specReplicasPath": ".spec.n", "statusReplicasPath": ".status.n"});
    create_crd(&server, &crd).await;

    let mut gadget = widget("a", json!({}));
    gadget["kind"] = json!("Gadget");
    for (object, expected) in [
        (gadget, "must be Widget, spec: Invalid value: failed rule"),
        (widget("a", json!([7])), ".spec.n accessor error: [7] is of the type []interface {}"),
    ] {
        let message = server.post(WIDGETS, &object).await.is(422).message();
        assert!(message.contains(expected), "{message}");
    }
}

#[tokio::test]
async fn applied_metadata_of_an_embedded_resource_is_typed() {
    let server = Server::start().await;
    let embedded =
        json!({"type": "object", "x-kubernetes-embedded-resource": true, "x-kubernetes-preserve-unknown-fields": true});
    create_crd(&server, &widget_crd(embedded)).await;

    for (metadata, code) in [(json!({"creationTimestamp": "soon"}), 422), (json!({"colour": "red"}), 500)] {
        let object = widget("a", json!({"apiVersion": "v1", "kind": "K", "metadata": metadata}));
        let message = server
            .patch(&format!("{WIDGETS}/a?fieldManager=m"), APPLY, &object)
            .await
            .is(code)
            .message();
        assert!(message.contains("spec.metadata"), "{message}");
    }
}

#[tokio::test]
async fn an_object_is_served_as_stored_until_an_update_of_its_crd_affects_it() {
    let server = Server::start().await;
    let spec = |size| json!({"type": "object", "properties": {"size": size}});
    create_crd(&server, &widget_crd(spec(json!({"type": "integer"})))).await;
    server.post(WIDGETS, &widget("a", json!({}))).await.is(201);
    server.post(WIDGETS, &widget("b", json!({"size": 5}))).await.is(201);

    let table = [("accept", "application/json;as=Table;v=v1;g=meta.k8s.io")];
    for (size, expected, unchanged) in [
        (json!({"type": "integer", "maximum": 9}), json!({}), [true, true]),
        (json!({"type": "integer", "default": 3}), json!({"size": 3}), [false, true]),
        (json!({"type": "integer"}), json!({}), [true, true]),
    ] {
        let crd = json!({"spec": {"versions": widget_crd(spec(size))["spec"]["versions"].clone()}});
        server.patch(&format!("{CRDS}/widgets.example.com"), MERGE, &crd).await.is(200);

        // The second round finds the results of the first.
        for _ in 0..2 {
            let items = server.get(WIDGETS).await.is(200).json()["items"].clone();
            assert_eq!((&items[0]["spec"], &items[1]["spec"]), (&expected, &json!({"size": 5})));
            assert_eq!(server.get(&format!("{WIDGETS}/a")).await.is(200).json(), items[0]);
            let rows = server
                .call_with("GET", &format!("{WIDGETS}?includeObject=Object"), &table, None::<String>)
                .await;
            assert_eq!(rows.is(200).json()["rows"][0]["object"], items[0]);
        }

        let (kind, widgets) = server.app.resource_named("example.com", "v1", "widgets").unwrap();
        assert_eq!(
            ["a", "b"].map(|name| widgets.view().unwrap().get("default", name).unwrap().is_unchanged_in(kind.id)),
            unchanged
        );
    }
}
