//! What the API server calls: extensions as people install them, and kubelets. The backends and the kubelet double are
//! Python, and so are the tests, in `tests/backends/`.

use std::path::Path;

use anyhow::Result;
use kuorum_tests::kubectl::Kubectl;
use kuorum_tests::{isolated, paths, script};

fn run(program: &str) -> Result<()> {
    isolated::run(|| {
        let unused = Path::new("kubeconfig");
        let mut command = script::python(&format!("backends/{program}"));
        command.env("KUORUM_BIN", paths::kuorum()).env("KUBECTL", Kubectl::newest(unused)?.program());
        if let Some(oldest) = Kubectl::oldest(unused) {
            command.env("KUBECTL_OLDEST", oldest.program());
        }
        script::run(program, command.arg("-v")).map(drop)
    })
}

#[test]
fn installed_extensions() -> Result<()> {
    run("test_installs.py")
}

#[test]
fn broken_backends() -> Result<()> {
    run("test_broken.py")
}

#[test]
fn kubectl_into_pods() -> Result<()> {
    run("test_pods.py")
}
