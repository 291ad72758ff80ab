//! kuorum where its users put it: under test tools, kubeadm, Prometheus, a browser and systemd. See `tests/deployments/`.

use anyhow::Result;
use kuorum_tests::{compose, isolated, machine, paths, script};

#[test]
fn drop_in() -> Result<()> {
    isolated::python("deployments/test_drop_in.py")
}

#[test]
fn kubeadm() -> Result<()> {
    isolated::python("deployments/test_kubeadm.py")
}

#[test]
fn alerts() -> Result<()> {
    isolated::python("deployments/test_alerts.py")
}

#[test]
fn page() -> Result<()> {
    isolated::python("deployments/test_page.py")
}

#[test]
fn package() -> Result<()> {
    if let Some(reason) = compose::unavailable() {
        println!("SKIPPED: {reason}");
        return Ok(());
    }
    let _machine = machine();
    script::run("package", script::python("deployments/test_package.py").env("KUORUM_BIN", paths::kuorum())).map(drop)
}
