//! `ctl reencrypt` with several keys, providers and front-ends.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use kuorum_tests::cluster::Cluster;
use kuorum_tests::dev::Dev;
use kuorum_tests::kms::Kms;
use kuorum_tests::kubectl::Kubectl;
use kuorum_tests::lock_machine;

use crate::encryption::{
    KEY_1, KEY_2, create_secret, marker_base64, read_secret, reencrypt, reencrypt_with, write_encryption_config,
};

fn reencrypt_fails(server: &Dev, file: &Path, arguments: &[&str], expected: &str) -> Result<()> {
    let report = reencrypt(server, file, arguments)?;
    ensure!(report.as_ref().is_err_and(|output| output.contains(expected)), "{report:?}");
    Ok(())
}

#[test]
fn reencrypt_covers_every_resource_of_a_wildcard_and_adopts_a_new_kms_key() -> Result<()> {
    let _machine = lock_machine();
    let dir = tempfile::tempdir()?;
    let kms = Kms::start(&dir.path().join("kms.sock"))?;
    let provider = format!("{{kms: {{apiVersion: v2, name: small, endpoint: '{}'}}}}", kms.endpoint());
    let configure = |providers: &str| -> Result<PathBuf> {
        let file = write_encryption_config(dir.path(), providers)?;
        fs::write(&file, fs::read_to_string(&file)?.replace("[secrets]", "['*.*']"))?;
        Ok(file)
    };
    let file = configure("[{identity: {}}]")?;
    let server = Dev::start(&[format!("--encryption-provider-config={}", file.display())])?;
    create_secret(&Kubectl::newest(&server.kubeconfig())?, "kept")?;
    configure(&format!("[{provider}, {{identity: {{}}}}]"))?;

    let server = server.restart()?;
    let report = reencrypt(&server, &file, &["-w", "json"])?.map_err(anyhow::Error::msg)?;
    let report: serde_json::Value = serde_json::from_str(&report)?;
    let secrets = serde_json::json!({"resource": "secrets", "provider": "kms:v2:small", "objects": 1});
    ensure!(report["resources"].as_array().is_some_and(|all| all.contains(&secrets)), "{report}");

    configure(&format!("[{provider}]"))?;
    let server = server.restart()?;
    let k = Kubectl::newest(&server.kubeconfig())?;
    let resources = k.run(&["api-resources", "--verbs=watch", "-o", "name"])?;
    k.run(&["get", &resources.split_whitespace().collect::<Vec<_>>().join(","), "-A", "-o", "name"])?;

    let version = || k.run(&["get", "secret", "kept", "-o", "jsonpath={.metadata.resourceVersion}"]);
    let before = version()?;
    kms.rotate("key-2");
    reencrypt(&server, &file, &["secrets"])?.map_err(anyhow::Error::msg)?;
    ensure!(version()? != before && read_secret(&k, "kept")? == marker_base64());
    Ok(())
}

#[test]
fn reencrypt_fails_unless_every_object_has_the_key_of_the_file() -> Result<()> {
    let _machine = lock_machine();
    let dir = tempfile::tempdir()?;
    let configure =
        |keys: &[&str]| write_encryption_config(dir.path(), &format!("[{{aesgcm: {{keys: [{}]}}}}]", keys.join(", ")));
    let file = configure(&[KEY_1])?;
    let config = format!("--encryption-provider-config={}", file.display());
    let server = Dev::start(&[config.as_str()])?;
    create_secret(&Kubectl::newest(&server.kubeconfig())?, "kept")?;
    reencrypt_fails(&server, &file, &["configmaps"], "configmaps is not a stored resource that the encryption")?;
    configure(&[KEY_2, KEY_1])?;
    reencrypt_fails(&server, &file, &[], "stores secrets with aesgcm:v1:key1, but the file says aesgcm:v1:key2")?;
    configure(&[KEY_2])?;
    reencrypt_fails(&server.restart()?, &file, &[], "/secrets/default/kept")?;

    let server = Dev::start(&[config.as_str(), "--controllers=*,-storage-version-migrator-controller"])?;
    reencrypt_fails(&server, &file, &["--start-timeout=1s"], "no controller has started the migration")?;
    let server = Dev::start(&[config.as_str(), "--emulated-version=1.36"])?;
    reencrypt_fails(&server, &file, &[], "--feature-gates=StorageVersionMigrator=true")?;
    let beta = ["--feature-gates=StorageVersionMigrator=true", "--runtime-config=storagemigration.k8s.io/v1beta1=true"];
    let server = Dev::start(&[config.as_str(), "--emulated-version=1.36", beta[0], beta[1]])?;
    reencrypt(&server, &file, &[])?.map(drop).map_err(anyhow::Error::msg)
}

