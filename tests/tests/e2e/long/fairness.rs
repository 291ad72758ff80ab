//! API Priority and Fairness with real clients and connections: a flood is throttled while other users are served.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::api::rbac::v1::ClusterRoleBinding;
use kube::api::{Api, DynamicObject, Patch, PatchParams, PostParams};
use kube::core::{ApiResource, GroupVersionKind};
use kube::{Client, Config};
use kuorum_tests::dev::{self, Dev};
use kuorum_tests::lock_machine;
use kuorum_tests::wait::until_true;
use serde_json::{Value, json};

/// The timeout for the whole test, which normally takes seconds.
const TIMEOUT: Duration = Duration::from_secs(120);
/// The number of concurrent lists in the flood.
const FLOOD: usize = 48;
/// The number of sequential GETs by the other user.
const VISITS: usize = 100;

const TOKENS: &str = "flood-token,flood,flood-uid\nvisitor-token,visitor,visitor-uid\n";
const JSON: &str = "application/json";
/// The format that kubectl lists in. A rendered response holds its seat until it has been sent.
const TABLE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io";
const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";

/// Returns a level with one seat and short queues.
fn level() -> Value {
    json!({
        "apiVersion": "flowcontrol.apiserver.k8s.io/v1", "kind": "PriorityLevelConfiguration",
        "metadata": {"name": "contended"},
        "spec": {"type": "Limited", "limited": {
            "nominalConcurrencyShares": 1, "lendablePercent": 0, "borrowingLimitPercent": 0,
            "limitResponse": {"type": "Queue", "queuing": {"queues": 64, "handSize": 2, "queueLengthLimit": 5}},
        }},
    })
}

fn schema() -> Value {
    let user = |name: &str| json!({"kind": "User", "user": {"name": name}});
    json!({
        "apiVersion": "flowcontrol.apiserver.k8s.io/v1", "kind": "FlowSchema", "metadata": {"name": "contended"},
        "spec": {
            "matchingPrecedence": 500, "priorityLevelConfiguration": {"name": "contended"},
            "distinguisherMethod": {"type": "ByUser"},
            "rules": [{
                "subjects": [user("flood"), user("visitor")],
                "resourceRules": [{"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"], "namespaces": ["*"]}],
            }],
        },
    })
}

async fn client_with_token(server: &Dev, token: &str) -> Result<Client> {
    let kubeconfig = kube::config::Kubeconfig::read_from(server.kubeconfig())?;
    let mut config = Config::from_custom_kubeconfig(kubeconfig, &Default::default()).await?;
    // Disable the client's retries, which would hide the 429 responses.
    config.default_retry = false;
    config.auth_info = kube::config::AuthInfo { token: Some(token.to_owned().into()), ..Default::default() };
    Ok(Client::try_from(config)?)
}

/// Sends a GET, reads the whole body and returns the status code.
async fn get(client: &Client, path: &str, accept: &str) -> Result<u16> {
    match client
        .request_text(http::Request::get(path).header("accept", accept).body(Vec::new())?)
        .await
    {
        Ok(_) => Ok(200),
        Err(kube::Error::Api(status)) => Ok(status.code),
        Err(error) => Err(error).context(path.to_owned()),
    }
}

