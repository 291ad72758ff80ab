//! Encryption at rest with real processes: a marker stored in a Secret must not appear in any file of the store.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kuorum_tests::cluster::Cluster;
use kuorum_tests::dev::Dev;
use kuorum_tests::kms::Kms;
use kuorum_tests::kubectl::Kubectl;
use kuorum_tests::{lock_machine, paths, wait};

/// Long and random, so that compression leaves it intact.
pub const MARKER: &str = "q7Zx0vT4mKd93LwYbR5sEhUjN1cGfA8oPi2HkXyWtQz6VuBnMlJ";

/// Returns the marker in Base64, as it appears in a Secret's JSON.
pub fn marker_base64() -> String {
    STANDARD.encode(MARKER)
}

/// Returns the files under `dir` that contain the marker, in plaintext or Base64. The first 40 Base64 characters do not
/// depend on the bytes that follow.
pub fn files_with_marker(dir: &Path) -> Result<Vec<PathBuf>> {
    let plain = MARKER.as_bytes();
    let base64 = marker_base64();
    let mut found = Vec::new();
    let mut dirs = vec![dir.to_path_buf()];

    while let Some(dir) = dirs.pop() {
        for entry in fs::read_dir(&dir)? {
            let path = entry?.path();
            if path.is_dir() {
                dirs.push(path);
                continue;
            }
            // A running server may delete files during the scan.
            let Ok(bytes) = fs::read(&path) else { continue };

            let contains = |part: &[u8]| memchr::memmem::find(&bytes, part).is_some();
            if contains(plain) || contains(&base64.as_bytes()[..40]) {
                found.push(path);
            }
        }
    }
    Ok(found)
}

pub fn write_encryption_config(dir: &Path, providers: &str) -> Result<PathBuf> {
    let path = dir.join("encryption.yaml");
    let text = format!(
        "apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
- resources: [secrets]
  providers: {providers}
"
    );

    // Replace the file atomically, as an operator's tools do.
    fs::write(dir.join("encryption.new"), text)?;
    fs::rename(dir.join("encryption.new"), &path)?;
    Ok(path)
}

pub fn create_secret(k: &Kubectl, name: &str) -> Result<()> {
    k.run(&["create", "secret", "generic", name, &format!("--from-literal=password={MARKER}")])
        .map(drop)
}

pub fn read_secret(k: &Kubectl, name: &str) -> Result<String> {
    k.run(&["get", "secret", name, "-o", "jsonpath={.data.password}"])
}

/// Runs `kuorum ctl reencrypt`. Returns its standard output if it succeeds, and all its output if it fails.
pub fn reencrypt(server: &Dev, file: &Path, arguments: &[&str]) -> Result<Result<String, String>> {
    reencrypt_with(&server.kubeconfig(), file, arguments)
}

pub fn reencrypt_with(kubeconfig: &Path, file: &Path, arguments: &[&str]) -> Result<Result<String, String>> {
    let mut command = Command::new(paths::kuorum());
    command.args(["ctl", "reencrypt", "--encryption-provider-config"]).arg(file);
    let output = command.arg("--kubeconfig").arg(kubeconfig).args(arguments).output()?;
    let stdout = String::from_utf8(output.stdout)?;
    let stderr = String::from_utf8(output.stderr)?;
    Ok(if output.status.success() {
        Ok(stdout)
    } else {
        Err(stdout + &stderr)
    })
}

pub const KEY_1: &str = "{name: key1, secret: MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTIzNDU2Nzg5MDE=}";
pub const KEY_2: &str = "{name: key2, secret: YWJjZGVmZ2hpamtsbW5vcHFyc3R1dnd4eXphYmNkZWY=}";

#[test]
fn scan_finds_unencrypted_secrets() -> Result<()> {
    let _machine = lock_machine();
    let server = Dev::start::<&str>(&[])?;
    let k = Kubectl::newest(&server.kubeconfig())?;
    create_secret(&k, "plain")?;
    ensure!(read_secret(&k, "plain")? == marker_base64());

    let server = server.restart()?;
    let files = files_with_marker(&server.data_dir())?;
    println!("without encryption: {files:?}");
    ensure!(!files.is_empty(), "the scan must find an unencrypted Secret");
    Ok(())
}

