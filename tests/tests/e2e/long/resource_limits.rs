//! Servers at their limits: the storage quota and open files.

use std::fs;
use std::path::Path;

use anyhow::{Result, ensure};
use kuorum_tests::cluster::Cluster;
use kuorum_tests::kubectl::Kubectl;
use kuorum_tests::{lock_machine, wait};
use rand::distr::{Alphanumeric, SampleString};
use serde_json::{Value, json};

pub const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
pub const OBJECT_BYTES: usize = 900_000;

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
pub fn under_ulimit(limit: &str) -> Vec<String> {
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
    let mut create_until = |refusal: &str| {
        wait::until(refusal, || {
            count += 1;
            Ok(create_large(&cluster, &format!("more-{count}"), &text)?
                .contains(refusal)
                .then_some(()))
        })
    };
    create_until("quota is nearly used up")?;
    cluster.set_quota(7_000_000)?;
    create_until("database space exceeded")?;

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
            .run(&["delete", "configmap", "more-1", "more-2", "more-3", "more-4", "--ignore-not-found"])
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