async fn configure(admin: &Client) -> Result<()> {
    let resource =
        |kind: &str| ApiResource::from_gvk(&GroupVersionKind::gvk("flowcontrol.apiserver.k8s.io", "v1", kind));
    let levels: Api<DynamicObject> = Api::all_with(admin.clone(), &resource("PriorityLevelConfiguration"));
    levels.create(&PostParams::default(), &serde_json::from_value(level())?).await?;
    let schemas: Api<DynamicObject> = Api::all_with(admin.clone(), &resource("FlowSchema"));
    schemas
        .create(&PostParams::default(), &serde_json::from_value(schema())?)
        .await?;

    let user = |name: &str| json!({"kind": "User", "apiGroup": "rbac.authorization.k8s.io", "name": name});
    let binding: ClusterRoleBinding = serde_json::from_value(json!({
        "metadata": {"name": "contended"}, "subjects": [user("flood"), user("visitor")],
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "cluster-admin"},
    }))?;
    Api::all(admin.clone()).create(&PostParams::default(), &binding).await?;

    let config_maps: Api<ConfigMap> = Api::default_namespaced(admin.clone());
    for number in 0..20 {
        let object = json!({
            "apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": format!("c{number}")},
            "data": {"payload": "x".repeat(50_000)},
        });
        config_maps
            .patch(&format!("c{number}"), &PatchParams::apply("test"), &Patch::Apply(&object))
            .await?;
    }

    // The Dangling=False condition shows that the server has applied the FlowSchema.
    let is_applied = async || {
        let schema = schemas.get("contended").await;
        schema.is_ok_and(|schema| schema.data["status"]["conditions"][0]["status"] == "False")
    };
    until_true("the FlowSchema to be applied", is_applied).await;
    Ok(())
}

async fn flood_and_visit(server: &Dev) -> Result<()> {
    let admin = dev::client(&server.kubeconfig()).await?;
    configure(&admin).await?;
    let stop = Arc::new(AtomicBool::new(false));
    let served = Arc::new(AtomicU64::new(0));
    let rejected = Arc::new(AtomicU64::new(0));
    let mut workers = Vec::new();

    for _ in 0..FLOOD {
        let client = client_with_token(server, "flood-token").await?;
        let stop = stop.clone();
        let served = served.clone();
        let rejected = rejected.clone();
        workers.push(tokio::spawn(async move {
            while !stop.load(Ordering::Relaxed) {
                match get(&client, &format!("{CONFIG_MAPS}?includeObject=Object"), TABLE).await? {
                    200 => served.fetch_add(1, Ordering::Relaxed),
                    429 => rejected.fetch_add(1, Ordering::Relaxed),
                    other => bail!("the flood got status {other}"),
                };
            }
            anyhow::Ok(())
        }));
    }

    let has_ended = || workers.iter().any(|worker| worker.is_finished());
    until_true("the flood to saturate the level", async || rejected.load(Ordering::Relaxed) > 0 || has_ended()).await;
    ensure!(!has_ended(), "the flood has ended");

    let visitor = client_with_token(server, "visitor-token").await?;
    let before = served.load(Ordering::Relaxed);
    for visit in 0..VISITS {
        let status = get(&visitor, &format!("{CONFIG_MAPS}/c1"), JSON).await?;
        ensure!(status == 200, "visit {visit} got status {status}");
        let status = get(&admin, &format!("{CONFIG_MAPS}/c1"), JSON).await?;
        ensure!(status == 200, "the administrator got status {status}");
    }

    let meanwhile = served.load(Ordering::Relaxed) - before;
    stop.store(true, Ordering::Relaxed);
    for worker in workers {
        worker.await??;
    }

    println!("{VISITS} visits, {meanwhile} lists of the flood meanwhile, {rejected:?} rejected");
    let metrics = admin.request_text(http::Request::get("/metrics").body(Vec::new())?).await?;
    let labels = "flow_schema=\"contended\",priority_level=\"contended\"";
    let rejections = format!("apiserver_flowcontrol_rejected_requests_total{{{labels},reason=\"queue-full\"}}");
    ensure!(metrics.contains(&rejections), "no rejection was counted: {metrics}");
    Ok(())
}

#[test]
fn flood_is_throttled_and_others_are_served() -> Result<()> {
    let _machine = lock_machine();
    let dir = tempfile::tempdir()?;
    let tokens = dir.path().join("tokens.csv");
    std::fs::write(&tokens, TOKENS)?;

    let mut server = Dev::start(&[
        format!("--token-auth-file={}", tokens.display()),
        "--max-requests-inflight=1".to_owned(),
        "--max-mutating-requests-inflight=0".to_owned(),
    ])?;

    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()?;
    let result = runtime.block_on(async {
        tokio::time::timeout(TIMEOUT, flood_and_visit(&server))
            .await
            .context("the test did not end")?
    });
    server.check_alive()?;
    result
}
