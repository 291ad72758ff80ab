//! `kuorum dev --from` and `kuorum check` on the snapshots and the backup of a cluster.

use std::fs;
use std::io::ErrorKind;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};
use kuorum_tests::dev::{self, Dev};
use kuorum_tests::kubectl::Kubectl;
use kuorum_tests::ports::Ports;
use kuorum_tests::process::{self, Process};
use kuorum_tests::{lock_machine, paths, script, wait};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::encryption::{KEY_1, create_secret, marker_base64, read_secret, write_encryption_config};

/// Everything with an address leads to the port.
const OBJECTS: &str = "
{apiVersion: v1, kind: Service, metadata: {name: backend}, spec: {type: ExternalName, externalName: localhost}}
---
apiVersion: v1
kind: Node
metadata: {name: node}
status: {addresses: [{type: InternalIP, address: 127.0.0.1}], daemonEndpoints: {kubeletEndpoint: {Port: PORT}}}
---
{apiVersion: v1, kind: Pod, metadata: {name: web}, spec: {nodeName: node, containers: [{name: web, image: web}]}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: jane}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: view}
subjects: [{kind: User, name: jane}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: reviews}
webhooks:
- name: reviews.example.com
  clientConfig: {url: 'https://127.0.0.1:PORT/'}
  rules: [{apiGroups: [authorization.k8s.io], apiVersions: ['*'], resources: ['*'], operations: ['*']}]
  sideEffects: None
  admissionReviewVersions: [v1]
---
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1.example.com}
spec:
  service: {namespace: default, name: backend, port: PORT}
  group: example.com
  version: v1
  insecureSkipTLSVerify: true
  groupPriorityMinimum: 100
  versionPriority: 10
";

/// What a stopped cluster has left.
struct Saved {
    dir: TempDir,
    ports: Ports,
    encryption_flag: String,
    token: String,
}

fn ctl(server: &Dev, arguments: &[&str]) -> Command {
    let mut command = Command::new(paths::kuorum());
    command.arg("ctl").arg("--cluster-dir").arg(server.data_dir()).args(arguments);
    command
}

fn text(path: &Path) -> String {
    path.display().to_string()
}

impl Saved {
    fn new() -> Result<Self> {
        let dir = TempDir::new()?;
        let ports = Ports::reserve()?;
        let config = write_encryption_config(dir.path(), &format!("[{{aescbc: {{keys: [{KEY_1}]}}}}]"))?;
        let encryption_flag = format!("--encryption-provider-config={}", config.display());
        let server = Dev::start(&[&encryption_flag])?;
        let k = Kubectl::newest(&server.kubeconfig())?;
        create_secret(&k, "password")?;

        let token = k.run(&["create", "token", "default"])?;
        let [objects, own, of_etcd] = ["objects.yaml", "kuorum.db", "etcd.db"].map(|name| text(&dir.path().join(name)));
        fs::write(&objects, OBJECTS.replace("PORT", &ports.base.to_string()))?;
        k.run(&["create", "-f", &objects])?;
        script::run("save", &mut ctl(&server, &["snapshot", "save", &own]))?;
        script::run("export", &mut ctl(&server, &["snapshot", "export", &own, &of_etcd, &encryption_flag]))?;
        Ok(Self { dir, ports, encryption_flag, token })
    }

    fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }
}

fn open(source: &Path, flags: &[&str]) -> Result<(Dev, Kubectl)> {
    let copy = Dev::start(&[&["--from", &text(source)], flags].concat())?;
    let k = Kubectl::newest(&copy.kubeconfig())?;
    Ok((copy, k))
}

fn expect_contains(output: &str, expected: &str) -> Result<()> {
    ensure!(output.contains(expected), "{expected:?} is not in {output}");
    Ok(())
}

