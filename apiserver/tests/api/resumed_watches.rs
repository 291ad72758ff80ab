//! A watch that resumes at any event's version gets every later event, also if one request has caused both.

use kuorum_apiserver_options::Config;
use kuorum_schema::{Value, json};

use crate::harness::{MERGE, Server};

const CORE: &str = "/api/v1/namespaces/default";
const ADDRESSES: &str = "/apis/networking.k8s.io/v1/ipaddresses";

fn version_of(object: &Value) -> String {
    object["metadata"]["resourceVersion"].as_str().unwrap().to_owned()
}

async fn events_after(server: &Server, path: &str, version: &str) -> Vec<Value> {
    let response = server
        .get(&format!("{path}?watch=1&timeoutSeconds=1&resourceVersion={version}"))
        .await
        .is(200);
    serde_json::Deserializer::from_slice(&response.body)
        .into_iter()
        .map(Result::unwrap)
        .collect()
}

/// Checks that there are `count` events after `version`, and resumes after each. Returns them.
async fn assert_resumable(server: &Server, path: &str, version: &str, count: usize) -> Vec<Value> {
    let events = events_after(server, path, version).await;
    assert_eq!(events.len(), count, "{events:?}");
    for (index, event) in events.iter().enumerate() {
        assert_eq!(events_after(server, path, &version_of(&event["object"])).await, events[index + 1..]);
    }
    events
}

#[tokio::test(start_paused = true)]
async fn an_object_that_charges_several_quotas() {
    let server = Server::start().await;
    let quotas = format!("{CORE}/resourcequotas");
    for name in ["a", "b", "c"] {
        let hard = json!({"configmaps": "10"});
        server
            .post(&quotas, &json!({"metadata": {"name": name}, "spec": {"hard": hard}}))
            .await
            .is(201);
        let status = json!({"status": {"hard": hard, "used": {"configmaps": "0"}}});
        server.patch(&format!("{quotas}/{name}/status"), MERGE, &status).await.is(200);
    }

    let before = version_of(&server.get(&quotas).await.json());
    let maps = format!("{CORE}/configmaps");
    let created = server.post(&maps, &json!({"metadata": {"name": "a"}})).await.is(201).json();
    assert_resumable(&server, &quotas, &before, 3).await;
    assert_eq!(version_of(&server.get(&format!("{maps}/a")).await.json()), version_of(&created));
}

#[tokio::test(start_paused = true)]
async fn a_service_that_takes_and_releases_two_addresses() {
    let ranges = vec!["10.9.0.0/24".to_owned(), "fd00:9::/112".to_owned()];
    let server = Server::with_config(Config { service_cluster_ip_range: ranges, ..Config::default() }).await;
    let before = version_of(&server.get(ADDRESSES).await.json());
    let services = format!("{CORE}/services");
    let spec = json!({"type": "NodePort", "ipFamilyPolicy": "RequireDualStack", "ports": [{"port": 80}]});
    let created = server
        .post(&services, &json!({"metadata": {"name": "a"}, "spec": spec}))
        .await
        .is(201)
        .json();
    let deleted = server.delete(&format!("{services}/a")).await.is(200).json();
    assert_resumable(&server, ADDRESSES, &before, 4).await;

    let events = assert_resumable(&server, &services, &before, 2).await;
    let versions = Vec::from_iter(events.iter().map(|event| version_of(&event["object"])));
    assert_eq!(versions, [version_of(&created), version_of(&deleted)], "responses have the versions of their events");
}
