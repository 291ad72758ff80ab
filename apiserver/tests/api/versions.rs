//! What a front-end serves: the cluster's release, feature gates, and APIs that are turned on and off.

use kuorum_apiserver_controllers::bootstrap;
use kuorum_apiserver_options::Config;
use kuorum_apiserver_state::app::release;
use kuorum_cache::kubernetes_version::inferred_value;
use kuorum_cache::{Cache, Txn, VERSION_GUARD_KEY};
use kuorum_cache_testing::InMemory;
use kuorum_schema::features::Release;
use kuorum_schema::{Value, json};
use tokio::time::Instant;

use crate::custom_resources::{APPLY, CRDS, create_crd, widget, widget_crd};
use crate::harness::{CONFIG_MAPS, MERGE, Server, TIMEOUT, config_map, emulating, without_service_accounts};

const V1_34: Release = Release::new(34);
const V1_35: Release = Release::new(35);
const V1_36: Release = Release::new(36);
const V1_37: Release = Release::new(37);
const VERSION_KEY: &str = "/registry/kuorum/cluster/version";

const API_SERVICES: &str = "/apis/apiregistration.k8s.io/v1/apiservices";
const JOBS: &str = "/apis/batch/v1/namespaces/work/jobs";
const STATEFUL_SETS: &str = "/apis/apps/v1/namespaces/default/statefulsets";

fn with_apis(config: Config, settings: &str) -> Config {
    Config {
        runtime_config: settings.split(',').map(str::to_owned).collect(),
        ..config
    }
}

/// Starts another front-end on the store of `first`.
pub async fn join(first: &Server, config: Config) -> Server {
    let server = Server::on_store(config, first.cache.clone());
    assert!(bootstrap::run(server.app.clone(), 6443).await);
    server
}

async fn minor(server: &Server) -> Value {
    server.get("/version").await.is(200).json()["minor"].clone()
}

async fn git_version(server: &Server) -> String {
    let version = server.get("/version").await.is(200).json();
    version["gitVersion"].as_str().unwrap().to_owned()
}

/// Returns the flags that kubeadm's patch passes for an image with this tag.
fn under_kubeadm(tag: &str) -> Config {
    let reported_version = Some(format!("registry.k8s.io/kube-apiserver:{tag}").parse().unwrap());
    Config { reported_version, ..without_service_accounts() }
}

async fn assert_serves_and_reports(server: &Server, release: Release) {
    let version = server.get("/version").await.is(200).json();
    assert_eq!(server.app.features().release(), release);
    assert_eq!(version["minor"], release.minor().to_string().as_str());
    assert_eq!(version["emulationMinor"], version["minor"]);
    assert!(git_version(server).await.starts_with(&format!("v{release}.")), "{version}");
}

async fn commit(cache: &Cache, txn: Txn) {
    cache.commit(txn, Instant::now() + TIMEOUT).await.unwrap();
}

/// Returns the error with which the front-end's process would exit.
async fn exit_reason(server: &Server) -> String {
    tokio::time::timeout(TIMEOUT, release::run(server.app.clone()))
        .await
        .unwrap()
        .to_string()
}

