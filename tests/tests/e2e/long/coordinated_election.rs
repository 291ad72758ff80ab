//! Coordinated leader election among real schedulers.

use std::process::Command;
use std::time::Duration;

use anyhow::Result;
use kuorum_tests::dev::Dev;
use kuorum_tests::kubectl::Kubectl;
use kuorum_tests::process::Process;
use kuorum_tests::{lock_machine, paths, wait};

const GATE: &str = "--feature-gates=CoordinatedLeaderElection=true";

#[test]
fn the_scheduler_with_the_lower_version_takes_over() -> Result<()> {
    let program = paths::tools().join("kubernetes/bin/kube-scheduler");
    if !program.exists() {
        println!("SKIPPED: no kube-scheduler; `deploy/scripts/setup test` installs it with micromamba");
        return Ok(());
    }

    let _machine = lock_machine();
    let server = Dev::start(&[GATE, "--runtime-config=coordination.k8s.io/v1beta1=true"])?;
    let k = Kubectl::newest(&server.kubeconfig())?;
    let start = |version: &str| {
        let mut command = Command::new(&program);
        command.args([GATE, "--secure-port=0", "--emulated-version", version]);
        command.arg("--kubeconfig").arg(server.kubeconfig());
        Process::start("kube-scheduler", command, &server.data_dir().join(format!("scheduler-{version}.log")))
    };

    let wait_for_leader = |scheduler: &Process| {
        let has_lease = || {
            Ok(scheduler
                .output()
                .to_lowercase()
                .contains("successfully acquired lease")
                .then_some(()))
        };
        wait::within(Duration::from_secs(120), "the scheduler to lead", has_lease)
    };

    let mut newer = start("1.34")?;
    wait_for_leader(&newer)?;
    let older = start("1.33")?;
    wait_for_leader(&older)?;

    // A scheduler exits when it loses its Lease.
    newer.wait()?;
    let lease = k.json(&["get", "lease", "kube-scheduler", "--namespace=kube-system"])?;
    assert_eq!(lease["spec"]["strategy"], "OldestEmulationVersion");
    Ok(())
}
