//! Authorization through all layers: privilege escalation, the node authorizer, the bootstrap policy and known
//! bypasses.

use kuorum_apiserver_options::Config;
use kuorum_schema::{Value, json};

use crate::harness::{MERGE, Server, TestResponse};

const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";

/// Sends a request that impersonates `user`.
pub async fn as_user(server: &Server, user: &str, method: &str, path: &str, body: Option<&Value>) -> TestResponse {
    as_user_with_type(server, user, method, path, "application/json", body).await
}

pub async fn as_user_with_type(
    server: &Server,
    user: &str,
    method: &str,
    path: &str,
    kind: &str,
    body: Option<&Value>,
) -> TestResponse {
    let headers = [("impersonate-user", user), ("content-type", kind)];
    server.call_with(method, path, &headers, body.map(|b| b.to_string())).await
}

pub fn rule(verbs: &[&str], group: &str, resources: &[&str]) -> Value {
    json!({"verbs": verbs, "apiGroups": [group], "resources": resources})
}

fn role(name: &str, rules: &[Value]) -> Value {
    json!({"metadata": {"name": name}, "rules": rules})
}

fn binding(name: &str, kind: &str, role: &str, user: &str) -> Value {
    json!({
        "metadata": {"name": name},
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": kind, "name": role},
        "subjects": [{"apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": user}],
    })
}

/// Grants `rules` to a user in all namespaces.
pub async fn grant(server: &Server, user: &str, rules: &[Value]) {
    server.post(&format!("{RBAC}/clusterroles"), &role(user, rules)).await.is(201);
    server
        .post(&format!("{RBAC}/clusterrolebindings"), &binding(user, "ClusterRole", user, user))
        .await
        .is(201);
}

/// Grants `rules` to a user in one namespace.
pub async fn grant_in(server: &Server, namespace: &str, user: &str, rules: &[Value]) {
    let base = format!("{RBAC}/namespaces/{namespace}");
    server.post(&format!("{base}/roles"), &role(user, rules)).await.is(201);
    server
        .post(&format!("{base}/rolebindings"), &binding(user, "Role", user, user))
        .await
        .is(201);
}

#[tokio::test]
async fn a_subresource_without_a_name_is_not_the_collection() {
    let server = Server::start().await;
    let pod = json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    server.post("/api/v1/namespaces/default/pods", &pod).await.is(201);
    grant(&server, "eve", &[rule(&["*"], "*", &["pods/log", "pods/exec", "deployments/scale", "*/status"])]).await;

    for (method, path, code) in [
        ("DELETE", "/api/v1/namespaces/default/pods//log", 405),
        ("DELETE", "/api/v1/namespaces/default/pods//exec", 405),
        ("DELETE", "/apis/apps/v1/namespaces/default/deployments//scale", 405),
        ("DELETE", "/api/v1/namespaces/default/secrets//status?dryRun=All", 404),
        ("POST", "/apis/authorization.k8s.io/v1/namespaces/default/localsubjectaccessreviews//status", 404),
    ] {
        assert_eq!(as_user(&server, "eve", method, path, None).await.code, code, "{method} {path}");
    }
    server.get("/api/v1/namespaces/default/pods/p").await.is(200);
}

#[tokio::test]
async fn watch_paths_serve_no_subresource() {
    let server = Server::start().await;
    let pod = json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    server.post("/api/v1/namespaces/default/pods", &pod).await.is(201);
    server.post("/api/v1/nodes", &json!({"metadata": {"name": "n"}})).await.is(201);
    grant(&server, "eve", &[rule(&["list", "watch"], "*", &["*"])]).await;

    let paths = ["namespaces/default/pods/p/log", "namespaces/default/pods/p/status", "nodes/n/proxy/pods"];
    for path in paths {
        as_user(&server, "eve", "GET", &format!("/api/v1/{path}"), None).await.is(403);
        as_user(&server, "eve", "GET", &format!("/api/v1/watch/{path}"), None)
            .await
            .is(404);
    }
    server.get("/api/v1/namespaces/default/pods/p/log/x").await.is(404);
}

