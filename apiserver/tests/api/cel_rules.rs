//! CEL rules, ratcheting and defaults of CRDs, and CEL in admission policies, through the whole front-end.

use kuorum_schema::{Value, json};
use kuorum_test_support::wait::until_true;

use crate::harness::{CONFIG_MAPS, MERGE, Server, TestResponse, config_map};
use crate::reports::warnings;

const THINGS: &str = "/apis/example.org/v1/namespaces/default/things";
const THING: &str = "/apis/example.org/v1/namespaces/default/things/t";

fn versions(spec: &Value) -> Value {
    json!([{"name": "v1", "served": true, "storage": true,
        "schema": {"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}}}])
}

fn thing(spec: &Value) -> Value {
    json!({"apiVersion": "example.org/v1", "kind": "Thing", "metadata": {"name": "t"}, "spec": spec})
}

async fn start_with_schema(spec: &Value) -> Server {
    let server = Server::start().await;
    server.create_crd("things", "Thing", versions(spec)).await;
    server
}

async fn dry_run(server: &Server, path: &str, object: &Value) -> TestResponse {
    server.post(&format!("{path}?dryRun=All"), object).await
}

/// Waits until the creation of `object` is rejected as invalid.
async fn wait_until_rejected(server: &Server, path: &str, object: &Value) {
    until_true("a rejection", async || dry_run(server, path, object).await.code == 422).await;
}

/// Starts a server with an object that was created under the schema `lax` and violates the current schema, `strict`.
async fn start_with_tightened_schema(lax: &Value, spec: &Value, strict: &Value) -> Server {
    let server = start_with_schema(lax).await;
    server.post(THINGS, &thing(spec)).await.is(201);
    let crd = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/things.example.org";
    server
        .patch(crd, MERGE, &json!({"spec": {"versions": versions(strict)}}))
        .await
        .is(200);
    wait_until_rejected(&server, THINGS, &thing(spec)).await;
    server
}

#[tokio::test]
async fn a_union_rule_tests_for_presence_in_both_branches() {
    let rule = "self.on ? has(self.a) : !has(self.a)";
    let server = start_with_schema(&json!({"type": "object", "x-kubernetes-validations": [{"rule": rule}],
        "properties": {"on": {"type": "boolean"}, "a": {"type": "string"}}}))
    .await;
    for valid in [json!({"on": true, "a": "x"}), json!({"on": false})] {
        dry_run(&server, THINGS, &thing(&valid)).await.is(201);
    }

    for invalid in [json!({"on": true}), json!({"on": false, "a": "x"})] {
        let message = dry_run(&server, THINGS, &thing(&invalid)).await.is(422).message();
        assert!(message.ends_with(&format!("failed rule: {rule}")), "{message}");
    }
}

#[tokio::test]
async fn a_policy_tests_for_presence_in_a_branch() {
    let server = Server::start().await;
    let object = |kind: &str, spec: Value| json!({"apiVersion": "admissionregistration.k8s.io/v1", "kind": kind, "metadata": {"name": "p"}, "spec": spec});
    let rule = json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["configmaps"]});
    let policy = json!({"failurePolicy": "Ignore", "matchConstraints": {"resourceRules": [rule]},
        "validations": [{"expression": "object.metadata.name == 'd' ? has(object.data) : true"}]});
    let policies = "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicies";
    server
        .post(policies, &object("ValidatingAdmissionPolicy", policy))
        .await
        .is(201);

    let binding = json!({"policyName": "p", "validationActions": ["Deny"]});
    let bindings = "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicybindings";
    server
        .post(bindings, &object("ValidatingAdmissionPolicyBinding", binding))
        .await
        .is(201);

    let mut map = config_map("d");
    map["data"] = Value::Null;
    wait_until_rejected(&server, CONFIG_MAPS, &map).await;
    map["data"] = json!({"k": "v"});
    server.post(CONFIG_MAPS, &map).await.is(201);
}

#[tokio::test]
async fn rules_on_the_items_of_an_unchanged_list_only_warn() {
    for list_type in ["atomic", "set"] {
        let schema = |rules: Value| {
            json!({"type": "object", "properties": {"n": {"type": "integer"}, "l": {
                "type": "array", "maxItems": 5, "x-kubernetes-list-type": list_type,
                "items": {"type": "string", "maxLength": 5, "x-kubernetes-validations": rules}}}})
        };
        let strict = schema(json!([{"rule": "self != 'bad'"}]));
        let server = start_with_tightened_schema(&schema(json!([])), &json!({"l": ["bad", "a"]}), &strict).await;
        for patch in [json!({"metadata": {"labels": {"a": "b"}}}), json!({"spec": {"n": 1}})] {
            let warnings = warnings(&server.patch(THING, MERGE, &patch).await.is(200));
            assert_eq!(warnings, [r#"299 - "spec.l[0]: Invalid value: \"bad\": failed rule: self != 'bad'""#]);
        }

        for changed in [json!(["bad", "b"]), json!(["a", "bad"])] {
            server.patch(THING, MERGE, &json!({"spec": {"l": changed}})).await.is(422);
        }
    }
}

#[tokio::test]
async fn a_reordered_list_of_type_map_is_unchanged() {
    let lax = json!({"type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["k"],
        "items": {"type": "object", "required": ["k"], "properties": {"k": {"type": "string"}}}});
    let items = |keys: [&str; 3]| json!(keys.map(|key| json!({"k": key})));

    for (keyword, value) in [("maxItems", json!(2)), ("x-kubernetes-validations", json!([{"rule": "self.size() < 3"}]))]
    {
        let mut strict = lax.clone();
        strict[keyword] = value;
        let server = start_with_tightened_schema(&lax, &items(["a", "b", "c"]), &strict).await;
        server
            .patch(THING, MERGE, &json!({"spec": items(["c", "a", "b"])}))
            .await
            .is(200);
        server
            .patch(THING, MERGE, &json!({"spec": items(["c", "a", "d"])}))
            .await
            .is(422);
    }
}

#[tokio::test]
async fn an_embedded_resource_gets_the_defaults_of_its_type_and_metadata() {
    let text = |default: &str| json!({"type": "string", "default": default});
    let labels = json!({"type": "object", "additionalProperties": {"type": "string"}, "default": {"a": "b"}});
    let metadata = json!({"type": "object", "default": {"name": "n", "unknown": 1}, "properties": {"labels": labels}});
    let server = start_with_schema(&json!({"type": "object", "x-kubernetes-embedded-resource": true,
        "properties": {"apiVersion": text("v1"), "kind": text("Pod"), "metadata": metadata}}))
    .await;

    for (sent, kind, metadata) in [
        (json!({}), "Pod", json!({"name": "n", "labels": {"a": "b"}})),
        (json!({"kind": "Secret", "metadata": {"name": "m"}}), "Secret", json!({"name": "m", "labels": {"a": "b"}})),
        (json!({"metadata": {"labels": {"c": "d"}}}), "Pod", json!({"labels": {"c": "d"}})),
    ] {
        let created = dry_run(&server, THINGS, &thing(&sent)).await.is(201).json();
        assert_eq!(created["spec"], json!({"apiVersion": "v1", "kind": kind, "metadata": metadata}));
    }
}