#[test]
fn reencrypt_fails_while_any_front_end_writes_with_another_key() -> Result<()> {
    let _machine = lock_machine();
    let new = tempfile::tempdir()?;
    let old = tempfile::tempdir()?;
    let configure = |dir: &Path, keys: [&str; 2]| {
        write_encryption_config(dir, &format!("[{{aesgcm: {{keys: [{}]}}}}]", keys.join(", ")))
    };
    let file = configure(new.path(), [KEY_2, KEY_1])?;
    let cluster = Cluster::start_with(1, 2, &[format!("--encryption-provider-config={}", file.display())])?;
    let first = cluster.kubeconfig_of(1);
    let namesake = KEY_1.replace("key1", "key2");
    let mut front_end = cluster.terminate("apiserver-2", || Ok(()))?;
    // If it became the leader, it would run the migration with its key, which the command also rejects.
    front_end.set_flag("--controllers", "-*");

    for (keys, expected) in [
        ([KEY_1, KEY_2], "stores secrets with aesgcm:v1:key1, but the file says aesgcm:v1:key2"),
        ([namesake.as_str(), KEY_1], "the file has another key of that name"),
    ] {
        front_end.set_flag("--encryption-provider-config", &configure(old.path(), keys)?.to_string_lossy());
        front_end.start()?;
        let report = reencrypt_with(&first, &file, &[])?;
        ensure!(report.as_ref().is_err_and(|output| output.contains(expected)), "{report:?}");
        ensure!(reencrypt_with(&first, &file, &["--skip-front-end-check"])?.is_ok());
        front_end = cluster.terminate("apiserver-2", || Ok(()))?;
    }
    reencrypt_with(&first, &file, &[])?.map(drop).map_err(anyhow::Error::msg)
}

#[test]
fn reencrypt_ends_if_an_object_cannot_be_rewritten() -> Result<()> {
    let _machine = lock_machine();
    let dir = tempfile::tempdir()?;
    let file = write_encryption_config(dir.path(), &format!("[{{aesgcm: {{keys: [{KEY_1}]}}}}]"))?;
    let server = Dev::start(&[
        &format!("--encryption-provider-config={}", file.display()),
        "--emulated-version=1.36",
        "--feature-gates=StorageVersionMigrator=true",
        "--runtime-config=storagemigration.k8s.io/v1beta1=true",
        "--controllers=storage-version-migrator-controller",
    ])?;

    let k = Kubectl::newest(&server.kubeconfig())?;
    let manifest = |object: serde_json::Value| -> Result<String> {
        let path = dir.path().join("object.json");
        fs::write(&path, object.to_string())?;
        Ok(path.to_string_lossy().into_owned())
    };

    k.run(&["create", "namespace", "old"])?;
    k.run(&["create", "secret", "generic", "orphan", "--namespace=old"])?;
    k.run(&["delete", "namespace", "old", "--wait=false"])?;

    let mut namespace = k.json(&["get", "namespace", "old"])?;
    namespace["spec"]["finalizers"].take();
    k.run(&["replace", "--raw=/api/v1/namespaces/old/finalize", "-f", &manifest(namespace)?])?;
    reencrypt_fails(&server, &file, &[], "create that namespace again, or delete the object")?;
    k.run(&["create", "namespace", "old"])?;
    reencrypt(&server, &file, &[])?.map_err(anyhow::Error::msg)?;

    let webhook = serde_json::json!({
        "apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration", "metadata": {"name": "down"},
        "webhooks": [{
            "name": "down.example.com", "sideEffects": "None", "admissionReviewVersions": ["v1"],
            "clientConfig": {"service": {"namespace": "old", "name": "absent"}},
            "rules": [{"operations": ["UPDATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["secrets"]}],
        }],
    });
    k.run(&["create", "-f", &manifest(webhook)?])?;
    reencrypt_fails(&server, &file, &["--progress-timeout=1s"], "no progress within --progress-timeout")
}