#[tokio::test]
async fn constrained_impersonation_uses_the_field_selector_name() {
    let server = Server::start().await;
    let mut one_secret = rule(&["impersonate-on:user-info:list"], "", &["secrets"]);
    one_secret["resourceNames"] = json!(["s1"]);
    grant(&server, "alice", &[rule(&["impersonate:user-info"], "authentication.k8s.io", &["users"]), one_secret]).await;
    grant(&server, "bob", &[rule(&["list"], "", &["secrets"])]).await;

    let headers = [("authorization", "Bearer alice-token"), ("impersonate-user", "bob")];
    for (name, code) in [("s1", 200), ("s2", 403)] {
        let path = format!("/api/v1/namespaces/default/secrets?fieldSelector=metadata.name%3D{name}");
        server.call_with("GET", &path, &headers, None::<&str>).await.is(code);
    }
}

#[tokio::test]
async fn no_write_path_allows_privilege_escalation() {
    let server = Server::start().await;
    let held = [
        rule(&["create", "update", "patch", "get", "list"], "rbac.authorization.k8s.io", &["roles", "rolebindings"]),
        rule(&["get"], "", &["pods"]),
    ];
    grant_in(&server, "default", "eve", &held).await;

    let roles = format!("{RBAC}/namespaces/default/roles");
    let bindings = format!("{RBAC}/namespaces/default/rolebindings");
    let more = rule(&["get"], "", &["secrets"]);
    let less = rule(&["get"], "", &["pods"]);
    let eve = async |method: &str, path: &str, kind: &str, body: &Value| {
        as_user_with_type(&server, "eve", method, path, kind, Some(body)).await
    };
    const JSON: &str = "application/json";
    let escalation_error = "is attempting to grant RBAC permissions not currently held:\n{APIGroups:[\"\"], Resources:[\"secrets\"], Verbs:[\"get\"]}";

    eve("POST", &roles, JSON, &role("ok", std::slice::from_ref(&less)))
        .await
        .is(201);
    let response = eve("POST", &roles, JSON, &role("more", std::slice::from_ref(&more)))
        .await
        .is(403);
    assert!(response.message().ends_with(escalation_error), "{}", response.message());

    for (method, path, kind, body) in [
        ("PUT", format!("{roles}/ok"), JSON, role("ok", std::slice::from_ref(&more))),
        // PUT creates a missing Role.
        ("PUT", format!("{roles}/new"), JSON, role("new", std::slice::from_ref(&more))),
        ("PATCH", format!("{roles}/ok"), MERGE, json!({"rules": [more]})),
        ("PATCH", format!("{roles}/ok"), "application/strategic-merge-patch+json", json!({"rules": [more]})),
        (
            "PATCH",
            format!("{roles}/ok"),
            "application/json-patch+json",
            json!([{"op": "add", "path": "/rules/0", "value": more}]),
        ),
        (
            "PATCH",
            format!("{roles}/ok?fieldManager=m&force=true"),
            "application/apply-patch+yaml",
            json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "Role", "metadata": {"name": "ok"}, "rules": [more]}),
        ),
        (
            "PATCH",
            format!("{roles}/applied?fieldManager=m"),
            "application/apply-patch+yaml",
            json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "Role", "metadata": {"name": "applied"}, "rules": [more]}),
        ),
        ("POST", format!("{roles}?dryRun=All"), JSON, role("dry", std::slice::from_ref(&more))),
    ] {
        let response = eve(method, &path, kind, &body).await.is(403);
        assert!(response.message().ends_with(escalation_error), "{method} {path} {kind}: {}", response.message());
    }

    // A Role with more permissions than the user holds may only have its finalizers changed. The check uses the stored
    // Role, not the request body.
    server.post(&roles, &role("strong", std::slice::from_ref(&more))).await.is(201);
    let finalizers = json!({"metadata": {"finalizers": ["example.com/x"]}});
    eve("PATCH", &format!("{roles}/strong"), MERGE, &finalizers).await.is(200);
    let mut stored = server.get(&format!("{roles}/strong")).await.is(200).json();
    stored["metadata"]["labels"] = json!({"a": "b"});
    eve("PUT", &format!("{roles}/strong"), JSON, &stored).await.is(403);

    eve("POST", &bindings, JSON, &binding("ok", "Role", "ok", "x")).await.is(201);
    for (kind, role) in
        [("Role", "strong"), ("ClusterRole", "cluster-admin"), ("ClusterRole", "system:aggregate-to-view")]
    {
        eve("POST", &bindings, JSON, &binding("b", kind, role, "eve")).await.is(403);
    }
    eve("POST", &bindings, JSON, &binding("b", "Role", "none", "eve")).await.is(404);

    // Bindings in another namespace or at cluster scope are denied.
    eve(
        "POST",
        &format!("{RBAC}/namespaces/kube-system/rolebindings"),
        JSON,
        &binding("b", "ClusterRole", "view", "eve"),
    )
    .await
    .is(403);
    eve("POST", &format!("{RBAC}/clusterrolebindings"), JSON, &binding("b", "ClusterRole", "view", "eve"))
        .await
        .is(403);

    // `escalate` and `bind` apply only to the named roles.
    let named = |verb: &str, resource: &str, name: &str| json!({"verbs": [verb], "apiGroups": ["rbac.authorization.k8s.io"], "resources": [resource], "resourceNames": [name]});
    server.post(&roles, &role("free", &[])).await.is(201);
    grant_in(&server, "default", "extra", &[named("escalate", "roles", "free"), named("bind", "roles", "strong")])
        .await;
    server
        .post(&bindings, &binding("extra-eve", "Role", "extra", "eve"))
        .await
        .is(201);

    eve("PUT", &format!("{roles}/free"), JSON, &role("free", std::slice::from_ref(&more)))
        .await
        .is(200);
    eve("PUT", &format!("{roles}/ok"), JSON, &role("ok", std::slice::from_ref(&more)))
        .await
        .is(403);
    eve("POST", &bindings, JSON, &binding("strong", "Role", "strong", "x"))
        .await
        .is(201);
    eve("POST", &bindings, JSON, &binding("admin", "ClusterRole", "cluster-admin", "x"))
        .await
        .is(403);
}

