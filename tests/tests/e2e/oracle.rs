//! Replays the recorded responses of real kube-apiservers. See `tests/oracle/README.md` and `check.py` there.
//!
//! `KUORUM_ORACLE` is `check` (the default), `update` or `propose`. `KUORUM_ORACLE_ONLY` selects scenarios by name
//! prefix, and `KUORUM_ORACLE_VERBOSE` prints the differences.

use std::path::Path;

use anyhow::Result;
use kuorum_tests::dev::Dev;
use kuorum_tests::{isolated, paths, script};

/// The release whose responses are recorded in full.
const RECORDED: &str = "1.38";
/// The release of which only the differences are recorded, and the streams.
const EARLIER: &str = "1.36";

/// The flags of the recorded server, as listed in README.md.
const FLAGS: [&str; 8] = [
    "--authorization-mode=Node,RBAC",
    "--disable-admission-plugins=ServiceAccount",
    "--service-cluster-ip-range=10.0.0.0/16",
    "--service-account-issuer=https://kubernetes.default.svc.cluster.local",
    "--allow-privileged",
    "--advertise-address=10.99.0.1",
    "--max-requests-inflight=0",
    "--log-level=warn",
];

/// Additional flags that some scenarios were recorded with. `check.py` selects those scenarios.
const EXTENDED_FLAGS: [&str; 7] = [
    "--controllers=validatingadmissionpolicy-status-controller",
    "--requestheader-client-ca-file=PKI/ca.crt",
    "--requestheader-allowed-names=proxy",
    "--requestheader-username-headers=X-Remote-User",
    "--requestheader-uid-headers=X-Remote-Uid",
    "--requestheader-group-headers=X-Remote-Group",
    "--requestheader-extra-headers-prefix=X-Remote-Extra-",
];

/// With these flags, `kuorum dev` does not set up its own front proxy.
const PROXY_FLAGS: [&str; 2] = ["--proxy-client-cert-file=PKI/proxy.crt", "--proxy-client-key-file=PKI/proxy.key"];

const KUBELET_FLAGS: [&str; 3] = [
    "--kubelet-certificate-authority=PKI/kubelet-ca.crt",
    "--kubelet-client-certificate=PKI/apiserver.crt",
    "--kubelet-client-key=PKI/apiserver.key",
];

/// The number of servers that share the scenarios. Scenarios can run in any order, but some list across namespaces, so
/// each server runs one at a time. Most of the time is spent waiting for watches to end, so more servers than cores
/// help.
const SERVERS: usize = 6;

const TOKENS: &str = "admin-token,admin,admin,\"system:masters\"\n\
                      alice-token,alice,alice-uid,\"dev\"\n\
                      nobody-token,nobody,nobody-uid\n";

#[test]
fn responses_match_the_recordings() -> Result<()> {
    isolated::run(|| replay(RECORDED))
}

#[test]
#[ignore = "takes minutes; `make oracle` runs it"]
fn responses_of_an_earlier_release_match_its_recordings() -> Result<()> {
    isolated::run(|| replay(EARLIER))
}

/// Replays the scenarios on fresh servers that emulate `release`.
fn replay(release: &str) -> Result<()> {
    let mode = std::env::var("KUORUM_ORACLE").unwrap_or_else(|_| "check".to_owned());
    let only = std::env::var("KUORUM_ORACLE_ONLY").unwrap_or_default();
    let dir = tempfile::tempdir()?;
    let pki = dir.path();
    script::run("certificates", script::python("oracle/oracle.py").arg("pki").arg(pki))?;
    let extended = start(pki, release, &[&PROXY_FLAGS, &EXTENDED_FLAGS])?;
    let mut servers = (0..SERVERS)
        .map(|_| start(pki, release, &[&PROXY_FLAGS, &["--controllers=-*"]]))
        .collect::<Result<Vec<_>>>()?;

    let mut check = script::python("oracle/check.py");
    check.arg(mode).arg("--pki").arg(pki);
    check.args(["--token", "admin-token", "--only", &only]);
    if release != RECORDED {
        check
            .arg("--earlier")
            .arg(paths::repository().join("tests/oracle").join(release));
    }
    for server in &servers {
        check.args(["--server", server.endpoint()]);
    }

    check.args(["--extended-server", extended.endpoint()]);
    servers.push(extended);
    if std::env::var_os("KUORUM_ORACLE_VERBOSE").is_some() {
        check.arg("-v");
    }

    let result = script::run("recorded responses", &mut check);
    servers.iter_mut().try_for_each(Dev::check_alive)?;
    result.map(drop)
}

#[test]
fn streams_match_the_recordings() -> Result<()> {
    isolated::run(|| {
        let pki = tempfile::tempdir()?;
        let streams = || {
            let mut command = script::python("oracle/streams.py");
            command.args(["--address", isolated::ADDRESS]);
            command
        };
        script::run("certificates", streams().arg("pki").arg(pki.path()))?;

        let mut server = start(pki.path(), EARLIER, &[&KUBELET_FLAGS, &["--controllers=-*"]])?;
        let mut replay = streams();
        replay.arg("replay").arg(paths::repository().join("tests/oracle/streams"));
        script::run("recorded streams", replay.args(["--server", server.endpoint(), "--pki"]).arg(pki.path()))?;
        server.check_alive()
    })
}

/// Starts a server with the recorded flags. `PKI` in a flag is replaced by `directory`.
fn start(directory: &Path, release: &str, extra_flags: &[&[&str]]) -> Result<Dev> {
    std::fs::write(directory.join("tokens.csv"), TOKENS)?;
    let emulation = format!("--emulated-version={release}");
    let flags = FLAGS
        .into_iter()
        .chain([&emulation, "--token-auth-file=PKI/tokens.csv"])
        .chain(extra_flags.concat());
    Dev::start(
        &flags
            .map(|flag| flag.replace("PKI", &directory.to_string_lossy()))
            .collect::<Vec<_>>(),
    )
}
