//! What Kubernetes 1.38 has changed, mostly beside 1.37.

use base64::prelude::{BASE64_STANDARD, Engine};
use kuorum_apiserver_options::Config;
use kuorum_schema::features::Release;
use kuorum_schema::{Value, json};
use rcgen::{CertificateParams, KeyPair, PKCS_ML_DSA_65};

use crate::harness::{CONFIG_MAPS, MERGE, Server, config_map, emulating};
use crate::versions::join;

const V1_37: Release = Release::new(37);
const V1_38: Release = Release::new(38);
const PODS: &str = "/api/v1/namespaces/default/pods";

async fn old_and_new() -> [Server; 2] {
    [Server::with_config(emulating(V1_37)).await, Server::with_config(emulating(V1_38)).await]
}

fn pod(resources: Value) -> Value {
    json!({"metadata": {"name": "a"}, "spec": {"containers": [{"name": "c", "image": "i", "resources": resources}]}})
}

fn revision(object: &Value) -> Option<u64> {
    object["metadata"]["resourceVersion"].as_str().map(|text| text.parse().unwrap())
}

#[tokio::test]
async fn the_status_of_a_deletion_or_binding_has_the_revision_of_its_write() {
    for (server, is_new) in old_and_new().await.iter().zip([false, true]) {
        let created = revision(&server.post(CONFIG_MAPS, &config_map("a")).await.is(201).json());
        let dry = server.delete(&format!("{CONFIG_MAPS}/a?dryRun=All")).await.is(200).json();
        assert_eq!(revision(&dry), created.filter(|_| is_new));
        let deleted = server.delete(&format!("{CONFIG_MAPS}/a")).await.is(200).json();
        assert_eq!(revision(&deleted) > created, is_new, "{deleted}");

        server.post(PODS, &pod(json!({}))).await.is(201);
        let binding = json!({"metadata": {"name": "a"}, "target": {"name": "n"}});
        let bound = server.post(&format!("{PODS}/a/binding"), &binding).await.is(201).json();
        let stored = server.get(&format!("{PODS}/a")).await.is(200).json();
        assert_eq!(revision(&bound), revision(&stored).filter(|_| is_new));
    }
}

#[tokio::test]
async fn the_update_that_removes_the_last_finalizer_has_the_revision_of_the_deletion() {
    let path = format!("{CONFIG_MAPS}/a");
    for (server, is_new) in old_and_new().await.iter().zip([false, true]) {
        let held = json!({"metadata": {"name": "a", "finalizers": ["example.com/hold"]}});
        server.post(CONFIG_MAPS, &held).await.is(201);
        let terminating = server.delete(&path).await.is(200).json();
        let last = server
            .patch(&path, MERGE, &json!({"metadata": {"finalizers": null}}))
            .await
            .is(200)
            .json();
        assert_eq!(revision(&last) > revision(&terminating), is_new);
    }
}

#[tokio::test]
async fn unknown_paths_and_malformed_revisions_get_a_status() {
    let [old, new] = old_and_new().await;
    assert_eq!(old.get("/apis/none.example.com/v1").await.is(404).body, b"404 page not found\n");
    assert_eq!(new.get("/apis/none.example.com/v1").await.is(404).json()["reason"], "NotFound");

    let malformed = format!("{CONFIG_MAPS}/a?resourceVersion=x");
    old.get(&malformed).await.is(500);
    assert_eq!(new.get(&malformed).await.is(422).json()["reason"], "Invalid");
}

#[tokio::test]
async fn the_series_of_an_event_has_one_owner() {
    for (server, is_whole) in old_and_new().await.iter().zip([false, true]) {
        let event =
            json!({"metadata": {"name": "a"}, "involvedObject": {"namespace": "default"}, "series": {"count": 2}});
        let created = server.post("/api/v1/namespaces/default/events", &event).await.is(201).json();
        assert_eq!(created["metadata"]["managedFields"][0]["fieldsV1"]["f:series"] == json!({}), is_whole);
    }
}

#[tokio::test]
async fn a_limit_range_checks_only_what_an_update_changes() {
    const CLAIMS: &str = "/api/v1/namespaces/default/persistentvolumeclaims";
    for (server, code) in old_and_new().await.iter().zip([403, 200]) {
        let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "5Gi"}}});
        server
            .post(CLAIMS, &json!({"metadata": {"name": "a"}, "spec": spec}))
            .await
            .is(201);
        let limits = json!([{"type": "PersistentVolumeClaim", "max": {"storage": "1Gi"}}]);
        let range = json!({"metadata": {"name": "a"}, "spec": {"limits": limits}});
        server.post("/api/v1/namespaces/default/limitranges", &range).await.is(201);

        let labels = json!({"metadata": {"labels": {"a": "b"}}});
        server.patch(&format!("{CLAIMS}/a"), MERGE, &labels).await.is(code);
        server
            .post(CLAIMS, &json!({"metadata": {"name": "b"}, "spec": spec}))
            .await
            .is(403);
    }
}

#[tokio::test]
async fn a_pods_own_size_excuses_its_containers_only_for_that_resource() {
    const QUOTAS: &str = "/api/v1/namespaces/default/resourcequotas";
    for (server, code) in old_and_new().await.iter().zip([201, 403]) {
        let hard = json!({"requests.cpu": "4", "requests.memory": "4Gi"});
        server
            .post(QUOTAS, &json!({"metadata": {"name": "q"}, "spec": {"hard": hard}}))
            .await
            .is(201);
        let status = json!({"status": {"hard": hard, "used": {"requests.cpu": "0", "requests.memory": "0"}}});
        server.patch(&format!("{QUOTAS}/q/status"), MERGE, &status).await.is(200);

        let mut pod = pod(json!({}));
        pod["spec"]["resources"] = json!({"requests": {"cpu": "1"}});
        server.post(PODS, &pod).await.is(code);
    }
}

