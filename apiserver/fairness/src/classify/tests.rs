//! Tests of matching requests to FlowSchemas.

use kuorum_schema::request::{Attributes, User};
use kuorum_schema::{Value, json};

use super::*;
use crate::bootstrap;

fn schema(name: &str, precedence: i64, rules: Value) -> FlowSchema {
    let spec = json!({"matchingPrecedence": precedence, "priorityLevelConfiguration": {"name": "l"}, "rules": rules});
    FlowSchema::from_json(&json!({"metadata": {"name": name}, "spec": spec})).unwrap()
}

/// Returns the name of the schema that matches `request`.
fn matched_schema<'a>(schemas: &'a mut [FlowSchema], request: &Attributes<'_>) -> Option<&'a str> {
    sort_by_precedence(schemas);
    Classifier::new(schemas.iter())
        .find(request)
        .map(|index| schemas[index].name.as_str())
}

fn groups(names: &[&str]) -> Vec<String> {
    names.iter().map(|name| name.to_string()).collect()
}

#[test]
fn matches_subjects() {
    let everything =
        json!([{"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"], "clusterScope": true, "namespaces": ["*"]}]);
    let groups = groups(&["dev", "system:authenticated"]);
    let user = |name: &str| json!({"kind": "User", "user": {"name": name}});
    let group = |name: &str| json!({"kind": "Group", "group": {"name": name}});
    let account = |namespace: &str, name: &str| json!({"kind": "ServiceAccount", "serviceAccount": {"namespace": namespace, "name": name}});

    for (subject, name, matches) in [
        (user("alice"), "alice", true),
        (user("alice"), "bob", false),
        (user("*"), "bob", true),
        (group("dev"), "bob", true),
        (group("ops"), "bob", false),
        (group("*"), "bob", true),
        (account("kube-system", "*"), "system:serviceaccount:kube-system:job", true),
        (account("kube-system", "*"), "system:serviceaccount:kube-systems:job", false),
        (account("kube-system", "*"), "kube-system:job", false),
        (account("a", "b"), "system:serviceaccount:a:b", true),
        (account("a", "b"), "system:serviceaccount:a:bc", false),
        (account("a", "b"), "a:b", false),
    ] {
        let mut schemas = [schema("s", 1, json!([{"subjects": [subject], "resourceRules": everything}]))];
        let request = Attributes {
            user: &User::new(name, &groups),
            verb: "get",
            is_resource: true,
            resource: "pods",
            ..Default::default()
        };
        assert_eq!(matched_schema(&mut schemas, &request).is_some(), matches, "{subject} {name}");
    }
}

#[test]
fn matches_resource_rules() {
    let base = || json!({"verbs": ["get", "list"], "apiGroups": ["apps"], "resources": ["deployments", "deployments/scale"], "namespaces": ["a", "b"]});
    let with = |key: &str, value: Value| {
        let mut rule = base();
        rule[key] = value;
        rule
    };

    // verb, group, resource, subresource, namespace
    let plain = ["get", "apps", "deployments", "", "a"];
    for (rule, request, matches) in [
        (base(), plain, true),
        (base(), ["watch", "apps", "deployments", "", "a"], false),
        (base(), ["get", "", "deployments", "", "a"], false),
        (base(), ["get", "apps", "daemonsets", "", "a"], false),
        (base(), ["get", "apps", "deployments", "scale", "b"], true),
        (base(), ["get", "apps", "deployments", "status", "b"], false),
        (base(), ["get", "apps", "deployments", "", "c"], false),
        (base(), ["list", "apps", "deployments", "", ""], false),
        (with("clusterScope", json!(true)), ["list", "apps", "deployments", "", ""], true),
        (with("namespaces", json!(["*"])), ["get", "apps", "deployments", "", "c"], true),
        (with("namespaces", json!(["*"])), ["list", "apps", "deployments", "", ""], false),
        (with("verbs", json!(["*"])), ["patch", "apps", "deployments", "", "a"], true),
        (with("apiGroups", json!(["*"])), ["get", "", "deployments", "", "a"], true),
        (with("resources", json!(["*"])), ["get", "apps", "x", "y", "a"], true),
        (with("resources", json!(["deployments"])), ["get", "apps", "deployments", "scale", "a"], false),
    ] {
        let rules = json!([{"subjects": [{"kind": "User", "user": {"name": "*"}}], "resourceRules": [rule]}]);
        let [verb, group, resource, subresource, namespace] = request;
        let attributes = Attributes {
            verb,
            is_resource: true,
            group,
            resource,
            subresource,
            namespace,
            ..Default::default()
        };
        assert_eq!(
            matched_schema(&mut [schema("s", 1, rules.clone())], &attributes).is_some(),
            matches,
            "{rule} {request:?}"
        );

        // A non-resource request does not match.
        let not_a_resource = Attributes { is_resource: false, path: "/apis", ..attributes };
        assert_eq!(matched_schema(&mut [schema("s", 1, rules)], &not_a_resource), None);
    }
}

