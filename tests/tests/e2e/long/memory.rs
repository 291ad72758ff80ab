//! Front-ends at and beyond their memory limit.

use std::os::unix::net::UnixDatagram;
use std::process::Command;

use anyhow::{Result, ensure};
use kuorum_tests::cluster::Cluster;
use kuorum_tests::kubectl::Kubectl;
use kuorum_tests::runbook::{self, Operator};
use kuorum_tests::{lock_machine, paths, script, wait};
use serde_json::{Value, json};

use super::resource_limits::{CONFIG_MAPS, OBJECT_BYTES, create_large, random_text, under_ulimit};

/// The exit status of `tests/memory/run` on a machine where it cannot create cgroups.
const NO_CGROUPS: i32 = 3;

/// Returns a wrapper that limits the address space to 240 MiB, with these options of `ulimit`.
fn under_data_limit(options: &str) -> Vec<String> {
    // Each thread's stack counts against the limit.
    let two_cores = ["env", "TOKIO_WORKER_THREADS=2"].map(str::to_owned);
    [&two_cores[..], &under_ulimit(&format!("{options} {}", 240 << 10))].concat()
}

/// Pods are never evicted from the cache, so these fill a front-end's memory.
fn create_large_pods(cluster: &Cluster, namespace: &str, metadata: &Value, count: usize) -> Result<()> {
    let admin = cluster.admin(1);
    let container = json!({"name": "c", "image": "i", "args": [random_text(OBJECT_BYTES)]});
    let pod = json!({"metadata": metadata, "spec": {"nodeName": "n", "containers": [container]}});
    for _ in 0..count {
        ensure!(admin.send("POST", &format!("/api/v1/namespaces/{namespace}/pods"), &pod)?.code == 201);
    }
    Ok(())
}

#[test]
fn a_front_end_serves_more_data_than_its_memory_holds_and_caches_it_again_once_it_fits() -> Result<()> {
    let _machine = lock_machine();
    let cluster = Cluster::start_with(1, 1, &["--memory-limit=96Mi".to_owned()])?;
    let admin = cluster.admin(1);
    let kubectl = Kubectl::newest(&cluster.kubeconfig_of(1))?;
    let is_uncached = || {
        anyhow::Ok(
            admin
                .get("/metrics")?
                .body
                .contains("kuorum_uncached_resource{resource=\"configmaps\""),
        )
    };

    let text = "<".repeat(OBJECT_BYTES / 3);
    for index in 0..35 {
        ensure!(create_large(&cluster, &format!("large-{index}"), &text)?.is_empty());
    }

    wait::until("the eviction", || Ok(is_uncached()?.then_some(())))?;
    cluster.crash("apiserver-1")?.start()?;
    let watch = kubectl.spawn(&["get", "configmaps", "--watch", "--no-headers"], &cluster.dir().join("watch.out"))?;
    let lines = |count| Ok((watch.output().matches("large-").count() == count).then_some(()));
    wait::until("the list", || lines(35))?;
    ensure!(is_uncached()?);
    ensure!(admin.send("DELETE", CONFIG_MAPS, &json!({}))?.code == 200);
    wait::until("the deletions", || lines(70))?;
    wait::until("the cache", || Ok((!is_uncached()?).then_some(())))?;
    cluster.check_logs()
}

#[test]
fn a_front_end_that_is_full_of_small_objects_starts_again() -> Result<()> {
    let _machine = lock_machine();
    let cluster = Cluster::start_with(1, 1, &["--memory-limit=64Mi".to_owned()])?;
    let admin = cluster.admin(1);

    // The label stays in memory when the body is evicted, so that fewer objects suffice.
    let object = json!({"metadata": {"generateName": "small-", "labels": {"a": "x".repeat(63), "b": "y".repeat(63)}}});
    // The front-end is full only once the eviction has not sufficed.
    let log = cluster.log("apiserver-1");
    let is_full = || std::fs::read_to_string(&log).map(|text| text.contains("dropping cached protobuf"));
    let mut sent = 0;
    while !(admin.create_many(CONFIG_MAPS, &object, 2000)?.contains(&507) && is_full()?) {
        sent += 2000;
        ensure!(sent < 200_000, "the front-end has not become full");
    }

    cluster.crash("apiserver-1")?.start()?;
    ensure!(admin.get("/readyz")?.code == 200);
    cluster.check_logs()
}

#[test]
fn large_objects_do_not_use_up_a_limited_address_space() -> Result<()> {
    let _machine = lock_machine();
    let cluster = Cluster::start(1, 1)?;

    cluster.crash("apiserver-1")?.start_under(&under_data_limit("-d"))?;

    let text = "x".repeat(OBJECT_BYTES);
    for index in 0..200 {
        let error = create_large(&cluster, &format!("large-{index}"), &text)?;
        ensure!(error.is_empty(), "{error}");
    }

    let options = std::fs::read(format!("/proc/{}/environ", cluster.pid("apiserver-1")?))?;
    ensure!(String::from_utf8_lossy(&options).contains("retain:false"));
    cluster.check_logs()
}

