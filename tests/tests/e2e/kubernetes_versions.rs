//! Raises the Kubernetes version of a running cluster, one front-end at a time.

use std::fs;

use anyhow::{Result, ensure};
use kuorum_tests::cluster::Cluster;
use kuorum_tests::kubectl::Kubectl;
use kuorum_tests::{lock_machine, wait};
use serde_json::{Value, json};

/// Waits until the front-end is ready, and returns the minor version that it serves.
fn served_minor(kubectl: &Kubectl) -> Result<Value> {
    wait::until("a ready front-end", || Ok(kubectl.run(&["get", "--raw=/readyz"]).ok()))?;
    Ok(serde_json::from_str::<Value>(&kubectl.run(&["get", "--raw=/version"])?)?["minor"].take())
}

fn restart(cluster: &Cluster, name: &str, emulated_version: &str) -> Result<()> {
    let mut stopped = cluster.terminate(name, || Ok(()))?;
    stopped.set_flag("--emulated-version", emulated_version);
    stopped.start()
}

fn wait_for_log(cluster: &Cluster, name: &str, text: &str) -> Result<()> {
    wait::until(format!("{text:?} in the log of {name}"), || {
        Ok(fs::read_to_string(cluster.log(name))?.contains(text).then_some(()))
    })
}

/// Creates a StatefulSet with a field that 1.36 drops and 1.37 keeps.
fn create_stateful_set(cluster: &Cluster, kubectl: &Kubectl, name: &str) -> Result<()> {
    let template = json!({"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    let object = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": name}, "spec": {
        "selector": {"matchLabels": {"a": "b"}}, "template": template,
        "updateStrategy": {"rollingUpdate": {"maxUnavailable": 2}},
    }});
    let file = cluster.dir().join("object.json");
    fs::write(&file, object.to_string())?;
    kubectl.run(&["create", "--validate=false", "-f", &file.to_string_lossy()]).map(drop)
}

fn max_unavailable(kubectl: &Kubectl, name: &str) -> Result<Value> {
    Ok(kubectl.json(&["get", "statefulset", name])?["spec"]["updateStrategy"]["rollingUpdate"]["maxUnavailable"]
        .clone())
}

#[test]
fn a_cluster_keeps_its_version_until_it_is_raised_and_loses_no_field_meanwhile() -> Result<()> {
    let _machine = lock_machine();
    let cluster = Cluster::start_with(1, 2, &["--emulated-version=1.36".to_owned()])?;
    let (first, second) = (Kubectl::newest(&cluster.kubeconfig_of(1))?, Kubectl::newest(&cluster.kubeconfig_of(2))?);
    // An empty value leaves the flag unset.
    restart(&cluster, "apiserver-2", "")?;
    assert_eq!(served_minor(&second)?, "36");

    restart(&cluster, "apiserver-1", "1.37")?;
    assert_eq!([served_minor(&first)?, served_minor(&second)?], ["37", "36"]);
    wait_for_log(&cluster, "apiserver-2", "was raised; restart this front-end")?;
    create_stateful_set(&cluster, &first, "new")?;
    create_stateful_set(&cluster, &second, "old")?;
    second.run(&["scale", "statefulset", "new", "--replicas=3"])?;
    second.run(&["label", "statefulset", "new", "a=b"])?;
    assert_eq!([max_unavailable(&first, "new")?, max_unavailable(&first, "old")?], [json!(2), Value::Null]);

    restart(&cluster, "apiserver-2", "")?;
    assert_eq!(served_minor(&second)?, "37");
    restart(&cluster, "apiserver-2", "1.36")?;
    wait_for_log(&cluster, "apiserver-2", "cannot be lowered to 1.36")?;
    ensure!(second.run(&["get", "--raw=/readyz"]).is_err(), "a front-end of 1.36 joined a cluster of 1.37");
    cluster.check_logs()
}
