//! Deletes a namespace with a Helm release, Secrets, Services and custom resources, and gets it back: with
//! `ctl recover` from the store's history and from a backup, and with a restore to a moment. Also runs
//! `docs/operations/undo.md`.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use kuorum_tests::backup::Backup;
use kuorum_tests::cluster::Cluster;
use kuorum_tests::runbook::{self, Operator, TOKEN};
use kuorum_tests::{lock_machine, paths, wait};
use serde_json::{Value, json};

use crate::encryption::{KEY_1, write_encryption_config};

const KINDS: &str = "deployments,services,secrets,configmaps,serviceaccounts,rolebindings,certificates";
const CRD: &str = "certificates.pki.example.com";
const PASSWORD_BASE64: &str = "c3dvcmRmaXNo";

/// A cluster with encrypted Secrets under its own prefix, and the namespace `shop` in it.
struct Shop<'a> {
    cluster: &'a Cluster,
    operator: Operator<'a>,
    /// The flags that `history` and `recover` need for this cluster.
    flags: String,
}

fn with_shop(test: impl FnOnce(&mut Shop) -> Result<()>) -> Result<()> {
    let _machine = lock_machine();
    let keys = tempfile::tempdir()?;
    let config = write_encryption_config(keys.path(), &format!("[{{aesgcm: {{keys: [{KEY_1}]}}}}]"))?;
    let flags = [format!("--encryption-provider-config={}", config.display()), "--etcd-prefix=/blue".to_owned()];
    let cluster = Cluster::start_with(1, 1, &flags)?;
    let mut shop = Shop {
        cluster: &cluster,
        operator: Operator::new(&cluster)?,
        flags: flags.join(" "),
    };
    shop.install()?;
    test(&mut shop)?;
    cluster.check_logs()
}

fn revision(cluster: &Cluster) -> Result<u64> {
    wait::until("the store's revision", || {
        Ok(cluster
            .statuses()
            .get("storage-1")
            .and_then(|status| status["revision"].as_u64()))
    })
}

impl Shop<'_> {
    fn shell(&self, command: &str) -> Result<String> {
        self.operator.shell(command, "")
    }

    fn ctl(&self, arguments: &str) -> Result<Value> {
        Ok(serde_json::from_str(&self.shell(&format!("kuorum ctl -w json {arguments} {}", self.flags))?)?)
    }

    fn expect_failure(&self, command: &str, reason: &str) -> Result<()> {
        let error = self
            .shell(command)
            .err()
            .with_context(|| format!("{command} succeeded"))?
            .to_string();
        ensure!(
            error.split_once('\n').is_some_and(|(_, output)| output.contains(reason)),
            "expected {reason:?}: {error}"
        );
        Ok(())
    }

    fn get(&self, object: &str) -> Result<Value> {
        self.operator
            .kubectl()
            .json(&["get", object, "-n", "shop", "--show-managed-fields"])
    }

    fn install(&self) -> Result<()> {
        let tests = paths::repository().join("tests").display().to_string();
        let crds = format!("{tests}/manifests/custom-resources.yaml");
        self.cluster
            .apply_crds(&["--server-side", "--field-manager=helm", "-f", &crds])?;
        self.shell(&format!("kubectl apply --server-side --field-manager=helm -f {tests}/fixtures/helm-release.yaml"))?;

        for (owner, dependent) in [("certificate/web", "secret/web-tls"), ("deployment/web", "replicaset/web-1")] {
            let owner = self.get(owner)?;
            let name = &owner["metadata"]["name"];
            let uid = &owner["metadata"]["uid"];
            let reference = json!({"apiVersion": owner["apiVersion"], "kind": owner["kind"], "name": name, "uid": uid, "controller": true});
            let patch = json!({"metadata": {"ownerReferences": [reference]}});
            self.shell(&format!("kubectl patch {dependent} -n shop --type=merge -p '{patch}'"))?;
        }
        self.wait_for_controllers()
    }

    fn wait_for_controllers(&self) -> Result<()> {
        wait::until("the controllers' objects", || {
            Ok(self.shell("kubectl get -n shop sa/default cm/kube-root-ca.crt").ok())
        })
        .map(drop)
    }

    /// Returns the objects of the namespace without what a recovery changes. Checks that owners exist.
    fn objects(&self) -> Result<BTreeMap<String, Value>> {
        self.wait_for_controllers()?;
        let mut items = self.get(KINDS)?["items"].as_array().context("a list")?.clone();
        let uids: Vec<Value> = items.iter().map(|item| item["metadata"]["uid"].clone()).collect();

        for item in &mut items {
            let metadata = item["metadata"].as_object_mut().context("metadata")?;
            metadata.retain(|key, _| !["uid", "resourceVersion", "creationTimestamp"].contains(&key.as_str()));
            for owner in metadata
                .get_mut("ownerReferences")
                .and_then(Value::as_array_mut)
                .into_iter()
                .flatten()
            {
                ensure!(uids.contains(&owner["uid"].take()), "the owner {owner} does not exist");
            }

            for entry in metadata
                .get_mut("managedFields")
                .and_then(Value::as_array_mut)
                .into_iter()
                .flatten()
            {
                *entry = json!([entry["manager"], entry["operation"]]);
            }
        }

        Ok(items
            .into_iter()
            .map(|item| (format!("{}/{}", item["kind"], item["metadata"]["name"]), item))
            .collect())
    }

    fn expect_objects(&self, expected: &BTreeMap<String, Value>) -> Result<()> {
        let actual = self.objects()?;
        ensure!(actual.keys().eq(expected.keys()), "{:?} instead of {:?}", actual.keys(), expected.keys());
        actual.values().zip(expected.values()).try_for_each(|(actual, expected)| {
            ensure!(actual == expected, "{actual} instead of {expected}");
            Ok(())
        })
    }
}

