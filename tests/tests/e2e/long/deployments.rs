//! kuorum in real deployments: under test tools, kubeadm, Prometheus, a browser and systemd. See `tests/deployments/`.

use anyhow::Result;
use kuorum_tests::kubectl::Kubectl;
use kuorum_tests::{compose, isolated, lock_machine, paths, script};

#[test]
fn drop_in_replacement() -> Result<()> {
    isolated::python("deployments/test_drop_in.py")
}

#[test]
fn kubeadm() -> Result<()> {
    isolated::python("deployments/test_kubeadm.py")
}

#[test]
fn move_from_kubeadm() -> Result<()> {
    if !paths::tools().join("kubernetes/bin/kubeadm").exists() {
        println!("SKIPPED: no kubeadm; `deploy/scripts/setup test` installs it with micromamba");
        return Ok(());
    }
    isolated::python("deployments/test_move.py")
}

#[test]
fn helm_chart() -> Result<()> {
    isolated::python("deployments/test_helm.py")
}

#[test]
fn release() -> Result<()> {
    isolated::python("deployments/test_release.py")
}

#[test]
fn load_balancer() -> Result<()> {
    isolated::python("deployments/test_load_balancer.py")
}

#[test]
fn proxy_protocol() -> Result<()> {
    isolated::python("deployments/test_proxy_protocol.py")
}

#[test]
fn standalone() -> Result<()> {
    isolated::python("deployments/test_standalone.py")
}

#[test]
fn storms() -> Result<()> {
    isolated::python("deployments/test_storms.py")
}

#[test]
fn prometheus_alerts() -> Result<()> {
    isolated::python("deployments/test_alerts.py")
}

#[test]
fn page_in_a_browser() -> Result<()> {
    isolated::python("deployments/test_page.py")
}

#[test]
fn package() -> Result<()> {
    if let Some(reason) = compose::unavailable_reason() {
        println!("SKIPPED: {reason}");
        return Ok(());
    }

    let _machine = lock_machine();
    let mut test = script::python("deployments/test_package.py");
    test.env("KUORUM_BIN", paths::kuorum())
        .env("KUBECTL", Kubectl::newest("unused".as_ref())?.program());
    // Compression at the default level would be a large part of this test's CPU time.
    test.env("DPKG_DEB_COMPRESSOR_LEVEL", "0");
    script::run("package", &mut test).map(drop)
}

#[test]
#[cfg(all(target_arch = "x86_64", target_feature = "sse4.2"))]
fn unsupported_cpu_is_reported() -> Result<()> {
    for (model, code) in [("qemu64", 1), ("core2duo", 1), ("Nehalem", 0)] {
        let output = std::process::Command::new("qemu-x86_64")
            .args(["-cpu", model])
            .arg(paths::kuorum())
            .arg("--version")
            .output()?;
        let explained = String::from_utf8_lossy(&output.stderr).contains("lacks SSE4.2");
        assert_eq!((output.status.code(), explained), (Some(code), code != 0), "{model}: {output:?}");
    }
    Ok(())
}
