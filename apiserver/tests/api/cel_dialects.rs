//! CRDs and policies follow the CEL of the release that is served. Each test compares 1.36 with 1.37.

use kuorum_schema::features::Release;
use kuorum_schema::{Value, json};

use crate::admission_edge_cases::ADMISSION;
use crate::admission_exemptions::enforce;
use crate::custom_resources::{CRDS, create_crd, widget, widget_crd};
use crate::harness::{Server, emulating};

const PODS: &str = "/api/v1/namespaces/default/pods?dryRun=All";
const SAME_RESOURCES: &str = "object.spec.containers[0].resources == object.spec.containers[1].resources";

async fn serve(minor: u8) -> Server {
    Server::with_config(emulating(Release::new(minor))).await
}

fn crd_with_rule(rule: &str) -> Value {
    widget_crd(json!({"type": "object", "x-kubernetes-validations": [{"rule": rule}], "properties": {
        "labels": {"type": "object", "additionalProperties": {"type": "string"}},
        "names": {"type": "array", "items": {"type": "string"}},
    }}))
}

/// Returns a Pod whose containers have equal resources in different notations.
fn pod() -> Value {
    let container =
        |name: &str, memory: &str| json!({"name": name, "image": "i", "resources": {"limits": {"memory": memory}}});
    json!({"metadata": {"name": "p"}, "spec": {"containers": [container("a", "1Gi"), container("b", "1073741824")]}})
}

#[tokio::test]
async fn a_rule_is_checked_by_the_release() {
    for (minor, codes) in [(36, [422, 201]), (37, [201, 422])] {
        let server = serve(minor).await;
        let rules = ["has(self.labels.`a/b`)", "self.names.all(name, matches(name, '^a'))"];
        for (rule, code) in rules.into_iter().zip(codes) {
            server.post(&format!("{CRDS}?dryRun=All"), &crd_with_rule(rule)).await.is(code);
        }
    }
}

#[tokio::test]
async fn a_rule_is_evaluated_by_the_release() {
    for (minor, code) in [(36, 422), (37, 201)] {
        let server = serve(minor).await;
        create_crd(&server, &crd_with_rule("'ab'.indexOf('', 9) == 2")).await;
        let path = "/apis/example.com/v1/namespaces/default/widgets";
        server.post(path, &widget("w", json!({}))).await.is(code);
    }
}

#[tokio::test]
async fn a_policy_compares_the_quantities_in_structs_by_value() {
    for (minor, code) in [(36, 422), (37, 201)] {
        let server = serve(minor).await;
        let policy = json!({"validations": [{"expression": format!("object.kind != 'Pod' || {SAME_RESOURCES}")}]});
        enforce(&server, "validating", policy, json!({"validationActions": ["Deny"]})).await;
        server.post(PODS, &pod()).await.is(code);
    }
}

#[tokio::test]
async fn a_mutation_reads_go_values_only_after_match_conditions() {
    for (conditions, expected) in [(json!([]), "false"), (json!([{"name": "c", "expression": "true"}]), "true")] {
        let server = serve(37).await;
        let expression = format!("Object{{metadata: Object.metadata{{labels: {{'same': string({SAME_RESOURCES})}}}}}}");
        let mutation = json!({"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": expression}});
        let policy = json!({"reinvocationPolicy": "Never", "matchConditions": conditions, "mutations": [mutation]});
        enforce(&server, "mutating", policy, json!({})).await;
        assert_eq!(server.post(PODS, &pod()).await.is(201).json()["metadata"]["labels"]["same"], expected);
    }
}

#[tokio::test]
async fn an_empty_list_is_not_a_json_patch_in_any_release() {
    let rule = json!({"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"]});
    let policy = json!({"metadata": {"name": "p"}, "spec": {
        "matchConstraints": {"resourceRules": [rule]}, "reinvocationPolicy": "Never",
        "mutations": [{"patchType": "JSONPatch", "jsonPatch": {"expression": "[]"}}],
    }});
    for minor in [36, 37] {
        let response = serve(minor)
            .await
            .post(&format!("{ADMISSION}/mutatingadmissionpolicies"), &policy)
            .await;
        let message = response.is(422).message();
        assert!(message.ends_with("must evaluate to list(JSONPatch) but got list(dyn)"), "{message}");
    }
}
