//! What Kubernetes 1.37 changed for all kinds without a feature gate. Each test compares it with 1.36.

use kuorum_apiserver_options::AuditOptions;
use kuorum_apiserver_state::audit_setup;
use kuorum_schema::features::Release;
use kuorum_schema::{Value, json};

use crate::admission_edge_cases::{ADMISSION, rule, store_unreadable};
use crate::custom_resources::{APPLY, CRDS, create_crd, widget, widget_crd};
use crate::harness::{CONFIG_MAPS, MERGE, Server, TestResponse, config_map, emulating};

const RELEASES: [Release; 2] = [Release::new(36), Release::new(37)];

async fn old_and_new() -> [Server; 2] {
    [Server::with_config(emulating(RELEASES[0])).await, Server::with_config(emulating(RELEASES[1])).await]
}

/// Returns `<field>: <message>` for each cause of a 422.
fn causes(response: TestResponse) -> Vec<String> {
    let status = response.is(422).json();
    let text = |cause: &Value| format!("{}: {}", cause["field"].as_str().unwrap(), cause["message"].as_str().unwrap());
    status["details"]["causes"].as_array().unwrap().iter().map(text).collect()
}

#[tokio::test]
async fn objects_can_be_updated_after_their_namespace_is_gone() {
    let path = "/api/v1/namespaces/missing/configmaps";
    for (release, code) in RELEASES.into_iter().zip([404, 200]) {
        let mut config = emulating(release);
        config.disable_admission_plugins.push("NamespaceLifecycle".to_owned());
        let lenient = Server::with_config(config).await;
        lenient.post(path, &config_map("a")).await.is(201);

        let server = Server::on_store(emulating(release), lenient.cache.clone());
        server.patch(&format!("{path}/a"), MERGE, &json!({"data": null})).await.is(code);
        server
            .patch(&format!("{path}/b?fieldManager=m"), APPLY, &config_map("b"))
            .await
            .is(404);
    }
}

#[tokio::test]
async fn the_failed_precondition_of_a_crd_is_in_lower_case() {
    for (server, subject) in old_and_new().await.iter().zip(["Precondition", "precondition"]) {
        create_crd(server, &widget_crd(json!({"type": "object"}))).await;
        let options = json!({"preconditions": {"uid": "other"}});
        let response = server
            .call("DELETE", &format!("{CRDS}/widgets.example.com"), Some(&options))
            .await;
        let expected = format!(
            "Operation cannot be fulfilled on customresourcedefinitions.apiextensions.k8s.io \"widgets.example.com\": \
             {subject} failed: UID in precondition: other,"
        );
        let message = response.is(409).message();
        assert!(message.starts_with(&expected), "{message}");
    }
}

#[tokio::test]
async fn malformed_patches_have_other_messages() {
    let servers = old_and_new().await;
    for server in &servers {
        server.post(CONFIG_MAPS, &config_map("a")).await.is(201);
    }

    let path = format!("{CONFIG_MAPS}/a?fieldManager=m");
    for (content_type, body, expected) in [
        (MERGE, "{", "invalid JSON patch"),
        ("application/json-patch+json", "[", "invalid JSON patch"),
        ("application/strategic-merge-patch+json", "{", "invalid JSON patch"),
        (APPLY, "a: [", "error encoding patch: "),
        (APPLY, "{a: [", "error decoding patch: "),
    ] {
        for (server, is_new) in servers.iter().zip([false, true]) {
            let response = server
                .call_with("PATCH", &path, &[("content-type", content_type)], Some(body))
                .await;
            let message = response.is(400).message();
            assert_eq!(message.starts_with(expected), is_new, "{content_type} {body}: {message}");
        }
    }
}

