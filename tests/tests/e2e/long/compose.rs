//! The Compose cluster: applies real manifests through the load balancer, then loses a leader, a front-end, a network
//! link, a volume and the whole machine, and is finally restored from a backup.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use kuorum_tests::compose::{self, Compose};
use kuorum_tests::kubectl::{Kubectl, Outcome};
use kuorum_tests::readme::{self, Terminal};
use kuorum_tests::{backup, lock_machine, paths, runbook, script, wait};
use serde_json::Value;

/// The number of writes between two faults.
const WRITES: usize = 20;

fn docker(arguments: &[&str]) -> Result<String> {
    script::run(&format!("docker {}", arguments.join(" ")), Command::new("docker").args(arguments))
}

#[test]
fn compose_cluster_survives_faults() -> Result<()> {
    if let Some(reason) = compose::unavailable_reason() {
        println!("SKIPPED: {reason}");
        return Ok(());
    }

    let _machine = lock_machine();
    let mut cluster = Compose::prepare()?;
    let result = follow_the_readme(&mut cluster.terminal).and_then(|()| run_faults(&cluster));
    if result.is_err() {
        let _ = cluster.run(&["ps"]);
        let _ = cluster.run(&["logs", "--no-color", "--tail", "20"]);
    }
    result
}

fn run_faults(cluster: &Compose) -> Result<()> {
    let k = Kubectl::newest(&cluster.kubeconfig())?;
    let mode = std::os::unix::fs::PermissionsExt::mode(&std::fs::metadata(cluster.kubeconfig())?.permissions());
    ensure!(mode & 0o777 == 0o600, "the kubeconfig is readable by others: {mode:o}");

    let mut acknowledged: Vec<String> = Vec::new();
    for name in ["platform.yaml", "web-app.yaml", "data.yaml"] {
        let file: PathBuf = paths::repository().join("tests/manifests").join(name);
        k.run(&["apply", "-f", &file.display().to_string()])?;
    }
    write(&k, "start", &mut acknowledged)?;

    k.while_writing(|| revoke_the_front_ends(cluster))?;

    // Kill the leader's container.
    let leader = cluster.leader()?;
    docker(&["kill", &cluster.container(&leader)?])?;
    write(&k, "no-leader", &mut acknowledged)?;
    check_all_present(&k, &acknowledged)?;
    cluster.run(&["start", &leader])?;

    // Kill one front-end. The load balancer sends new connections to the other.
    docker(&["kill", &cluster.container("apiserver-1")?])?;
    write(&k, "no-front-end", &mut acknowledged)?;
    check_all_present(&k, &acknowledged)?;
    cluster.run(&["start", "apiserver-1"])?;

    // Disconnect the leader from the network. It must notice that it has lost its quorum.
    let leader = cluster.leader()?;
    let container = cluster.container(&leader)?;
    docker(&["network", "disconnect", &cluster.network(), &container])?;
    write(&k, "cut-off", &mut acknowledged)?;
    check_all_present(&k, &acknowledged)?;
    docker(&["network", "connect", "--alias", &leader, &cluster.network(), &container])?;

    // The member catches up and all three agree.
    wait_for_equal_hashes(cluster)?;
    write(&k, "reconnected", &mut acknowledged)?;
    check_all_present(&k, &acknowledged)?;
    replace_lost_volume(cluster)?;
    write(&k, "replaced", &mut acknowledged)?;
    reboot(cluster)?;
    write(&k, "rebooted", &mut acknowledged)?;
    back_up_and_restore(cluster, &k)?;
    write(&k, "restored", &mut acknowledged)?;
    restore_a_moment(cluster, &k)?;
    write(&k, "undone", &mut acknowledged)?;
    ensure!(k.fails(&["get", "cm", "after-the-backup"])?.contains("NotFound"));
    wait_for_equal_hashes(cluster)?;
    check_all_present(&k, &acknowledged)?;
    ensure!(k.run(&["get", "deploy", "web", "-n", "shop", "-o", "name"])?.contains("web"), "the manifests are there");
    println!("acknowledged writes: {}, lost: 0", acknowledged.len());
    remove_all_volumes(cluster)
}

