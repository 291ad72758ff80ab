//! Tests whose servers call out: they run in a network namespace that leads nowhere.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::kubectl::Kubectl;
use crate::{machine, paths, script};

/// The namespace's own address beside loopback, which an API server refuses to proxy to.
pub const ADDRESS: &str = "10.99.0.1";

/// Set for the process inside.
const INSIDE: &str = "KUORUM_TEST_ISOLATED";

/// Starts the calling test again in such a namespace, and runs `test` there.
pub fn run(test: impl FnOnce() -> Result<()>) -> Result<()> {
    if std::env::var_os(INSIDE).is_some() {
        return test();
    }
    if !inside().arg("true").output().is_ok_and(|output| output.status.success()) {
        println!("SKIPPED: no network namespaces here");
        return Ok(());
    }
    let _machine = machine();
    let thread = std::thread::current();
    let name = thread.name().context("a test's thread has the test's name")?;
    let mut again = inside();
    again.arg(std::env::current_exe()?).args(["--exact", name, "--include-ignored", "--nocapture"]);
    ensure!(script::run(name, &mut again)?.contains(" 1 passed"), "{name} did not run");
    Ok(())
}

/// Runs a file of Python tests in such a namespace. Its environment names the programs that it needs.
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

fn inside() -> Command {
    let set_up =
        format!("PATH=$PATH:/usr/sbin:/sbin; ip link set lo up && ip addr add {ADDRESS}/24 dev lo && exec \"$@\"");
    let mut command = Command::new("unshare");
    command.args(["--map-root-user", "--net", "sh", "-c", &set_up, "sh"]).env(INSIDE, "1");
    command
}
