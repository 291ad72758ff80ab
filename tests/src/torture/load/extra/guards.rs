//! Checks that a guard which one front-end has acknowledged holds through any other, however far behind faults keep it.
//!
//! The guard is a namespace's first LimitRange, and the Pod is the first one too. kube-apiserver asks etcd for just
//! that case, and otherwise trusts its cache.

use std::time::Duration;

use anyhow::Result;
use http::Method;
use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::timeout;

use super::client::Client;
use crate::torture::recorder::Counter;

const NAMESPACES: &str = "/api/v1/namespaces";
/// Both the default and the maximum of a container's memory.
const LIMIT: &str = "1Gi";
const PAUSE: Duration = Duration::from_millis(200);

/// Tries one namespace after another until `stop` changes.
pub async fn run(client: &Client, rng: &mut StdRng, mut stop: watch::Receiver<bool>) -> Result<()> {
    while timeout(PAUSE, stop.changed()).await.is_err() {
        let name = format!("guarded-{:x}", rng.random::<u64>());
        let namespace = json!({"metadata": {"name": name}});
        let server = client.any_front_end(rng);
        if client.succeed(server, Method::POST, NAMESPACES, &namespace).await.is_none() {
            continue;
        }

        let path = format!("{NAMESPACES}/{name}");
        try_to_escape(client, &path, server, rng).await?;
        client.send(server, Method::DELETE, &path, &Value::Null).await;
    }
    Ok(())
}

async fn try_to_escape(client: &Client, namespace: &str, guarding: usize, rng: &mut StdRng) -> Result<()> {
    // A front-end that missed the namespace or its ServiceAccount would catch up to look for them.
    let admitting = client.any_front_end(rng);
    let accounts = format!("{namespace}/serviceaccounts");
    client
        .ensure(admitting, &accounts, &json!({"metadata": {"name": "default"}}))
        .await;
    client.send(admitting, Method::GET, &accounts, &Value::Null).await;

    let limit = json!({"type": "Container", "default": {"memory": LIMIT}, "max": {"memory": LIMIT}});
    let range = json!({"metadata": {"name": "memory"}, "spec": {"limits": [limit]}});
    if !client.ensure(guarding, &format!("{namespace}/limitranges"), &range).await {
        return Ok(());
    }

    let limits = rng.random::<bool>().then(|| json!({"memory": "64Gi"}));
    let container = json!({"name": "c", "image": "i", "resources": {"limits": limits}});
    let pod = json!({"metadata": {"name": "guarded"}, "spec": {"containers": [container]}});
    let Some(response) = client.send(admitting, Method::POST, &format!("{namespace}/pods"), &pod).await else {
        return Ok(());
    };

    if matches!(response.code, 201 | 403) {
        client.recorder.increment(Counter::Guards);
    }
    let created: Value = serde_json::from_slice(&response.body)?;
    let memory = &created["spec"]["containers"][0]["resources"]["limits"]["memory"];
    if response.code == 201 && *memory != LIMIT {
        client.recorder.report_violation(format!(
            "a Pod in {namespace} has escaped its LimitRange with the limit {memory}: apiserver-{admitting} admitted it \
             after apiserver-{guarding} had acknowledged the LimitRange"
        ));
    }
    Ok(())
}