fn step<'a>(report: &'a Value, resource: &str, name: &str) -> Result<&'a Value> {
    let mut objects = report["objects"].as_array().into_iter().flatten();
    objects
        .find(|step| step["resource"] == resource && step["name"] == name)
        .with_context(|| format!("no {name} in {report}"))
}

#[test]
fn deleted_namespace_is_recovered_from_history_and_backup_and_by_a_restore() -> Result<()> {
    with_shop(|shop| {
        let backup = Backup::new(shop.cluster.dir(), &shop.cluster.endpoints());
        let mut running = backup.start(&[])?;
        backup.wait_for(1)?;
        shop.shell("kubectl label -n shop configmap/web after=the-base")?;
        let before = shop.objects()?;
        let uid = shop.get("deployment/web")?["metadata"]["uid"].take();
        let moment = shop.shell("sleep 0.01; date -u +%FT%T.%3NZ; sleep 0.01")?.trim().to_owned();
        shop.shell("kubectl delete namespace shop")?;

        let recover = format!("kuorum ctl recover -n shop {}", shop.flags);
        shop.expect_failure("kuorum ctl recover -n shop --etcd-prefix /blue", "--encryption-provider-config")?;
        shop.expect_failure(&recover, "--yes")?;

        let plan = shop.ctl(&format!("recover -n shop --dry-run --at {moment}"))?;
        ensure!(step(&plan, "replicasets.apps", "web-1")?["action"] == "skip");
        shop.expect_failure("kubectl get namespace shop", "NotFound")?;
        shop.ctl("recover -n shop --yes")?;
        shop.expect_objects(&before)?;
        let again = shop.ctl("recover -n shop")?;
        ensure!(again["counts"]["create"] == 0 && again["counts"]["keep"].as_u64() > Some(8), "{again}");

        // The CRD goes too, and the store forgets all of it.
        shop.shell(&format!("kubectl delete namespace shop; kubectl delete crd {CRD}"))?;
        let revision = revision(shop.cluster)?;
        backup.wait_for(revision)?;
        shop.shell(&format!("kuorum ctl compact {revision}"))?;
        shop.expect_failure(&recover, "--backup")?;
        shop.ctl(&format!("recover -n shop --backup backup --at {moment} --yes"))?;
        shop.expect_objects(&before)?;

        shop.shell("kubectl delete namespace shop")?;
        running.terminate()?;
        shop.operator.reconfigure(
            "storage-1",
            "storage --name",
            &format!("storage --initial-cluster-token={TOKEN} --name"),
        )?;

        let restore = format!(
            "rm -r $DATA_DIR; kuorum ctl snapshot restore backup --at {moment} --name $NAME --data-dir $DATA_DIR \
             --initial-cluster $INITIAL_CLUSTER --initial-cluster-token $TOKEN"
        );
        shop.operator.shell(&restore, "storage-1")?;
        shop.operator.systemctl("start", "storage-1")?;
        shop.expect_objects(&before)?;
        ensure!(shop.get("deployment/web")?["metadata"]["uid"] == uid, "a restore keeps UIDs");
        Ok(())
    })
}

