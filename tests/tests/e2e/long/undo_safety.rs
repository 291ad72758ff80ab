//! What `ctl recover` promises beyond bringing objects back: it writes to the right cluster, repeats no work, grants
//! nothing anew, and loses nothing while a namespace stays Terminating.

use anyhow::{Context, Result, ensure};
use kuorum_tests::cluster::Cluster;
use kuorum_tests::runbook::Operator;
use kuorum_tests::{lock_machine, paths, wait};
use serde_json::{Value, json};

fn with_cluster(front_ends: usize, test: impl FnOnce(&Operator) -> Result<()>) -> Result<()> {
    let _machine = lock_machine();
    let cluster = Cluster::start_with(1, front_ends, &["--etcd-prefix=/registry".to_owned()])?;
    test(&Operator::new(&cluster)?)
}

fn assert_contains(output: &str, parts: &[&str]) -> Result<()> {
    parts.iter().try_for_each(|part| {
        output
            .contains(part)
            .then_some(())
            .with_context(|| format!("no {part:?} in {output}"))
    })
}

/// Returns the output of a command that has to fail.
fn failure(operator: &Operator, command: &str) -> Result<String> {
    operator.shell(&format!("if {command} 2>&1; then exit 1; fi"), "")
}

fn revision(operator: &Operator) -> Result<String> {
    let list: Value = serde_json::from_str(&operator.shell("kubectl get --raw /api/v1/namespaces", "")?)?;
    Ok(list["metadata"]["resourceVersion"]
        .as_str()
        .context("a resource version")?
        .to_owned())
}

#[test]
fn namespace_returns_without_repeating_work_or_granting_what_was_revoked() -> Result<()> {
    with_cluster(1, |operator| {
        let get = |object: &str| operator.kubectl().json(&["get", object, "-n", "shop"]);
        let patch = |object: &str, patch: Value| {
            operator.shell(&format!("kubectl patch -n shop {object} --type=merge -p '{patch}'"), "")
        };
        let fixture = paths::repository().join("tests/fixtures/work-in-progress.yaml");
        operator.shell(&format!("kubectl create -f {}", fixture.display()), "")?;
        patch("pv/disk", json!({"spec": {"claimRef": {"uid": get("pvc/data")?["metadata"]["uid"]}}}))?;

        let progress = json!({"startTime": "2026-01-01T00:00:00Z", "succeeded": 3, "completedIndexes": "0-2"});
        patch("job/report --subresource=status", json!({"status": progress}))?;
        wait::until("the quota's usage", || {
            Ok((get("quota/limits")?["status"]["used"]["count/jobs.batch"] == "1").then_some(()))
        })?;

        let moment = revision(operator)?;
        operator.shell(
            "kubectl delete -n shop rolebinding/on-call clusterrolebinding/release; kubectl delete namespace shop",
            "",
        )?;

        let output = operator.shell(&format!("kuorum ctl recover -n shop --revision {moment} --yes"), "")?;
        assert_contains(
            &output,
            &["written at 2", "counts as revoked", "k8s.io/release --revision=", "returns suspended"],
        )?;

        let error = operator.kubectl().fails(&["get", "rolebinding/on-call", "-n", "shop"])?;
        ensure!(error.contains("NotFound"), "{error}");
        let job = get("job/report")?;
        ensure!(job["spec"]["suspend"] == true && job["status"]["completedIndexes"] == "0-2", "{job}");
        ensure!(get("pv/disk")?["spec"]["claimRef"]["uid"] == get("pvc/data")?["metadata"]["uid"]);
        ensure!(get("pod/pinned")?["spec"]["nodeName"] == "node-1");
        ensure!(get("quota/limits")?["spec"]["hard"] == json!({"pods": "1", "count/jobs.batch": "0"}));

        let output = operator
            .shell(&format!("kuorum ctl recover -n shop --revision {moment} --yes --restore-permissions"), "")?;
        assert_contains(&output, &["1 created, 0 overwritten"])?;
        get("rolebinding/on-call")?;
        assert_contains(&failure(operator, "kuorum ctl recover -n shop --at 2999-01-01T00:00:00Z")?, &["in the future"])
    })
}

#[test]
fn namespace_that_stays_terminating_is_kept_in_a_file_or_in_memory() -> Result<()> {
    with_cluster(1, |operator| {
        let shell = |command: &str| operator.shell(command, "");
        let hold = |finalizers: Value| {
            format!("kubectl patch -n shop cm/held -p '{}'", json!({"metadata": {"finalizers": finalizers}}))
        };
        shell(
            "kubectl create namespace shop; kubectl create -n shop cm held; kubectl create -n shop cm lost --from-literal=a=1",
        )?;
        shell(&format!("{}; kubectl delete namespace shop --wait=false", hold(json!(["example.com/operator"]))))?;
        wait::until("the namespace controller", || Ok(shell("kubectl get -n shop cm/lost").err()))?;

        let save = "kuorum ctl recover -n shop --yes --output-file shop.yaml";
        let expected = ["expires from the store's history at 2", "Wrote 3 objects", "3 objects could not be recovered"];
        assert_contains(&failure(operator, save)?, &expected)?;
        assert_contains(&failure(operator, save)?, &["the file exists"])?;
        ensure!(shell("stat -c %a shop.yaml")?.trim() == "600");

        let compact = format!("kuorum ctl compact {}", revision(operator)?);
        let release = hold(Value::Null);
        shell(&format!(
            "timeout 120 kuorum ctl recover -n shop --yes --wait >waiting 2>&1 & \
             until grep -q Waiting waiting; do kill -0 $!; sleep 0.1; done; {compact}; {release}; wait $! || {{ cat waiting; exit 1; }}"
        ))?;
        ensure!(shell("kubectl get -n shop cm/lost -o jsonpath={.data.a}")? == "1");

        // This time, the history is gone before anybody has read it.
        shell("kubectl delete namespace shop --wait=false")?;
        wait::until("the namespace controller", || Ok(shell("kubectl get -n shop cm/lost").err()))?;
        shell(&format!(
            "kuorum ctl compact {}; {release}; kubectl wait --for=delete namespace/shop --timeout=60s",
            revision(operator)?
        ))?;
        assert_contains(&failure(operator, "kuorum ctl recover -n shop --yes")?, &["the recovery is partial"])?;
        shell("kubectl apply -f shop.yaml; kubectl get -n shop cm/lost").map(drop)
    })
}

#[test]
fn objects_are_written_to_another_cluster_only_on_request() -> Result<()> {
    with_cluster(2, |operator| {
        let shell = |command: &str| operator.shell(command, "");
        operator.reconfigure("apiserver-2", "--etcd-prefix=/registry", "--etcd-prefix=/blue")?;
        operator.systemctl("start", "apiserver-2")?;
        wait::until("the second cluster", || Ok(shell("kubectl --kubeconfig kubeconfig-2 get --raw /readyz").ok()))?;
        shell("kubectl create secret generic db; kubectl delete secret db")?;

        let recover = "kuorum ctl recover secret/db --yes --kubeconfig kubeconfig-2";
        assert_contains(&failure(operator, recover)?, &["which has --etcd-prefix /blue"])?;
        assert_contains(&failure(operator, "kubectl --kubeconfig kubeconfig-2 get secret/db")?, &["NotFound"])?;
        assert_contains(&shell(&format!("{recover} --allow-other-cluster"))?, &["of another cluster", "1 created"])
    })
}
