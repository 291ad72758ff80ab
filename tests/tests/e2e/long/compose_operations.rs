//! Follows `docs/operations/compose.md` on a Compose cluster, while a client writes.

use std::fs;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, Result, ensure};
use kuorum_tests::compose::{self, Compose};
use kuorum_tests::kubectl::Kubectl;
use kuorum_tests::ports::Ports;
use kuorum_tests::runbook::{self, Step};
use kuorum_tests::{backup, lock_machine, paths, readme, script, wait};
use serde_json::Value;

const PAGE: &str = "compose.md";
const COMMANDS_PER_TASK_MAX: usize = 3;
const PASSWORD: &str = "correct-horse";

#[test]
#[ignore = "takes minutes; `make compose-test` runs it"]
fn the_tasks_of_the_manual_fail_no_write() -> Result<()> {
    if let Some(reason) = compose::unavailable_reason() {
        println!("SKIPPED: {reason}");
        return Ok(());
    }

    let _machine = lock_machine();
    let mut cluster = Compose::prepare()?;
    let [start] = readme::steps("Run the cluster")?;
    cluster.terminal.run_all(&start)?;
    let k = Kubectl::newest(&cluster.kubeconfig())?;

    let written = while_creating(&k, || {
        add_and_revoke_a_user(&mut cluster, &k)?;
        encrypt_and_rotate(&mut cluster, &k)?;
        pass_flags(&mut cluster)?;
        undo_a_deletion(&mut cluster, &k)?;
        run_five_members(&mut cluster)?;
        scrape(&mut cluster)?;
        measure(&cluster)
    })?;

    go_down_and_up(&mut cluster, &k)?;
    restore_into_three_members(&mut cluster, &k)?;
    let listed = k.run(&["get", "configmaps", "--output=name"])?;
    let kept = listed.lines().filter(|name| name.starts_with("configmap/written-")).count();
    ensure!(kept == written, "{kept} of {written} acknowledged writes are left");
    println!("acknowledged writes: {written}, failed: 0, lost: 0");
    Ok(())
}

/// Creates ConfigMaps until `tasks` returns, and returns their number. Fails if any create does.
fn while_creating(k: &Kubectl, tasks: impl FnOnce() -> Result<()>) -> Result<usize> {
    let is_done = AtomicBool::new(false);
    let create_until_done = || {
        let mut count = 0;
        while !is_done.load(Ordering::Relaxed) {
            k.run(&["create", "configmap", &format!("written-{count}")])?;
            count += 1;
        }
        Ok(count)
    };

    std::thread::scope(|scope| {
        let writer = scope.spawn(create_until_done);
        let outcome = tasks();
        is_done.store(true, Ordering::Relaxed);
        let written = writer.join().expect("the writer does not panic");
        outcome.and(written)
    })
}

fn steps<const N: usize>(heading: &str) -> Result<[Step; N]> {
    let steps = runbook::steps(PAGE, heading)?;
    ensure!(steps.iter().all(|step| step.len() <= COMMANDS_PER_TASK_MAX), "{heading:?} takes too many commands");
    Ok(steps)
}

fn add_and_revoke_a_user(cluster: &mut Compose, k: &Kubectl) -> Result<()> {
    let [add, revoke] = steps("Add and revoke a user")?;
    cluster.terminal.run_all(&add)?;
    let jane = k.with_kubeconfig(&cluster.kubeconfig().with_file_name("jane.kubeconfig"));
    ensure!(jane.fails(&["get", "nodes"])?.contains("User \"jane\" cannot list"));

    cluster.terminal.run_all(&revoke)?;
    wait::until("401 for the revoked user", || {
        Ok(jane
            .try_run(&["get", "--raw", "/api"])?
            .stderr
            .contains("logged in")
            .then_some(()))
    })
}

fn encrypt_and_rotate(cluster: &mut Compose, k: &Kubectl) -> Result<()> {
    k.create_namespace("shop")?;
    k.run(&["create", "secret", "generic", "db", "-n", "shop", &format!("--from-literal=password={PASSWORD}")])?;

    let first = rotate_key(cluster)?;
    let second = rotate_key(cluster)?;
    ensure!(first != second, "both rotations have used {first}");

    // Without the keys, the stored Secret cannot be read.
    let error = cluster.terminal.run("kuorum ctl history secret/db -n shop --at '0s ago'").err();
    let error = format!("{:#}", error.context("the Secret is readable without a key")?);
    ensure!(error.contains("encrypt"), "{error}");
    check_secret(k)
}

/// Returns the name of the key with which the Secret is stored afterwards.
fn rotate_key(cluster: &mut Compose) -> Result<String> {
    let [rotate] = steps("Encrypt Secrets, and rotate the key")?;
    let output = cluster.terminal.run_all(&rotate)?;
    let (_, rest) = output.split_once("stored with secretbox:v1:").context(output.clone())?;
    Ok(rest.lines().next().unwrap_or_default().to_owned())
}

fn check_secret(k: &Kubectl) -> Result<()> {
    let template = "--template={{.data.password | base64decode}}";
    ensure!(k.run(&["get", "secret", "db", "-n", "shop", template])? == PASSWORD);
    Ok(())
}

fn pass_flags(cluster: &mut Compose) -> Result<()> {
    let [audit] = steps("Pass flags and files to the front-ends")?;
    cluster.terminal.run_all(&audit)?;
    for front_end in ["apiserver-1", "apiserver-2"] {
        wait::until(format!("an audit event of {front_end}"), || {
            Ok(cluster
                .run(&["logs", "--tail=20", front_end])?
                .contains("audit.k8s.io/v1")
                .then_some(()))
        })?;
    }
    Ok(())
}