#[test]
fn matches_non_resource_urls() {
    for (pattern, path, matches) in [
        ("*", "/anything", true),
        ("/healthz", "/healthz", true),
        ("/healthz", "/healthz/etcd", true),
        ("/healthz", "/healthzz", false),
        ("/debug/*", "/debug/pprof", true),
        ("/debug/*", "/debug", false),
        ("/debug*", "/debug/pprof", true),
        ("/debug*", "/debugger", false),
        ("/", "/version", true),
    ] {
        let rules = json!([{
            "subjects": [{"kind": "User", "user": {"name": "*"}}],
            "nonResourceRules": [{"verbs": ["get"], "nonResourceURLs": [pattern]}],
        }]);
        let request = Attributes { verb: "get", path, ..Default::default() };
        assert_eq!(
            matched_schema(&mut [schema("s", 1, rules.clone())], &request).is_some(),
            matches,
            "{pattern} {path}"
        );

        let posted = Attributes { verb: "post", ..request };
        assert_eq!(matched_schema(&mut [schema("s", 1, rules)], &posted), None);
    }
}

#[test]
fn lowest_precedence_wins_then_name() {
    let rules = json!([{
        "subjects": [{"kind": "User", "user": {"name": "*"}}],
        "nonResourceRules": [{"verbs": ["*"], "nonResourceURLs": ["*"]}],
    }]);
    let request = Attributes { verb: "get", path: "/", ..Default::default() };
    let mut schemas = [schema("b", 5, rules.clone()), schema("a", 7, rules.clone()), schema("c", 5, rules.clone())];
    assert_eq!(matched_schema(&mut schemas, &request), Some("b"));

    // More schemas than fit in one word of the bitset.
    let mut many: Vec<FlowSchema> = (0..200).map(|i| schema(&format!("s{i:03}"), 10_000 - i, json!([]))).collect();
    many.push(schema("found", 9_000, rules.clone()));
    many.push(schema("later", 10_000, rules));
    assert_eq!(matched_schema(&mut many, &request), Some("found"));
}

#[test]
fn bootstrap_schemas_classify_system_users() {
    let mut schemas: Vec<FlowSchema> = bootstrap::flow_schemas()
        .iter()
        .map(|schema| FlowSchema::from_json(&schema.object).unwrap())
        .collect();

    let authenticated = &["system:authenticated"][..];
    // user, groups, verb, group, resource, subresource, namespace, path (for non-resource requests)
    for (user, user_groups, request, want) in [
        ("admin", &["system:masters"][..], ["delete", "", "pods", "", "a", ""], "exempt"),
        ("alice", authenticated, ["get", "", "pods", "", "a", ""], "global-default"),
        ("alice", authenticated, ["get", "", "", "", "", "/healthz"], "probes"),
        ("alice", authenticated, ["get", "", "", "", "", "/readyz/etcd"], "probes"),
        ("alice", authenticated, ["get", "", "", "", "", "/version"], "global-default"),
        ("system:node:n", &["system:nodes"], ["update", "", "nodes", "status", "", ""], "system-node-high"),
        (
            "system:node:n",
            &["system:nodes"],
            ["update", "coordination.k8s.io", "leases", "", "kube-node-lease", ""],
            "system-node-high",
        ),
        ("system:node:n", &["system:nodes"], ["update", "", "pods", "status", "a", ""], "system-nodes"),
        (
            "system:kube-scheduler",
            authenticated,
            ["update", "coordination.k8s.io", "leases", "", "kube-system", ""],
            "system-leader-election",
        ),
        ("system:kube-scheduler", authenticated, ["list", "", "pods", "", "", ""], "kube-scheduler"),
        ("system:kube-controller-manager", authenticated, ["list", "", "pods", "", "", ""], "kube-controller-manager"),
        (
            "system:serviceaccount:kube-system:job",
            &["system:serviceaccounts"],
            ["list", "", "pods", "", "", ""],
            "kube-system-service-accounts",
        ),
        (
            "system:serviceaccount:a:job",
            &["system:serviceaccounts"],
            ["list", "", "pods", "", "", ""],
            "service-accounts",
        ),
        ("system:anonymous", &["system:unauthenticated"], ["get", "", "pods", "", "a", ""], "global-default"),
    ] {
        let user_groups = groups(user_groups);
        let [verb, group, resource, subresource, namespace, path] = request;
        let is_resource = !resource.is_empty();
        let attributes = Attributes {
            user: &User::new(user, &user_groups),
            verb,
            is_resource,
            path,
            group,
            resource,
            subresource,
            namespace,
            ..Default::default()
        };
        assert_eq!(matched_schema(&mut schemas, &attributes), Some(want), "{user} {request:?}");
    }
}