#[tokio::test]
async fn aggregation_rule_requires_cluster_admin() {
    let server = Server::start().await;
    grant(
        &server,
        "eve",
        &[
            rule(&["*"], "rbac.authorization.k8s.io", &["clusterroles/x"]),
            rule(&["create", "update", "patch", "get"], "rbac.authorization.k8s.io", &["clusterroles"]),
        ],
    )
    .await;

    let roles = format!("{RBAC}/clusterroles");
    let mut aggregating = role("agg", &[]);
    aggregating["aggregationRule"] = json!({});
    as_user(&server, "eve", "POST", &roles, Some(&aggregating)).await.is(422);
    aggregating["aggregationRule"] = json!({"clusterRoleSelectors": [{"matchLabels": {"a": "b"}}]});

    let text = "clusterroles.rbac.authorization.k8s.io \"agg\" is forbidden: must have cluster-admin privileges to use the aggregationRule";
    assert_eq!(
        as_user(&server, "eve", "POST", &roles, Some(&aggregating))
            .await
            .is(403)
            .message(),
        text
    );

    server.post(&roles, &aggregating).await.is(201);
    let without = json!({"aggregationRule": null});
    assert_eq!(
        as_user_with_type(&server, "eve", "PATCH", &format!("{roles}/agg"), MERGE, Some(&without))
            .await
            .is(403)
            .message(),
        text
    );
}

#[tokio::test]
async fn namespaced_grants_do_not_apply_at_cluster_scope() {
    let server = Server::start().await;
    grant_in(&server, "default", "eve", &[rule(&["*"], "*", &["*"])]).await;

    // A cluster-scoped resource under a namespace path is not found.
    for path in ["nodes", "nodes/x", "persistentvolumes", "namespaces"] {
        as_user(&server, "eve", "GET", &format!("/api/v1/namespaces/default/{path}"), None)
            .await
            .is(404);
    }

    for path in ["/api/v1/nodes", "/api/v1/namespaces", "/api/v1/namespaces/kube-system", "/api/v1/secrets", "/metrics"]
    {
        as_user(&server, "eve", "GET", path, None).await.is(403);
    }

    as_user(&server, "eve", "GET", "/api/v1/namespaces/default", None).await.is(200);
    as_user(&server, "eve", "GET", "/api/v1/namespaces/default/secrets", None)
        .await
        .is(200);
    as_user(&server, "eve", "GET", "/api/v1/namespaces/kube-system/secrets", None)
        .await
        .is(403);
    as_user(
        &server,
        "eve",
        "POST",
        &format!("{RBAC}/clusterrolebindings"),
        Some(&binding("b", "ClusterRole", "cluster-admin", "eve")),
    )
    .await
    .is(403);
}

