//! Both positions of the feature gates that concern all kinds.

use kuorum_apiserver_options::Config;
use kuorum_schema::json;

use crate::admission_edge_cases::{ADMISSION, rule, store_unreadable, unreachable_webhook};
use crate::harness::{CONFIG_MAPS, Server, config_map, emulating, last_unlocked};

pub const STREAMED_LIST: &str =
    "watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true";

pub fn with_gate(name: &str, enabled: bool) -> Config {
    Config {
        feature_gates: vec![format!("{name}={enabled}")],
        ..emulating(last_unlocked(name.parse().unwrap()))
    }
}

#[tokio::test]
async fn api_response_compression() {
    for enabled in [true, false] {
        let server = Server::with_config(with_gate("APIResponseCompression", enabled)).await;
        server
            .post(CONFIG_MAPS, &json!({"metadata": {"name": "a"}, "data": {"k": "v".repeat(200_000)}}))
            .await
            .is(201);

        let list = server
            .call_with("GET", CONFIG_MAPS, &[("accept-encoding", "gzip")], None::<&str>)
            .await
            .is(200);
        assert_eq!((list.headers.contains_key("content-encoding"), list.body.len() < 200_000), (enabled, enabled));
    }
}

#[tokio::test]
async fn watch_list() {
    for enabled in [true, false] {
        let server = Server::with_config(with_gate("WatchList", enabled)).await;
        server.post(CONFIG_MAPS, &config_map("a")).await.is(201);
        let streamed = format!("{CONFIG_MAPS}?{STREAMED_LIST}&timeoutSeconds=1");
        let plain = format!("{CONFIG_MAPS}?watch=1&allowWatchBookmarks=true&timeoutSeconds=1");
        let (streamed, plain) = tokio::join!(server.get(&streamed), server.get(&plain));
        let streamed = String::from_utf8(streamed.is(if enabled { 200 } else { 422 }).body).unwrap();
        assert!(streamed.contains(if enabled {
            "initial-events-end"
        } else {
            "unless the WatchList feature gate"
        }));

        // A watch without a resourceVersion always begins with the existing objects. The gate marks their end.
        let plain = String::from_utf8(plain.is(200).body).unwrap();
        assert!(plain.starts_with(r#"{"type":"ADDED""#), "{plain}");
        assert_eq!(plain.contains("initial-events-end"), enabled, "{plain}");
    }
}

#[tokio::test]
async fn exclude_admission_webhook_virtual_resources() {
    for (phase, enabled) in [("mutating", true), ("mutating", false), ("validating", true), ("validating", false)] {
        let server = Server::with_config(with_gate("ExcludeAdmissionWebhookVirtualResources", enabled)).await;
        unreachable_webhook(&server, phase, rule("*", "*/*"), "true").await;
        server.post(CONFIG_MAPS, &config_map("a")).await.is(500);

        let access = json!({"user": "alice", "nonResourceAttributes": {"verb": "get", "path": "/"}});
        for (path, spec) in [
            ("/apis/authentication.k8s.io/v1/tokenreviews", json!({"token": "t"})),
            ("/apis/authorization.k8s.io/v1/subjectaccessreviews", access),
        ] {
            server
                .post(path, &json!({"spec": spec}))
                .await
                .is(if enabled { 201 } else { 500 });
        }

        let path = format!("{ADMISSION}/{phase}webhookconfigurations/down");
        let mut configuration = server.get(&path).await.is(200).json();
        configuration["webhooks"][0]["rules"][0]["apiGroups"] = json!(["authentication.k8s.io"]);
        configuration["webhooks"][0]["rules"][0]["resources"] = json!(["tokenreviews"]);
        let updated = server.put(&path, &configuration).await.is(200);
        let expected = "299 - \"webhooks[0].rules[0]: tokenreviews.authentication.k8s.io is excluded from admission \
                        webhooks; this rule will have no effect\"";
        assert_eq!(updated.headers.get("warning").map(|text| text.to_str().unwrap()), enabled.then_some(expected));
    }
}

#[tokio::test]
async fn mutating_admission_policy() {
    let expression = r#"[JSONPatch{op: "replace", path: "/data/k", value: "changed"}]"#;
    let policy = json!({"metadata": {"name": "p"}, "spec": {
        "matchConstraints": {"resourceRules": [rule("CREATE", "configmaps")]}, "reinvocationPolicy": "Never",
        "mutations": [{"patchType": "JSONPatch", "jsonPatch": {"expression": expression}}],
    }});
    let on = Server::with_config(with_gate("MutatingAdmissionPolicy", true)).await;
    on.post(&format!("{ADMISSION}/mutatingadmissionpolicies"), &policy)
        .await
        .is(201);

    let binding = json!({"metadata": {"name": "p"}, "spec": {"policyName": "p"}});
    on.post(&format!("{ADMISSION}/mutatingadmissionpolicybindings"), &binding)
        .await
        .is(201);
    let off = Server::on_store(with_gate("MutatingAdmissionPolicy", false), on.cache.clone());
    assert_eq!(on.post(CONFIG_MAPS, &config_map("a")).await.is(201).json()["data"]["k"], "changed");
    assert_eq!(off.post(CONFIG_MAPS, &config_map("b")).await.is(201).json()["data"]["k"], "v");
}

#[tokio::test]
async fn allow_unsafe_malformed_object_deletion() {
    for enabled in [true, false] {
        let server = Server::with_config(with_gate("AllowUnsafeMalformedObjectDeletion", enabled)).await;
        store_unreadable(&server, "core/configmaps/default/lost").await;
        let path = format!("{CONFIG_MAPS}/lost");
        let deleted = server
            .delete(&format!("{path}?ignoreStoreReadErrorWithClusterBreakingPotential=true"))
            .await;
        assert_eq!((deleted.code, server.get(&path).await.code), if enabled { (200, 404) } else { (500, 500) });
    }
}
