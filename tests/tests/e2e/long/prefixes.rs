//! Two control planes on one store: `--etcd-prefix`, confined certificates, and `ctl prefix`.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use kuorum_tests::cluster::{Cluster, Stopped};
use kuorum_tests::kubectl::{Kubectl, KubectlProcess};
use kuorum_tests::{lock_machine, paths, script, wait};
use serde_json::{Value, json};

const SECRETS: &str = "/api/v1/namespaces/default/secrets";

/// AES-GCM authenticates the key, which must not depend on the prefix.
const ENCRYPTION: &str = "
apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
- resources: [secrets]
  providers: [{aesgcm: {keys: [{name: one, secret: MDEyMzQ1Njc4OWFiY2RlZg==}]}}]
";

/// A client of one control plane.
struct Tenant<'a> {
    cluster: &'a Cluster,
    kubectl: Kubectl,
    process: String,
}

impl<'a> Tenant<'a> {
    fn new(cluster: &'a Cluster, number: usize) -> Result<Self> {
        let kubectl = Kubectl::newest(&cluster.kubeconfig_of(number))?;
        Ok(Self { cluster, kubectl, process: format!("apiserver-{number}") })
    }

    /// Stops the front-end, and gives it a certificate that is confined to `/name`.
    fn stop_and_confine(&self, name: &str) -> Result<Stopped<'a>> {
        let pki = self.cluster.dir().join("pki");
        script::run(
            "pki",
            Command::new(paths::kuorum())
                .args(["pki", "front-end", name, "--dir"])
                .arg(&pki),
        )?;

        let mut stopped = self.cluster.crash(&self.process)?;
        for (flag, extension) in [("--storage-certfile", "crt"), ("--storage-keyfile", "key")] {
            stopped.set_flag(flag, &pki.join(format!("store/front-end-{name}.{extension}")).to_string_lossy());
        }
        Ok(stopped)
    }

    fn create(&self, name: &str) -> Result<()> {
        let file = self.cluster.dir().join("secret.json");
        fs::write(&file, json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}}).to_string())?;
        self.kubectl
            .run(&["create", "--raw", SECRETS, "-f", &file.to_string_lossy()])
            .map(drop)
    }

    /// Returns the names of the Secrets, and the list's resourceVersion.
    fn list(&self, query: &str) -> Result<(Vec<String>, String)> {
        let list: Value = serde_json::from_str(&self.kubectl.run(&["get", "--raw", &format!("{SECRETS}?{query}")])?)?;
        let items = list["items"].as_array().into_iter().flatten();
        let names = items
            .filter_map(|item| item["metadata"]["name"].as_str().map(str::to_owned))
            .collect();
        Ok((
            names,
            list["metadata"]["resourceVersion"]
                .as_str()
                .context("a resourceVersion")?
                .to_owned(),
        ))
    }

    fn watch(&self, after: &str) -> Result<KubectlProcess> {
        let log = self.cluster.dir().join(format!("{}-{after}.out", self.process));
        self.kubectl
            .spawn(&["get", "--raw", &format!("{SECRETS}?watch=true&resourceVersion={after}")], &log)
    }
}

fn start_at(front_end: &mut Stopped, prefix: &str) -> Result<()> {
    front_end.set_flag("--etcd-prefix", prefix);
    front_end.start()
}

fn wait_for_text(text: &str, read: impl Fn() -> String) -> Result<()> {
    wait::until(format!("{text:?}"), || Ok(read().contains(text).then_some(()))).with_context(&read)
}

fn check_refusal(cluster: &Cluster, arguments: &[&str], reason: &str) -> Result<()> {
    let error = cluster
        .ctl(arguments)
        .err()
        .with_context(|| format!("{arguments:?} has succeeded"))?;
    ensure!(error.to_string().contains(reason), "{error}");
    Ok(())
}

/// Returns the first member's metrics, as a store certificate sees them.
fn member_metrics(cluster: &Cluster, certificate: &str) -> Result<String> {
    let cert = format!("{certificate}.crt");
    let key = format!("{certificate}.key");
    let mut curl = Command::new("curl");
    curl.current_dir(cluster.dir().join("pki/store"))
        .args(["-sSf", "--cacert", "ca.crt", "--cert", &cert, "--key", &key]);
    script::run("curl", curl.arg(format!("{}/metrics", cluster.endpoints()[0])))
}

