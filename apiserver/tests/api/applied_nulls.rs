//! An apply clears a struct that its manager owns by setting it to `null` or `{}`, as from Kubernetes 1.36.3.

use kuorum_schema::{Value, json};

use crate::custom_resources::{APPLY, create_crd, widget, widget_crd};
use crate::harness::{MERGE, Server};

#[tokio::test]
async fn null_clears_a_nullable_field_unless_another_manager_owns_a_part() {
    const PATH: &str = "/apis/example.com/v1/namespaces/default/widgets/w?fieldManager=test";
    let server = Server::start().await;
    let properties = json!({"a": {"type": "integer"}, "b": {"type": "integer"}});
    let part = json!({"type": "object", "nullable": true, "minProperties": 1, "properties": properties});
    create_crd(&server, &widget_crd(json!({"type": "object", "properties": {"part": part}}))).await;
    let apply = async |part: Value| server.patch(PATH, APPLY, &widget("w", json!({"part": part}))).await;
    apply(json!({"a": 1})).await.is(201);
    assert_eq!(apply(Value::Null).await.is(200).json()["spec"], json!({"part": null}));

    apply(json!({"a": 1})).await.is(200);
    server.patch(PATH, MERGE, &json!({"spec": {"part": {"b": 2}}})).await.is(200);
    assert_eq!(apply(Value::Null).await.is(200).json()["spec"], json!({"part": {"b": 2}}));
}

#[tokio::test]
async fn an_emptied_object_becomes_null_or_its_default() {
    const PATH: &str = "/apis/example.com/v1/namespaces/default/widgets/w?fieldManager=test";
    let server = Server::start().await;
    let a = json!({"a": {"type": "integer"}});
    let nullable = json!({"type": "object", "nullable": true, "required": ["a"], "properties": a.clone()});
    let properties = json!({
        "nullable": nullable.clone(),
        "map": {"type": "object", "additionalProperties": nullable},
        "defaulted": {"type": "object", "default": {"a": 7}, "properties": a.clone()},
        "plain": {"type": "object", "properties": a},
    });
    create_crd(&server, &widget_crd(json!({"type": "object", "properties": properties}))).await;
    let apply = async |part: Value| {
        let spec =
            json!({"nullable": part.clone(), "map": {"k": part.clone()}, "defaulted": part.clone(), "plain": part});
        server.patch(PATH, APPLY, &widget("w", spec)).await
    };

    apply(json!({"a": 1})).await.is(201);
    let emptied = apply(json!({})).await.is(200).json();
    assert_eq!(emptied["spec"], json!({"nullable": null, "map": {"k": null}, "defaulted": {"a": 7}, "plain": {}}));
}

#[tokio::test]
async fn null_clears_a_pointer_within_a_list() {
    const PATH: &str = "/api/v1/namespaces/default/podtemplates/t?fieldManager=test";
    let server = Server::start().await;
    let apply = async |hook: Value| {
        let container = json!({"name": "c", "image": "i", "lifecycle": {"preStop": hook}});
        let template = json!({"spec": {"containers": [container]}});
        let object =
            json!({"apiVersion": "v1", "kind": "PodTemplate", "metadata": {"name": "t"}, "template": template});
        server.patch(PATH, APPLY, &object).await
    };
    apply(json!({"exec": {"command": ["true"]}})).await.is(201);
    let cleared = apply(Value::Null).await.is(200).json();
    assert!(cleared["template"]["spec"]["containers"][0]["lifecycle"]["preStop"].is_null(), "{cleared}");
}

#[tokio::test]
async fn null_is_pruned_where_the_schema_has_no_type() {
    const PATH: &str = "/apis/example.com/v1/namespaces/default/widgets/w?fieldManager=test";
    let server = Server::start().await;
    let properties = json!({"any": {"x-kubernetes-preserve-unknown-fields": true}, "text": {"type": "string"}});
    create_crd(&server, &widget_crd(json!({"type": "object", "properties": properties}))).await;
    assert_eq!(
        server
            .patch(PATH, APPLY, &widget("w", json!({"any": null})))
            .await
            .is(201)
            .json()["spec"],
        json!({})
    );
    server.patch(PATH, APPLY, &widget("w", json!({"text": null}))).await.is(422);
}

#[tokio::test]
async fn null_empties_a_status_that_is_not_nullable() {
    const PATH: &str = "/apis/example.com/v1/namespaces/default/widgets/w";
    for (nullable, expected) in [(false, json!({})), (true, Value::Null)] {
        let server = Server::start().await;
        let mut crd = widget_crd(json!({"type": "object"}));
        crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["status"] =
            json!({"type": "object", "nullable": nullable, "properties": {"phase": {"type": "string"}}});
        create_crd(&server, &crd).await;
        server.apply(PATH, "user", &widget("w", json!({}))).await.is(201);

        let apply = async |status: Value| {
            let mut object = widget("w", json!({}));
            object["status"] = status;
            server
                .apply(&format!("{PATH}/status"), "controller", &object)
                .await
                .is(200)
                .json()
        };

        apply(json!({"phase": "Ready"})).await;
        assert_eq!(apply(Value::Null).await["status"], expected);
    }
}
