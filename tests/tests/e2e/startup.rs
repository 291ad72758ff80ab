//! Front-end startup while the store is full or down, or before its KMS plugin is available.

use std::process::Command;

use anyhow::{Result, ensure};
use kuorum_tests::cluster::Cluster;
use kuorum_tests::kms::Kms;
use kuorum_tests::kubectl::{Kubectl, Outcome};
use kuorum_tests::{lock_machine, wait};

use crate::encryption::write_encryption_config;

/// Waits until an anonymous GET to the first front-end, like a kubelet probe, returns `code`.
fn wait_for(cluster: &Cluster, path: &str, code: &str) -> Result<()> {
    let url = cluster.admin(1).url + path;
    wait::until(format!("{code} from {path}"), || {
        let curl = Command::new("curl")
            .args(["-sk", "-m", "10", "-o", "/dev/null", "-w", "%{http_code}", &url])
            .output()?;
        Ok((curl.stdout == code.as_bytes()).then_some(()))
    })
}

#[test]
fn with_a_full_store_a_restarted_front_end_is_ready_and_deletes() -> Result<()> {
    let _machine = lock_machine();
    let cluster = Cluster::start_with_env(1, 1, &[("KUORUM_QUOTA_BACKEND_BYTES", "5000000")])?;
    let kubectl = Kubectl::newest(&cluster.kubeconfig_of(1))?;
    let file = cluster.dir().join("large");
    std::fs::write(&file, "x".repeat(300_000))?;

    let from_file = format!("--from-file={}", file.display());
    let mut count = 0;
    let mut create_until = |refusal: &str| {
        wait::until(refusal, || {
            count += 1;
            let Outcome { stderr: error, .. } =
                kubectl.try_run(&["create", "configmap", &format!("large-{count}"), &from_file])?;
            Ok(error.contains(refusal).then_some(()))
        })
    };
    // The store has room for a part of the last tenth, which is kept for other namespaces.
    create_until(r#"namespace "default" has had its part"#)?;
    kubectl.run(&["create", "configmap", "other", "--namespace=kube-public"])?;
    cluster.set_quota(3_000_000)?;
    create_until("database space exceeded")?;

    cluster.crash("apiserver-1")?.start()?;
    wait_for(&cluster, "/readyz", "200")?;
    wait_for(&cluster, "/livez", "200")?;
    ensure!(
        kubectl
            .fails(&["create", "configmap", "small"])?
            .contains("database space exceeded")
    );
    kubectl.run(&["delete", "configmap", "large-1"]).map(drop)
}

#[test]
fn without_a_store_a_front_end_is_live_and_responds_429_until_the_store_starts() -> Result<()> {
    let _machine = lock_machine();
    let cluster = Cluster::start(1, 1)?;
    let front_end = cluster.crash("apiserver-1")?;
    let member = cluster.crash("storage-1")?;
    front_end.spawn()?;
    wait_for(&cluster, "/livez", "200")?;
    wait_for(&cluster, "/readyz", "500")?;
    wait_for(&cluster, "/api/v1/pods", "429")?;
    let liveness = cluster.admin(1).get("/livez?verbose")?.body;
    ensure!(liveness.contains("[+]etcd excluded: ok"), "{liveness}");

    let kubectl = Kubectl::newest(&cluster.kubeconfig_of(1))?;
    // An administrator is authorized without RBAC objects, and must not get a 404 for a CRD that is merely not loaded
    // yet.
    ensure!(
        kubectl
            .fails(&["delete", "--raw", "/apis/example.com/v1/things/a"])?
            .contains("not loaded yet")
    );
    member.start()?;
    wait_for(&cluster, "/readyz", "200")?;
    wait_for(&cluster, "/api/v1/pods", "403")
}

#[test]
fn a_front_end_waits_for_a_kms_plugin_that_starts_later() -> Result<()> {
    let _machine = lock_machine();
    let directory = tempfile::tempdir()?;
    let socket = directory.path().join("kms.sock");
    let kms = Kms::start(&socket)?;
    let provider = format!("[{{kms: {{apiVersion: v2, name: late, endpoint: '{}'}}}}]", kms.endpoint());
    let flag =
        format!("--encryption-provider-config={}", write_encryption_config(directory.path(), &provider)?.display());
    let cluster = Cluster::start_with(1, 1, &[flag])?;
    let front_end = cluster.crash("apiserver-1")?;
    drop(kms);
    std::fs::remove_file(&socket)?;
    front_end.spawn()?;
    wait_for(&cluster, "/livez", "200")?;
    wait_for(&cluster, "/readyz", "500")?;

    let _kms = Kms::start(&socket)?;
    wait_for(&cluster, "/readyz", "200")?;
    Kubectl::newest(&cluster.kubeconfig_of(1))?
        .run(&["create", "secret", "generic", "s", "--from-literal=a=b"])
        .map(drop)
}
