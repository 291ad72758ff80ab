//! Which webhooks and policies apply to the admission configuration itself.

use futures_util::future::join_all;
use kuorum_schema::{Value, json};

use crate::admission_edge_cases::{ADMISSION, rule, store_unreadable, unreachable_webhook};
use crate::harness::{MERGE, Server};

const WEBHOOK_KINDS: [(&str, &str); 2] = [
    ("MutatingWebhookConfiguration", "mutatingwebhookconfigurations"),
    ("ValidatingWebhookConfiguration", "validatingwebhookconfigurations"),
];

/// Creates the policy `p` and its binding, for everything that admission sees. `phase` is `validating` or `mutating`.
pub async fn enforce(server: &Server, phase: &str, mut policy: Value, mut binding: Value) {
    policy["matchConstraints"] = json!({"resourceRules": [rule("*", "*")]});
    binding["policyName"] = json!("p");
    for (resource, spec) in [("admissionpolicies", policy), ("admissionpolicybindings", binding)] {
        let object = json!({"metadata": {"name": "p"}, "spec": spec});
        server.post(&format!("{ADMISSION}/{phase}{resource}"), &object).await.is(201);
    }
}

async fn deny_everything(server: &Server) {
    let policy = json!({"validations": [{"expression": "false", "message": "frozen"}]});
    enforce(server, "validating", policy, json!({"validationActions": ["Deny"]})).await;
}

fn named(name: &str) -> Value {
    json!({"metadata": {"name": name}})
}

#[tokio::test]
async fn a_validating_policy_guards_webhook_configurations_against_every_verb() {
    for (kind, resource) in WEBHOOK_KINDS {
        let server = Server::start().await;
        let collection = format!("{ADMISSION}/{resource}");
        let mut object = server.post(&collection, &named("w")).await.is(201).json();
        deny_everything(&server).await;
        object["metadata"]["labels"] = json!({"a": "b"});

        let path = format!("{collection}/w");
        let labels = json!({"name": "w", "labels": {"a": "b"}});
        let applied = json!({"apiVersion": "admissionregistration.k8s.io/v1", "kind": kind, "metadata": labels});

        for response in [
            server.post(&collection, &named("other")).await,
            server.put(&path, &object).await,
            server.patch(&path, MERGE, &applied).await,
            server
                .patch(&format!("{path}?fieldManager=test"), "application/apply-patch+yaml", &applied)
                .await,
            server.delete(&path).await,
            server.delete(&collection).await,
        ] {
            assert!(response.is(422).message().ends_with("denied request: frozen"), "{kind}");
        }
    }
}

#[tokio::test]
async fn a_mutating_policy_changes_webhook_configurations_and_no_policy() {
    let server = Server::start().await;
    let expression = "Object{metadata: Object.metadata{labels: {'seen': 'yes'}}}";
    let mutation = json!({"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": expression}});
    enforce(&server, "mutating", json!({"reinvocationPolicy": "Never", "mutations": [mutation]}), json!({})).await;

    for (_, resource) in WEBHOOK_KINDS {
        let created = server
            .post(&format!("{ADMISSION}/{resource}"), &named("w"))
            .await
            .is(201)
            .json();
        assert_eq!(created["metadata"]["labels"], json!({"seen": "yes"}));
    }

    deny_everything(&server).await;
    let policy = server
        .get(&format!("{ADMISSION}/validatingadmissionpolicies/p"))
        .await
        .is(200)
        .json();
    assert!(policy["metadata"]["labels"].is_null());
}

#[tokio::test]
async fn a_broken_policy_and_then_a_broken_webhook_can_be_deleted() {
    let server = Server::start().await;
    unreachable_webhook(&server, "validating", rule("*", "*"), "true").await;
    deny_everything(&server).await;
    for resource in ["admissionpolicies/p", "admissionpolicybindings/p", "webhookconfigurations/down"] {
        server.delete(&format!("{ADMISSION}/validating{resource}")).await.is(200);
    }
}

#[tokio::test]
async fn a_policy_that_cannot_be_decrypted_guards_webhook_configurations() {
    let server = Server::start().await;
    store_unreadable(&server, "admissionregistration.k8s.io/validatingadmissionpolicies/lost").await;
    for (_, resource) in WEBHOOK_KINDS {
        server.post(&format!("{ADMISSION}/{resource}"), &named("w")).await.is(500);
    }
}

#[tokio::test]
async fn concurrent_writes_of_webhook_configurations_all_succeed() {
    let server = Server::start().await;
    let collection = format!("{ADMISSION}/validatingwebhookconfigurations");
    let objects = Vec::from_iter((0..300).map(|number| named(&format!("w{number}"))));
    for response in join_all(objects.iter().map(|object| server.post(&collection, object))).await {
        response.is(201);
    }

    server.delete(&collection).await.is(200);
    assert_eq!(server.get(&collection).await.json()["items"], json!([]));
}
