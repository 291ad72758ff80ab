//! What 1.37 has changed for Pods, Jobs, tokens and the reasons of authorizers, each beside 1.36.

use kuorum_apiserver_options::Config;
use kuorum_schema::features::Release;
use kuorum_schema::{Value, json};

use crate::authentication::with_tokens;
use crate::harness::{MERGE, Server, emulating};

const V1_36: Release = Release::new(36);
const V1_37: Release = Release::new(37);
const PODS: &str = "/api/v1/namespaces/default/pods";
const STATUS: &str = "/api/v1/namespaces/default/pods/p/status";

async fn start(release: Release) -> Server {
    Server::with_config(emulating(release)).await
}

fn pod(mut spec: Value) -> Value {
    let resources = json!({"limits": {"example.com/gpu": "1"}});
    spec["containers"] = json!([{"name": "c", "image": "i", "resources": resources}]);
    json!({"metadata": {"name": "p"}, "spec": spec})
}

fn extended_claim_status() -> Value {
    let mapping = json!({"containerName": "c", "resourceName": "example.com/gpu", "requestName": "r"});
    json!({"resourceClaimName": "extended", "requestMappings": [mapping]})
}

async fn review(server: &Server, user: &str, groups: &[&str], attributes: Value) -> Value {
    let groups = Value::from_iter(groups.iter().map(|group| Value::from(*group)));
    let review = json!({"spec": {"user": user, "groups": groups, "resourceAttributes": attributes}});
    let response = server.post("/apis/authorization.k8s.io/v1/subjectaccessreviews", &review).await;
    response.is(201).json()["status"].clone()
}

#[tokio::test]
async fn a_status_update_keeps_the_claims_that_it_omits() {
    for (release, is_kept) in [(V1_36, false), (V1_37, true)] {
        let server = start(release).await;
        let claims = json!([{"name": "gpu", "resourceClaimTemplateName": "t"}]);
        server.post(PODS, &pod(json!({"resourceClaims": claims}))).await.is(201);
        let statuses = json!([{"name": "gpu", "resourceClaimName": "p-gpu"}]);
        let status = json!({"resourceClaimStatuses": statuses, "extendedResourceClaimStatus": extended_claim_status()});
        server.patch(STATUS, MERGE, &json!({"status": status})).await.is(200);

        let omitted = json!({"status": {"resourceClaimStatuses": null, "extendedResourceClaimStatus": null}});
        let updated = server.patch(STATUS, MERGE, &omitted).await.is(200).json();
        for field in ["resourceClaimStatuses", "extendedResourceClaimStatus"] {
            assert_eq!(!updated["status"][field].is_null(), is_kept, "{release}: {field}");
        }

        let emptied = json!({"status": {"resourceClaimStatuses": []}});
        let updated = server.patch(STATUS, MERGE, &emptied).await.is(200).json();
        assert!(updated["status"]["resourceClaimStatuses"].is_null(), "{release}");
    }
}

#[tokio::test]
async fn the_health_of_an_extended_resource_is_named_by_its_request() {
    for (release, name, code) in [
        (V1_36, "claim:extended/r", 422),
        (V1_37, "claim:extended/r", 200),
        (V1_37, "claim:extended/other", 422),
        (V1_37, "claim:extended", 422),
    ] {
        let server = start(release).await;
        server.post(PODS, &pod(json!({}))).await.is(201);
        let health = json!({"name": name, "resources": [{"resourceID": "gpu0", "health": "Healthy"}]});
        let containers = json!([{"name": "c", "allocatedResourcesStatus": [health]}]);
        let status = json!({"extendedResourceClaimStatus": extended_claim_status(), "containerStatuses": containers});
        server.patch(STATUS, MERGE, &json!({"status": status})).await.is(code);
    }
}

#[tokio::test]
async fn a_resize_restores_and_completes_pod_level_resources() {
    let server = start(V1_37).await;
    let limits = json!({"cpu": "2", "memory": "1Gi"});
    let created = server
        .post(PODS, &pod(json!({"resources": {"limits": limits}})))
        .await
        .is(201)
        .json();

    for resources in [json!(null), json!({"requests": null})] {
        let resize = json!({"spec": {"resources": resources}});
        let resized = server.patch(&format!("{PODS}/p/resize"), MERGE, &resize).await.is(200).json();
        assert_eq!(resized["spec"]["resources"], created["spec"]["resources"]);
    }
}

#[tokio::test]
async fn errors_about_host_namespaces_are_those_of_spec_fields() {
    let before = [
        "spec.securityContext.shareProcessNamespace",
        "spec.hostPID",
        "spec.shareProcessNamespace",
        "spec.securityContext.runAsUser",
    ];
    let after =
        ["spec.shareProcessNamespace", "spec.securityContext.runAsUser", "spec.hostPID", "spec.shareProcessNamespace"];
    for (release, expected) in [(V1_36, before), (V1_37, after)] {
        let spec = json!({"os": {"name": "windows"}, "hostPID": true, "shareProcessNamespace": true, "securityContext": {"runAsUser": 1}});
        let status = start(release).await.post(PODS, &pod(spec)).await.is(422).json();
        let causes = status["details"]["causes"].as_array().unwrap();
        assert_eq!(Vec::from_iter(causes.iter().map(|cause| cause["field"].as_str().unwrap())), expected);
    }
}

