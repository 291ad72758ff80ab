//! What the API server calls: extensions as people install them, and kubelets. The backends and the kubelet double are
//! Python, and so are the tests, in `tests/backends/`.

use anyhow::Result;
use kuorum_tests::isolated;

#[test]
fn installed_extensions() -> Result<()> {
    isolated::python("backends/test_installs.py")
}

#[test]
fn extension_servers() -> Result<()> {
    isolated::python("backends/test_aggregation.py")
}

#[test]
fn broken_backends() -> Result<()> {
    isolated::python("backends/test_broken.py")
}

#[test]
fn kubectl_into_pods() -> Result<()> {
    isolated::python("backends/test_pods.py")
}