#[tokio::test]
async fn errors_in_owner_references_have_an_index() {
    let owners = json!([
        {"apiVersion": "v1", "kind": "Pod", "name": "p"},
        {"apiVersion": "a/b/c", "kind": "Pod", "name": "p", "uid": "u"},
    ]);
    let old = [
        r#"metadata.ownerReferences.uid: Invalid value: "": must not be empty"#,
        r#"metadata.ownerReferences.apiVersion: Invalid value: "a/b/c": version must not be empty"#,
    ];

    let new = [
        "metadata.ownerReferences[0].uid: Required value: must not be empty",
        r#"metadata.ownerReferences[1].apiVersion: Invalid value: "a/b/c": must be <group>/<version> or <version>"#,
    ];
    for (server, expected) in old_and_new().await.into_iter().zip([old, new]) {
        create_crd(&server, &widget_crd(json!({"type": "object"}))).await;
        let widgets = "/apis/example.com/v1/namespaces/default/widgets";
        for (path, mut object) in [(CONFIG_MAPS, config_map("a")), (widgets, widget("a", json!({})))] {
            object["metadata"]["ownerReferences"] = owners.clone();
            assert_eq!(causes(server.post(path, &object).await), expected, "{path}");
        }
    }
}

#[tokio::test]
async fn empty_fields_of_conditions_are_required() {
    let budgets = "/apis/policy/v1/namespaces/default/poddisruptionbudgets";
    let condition = |kind: &str, status: &str| json!({"type": kind, "status": status, "reason": "R", "lastTransitionTime": "2026-01-01T00:00:00Z"});
    let status = json!({"status": {"conditions": [condition("A", ""), condition("A", "True"), condition("", "True")]}});
    let old = ["[0].status: Unsupported value", "[1].type: Duplicate value", "[2].type: Invalid value"];
    let new = ["[0].status: Required value", "[1]: Duplicate value", "[2].type: Required value: is required"];
    for (server, expected) in old_and_new().await.into_iter().zip([old, new]) {
        server.post(budgets, &json!({"metadata": {"name": "b"}})).await.is(201);
        let causes = causes(server.patch(&format!("{budgets}/b/status"), MERGE, &status).await);
        for (i, expected) in expected.iter().enumerate() {
            assert!(causes[i].starts_with(&format!("status.conditions{expected}")), "{causes:?}");
        }
    }
}

#[tokio::test]
async fn unsafe_deletion_has_a_dry_run() {
    for (release, codes) in RELEASES.into_iter().zip([[422, 422, 422], [200, 409, 404]]) {
        let mut config = emulating(release);
        config.feature_gates.push("AllowUnsafeMalformedObjectDeletion=true".to_owned());
        let server = Server::with_config(config).await;
        server.post(CONFIG_MAPS, &config_map("readable")).await.is(201);
        store_unreadable(&server, "core/configmaps/default/lost").await;
        for (target, code) in ["lost?dryRun=All&", "readable?", "missing?"].into_iter().zip(codes) {
            let path = format!("{CONFIG_MAPS}/{target}ignoreStoreReadErrorWithClusterBreakingPotential=true");
            server.delete(&path).await.is(code);
        }

        server.get(&format!("{CONFIG_MAPS}/lost")).await.is(500);
        server.get(&format!("{CONFIG_MAPS}/readable")).await.is(200);
    }
}

