//! Three store members and two front-ends as processes: crashes under load, and operations through a load balancer.
//!
//! `KUORUM_SOAK_SECONDS` extends the crash loop beyond the roughly two minutes that it takes in CI.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use futures_util::stream::{self, StreamExt as _};
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::networking::v1::IPAddress;
use kube::api::{Api, PostParams};
use kuorum_tests::cluster::{Cluster, Stopped};
use kuorum_tests::kubectl::{Kubectl, Outcome};
use kuorum_tests::load::{self, Load};
use kuorum_tests::{lock_machine, paths, wait};
use rand::RngExt;

const CRASH_SECONDS: u64 = 90;
const WRITERS: usize = 8;
/// The number of acknowledged writes between two crashes, which shows that the cluster has recovered.
const WRITES_BETWEEN: u64 = 100;

#[derive(Clone, Copy, Debug)]
enum Victim {
    Leader,
    Follower,
    AllMembers,
    FrontEnd,
}

const VICTIMS: [Victim; 4] = [Victim::Leader, Victim::Follower, Victim::AllMembers, Victim::FrontEnd];

/// Crashes under write load lose nothing that was acknowledged, and no watcher misses or repeats an event.
#[test]
fn crash_loop() -> Result<()> {
    let _machine = lock_machine();
    let seconds = match std::env::var("KUORUM_SOAK_SECONDS") {
        Ok(seconds) => seconds.parse().context("KUORUM_SOAK_SECONDS")?,
        Err(_) => CRASH_SECONDS,
    };

    let cluster = Cluster::start(3, 2)?;
    let front_ends = [cluster.kubeconfig_of(1), cluster.kubeconfig_of(2)];
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()?;
    let load = runtime.block_on(Load::start(&front_ends, WRITERS))?;

    let end = Instant::now() + Duration::from_secs(seconds);
    let mut kills = [0_u32; VICTIMS.len()];
    let mut longest = Duration::ZERO;

    for round in 0.. {
        longest = longest.max(wait_for_writes(&load, WRITES_BETWEEN)?);
        if Instant::now() >= end {
            break;
        }

        // The first rounds cover every kind of crash deterministically.
        let choice = if round < VICTIMS.len() {
            round
        } else {
            rand::rng().random_range(0..VICTIMS.len())
        };
        crash(&cluster, VICTIMS[choice])?;
        kills[choice] += 1;

        let ledger = load.ledger();
        println!(
            "{:?} killed, at {} acknowledged, {} unknown",
            VICTIMS[choice],
            ledger.acknowledged(),
            ledger.unknown()
        );
    }

    let ledger = runtime.block_on(load.finish())?;
    println!(
        "kills: {} leader, {} follower, {} all members, {} front-end; writes: {} acknowledged, {} unknown, {} rejected; \
         lost: 0; longest pause: {} ms",
        kills[0],
        kills[1],
        kills[2],
        kills[3],
        ledger.acknowledged(),
        ledger.unknown(),
        ledger.rejected(),
        longest.as_millis()
    );

    // The members must agree, and the data must survive a graceful restart.
    cluster.wait_for_equal_hashes()?;
    cluster.restart()?;
    for front_end in &front_ends {
        runtime.block_on(load::check(front_end, &ledger))?;
    }

    cluster.wait_for_equal_hashes()?;
    cluster.check_logs()
}

fn crash(cluster: &Cluster, victim: Victim) -> Result<()> {
    let names = match victim {
        Victim::Leader => vec![cluster.leader()?],
        Victim::Follower => {
            let leader = cluster.leader()?;
            cluster
                .store_names()
                .into_iter()
                .filter(|name| *name != leader)
                .take(1)
                .collect()
        }
        Victim::AllMembers => cluster.store_names(),
        Victim::FrontEnd => vec!["apiserver-1".to_owned()],
    };

    let crashed = names.iter().map(|name| cluster.crash(name)).collect::<Result<Vec<_>>>()?;
    // The next crash may hit a cluster that is still recovering.
    crashed.iter().try_for_each(Stopped::spawn)
}