#[test]
fn a_snapshot_is_served_for_reading_and_reaches_nothing() -> Result<()> {
    let _machine = lock_machine();
    let saved = Saved::new()?;
    let backend = TcpListener::bind(("127.0.0.1", saved.ports.base))?;
    backend.set_nonblocking(true)?;

    for name in ["etcd.db", "kuorum.db"] {
        let before = fs::read(saved.file(name))?;
        let (copy, k) = open(&saved.file(name), &[&saved.encryption_flag])?;
        expect_contains(&k.run(&["describe", "pod", "web"])?, "Image:")?;
        assert_eq!(read_secret(&k, "password")?, marker_base64());
        assert_eq!(k.run(&["auth", "can-i", "list", "pods", "--as=jane"])?.trim(), "yes");
        k.fails(&["auth", "can-i", "list", "secrets", "--as=jane"])?;
        expect_contains(&script::run("usage", &mut ctl(&copy, &["usage"]))?, "clusterroles")?;

        for command in ["delete pod web", "create configmap new", "logs web", "create token default"] {
            expect_contains(&k.fails(&command.split(' ').collect::<Vec<_>>())?, "read-only copy")?;
        }
        k.fails(&["get", "--raw", "/apis/example.com/v1"])?;
        k.run(&["config", "set-credentials", "old", "--token", &saved.token])?;
        expect_contains(&k.fails(&["--user=old", "get", "--raw", "/api"])?, "Unauthorized")?;
        ensure!(copy.stop()?.success() && fs::read(saved.file(name))? == before, "{name} has changed");

        let (_copy, k) = open(&saved.file(name), &[])?;
        k.run(&["get", "pod", "web"])?;
        expect_contains(&k.fails(&["get", "secret", "password"])?, "key1")?;
    }
    assert_eq!(backend.accept().map(drop).map_err(|error| error.kind()), Err(ErrorKind::WouldBlock));
    Ok(())
}

#[test]
fn a_backup_is_served_as_it_was_at_a_revision() -> Result<()> {
    let _machine = lock_machine();
    let dir = TempDir::new()?;
    let server = Dev::start(&["--controllers="])?;
    let backup = text(&dir.path().join("backup"));
    let k = Kubectl::newest(&server.kubeconfig())?;
    let run = ctl(&server, &["backup", "run", &backup, "--segment-interval=100ms"]);
    let _backup = Process::start("the backup", run, &dir.path().join("backup.log"))?;
    let wait_for = |revision: u64| {
        wait::until("the backup", || {
            let listed = ctl(&server, &["backup", "list", &backup, "--write-out=json"]).output()?;
            let last = kuorum_tests::backup::last_range(&serde_json::from_slice(&listed.stdout).unwrap_or_default());
            Ok((last["last"]["revision"].as_u64() >= Some(revision)).then_some(revision))
        })
    };

    wait_for(1)?;
    let first = kuorum_tests::backup::create(&k, "first")?;
    wait_for(kuorum_tests::backup::create(&k, "second")?)?;

    let names = |flags: &[&str]| open(backup.as_ref(), flags).and_then(|(_copy, k)| k.run(&["get", "cm", "-o=name"]));
    assert_eq!(names(&[&format!("--revision={first}")])?, "configmap/first\n");
    assert_eq!(names(&[])?, "configmap/first\nconfigmap/second\n");
    Ok(())
}

#[test]
fn a_hangup_removes_the_copy() -> Result<()> {
    let _machine = lock_machine();
    let saved = Saved::new()?;

    let mut server = kuorum_tests::dev::command(&saved.file("copy"), &[]);
    server.arg("--from").arg(saved.file("kuorum.db"));

    // The tests may run under nohup.
    let mut command = Command::new("env");
    command
        .arg("--default-signal=HUP")
        .arg(server.get_program())
        .args(server.get_args());

    let mut copy = Process::start("the copy", command, &saved.file("copy.log"))?;
    wait::until("the copy", || Ok(copy.output().contains("is ready").then_some(())))?;
    ensure!(saved.file("copy/store").exists());

    process::signal(copy.id(), Signal::SIGHUP)?;
    ensure!(copy.wait()?.success(), "{}", copy.output());
    ensure!(!saved.file("copy/store").exists(), "the copy is left");
    Ok(())
}

fn machine_crd(storage_version: &str) -> Value {
    let schema = json!({"openAPIV3Schema": {"type": "object"}});
    let versions = ["v1", "v2"]
        .map(|name| json!({"name": name, "served": true, "storage": name == storage_version, "schema": schema}));
    json!({
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": "machines.example.com"},
        "spec": {
            "group": "example.com",
            "scope": "Cluster",
            "names": {"plural": "machines", "kind": "Machine"},
            "versions": versions,
        },
    })
}

