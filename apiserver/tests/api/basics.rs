//! The basic object lifecycle, discovery and health endpoints.

use kuorum_schema::{Value, json};

use crate::harness::{CONFIG_MAPS, MERGE, Server, config_map};

#[tokio::test]
async fn create_get_update_patch_delete() {
    let server = Server::start().await;
    let created = server.post(CONFIG_MAPS, &config_map("a")).await.is(201).json();
    assert_eq!(created["metadata"]["namespace"], "default");
    let path = format!("{CONFIG_MAPS}/a");
    assert_eq!(server.get(&path).await.is(200).json(), created);
    server.post(CONFIG_MAPS, &config_map("a")).await.is(409);

    let mut changed = created.clone();
    changed["data"]["k"] = json!("w");
    let changed = server.put(&path, &changed).await.is(200).json();
    assert_ne!(changed["metadata"]["resourceVersion"], created["metadata"]["resourceVersion"]);
    assert_eq!(changed["metadata"]["uid"], created["metadata"]["uid"]);

    // The first resourceVersion is now stale.
    assert!(
        server
            .put(&path, &created)
            .await
            .is(409)
            .message()
            .contains("the object has been modified")
    );

    // A no-op update is not written.
    let same = server.put(&path, &changed).await.is(200).json();
    assert_eq!(same, changed);

    let patched = server
        .patch(&path, MERGE, &json!({"data": {"x": "y", "k": null}}))
        .await
        .is(200)
        .json();
    assert_eq!(patched["data"], json!({"x": "y"}));
    assert_eq!(server.delete(&path).await.is(200).json()["details"]["name"], "a");
    server.get(&path).await.is(404);
}

#[tokio::test]
async fn uid_precondition_is_enforced() {
    let server = Server::start().await;
    let created = server.post(CONFIG_MAPS, &config_map("a")).await.is(201).json();
    let mut other = config_map("a");
    other["metadata"]["uid"] = json!("other");

    let expected_text = |actual: &str| {
        format!(
            "Operation cannot be fulfilled on configmaps \"a\": StorageError: invalid object, Code: 4, Key: /registry/configmaps/default/a, ResourceVersion: 0, AdditionalErrorMsg: Precondition failed: UID in precondition: other, UID in object meta: {actual}"
        )
    };
    let path = format!("{CONFIG_MAPS}/a");
    let uid = created["metadata"]["uid"].as_str().unwrap();
    assert_eq!(server.put(&path, &other).await.is(409).message(), expected_text(uid));

    server.delete(&path).await.is(200);
    server.put(&path, &other).await.is(404);
    server.put(&path, &config_map("a")).await.is(404);
}

#[tokio::test]
async fn duplicate_owner_references_are_removed() {
    let server = Server::start().await;
    let owner = json!({"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": "u"});
    let mut object = config_map("a");
    object["metadata"]["ownerReferences"] = json!([owner, owner]);
    let mut invalid = object.clone();
    invalid["metadata"]["name"] = json!("-bad-");

    let rejected = server.post(CONFIG_MAPS, &invalid).await.is(422);
    let created = server.post(CONFIG_MAPS, &object).await.is(201);
    for response in [&rejected, &created] {
        let warning = response.headers["warning"].to_str().unwrap();
        assert!(warning.contains("contains duplicate entries; API server dedups"), "{warning}");
        assert!(warning.ends_with("duplicate UID(s) observed: u\""), "{warning}");
    }
    assert_eq!(created.json()["metadata"]["ownerReferences"], json!([owner]));

    let patch = json!({"metadata": {"ownerReferences": [owner, owner]}});
    let patched = server.patch(&format!("{CONFIG_MAPS}/a"), MERGE, &patch).await.is(200);
    assert!(
        patched.headers["warning"]
            .to_str()
            .unwrap()
            .contains("entries after mutating admission happens; API")
    );
    assert_eq!(patched.json()["metadata"]["ownerReferences"], json!([owner]));
}

#[tokio::test]
async fn dry_run_changes_nothing() {
    let server = Server::start().await;
    let revision = server.cache.revision();
    let rendered = server
        .post(&format!("{CONFIG_MAPS}?dryRun=All"), &config_map("a"))
        .await
        .is(201)
        .json();
    assert!(rendered["metadata"].get("resourceVersion").is_none());

    let service =
        json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "s"}, "spec": {"ports": [{"port": 1}]}});
    server
        .post("/api/v1/namespaces/default/services?dryRun=All", &service)
        .await
        .is(201);
    server.delete("/api/v1/namespaces/kube-node-lease?dryRun=All").await.is(200);
    assert_eq!(server.cache.revision(), revision);
}

#[tokio::test]
async fn generated_names_are_unique() {
    let server = Server::start().await;
    let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"generateName": "gen-"}});
    let mut names = std::collections::HashSet::new();
    for _ in 0..20 {
        let name = server.post(CONFIG_MAPS, &object).await.is(201).json()["metadata"]["name"].to_string();
        assert!(names.insert(name));
    }

    // The `kubernetes.io/metadata.name` label is also set for a generated name.
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"generateName": "gen-"}});
    let created = server.post("/api/v1/namespaces", &namespace).await.is(201).json();
    assert_eq!(created["metadata"]["labels"]["kubernetes.io/metadata.name"], created["metadata"]["name"]);
}

