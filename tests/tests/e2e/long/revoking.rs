//! Follows what `kuorum pki revoke` prints, word for word, on a cluster that keeps serving.
//!
//! The command runs in a copy of the directory, as on a machine that has the keys of the CAs.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use kuorum_tests::cluster::Cluster;
use kuorum_tests::kubectl::Kubectl;
use kuorum_tests::runbook::Operator;
use kuorum_tests::{lock_machine, wait};

/// Does one of the printed steps.
fn follow(operator: &Operator<'_>, step: &str) -> Result<()> {
    let words: Vec<&str> = step.split(' ').collect();
    match words[..] {
        ["Copy", ..] => {
            for file in words.iter().filter_map(|word| word.strip_prefix("ca-machine/")) {
                operator.shell(&format!("cp ca-machine/{file} pki/{file}"), "")?;
            }
        }
        // The time is part of the instruction that is being tested.
        ["Wait", seconds, "seconds,", ..] => std::thread::sleep(Duration::from_secs(seconds.parse()?)),
        ["Write", "the", "administrator's", "kubeconfig", ..] => {
            let server = "$(kubectl config view --output jsonpath={.clusters[0].cluster.server})";
            let write = format!("kuorum kubeconfig --merge --pki-dir ca-machine --server {server}");
            operator.shell(&write, "")?;
        }
        _ => bail!("this test cannot follow the step {step:?}"),
    }
    Ok(())
}

/// Runs the command, and follows its numbered steps.
fn revoke(operator: &Operator<'_>, arguments: &str) -> Result<()> {
    operator.shell("rm -rf leaked && cp -a pki leaked", "")?;
    let output = operator.shell(&format!("kuorum pki revoke --dir ca-machine {arguments}"), "")?;

    let is_number = |text: &str| text.parse::<u32>().is_ok();
    let steps = output.lines().filter_map(|line| line.split_once(". "));
    for (_, step) in steps.filter(|(number, _)| is_number(number)) {
        follow(operator, step).context(output.clone())?;
    }
    Ok(())
}

/// Waits until every member rejects a leaked certificate.
fn wait_for_lockout(cluster: &Cluster, operator: &Operator<'_>, name: &str) -> Result<()> {
    for endpoint in cluster.endpoints() {
        let get = |dir: &str| {
            let credentials = format!("--cert {dir}/store/{name}.crt --key {dir}/store/{name}.key");
            operator.shell(
                &format!("curl -sf --noproxy '*' --cacert pki/store/ca.crt {credentials} {endpoint}/version"),
                "",
            )
        };
        wait::until(format!("the rejection of {name} by {endpoint}"), || Ok(get("leaked").err()))?;
        get("pki")?;
    }
    Ok(())
}

#[test]
fn no_write_fails_while_the_certificates_in_use_are_revoked() -> Result<()> {
    let _machine = lock_machine();
    let cluster = Cluster::start(3, 1)?;
    let operator = Operator::new(&cluster)?;
    let kubectl = Kubectl::newest(&cluster.kubeconfig_of(1))?;
    operator.shell("cp -a pki ca-machine && cp \"$KUBECONFIG\" leaked.kubeconfig", "")?;

    kubectl.while_writing(|| {
        revoke(&operator, "--store --user front-end --user operator --user backup")?;
        wait_for_lockout(&cluster, &operator, "front-end")
    })?;

    kubectl.while_writing(|| {
        revoke(&operator, "--store --user storage-1 --user storage-2 --user storage-3")?;
        wait_for_lockout(&cluster, &operator, "storage-1")?;
        wait::until("healthy members", || Ok(operator.shell("kuorum ctl health --cluster", "").ok())).map(drop)
    })?;

    kubectl.while_writing(|| {
        let of_front_ends = "--user kube-apiserver --user kube-apiserver-kubelet-client --user front-proxy-client";
        revoke(&operator, &format!("--user kubernetes-admin {of_front_ends}"))?;
        let leaked = "kubectl --kubeconfig leaked.kubeconfig get --raw /api";
        let error = wait::until("the rejection of the administrator", || Ok(operator.shell(leaked, "").err()))?;
        ensure!(format!("{error:#}").contains("Unauthorized"), "{error:#}");
        Ok(())
    })?;
    cluster.check_logs()
}
