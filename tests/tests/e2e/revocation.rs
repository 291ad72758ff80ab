//! `kuorum pki revoke` with kubectl.

use std::fs;
use std::process::Command;

use anyhow::{Result, ensure};
use kuorum_tests::dev::Dev;
use kuorum_tests::kubectl::Kubectl;
use kuorum_tests::{lock_machine, paths, script, wait};

#[test]
fn a_revoked_certificate_loses_its_watch_and_gets_401() -> Result<()> {
    let _machine = lock_machine();
    let server = Dev::start(&["--controllers="])?;
    let pki = server.data_dir().join("pki");
    let leaked = server.data_dir().join("leaked");
    let mut issue = Command::new(paths::kuorum());
    issue.args(["kubeconfig", "--user=jane", "--group=system:masters", "--server", server.endpoint()]);
    script::run("kubeconfig", issue.arg("--pki-dir").arg(&pki).arg("--output").arg(&leaked))?;

    let admin = Kubectl::newest(&server.kubeconfig())?;
    let jane = admin.with_kubeconfig(&leaked);
    let mut watch = jane.spawn(&["get", "--raw", "/api/v1/namespaces?watch=true"], &leaked.with_extension("log"))?;
    wait::until("the first event", || Ok(watch.output().contains("ADDED").then_some(())))?;

    script::run(
        "revoke",
        Command::new(paths::kuorum())
            .args(["pki", "revoke", "--dir"])
            .arg(&pki)
            .arg("--user=jane"),
    )?;
    wait::until("the end of the watch", || watch.poll_exit())?;

    let expect_401_for_jane_alone = || {
        let error = jane.fails(&["get", "--raw", "/api"])?;
        ensure!(error.contains("Unauthorized"), "{error}");
        admin.run(&["get", "--raw", "/api"]).map(drop)
    };
    expect_401_for_jane_alone()?;

    fs::write(pki.join("ca.crl"), "not a list")?;
    wait::until("the error in the log", || Ok(server.output().contains("ca.crl").then_some(())))?;
    expect_401_for_jane_alone()
}
