//! A front-end whose dependencies all fail at once, while it runs and while it starts. Other requests, probes and its
//! shutdown go on, and it recovers by itself.

use anyhow::{Context, Result, ensure};
use kuorum_tests::admin::Admin;
use kuorum_tests::cluster::Cluster;
use kuorum_tests::dependencies::{DEPENDENTS, Dependent, Fault, Mocks, NAME_PREFIX};
use kuorum_tests::wait;
use serde_json::json;

const CORE: &str = "/api/v1/namespaces/default";
const FRONT_END: &str = "apiserver-1";
/// Each wait is short, and no built-in controller calls a dependency.
const FLAGS: [&str; 3] = ["--request-timeout=10s", "--shutdown-delay-duration=2s", "--controllers=-*"];

fn succeeds(dependent: &Dependent, admin: &Admin) -> Result<bool> {
    let path = format!("{}?pretty=false", dependent.path);
    let response = match dependent.body {
        Some(body) => admin.send("POST", &path, &body(&unique_name()))?,
        None => admin.get(&path)?,
    };
    Ok(response.body.contains(dependent.expected))
}

fn unique_name() -> String {
    format!("{NAME_PREFIX}{}", rand::random::<u64>())
}

fn check_other_requests(admin: &Admin) -> Result<()> {
    let object = json!({"metadata": {"name": unique_name()}});
    let responses = [
        admin.get("/livez")?,
        admin.get("/metrics")?,
        admin.get(&format!("{CORE}/pods"))?,
        admin.send("POST", &format!("{CORE}/configmaps"), &object)?,
        admin.send("POST", "/apis/coordination.k8s.io/v1/namespaces/default/leases", &object)?,
    ];
    let failed = responses.iter().find(|response| !matches!(response.code, 200 | 201));
    ensure!(failed.is_none(), "{failed:?}");
    Ok(())
}

fn wait_for_recovery(admin: &Admin) -> Result<()> {
    for dependent in &DEPENDENTS {
        wait::until(dependent.dependency, || Ok(succeeds(dependent, admin)?.then_some(())))?;
    }
    wait::until("readiness", || Ok((admin.get("/readyz")?.code == 200).then_some(())))
}

/// Runs `meanwhile` with two of each dependent request in progress. They may succeed or fail.
fn with_dependent_requests<T>(admin: &Admin, meanwhile: impl FnOnce() -> Result<T>) -> Result<T> {
    std::thread::scope(|scope| {
        for dependent in DEPENDENTS.iter().chain(&DEPENDENTS) {
            scope.spawn(|| succeeds(dependent, admin));
        }
        meanwhile()
    })
}

fn survives(fault: Fault) -> Result<()> {
    let mut mocks = Mocks::start("localhost")?;
    let cluster = Cluster::start_with(1, 1, &[mocks.flags()?, FLAGS.map(String::from).into()].concat())?;
    let admin = &cluster.admin(1);
    for (path, object) in mocks.objects() {
        let response = admin.send("POST", path, &object)?;
        ensure!(response.code == 201, "{response:?}");
    }
    wait_for_recovery(admin)?;

    mocks.fail(fault)?;
    mocks.block_files(fault)?;
    with_dependent_requests(admin, || {
        (0..5).try_for_each(|_| check_other_requests(admin)).context("while it runs")?;
        mocks.repair()
    })?;
    wait_for_recovery(admin).context("while it runs")?;

    mocks.fail(fault)?;
    mocks.block_files(fault)?;
    let stopped = with_dependent_requests(admin, || {
        check_other_requests(admin)?;
        cluster.terminate(FRONT_END, || Ok(()))
    })?;

    // No front-end can start without its configuration.
    mocks.repair()?;
    mocks.fail(fault)?;

    let key_fetches = mocks.key_fetches();
    stopped.spawn()?;
    wait::until("other requests after the start", || Ok(check_other_requests(admin).ok()))?;
    mocks.repair()?;
    wait_for_recovery(admin).context("after its start")?;
    wait::until("the OIDC issuer's keys", || Ok((mocks.key_fetches() > key_fetches).then_some(())))
}

#[test]
fn a_front_end_survives_dependencies_that_refuse() -> Result<()> {
    survives(Fault::Refuse)
}

#[test]
fn a_front_end_survives_dependencies_that_hang() -> Result<()> {
    survives(Fault::Hang)
}

#[test]
fn a_front_end_survives_dependencies_that_are_slow() -> Result<()> {
    survives(Fault::Slow)
}

#[test]
fn a_front_end_survives_dependencies_that_restart() -> Result<()> {
    survives(Fault::Restart)
}