/// Waits for `count` more acknowledged writes and returns the elapsed time.
fn wait_for_writes(load: &Load, count: u64) -> Result<Duration> {
    let start = Instant::now();
    let before = load.ledger().acknowledged();
    wait::until(format!("{count} more acknowledged writes"), || {
        if let Some(violation) = load.ledger().violation() {
            bail!("{violation}");
        }
        Ok((load.ledger().acknowledged() >= before + count).then_some(()))
    })?;
    Ok(start.elapsed())
}

/// The role of the only surviving member. Leaders and followers fail requests through different paths.
#[derive(Clone, Copy, Debug)]
enum Survivor {
    Leader,
    Follower,
}

/// Without a quorum, a front-end fails requests promptly with a Status, and never reports a rejection for a write that
/// was applied. The load balancer still routes to it.
#[test]
fn without_a_quorum_rejections_are_prompt_and_accurate() -> Result<()> {
    let _machine = lock_machine();
    let cluster = Cluster::start(3, 1)?;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()?;
    let http = runtime.block_on(load::client(&cluster.kubeconfig()))?;
    let send = |method: &str, path: &str, name: &str| runtime.block_on(send_raw(&http, method, path, name));
    const MAPS: &str = "/api/v1/namespaces/default/configmaps";

    for survivor in [Survivor::Leader, Survivor::Follower] {
        let kept = format!("kept-{survivor:?}").to_lowercase();
        ensure!(send("POST", MAPS, &kept)?.code == 201);
        // A response can overtake its event. This read waits until the cache has it.
        ensure!(send("GET", &format!("{MAPS}/{kept}"), "")?.code == 200);
        let leader = cluster.leader()?;
        let mut lost: Vec<String> = cluster.store_names().into_iter().filter(|name| *name != leader).collect();
        if matches!(survivor, Survivor::Follower) {
            lost[0] = leader;
        }
        let crashed = lost.iter().map(|name| cluster.crash(name)).collect::<Result<Vec<_>>>()?;

        // This write may be in flight when the quorum is lost, so it is either rejected or has an unknown outcome.
        let first = send("POST", MAPS, &format!("{kept}-first"))?;
        println!("{survivor:?} left, the first write: {} {}", first.code, first.body["message"]);
        ensure!(matches!(first.code, 503 | 504) && first.body["kind"] == "Status", "{first:?}");
        wait::until("a front-end that is not ready", || Ok((send("GET", "/readyz", "")?.code == 500).then_some(())))?;
        ensure!(send("GET", "/livez", "")?.code == 200, "/livez must still pass");

        // From now on nothing is sent to the store, so every write is definitely rejected.
        let object_path = format!("{MAPS}/{kept}");
        let rejected = format!("{kept}-rejected");
        for (method, path) in [("POST", MAPS), ("DELETE", &object_path), ("GET", &object_path), ("GET", MAPS)] {
            let response = send(method, path, &rejected)?;
            println!("{survivor:?} left, {method}: {} {}", response.code, response.body["message"]);
            ensure!(response.code == 503 && response.retry_after.is_some(), "{method} {path}: {response:?}");
            ensure!(
                response.body["kind"] == "Status" && response.body["reason"] == "ServiceUnavailable",
                "{response:?}"
            );
        }

        // Reads that allow stale data are served from the cache.
        let cached = send("GET", &format!("{object_path}?resourceVersion=0"), "")?;
        ensure!(cached.code == 200 && cached.body["metadata"]["name"] == kept.as_str(), "{cached:?}");
        let cached = send("GET", &format!("{MAPS}?resourceVersion=0"), "")?;
        ensure!(cached.code == 200 && cached.body["items"].is_array(), "{cached:?}");

        cluster.start_all(&crashed)?;
        wait::until("a front-end that is ready", || Ok((send("GET", "/readyz", "")?.code == 200).then_some(())))?;
        ensure!(send("GET", &object_path, "")?.code == 200, "the acknowledged write is missing");
        ensure!(send("GET", &format!("{MAPS}/{rejected}"), "")?.code == 404, "the rejected write was applied");
    }

    cluster.wait_for_equal_hashes()?;
    cluster.check_logs()
}

