//! Servers at their limits: the storage quota, open files and memory.

use std::fs;
use std::path::Path;

use anyhow::{Result, ensure};
use kuorum_tests::cluster::Cluster;
use kuorum_tests::kubectl::Kubectl;
use kuorum_tests::{lock_machine, wait};
use rand::distr::{Alphanumeric, SampleString};
use serde_json::{Value, json};

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
const OBJECT_BYTES: usize = 900_000;

/// Text that RocksDB cannot compress.
pub fn random_text(bytes: usize) -> String {
    Alphanumeric.sample_string(&mut rand::rng(), bytes)
}

/// Writes a large ConfigMap, and returns the error text, which is empty on success.
fn send_large(cluster: &Cluster, method: &str, path: &str, metadata: Value, text: &str) -> Result<String> {
    let response = cluster
        .admin(1)
        .send(method, path, &json!({"metadata": metadata, "data": {"text": text}}))?;
    Ok(if matches!(response.code, 200 | 201) {
        String::new()
    } else {
        format!("{response:?}")
    })
}

/// Creates a ConfigMap with `text`, and returns the error text, which is empty on success.
pub fn create_large(cluster: &Cluster, name: &str, text: &str) -> Result<String> {
    send_large(cluster, "POST", CONFIG_MAPS, json!({"name": name}), text)
}

/// Returns a wrapper that runs its arguments under `ulimit LIMIT`. Thread stacks count against memory limits, so they
/// get their default size.
fn under_ulimit(limit: &str) -> Vec<String> {
    ["sh", "-c", &format!("unset RUST_MIN_STACK; ulimit {limit} && exec \"$@\""), "sh"]
        .map(str::to_owned)
        .to_vec()
}

#[test]
fn at_the_quota_history_is_compacted_and_the_alarm_clears_itself() -> Result<()> {
    let _machine = lock_machine();
    let cluster = Cluster::start_with_env(3, 1, &[("KUORUM_QUOTA_BACKEND_BYTES", "10000000")])?;
    let kubectl = Kubectl::newest(&cluster.kubeconfig_of(1))?;
    let text = random_text(OBJECT_BYTES);
    ensure!(create_large(&cluster, "one", &text)?.is_empty());
    let arguments = ["get", "configmap/one", "--watch", "-o", "jsonpath={.metadata.labels.round}{\"\\n\"}"];
    let watch = kubectl.spawn(&arguments, &cluster.dir().join("watch.out"))?;
    wait::until("the watch", || Ok(watch.output().contains('\n').then_some(())))?;

    let rounds: Vec<String> = (0..25).map(|round| round.to_string()).collect();
    for round in &rounds {
        let metadata = json!({"name": "one", "labels": {"round": round}});
        let error = send_large(&cluster, "PUT", &format!("{CONFIG_MAPS}/one"), metadata, &text)?;
        ensure!(error.is_empty(), "round {round}: {error}");
    }
    wait::until("every event", || Ok((watch.output().split_whitespace().eq(&rounds)).then_some(())))?;

    let mut count = 0;
    wait::until("NOSPACE", || {
        count += 1;
        Ok(create_large(&cluster, &format!("more-{count}"), &text)?
            .contains("database space exceeded")
            .then_some(()))
    })?;

    let alarms = || {
        cluster
            .statuses()
            .values()
            .filter(|status| status["alarms"].to_string().contains("NOSPACE"))
            .count()
    };
    wait::until("the alarm on every member", || Ok((alarms() == 3).then_some(())))?;

    // The next leader clears the alarm that this one raised.
    cluster.crash(&cluster.leader()?)?.start()?;
    cluster.wait_until_usable("apiserver-1")?;
    wait::until("deletes", || {
        Ok(kubectl
            .run(&["delete", "configmap", "more-1", "more-2", "--ignore-not-found"])
            .ok())
    })?;
    wait::until("no alarm", || Ok((alarms() == 0).then_some(())))?;
    ensure!(create_large(&cluster, "again", &text)?.is_empty());
    cluster.wait_for_equal_hashes()?;
    cluster.check_logs()
}

/// Counts the files with this extension in a directory.
fn count_files(directory: &Path, extension: &str) -> Result<usize> {
    let paths = fs::read_dir(directory)?.flatten().map(|entry| entry.path());
    Ok(paths
        .filter(|path| path.extension().is_some_and(|found| found == extension))
        .count())
}

/// The limit is lower than the 128 that the manual allows, so that less data is needed to exceed it.
#[test]
fn a_member_keeps_more_files_than_it_may_open() -> Result<()> {
    const LIMIT: usize = 72;
    const OBJECTS_MAX: usize = 2000;
    let _machine = lock_machine();
    let cluster = Cluster::start(1, 1)?;
    cluster.crash("storage-1")?.start_under(&under_ulimit(&format!("-n {LIMIT}")))?;
    cluster.wait_until_usable("apiserver-1")?;

    let data = cluster.dir().join("storage-1");
    let text = random_text(OBJECT_BYTES);
    let files = || anyhow::Ok(count_files(&data.join("state/1"), "sst")? + count_files(&data.join("raft-log"), "log")?);
    let mut count = 0;
    while files()? <= LIMIT {
        ensure!(count < OBJECTS_MAX, "{count} objects have filled only {} files", files()?);
        count += 1;
        let error = create_large(&cluster, &format!("large-{count}"), &text)?;
        ensure!(error.is_empty(), "{error}");
    }

    cluster.ctl(&["snapshot", "save", &cluster.dir().join("backup.db").to_string_lossy()])?;
    cluster.crash("storage-1")?.start_under(&under_ulimit(&format!("-n {LIMIT}")))?;
    cluster.wait_for_equal_hashes()?;
    ensure!(!fs::read_to_string(cluster.log("storage-1"))?.contains("Too many open files"));
    Ok(())
}

#[test]
fn a_front_end_with_too_little_memory_states_its_need() -> Result<()> {
    let _machine = lock_machine();
    let cluster = Cluster::start(1, 1)?;

    // JSON escapes each of these characters in six bytes, so that few requests make a lot of data.
    let template = json!({"spec": {"containers": [{"name": "c", "image": "i", "args": ["<".repeat(OBJECT_BYTES)]}]}});
    for index in 0..25 {
        let object = json!({"metadata": {"name": format!("large-{index}")}, "template": template});
        ensure!(
            cluster
                .admin(1)
                .send("POST", "/api/v1/namespaces/default/podtemplates", &object)?
                .code
                == 201
        );
    }

    let front_end = cluster.crash("apiserver-1")?;
    // This limit also counts stacks and freed address space, so a front-end has two thirds of it.
    let with_mib = |mib: u64| under_ulimit(&format!("-d {}", (mib << 10) * 3 / 2));
    front_end.spawn_under(&["env".to_owned(), "KUORUM_MEMORY_LIMIT=128Mi".to_owned()])?;
    cluster.wait_for_exit("apiserver-1")?;
    let line = cluster.wait_for_log("apiserver-1", "kuorum: not enough memory")?;
    ensure!(line.contains("because --memory-limit is 128 MiB"), "{line}");

    let recommended = line
        .split(" MiB are recommended")
        .next()
        .and_then(|head| head.rsplit(' ').next());
    front_end.start_under(&with_mib(recommended.unwrap_or_default().parse()?))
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