#[tokio::test]
async fn an_account_restricts_the_secrets_of_projected_volumes_too() {
    for (release, code) in [(V1_37, 201), (V1_38, 403)] {
        let server = Server::with_config(Config { disable_admission_plugins: Vec::new(), ..emulating(release) }).await;
        let annotations = json!({"kubernetes.io/enforce-mountable-secrets": "true"});
        let account = json!({"metadata": {"name": "default", "annotations": annotations}});
        server
            .post("/api/v1/namespaces/default/serviceaccounts", &account)
            .await
            .is(201);

        let mut pod = pod(json!({}));
        pod["spec"]["volumes"] = json!([{"name": "v", "projected": {"sources": [{"secret": {"name": "other"}}]}}]);
        server.post(PODS, &pod).await.is(code);
    }
}

#[tokio::test]
async fn a_disabled_subresource_of_pods_is_neither_served_nor_listed() {
    let disable_pod_subresources = ["eviction", "exec"].map(str::to_owned).into();
    let server = Server::with_config(Config { disable_pod_subresources, ..emulating(V1_38) }).await;
    server.post(PODS, &pod(json!({}))).await.is(201);
    server
        .post(&format!("{PODS}/a/eviction"), &json!({"metadata": {"name": "a"}}))
        .await
        .is(404);
    server.get(&format!("{PODS}/a/exec?command=x&stdout=true")).await.is(404);
    server.get(&format!("{PODS}/a/status")).await.is(200);

    for path in ["/api/v1", "/openapi/v3/api/v1"] {
        let document = server.get(path).await.is(200).json().to_string();
        assert_eq!(["/eviction\"", "/exec\"", "/attach\""].map(|name| document.contains(name)), [false, false, true]);
    }
}

#[tokio::test]
async fn a_signing_request_may_have_an_ml_dsa_key_once_no_downgrade_is_planned() {
    const REQUESTS: &str = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
    let key = KeyPair::generate_for(&PKCS_ML_DSA_65).unwrap();
    let pem = CertificateParams::default().serialize_request(&key).unwrap().pem().unwrap();
    let request = |usage: &str| {
        let spec = json!({"request": BASE64_STANDARD.encode(&pem), "signerName": "a.io/b", "usages": [usage]});
        json!({"metadata": {"generateName": "a"}, "spec": spec})
    };

    let by_default = Server::with_config(emulating(V1_38)).await;
    let refusal = by_default.post(REQUESTS, &request("digital signature")).await.is(422).message();
    assert!(refusal.ends_with("ML-DSA keys cannot be used for requests"), "{refusal}");

    let min_compatibility_version = vec!["1.38".to_owned()];
    let server = Server::with_config(Config { min_compatibility_version, ..emulating(V1_38) }).await;
    server.post(REQUESTS, &request("digital signature")).await.is(201);
    server.post(REQUESTS, &request("key encipherment")).await.is(422);
}

#[tokio::test]
async fn objects_of_a_version_that_1_38_removes_are_whole_after_a_raise() {
    let config = |release| Config {
        runtime_config: vec!["api/beta=true".to_owned()],
        ..emulating(release)
    };
    let path = |version: &str| format!("/apis/resource.k8s.io/{version}/resourceslices");
    let old = Server::with_config(config(V1_37)).await;
    let spec = json!({"driver": "d.io", "allNodes": true, "pool": {"name": "p", "resourceSliceCount": 1},
        "devices": [{"name": "a", "basic": {"attributes": {"k": {"int": 1}}}}]});
    old.post(&path("v1beta1"), &json!({"metadata": {"name": "a"}, "spec": spec}))
        .await
        .is(201);

    let new = join(&old, config(V1_38)).await;
    new.get(&path("v1beta1")).await.is(404);
    let slice = format!("{}/a?fieldManager=m", path("v1"));
    let applied =
        json!({"apiVersion": "resource.k8s.io/v1", "kind": "ResourceSlice", "metadata": {"labels": {"a": "b"}}});
    let updated = new.patch(&slice, "application/apply-patch+yaml", &applied).await.is(200).json();
    assert_eq!(updated["spec"]["devices"], json!([{"name": "a", "attributes": {"k": {"int": 1}}}]));
}

#[tokio::test]
async fn what_is_new_in_the_latest_release_has_descriptions() {
    let mut undescribed = Vec::new();
    for release in [Release::LATEST.previous(), Release::LATEST] {
        let config = Config {
            runtime_config: vec!["api/all=true".to_owned()],
            feature_gates: vec!["AllAlpha=true".to_owned(), "AllBeta=true".to_owned()],
            ..emulating(release)
        };
        let document = Server::with_config(config).await.get("/openapi/v2").await.is(200).json();
        let mut names = Vec::new();
        for (name, definition) in document["definitions"].as_object().unwrap() {
            let fields = definition["properties"].as_object().into_iter().flatten();
            let schemas = fields.map(|(field, schema)| (format!("{name}.{field}"), schema));
            let schemas = schemas.chain([(name.to_string(), definition)]);
            names.extend(
                schemas
                    .filter(|(_, schema)| schema["description"].is_null())
                    .map(|(name, _)| name),
            );
        }
        undescribed.push(names);
    }

    let added = Vec::from_iter(undescribed[1].iter().filter(|name| !undescribed[0].contains(name)));
    assert!(added.is_empty(), "add these to generate/descriptions.tsv: {added:#?}");
}