/// A raw HTTP response.
#[derive(Debug)]
struct RawResponse {
    code: u16,
    retry_after: Option<String>,
    body: serde_json::Value,
}

/// Longer than any rejection takes and shorter than the server's request timeout (60 s), so that a timeout cannot pass
/// as a rejection.
const REJECTION_TIMEOUT: Duration = Duration::from_secs(20);

/// Sends one request. A POST carries a ConfigMap called `name`.
async fn send_raw(client: &kube::Client, method: &str, path: &str, name: &str) -> Result<RawResponse> {
    let body = match method {
        "POST" => serde_json::json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}}).to_string(),
        _ => String::new(),
    };
    let request = http::Request::builder()
        .method(method)
        .uri(path)
        .header("Content-Type", "application/json")
        .body(kube::client::Body::from(body.into_bytes()))?;

    let response = tokio::time::timeout(REJECTION_TIMEOUT, client.send(request)).await;
    let response =
        response.with_context(|| format!("{method} {path} got no response within {REJECTION_TIMEOUT:?}"))??;
    let code = response.status().as_u16();
    let header = response.headers().get("Retry-After").and_then(|value| value.to_str().ok());
    let retry_after = header.map(str::to_owned);
    let bytes = response.into_body().collect_bytes().await?;
    Ok(RawResponse {
        code,
        retry_after,
        body: serde_json::from_slice(&bytes).unwrap_or_default(),
    })
}

/// Two front-ends concurrently allocate a whole Service CIDR: no address is duplicated or left over, and all are
/// released again.
#[test]
fn two_front_ends_allocate_a_whole_service_cidr() -> Result<()> {
    /// Excludes the network address, the broadcast address and the address of the `kubernetes` Service.
    const ADDRESSES: usize = 256 - 3;
    const CONCURRENCY: usize = 32;

    let _machine = lock_machine();
    let cluster = Cluster::start_with(1, 2, &["--service-cluster-ip-range=10.9.0.0/24".to_owned()])?;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()?;

    runtime.block_on(async {
        let mut services = Vec::new();
        for front_end in [1, 2] {
            let client = load::client(&cluster.kubeconfig_of(front_end)).await?;
            services.push(Api::<Service>::namespaced(client, "default"));
        }

        let create = |i: usize| {
            let api = services[i % 2].clone();
            let service = serde_json::json!({
                "metadata": {"name": format!("s{i}")}, "spec": {"type": "NodePort", "ports": [{"port": 80}]},
            });
            async move {
                api.create(&PostParams::default(), &serde_json::from_value(service)?)
                    .await
                    .context("create")
            }
        };

        let start = Instant::now();
        let created: Vec<Result<Service>> = stream::iter((0..ADDRESSES).map(create))
            .buffer_unordered(CONCURRENCY)
            .collect()
            .await;
        println!("{ADDRESSES} addresses in {} ms", start.elapsed().as_millis());

        let mut addresses = HashSet::new();
        let mut ports = HashSet::new();
        for service in created {
            let spec = service?.spec.context("spec")?;
            let port = spec.ports.and_then(|ports| ports.first()?.node_port).context("a node port")?;
            let address = spec.cluster_ip.context("an address")?;
            ensure!(addresses.insert(address.clone()) && ports.insert(port), "{address} or {port} was allocated twice");
        }

        let error = create(ADDRESSES).await.expect_err("there is no address left");
        ensure!(format!("{error:#}").contains("range is full"), "{error:#}");

        let delete = |i: usize| {
            // Delete through the front-end that did not create the Service.
            let api = services[(i + 1) % 2].clone();
            async move { api.delete(&format!("s{i}"), &Default::default()).await.map(drop) }
        };
        let deleted: Vec<_> = stream::iter((0..ADDRESSES).map(delete))
            .buffer_unordered(CONCURRENCY)
            .collect()
            .await;
        deleted.into_iter().collect::<Result<(), _>>()?;

        let remaining = Api::<IPAddress>::all(services[0].clone().into_client())
            .list(&Default::default())
            .await?;
        let remaining: Vec<_> = remaining
            .items
            .into_iter()
            .filter_map(|address| address.metadata.name)
            .collect();
        ensure!(remaining == ["10.9.0.1"], "{remaining:?} are still taken");

        // The node ports have been released too, so each can be requested explicitly.
        for (i, port) in ports.into_iter().enumerate().take(CONCURRENCY) {
            let service = serde_json::json!({
                "metadata": {"name": format!("again{i}")},
                "spec": {"type": "NodePort", "ports": [{"port": 80, "nodePort": port}]},
            });
            services[i % 2]
                .create(&PostParams::default(), &serde_json::from_value(service)?)
                .await?;
        }
        Ok(())
    })?;
    cluster.check_logs()
}