#[test]
fn recovery_obeys_the_api_and_reports_what_it_could_not_restore() -> Result<()> {
    with_shop(|shop| {
        let before = shop.objects()?;
        shop.shell(&format!("kubectl delete crd {CRD}"))?;
        wait::until("the garbage collector", || Ok(shop.get("secret/web-tls").err()))?;
        let history = shop.ctl("history cert/web -n shop")?;
        ensure!(history[0]["manager"] == "helm" && history[1]["operation"] == "delete", "{history}");
        ensure!(shop.ctl(&format!("recover crd {CRD} --yes"))?["counts"]["create"] == 3);
        shop.expect_objects(&before)?;

        let spec = shop.get("service/web")?["spec"].take();
        let address = spec["clusterIP"].as_str().context("an IP")?;
        let port = &spec["ports"][0]["nodePort"];
        shop.shell(&format!(
            "kubectl delete service web -n shop; kubectl create service clusterip a --tcp=80 --clusterip={address}; \
             kubectl create service nodeport b --tcp=80 --node-port={port}"
        ))?;
        shop.shell(r"sed 's/^  user:$/&\n    as: mallory/' $KUBECONFIG >mallory")?;

        let recover = format!("kuorum ctl recover svc/web -n shop --yes {}", shop.flags);
        shop.expect_failure(&format!("{recover} --kubeconfig mallory"), "\"mallory\" cannot")?;
        shop.shell("kubectl create quota none -n shop --hard=services=0")?;
        shop.expect_failure(&recover, "quota")?;
        shop.shell("kubectl delete quota none -n shop")?;

        let output = shop.shell(&recover)?;
        ensure!(
            output.contains(&format!("cluster IP {address} is not"))
                && output.contains(&format!("node port {port} is not"))
        );
        ensure!(shop.get("service/web")?["spec"]["clusterIP"] != address);
        Ok(())
    })
}

#[test]
fn history_masks_secrets_and_an_edit_is_undone_only_on_request() -> Result<()> {
    with_shop(|shop| {
        shop.shell(r#"kubectl patch secret web -n shop -p '{"stringData": {"password": "wrong"}}'"#)?;
        let history = shop.ctl("history secret/web -n shop --diff")?;
        let created = &history[0];
        let patched = &history[1];
        ensure!(
            created["operation"] == "create" && created["time"].is_string() && patched["manager"] == "kubectl-patch"
        );
        ensure!(history.to_string().contains("(after)") && !history.to_string().contains(PASSWORD_BASE64), "{history}");

        let version =
            format!("kuorum ctl history secret/web -n shop --revision {} -o yaml {}", created["revision"], shop.flags);
        ensure!(shop.shell(&version)?.contains("password: '***'"));
        ensure!(shop.shell(&format!("{version} --show-secrets"))?.contains(PASSWORD_BASE64));
        let colored = format!("CLICOLOR_FORCE=1 kuorum ctl history secret/web -n shop --diff {}", shop.flags);
        ensure!(shop.shell(&colored)?.contains("\x1b[32m+"));

        for (flag, action) in [("", "keep"), ("--overwrite", "overwrite")] {
            let report =
                shop.ctl(&format!("recover secret/web -n shop --revision {} --yes {flag}", created["revision"]))?;
            ensure!(step(&report, "secrets", "web")?["action"] == action, "{report}");
            ensure!((shop.get("secret/web")?["data"]["password"] == PASSWORD_BASE64) == (action == "overwrite"));
        }

        let usage: Value = serde_json::from_str(&shop.shell("kubectl get --raw /ui/usage")?)?;
        ensure!(
            usage["namespaces"]
                .as_array()
                .into_iter()
                .flatten()
                .any(|row| row["name"] == "shop"),
            "{usage}"
        );
        Ok(())
    })
}

#[test]
fn commands_of_the_manual_work() -> Result<()> {
    let [mistake, recover, from_backup] = runbook::steps("undo.md", "Recover a namespace")?;
    let [history] = runbook::steps("undo.md", "The history of an object")?;
    let [usage] = runbook::steps("undo.md", "Who fills the store")?;
    let _machine = lock_machine();
    let cluster = Cluster::start(1, 1)?;
    let mut operator = Operator::new(&cluster)?;
    operator.set("BACKUP", "backup");

    let backup = Backup::new(cluster.dir(), &cluster.endpoints());
    let _running = backup.start(&[])?;
    backup.wait_for(1)?;
    operator.run(&mistake, "")?;
    backup.wait_for(revision(&cluster)?)?;
    ensure!(operator.shell(&format!("{} --yes", recover[0]), "")?.contains("3 created"));
    ensure!(operator.shell(&recover[1], "")?.contains("secret/db"));
    ensure!(operator.run(&from_backup, "")?.contains("3 kept"));
    ensure!(operator.run(&history, "")?.contains("kubectl-create"));
    ensure!(operator.run(&usage, "")?.contains("MOST WRITTEN OBJECT"));
    cluster.check_logs()
}