#[test]
fn a_cluster_starts_with_data_that_does_not_fit_and_the_manual_brings_it_back() -> Result<()> {
    let _machine = lock_machine();
    let flags = ["--memory-limit=64Mi", "--disable-admission-plugins=ServiceAccount"].map(str::to_owned);
    let cluster = Cluster::start_with(1, 1, &flags)?;
    let admin = cluster.admin(1);

    let mut larger = cluster.crash("apiserver-1")?;
    larger.set_flag("--memory-limit", "1Gi");
    larger.start()?;
    ensure!(
        admin
            .send("POST", "/api/v1/namespaces", &json!({"metadata": {"name": "batch"}}))?
            .code
            == 201
    );

    let create_pods = |job: &str, finalizers: &[&str], count| {
        let metadata = json!({"generateName": "p-", "labels": {"job-name": job}, "finalizers": finalizers});
        create_large_pods(&cluster, "batch", &metadata, count)
    };
    ensure!(admin.send("POST", "/api/v1/nodes", &json!({"metadata": {"name": "n"}}))?.code == 201);
    create_pods("import", &["batch.kubernetes.io/job-tracking"], 70)?;
    create_pods("other", &[], 1)?;

    // The front-end has its own limit again, and the commands go through the load balancer.
    cluster.restart()?;
    let mut operator = Operator::new(&cluster)?;
    operator.set("KUBECONFIG", cluster.kubeconfig().display());
    let advice = "kubectl delete --raw /api/v1/namespaces/NAMESPACE/pods";
    cluster.wait_for_log("apiserver-1", advice)?;
    wait::until("the report", || Ok(cluster.ctl(&["top"])?.to_string().contains(advice).then_some(())))?;
    ensure!(admin.get("/ui/state")?.body.contains(advice));
    let size = cluster.wait_for_log("apiserver-1", "MiB would suffice")?;
    ensure!(size.contains("resources are pods (") && size.contains("namespaces batch ("), "{size}");
    ensure!((admin.get("/livez")?.code, admin.get("/readyz")?.code) == (200, 500));

    let steps: [_; 3] = runbook::steps("out-of-memory.md", "Delete objects")?;
    for step in &steps {
        let refusal = operator.run(step, "apiserver-1").err().map(|error| format!("{error:#}"));
        ensure!(refusal.is_some_and(|text| text.contains("parameter null or not set")), "{step:?} ran as printed");
    }

    operator.set("NAMESPACE", "batch");
    operator.set("COLLECTION", "/api/v1/namespaces/batch/configmaps");
    operator.set("SELECTOR", "job-name=import");
    for step in &steps {
        operator.run(step, "apiserver-1")?;
    }

    cluster.wait_until_usable("apiserver-1")?;
    ensure!(
        operator
            .kubectl()
            .run(&["get", "pods", "-n", "batch", "-o", "name"])?
            .lines()
            .count()
            == 1
    );
    cluster.check_logs()
}

#[test]
fn a_front_end_whose_data_does_not_fit_notifies_systemd_and_loads_it_once_its_limit_is_raised() -> Result<()> {
    let _machine = lock_machine();
    let cluster = Cluster::start_with(1, 1, &["--disable-admission-plugins=ServiceAccount".to_owned()])?;
    let admin = cluster.admin(1);
    create_large_pods(&cluster, "default", &json!({"generateName": "p-"}), 170)?;

    let socket = cluster.dir().join("notify");
    let systemd = UnixDatagram::bind(&socket)?;
    systemd.set_nonblocking(true)?;
    let with_socket = vec!["env".to_owned(), format!("NOTIFY_SOCKET={}", socket.display())];
    let wrapper = [with_socket, under_data_limit("-S -d")].concat();
    cluster.crash("apiserver-1")?.spawn_under(&wrapper)?;

    wait::until("the notification", || {
        let mut message = [0; 256];
        let is_ready = systemd.recv(&mut message).is_ok() && message.starts_with(b"READY=1");
        Ok(is_ready.then_some(()))
    })?;
    cluster.wait_for_log("apiserver-1", "kubectl delete --raw /api/v1/namespaces/NAMESPACE/pods")?;
    ensure!(admin.get("/readyz")?.code == 500);

    let pid = format!("--pid={}", cluster.pid("apiserver-1")?);
    ensure!(Command::new("prlimit").args([&pid, "--data=unlimited:"]).status()?.success());
    cluster.wait_until_usable("apiserver-1")?;
    cluster.check_logs()
}

/// The seeds have one front-end, two, and `standalone`, and draw a history, a runaway and a large bystander.
#[test]
fn generated_histories_kill_no_front_end_and_lose_nothing() -> Result<()> {
    let _machine = lock_machine();
    let mut generator = script::python("memory/run");
    generator
        .args(["--quick", "--seeds", "19,25,34,104"])
        .env("KUORUM_BIN", paths::kuorum());

    let status = generator.status()?;
    if status.code() == Some(NO_CGROUPS) {
        println!("SKIPPED: no memory cgroups can be created here");
        return Ok(());
    }
    ensure!(status.success(), "{status}");
    Ok(())
}