fn undo_a_deletion(cluster: &mut Compose, k: &Kubectl) -> Result<()> {
    k.run(&["delete", "namespace", "shop"])?;
    let revision = backup::create(k, "after-the-deletion")?;
    wait::until("the deletion in the backup", || {
        let list = cluster.run(&["exec", "-T", "backup", "kuorum", "ctl", "backup", "list", "/data", "-w", "json"])?;
        let last = backup::last_range(&serde_json::from_str(&list)?)["last"]["revision"].as_u64();
        Ok((last >= Some(revision)).then_some(()))
    })?;

    let [undo] = steps("Undo a deletion")?;
    cluster.terminal.run_all(&undo)?;
    check_secret(k)
}

fn run_five_members(cluster: &mut Compose) -> Result<()> {
    // An editor may leave the last line without a line break.
    cluster.terminal.run("printf 'KUORUM_SAN=api.example.test' >> deploy/.env")?;
    let [grow] = steps("Run five members")?;
    cluster.terminal.run_all(&grow)?;
    cluster.terminal.run("grep -x KUORUM_SAN=api.example.test deploy/.env")?;
    wait_for_voters(cluster, 5)
}

fn wait_for_voters(cluster: &mut Compose, count: usize) -> Result<()> {
    wait::until(format!("{count} voters"), || {
        let list = cluster.ctl(&["member", "list"]).unwrap_or_default();
        let members = list["members"].as_array().into_iter().flatten();
        Ok((members.filter(|member| member["isLearner"] == false).count() == count).then_some(()))
    })?;
    wait::until("all members through the proxy", || Ok(cluster.terminal.run("kuorum ctl health --cluster").ok()))?;
    Ok(())
}

fn scrape(cluster: &mut Compose) -> Result<()> {
    let mut make_image = Command::new(paths::repository().join("deploy/docker/make-base-images"));
    script::run("make-base-images", make_image.arg("--for-monitoring"))?;
    let ports = Ports::reserve()?;
    let variables = format!("export PROMETHEUS_IMAGE=kuorum-test-prometheus:bookworm PROMETHEUS_PORT={}", ports.base);
    cluster.terminal.run(&variables)?;

    let [start] = steps("Scrape with Prometheus")?;
    cluster.terminal.run_all(&start)?;
    let mut query = |path: &str| -> Value {
        let response = cluster
            .terminal
            .run(&format!("curl -gsf '127.0.0.1:{}/api/v1/{path}'", ports.base));
        serde_json::from_str(&response.unwrap_or_default()).unwrap_or_default()
    };
    wait::until("scrapes of two front-ends and five members", || {
        Ok((query("query?query=sum(up)")["data"]["result"][0]["value"][1] == "7").then_some(()))
    })?;

    let alerts = fs::read_to_string(paths::repository().join("deploy/monitoring/rules.yaml"))?
        .matches("- alert:")
        .count();
    wait::until("the evaluation of all rules", || {
        let response = query("rules?type=alert");
        let groups = response["data"]["groups"].as_array().into_iter().flatten();
        let rules = groups.flat_map(|group| group["rules"].as_array().into_iter().flatten());
        Ok((rules.filter(|rule| rule["health"] == "ok").count() == alerts).then_some(()))
    })?;

    // The scraper's certificate gives no access to the data.
    let volume = format!("--volume={}:/scraper:ro", cluster.volume("certs-prometheus"));
    let credentials = ["--cert=/scraper/store-metrics.crt", "--key=/scraper/store-metrics.key"];
    let usage = cluster.run(&[&["run", "--rm", &volume, "ctl", "usage"], &credentials[..]].concat());
    let error = usage.err().context("the scraper can read the store")?.to_string();
    ensure!(error.contains("has no role"), "{error}");
    Ok(())
}

/// The command needs the real checkout, and so the full path of the kubeconfig.
fn measure(cluster: &Compose) -> Result<()> {
    let [bench] = steps("Measure it")?;
    let line = bench
        .concat()
        .replace("deploy/out/kubeconfig", &cluster.kubeconfig().display().to_string());
    script::run(&line, Command::new("bash").args(["-c", &line]).current_dir(paths::repository())).map(drop)
}

/// A front-end may return with another address. Its former Lease would then block a rotation, unless it says `stopped`.
fn go_down_and_up(cluster: &mut Compose, k: &Kubectl) -> Result<()> {
    let selector = "--selector=apiserver.kubernetes.io/identity";
    let leases = k.run(&["get", "leases", "-n", "kube-system", selector, "--output=name"])?;
    ensure!(leases.lines().count() >= 2, "{leases}");

    cluster.run(&["down"])?;
    cluster.run(&["up", "--wait", "store-1", "store-2", "store-3"])?;
    for lease in leases.lines() {
        let stored = cluster.run(&["run", "--rm", "ctl", "history", lease, "-n", "kube-system", "--at", "0s ago"])?;
        ensure!(stored.contains("stopped"), "{stored}");
    }

    cluster.run(&["up", "--wait"])?;
    wait_for_voters(cluster, 5)?;
    rotate_key(cluster)?;
    check_secret(k)
}

fn restore_into_three_members(cluster: &mut Compose, k: &Kubectl) -> Result<()> {
    let [save, restore, _] = runbook::steps("backup-and-restore.md", "Docker Compose")?;
    cluster.terminal.run_all(&save)?;
    cluster.run(&["stop", "store-4", "store-5"])?;
    cluster.terminal.run_all(&restore)?;
    wait_for_voters(cluster, 3)?;

    run_five_members(cluster)?;
    wait::until("the restored Secret", || Ok(check_secret(k).ok()))
}