#[test]
fn custom_resources_are_listed_in_their_stored_version() -> Result<()> {
    let _machine = lock_machine();
    let dir = TempDir::new()?;
    let apply = |server: &Dev, object: &Value| -> Result<String> {
        let file = text(&dir.path().join("object.json"));
        fs::write(&file, object.to_string())?;
        let k = Kubectl::newest(&server.kubeconfig())?;
        wait::until("the kind", || Ok(k.run(&["apply", "--validate=false", "-f", &file]).ok()))
    };

    let mut server = Dev::start(&["--controllers="])?;
    for version in ["v1", "v2"] {
        apply(&server, &machine_crd(version))?;
        // After a restart, the new storage version is certain to be in effect.
        server = server.restart()?;
        apply(&server, &json!({"apiVersion": "example.com/v1", "kind": "Machine", "metadata": {"name": version}}))?;
    }

    let service = json!({"namespace": "default", "name": "converter"});
    let webhook = json!({"conversionReviewVersions": ["v1"], "clientConfig": {"service": service}});
    let mut crd = machine_crd("v2");
    crd["spec"]["conversion"] = json!({"strategy": "Webhook", "webhook": webhook});
    apply(&server, &crd)?;
    let snapshot = dir.path().join("kuorum.db");
    script::run("save", &mut ctl(&server, &["snapshot", "save", &text(&snapshot)]))?;

    let (_copy, k) = open(&snapshot, &[])?;
    for (version, other) in [("v1", "v2"), ("v2", "v1")] {
        let resource = format!("machines.{version}.example.com");
        let names = k.run(&["get", &resource, "--chunk-size=1", "-o=name"])?;
        assert_eq!(names, format!("machine.example.com/{version}\n"));
        expect_contains(&k.fails(&["get", &resource, "--warnings-as-errors"])?, &format!("example.com/{other}"))?;
    }
    Ok(())
}

#[test]
fn every_reader_of_snapshots_names_a_compression() -> Result<()> {
    let dir = TempDir::new()?;
    fs::write(dir.path().join("packed"), b"\x1f\x8b\x08")?;

    for line in [
        "dev --from packed",
        "check --snapshot packed",
        "ctl snapshot status packed",
        "ctl snapshot restore packed --data-dir data",
        "ctl snapshot import packed out.db",
        "ctl snapshot export packed out.db",
        "ctl history configmap/a --backup packed",
    ] {
        let output = Command::new(paths::kuorum())
            .current_dir(dir.path())
            .args(line.split(' '))
            .output()?;
        expect_contains(&String::from_utf8_lossy(&output.stderr), "gzip -dc")?;
    }
    Ok(())
}

#[test]
fn a_damaged_or_foreign_file_is_named_and_check_finds_a_missing_key() -> Result<()> {
    let _machine = lock_machine();
    let saved = Saved::new()?;
    for name in ["etcd.db", "kuorum.db", "objects.yaml"] {
        let mut bytes = fs::read(saved.file(name))?;
        let damaged = saved.file("damaged");
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        fs::write(&damaged, bytes)?;
        let mut start = dev::command(&saved.file("copy"), &["--from".to_owned(), text(&damaged)]);
        expect_contains(&script::run(name, &mut start).unwrap_err().to_string(), &text(&damaged))?;
        ensure!(!saved.file("copy/store").exists(), "a partial copy of {name} is left");
    }

    let check = |flags: &[&str]| -> Result<(Option<i32>, Value)> {
        let mut command = Command::new(paths::kuorum());
        let output = command
            .args(["check", "-w=json", "--snapshot"])
            .arg(saved.file("etcd.db"))
            .args(flags)
            .output()?;
        Ok((output.status.code(), serde_json::from_slice(&output.stdout)?))
    };
    let (code, report) = check(&[&saved.encryption_flag])?;
    assert_eq!((code, &report["blockers"]), (Some(0), &0.into()), "{report}");

    let requirement = |name: &str| report["requirements"][name].as_u64().unwrap_or_default();
    ensure!(requirement("objects") > 100, "{report}");
    // Most of a new cluster's data is RBAC objects, which count five times before the sum is doubled.
    ensure!(requirement("front_end_memory_bytes") > (64 << 20) + 6 * requirement("data_bytes"), "{report}");

    let (code, report) = check(&[])?;
    assert_eq!((code, &report["blockers"]), (Some(1), &1.into()), "{report}");
    expect_contains(&report["findings"].to_string(), "/registry/secrets/default/password")
}
