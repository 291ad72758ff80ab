//! What the drills' webhooks have in common: their response, and the objects and files that refer to them.

use serde_json::{Value, json};

pub const CRDS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";

/// Allows and converts everything. Each kind of review ignores the fields of the others.
pub fn approve(review: &Value) -> Value {
    let request = &review["request"];
    let mut objects = request["objects"].as_array().cloned().unwrap_or_default();
    for object in &mut objects {
        object["apiVersion"] = request["desiredAPIVersion"].clone();
    }

    json!({
        "apiVersion": review["apiVersion"],
        "kind": review["kind"],
        "response": {"uid": request["uid"], "allowed": true, "convertedObjects": objects, "result": {"status": "Success"}},
        "status": {"allowed": true},
    })
}

/// Returns the webhook `NAME.example.com`, which reviews new ConfigMaps.
pub fn admission_webhook(name: &str, client_config: &Value) -> Value {
    json!({
        "name": format!("{name}.example.com"),
        "clientConfig": client_config,
        "rules": [{"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"]}],
        "sideEffects": "None",
        "admissionReviewVersions": ["v1"],
    })
}

/// Returns the CRD `orders.example.com`, whose version v2 needs the webhook.
pub fn converted_crd(client_config: &Value) -> Value {
    let schema = json!({"openAPIV3Schema": {"type": "object"}});
    let version = |name: &str| json!({"name": name, "served": true, "storage": name == "v1", "schema": schema});
    let webhook = json!({"conversionReviewVersions": ["v1"], "clientConfig": client_config});
    json!({
        "metadata": {"name": "orders.example.com"},
        "spec": {
            "group": "example.com",
            "scope": "Namespaced",
            "names": {"plural": "orders", "kind": "Order"},
            "versions": [version("v1"), version("v2")],
            "conversion": {"strategy": "Webhook", "webhook": webhook},
        },
    })
}

pub fn new_order() -> Value {
    json!({"apiVersion": "example.com/v2", "kind": "Order", "metadata": {"generateName": "order-"}})
}

/// Returns the kubeconfig for a webhook that a flag names.
pub fn kubeconfig(client_config: &Value) -> Value {
    let cluster = json!({"server": client_config["url"], "certificate-authority-data": client_config["caBundle"]});
    json!({
        "clusters": [{"name": "a", "cluster": cluster}],
        "contexts": [{"name": "a", "context": {"cluster": "a"}}],
        "current-context": "a",
    })
}