#[tokio::test]
async fn the_audit_log_has_up_to_fifty_failures_of_policies() {
    let policy = json!({"metadata": {"name": "p"}, "spec": {
        "matchConstraints": {"resourceRules": [rule("CREATE", "configmaps")]},
        "validations": vec![json!({"expression": "false"}); 60],
    }});

    let binding = json!({"metadata": {"name": "p"}, "spec": {"policyName": "p", "validationActions": ["Audit"]}});
    for (server, count) in old_and_new().await.into_iter().zip([1, 50]) {
        server
            .post(&format!("{ADMISSION}/validatingadmissionpolicies"), &policy)
            .await
            .is(201);
        server
            .post(&format!("{ADMISSION}/validatingadmissionpolicybindings"), &binding)
            .await
            .is(201);

        let directory = tempfile::tempdir().unwrap();
        let rules = directory.path().join("policy.yaml");
        let log = directory.path().join("audit.log");
        let text =
            "{apiVersion: audit.k8s.io/v1, kind: Policy, omitStages: [RequestReceived], rules: [{level: Metadata}]}";
        std::fs::write(&rules, format!("---\n{text}")).unwrap();

        let options = AuditOptions {
            audit_policy_file: Some(rules),
            audit_log_path: Some(log.clone()),
            ..AuditOptions::default()
        };
        assert!(server.app.auditor.set(audit_setup::open(&options).unwrap().unwrap()).is_ok());

        server.post(CONFIG_MAPS, &config_map("a")).await.is(201);
        let event: Value = serde_json::from_slice(&std::fs::read(log).unwrap()).unwrap();
        let failures = event["annotations"]["validation.policy.admission.k8s.io/validation_failure"]
            .as_str()
            .unwrap();
        assert!(failures.starts_with(r#"[{"message":"#), "{failures}");

        let failures: Vec<Value> = serde_json::from_str(failures).unwrap();
        let indexes: Vec<i64> = failures
            .iter()
            .map(|failure| failure["expressionIndex"].as_i64().unwrap())
            .collect();
        assert_eq!(indexes, (0..count).collect::<Vec<i64>>());
    }
}

#[tokio::test]
async fn the_table_of_crds_has_more_columns() {
    for (server, is_new) in old_and_new().await.into_iter().zip([false, true]) {
        let created =
            create_crd(&server, &widget_crd(json!({"type": "object"}))).await["metadata"]["creationTimestamp"].clone();
        let accept = [("accept", "application/json;as=Table;v=v1;g=meta.k8s.io")];
        let table = server.call_with("GET", CRDS, &accept, None::<&str>).await.is(200).json();

        let expected = match is_new {
            true => json!([
                "widgets.example.com",
                "Namespaced",
                "v1(storage)",
                created,
                "example.com",
                "Widget",
                "wd",
                true
            ]),
            false => json!(["widgets.example.com", created]),
        };
        assert_eq!(table["rows"][0]["cells"], expected);
        assert_eq!(table["columnDefinitions"].as_array().unwrap().len(), expected.as_array().unwrap().len());
    }
}

#[tokio::test]
async fn a_set_of_objects_gets_a_warning_once() {
    let items = json!({"type": "object", "x-kubernetes-map-type": "atomic"});
    let crd = widget_crd(json!({"type": "array", "x-kubernetes-list-type": "set", "items": items}));
    for (server, warns) in old_and_new().await.into_iter().zip([false, true]) {
        let created = server.post(CRDS, &crd).await.is(201);
        let warning = created.headers.get("warning").map(|text| text.to_str().unwrap());
        assert_eq!(warning.is_some_and(|text| text.contains("not supported by server-side apply")), warns);

        let patch = json!({"metadata": {"labels": {"a": "b"}}});
        let patched = server
            .patch(&format!("{CRDS}/widgets.example.com"), MERGE, &patch)
            .await
            .is(200);
        assert!(!patched.headers.contains_key("warning"));
    }
}

#[tokio::test]
async fn the_cost_of_a_rule_counts_on_short_names() {
    let mut crd = widget_crd(json!({"type": "object"}));
    let rules = json!([{"rule": "self.metadata.name.contains(self.metadata.generateName)"}]);
    crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["x-kubernetes-validations"] = rules;
    let [old, new] = old_and_new().await;
    assert!(old.post(CRDS, &crd).await.is(422).message().contains("exceeds budget"));
    new.post(CRDS, &crd).await.is(201);
}

/// A function enters new expressions one release after it was added, so that a downgrade can evaluate them.
#[tokio::test]
async fn new_expressions_cannot_use_includes_yet() {
    let crd = widget_crd(json!({"type": "object", "x-kubernetes-validations": [{"rule": "[1].includes(1)"}]}));
    for server in old_and_new().await {
        assert!(
            server
                .post(CRDS, &crd)
                .await
                .is(422)
                .message()
                .contains("undeclared reference to 'includes'")
        );
    }
}
