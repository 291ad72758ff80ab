//! Undoes deletions, edits and scale-downs under kube-controller-manager and kube-scheduler, and follows the advice of
//! `ctl recover` (`tests/controllers/recover.py`).

use anyhow::{Context, Result};
use kuorum_tests::cluster::Cluster;
use kuorum_tests::kubectl::Kubectl;
use kuorum_tests::{lock_machine, paths, script};

#[test]
fn recovery_gives_back_what_was_there_or_says_how_it_differs() -> Result<()> {
    if !paths::tools().join("kubernetes/bin/kube-controller-manager").exists() {
        println!("SKIPPED: no kube-controller-manager; `deploy/scripts/setup test` installs it with micromamba");
        return Ok(());
    }

    let seed = std::env::var("KUORUM_SEED").unwrap_or_else(|_| "1".to_owned());
    let _machine = lock_machine();
    let env = [("KUORUM_CONTROLLERS", "-*"), ("KUORUM_AUTO_COMPACTION_RETENTION", "1h")];
    let cluster = Cluster::start_with_env(1, 1, &env)?;
    let mut test = script::python("controllers/recover.py");
    test.arg(cluster.dir())
        .env("KUORUM_SEED", &seed)
        .env("KUORUM_ENDPOINTS", cluster.endpoints().join(","));
    test.env("KUORUM_BIN", paths::kuorum()).env("KUORUM_TOOLS", paths::tools());
    test.env("KUBECTL", Kubectl::newest(&cluster.kubeconfig())?.program());

    for (variable, file) in
        [("KUORUM_CACERT", "ca.crt"), ("KUORUM_CERT", "operator.crt"), ("KUORUM_KEY", "operator.key")]
    {
        test.env(variable, cluster.dir().join("pki/store").join(file));
    }

    script::run("recover.py", &mut test).with_context(|| format!("with KUORUM_SEED={seed}"))?;
    cluster.check_logs()
}
