//! Runs tests whose servers make outbound connections inside an isolated network namespace.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::kubectl::Kubectl;
use crate::{lock_machine, paths, script};

/// A non-loopback address in the namespace, needed because an API server does not proxy to loopback.
pub const ADDRESS: &str = "10.99.0.1";

/// The environment variable that marks the process inside the namespace.
const INSIDE: &str = "KUORUM_TEST_ISOLATED";

/// Re-executes the calling test in a new network namespace and runs `test` there.
pub fn run(test: impl FnOnce() -> Result<()>) -> Result<()> {
    if std::env::var_os(INSIDE).is_some() {
        return test();
    }

    if !unshare_command()
        .arg("true")
        .output()
        .is_ok_and(|output| output.status.success())
    {
        println!("SKIPPED: no network namespaces here");
        return Ok(());
    }

    let _machine = lock_machine();
    let thread = std::thread::current();
    let name = thread.name().context("a test's thread has the test's name")?;
    let mut command = unshare_command();
    command
        .arg(std::env::current_exe()?)
        .args(["--exact", name, "--include-ignored", "--nocapture"]);
    ensure!(script::run(name, &mut command)?.contains(" 1 passed"), "{name} did not run");
    Ok(())
}

/// Runs a Python test file in a new network namespace, passing the paths of the required programs in the environment.
pub fn python(program: &str) -> Result<()> {
    run(|| {
        let unused = Path::new("kubeconfig");
        let mut command = script::python(program);
        command.env("KUORUM_BIN", paths::kuorum()).env("KUORUM_TOOLS", paths::tools());
        command.env("KUBECTL", Kubectl::newest(unused)?.program());
        if let Some(oldest) = Kubectl::oldest(unused) {
            command.env("KUBECTL_OLDEST", oldest.program());
        }
        script::run(program, command.arg("-v")).map(drop)
    })
}

fn unshare_command() -> Command {
    let set_up =
        format!("PATH=$PATH:/usr/sbin:/sbin; ip link set lo up && ip addr add {ADDRESS}/24 dev lo && exec \"$@\"");
    let mut command = Command::new("unshare");
    command
        .args(["--map-root-user", "--net", "sh", "-c", &set_up, "sh"])
        .env(INSIDE, "1");
    command
}
