//! Undo on a platform of CRDs: custom resources return with their status, and the commands that `ctl deleted` prints
//! work when they are pasted.

use std::fs;

use anyhow::{Context, Result, ensure};
use kuorum_tests::cluster::Cluster;
use kuorum_tests::runbook::{self, Operator};
use kuorum_tests::{lock_machine, wait};
use serde_json::{Value, json};

const MIGRATIONS: &str = "/apis/example.com/v1/namespaces/default/migrations";

fn with_cluster(test: impl FnOnce(&Cluster, &Operator) -> Result<()>) -> Result<()> {
    let _machine = lock_machine();
    let cluster = Cluster::start(1, 1)?;
    test(&cluster, &Operator::new(&cluster)?)?;
    cluster.check_logs()
}

/// Writes a file into the operator's directory.
fn write(cluster: &Cluster, name: &str, items: &[Value]) -> Result<()> {
    let list = json!({"apiVersion": "v1", "kind": "List", "items": items});
    Ok(fs::write(cluster.dir().join(name), list.to_string())?)
}

fn define_migrations(cluster: &Cluster, operator: &Operator) -> Result<()> {
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    let version =
        json!({"name": "v1", "served": true, "storage": true, "schema": schema, "subresources": {"status": {}}});
    let names = json!({"plural": "migrations", "kind": "Migration"});
    let crd = json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "migrations.example.com"},
        "spec": {"group": "example.com", "scope": "Namespaced", "names": names, "versions": [version]},
    });
    write(cluster, "crd.json", &[crd])?;
    operator.shell("kubectl create -f crd.json", "")?;
    wait::until("the CRD", || Ok(operator.shell("kubectl get migrations", "").ok())).map(drop)
}

/// Returns the command that `ctl deleted` prints, and checks that it is the only one.
fn only_command(listing: &str) -> Result<&str> {
    let mut commands = listing.lines().filter(|line| line.starts_with("kuorum "));
    let command = commands.next().with_context(|| format!("no command in {listing}"))?;
    ensure!(commands.next().is_none(), "{listing}");
    Ok(command)
}

#[test]
fn no_watcher_sees_a_recovered_custom_resource_without_its_status() -> Result<()> {
    with_cluster(|cluster, operator| {
        let shell = |command: &str| operator.shell(command, "");
        define_migrations(cluster, operator)?;
        let status = json!({"phase": "Completed", "observedGeneration": 2});
        let once = |field: &str, value: &Value| {
            let metadata = json!({"name": "once"});
            json!({"apiVersion": "example.com/v1", "kind": "Migration", "metadata": metadata, field: value})
        };
        write(cluster, "once.json", &[once("spec", &json!({"step": 1, "script": "split"}))])?;
        write(cluster, "status.json", &[once("status", &status)])?;
        shell(
            r#"kubectl create -f once.json; kubectl patch migration once --type=merge -p '{"spec": {"step": 2}}'
               kubectl apply --server-side --subresource=status --field-manager=migrator -f status.json"#,
        )?;

        let get = || operator.kubectl().json(&["get", "migration/once", "--show-managed-fields"]);
        let before = get()?;
        shell("kubectl delete migrations --all")?;
        let revision = before["metadata"]["resourceVersion"].as_str().context("a version")?;
        shell(&format!(
            "kuorum ctl recover crd/migrations.example.com --revision {revision} --output-file saved.yaml --yes"
        ))?;
        ensure!(shell("cat saved.yaml")?.contains("phase: Completed"));

        let events =
            shell(&format!("kubectl get --raw '{MIGRATIONS}?watch=1&resourceVersion={revision}&timeoutSeconds=1'"))?;
        let events = events.lines().map(serde_json::from_str).collect::<Result<Vec<Value>, _>>()?;
        ensure!(events.iter().any(|event| event["type"] == "ADDED"), "{events:?}");
        for object in events.iter().map(|event| &event["object"]) {
            ensure!(object["status"] == status && object["metadata"]["generation"] == 2, "{object}");
        }

        let managers = |object: &Value| {
            let entries = object["metadata"]["managedFields"].as_array().into_iter().flatten();
            let mut managers =
                Vec::from_iter(entries.map(|entry| format!("{} {}", entry["manager"], entry["fieldsV1"])));
            managers.sort();
            managers
        };
        ensure!(managers(&get()?) == managers(&before), "{}", get()?);

        shell("kubectl delete migration once; kuorum ctl recover migration once --without-status --yes")?;
        ensure!(get()?["status"].is_null());
        Ok(())
    })
}

#[test]
fn one_pasted_command_undoes_an_uninstallation() -> Result<()> {
    with_cluster(|cluster, operator| {
        let shell = |command: &str| operator.shell(command, "");
        let installed = |api_version: &str, kind: &str, name: &str| {
            let metadata = json!({"name": name, "annotations": {"meta.helm.sh/release-namespace": "default"}});
            json!({"apiVersion": api_version, "kind": kind, "metadata": metadata})
        };
        let objects = [
            installed("v1", "ConfigMap", "web"),
            installed("rbac.authorization.k8s.io/v1", "Role", "-n `touch ran` it's"),
            installed("rbac.authorization.k8s.io/v1", "ClusterRole", "$(touch ran); *"),
        ];
        write(cluster, "chart.json", &objects)?;
        shell(
            "kubectl create -f chart.json; kubectl create secret generic release --type=helm.sh/release.v1
             kubectl label secret release status=deployed",
        )?;

        for source in ["", "--backup 'my $backup.db'"] {
            shell(
                "kubectl label --overwrite secret release status=uninstalling; kubectl delete -f chart.json
                 kubectl delete secret release; kuorum ctl snapshot save 'my $backup.db'",
            )?;
            let listing = shell(&format!("kuorum ctl deleted {source}"))?;
            let command = only_command(&listing)?;
            ensure!(command.ends_with(source), "{command}");
            ensure!(shell(&format!("{command} --yes"))?.contains("4 created"));

            shell("kubectl get -f chart.json; test ! -e ran")?;
            ensure!(shell("kubectl get secret release -o jsonpath={.metadata.labels.status}")? == "deployed");
            ensure!(shell("kuorum ctl deleted")?.contains("No deletion"));
        }
        Ok(())
    })
}

#[test]
fn commands_of_the_manual_find_and_recover_several_objects() -> Result<()> {
    let [find] = runbook::steps("undo.md", "Find what was deleted")?;
    let [by_name, _] = runbook::steps("undo.md", "Recover objects by name")?;
    with_cluster(|_, operator| {
        let shell = |command: &str| operator.shell(command, "");
        shell(
            "kubectl create namespace shop; kubectl create -n shop deployment web --image=nginx
             kubectl create -n shop secret generic db; kubectl create -n shop cm a; kubectl create -n shop cm b
             kubectl delete -n shop deployment/web secret/db cm/a cm/b",
        )?;
        only_command(&operator.run(&find, "")?)?;
        for command in by_name {
            ensure!(shell(&format!("{command} --yes"))?.contains("2 created"));
        }
        ensure!(operator.run(&find, "")?.contains("No deletion"));
        Ok(())
    })
}