#[tokio::test]
async fn resource_names_apply_to_single_name_lists() {
    let server = Server::start().await;
    let mut one = rule(&["get", "list", "watch"], "", &["configmaps"]);
    one["resourceNames"] = json!(["mine"]);
    grant_in(&server, "default", "eve", &[one]).await;

    let maps = "/api/v1/namespaces/default/configmaps";
    as_user(&server, "eve", "GET", &format!("{maps}?fieldSelector=metadata.name%3Dmine"), None)
        .await
        .is(200);

    for path in [
        maps.to_owned(),
        format!("{maps}?fieldSelector=metadata.name%3Dother"),
        format!("{maps}?fieldSelector=metadata.name!%3Dmine"),
        format!("{maps}/other"),
    ] {
        as_user(&server, "eve", "GET", &path, None).await.is(403);
    }
    as_user(&server, "eve", "GET", &format!("{maps}/mine"), None).await.is(404);
}

#[tokio::test]
async fn reviews_return_reasons_and_rules() {
    let server = Server::start().await;
    grant_in(&server, "default", "eve", &[rule(&["get"], "", &["pods"])]).await;
    let review = json!({"spec": {"resourceAttributes": {"namespace": "default", "verb": "get", "resource": "pods"}}});
    let status = server
        .call_with(
            "POST",
            "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews",
            &[("impersonate-user", "eve")],
            Some(review.to_string()),
        )
        .await
        .is(201)
        .json();
    assert_eq!(
        status["status"],
        json!({"allowed": true, "reason": "RBAC: allowed by RoleBinding \"eve/default\" of Role \"eve\" to User \"eve\""})
    );

    let rules = json!({"spec": {"namespace": "default"}});
    let list = as_user(&server, "eve", "POST", "/apis/authorization.k8s.io/v1/selfsubjectrulesreviews", Some(&rules))
        .await
        .is(201)
        .json();

    let held = json!({"verbs": ["get"], "apiGroups": [""], "resources": ["pods"]});
    assert!(list["status"]["resourceRules"].as_array().unwrap().contains(&held), "{list}");
    assert_eq!(list["status"]["incomplete"], false);
    assert!(
        list["status"]["nonResourceRules"]
            .as_array()
            .is_some_and(|rules| !rules.is_empty()),
        "{list}"
    );
}

#[tokio::test]
async fn bootstrap_policy_is_reconciled_at_startup() {
    let server = Server::start().await;
    let role = |name: &str| format!("{RBAC}/clusterroles/{name}");
    let before = server.get(&role("system:discovery")).await.is(200).json();
    server
        .patch(&role("system:discovery"), MERGE, &json!({"rules": []}))
        .await
        .is(200);

    let protected =
        json!({"metadata": {"annotations": {"rbac.authorization.kubernetes.io/autoupdate": "false"}}, "rules": []});
    server
        .patch(&role("system:public-info-viewer"), MERGE, &protected)
        .await
        .is(200);

    let binding = format!("{RBAC}/clusterrolebindings/system:discovery");
    server
        .patch(
            &binding,
            MERGE,
            &json!({"subjects": [{"kind": "User", "name": "own", "apiGroup": "rbac.authorization.k8s.io"}]}),
        )
        .await
        .is(200);
    server.delete(&role("system:basic-user")).await.is(200);

    let restarted = Server::on_store(Config::default(), server.cache.clone());
    kuorum_apiserver_controllers::bootstrap::run(restarted.app.clone(), 6443).await;
    let after = restarted.get(&role("system:discovery")).await.is(200).json();
    let parts = |role: &Value| -> usize {
        let count = |rule: &Value| rule["nonResourceURLs"].as_array().map_or(0, Vec::len);
        role["rules"].as_array().map_or(0, |rules| rules.iter().map(count).sum())
    };
    assert_eq!(parts(&after), parts(&before));
    assert_eq!(parts(&restarted.get(&role("system:public-info-viewer")).await.is(200).json()), 0);

    let subjects = restarted.get(&binding).await.is(200).json()["subjects"].clone();
    assert_eq!(
        subjects
            .as_array()
            .unwrap()
            .iter()
            .map(|s| s["name"].as_str().unwrap())
            .collect::<Vec<_>>(),
        ["own", "system:authenticated"]
    );

    restarted.get(&role("system:basic-user")).await.is(200);
    let health = restarted.get("/readyz?verbose").await.is(200);
    assert!(String::from_utf8_lossy(&health.body).contains("[+]poststarthook/rbac/bootstrap-roles ok"));
}

