//! Servers that the API server calls: webhooks, extension API servers and kubelets. The backends, the fake kubelet and
//! the tests are written in Python, in `tests/backends/`.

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
fn kubectl_streams_to_pods() -> Result<()> {
    isolated::python("backends/test_pods.py")
}
