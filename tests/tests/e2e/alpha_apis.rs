//! An alpha API with kubectl.

use anyhow::{Result, ensure};
use kuorum_tests::dev::Dev;
use kuorum_tests::kubectl::Kubectl;
use kuorum_tests::{lock_machine, wait};

const ON: [&str; 3] =
    ["--emulated-version=1.36", "--feature-gates=GenericWorkload=true", "--runtime-config=api/alpha=true"];
const GANG: &str = "---
{apiVersion: scheduling.k8s.io/v1alpha2, kind: PodGroup, metadata: {name: gang}, spec: {schedulingPolicy: {gang: {minCount: 2}}}}
---
{apiVersion: v1, kind: Pod, metadata: {name: a}, spec: {schedulingGroup: {podGroupName: gang}, containers: [{name: a, image: a}]}}
";
const PATH: &str = "/apis/scheduling.k8s.io/v1alpha2/namespaces/default/podgroups/gang";

#[test]
fn a_pod_group_survives_turning_its_api_off_and_outlives_its_pods() -> Result<()> {
    let _machine = lock_machine();
    let server = Dev::start(&ON)?;
    let k = Kubectl::newest(&server.kubeconfig())?;
    let manifest = server.data_dir().join("gang.yaml");
    std::fs::write(&manifest, GANG)?;
    k.run(&["create", "-f", &manifest.to_string_lossy()])?;
    let created = k.run(&["get", "--raw", PATH])?;

    let server = server.restart_with(&ON[..1])?;
    ensure!(k.fails(&["get", "--raw", PATH])?.contains("NotFound"));
    k.run(&["label", "pod", "a", "written=while-off"])?;

    let _server = server.restart_with(&ON)?;
    assert_eq!(k.run(&["get", "--raw", PATH])?, created);
    assert_eq!(k.run(&["get", "pod", "a", "-o=jsonpath={.spec.schedulingGroup.podGroupName}"])?, "gang");
    k.run(&["delete", "podgroup", "gang", "--wait=false"])?;
    ensure!(k.run(&["get", "--raw", PATH])?.contains("deletionTimestamp"));
    k.run(&["delete", "pod", "a"])?;
    wait::until("the PodGroup to be deleted", || Ok(k.fails(&["get", "--raw", PATH]).ok().map(drop)))
}