/// Operator tasks with kubectl and `kuorum ctl` while members fail and recover.
#[test]
fn operator_tasks_work_while_members_fail() -> Result<()> {
    let _machine = lock_machine();
    let cluster = Cluster::start(3, 2)?;
    let k = Kubectl::newest(&cluster.kubeconfig())?;
    for name in ["platform.yaml", "web-app.yaml", "data.yaml"] {
        k.run(&["apply", "-f", &paths::repository().join("tests/manifests").join(name).display().to_string()])?;
    }

    // Each front-end reads the writes made through the other.
    let one = k.with_kubeconfig(&cluster.kubeconfig_of(1));
    let two = k.with_kubeconfig(&cluster.kubeconfig_of(2));
    for i in 0..10 {
        one.run(&["create", "cm", &format!("seen-{i}")])?;
        two.run(&["get", "cm", &format!("seen-{i}")])?;
        two.run(&["delete", "cm", &format!("seen-{i}")])?;
        ensure!(one.fails(&["get", "cm", &format!("seen-{i}")])?.contains("NotFound"));
    }

    let members = cluster.ctl(&["member", "list"])?;
    ensure!(members["members"].as_array().map(Vec::len) == Some(3), "{members}");
    cluster.wait_for_equal_hashes()?;

    // Transfer leadership.
    let leader = cluster.leader()?;
    let other = cluster
        .store_names()
        .into_iter()
        .find(|name| *name != leader)
        .context("another member")?;
    cluster.ctl(&["move-leader", &other])?;
    wait::until(format!("the leadership of {other}"), || Ok((cluster.leader()? == other).then_some(())))?;
    k.run(&["create", "cm", "after-the-move"])?;

    // Without a quorum, writes fail promptly.
    let followers: Vec<_> = cluster.store_names().into_iter().filter(|name| *name != other).collect();
    let crashed = followers.iter().map(|name| cluster.crash(name)).collect::<Result<Vec<_>>>()?;
    let error = k.fails(&["create", "cm", "without-a-quorum", "--request-timeout=20s"])?;
    println!("without a quorum: {error}");
    cluster.start_all(&crashed)?;
    wait::until("writes after the quorum is back", || {
        Ok((k.try_run(&["create", "cm", "with-a-quorum"])?.code == 0).then_some(()))
    })?;

    // After compaction, a restarted front-end with an empty watch cache rejects a watch from an older revision.
    let revision = cluster.ctl(&["status"])?[0]["Status"]["revision"]
        .as_u64()
        .context("revision")?;
    cluster.ctl(&["compact", &revision.to_string()])?;
    cluster.crash("apiserver-1")?.start()?;

    let Outcome { stdout: out, stderr: text, .. } =
        one.try_run(&["get", "--raw", "/api/v1/configmaps?watch=true&resourceVersion=1&timeoutSeconds=1"])?;
    ensure!(format!("{out}{text}").contains("too old resource version"), "{out}{text}");
    cluster.wait_for_equal_hashes()?;

    // A snapshot can be saved and described.
    let file = cluster.dir().join("snapshot.db").display().to_string();
    cluster.ctl(&["snapshot", "save", &file])?;
    let status = cluster.ctl(&["snapshot", "status", &file])?;
    println!("snapshot: {status}");
    ensure!(status["revision"].as_u64() >= Some(revision), "{status}");
    cluster.check_logs()
}