/// Waits until `ctl prefix list` shows these prefixes, with so many front-ends.
fn wait_for_clusters(cluster: &Cluster, expected: Value) -> Result<()> {
    wait::until(format!("the clusters {expected}"), || {
        let listed = cluster.ctl(&["prefix", "list"])?;
        let pairs = listed
            .as_array()
            .into_iter()
            .flatten()
            .map(|entry| json!([entry["prefix"], entry["frontEnds"]]));
        Ok((pairs.collect::<Value>() == expected).then_some(()))
    })
}

#[test]
fn one_cluster_is_saved_restored_and_dropped_while_another_runs() -> Result<()> {
    let _machine = lock_machine();
    let dir = tempfile::tempdir()?;
    let path = |name: &str| dir.path().join(name).to_string_lossy().into_owned();
    let encryption = path("encryption.yaml");
    let one = path("one.db");
    let whole = path("whole.db");
    fs::write(&encryption, ENCRYPTION)?;

    let cluster = Cluster::start_with(1, 2, &[format!("--encryption-provider-config={encryption}")])?;
    let other = Tenant::new(&cluster, 1)?;
    let tenant = Tenant::new(&cluster, 2)?;
    let watch = other.watch(&other.list("")?.1)?;

    let mut stopped = tenant.stop_and_confine("a")?;
    stopped.spawn()?;
    let log = || fs::read_to_string(cluster.log(&tenant.process)).unwrap_or_default();
    wait_for_text("denies access: the certificate is confined to the prefix /a, but --etcd-prefix is /registry", log)?;
    cluster.wait_for_exit(&tenant.process)?;
    start_at(&mut stopped, "a/")?;
    tenant.create("saved")?;
    other.create("saved")?;
    other.create("foreign")?;
    ensure!(format!("{:#}", tenant.create("saved").unwrap_err()).contains("already exists"));
    let (names, saved_at) = tenant.list("")?;
    assert_eq!(names, ["saved"]);

    cluster.ctl(&["snapshot", "save", &one, "--etcd-prefix=/a"])?;
    cluster.ctl(&["snapshot", "save", &whole])?;
    tenant.create("later")?;
    check_refusal(&cluster, &["prefix", "drop", "/a", "--yes"], "connected front-ends (a)")?;
    check_refusal(&cluster, &["prefix", "restore", &one], "--overwrite")?;
    check_refusal(&cluster, &["prefix", "restore", &one, "--from-prefix=/registry"], "no cluster /registry")?;
    check_refusal(&cluster, &["prefix", "restore", &whole], "--from-prefix: /a, /registry")?;

    // After a restart, old revisions come from the store.
    cluster.crash(&tenant.process)?;
    start_at(&mut stopped, "/a")?;
    assert_eq!(
        tenant
            .list(&format!("resourceVersionMatch=Exact&resourceVersion={saved_at}"))?
            .0,
        ["saved"]
    );

    let resumed = tenant.watch(&saved_at)?;
    wait_for_text(r#""name":"later""#, || resumed.output())?;
    drop(resumed);

    let seen = tenant.list("")?.1;
    cluster.crash(&tenant.process)?;
    wait_for_clusters(&cluster, json!([["/a", 0], ["/registry", 1]]))?;
    check_refusal(&cluster, &["prefix", "restore", &one, "--overwrite"], "--yes")?;
    cluster.ctl(&["prefix", "restore", &one, "--overwrite", "--yes"])?;
    start_at(&mut stopped, "/a")?;
    assert_eq!(tenant.list("")?.0, ["saved"]);

    let expired = tenant.watch(&seen)?;
    wait_for_text(r#""code":410"#, || expired.output())?;

    let mut stopped = tenant.stop_and_confine("b")?;
    cluster.ctl(&["prefix", "restore", &whole, "--from-prefix=/registry", "--etcd-prefix=/b"])?;
    start_at(&mut stopped, "/b")?;
    assert_eq!(tenant.list("")?.0, ["foreign", "saved"]);
    wait_for_clusters(&cluster, json!([["/a", 0], ["/b", 1], ["/registry", 1]]))?;
    cluster.ctl(&["prefix", "drop", "a", "--yes"])?;
    wait_for_clusters(&cluster, json!([["/b", 1], ["/registry", 1]]))?;

    other.create("last")?;
    wait_for_text(r#""name":"last""#, || watch.output())?;
    assert_eq!(watch.output().lines().count(), 3, "{}", watch.output());
    cluster.check_logs()
}

#[test]
fn the_next_tenant_of_a_prefix_reads_nothing_of_the_former_one() -> Result<()> {
    let _machine = lock_machine();
    let cluster = Cluster::start_with(1, 1, &[])?;
    let tenant = Tenant::new(&cluster, 1)?;
    let mut stopped = tenant.stop_and_confine("a")?;
    start_at(&mut stopped, "/a")?;
    tenant.create("former")?;
    let written = tenant.list("")?.1;

    cluster.crash(&tenant.process)?;
    wait_for_clusters(&cluster, json!([["/a", 0], ["/registry", 0]]))?;
    cluster.ctl(&["prefix", "drop", "/a", "--yes"])?;
    start_at(&mut stopped, "/a")?;
    tenant.create("next")?;

    let error = tenant
        .list(&format!("resourceVersionMatch=Exact&resourceVersion={written}"))
        .unwrap_err();
    ensure!(format!("{error:#}").contains("too old"), "{error:#}");
    let expired = tenant.watch(&written)?;
    wait_for_text(r#""code":410"#, || expired.output())?;

    let history = |name| cluster.ctl(&["history", "secret", name, "--namespace=default", "--etcd-prefix=/a"]);
    history("next")?;
    let error = format!("{:#}", history("former").unwrap_err());
    ensure!(error.contains("former"), "{error}");
    Ok(())
}

#[test]
fn a_cluster_at_its_quota_can_delete_and_its_nested_clusters_go_with_it() -> Result<()> {
    let _machine = lock_machine();
    let cluster = Cluster::start_with(1, 2, &[])?;
    let other = Tenant::new(&cluster, 1)?;
    let tenant = Tenant::new(&cluster, 2)?;
    let mut stopped = tenant.stop_and_confine("a")?;
    start_at(&mut stopped, "/a")?;
    tenant.create("first")?;

    let mut member = cluster.crash("storage-1")?;
    member.set_flag("--prefix-quota-bytes", "/*=1000,/registry=0");
    member.start()?;

    let create = || {
        tenant
            .create("second")
            .err()
            .map(|error| format!("{error:#}"))
            .unwrap_or_default()
    };
    wait_for_text("prefix quota exceeded: the objects under /a take", create)?;
    wait::until("a write of the other cluster", || Ok(other.create("other").ok()))?;
    tenant.kubectl.run(&["delete", "--raw", &format!("{SECRETS}/first")])?;

    let listed = cluster.ctl(&["prefix", "list"])?;
    assert_eq!((&listed[0]["quota"]["limitBytes"], &listed[1]["quota"]), (&json!(1000), &Value::Null));
    assert!(member_metrics(&cluster, "operator")?.contains(r#"kuorum_prefix_quota_bytes{prefix="/a"} 1000"#));
    assert!(!member_metrics(&cluster, "front-end-a")?.contains("kuorum_prefix_"));

    cluster.crash(&tenant.process)?;
    cluster.crash("storage-1")?;
    member.set_flag("--prefix-quota-bytes", "/a=0");
    member.start()?;

    // The operator nests one cluster in /registry, and the certificate of /a nests one in its own prefix.
    start_at(&mut stopped, "/a/inner")?;
    let file = cluster.dir().join("a.db").to_string_lossy().into_owned();
    cluster.ctl(&["snapshot", "save", &file, "--etcd-prefix=/a"])?;
    cluster.ctl(&["prefix", "restore", &file, "--from-prefix=/a", "--etcd-prefix=/registry/copy"])?;
    check_refusal(&cluster, &["prefix", "drop", "/a", "--yes"], "/a/inner has connected front-ends")?;

    let overwrite = ["prefix", "restore", &file, "--etcd-prefix=/a", "--overwrite", "--yes"];
    check_refusal(&cluster, &overwrite, "/a/inner has connected front-ends")?;
    check_refusal(&cluster, &["prefix", "drop", "/registry/core", "--recursive", "--yes"], "a part of the cluster")?;
    cluster.crash(&tenant.process)?;
    cluster.crash(&other.process)?;
    wait_for_clusters(&cluster, json!([["/a", 0], ["/a/inner", 0], ["/registry", 0], ["/registry/copy", 0]]))?;
    assert_eq!(cluster.ctl(&["prefix", "drop", "/a", "--yes"])?["droppedNested"], json!(["/a/inner"]));
    assert_eq!(cluster.ctl(&["prefix", "drop", "/registry", "--yes"])?["keptNested"], json!(["/registry/copy"]));

    wait_for_clusters(&cluster, json!([["/registry/copy", 0]]))?;
    cluster.ctl(&["prefix", "drop", "/registry", "--recursive", "--yes"])?;
    wait_for_clusters(&cluster, json!([]))
}