#[tokio::test]
async fn a_missing_default_inherits_from_the_object_that_it_was_split_from() {
    const AUTOUPDATE: &str = "rbac.authorization.kubernetes.io/autoupdate";
    let server = Server::start().await;
    let [discovery, public] =
        ["discovery", "public-info-viewer"].map(|name| format!("{RBAC}/clusterrolebindings/system:{name}"));
    let own = json!({"kind": "User", "name": "own", "apiGroup": "rbac.authorization.k8s.io"});

    for (autoupdate, names) in
        [("false", json!(["own"])), ("true", json!(["own", "system:authenticated", "system:unauthenticated"]))]
    {
        let metadata = json!({"annotations": {AUTOUPDATE: autoupdate}, "labels": {"team": "red"}});
        server
            .patch(&discovery, MERGE, &json!({"metadata": metadata, "subjects": [own.clone()]}))
            .await
            .is(200);
        server.delete(&public).await.is(200);
        kuorum_apiserver_controllers::bootstrap::run(server.app.clone(), 6443).await;

        let binding = server.get(&public).await.is(200).json();
        let subjects = binding["subjects"]
            .as_array()
            .unwrap()
            .iter()
            .map(|subject| subject["name"].clone());
        assert_eq!(subjects.collect::<Value>(), names);
        assert_eq!(binding["roleRef"]["name"], "system:public-info-viewer");
        assert_eq!(binding["metadata"]["annotations"][AUTOUPDATE], autoupdate);
        assert_eq!(binding["metadata"]["labels"]["team"], "red");
    }

    // The rules of `view` move only if it does not aggregate them yet.
    let [view, part] = ["view", "system:aggregate-to-view"].map(|name| format!("{RBAC}/clusterroles/{name}"));
    let rule = json!({"verbs": ["get"], "apiGroups": ["example.com"], "resources": ["widgets"]});
    for (change, is_inherited) in [(json!({}), false), (json!({"aggregationRule": null}), true)] {
        server.patch(&view, MERGE, &json!({"rules": [rule.clone()]})).await.is(200);
        server.patch(&view, MERGE, &change).await.is(200);
        server.delete(&part).await.is(200);
        kuorum_apiserver_controllers::bootstrap::run(server.app.clone(), 6443).await;
        let role = server.get(&part).await.is(200).json();
        assert_eq!(role["rules"][0] == rule, is_inherited);
        assert_eq!(role["metadata"]["labels"]["rbac.authorization.k8s.io/aggregate-to-view"], "true");
    }
}

