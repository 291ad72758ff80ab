//! What `kuorum ctl snapshot save` replaces, and what a snapshot keeps of earlier plaintext.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use kuorum_tests::dev::Dev;
use kuorum_tests::kubectl::Kubectl;
use kuorum_tests::{lock_machine, paths, script};
use tempfile::TempDir;

use crate::encryption::{KEY_1, create_secret, files_with_marker, reencrypt, write_encryption_config};

const WHOLE: &str = "snapshot save whole.db";
const ONE: &str = "snapshot save one.db --etcd-prefix /registry";

/// Runs `kuorum ctl` in `dir`, for the `kuorum dev` that has `data_dir`.
fn ctl(dir: &Path, data_dir: &Path, arguments: &str) -> Result<String> {
    let mut command = Command::new(paths::kuorum());
    command.current_dir(dir).arg("ctl").arg("--cluster-dir").arg(data_dir);
    script::run(arguments, command.args(arguments.split(' ')))
}

/// Checks that a save fails for `reason`, and leaves its file as it is.
fn expect_kept(dir: &Path, data_dir: &Path, save: &str, reason: &str) -> Result<()> {
    let file = dir.join(save.split(' ').nth(2).context("a file")?);
    let before = fs::read(&file)?;
    let error = ctl(dir, data_dir, save)
        .err()
        .with_context(|| format!("{save} succeeded"))?
        .to_string();
    ensure!(error.contains(reason) && error.contains("--overwrite"), "{error}");
    ensure!(fs::read(&file)? == before, "{save} has changed the file");
    Ok(())
}

fn copy(from: &Path, to: &Path) -> Result<()> {
    script::run("cp", Command::new("cp").arg("-a").arg(from).arg(to)).map(drop)
}

fn write(server: &Dev, name: &str) -> Result<()> {
    Kubectl::newest(&server.kubeconfig())?
        .run(&["create", "configmap", name])
        .map(drop)
}

#[test]
fn a_nightly_save_outlasts_restarts_but_replaces_nothing_after_a_rollback() -> Result<()> {
    let _machine = lock_machine();
    let files = TempDir::new()?;
    let dir = files.path();
    let mut server = Dev::start::<&str>(&[])?;
    let data_dir = &server.data_dir();
    let offline = &format!("snapshot save offline.db --data-dir {}", data_dir.join("store").display());

    for night in ["first", "second"] {
        write(&server, night)?;
        ctl(dir, data_dir, WHOLE)?;
        ctl(dir, data_dir, ONE)?;
        server = server.restart_after(|data_dir| {
            copy(&data_dir.join("store"), &dir.join(night))?;
            ctl(dir, data_dir, offline).map(drop)
        })?;
    }

    expect_kept(dir, data_dir, "snapshot save one.db", "the new one is of a whole store")?;
    expect_kept(dir, data_dir, "snapshot save whole.db --etcd-prefix /registry", "the new one is of one cluster")?;
    expect_kept(dir, data_dir, "snapshot save offline.db --data-dir first", "and the new one only")?;
    for directories in ["--data-dir first --data-dir second", "--data-dir second --data-dir first"] {
        let output = ctl(dir, data_dir, &format!("snapshot save offline.db {directories}"))?;
        ensure!(output.contains("from second"), "{output}");
    }

    // The store then goes on at a higher revision than the snapshots have.
    let server = server.restart_after(|data_dir| {
        fs::remove_dir_all(data_dir.join("store"))?;
        copy(&dir.join("first"), &data_dir.join("store"))
    })?;
    write(&server, "after-the-rollback")?;
    for save in [WHOLE, ONE] {
        expect_kept(dir, data_dir, save, "lost in a rollback")?;
        ctl(dir, data_dir, &format!("{save} --overwrite"))?;
        ctl(dir, data_dir, save)?;
    }
    server
        .restart_after(|data_dir| expect_kept(dir, data_dir, offline, "lost in a rollback"))
        .map(drop)
}

#[test]
fn a_restored_store_replaces_only_the_snapshot_that_it_was_restored_from() -> Result<()> {
    let _machine = lock_machine();
    let files = TempDir::new()?;
    let dir = files.path();
    let server = Dev::start::<&str>(&[])?;
    let data_dir = &server.data_dir();
    ctl(dir, data_dir, WHOLE)?;
    write(&server, "later")?;
    ctl(dir, data_dir, "snapshot save later.db")?;

    let _server = server.restart_after(|data_dir| {
        let store = data_dir.join("store");
        fs::remove_dir_all(&store)?;
        ctl(dir, data_dir, &format!("snapshot restore whole.db --data-dir {}", store.display())).map(drop)
    })?;
    expect_kept(dir, data_dir, "snapshot save later.db", "from before a restore")?;
    ctl(dir, data_dir, &format!("{WHOLE} --require-quorum")).map(drop)
}

#[test]
fn a_snapshot_after_a_reencryption_has_no_plaintext() -> Result<()> {
    let _machine = lock_machine();
    let files = TempDir::new()?;
    let dir = files.path();
    let server = Dev::start::<&str>(&[])?;
    let data_dir = &server.data_dir();
    let k = Kubectl::newest(&server.kubeconfig())?;
    create_secret(&k, "kept")?;
    create_secret(&k, "deleted")?;
    k.run(&["delete", "secret", "deleted"])?;
    ctl(dir, data_dir, WHOLE)?;
    assert_eq!(files_with_marker(dir)?, [dir.join("whole.db")]);

    let keys = write_encryption_config(dir, &format!("[{{aescbc: {{keys: [{KEY_1}]}}}}, {{identity: {{}}}}]"))?;
    let server = server.restart_with(&[&format!("--encryption-provider-config={}", keys.display())])?;
    reencrypt(&server, &keys, &[])?.map_err(anyhow::Error::msg)?;
    ctl(dir, data_dir, WHOLE)?;
    ctl(dir, data_dir, ONE)?;
    ensure!(files_with_marker(dir)?.is_empty());

    let history = "history secret/kept -n default --backup whole.db --encryption-provider-config encryption.yaml";
    let history = ctl(dir, data_dir, history)?;
    ensure!(history.contains("plaintext from before the encryption"), "{history}");
    Ok(())
}