#[tokio::test]
async fn a_suspended_job_may_lose_a_generated_label() {
    let jobs = "/apis/batch/v1/namespaces/default/jobs";
    let template = json!({"spec": {"restartPolicy": "Never", "containers": [{"name": "c", "image": "i"}]}});
    let job = json!({"metadata": {"name": "j"}, "spec": {"suspend": true, "template": template}});
    let without_label = json!({"spec": {"template": {"metadata": {"labels": {"job-name": null}}}}});
    for (release, code) in [(V1_36, 422), (V1_37, 200)] {
        let server = start(release).await;
        server.post(jobs, &job).await.is(201);
        server.patch(&format!("{jobs}/j"), MERGE, &without_label).await.is(code);
    }
}

#[tokio::test]
async fn the_job_controller_may_scale_a_workload() {
    for (release, is_allowed) in [(V1_36, false), (V1_37, true)] {
        let feature_gates = vec!["GenericWorkload=true".to_owned(), "WorkloadWithJob=true".to_owned()];
        let server = Server::with_config(Config { feature_gates, ..emulating(release) }).await;
        let patch = json!({"verb": "patch", "group": "scheduling.k8s.io", "resource": "workloads"});
        let status = review(&server, "system:serviceaccount:kube-system:job-controller", &[], patch).await;
        assert_eq!(status["allowed"], is_allowed, "{release}");
    }
}

#[tokio::test]
async fn a_write_of_a_pod_group_owns_no_status_and_needs_a_resource_version() {
    let status = json!({"conditions": [{"type": "A"}]});
    let group = json!({"metadata": {"name": "g"}, "spec": {"schedulingPolicy": {"basic": {}}}, "status": status});
    for (release, version, code) in [(V1_36, "v1alpha2", 200), (V1_37, "v1beta1", 422)] {
        let server = Server::with_config(Config {
            feature_gates: vec!["GenericWorkload=true".to_owned()],
            runtime_config: vec![format!("scheduling.k8s.io/{version}=true")],
            ..emulating(release)
        })
        .await;
        let groups = format!("/apis/scheduling.k8s.io/{version}/namespaces/default/podgroups");
        let mut created = server.post(&groups, &group).await.is(201).json();
        assert_eq!(created["metadata"]["managedFields"].to_string().contains("f:status"), release == V1_36);
        created["metadata"]["resourceVersion"] = "".into();
        server.put(&format!("{groups}/g"), &created).await.is(code);
    }
}

#[tokio::test]
async fn a_reason_names_its_authorizer() {
    for (release, reason) in [(V1_36, "No Object name found"), (V1_37, "node: No Object name found")] {
        let list = json!({"verb": "list", "resource": "secrets", "namespace": "default"});
        let status = review(&start(release).await, "system:node:n", &["system:nodes"], list).await;
        assert_eq!(status["reason"], reason);
    }
}

#[tokio::test]
async fn attestations_need_a_webhook_and_a_webhook_needs_its_gate() {
    let accounts = "/api/v1/namespaces/default/serviceaccounts";
    let webhook =
        json!({"apiVersion": "admissionregistration.k8s.io/v1", "kind": "MutatingWebhookConfiguration", "name": "w"});
    let groups = |groups: Value| json!({"admissionReviewAPIGroups": groups});
    let server = Server::with_config(with_tokens()).await;
    server.post(accounts, &json!({"metadata": {"name": "a"}})).await.is(201);

    for (bound, attestations, code, expected) in [
        (json!(null), groups(json!(["*"])), 422, "may only be specified with a webhook"),
        (webhook.clone(), json!(null), 422, "require exactly one admissionReviewAPIGroups"),
        (webhook.clone(), json!({"other": ["a"]}), 422, "Unsupported value: \"other\""),
        (webhook.clone(), groups(json!(["a", "b"])), 422, "must specify a single value"),
        (webhook.clone(), groups(json!([""])), 422, "may not be an empty string"),
        (webhook.clone(), groups(json!(["A"])), 422, "must specify a valid API Group"),
        (webhook, groups(json!(["apps"])), 400, "feature gate APIServerWebhookAuthenticationToken is disabled"),
    ] {
        let request = json!({"spec": {"audiences": ["w"], "boundObjectRef": bound, "attestations": attestations}});
        let response = server.post(&format!("{accounts}/a/token"), &request).await.is(code);
        assert!(response.message().contains(expected), "{}", response.message());
    }
}
