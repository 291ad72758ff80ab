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
use super::reviews::{CRDS, admission_webhook, approve, converted_crd, kubeconfig, new_order};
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

fn respond(review: &str) -> (u16, String) {
    (200, approve(&serde_json::from_str(review).unwrap_or_default()).to_string())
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
    let webhook = |name: &str| admission_webhook(name, &webhooks.client_config(&format!("/{name}")));
    let configuration = json!({"metadata": {"name": "policies"}, "webhooks": [webhook("fast"), webhook("slow")]});
    scene.create("/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations", &configuration)?;
    expect_webhook(scene, r#"admission webhook "slow.example.com""#, || scene.create_config_maps(1, 10))
}

pub fn conversion(scene: &Scene) -> Result<()> {
    let webhooks = Webhooks::start()?;
    scene.create(CRDS, &converted_crd(&webhooks.client_config("/slow")))?;

    expect_webhook(scene, r#"conversion webhook "orders.example.com""#, || {
        let mut curl = scene.client("/apis/example.com/v2/namespaces/shop/orders");
        finish(curl.args(["--header", "Content-Type: application/json", "--data", &new_order().to_string()]))
    })
}

pub fn authorization(scene: &Scene) -> Result<()> {
    let webhooks = Webhooks::start()?;
    let file = scene.cluster.dir().join("authorizer");
    fs::write(&file, kubeconfig(&webhooks.client_config("/slow")).to_string())?;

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