/// A restore also mounts the volumes of the fourth and fifth member, which this cluster does not have.
fn remove_all_volumes(cluster: &Compose) -> Result<()> {
    cluster.run(&["down", "--volumes"])?;
    let left = docker(&["volume", "ls", "--quiet", &format!("--filter=name={}", cluster.volume(""))])?;
    ensure!(left.trim().is_empty(), "these volumes are left: {left}");
    Ok(())
}

/// Starts the cluster with the README's commands. Nothing else waits before the first kubectl.
fn follow_the_readme(terminal: &mut Terminal) -> Result<()> {
    let [block] = readme::steps("Run the cluster")?;
    let output = terminal.run_all(&block)?;
    ensure!(output.contains("kube-system"), "kubectl has listed no namespaces: {output}");
    wait::until("all members through the proxy", || Ok(terminal.run("kuorum ctl health --cluster").ok()))?;
    terminal.undo()?;
    terminal.run("kubectl delete namespace shop").map(drop)
}

/// Revokes the certificate with which the front-ends reach the store, and waits until the members have the list.
fn revoke_the_front_ends(cluster: &Compose) -> Result<()> {
    let in_front_end = |script: &str| cluster.run(&["exec", "-T", "apiserver-1", "sh", "-c", script]);
    in_front_end("cat /certs/front-end.key /certs/front-end.crt >/tmp/leaked.pem")?;
    let credentials = "--cacert /certs/store-ca.crt --cert /tmp/leaked.pem --key /tmp/leaked.pem";
    let status = || in_front_end(&format!("kuorum ctl --endpoints https://store-1:2379 {credentials} status"));
    status()?;

    cluster.run(&["run", "--rm", "pki", "revoke", "--store", "--user", "front-end"])?;
    wait::until("the rejection of the leaked certificate", || Ok(status().err())).map(drop)
}

fn wait_for_equal_hashes(cluster: &Compose) -> Result<()> {
    wait::until("equal hashes on all members", || {
        let Ok(responses) = cluster.ctl(&["hashkv"]) else { return Ok(None) };
        let hashes: Vec<_> = responses
            .as_array()
            .into_iter()
            .flatten()
            .map(|entry| &entry["HashKV"]["hash"])
            .collect();
        Ok((hashes.len() == 3 && hashes.windows(2).all(|pair| pair[0] == pair[1])).then_some(()))
    })
}

/// Deletes a member's volume, then runs the exact recovery command from that member's log.
fn replace_lost_volume(cluster: &Compose) -> Result<()> {
    cluster.run(&["rm", "--stop", "--force", "store-3"])?;
    docker(&["volume", "rm", &cluster.volume("data-3")])?;
    cluster.run(&["up", "-d", "--no-deps", "store-3"])?;

    let text = wait::until("the data loss message in the member's log", || {
        let log = cluster.run(&["logs", "--no-color", "store-3"])?;
        Ok(log.lines().find(|line| line.contains("has lost its data")).map(str::to_owned))
    })?;

    let command = text.split('`').nth(1).context("a command")?;
    let words: Vec<&str> = ["exec", "-T", "store-1"].into_iter().chain(command.split(' ')).collect();
    cluster.run(&words)?;
    wait::until("three voting members", || {
        let Ok(members) = cluster.ctl(&["member", "list"]) else {
            return Ok(None);
        };
        let members = members["members"].as_array().cloned().unwrap_or_default();
        Ok((members.len() == 3 && members.iter().all(|member| member["isLearner"] == false)).then_some(()))
    })?;
    wait_for_equal_hashes(cluster)
}

/// Runs the manual's commands, with a write between the backup and the restore.
fn back_up_and_restore(cluster: &Compose, k: &Kubectl) -> Result<()> {
    let [save, restore, _] = runbook::steps("backup-and-restore.md", "Docker Compose")?;
    let run = |command: &String| {
        let arguments = command
            .strip_prefix("docker compose -f deploy/compose.yaml ")
            .context("a Compose command")?;
        cluster.run(&arguments.split(' ').collect::<Vec<_>>()).map(drop)
    };
    save.iter().try_for_each(run)?;
    k.run(&["create", "cm", "after-the-backup"])?;

    let too_early = run(&restore[1]);
    ensure!(too_early.is_err_and(|error| error.to_string().contains("stop all members first")));
    restore.iter().try_for_each(run)
}