/// The server has another port after each start, so a crash leaves the Lease of a front-end that will not return.
fn delete_leases_of_former_ports(server: &Dev, k: &Kubectl) -> Result<()> {
    for lease in k.json(&["get", "leases", "-n", "kube-system"])?["items"]
        .as_array()
        .into_iter()
        .flatten()
    {
        let address = lease["metadata"]["annotations"]["kuorum/address"].as_str();
        if let (Some(address), Some(name)) = (address, lease["metadata"]["name"].as_str())
            && !server.endpoint().ends_with(address)
        {
            k.run(&["delete", "lease", name, "-n", "kube-system", "--ignore-not-found"])?;
        }
    }
    Ok(())
}

#[test]
fn encrypted_secrets_stay_off_disk_across_key_rotation_and_loss() -> Result<()> {
    let _machine = lock_machine();
    let dir = tempfile::tempdir()?;
    let file = write_encryption_config(dir.path(), &format!("[{{aescbc: {{keys: [{KEY_1}]}}}}, {{identity: {{}}}}]"))?;
    let flags = [
        format!("--encryption-provider-config={}", file.display()),
        "--encryption-provider-config-automatic-reload".to_owned(),
    ];

    let server = Dev::start(&flags)?;
    let k = Kubectl::newest(&server.kubeconfig())?;
    create_secret(&k, "kept")?;
    create_secret(&k, "gone")?;
    k.run(&["label", "secret", "kept", "touched=yes"])?;
    k.run(&["delete", "secret", "gone"])?;
    ensure!(read_secret(&k, "kept")? == marker_base64());

    // Read from disk after a graceful stop and after a crash.
    let server = server.restart()?;
    let k = k.with_kubeconfig(&server.kubeconfig());
    ensure!(read_secret(&k, "kept")? == marker_base64());
    let server = server.crash_and_restart()?;
    let k = k.with_kubeconfig(&server.kubeconfig());
    ensure!(read_secret(&k, "kept")? == marker_base64());
    delete_leases_of_former_ports(&server, &k)?;

    // Rotate the key. The command starts before the front-end has reloaded the file.
    write_encryption_config(
        dir.path(),
        &format!("[{{secretbox: {{keys: [{KEY_2}]}}}}, {{aescbc: {{keys: [{KEY_1}]}}}}]"),
    )?;

    let report = reencrypt(&server, &file, &[])?;
    ensure!(report == Ok("secrets: 1 objects are stored with secretbox:v1:key2\n".to_owned()), "{report:?}");
    ensure!(k.run(&["get", "storageversionmigrations", "-o", "name"])?.trim().is_empty());
    ensure!(files_with_marker(&server.data_dir())?.is_empty());
    write_encryption_config(dir.path(), &format!("[{{secretbox: {{keys: [{KEY_2}]}}}}]"))?;
    let server = server.restart()?;
    let k = k.with_kubeconfig(&server.kubeconfig());
    ensure!(read_secret(&k, "kept")? == marker_base64(), "the old key is not needed any more");

    // Remove the key that the Secret is encrypted with.
    write_encryption_config(dir.path(), &format!("[{{secretbox: {{keys: [{KEY_1}]}}}}]"))?;
    let server = server.restart()?;
    let k = k.with_kubeconfig(&server.kubeconfig());
    for arguments in [&["get", "secret", "kept"][..], &["get", "secrets"]] {
        let text = k.fails(arguments)?;
        ensure!(text.contains("Internal error occurred: unable to transform key"), "{text}");
        ensure!(text.contains("/secrets/default/kept"), "{text}");
    }

    k.run(&["get", "configmaps", "-A"])?;
    // Restore the key without a restart.
    write_encryption_config(dir.path(), &format!("[{{secretbox: {{keys: [{KEY_1}, {KEY_2}]}}}}]"))?;
    wait::until("the Secret", || Ok(read_secret(&k, "kept").ok().filter(|text| *text == marker_base64())))?;
    ensure!(server.stop()?.success());
    Ok(())
}

