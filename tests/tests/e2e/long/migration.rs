//! Moving a cluster from etcd to kuorum and back, with a real etcd and its tools.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures_util::future::OptionFuture;
use k8s_pb::api::core::v1 as core;
use k8s_pb::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_pb::apimachinery::pkg::runtime::{TypeMeta, Unknown};
use kuorum_encryption::Encryption;
use kuorum_etcd::snapshot::Writer;
use kuorum_proto::Record;
use kuorum_tests::cluster::Cluster;
use kuorum_tests::etcd::{self, Etcd};
use kuorum_tests::kms::Kms;
use kuorum_tests::kubectl::Kubectl;
use kuorum_tests::{lock_machine, paths, wait};
use prost::Message;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::encryption::{KEY_1, MARKER, files_with_marker, write_encryption_config};

const SECRETS: &str = "/registry/core/secrets/";
const THREE_MEMBERS: &str = "--name=a --initial-cluster=a=https://a:2380,b=https://b:2380,c=https://c:2380";

/// A directory in which `kuorum ctl snapshot` runs.
struct Workspace(TempDir);

impl Workspace {
    fn new() -> Result<Self> {
        Ok(Self(TempDir::new()?))
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn files(&self) -> Result<Vec<String>> {
        let names = fs::read_dir(&self.0)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
        let mut names = names.collect::<Result<Vec<_>>>()?;
        names.sort();
        Ok(names)
    }

    /// Returns whether the command succeeded, its standard output and its standard error.
    fn try_run(&self, arguments: &str) -> Result<(bool, String, String)> {
        let mut command = Command::new(paths::kuorum());
        let output = command
            .current_dir(&self.0)
            .args(["ctl", "snapshot"])
            .args(arguments.split(' '))
            .output()?;
        Ok((output.status.success(), String::from_utf8(output.stdout)?, String::from_utf8(output.stderr)?))
    }

    fn run(&self, arguments: &str) -> Result<Value> {
        let (succeeded, stdout, stderr) = self.try_run(&format!("{arguments} -w json"))?;
        ensure!(succeeded, "{arguments}: {stderr}");
        Ok(serde_json::from_str(&stdout)?)
    }

    /// Checks that the command fails with this message, and leaves no file behind. Returns its standard output.
    fn fails(&self, arguments: &str, message: &str) -> Result<String> {
        let before = self.files()?;
        let (succeeded, stdout, stderr) = self.try_run(arguments)?;
        ensure!(!succeeded && stderr.contains(message), "{arguments}: {stdout}{stderr}");
        assert_eq!(self.files()?, before, "{arguments}");
        Ok(stdout)
    }

    /// Writes a snapshot without an etcd, so that no lease can run out beforehand.
    fn write_snapshot(&self, name: &str, entries: &[(&str, &[u8], u64)]) -> Result<()> {
        let mut writer = Writer::create(&self.path(name))?;
        for (&(key, value, ttl_seconds), revision) in entries.iter().zip(2..) {
            let key = key.to_owned().into();
            let value = value.to_vec().into();
            writer.put(&Record {
                key,
                value,
                create_revision: revision,
                mod_revision: revision,
                version: 1,
                ttl_seconds,
            })?;
        }
        Ok(writer.finish(entries.len() as u64 + 1)?)
    }

    /// Writes `encryption.yaml`, and encrypts a Secret with it as kube-apiserver does.
    fn encrypt(&self, providers: &str, name: &str) -> Result<Vec<u8>> {
        let config = write_encryption_config(self.0.path(), providers)?;
        let encryption = tokio::runtime::Runtime::new()?.block_on(Encryption::load(&config, false))?;
        let value = encryption.encrypt(SECRETS, secret_key(name).as_bytes(), &secret(name));
        value?.context("the Secret was not encrypted")
    }

    fn decrypt(&self, key: &str, value: Vec<u8>) -> Result<Value> {
        tokio::runtime::Runtime::new()?.block_on(async {
            let encryption = Encryption::load(&self.path("encryption.yaml"), false).await?;
            let value = value.into();
            OptionFuture::from(encryption.prepare(SECRETS, &value, kuorum_tests::wait::TIMEOUT)).await;
            let (plaintext, _) = encryption.decrypt(SECRETS, key.as_bytes(), &value)?;
            Ok(serde_json::from_slice(&plaintext.context("the Secret is not encrypted")?)?)
        })
    }
}

fn kms_provider(kms: &Kms) -> String {
    format!("{{kms: {{apiVersion: v2, name: mock, endpoint: '{}', timeout: 60s}}}}", kms.endpoint())
}

fn metadata(name: &str) -> Option<ObjectMeta> {
    Some(ObjectMeta {
        name: Some(name.to_owned()),
        uid: Some(format!("uid-of-{name}")),
        namespace: Some("default".to_owned()),
        ..ObjectMeta::default()
    })
}

/// Encodes an object of the core group as kube-apiserver stores it.
fn protobuf(kind: &str, object: &impl Message) -> Vec<u8> {
    let type_meta = Some(TypeMeta {
        api_version: Some("v1".to_owned()),
        kind: Some(kind.to_owned()),
    });
    let envelope = Unknown {
        type_meta,
        raw: Some(object.encode_to_vec()),
        ..Unknown::default()
    };
    [b"k8s\0".to_vec(), envelope.encode_to_vec()].concat()
}

fn secret_key(name: &str) -> String {
    format!("/registry/secrets/default/{name}")
}

fn secret(name: &str) -> Vec<u8> {
    let data = [("password".to_owned(), MARKER.into())].into();
    protobuf("Secret", &core::Secret { metadata: metadata(name), data, ..core::Secret::default() })
}

fn event(name: &str) -> Vec<u8> {
    protobuf("Event", &core::Event { metadata: metadata(name), ..core::Event::default() })
}

/// Starts an etcd with the keys of a cluster that has no IPAddresses, as before Kubernetes 1.33.
fn start_etcd() -> Result<Etcd> {
    let spec = Some(core::ServiceSpec {
        r#type: Some("NodePort".to_owned()),
        cluster_ip: Some("10.96.0.53".to_owned()),
        ports: vec![core::ServicePort {
            port: Some(53),
            node_port: Some(30053),
            ..core::ServicePort::default()
        }],
        ..core::ServiceSpec::default()
    });

    let service = core::Service { metadata: metadata("dns"), spec, status: None };
    let etcd = Etcd::start()?;
    etcd.put("/registry/services/specs/default/dns", &protobuf("Service", &service), None)?;
    etcd.put("/registry/masterleases/10.0.0.1", b"a lease", None)?;
    etcd.put("/registry/podsecuritypolicy/old", b"a leftover", None)?;
    etcd.put("/network/config/a", b"foreign", None)?;
    etcd.put(&secret_key("plain"), &secret("plain"), None)?;
    Ok(etcd)
}

/// Returns a key's value, and its entry in etcdctl's JSON.
fn get(etcd: &Etcd, key: &str) -> Result<(Vec<u8>, Value)> {
    let entry = serde_json::from_str::<Value>(&etcd.ctl(&["get", key, "-w=json"])?)?["kvs"][0].take();
    Ok((STANDARD.decode(entry["value"].as_str().with_context(|| format!("etcd lacks {key}"))?)?, entry))
}

#[test]
fn cluster_moves_in_and_out_again() -> Result<()> {
    if !etcd::is_installed() {
        return Ok(());
    }

    let _machine = lock_machine();
    let work = Workspace::new()?;
    let source = start_etcd()?;
    let kms = Kms::start(&work.path("kms.sock"))?;
    let aesgcm = format!("{{aesgcm: {{keys: [{KEY_1}]}}}}");
    source.put(&secret_key("local"), &work.encrypt(&format!("[{aesgcm}]"), "local")?, None)?;

    let providers = format!("[{}, {aesgcm}, {{identity: {{}}}}]", kms_provider(&kms));
    source.put(&secret_key("remote"), &work.encrypt(&providers, "remote")?, None)?;
    source.save(&work.path("etcd.db"))?;
    let brief = "/registry/events/default/brief";
    let lasting = "/registry/events/default/lasting";
    work.write_snapshot("events.db", &[(brief, &event("brief"), 1), (lasting, &event("lasting"), 3660)])?;

    let config = format!("--encryption-provider-config={}", work.path("encryption.yaml").display());
    let cluster = Cluster::start_with(3, 1, &[config.clone(), "--service-cluster-ip-range=10.96.0.0/16".to_owned()])?;
    restore_each_member(&work, &cluster, &format!("etcd.db {config} --etcd-servers-overrides=/events#events.db"))?;
    cluster.wait_for_equal_hashes()?;

    let kubectl = Kubectl::newest(&cluster.kubeconfig())?;
    check_imported_objects(&kubectl, &source)?;
    for name in cluster.store_names() {
        assert_eq!(files_with_marker(&cluster.dir().join(name))?, Vec::<PathBuf>::new());
    }

    let written =
        kubectl.json(&["create", "secret", "generic", "new", &format!("--from-literal=password={MARKER}")])?;
    let saved = cluster.ctl(&["snapshot", "save", &work.path("kuorum.db").to_string_lossy()])?;
    work.run(&format!("export kuorum.db back.db {config} --etcd-servers-overrides=/events#back-events.db"))?;

    let back = Etcd::restore(&work.path("back.db"))?;
    for name in ["plain", "local", "remote", "new"] {
        let key = secret_key(name);
        let (value, _) = get(&back, &secret_key(name))?;
        assert_eq!(work.decrypt(&key, value)?["data"]["password"], STANDARD.encode(MARKER));
    }
    assert_eq!(get(&back, &secret_key("new"))?.1["mod_revision"].to_string(), written["metadata"]["resourceVersion"]);

    for key in ["/network/config/a", "/registry/podsecuritypolicy/old"] {
        assert_eq!(get(&back, key)?, get(&source, key)?);
    }

    let keys = back.ctl(&["get", "--prefix", "--keys-only", "/registry/"])?;
    ensure!(
        keys.contains("/ipaddresses/10.96.0.53\n") && !keys.contains("/kuorum/") && !keys.contains("/events/"),
        "{keys}"
    );

    let response: Value = serde_json::from_str(&back.ctl(&["get", "none", "-w=json"])?)?;
    ensure!(response["header"]["revision"].as_u64() >= saved["revision"].as_u64(), "{response}");
    let events = Etcd::restore(&work.path("back-events.db"))?;
    ensure!(get(&events, lasting)?.1["lease"].as_i64().is_some_and(|lease| lease != 0), "the Event has no lease");
    cluster.check_logs()
}

fn restore_each_member(work: &Workspace, cluster: &Cluster, arguments: &str) -> Result<()> {
    let names = cluster.store_names();
    let members: Vec<String> = names
        .iter()
        .zip(cluster.peer_urls())
        .map(|(name, url)| format!("{name}={url}"))
        .collect();

    let restore = |directory: &Path, name: &str| {
        let data = directory.join(name);
        let members = members.join(",");
        fs::remove_dir_all(&data)?;

        let result = work.run(&format!(
            "restore {arguments} --name={name} --data-dir={} --initial-cluster={members}",
            data.display()
        ))?;
        assert_eq!(result["report"]["resources"]["events"]["objects"], 2);
        Ok(())
    };
    cluster.restart_after(|directory| names.iter().try_for_each(|name| restore(directory, name)))
}

fn check_imported_objects(kubectl: &Kubectl, source: &Etcd) -> Result<()> {
    for name in ["plain", "local", "remote"] {
        let secret = kubectl.json(&["get", "secret", name])?;
        assert_eq!(secret["data"]["password"], STANDARD.encode(MARKER));
        assert_eq!(secret["metadata"]["uid"], format!("uid-of-{name}"));
        assert_eq!(
            secret["metadata"]["resourceVersion"],
            get(source, &secret_key(name))?.1["mod_revision"].to_string()
        );
    }

    for (kind, taken) in [("nodeport", "--node-port=30053"), ("clusterip", "--clusterip=10.96.0.53")] {
        let error = kubectl.fails(&["create", "service", kind, "second", "--tcp=53", taken])?;
        ensure!(error.contains("already allocated"), "{error}");
    }
    let watch = kubectl.run(&["get", "--raw=/api/v1/secrets?watch=true&resourceVersion=2&timeoutSeconds=60"])?;
    assert_eq!(serde_json::from_str::<Value>(&watch)?["object"]["code"], 410);

    wait::until("only the brief Event to expire", || {
        let events = kubectl.run(&["get", "events", "-o=name"])?;
        Ok((!events.contains("brief") && events.contains("lasting")).then_some(()))
    })
}

#[test]
fn snapshot_database_and_endpoint_give_the_same_state() -> Result<()> {
    if !etcd::is_installed() {
        return Ok(());
    }

    let work = Workspace::new()?;
    let mut etcd = start_etcd()?;
    etcd.save(&work.path("etcd.db"))?;
    let expected = work.run("restore etcd.db --data-dir=from-snapshot")?;
    assert_eq!(expected["report"]["kept"][0]["examples"], json!(["/network/config/a"]));
    assert_eq!(expected["report"]["left_out"][0]["reason"], "server_lease");

    let status = work.run("status etcd.db")?;
    assert_eq!(
        (&status["format"], &status["keys"], &status["revision"]),
        (&json!("etcd snapshot"), &json!(5), &json!(6))
    );

    let url = etcd.endpoint();
    assert_eq!(work.run(&format!("restore {url} --data-dir=from-endpoint"))?["hash"], expected["hash"]);
    work.fails(&format!("restore {url} --data-dir=data {THREE_MEMBERS}"), "kuorum ctl snapshot import")?;
    work.run(&format!("import {url} kuorum.db"))?;
    assert_eq!(work.run("restore kuorum.db --data-dir=from-import")?["hash"], expected["hash"]);

    etcd.stop()?;
    let database = fs::read(etcd.database())?;
    fs::write(work.path("db"), &database)?;
    assert_eq!(work.run("restore db --data-dir=from-copy")?["hash"], expected["hash"]);

    ensure!(work.try_run("restore db --dry-run")?.2.contains("no hash"));
    assert_eq!(work.try_run("restore db --dry-run --skip-hash-check")?.2, "");
    ensure!(fs::read(work.path("db"))? == database, "the source was changed");
    Ok(())
}

#[test]
fn bad_input_is_refused_and_leaves_nothing() -> Result<()> {
    let work = Workspace::new()?;
    let locked = work.encrypt(&format!("[{{aescbc: {{keys: [{KEY_1}]}}}}, {{identity: {{}}}}]"), "locked")?;
    let keys = ["garbled", "locked", "plain"].map(secret_key);
    work.write_snapshot(
        "etcd.db",
        &[(&keys[0], b"k8s\0\xff", 0), (&keys[1], &locked, 0), (&keys[2], &secret("plain"), 0)],
    )?;

    work.fails("restore etcd.db --data-dir=data", &keys[0])?;
    let listed = work.fails("restore etcd.db --dry-run", "cannot be converted: 2")?;
    ensure!(
        listed.contains(&keys[0]) && listed.contains(&keys[1]) && listed.contains("--encryption-provider-config"),
        "{listed}"
    );
    let result = work.run("import etcd.db kuorum.db --skip-unreadable --encryption-provider-config=encryption.yaml")?;
    assert_eq!((&result["keys"], &result["report"]["unreadable"][0]["key"]), (&json!(2), &json!(keys[0])));

    let mut bytes = fs::read(work.path("etcd.db"))?;
    let middle = bytes.len() / 2;
    fs::write(work.path("truncated.db"), &bytes[..middle])?;
    bytes[middle] ^= 1;
    fs::write(work.path("damaged.db"), bytes)?;

    for (arguments, message) in [
        ("restore truncated.db --data-dir=data --skip-unreadable", "truncated.db: "),
        ("restore damaged.db --data-dir=data --skip-unreadable --skip-hash-check", "damaged.db: "),
        ("restore etcd.db --data-dir=data --etcd-prefix=/other", "keys below /registry/"),
        ("restore etcd.db --dry-run --etcd-servers-overrides=/nothing#etcd.db", "not a built-in resource"),
        ("restore kuorum.db --data-dir=data --skip-unreadable", "applies only to etcd's data"),
        ("import etcd.db etcd.db", "exists already"),
        ("import etcd.db missing/out.db", "missing is not a directory"),
        ("export kuorum.db back.db", "--encryption-provider-config"),
        ("export etcd.db back.db", "a file of etcd's already"),
    ] {
        work.fails(arguments, message)?;
    }
    Ok(())
}

#[test]
fn kms_needs_its_plugin_and_a_dek_that_members_share() -> Result<()> {
    let work = Workspace::new()?;
    let kms = Kms::start(&work.path("kms.sock"))?;
    let remote = work.encrypt(&format!("[{}, {{identity: {{}}}}]", kms_provider(&kms)), "remote")?;
    work.write_snapshot("encrypted.db", &[(&secret_key("remote"), &remote, 0)])?;
    work.write_snapshot("plain.db", &[(&secret_key("plain"), &secret("plain"), 0)])?;
    let config = "--encryption-provider-config=encryption.yaml";

    work.fails(&format!("restore plain.db --data-dir=data {config} {THREE_MEMBERS}"), "kuorum ctl snapshot import")?;
    let result = work.run(&format!("import plain.db kuorum.db {config}"))?;
    assert_eq!(result["report"]["resources"]["secrets"]["encrypted"], 1);

    let skipping = format!("restore encrypted.db --data-dir=data {config} --skip-unreadable");
    kms.set_unhealthy(true);
    work.fails(&skipping, "once the KMS plugin is available")?;
    kms.set_unhealthy(false);
    kms.throttle(usize::MAX);
    work.fails(&skipping, "once the KMS plugin is available")?;
    kms.throttle(1);
    assert_eq!(work.run(&format!("restore encrypted.db --dry-run {config}"))?["report"]["unreadable"], json!([]));

    // A new key under the old ID is as good as a lost key.
    kms.rotate("key-1");
    work.fails(&format!("restore encrypted.db --data-dir=data {config}"), "its DEK cannot be decrypted")
        .map(drop)
}
