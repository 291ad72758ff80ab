//! Continuous backups with real processes: crashes of the leader and the backup, and a cluster restored to a moment.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use kuorum_tests::backup::{Backup, create};
use kuorum_tests::cluster::Cluster;
use kuorum_tests::kubectl::Kubectl;
use kuorum_tests::process::Process;
use kuorum_tests::runbook::{self, Operator};
use kuorum_tests::seaweedfs::{BUCKET, SeaweedFs};
use kuorum_tests::{lock_machine, wait};

use crate::encryption::{MARKER, files_with_marker, write_encryption_config};
use crate::status_page::wait_for_state;

pub fn fails_with(result: Result<serde_json::Value>, expected: &str) -> Result<()> {
    let error = result.err().with_context(|| format!("no error with {expected:?}"))?.to_string();
    ensure!(error.contains(expected), "{error}");
    Ok(())
}

/// Runs a backup through crashes, and restores the cluster to the time before a mistake.
fn undo_a_mistake(configure: impl FnOnce(&mut Backup)) -> Result<()> {
    let _machine = lock_machine();
    let keys = tempfile::tempdir()?;
    let providers = "[{aescbc: {keys: [{name: a, secret: MDEyMzQ1Njc4OWFiY2RlZg==}]}}, {identity: {}}]";
    let config = write_encryption_config(keys.path(), providers)?;
    let cluster = Cluster::start_with(3, 1, &[format!("--encryption-provider-config={}", config.display())])?;
    let k = Kubectl::newest(&cluster.kubeconfig_of(1))?;

    // The backup learns the other members from this one.
    let mut backup = Backup::new(cluster.dir(), &cluster.endpoints()[..1]);
    configure(&mut backup);
    let mut process = backup.start(&[])?;
    backup.wait_for(create(&k, "before-the-crashes")?)?;

    let leader = cluster.crash(&cluster.leader()?)?;
    let mut names = (0..).map(|number| format!("with-another-leader-{number}"));
    backup.wait_for(wait::until("a write", || Ok(names.next().and_then(|name| create(&k, &name).ok())))?)?;
    leader.start()?;
    process.crash()?;
    wait_for_state(&k, "a dead backup", |state| state["backups"][0]["isConnected"] == false)?;
    k.run(&["create", "secret", "generic", "kept", &format!("--from-literal=password={MARKER}")])?;
    process = backup.start(&[])?;

    let ranges = backup.wait_for(create(&k, "before-the-mistake")?)?;
    let at = format!("--at={}", ranges[0]["last"]["time"].as_str().context("a time")?);
    k.run(&["delete", "secret", "kept"])?;
    ensure!(backup.wait_for(create(&k, "after-the-mistake")?)?.len() == 1, "the crashes have left a gap");
    wait_for_state(&k, "a running backup", |state| state["backups"][0]["isConnected"] == true)?;
    ensure!(backup.verify()?["ok"] == true);

    let unused = cluster.dir().join("unused");
    fails_with(backup.restore(&unused, &["--at=1h ago"]), "The nearest good moment is revision")?;
    fails_with(backup.restore(&unused, &["--dry-run"]), "applies only to etcd's data")?;
    fails_with(backup.ctl(&["compact", "1"]), "role Backup")?;
    cluster.restart_after(|dir| {
        let members = cluster.store_names().into_iter().zip(cluster.peer_urls());
        let members = Vec::from_iter(members.map(|(name, url)| format!("--initial-cluster={name}={url}")));
        for name in cluster.store_names() {
            fs::remove_dir_all(dir.join(&name))?;
            let flags = [at.as_str(), "--name", &name]
                .into_iter()
                .chain(members.iter().map(String::as_str));
            backup.restore(&dir.join(&name), &Vec::from_iter(flags))?;
            ensure!(files_with_marker(&dir.join(&name))?.is_empty(), "a Secret was decrypted");
        }
        Ok(())
    })?;

    let password = k.run(&["get", "secret", "kept", "--template={{.data.password | base64decode}}"])?;
    ensure!(password.trim() == MARKER);
    k.run(&["get", "configmap", "before-the-crashes", "before-the-mistake"])?;
    ensure!(k.fails(&["get", "configmap", "after-the-mistake"])?.contains("NotFound"));

    let ranges = backup.wait_for(create(&k, "after-the-restore")?)?;
    ensure!(ranges.len() == 2 && ranges[1]["gap"] == "the cluster was restored or replaced", "{ranges:?}");
    ensure!(process.terminate()?.success(), "{}", process.output());

    let mut process = backup.start(&["--retention=1s"])?;
    wait::until("the old range to expire", || Ok((backup.wait_for(1)?.len() == 1).then_some(())))?;
    process.crash()?;
    cluster.check_logs()
}

#[test]
fn a_cluster_is_restored_to_a_moment_from_a_directory() -> Result<()> {
    undo_a_mistake(|_| ())
}

