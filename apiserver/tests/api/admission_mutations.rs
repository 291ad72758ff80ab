//! What mutations see, and what later steps of a write see of them.

use kuorum_schema::{Value, json};

use crate::admission_edge_cases::{rule, unreachable_webhook};
use crate::admission_exemptions::enforce;
use crate::custom_resources::{APPLY, create_crd, widget, widget_crd};
use crate::harness::{CONFIG_MAPS, Server, config_map};

const WIDGETS: &str = "/apis/example.com/v1/namespaces/default/widgets";

async fn with_widgets() -> Server {
    let server = Server::start().await;
    create_crd(&server, &widget_crd(json!({"type": "object", "properties": {"size": {"type": "integer"}}}))).await;
    server
}

fn add(path: &str, value: &str) -> Value {
    let expression = format!("[JSONPatch{{op: 'add', path: '{path}', value: {value}}}]");
    json!({"patchType": "JSONPatch", "jsonPatch": {"expression": expression}})
}

async fn mutate_if(server: &Server, condition: &str, mutations: Vec<Value>) {
    let conditions = json!([{"name": "c", "expression": condition}]);
    let policy = json!({"reinvocationPolicy": "Never", "matchConditions": conditions, "mutations": mutations});
    enforce(server, "mutating", policy, json!({})).await;
}

#[tokio::test]
async fn a_mutated_custom_resource_is_pruned_only_when_it_is_stored() {
    let server = with_widgets().await;
    unreachable_webhook(&server, "validating", rule("CREATE", "widgets"), "!has(object.spec.unknown)").await;
    let label = add("/metadata/labels/a", "object.spec.unknown");
    mutate_if(&server, "true", vec![add("/spec/unknown", "'b'"), add("/metadata/labels", "{}"), label]).await;
    server.post(WIDGETS, &widget("w", json!({"size": 1}))).await.is(201);
    let stored = server.get(&format!("{WIDGETS}/w")).await.json();
    assert_eq!((&stored["metadata"]["labels"], &stored["spec"]), (&json!({"a": "b"}), &json!({"size": 1})));
}

#[tokio::test]
async fn mutations_see_the_empty_maps_in_applied_metadata() {
    let server = with_widgets().await;
    mutate_if(&server, "request.name == 'mutated'", vec![add("/metadata/labels/a", "'b'")]).await;
    for (name, labels) in [("mutated", json!({"a": "b"})), ("other", Value::Null)] {
        let mut configuration = widget(name, json!({}));
        configuration["metadata"]["labels"] = json!({});
        let applied = server
            .patch(&format!("{WIDGETS}/{name}?fieldManager=m"), APPLY, &configuration)
            .await;
        assert_eq!(applied.is(201).json()["metadata"]["labels"], labels);
    }
}

#[tokio::test]
async fn an_apply_configuration_needs_an_object_that_fits_its_schema() {
    let server = with_widgets().await;
    let apply = json!({"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": "Object{}"}});
    mutate_if(&server, "true", vec![apply]).await;
    server.post(WIDGETS, &widget("a", json!({"size": 1}))).await.is(201);
    let rejected = server.post(WIDGETS, &widget("b", json!({"size": "large"}))).await.is(403);
    assert!(rejected.message().contains("failed to convert original object"));
}

#[tokio::test]
async fn match_conditions_are_evaluated_again_after_a_mutation() {
    let server = Server::start().await;
    mutate_if(&server, "object.data.a == 'b'", vec![add("/data", "{'c': 'd'}")]).await;
    let rejected = server
        .post(CONFIG_MAPS, &json!({"metadata": {"name": "c"}, "data": {"a": "b"}}))
        .await
        .is(403);
    assert!(rejected.message().ends_with("no such key: a"));
}

#[tokio::test]
async fn policies_see_an_empty_request_uid_and_a_namespace_without_its_kind() {
    let server = Server::start().await;
    let seen = "{'uid': string(dyn(request).uid), 'kind': string(has(dyn(namespaceObject).kind))}";
    mutate_if(&server, "true", vec![add("/data", seen)]).await;
    let created = server.post(CONFIG_MAPS, &config_map("c")).await.is(201).json();
    assert_eq!(created["data"], json!({"uid": "", "kind": "false"}));
}

#[tokio::test]
async fn built_in_params_have_no_kind_and_no_managed_fields() {
    let server = Server::start().await;
    server.post(CONFIG_MAPS, &config_map("params")).await.is(201);
    let seen = add("/data", "{'seen': string(has(params.kind) || has(params.metadata.managedFields))}");
    let kind = json!({"apiVersion": "v1", "kind": "ConfigMap"});
    let policy = json!({"reinvocationPolicy": "Never", "paramKind": kind, "mutations": [seen]});
    let binding = json!({"paramRef": {"name": "params", "parameterNotFoundAction": "Deny"}});
    enforce(&server, "mutating", policy, binding).await;
    assert_eq!(server.post(CONFIG_MAPS, &config_map("c")).await.is(201).json()["data"]["seen"], "false");
}

#[tokio::test]
async fn a_patched_job_gets_the_generated_labels_only_if_the_patch_leaves_it_none() {
    let changes_nothing = || add("/spec/suspend", "false");
    let remove = json!({"expression": "[JSONPatch{op: 'remove', path: '/metadata/labels'}]"});
    let removes_labels = || json!({"patchType": "JSONPatch", "jsonPatch": remove});
    for (mutations, template_labels, count) in [
        (vec![changes_nothing()], json!({"a": "b"}), 1),
        (vec![changes_nothing()], Value::Null, 4),
        (vec![add("/metadata/labels", "{'c': 'd'}")], Value::Null, 1),
        (vec![removes_labels()], json!({"a": "b"}), 5),
        (vec![removes_labels(), changes_nothing()], json!({"a": "b"}), 1),
    ] {
        let server = Server::start().await;
        mutate_if(&server, "request.name == 'j'", mutations).await;
        let spec = json!({"restartPolicy": "Never", "containers": [{"name": "c", "image": "i"}]});
        let template = json!({"metadata": {"labels": template_labels}, "spec": spec});
        let job = json!({"metadata": {"name": "j"}, "spec": {"template": template}});

        let created = server.post("/apis/batch/v1/namespaces/default/jobs", &job).await.is(201).json();
        let labels = &created["metadata"]["labels"];
        assert_eq!(labels.as_object().unwrap().len(), count, "{labels}");
    }
}