#[tokio::test]
async fn discovery_lists_served_resources() {
    let server = Server::start().await;
    let groups = server.get("/apis").await.is(200).json();
    assert!(groups["groups"].as_array().unwrap().iter().any(|g| g["name"] == "apps"));

    let resources = server.get("/api/v1").await.is(200).json();
    let names: Vec<&str> = resources["resources"]
        .as_array()
        .unwrap()
        .iter()
        .filter_map(|r| r["name"].as_str())
        .collect();
    for name in ["pods", "pods/status", "namespaces/finalize", "configmaps"] {
        assert!(names.contains(&name), "{name}");
    }

    server.get("/apis/nothing.example.com").await.is(404);
    let v2 = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
    let get_discovery = |tag: &str| {
        let headers = [("accept".to_owned(), v2.to_owned()), ("if-none-match".to_owned(), tag.to_owned())];
        let server = &server;
        async move {
            let headers: Vec<(&str, &str)> = headers.iter().map(|(n, v)| (n.as_str(), v.as_str())).collect();
            server.call_with("GET", "/apis", &headers, None::<String>).await
        }
    };

    let first = get_discovery("none").await.is(200);
    let tag = first.headers["etag"].to_str().unwrap().to_owned();
    assert_eq!(first.json()["kind"], "APIGroupDiscoveryList");
    assert!(get_discovery(&tag).await.is(304).body.is_empty());
    assert_eq!(server.get("/version").await.is(200).json()["minor"], "38");
}

#[tokio::test]
async fn health_endpoints_reflect_the_server_state() {
    const START_STEP: &str = "poststarthook/crd-informer-synced";
    let server = Server::unbootstrapped(Default::default());
    server.get("/readyz").await.is(500);
    server.get(&format!("/readyz/{START_STEP}")).await.is(500);
    let server = Server::start().await;
    assert_eq!(server.get("/readyz").await.is(200).body, b"ok");
    let verbose = server.get("/readyz?verbose&exclude=ping").await.is(200);
    let text = String::from_utf8(verbose.body).unwrap();
    assert!(text.contains("[+]ping excluded: ok\n") && text.ends_with("readyz check passed\n"), "{text}");

    server.get("/livez/nothing").await.is(404);
    for endpoint in ["healthz", "livez", "readyz"] {
        let listed = String::from_utf8(server.get(&format!("/{endpoint}?verbose")).await.is(200).body).unwrap();
        for name in ["etcd", START_STEP] {
            server.get(&format!("/{endpoint}/{name}")).await.is(200);
            assert!(listed.contains(&format!("[+]{name} ok\n")), "{listed}");
        }
        let verbose = server.get(&format!("/{endpoint}?verbose&exclude=etcd")).await.is(200);
        assert!(!String::from_utf8(verbose.body).unwrap().contains("warn:"), "{endpoint}");
    }
}

#[tokio::test]
async fn unprivileged_and_unauthenticated_requests_are_denied() {
    let server = Server::start().await;
    let rejected = server
        .call_with("GET", "/api/v1/namespaces/default/pods", &[("authorization", "Bearer alice-token")], None::<String>)
        .await
        .is(403);
    assert_eq!(
        rejected.message(),
        r#"pods is forbidden: User "alice" cannot list resource "pods" in API group "" in the namespace "default""#
    );

    server
        .call_with("GET", "/api/v1/pods", &[("authorization", "Bearer wrong")], None::<String>)
        .await
        .is(401);
    server
        .call_with("GET", "/healthz", &[("authorization", "")], None::<String>)
        .await
        .is(200);
}

#[tokio::test]
async fn binding_checks_the_pod_name_and_uid() {
    const PODS: &str = "/api/v1/namespaces/default/pods";
    let server = Server::start().await;
    let pod = json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    let uid = server.post(PODS, &pod).await.is(201).json()["metadata"]["uid"].take();
    let nomination = json!({"status": {"nominatedNodeName": "n"}});
    server.patch(&format!("{PODS}/p/status"), MERGE, &nomination).await.is(200);

    for (meta, code) in
        [(json!({}), 400), (json!({"name": "p", "uid": "another"}), 409), (json!({"name": "p", "uid": uid}), 201)]
    {
        let binding = json!({"metadata": meta, "target": {"name": "n"}});
        server.post(&format!("{PODS}/p/binding"), &binding).await.is(code);
    }

    let bound = server.get(&format!("{PODS}/p")).await.is(200).json();
    assert_eq!(bound["spec"]["nodeName"], "n");
    assert_eq!(bound["status"]["nominatedNodeName"], Value::Null);
}

#[tokio::test]
async fn only_the_list_of_groups_accepts_any_method() {
    let server = Server::start().await;
    server.call("POST", "/api", None).await.is(405);
    server.call("POST", "/apis", None).await.is(200);
}
