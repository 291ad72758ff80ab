//! The `apiVersion`, `kind` and `metadata` of custom resources: keys in another case, and values of another type.

use kuorum_schema::{Value, json};

use super::{APPLY, WIDGETS, create_crd, widget, widget_crd};
use crate::harness::{MERGE, Server};

fn crd_without_pruning() -> Value {
    let mut crd = widget_crd(Value::Null);
    let schema = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
    crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"] = schema;
    crd
}

#[tokio::test]
async fn a_field_named_like_the_version_neither_skips_nor_needs_the_conversion_webhook() {
    let server = Server::start().await;
    let mut crd = crd_without_pruning();
    let v1 = crd["spec"]["versions"][0].clone();
    crd["spec"]["versions"] = json!([v1, {"name": "v2", "served": true, "storage": false, "schema": v1["schema"]}]);

    let missing = json!({"service": {"namespace": "default", "name": "missing"}});
    let webhook = json!({"clientConfig": missing, "conversionReviewVersions": ["v1"]});
    crd["spec"]["conversion"] = json!({"strategy": "Webhook", "webhook": webhook});
    create_crd(&server, &crd).await;
    server.post(WIDGETS, &widget("w", json!({}))).await.is(201);

    let path = format!("{WIDGETS}/w");
    let spoofed = json!({"apiversion": "example.com/v2"});
    let mistyped = json!({"apiVersion": "example.com/v1", "kind": "Widget", "metadata": {"name": "w"}, "Kind": 7});
    server.patch(&path, MERGE, &spoofed).await.is(200);
    for patch_type in [MERGE, APPLY] {
        server
            .patch(&format!("{path}?fieldManager=test"), patch_type, &mistyped)
            .await
            .is(422);
    }

    for path in [path.as_str(), WIDGETS] {
        server.get(path).await.is(200);
        let message = server.get(&path.replace("/v1/", "/v2/")).await.is(500).message();
        assert!(message.contains("conversion webhook"), "{message}");
    }
}

#[tokio::test]
async fn only_the_exact_keys_name_the_type_of_a_body() {
    let server = Server::start().await;
    create_crd(&server, &crd_without_pruning()).await;
    for (members, code) in [
        (r#""apiVersion":"example.com/v1","kind":"Widget","apiversion":"other/v2","KIND":"""#, 201),
        (r#""apiVersion":"example.com/v2","kind":"Widget","apiversion":"example.com/v1""#, 400),
        (r#""apiVersion":"example.com/v1","Kind":"Widget""#, 400),
        (r#""APIVERSION":"example.com/v1","kind":"Widget""#, 400),
        (r#""apiVersion":"example.com/v1","kind":"Widget","Kind":7"#, 400),
    ] {
        for media_type in ["application/json", "application/yaml"] {
            let path = format!("{WIDGETS}?dryRun=All");
            let body = format!(r#"{{{members},"metadata":{{"name":"w"}}}}"#);
            server
                .call_with("POST", &path, &[("content-type", media_type)], Some(body))
                .await
                .is(code);
        }
    }
}

fn embedded(metadata: &Value) -> Value {
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata})
}

fn embedded_schema() -> Value {
    json!({"type": "object", "x-kubernetes-embedded-resource": true, "x-kubernetes-preserve-unknown-fields": true})
}

#[tokio::test]
async fn no_verb_stores_type_or_object_metadata_of_the_wrong_type() {
    let server = Server::start().await;
    create_crd(&server, &widget_crd(json!({"type": "array", "items": embedded_schema()}))).await;
    let stored = server
        .post(WIDGETS, &widget("w", json!([embedded(&json!({}))])))
        .await
        .is(201)
        .json();

    let path = format!("{WIDGETS}/w?fieldManager=test");
    for (field, value, detail) in [
        ("metadata", json!(7), "7: json: cannot unmarshal number into Go value of type v1.ObjectMeta"),
        ("metadata", json!("x"), "\"x\": json: cannot unmarshal string into Go value of type v1.ObjectMeta"),
        ("metadata", json!([1]), "[1]: json: cannot unmarshal array into Go value of type v1.ObjectMeta"),
        ("kind", json!(7), "7: must be a string"),
        ("apiVersion", json!(true), "true: must be a string"),
    ] {
        let mut object = stored.clone();
        object["spec"][0][field] = value.clone();
        let other = widget("other", object["spec"].clone());
        let patch = json!({"spec": object["spec"]});
        for response in [
            server.post(WIDGETS, &other).await.is(400),
            server.put(&path, &object).await.is(400),
            server.patch(&path, MERGE, &patch).await.is(422),
        ] {
            let message = response.message();
            assert!(message.ends_with(&format!("spec[0].{field}: Invalid value: {detail}")), "{message}");
        }

        let applied = server
            .patch(&format!("{path}&force=true"), APPLY, &widget("w", object["spec"].clone()))
            .await;
        assert!(applied.code >= 400, "{applied:?}");

        let mut root = widget("other", json!([]));
        root[field] = value.clone();
        server.post(WIDGETS, &root).await.is(400);
        server.patch(&path, MERGE, &json!({field: value})).await.is(422);
    }
    assert_eq!(server.get(&path).await.json(), stored);
}

#[tokio::test]
async fn stored_metadata_of_the_wrong_type_can_be_read_and_repaired() {
    let server = Server::start().await;
    create_crd(&server, &widget_crd(json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true}))).await;
    server.post(WIDGETS, &widget("w", embedded(&json!(7)))).await.is(201);
    super::update_crd_versions(&server, super::versions(embedded_schema())).await;
    let path = format!("{WIDGETS}/w");
    assert_eq!(server.get(&path).await.is(200).json()["spec"]["metadata"], 7);
    server.patch(&path, MERGE, &json!({"spec": {"metadata": null}})).await.is(200);
}
