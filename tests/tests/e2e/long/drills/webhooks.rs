//! The incidents that a slow webhook causes.

use std::fs;
use std::time::Duration;

use anyhow::Result;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kuorum_apiserver_testing::https::{MockResponses, TestServer};
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use super::Finding;
use super::scene::{Scene, USER, finish};

const DELAY: Duration = Duration::from_millis(700);

/// A server that allows and converts everything, slowly at `/slow` and at once at `/fast`.
struct Webhooks {
    server: TestServer,
    _runtime: Runtime,
}

impl Webhooks {
    fn start() -> Result<Self> {
        let responses = MockResponses::default();
        responses.set_handler("/fast", |review| respond(&review.to_string()));
        responses.set_handler("/slow", |review| {
            std::thread::sleep(DELAY);
            respond(&review.to_string())
        });
        let runtime = Runtime::new()?;
        Ok(Webhooks {
            server: runtime.block_on(TestServer::start(responses)),
            _runtime: runtime,
        })
    }

    fn client_config(&self, path: &str) -> Value {
        json!({"url": format!("{}{path}", self.server.url), "caBundle": STANDARD.encode(&self.server.ca_pem)})
    }
}

/// Each kind of review ignores the fields of the others.
fn respond(review: &str) -> (u16, String) {
    let review: Value = serde_json::from_str(review).unwrap_or_default();
    let request = &review["request"];
    let mut objects = request["objects"].as_array().cloned().unwrap_or_default();
    for object in &mut objects {
        object["apiVersion"] = request["desiredAPIVersion"].clone();
    }

    let response = json!({
        "apiVersion": review["apiVersion"],
        "kind": review["kind"],
        "response": {"uid": request["uid"], "allowed": true, "convertedObjects": objects, "result": {"status": "Success"}},
        "status": {"allowed": true},
    });
    (200, response.to_string())
}

fn expect_webhook(scene: &Scene, webhook: &str, request: impl FnMut() -> Result<()>) -> Result<()> {
    let logged = format!("the {webhook} is slow");
    scene.expect(
        &Finding {
            words: &[&logged],
            log: "apiserver-2",
            logged: &logged,
            consequences: &[],
        },
        request,
    )?;

    let line = scene.cluster.wait_for_log("apiserver-2", "slow request")?;
    anyhow::ensure!(line.contains(webhook) && line.contains(USER), "{line}");
    Ok(())
}

pub fn admission(scene: &Scene) -> Result<()> {
    let webhooks = Webhooks::start()?;
    let webhook = |name: &str| {
        json!({
            "name": format!("{name}.example.com"),
            "clientConfig": webhooks.client_config(&format!("/{name}")),
            "rules": [{"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"]}],
            "sideEffects": "None",
            "admissionReviewVersions": ["v1"],
        })
    };
    let configuration = json!({"metadata": {"name": "policies"}, "webhooks": [webhook("fast"), webhook("slow")]});
    scene.create("/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations", &configuration)?;
    expect_webhook(scene, r#"admission webhook "slow.example.com""#, || scene.create_config_maps(1, 10))
}

pub fn conversion(scene: &Scene) -> Result<()> {
    let webhooks = Webhooks::start()?;
    let version = |name: &str, is_stored: bool| json!({"name": name, "served": true, "storage": is_stored, "schema": {"openAPIV3Schema": {"type": "object"}}});
    let webhook = json!({"conversionReviewVersions": ["v1"], "clientConfig": webhooks.client_config("/slow")});
    let crd = json!({
        "metadata": {"name": "orders.example.com"},
        "spec": {
            "group": "example.com",
            "scope": "Namespaced",
            "names": {"plural": "orders", "kind": "Order"},
            "versions": [version("v1", true), version("v2", false)],
            "conversion": {"strategy": "Webhook", "webhook": webhook},
        },
    });
    scene.create("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", &crd)?;

    let order = json!({"apiVersion": "example.com/v2", "kind": "Order", "metadata": {"generateName": "a"}});
    expect_webhook(scene, r#"conversion webhook "orders.example.com""#, || {
        let mut curl = scene.client("/apis/example.com/v2/namespaces/shop/orders");
        finish(curl.args(["--header", "Content-Type: application/json", "--data", &order.to_string()]))
    })
}

pub fn authorization(scene: &Scene) -> Result<()> {
    let webhooks = Webhooks::start()?;
    let endpoint = webhooks.client_config("/slow");
    let cluster = json!({"server": endpoint["url"], "certificate-authority-data": endpoint["caBundle"]});
    let kubeconfig = json!({
        "clusters": [{"name": "a", "cluster": cluster}],
        "contexts": [{"name": "a", "context": {"cluster": "a"}}],
        "current-context": "a",
    });
    let file = scene.cluster.dir().join("authorizer");
    fs::write(&file, kubeconfig.to_string())?;

    let mut front_end = scene.cluster.terminate("apiserver-2", || Ok(()))?;
    front_end.set_flag("--authorization-mode", "Node,RBAC,Webhook");
    front_end.set_flag("--authorization-webhook-config-file", &file.to_string_lossy());
    front_end.start()?;

    let mut node = 0;
    expect_webhook(scene, r#"authorization webhook "webhook""#, || {
        node += 1;
        finish(&mut scene.client(&format!("/api/v1/nodes/node-{node}")))
    })
}