/// Undoes a write with the service `backup`, which has run through all faults.
fn restore_a_moment(cluster: &Compose, k: &Kubectl) -> Result<()> {
    let last_range = || -> Result<Value> {
        let list = ["exec", "-T", "backup", "kuorum", "ctl", "backup", "list", "/data", "--write-out=json"];
        Ok(backup::last_range(&serde_json::from_str(&cluster.run(&list)?)?))
    };
    let follows_restored_cluster = |range: &Value| range["gap"].as_str().is_some_and(|gap| gap.contains("restored"));
    wait::until("a base of the restored cluster", || Ok(Some(last_range()?).filter(follows_restored_cluster)))?;

    let revision = backup::create(k, "kept")?;
    backup::create(k, "undone")?;
    wait::until("the writes in the backup", || {
        Ok((last_range()?["last"]["revision"].as_u64() > Some(revision)).then_some(()))
    })?;
    cluster.run(&["stop", "store-1", "store-2", "store-3"])?;
    cluster.run(&["run", "--rm", "snapshot", "restore", "/backup", "--revision", &revision.to_string()])?;
    cluster.run(&["start", "store-1", "store-2", "store-3"])?;
    wait::until("the restored cluster", || Ok(k.run(&["get", "cm", "kept", "--request-timeout=10s"]).ok()))?;
    ensure!(k.fails(&["get", "cm", "undone"])?.contains("NotFound"));
    Ok(())
}

/// Simulates a reboot: all containers are killed at once and restarted in the reverse of their dependency order.
fn reboot(cluster: &Compose) -> Result<()> {
    const SERVICES: [&str; 6] = ["haproxy", "apiserver-2", "apiserver-1", "store-3", "store-2", "store-1"];
    let containers = SERVICES
        .iter()
        .map(|service| cluster.container(service))
        .collect::<Result<Vec<_>>>()?;
    let containers: Vec<&str> = containers.iter().map(String::as_str).collect();
    // The engine restarts containers with this policy after a reboot.
    let policies = docker(&[&["inspect", "--format", "{{.HostConfig.RestartPolicy.Name}}"], &containers[..]].concat())?;
    ensure!(policies.lines().filter(|policy| *policy == "unless-stopped").count() == SERVICES.len(), "{policies}");
    docker(&[&["kill"], &containers[..]].concat())?;
    docker(&[&["start"], &containers[..]].concat()).map(drop)
}

/// Writes until [`WRITES`] are acknowledged. Failed writes are retried under a new name.
fn write(k: &Kubectl, prefix: &str, acknowledged: &mut Vec<String>) -> Result<()> {
    let mut number = 0;
    let mut done = 0;
    wait::until(format!("{WRITES} writes ({prefix})"), || {
        number += 1;
        let name = format!("{prefix}-{number}");
        let Outcome { code, stderr: text, .. } = k.try_run(&["create", "cm", &name, "--request-timeout=10s"])?;
        if code == 0 {
            acknowledged.push(name);
            done += 1;
        } else {
            println!("{name}: {}", text.trim());
        }
        Ok((done == WRITES).then_some(()))
    })
}

fn check_all_present(k: &Kubectl, acknowledged: &[String]) -> Result<()> {
    let listed = wait::until("a list", || {
        let Outcome { code, stdout: listed, .. } = k.try_run(&["get", "cm", "-o", "name", "--request-timeout=10s"])?;
        Ok((code == 0).then_some(listed))
    })?;
    for name in acknowledged {
        let line = format!("configmap/{name}");
        listed
            .lines()
            .find(|listed| *listed == line)
            .with_context(|| format!("{name} was acknowledged but is missing"))?;
    }
    Ok(())
}
