//! Follows the runbook "The machine is lost" of `docs/operations/compose.md`, in its order and in wrong ones. Each machine
//! is a Compose project with a network of its own, so the front-ends never get their predecessors' addresses.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use kuorum_tests::compose::{self, Compose};
use kuorum_tests::kubectl::Kubectl;
use kuorum_tests::{backup, lock_machine, runbook, wait};
use serde_json::Value;

use crate::encryption::{create_secret, marker_base64, read_secret};

const PAGE: &str = "compose.md";
const UP: &[&str] = &["up", "--wait"];
const PRIVILEGED_POD: &[&str] = &["run", "root", "--image=none", "--privileged", "--dry-run=server"];

#[test]
#[ignore = "takes minutes; `make compose-test` runs it"]
fn the_saved_files_bring_the_cluster_back_in_any_order() -> Result<()> {
    if let Some(reason) = compose::unavailable_reason() {
        println!("SKIPPED: {reason}");
        return Ok(());
    }

    let _machine = lock_machine();
    let saved = tempfile::tempdir()?;
    let _lost = set_up_and_lose(saved.path())?;
    let [recover, _] = runbook::steps(PAGE, "The machine is lost")?;
    let [copy, stop, keys, snapshot, up] = &recover[..] else {
        anyhow::bail!("other steps: {recover:?}")
    };

    let mut machine = new_machine(saved.path())?;
    machine.terminal.run_all(&recover)?;
    check_all_is_back(&mut machine, saved.path())?;
    drop(machine);

    // The cluster has started empty and got a key of its own, and the saved keys come last.
    let mut machine = new_machine(saved.path())?;
    machine.run(UP)?;
    rotate_key(&mut machine)?;
    wait_for_backup(&machine, "of-the-empty-cluster")?;
    machine.terminal.run_all(&[copy, stop, snapshot, up].map(String::clone))?;
    let error = Kubectl::newest(&machine.kubeconfig())?.fails(&["get", "secrets"])?;
    ensure!(error.contains("unable to transform key"), "{error}");
    machine.terminal.run_all(&[stop, keys, up].map(String::clone))?;
    check_all_is_back(&mut machine, saved.path())?;
    drop(machine);

    // Only the file of encryption keys is left. It is moved into place after `up`, and the backup is never stopped.
    let mut machine = new_machine(saved.path())?;
    machine.run(UP)?;
    wait_for_backup(&machine, "of-the-empty-cluster")?;
    machine.terminal.run(copy)?;
    machine.terminal.run(r#"mv "$SAVED/encryption.yaml" deploy/out/operator"#)?;
    let [_, restore, _] = runbook::steps("backup-and-restore.md", "Docker Compose")?;
    machine.terminal.run_all(&restore)?;
    machine.run(UP)?;
    check_secret_backup_and_rotation(&mut machine)
}

/// Returns the dead cluster, which keeps its network's addresses in use.
fn set_up_and_lose(saved: &Path) -> Result<Compose> {
    let mut machine = new_machine(saved)?;
    machine.run(UP)?;
    let k = Kubectl::newest(&machine.kubeconfig())?;
    wait::until("a privileged Pod", || Ok(k.run(PRIVILEGED_POD).ok()))?;
    create_secret(&k, "db")?;
    rotate_key(&mut machine)?;
    machine
        .terminal
        .run("echo 'allow-privileged: false' >> deploy/out/operator/apiserver/flags.yaml")?;

    let [save] = runbook::steps(PAGE, "Save what a new machine needs")?;
    machine.terminal.run_all(&save)?;
    machine
        .terminal
        .run(r#"cp deploy/out/{backup.db,keys.tar,kubeconfig,operator/encryption.yaml} "$SAVED""#)?;
    machine
        .terminal
        .run(r#"kubectl --kubeconfig deploy/out/kubeconfig create token default > "$SAVED/token""#)?;
    machine.run(&["kill"])?;
    Ok(machine)
}

fn new_machine(saved: &Path) -> Result<Compose> {
    let mut machine = Compose::prepare()?;
    machine.terminal.run(&format!("export SAVED='{}'", saved.display()))?;
    Ok(machine)
}

fn rotate_key(machine: &mut Compose) -> Result<String> {
    let [rotate] = runbook::steps(PAGE, "Encrypt Secrets, and rotate the key")?;
    let output = machine.terminal.run_all(&rotate)?;
    let confirmed = output.lines().find(|line| line.starts_with("These front-ends store"));
    ensure!(confirmed.context("a confirmation")?.matches(":6443").count() == 2, "{output}");
    Ok(output)
}

/// Writes an object, and waits until the backup has it.
fn wait_for_backup(machine: &Compose, name: &str) -> Result<()> {
    let revision = backup::create(&Kubectl::newest(&machine.kubeconfig())?, name)?;
    wait::until(format!("{name} in the backup"), || {
        let list = machine.run(&["exec", "-T", "backup", "kuorum", "ctl", "backup", "list", "/data", "-w", "json"]);
        let list: Value = serde_json::from_str(&list.unwrap_or_default()).unwrap_or_default();
        Ok((backup::last_range(&list)["last"]["revision"].as_u64() >= Some(revision)).then_some(()))
    })
}

fn check_all_is_back(machine: &mut Compose, saved: &Path) -> Result<()> {
    wait_for_backup(machine, "before-the-checks")?;
    let [_, check] = runbook::steps(PAGE, "The machine is lost")?;
    ensure!(machine.terminal.run_all(&check)?.contains("Forgot the front-end"));

    let old_credentials = r#"kubectl --kubeconfig "$SAVED/kubeconfig" --server "https://127.0.0.1:$KUORUM_PORT""#;
    machine.terminal.run(&format!("{old_credentials} get secret db"))?;
    let token = std::fs::read_to_string(saved.join("token"))?;
    let review = serde_json::json!({
        "apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": {"token": token.trim()},
    });
    std::fs::write(saved.join("review.json"), review.to_string())?;
    let k = Kubectl::newest(&machine.kubeconfig())?;
    let review = k.json(&["create", "-f", &saved.join("review.json").to_string_lossy()])?;
    ensure!(review["status"]["authenticated"] == true, "{}", review["status"]);

    ensure!(k.fails(PRIVILEGED_POD)?.contains("disallowed by cluster policy"));
    check_secret_backup_and_rotation(machine)
}

fn check_secret_backup_and_rotation(machine: &mut Compose) -> Result<()> {
    let k = Kubectl::newest(&machine.kubeconfig())?;
    let secret = wait::until("the Secret", || Ok(read_secret(&k, "db").ok()))?;
    ensure!(secret == marker_base64());
    ensure!(rotate_key(machine)?.contains("secrets: 1 objects are stored with"));

    // The backup's latest moment is that of the restored cluster, without a choice of chains.
    wait_for_backup(machine, "after-the-restore")?;
    machine.run(&["stop", "store-1", "store-2", "store-3"])?;
    machine.run(&["run", "--rm", "snapshot", "restore", "/backup"])?;
    machine.run(UP)?;
    wait::until("the restored backup", || Ok(k.run(&["get", "configmap", "after-the-restore"]).ok()))?;
    ensure!(read_secret(&k, "db")? == marker_base64());
    Ok(())
}