fn template() -> Value {
    json!({"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}})
}

/// `maxUnavailable` is behind a gate that is off in 1.36 and on in 1.37.
fn stateful_set(name: &str) -> Value {
    json!({"metadata": {"name": name}, "spec": {
        "selector": {"matchLabels": {"a": "b"}}, "template": template(),
        "updateStrategy": {"rollingUpdate": {"maxUnavailable": 2}},
    }})
}

fn max_unavailable(stateful_set: &Value) -> Option<i64> {
    stateful_set["spec"]["updateStrategy"]["rollingUpdate"]["maxUnavailable"].as_i64()
}

#[tokio::test]
async fn a_new_cluster_serves_the_latest_release_or_the_one_that_its_first_front_end_names() {
    for (config, release) in [(without_service_accounts(), Release::LATEST), (emulating(V1_36), V1_36)] {
        let first = Server::with_config(config).await;
        let second = join(&first, without_service_accounts()).await;
        for server in [first, second] {
            let version = server.get("/version").await.is(200).json();
            assert_eq!(version["minor"], release.minor().to_string().as_str());
            assert_eq!(version["emulationMinor"], version["minor"]);
            assert!(version["gitVersion"].as_str().unwrap().starts_with(&format!("v{release}.")), "{version}");
            let code = server.get("/apis/certificates.k8s.io/v1/clustertrustbundles").await.code;
            assert_eq!(code, if release == V1_36 { 404 } else { 200 });
        }
    }
}

#[tokio::test]
async fn front_ends_that_start_together_on_an_empty_store_agree() {
    let cache = Cache::memory();
    cache.memory_backend().unwrap().interleave_transactions();
    let [old, any] =
        [emulating(V1_36), without_service_accounts()].map(|config| Server::on_store(config, cache.clone()));
    let cluster = minor(&any).await;
    if cluster == "36" {
        assert_eq!(minor(&old).await, cluster);
    } else {
        assert!(exit_reason(&old).await.contains("cannot be lowered"));
    }
}

#[tokio::test]
async fn a_cluster_from_before_the_key_stays_at_1_36_without_a_write() {
    let first = Server::with_config(emulating(V1_36)).await;
    commit(&first.cache, Txn::new().delete(VERSION_KEY)).await;
    let restarted = join(&first, without_service_accounts()).await;
    assert_eq!(minor(&restarted).await, "36");
    assert_eq!(first.cache.memory_backend().unwrap().keys(VERSION_KEY), [""; 0]);
    assert_eq!(minor(&join(&first, emulating(V1_37)).await).await, "37");
}

#[tokio::test]
async fn a_cluster_is_raised_one_release_at_a_time() {
    let first = Server::with_config(emulating(V1_34)).await;
    let skipping = Server::on_store(emulating(V1_36), first.cache.clone());
    assert!(exit_reason(&skipping).await.contains("raise it to 1.35 first"));
    assert_eq!(minor(&join(&first, emulating(V1_35)).await).await, "35");
}

#[tokio::test]
async fn an_imported_cluster_serves_the_inferred_release_unless_the_flag_corrects_it() {
    for (inferred, emulated_version, expected) in
        [(V1_34, None, "34"), (V1_34, Some(V1_36), "36"), (V1_34, Some(V1_37), "37"), (V1_37, Some(V1_36), "36")]
    {
        let cache = Cache::memory();
        commit(&cache, Txn::new().put(VERSION_KEY, inferred_value(VERSION_KEY, inferred))).await;
        let server = Server::on_store(Config { emulated_version, ..without_service_accounts() }, cache);
        assert_eq!(minor(&server).await, expected);
    }
}

#[tokio::test]
async fn a_new_cluster_starts_at_the_release_of_kubeadm() {
    for (tag, release) in [("v1.33.9", V1_34), ("v1.34.3", V1_34), ("v1.37.3", V1_37)] {
        assert_serves_and_reports(&Server::with_config(under_kubeadm(tag)).await, release).await;
    }
}

#[tokio::test]
async fn a_cluster_follows_each_upgrade_of_kubeadm() {
    let first = Server::with_config(under_kubeadm("v1.34.3")).await;
    for (tag, release) in [("v1.35.1", V1_35), ("v1.36.2", V1_36), ("v1.37.3", V1_37)] {
        let upgraded = join(&first, under_kubeadm(tag)).await;
        assert_serves_and_reports(&upgraded, release).await;
        assert!(git_version(&upgraded).await.starts_with(&format!("{tag}+")));
    }

    let joined = join(&first, under_kubeadm("v1.37.3")).await;
    for api in [
        "resource.k8s.io/v1/devicetaintrules",
        "certificates.k8s.io/v1/clustertrustbundles",
        "certificates.k8s.io/v1/podcertificaterequests",
        "storagemigration.k8s.io/v1/storageversionmigrations",
    ] {
        joined.get(&format!("/apis/{api}")).await.is(200);
    }
}

#[tokio::test]
async fn a_node_that_is_not_upgraded_yet_or_is_rolled_back_keeps_serving() {
    let running = Server::with_config(under_kubeadm("v1.36.2")).await;
    join(&running, under_kubeadm("v1.37.3")).await;
    assert_serves_and_reports(&running, V1_36).await;

    for tag in ["v1.36.2", "v1.34.3"] {
        assert_serves_and_reports(&join(&running, under_kubeadm(tag)).await, V1_37).await;
    }
}

#[tokio::test]
async fn a_front_end_that_cannot_follow_kubeadm_names_the_flag_with_which_it_starts() {
    let first = Server::with_config(under_kubeadm("v1.34.3")).await;
    let reason = exit_reason(&Server::on_store(under_kubeadm("v1.36.2"), first.cache.clone())).await;
    assert!(reason.contains("raise it to 1.35 first") && reason.ends_with("--emulated-version=1.34"), "{reason}");

    let pinned = join(&first, Config { emulated_version: Some(V1_34), ..under_kubeadm("v1.36.2") }).await;
    assert_eq!(pinned.app.features().release(), V1_34);
    assert!(git_version(&pinned).await.starts_with("v1.36.2+"));
}

#[tokio::test]
async fn kubeadm_sees_its_own_release_if_the_later_one_of_the_cluster_is_emulated() {
    let server = Server::with_config(Config { emulated_version: Some(V1_37), ..under_kubeadm("v1.34.3") }).await;
    assert_eq!(server.app.features().release(), V1_37);
    assert!(git_version(&server).await.starts_with("v1.34.3+"));
}

#[tokio::test]
async fn a_restored_cluster_gets_the_release_of_the_manifests() {
    let first = Server::with_config(under_kubeadm("v1.37.3")).await;
    commit(&first.cache, Txn::new().delete(VERSION_KEY)).await;
    assert!(exit_reason(&first).await.contains("now holds a cluster of Kubernetes 1.36"));

    assert_serves_and_reports(&join(&first, under_kubeadm("v1.36.2")).await, V1_36).await;
    assert_serves_and_reports(&join(&first, under_kubeadm("v1.37.3")).await, V1_37).await;
}

#[tokio::test]
async fn messages_and_deprecations_follow_the_release() {
    for (release, message, is_deprecated) in [(V1_34, "a qualified name", false), (V1_35, "a valid label key", true)] {
        let server = Server::with_config(with_apis(emulating(release), "resource.k8s.io/v1beta1=true")).await;
        let invalid = json!({"metadata": {"name": "a", "labels": {"a/b/c": ""}}});
        let status = server.post(CONFIG_MAPS, &invalid).await.is(422).json();
        assert!(status["message"].as_str().unwrap().contains(message), "{status}");

        let classes = server.get("/apis/resource.k8s.io/v1beta1/deviceclasses").await;
        assert_eq!((classes.code, classes.headers.contains_key("warning")), (200, is_deprecated));
        server
            .get("/apis/admissionregistration.k8s.io/v1/mutatingadmissionpolicies")
            .await
            .is(404);
    }
}

#[tokio::test]
async fn a_pod_status_loses_disabled_fields_and_a_claim_of_1_34_keeps_its_tolerations() {
    let server = Server::with_config(emulating(V1_34)).await;
    let pods = "/api/v1/namespaces/default/pods";
    server
        .post(pods, &json!({"metadata": {"name": "a"}, "spec": template()["spec"].clone()}))
        .await
        .is(201);

    let patch = json!({"status": {"extendedResourceClaimStatus": {"resourceClaimName": "c"}}});
    let pod = server.patch(&format!("{pods}/a/status"), MERGE, &patch).await.is(200).json();
    assert!(pod["status"]["extendedResourceClaimStatus"].is_null());

    let request = json!({"name": "r", "exactly": {"deviceClassName": "c", "tolerations": [{"operator": "Exists"}]}});
    let claim = json!({"metadata": {"name": "a"}, "spec": {"devices": {"requests": [request]}}});
    let claim = server
        .post("/apis/resource.k8s.io/v1/namespaces/default/resourceclaims", &claim)
        .await
        .is(201)
        .json();
    assert!(claim["spec"]["devices"]["requests"][0]["exactly"]["tolerations"].is_set());
}

#[tokio::test]
async fn openapi_has_unions_and_the_options_of_the_release() {
    let server = Server::with_config(emulating(V1_34)).await;
    let document = server.get("/openapi/v3/api/v1").await.is(200).json();
    let pods = |rest: &str| &document["paths"][format!("/api/v1/namespaces/{{namespace}}/pods{rest}").as_str()];
    let takes = |item: &Value, name: &str| item["parameters"].as_array().unwrap().iter().any(|one| one["name"] == name);
    assert!(takes(pods("/{name}/exec"), "command") && takes(pods("/{name}/log"), "tailLines"));
    assert!(!takes(&pods("")["get"], "shardSelector"));
    assert_eq!(pods("/{name}/proxy")["head"]["operationId"], "connectCoreV1HeadNamespacedPodProxy");

    let profile = &document["components"]["schemas"]["io.k8s.api.core.v1.SeccompProfile"];
    assert_eq!(profile["x-kubernetes-unions"][0]["fields-to-discriminateBy"]["localhostProfile"], "LocalhostProfile");
}

#[tokio::test]
async fn after_a_raise_the_older_front_end_keeps_what_the_newer_one_stores() {
    let old = Server::with_config(emulating(V1_36)).await;
    let is_guarded = || {
        !old.cache
            .memory_backend()
            .unwrap()
            .keys(&format!("/registry/{VERSION_GUARD_KEY}"))
            .is_empty()
    };
    assert!(!is_guarded(), "earlier builds of kuorum can serve 1.36");

    let epoch = || {
        old.cache
            .resource("/registry/kuorum/admission/")?
            .view()
            .unwrap()
            .get("", "epoch")
            .map(|key| key.revision())
    };
    let epoch_before = epoch();
    let new = join(&old, emulating(V1_37)).await;
    assert!(is_guarded());
    assert!(epoch() > epoch_before, "a front-end that has missed the raise could still write");
    assert_eq!((minor(&old).await, minor(&new).await), (json!("36"), json!("37")));

    assert_eq!(max_unavailable(&old.post(STATEFUL_SETS, &stateful_set("old")).await.is(201).json()), None);
    assert_eq!(max_unavailable(&new.post(STATEFUL_SETS, &stateful_set("new")).await.is(201).json()), Some(2));
    let path = format!("{STATEFUL_SETS}/new");
    let patched = old.patch(&path, MERGE, &json!({"spec": {"replicas": 3}})).await.is(200).json();
    old.put(&path, &patched).await.is(200);
    assert_eq!(max_unavailable(&new.get(&path).await.is(200).json()), Some(2));

    assert_eq!(minor(&join(&old, without_service_accounts()).await).await, "37");
    let lowering = Server::on_store(emulating(V1_36), old.cache.clone());
    assert!(
        exit_reason(&lowering)
            .await
            .contains("serves Kubernetes 1.37, and cannot be lowered to 1.36")
    );
    lowering.get("/readyz").await.is(500);
}

#[tokio::test]
async fn a_front_end_stops_if_the_cluster_becomes_one_that_it_cannot_serve() {
    let server = Server::start().await;
    commit(&server.cache, Txn::new().delete(VERSION_KEY)).await;
    assert!(exit_reason(&server).await.contains("now holds a cluster of Kubernetes 1.36"));

    let with_forgotten_flag = Server::on_store(emulating(V1_37), server.cache.clone());
    assert!(
        exit_reason(&with_forgotten_flag)
            .await
            .contains("a restore has rolled the cluster back to Kubernetes 1.36")
    );
    assert_eq!(minor(&join(&server, without_service_accounts()).await).await, "36");

    let future = kuorum_cache::value::pack(br#"{"metadata":{"name":"version"},"emulatedVersion":"1.99"}"#, 13);
    commit(&server.cache, Txn::new().put(VERSION_KEY, future)).await;
    assert!(exit_reason(&server).await.contains("\"1.99\" is not among the supported"));
}

#[tokio::test]
async fn a_group_that_is_off_is_served_nowhere_and_its_objects_stay() {
    let first = Server::start().await;
    first
        .post("/api/v1/namespaces", &json!({"metadata": {"name": "work"}}))
        .await
        .is(201);
    let mut job = json!({"metadata": {"name": "a"}, "spec": {"template": template()}});
    job["spec"]["template"]["spec"]["restartPolicy"] = "Never".into();
    let job = first.post(JOBS, &job).await.is(201).json();

    let without = join(&first, with_apis(without_service_accounts(), "batch/v1=false")).await;
    for path in
        [JOBS, "/apis/batch", "/apis/batch/v1", "/openapi/v3/apis/batch/v1", &format!("{API_SERVICES}/v1.batch")]
    {
        without.get(path).await.is(404);
    }

    for path in ["/", "/apis", "/openapi/v3"] {
        let document = String::from_utf8(without.get(path).await.is(200).body).unwrap();
        assert!(document.contains("apps") && !document.contains("batch"), "{path}");
    }

    let controllers = without.run_controllers("*");
    without.delete("/api/v1/namespaces/work").await.is(200);
    without.wait_until_gone("/api/v1/namespaces/work").await;
    controllers.stop().await;

    let again = join(&first, without_service_accounts()).await;
    assert_eq!(again.get(&format!("{JOBS}/a")).await.is(200).json(), job);
    again.get(&format!("{API_SERVICES}/v1.batch")).await.is(200);
}

#[tokio::test]
async fn a_single_resource_can_be_turned_off() {
    let server = Server::with_config(with_apis(without_service_accounts(), "batch/v1/cronjobs=false")).await;
    server.get("/apis/batch/v1/cronjobs").await.is(404);
    server.get("/apis/batch/v1/jobs").await.is(200);
    for path in ["/apis/batch/v1", "/openapi/v3/apis/batch/v1"] {
        let document = String::from_utf8(server.get(path).await.is(200).body).unwrap();
        assert!(document.contains("jobs/") && !document.contains("cronjobs"), "{path}");
    }
}

#[tokio::test]
async fn the_server_and_its_controllers_work_with_only_the_core_group() {
    let config = Config { leader_elect: true, ..Config::default() };
    let server = Server::with_config(with_apis(config, "api/all=false,api/v1=true")).await;
    let controllers = server.run_controllers("*");
    server.get("/readyz").await.is(200);
    assert_eq!(server.get("/apis").await.is(200).json()["groups"], json!([]));

    server
        .wait_until("/api/v1/namespaces/default/serviceaccounts/default", |found| found["kind"] != "Status")
        .await;
    let pod = json!({"metadata": {"name": "a"}, "spec": template()["spec"]});
    server.post("/api/v1/namespaces/default/pods", &pod).await.is(201);

    let service = json!({"metadata": {"name": "a"}, "spec": {"ports": [{"port": 80}]}});
    assert!(
        server
            .post("/api/v1/namespaces/default/services", &service)
            .await
            .is(201)
            .json()["spec"]["clusterIP"]
            .is_string()
    );

    // The default roles are in force, although nobody can read them.
    let as_alice = [("authorization", "Bearer alice-token")];
    server.call_with("GET", "/api", &as_alice, None::<String>).await.is(200);
    server
        .call_with("POST", CONFIG_MAPS, &as_alice, Some(config_map("a").to_string()))
        .await
        .is(403);
    server.get("/apis/rbac.authorization.k8s.io/v1/clusterroles").await.is(404);
    controllers.stop().await;
}

#[tokio::test]
async fn a_kind_that_is_served_only_as_beta_is_stored_as_v1() {
    const V1: &str = "/apis/certificates.k8s.io/v1/clustertrustbundles";
    const BETA: &str = "/apis/certificates.k8s.io/v1beta1/clustertrustbundles";
    let beta = || with_apis(emulating(V1_36), "certificates.k8s.io/v1beta1");
    let without_gate = Server::with_config(beta()).await;
    without_gate.get(BETA).await.is(404);

    let old = join(
        &without_gate,
        Config {
            feature_gates: vec!["ClusterTrustBundle=true".to_owned()],
            ..beta()
        },
    )
    .await;

    let sample = crate::samples::samples()
        .into_iter()
        .find(|sample| sample.collection == BETA)
        .unwrap();
    let created = old.post(BETA, &sample.object).await.is(201).json();
    assert_eq!(old.get(&sample.path()).await.is(200).json(), created);
    old.get(V1).await.is(404);

    let new = join(&old, emulating(V1_37)).await;
    new.get(BETA).await.is(404);
    let read = new.get(&sample.path().replace(BETA, V1)).await.is(200).json();
    assert_eq!((&read["apiVersion"], &read["spec"]), (&json!("certificates.k8s.io/v1"), &created["spec"]));
}

#[tokio::test]
async fn a_taint_rule_of_1_34_has_no_status_and_shows_no_stashed_fields() {
    let rules = "/apis/resource.k8s.io/v1alpha3/devicetaintrules";
    for (release, has_status) in [(V1_34, false), (V1_35, true)] {
        let server = Server::with_config(with_apis(emulating(release), "resource.k8s.io/v1alpha3=true")).await;
        let spec = json!({"deviceSelector": {"deviceClassName": "c"}, "taint": {"key": "k", "effect": "NoSchedule"}});
        server
            .post(rules, &json!({"metadata": {"name": "a"}, "spec": spec}))
            .await
            .is(201);
        assert_eq!(server.get(rules).await.json()["items"][0]["status"].is_object(), has_status);

        let accept = [("accept", "application/json;as=Table;v=v1;g=meta.k8s.io")];
        let table = server.call_with("GET", rules, &accept, None::<String>).await.is(200).json();
        let metadata = &table["rows"][0]["object"]["metadata"];
        assert!(metadata["name"] == "a" && metadata["annotations"].is_null(), "{metadata}");
    }
}

#[tokio::test]
async fn under_1_34_the_spec_in_an_applied_status_conflicts_with_another_version() {
    for (release, code) in [(V1_34, 409), (V1_35, 200)] {
        let server = Server::with_config(emulating(release)).await;
        let mut crd = widget_crd(json!({"type": "integer"}));
        let mut v2 = crd["spec"]["versions"][0].clone();
        v2["name"] = "v2".into();
        v2["storage"] = false.into();
        crd["spec"]["versions"].as_array_mut().unwrap().push(v2);
        create_crd(&server, &crd).await;
        server
            .post("/apis/example.com/v1/namespaces/default/widgets", &widget("a", 1.into()))
            .await
            .is(201);

        let config = json!({"apiVersion": "example.com/v2", "kind": "Widget", "metadata": {"name": "a"}, "spec": 2});
        let status = "/apis/example.com/v2/namespaces/default/widgets/a/status?fieldManager=other";
        server.patch(status, APPLY, &config).await.is(code);
    }
}

#[tokio::test]
async fn the_min_compatibility_version_limits_new_expressions_but_not_stored_ones() {
    const POLICIES: &str = "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicies";

    // An empty value is the default.
    for (release, expression, accepting, refusing, reported) in [
        (Release::new(38), "cidr('10.0.0.0/8').isMask()", "1.38", "", "37"),
        (V1_37, "[1].includes(1)", "1.37", "", "36"),
        (V1_34, "[2, 1].sort() == [1, 2]", "", "1.33", "33"),
        (V1_34, "isSemver('1.0.0')", "1.33", "1.32", "32"),
    ] {
        let config = |value: &str| Config {
            min_compatibility_version: vec![value.to_owned()],
            ..emulating(release)
        };
        let policy = |name: &str| {
            let rule = json!({"apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"], "operations": ["*"]});
            json!({
                "apiVersion": "admissionregistration.k8s.io/v1",
                "kind": "ValidatingAdmissionPolicy",
                "metadata": {"name": name},
                "spec": {"matchConstraints": {"resourceRules": [rule]}, "validations": [{"expression": expression}]},
            })
        };
        let first = Server::with_config(config(accepting)).await;
        first.post(POLICIES, &policy("stored")).await.is(201);

        let second = join(&first, config(refusing)).await;
        assert_eq!(second.get("/version").await.is(200).json()["minCompatibilityMinor"], reported);
        let status = second.post(POLICIES, &policy("new")).await.is(422).json();
        assert!(status["message"].as_str().unwrap().contains("undeclared reference"), "{status}");

        let patch = json!({"spec": {"failurePolicy": "Ignore"}});
        second.patch(&format!("{POLICIES}/stored"), MERGE, &patch).await.is(200);
    }
}

#[tokio::test]
async fn an_empty_list_does_not_make_the_stored_rules_of_a_crd_new() {
    let config = |value: &str| Config {
        min_compatibility_version: vec![value.to_owned()],
        ..emulating(V1_34)
    };
    // The empty list is not stored, so each update that sends it has the schema validated again.
    let crd = |rule: &str| {
        let spec = json!({"type": "object", "required": [], "x-kubernetes-validations": [{"rule": rule}]});
        widget_crd(spec)
    };
    let first = Server::with_config(config("1.33")).await;
    create_crd(&first, &crd("isSemver('1.0.0')")).await;

    let second = join(&first, config("1.32")).await;
    let path = format!("{CRDS}/widgets.example.com");
    let replace = async |mut manifest: Value| {
        let stored = second.get(&path).await.is(200).json();
        manifest["metadata"] = stored["metadata"].clone();
        manifest["spec"]["versions"][0]["deprecated"] = json!(true);
        second.put(&path, &manifest).await
    };

    let refused = replace(crd("isSemver('2.0.0')")).await.is(422);
    assert!(refused.message().contains("undeclared reference to 'isSemver'"), "{}", refused.message());
    replace(crd("isSemver('1.0.0')")).await.is(200);
}
