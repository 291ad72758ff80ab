//! What `/ui/` says about front-ends and about the members that may still fail.

use anyhow::{Result, ensure};
use kuorum_tests::cluster::Cluster;
use kuorum_tests::kubectl::Kubectl;
use kuorum_tests::process::signal;
use kuorum_tests::{lock_machine, wait};
use nix::sys::signal::Signal;
use serde_json::Value;

/// Waits until the data behind the page satisfies `condition`, and returns it.
pub fn wait_for_state(kubectl: &Kubectl, what: &str, condition: impl Fn(&Value) -> bool) -> Result<Value> {
    wait::until(what, || {
        let state = serde_json::from_str(&kubectl.run(&["get", "--raw", "/ui/state"])?)?;
        Ok(Some(state).filter(&condition))
    })
}

#[test]
fn front_ends_have_addresses_and_readiness_and_members_a_fault_tolerance() -> Result<()> {
    let _machine = lock_machine();
    let cluster = Cluster::start(3, 2)?;
    let kubectl = Kubectl::newest(&cluster.kubeconfig_of(1))?;
    let readiness_is = |expected: [&'static str; 2]| {
        move |state: &Value| {
            [0, 1]
                .iter()
                .all(|&index| state["frontEnds"][index]["readiness"] == expected[index])
        }
    };

    let state = wait_for_state(&kubectl, "two ready front-ends", readiness_is(["ready", "ready"]))?;
    ensure!(state["frontEnds"][0]["address"] == state["address"], "{state}");
    signal(cluster.pid("apiserver-2")?, Signal::SIGTERM)?;
    wait_for_state(&kubectl, "a stopped front-end", readiness_is(["ready", "stopped"]))?;

    wait_for_state(&kubectl, "a spare member", |state| state["faultTolerance"] == 1)?;
    let member = cluster.crash("storage-3")?;
    wait_for_state(&kubectl, "no spare member", |state| state["faultTolerance"] == 0)?;
    member.start()?;
    wait_for_state(&kubectl, "a spare member again", |state| state["faultTolerance"] == 1).map(drop)
}