#[test]
fn a_namespace_stays_until_its_secrets_with_a_lost_key_are_deleted_unsafely() -> Result<()> {
    let _machine = lock_machine();
    let dir = tempfile::tempdir()?;
    let file = write_encryption_config(dir.path(), &format!("[{{aesgcm: {{keys: [{KEY_1}]}}}}]"))?;
    let config = format!("--encryption-provider-config={}", file.display());
    let server = Dev::start(&[config.as_str(), "--feature-gates=AllowUnsafeMalformedObjectDeletion=true"])?;
    let k = Kubectl::newest(&server.kubeconfig())?;
    k.run(&["create", "namespace", "going"])?;
    k.run(&["create", "secret", "generic", "lost", "--namespace=going"])?;
    write_encryption_config(dir.path(), &format!("[{{aesgcm: {{keys: [{KEY_2}]}}}}]"))?;
    let server = server.restart()?;
    let k = k.with_kubeconfig(&server.kubeconfig());

    k.run(&["delete", "namespace", "going", "--wait=false"])?;
    wait::until("a condition that names the Secret", || {
        let status = k.json(&["get", "namespace", "going"])?["status"].take();
        ensure!(status["phase"] == "Terminating", "{status}");
        Ok(status["conditions"].to_string().contains("/secrets/going/lost").then_some(()))
    })?;

    let unsafely = "/api/v1/namespaces/going/secrets/lost?ignoreStoreReadErrorWithClusterBreakingPotential=true";
    k.run(&["delete", "--raw", unsafely])?;
    k.run(&["get", "secrets", "--all-namespaces"])?;
    wait::until("the namespace to go", || Ok((!k.run(&["get", "namespaces"])?.contains("going")).then_some(())))
}

#[test]
fn kms_encrypts_for_all_front_ends_and_snapshots() -> Result<()> {
    let _machine = lock_machine();
    let dir = tempfile::tempdir()?;
    let kms = Kms::start(&dir.path().join("kms.sock"))?;
    let provider = format!("[{{kms: {{apiVersion: v2, name: small, endpoint: '{}'}}}}]", kms.endpoint());
    let file = write_encryption_config(dir.path(), &provider)?;
    let cluster = Cluster::start_with(1, 2, &[format!("--encryption-provider-config={}", file.display())])?;
    let first = Kubectl::newest(&cluster.kubeconfig_of(1))?;
    let second = first.with_kubeconfig(&cluster.kubeconfig_of(2));
    for (index, k) in [&first, &second].into_iter().cycle().take(6).enumerate() {
        create_secret(k, &format!("s{index}"))?;
    }

    for index in 0..6 {
        ensure!(
            read_secret(&first, &format!("s{index}"))? == marker_base64()
                && read_secret(&second, &format!("s{index}"))? == marker_base64()
        );
    }

    let encrypted = kms.encrypt_calls();
    let decrypted = kms.decrypt_calls();
    ensure!(encrypted == 2 && decrypted == 2, "one seed per front-end: {encrypted} encrypted, {decrypted} decrypted");
    for path in ["/healthz/kms-providers", "/readyz/kms-providers", "/livez/kms-providers"] {
        ensure!(first.run(&["get", "--raw", path])? == "ok");
    }

    let snapshot = dir.path().join("backup.db");
    cluster.ctl(&["snapshot", "save", &snapshot.to_string_lossy()])?;
    ensure!(snapshot.metadata()?.len() > 0);
    cluster.ctl(&["hashkv"])?;
    ensure!(files_with_marker(cluster.dir())?.is_empty() && files_with_marker(dir.path())?.is_empty());

    // After the plugin rotates its key, new writes use the new key and old values can still be decrypted. A start polls
    // the plugin at once. The tests of `kuorum_encryption::kms` show that a running front-end does so every minute.
    kms.rotate("key-2");
    cluster.terminate("apiserver-1", || Ok(()))?.start()?;
    ensure!(kms.encrypt_calls() > encrypted, "no seed has the new key");
    create_secret(&first, "new")?;
    for k in [&first, &second] {
        ensure!(read_secret(k, "new")? == marker_base64() && read_secret(k, "s0")? == marker_base64());
    }

    kms.set_unhealthy(true);
    cluster.terminate("apiserver-2", || Ok(()))?.spawn()?;
    let health_is = |code| Ok((cluster.admin(2).get("/healthz/kms-providers")?.code == code).then_some(()));
    wait::until("a failing health check", || health_is(500))?;
    ensure!(read_secret(&first, "s0")? == marker_base64(), "cached seeds still decrypt");
    kms.set_unhealthy(false);
    wait::until("health", || health_is(200))?;
    cluster.restart()?;
    ensure!(read_secret(&first, "s0")? == marker_base64() && read_secret(&second, "new")? == marker_base64());
    ensure!(files_with_marker(cluster.dir())?.is_empty());
    Ok(())
}
