//! Raises the Kubernetes version of a running cluster, one front-end at a time.

use std::fs;

use anyhow::{Result, ensure};
use kuorum_tests::cluster::{Cluster, Stopped};
use kuorum_tests::kubectl::Kubectl;
use kuorum_tests::runbook::{self, Operator};
use kuorum_tests::{lock_machine, wait};
use serde_json::{Value, json};

fn served_minor(kubectl: &Kubectl) -> Result<Value> {
    Ok(serde_json::from_str::<Value>(&kubectl.run(&["get", "--raw=/version"])?)?["minor"].take())
}

/// Stops a front-end, and sets the flag for its next start.
fn emulate<'a>(cluster: &'a Cluster, name: &str, emulated_version: &str) -> Result<Stopped<'a>> {
    let mut stopped = cluster.terminate(name, || Ok(()))?;
    stopped.set_flag("--emulated-version", emulated_version);
    Ok(stopped)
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
    kubectl
        .run(&["create", "--validate=false", "-f", &file.to_string_lossy()])
        .map(drop)
}

fn max_unavailable(kubectl: &Kubectl, name: &str) -> Result<Value> {
    Ok(kubectl.json(&["get", "statefulset", name])?["spec"]["updateStrategy"]["rollingUpdate"]["maxUnavailable"]
        .clone())
}

#[test]
fn a_cluster_keeps_its_version_until_it_is_raised_and_loses_no_field_meanwhile() -> Result<()> {
    let _machine = lock_machine();
    let cluster = Cluster::start_with(1, 2, &["--emulated-version=1.36".to_owned()])?;
    let first = Kubectl::newest(&cluster.kubeconfig_of(1))?;
    let second = Kubectl::newest(&cluster.kubeconfig_of(2))?;
    // An empty value leaves the flag unset.
    emulate(&cluster, "apiserver-2", "")?.start()?;
    assert_eq!(served_minor(&second)?, "36");

    emulate(&cluster, "apiserver-1", "1.37")?.start()?;
    assert_eq!([served_minor(&first)?, served_minor(&second)?], ["37", "36"]);

    cluster.wait_for_log("apiserver-2", "was raised; restart this front-end")?;
    create_stateful_set(&cluster, &first, "new")?;
    create_stateful_set(&cluster, &second, "old")?;
    second.run(&["scale", "statefulset", "new", "--replicas=3"])?;
    second.run(&["label", "statefulset", "new", "a=b"])?;
    // The second set has lost the field, and shows its default.
    assert_eq!([max_unavailable(&first, "new")?, max_unavailable(&first, "old")?], [2, 1]);

    emulate(&cluster, "apiserver-2", "")?.start()?;
    assert_eq!(served_minor(&second)?, "37");
    emulate(&cluster, "apiserver-2", "1.36")?.spawn()?;
    cluster.wait_for_log("apiserver-2", "cannot be lowered to 1.36")?;
    cluster.wait_for_exit("apiserver-2")?;
    cluster.check_logs()
}

#[test]
fn ctl_raises_the_version_and_a_forgotten_flag_does_not_undo_a_rollback() -> Result<()> {
    let _machine = lock_machine();
    let cluster = Cluster::start_with(1, 1, &["--emulated-version=1.36".to_owned()])?;
    let operator = Operator::new(&cluster)?;
    let version = || Ok::<_, anyhow::Error>(cluster.ctl(&["kubernetes-version", "show"])?["kubernetesVersion"].take());
    let fails = |arguments: &str, text: &str| {
        let result = operator.shell(&format!("kuorum ctl kubernetes-version raise {arguments}"), "");
        ensure!(result.as_ref().is_err_and(|error| error.to_string().contains(text)), "{result:?}");
        Ok(())
    };

    operator.shell(r#"kuorum ctl snapshot save "$SNAPSHOT""#, "")?;
    fails("--etcd-prefix /other", "no cluster has the prefix /other")?;
    assert_eq!(version()?, "1.36");

    let raised = cluster.ctl(&["kubernetes-version", "raise"])?;
    assert_eq!(raised, json!({"previousKubernetesVersion": "1.36", "kubernetesVersion": "1.37"}));
    fails("1.36", "cannot be lowered")?;
    cluster.wait_for_log("apiserver-1", "was raised; restart this front-end")?;
    let front_end = emulate(&cluster, "apiserver-1", "1.37")?;
    front_end.start()?;
    assert_eq!(served_minor(operator.kubectl())?, "37");

    let [_, stop, restore, _] = runbook::steps("disaster-recovery.md", "Restore from a backup")?;
    operator.run_on_all(&stop)?;
    operator.run_on_all(&restore)?;

    let wait_for_exit = |text| {
        cluster.wait_for_log("apiserver-1", text)?;
        cluster.wait_for_exit("apiserver-1")
    };
    wait_for_exit("restart it, without --emulated-version=1.37")?;
    front_end.spawn()?;
    wait_for_exit("a restore has rolled the cluster back")?;
    assert_eq!(version()?, "1.36");

    cluster.ctl(&["kubernetes-version", "raise", "1.37"])?;
    front_end.start()?;
    assert_eq!(served_minor(operator.kubectl())?, "37");
    cluster.check_logs()
}

#[test]
fn a_further_raise_waits_until_the_front_ends_serve_the_last_one() -> Result<()> {
    let _machine = lock_machine();
    let cluster = Cluster::start_with(1, 1, &["--emulated-version=1.34".to_owned()])?;
    let operator = Operator::new(&cluster)?;
    let raise = |version: &str| operator.shell(&format!("kuorum ctl kubernetes-version raise {version}"), "");
    let is_refused = |version, text: &str| raise(version).is_err_and(|error| error.to_string().contains(text));
    raise("")?;
    ensure!(is_refused("", "still serves 1.34") && is_refused("1.36", "still serves 1.34"));
    ensure!(raise("1.35")?.contains("1.35 already"));

    emulate(&cluster, "apiserver-1", "")?.start()?;
    let stopped = emulate(&cluster, "apiserver-1", "")?;
    ensure!(raise("")?.contains("from 1.35 to 1.36"));
    wait::until("the end of the session", || Ok(is_refused("", "no front-end has served 1.36").then_some(())))?;
    stopped.start()?;
    assert_eq!(served_minor(operator.kubectl())?, "36");

    let [manual] = runbook::steps("upgrades.md", "Kubernetes versions")?;
    ensure!(operator.run(&manual, "")?.contains("from 1.36 to 1.37"));
    ensure!(operator.run(&manual, "")?.contains("1.37 already"));
    Ok(())
}
