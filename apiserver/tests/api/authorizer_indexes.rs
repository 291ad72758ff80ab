//! The authorizers' indexes track their objects: a reload never denies a valid request, and a removed reference grants
//! nothing.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use futures_util::FutureExt;
use kuorum_cache::{Object, Observer};
use kuorum_cache_testing::InMemory;
use kuorum_schema::request::{Attributes, User};
use kuorum_schema::{Value, json};

use crate::authorization::{grant, rule};
use crate::harness::{MERGE, Server};

const PODS: &str = "/api/v1/namespaces/default/pods";

/// An observer that counts full loads.
struct Reloads(AtomicUsize);

impl Observer for Reloads {
    fn replaced(&self, _: &[Arc<Object>]) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    fn unloaded(&self) {}

    fn changed(&self, _: Option<&Arc<Object>>, _: Option<&Arc<Object>>) {}
}

fn node() -> User {
    User::new("system:node:n", &["system:nodes".to_owned()])
}

fn bound_pod(name: &str) -> Value {
    json!({"metadata": {"name": name}, "spec": {"nodeName": "n", "containers": [{"name": "c", "image": "i"}]}})
}

#[tokio::test]
async fn no_request_is_denied_during_a_reload() {
    let server = Server::start().await;
    // These names sort last, so an index that is refilled in place would lack them longest.
    grant(&server, "zoe", &[rule(&["get"], "", &["pods"])]).await;
    for name in ('a'..='z').map(String::from) {
        server.post(PODS, &bound_pod(&name)).await.is(201);
    }

    let reloads = Arc::new(Reloads(AtomicUsize::new(0)));
    let resources =
        ["rbac.authorization.k8s.io/clusterroles", "rbac.authorization.k8s.io/clusterrolebindings", "core/pods"]
            .map(|resource| server.cache.resource(&format!("/registry/{resource}/")).unwrap());
    resources
        .iter()
        .for_each(|resource| resource.add_event_handler(reloads.clone()));

    let app = server.app.clone();
    let done = Arc::new(AtomicBool::new(false));
    let is_done = done.clone();
    let requests = std::thread::spawn(move || {
        let users = [User::new("zoe", &[]), node()];
        while !is_done.load(Ordering::Relaxed) {
            for user in &users {
                let get = Attributes {
                    namespace: "default",
                    name: "z",
                    ..Attributes::for_resource(user, "get", "", "pods")
                };
                assert!(
                    app.authorization.authorize(&get).now_or_never().unwrap().unwrap().is_allowed(),
                    "{}",
                    user.name
                );
            }
        }
    });

    (0..10)
        .flat_map(|_| &resources)
        .for_each(|resource| server.cache.memory_backend().unwrap().reload(resource));
    done.store(true, Ordering::Relaxed);
    requests.join().unwrap();
    assert_eq!(reloads.0.load(Ordering::Relaxed), 3 * (1 + 10), "each resource was loaded once and reloaded ten times");
}

#[tokio::test]
async fn node_loses_access_to_a_claim_that_its_pod_no_longer_references() {
    let server = Server::start().await;
    let mut pod = bound_pod("p");
    pod["spec"]["resourceClaims"] = json!([{"name": "c", "resourceClaimTemplateName": "t"}]);
    server.post(PODS, &pod).await.is(201);

    let node = node();
    let claims = Attributes::for_resource(&node, "get", "resource.k8s.io", "resourceclaims");
    let get = Attributes { namespace: "default", name: "generated", ..claims };
    for (statuses, allowed) in [(json!([{"name": "c", "resourceClaimName": "generated"}]), true), (json!([]), false)] {
        server
            .patch(&format!("{PODS}/p/status"), MERGE, &json!({"status": {"resourceClaimStatuses": statuses}}))
            .await
            .is(200);
        // A consistent read waits until the observers have been notified of the change.
        server.get(PODS).await.is(200);
        assert_eq!(server.app.authorization.authorize(&get).await.unwrap().is_allowed(), allowed);
    }
}