#[tokio::test]
async fn node_permissions_follow_bound_pods() {
    let server = Server::start().await;
    let node = async |method: &str, path: &str| {
        let headers = [("impersonate-user", "system:node:n1"), ("impersonate-group", "system:nodes")];
        server.call_with(method, path, &headers, None::<String>).await.code
    };

    let secret = "/api/v1/namespaces/default/secrets/s";
    server
        .post("/api/v1/namespaces/default/secrets", &json!({"metadata": {"name": "s"}}))
        .await
        .is(201);
    assert_eq!(node("GET", secret).await, 403);

    let pod = json!({"metadata": {"name": "p"}, "spec": {
        "containers": [{"name": "c", "image": "i"}], "volumes": [{"name": "v", "secret": {"secretName": "s"}}],
        "automountServiceAccountToken": false,
    }});
    let account = json!({"metadata": {"name": "default"}});
    server.post("/api/v1/namespaces/default/serviceaccounts", &account).await;
    server.post("/api/v1/namespaces/default/pods", &pod).await.is(201);
    assert_eq!(node("GET", secret).await, 403, "the pod is not bound yet");

    let bind = json!({"metadata": {"name": "p"}, "target": {"kind": "Node", "name": "n1"}});
    server.post("/api/v1/namespaces/default/pods/p/binding", &bind).await.is(201);
    assert_eq!(node("GET", secret).await, 200);
    assert_eq!(node("GET", "/api/v1/pods?fieldSelector=spec.nodeName%3Dn1").await, 200);
    assert_eq!(node("GET", "/api/v1/pods?fieldSelector=spec.nodeName%3Dn2").await, 403);
    assert_eq!(node("GET", "/api/v1/namespaces/default/pods/p").await, 200);

    server
        .delete("/api/v1/namespaces/default/pods/p?gracePeriodSeconds=0")
        .await
        .is(200);
    assert_eq!(node("GET", secret).await, 403);
}

#[tokio::test]
async fn authorization_modes_are_evaluated_in_order() {
    let closed = Server::with_config(Config {
        authorization_mode: vec!["AlwaysDeny".to_owned()],
        ..Config::default()
    })
    .await;
    let response = as_user(&closed, "eve", "GET", "/api/v1/nodes", None).await.is(403);
    let message = response.message();
    assert!(message.ends_with("at the cluster scope: alwaysdeny: Everything is forbidden."), "{message}");

    closed.get("/api/v1/nodes").await.is(200);
    let open = Server::with_config(Config {
        authorization_mode: vec!["RBAC".to_owned(), "AlwaysAllow".to_owned()],
        ..Config::default()
    })
    .await;
    as_user(&open, "eve", "GET", "/api/v1/nodes", None).await.is(200);

    // AlwaysAllow disables anonymous authentication.
    let anonymous = [("authorization", "")];
    open.call_with("GET", "/api/v1/nodes", &anonymous, None::<String>).await.is(401);
    closed
        .call_with("GET", "/api/v1/nodes", &anonymous, None::<String>)
        .await
        .is(403);
}

#[tokio::test]
async fn streaming_to_a_pod_requires_create() {
    let server = Server::start().await;
    let streams = ["pods/exec", "pods/attach", "pods/portforward"];
    grant_in(&server, "default", "reader", &[rule(&["get"], "", &streams)]).await;
    grant_in(&server, "default", "writer", &[rule(&["get", "create"], "", &streams)]).await;
    for stream in streams {
        let path = format!("/api/v1/namespaces/default/{}", stream.replace('/', "/none/"));
        let rejected = as_user(&server, "reader", "GET", &path, None).await.is(403).message();
        // The authorizers give no reason.
        assert_eq!(rejected, "pods \"none\" is forbidden: ");
        as_user(&server, "writer", "GET", &path, None).await.is(404);
    }
}

#[tokio::test]
async fn updates_and_patches_that_create_need_create() {
    let server = Server::start().await;
    let change = rule(&["update", "patch", "get"], "", &["endpoints", "configmaps"]);
    grant_in(&server, "default", "changer", &[change]).await;
    grant_in(&server, "default", "maker", &[rule(&["update", "patch", "create"], "", &["endpoints", "configmaps"])])
        .await;

    let endpoints = "/api/v1/namespaces/default/endpoints/e";
    let map = "/api/v1/namespaces/default/configmaps/m?fieldManager=t";
    let applied = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "m"}});

    for (user, code) in [("changer", 403), ("maker", 201)] {
        let put = as_user(&server, user, "PUT", endpoints, Some(&json!({"metadata": {"name": "e"}})))
            .await
            .is(code);
        let apply = as_user_with_type(&server, user, "PATCH", map, "application/apply-patch+yaml", Some(&applied))
            .await
            .is(code);
        if code == 403 {
            assert!(put.message().contains("cannot create resource \"endpoints\""), "{}", put.message());
            assert!(apply.message().contains("cannot create resource \"configmaps\""), "{}", apply.message());
        }
    }

    as_user(&server, "changer", "PUT", endpoints, Some(&json!({"metadata": {"name": "e"}})))
        .await
        .is(200);
}