#[test]
fn a_backup_serves_for_a_drill_a_prefix_restore_and_an_export() -> Result<()> {
    let _machine = lock_machine();
    let [verify, serve, read] = runbook::steps("backup-and-restore.md", "Restore drill")?;
    let cluster = Cluster::start(1, 1)?;
    let mut operator = Operator::new(&cluster)?;
    let backup = Backup::new(cluster.dir(), &cluster.endpoints());
    let _running = backup.start(&[])?;
    backup.wait_for(1)?;

    let ca = "get configmap kube-root-ca.crt -n default -o jsonpath={.data}";
    let original_ca = wait::until("the CA's ConfigMap", || Ok(operator.shell(&format!("kubectl {ca}"), "").ok()))?;
    let revision = create(operator.kubectl(), "early")?;
    backup.wait_for(create(operator.kubectl(), "late")?)?;
    operator.set("BACKUP", &backup.location);
    operator.run(&verify, "")?;

    let mut command = Command::new("bash");
    command
        .args(["-c", &format!("exec {} --secure-port=0", serve[0])])
        .current_dir(cluster.dir());
    command.env("BACKUP", &backup.location);
    command.env("PATH", format!("{}:{}", cluster.dir().join("bin").display(), std::env::var("PATH")?));

    let mut copy = Process::start("the drill", command, &cluster.dir().join("drill.txt"))?;
    wait::until("the copy", || copy.check_alive().map(|()| copy.output().contains("endpoint:").then_some(())))?;
    ensure!(operator.run(&read, "")?.contains("configmap/late"));

    // A controller would replace the CA in this ConfigMap with the copy's own.
    let in_copy = operator.shell(&format!("kubectl --kubeconfig drill/kubeconfig {ca}"), "")?;
    ensure!(in_copy == original_ca, "the drill has changed the copy");
    copy.terminate()?;

    let moment = format!("--revision={revision}");
    cluster.ctl(&["prefix", "restore", &backup.location, &moment, "--from-prefix=/registry", "--etcd-prefix=/copy"])?;
    let history = |name| cluster.ctl(&["history", "configmap", name, "--namespace=default", "--etcd-prefix=/copy"]);
    history("early")?;
    let late = format!("{:?}", history("late"));
    ensure!(late.contains("the history has no "), "{late}");
    ensure!(
        backup.ctl(&["snapshot", "export", &backup.location, "etcd.db", &moment])?["report"]["revision"] == revision
    );
    fails_with(backup.ctl(&["snapshot", "export", "drill", "other.db"]), "neither a snapshot file nor")?;
    fails_with(backup.ctl(&["snapshot", "status", &backup.location]), "backup verify")
}

#[test]
#[ignore = "needs SeaweedFS; run `make s3-test`"]
fn a_cluster_is_restored_to_a_moment_from_s3() -> Result<()> {
    let program = PathBuf::from(std::env::var_os("KUORUM_WEED").context("KUORUM_WEED must name SeaweedFS's `weed`")?);
    let server = SeaweedFs::start(&program)?;
    let location = format!("s3://{BUCKET}/some/prefix");
    undo_a_mistake(|backup| (backup.location, backup.env) = (location.clone(), server.env()))?;

    let dir = tempfile::tempdir()?;
    let mut backup = Backup::new(dir.path(), &["unused".into()]);
    backup.location = location;
    backup.env = server.env();
    backup.verify()?;
    backup.env.push(("AWS_SECRET_ACCESS_KEY", "wrong".into()));
    fails_with(backup.verify(), "SignatureDoesNotMatch")
}

#[test]
fn a_recovery_from_a_backup_that_lacks_later_changes_is_partial() -> Result<()> {
    let _machine = lock_machine();
    let cluster = Cluster::start(1, 1)?;
    let operator = Operator::new(&cluster)?;
    let backup = Backup::new(cluster.dir(), &cluster.endpoints());
    let mut running = backup.start(&[])?;
    backup.wait_for(1)?;

    let created = create(operator.kubectl(), "lost")?;
    operator.shell("kubectl delete configmap lost", "")?;
    backup.wait_for(create(operator.kubectl(), "later")?)?;
    running.terminate()?;

    // A segment that no other leads to, as after an incomplete copy.
    let chain = backup.ranges()?[0]["chain"].as_u64().context("a chain")?;
    let after = created + 100_000;
    let name = format!("{chain:06}-changes-{after:016}-9000000000000-{:016}-9000000000001.segment", after + 1);
    fs::write(PathBuf::from(&backup.location).join(name), "")?;

    let recover = format!("kuorum ctl recover configmap/lost --yes --backup {}", backup.location);
    let result = operator.shell(&recover, "");
    ensure!(
        result
            .as_ref()
            .is_err_and(|error| error.to_string().contains("the recovery is partial")),
        "{result:?}"
    );
    operator.shell("kubectl get configmap lost", "")?;
    operator.shell(&format!("{recover} --revision {created}"), "").map(drop)
}
